// The controls that the demo adds to the Mesh view.

import { Failure, call } from "../client.js";
import { notice } from "../notice.js";
import { h } from "../preact.js";
import { Shared } from "../shared.js";

/** @import { Column } from "../table.js" */
/** @import { Demo, Member } from "./state.js" */

const burstTarget = new Shared("");

/**
 * @param {string} action
 * @param {string} name A node, or `on` or `off`.
 */
function control(action, name) {
  call("POST", `demo/${action}/${encodeURIComponent(name)}`).then(({ done }) => notice(done), (error) => notice(Failure.of(error).message));
}

/** @param {{ demo: Demo }} props */
export function DemoControls({ demo }) {
  const [running, chosen] = [Object.keys(demo.nodes).filter((name) => demo.nodes[name].life === "up").sort(), burstTarget.use()];
  const target = running.includes(chosen) ? chosen : running[0] ?? "";
  /**
   * @param {"stealing" | "latency"} id
   * @param {string} label
   */
  const toggle = (id, label) => h("button", { id, role: "switch", "aria-checked": demo[id], onClick: () => control(id, demo[id] ? "off" : "on") }, label);
  /** @param {Event & { currentTarget: HTMLSelectElement }} event */
  const onChange = (event) => burstTarget.set(event.currentTarget.value);
  return h("div", { id: "demo", class: "bar" },
    toggle("stealing", "Stealing"),
    toggle("latency", "Latency"),
    h("select", { id: "burst-on", "aria-label": "Region that receives the burst", value: target, onChange },
      running.map((name) => h("option", { key: name }, name))),
    h("button", { id: "burst", class: "primary", onClick: () => control("burst", target) }, "Add burst"));
}

/**
 * A button that does not apply is only marked as disabled, so that it keeps the focus.
 * @param {Member} member
 * @param {string} label
 * @param {string} action
 * @param {string} needs The status of the member's process in which the action applies.
 */
const button = ({ name, life }, label, action, needs) =>
  h("button", { "aria-label": `${label}: ${name}`, "aria-disabled": life !== needs, onClick: () => control(action, name) }, label);

/** @type {Column<Member>[]} */
export const DEMO_COLUMNS = [
  { title: "Work", cell: (it) => button(it, "Add burst", "burst", "up") },
  { title: "Process", cell: (it) => (it.life === "up" ? button(it, "Kill", "kill", "up") : button(it, "Restart", "revive", "down")) },
];
