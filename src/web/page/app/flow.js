// What a job waits for, and the state of a durable actor.

import { Failure, call, requestId } from "./client.js";
import { ask } from "./dialog.js";
import { jsonBlock, parseExactly } from "./exact.js";
import { Card } from "./parts.js";
import { h } from "./preact.js";
import { REFRESH_MS, useResource } from "./resource.js";
import { actorHref, actorPath, withQuery } from "./route.js";
import { ChangeButton } from "./session.js";
import { relative, span } from "./text.js";

/** @import { Actor, Done, JobDetail } from "./model.js" */

// The API lists an awaited signal as `signal NAME`.
const SIGNAL = "signal ";

/**
 * @param {string} job
 * @param {string} signal
 */
function askToSignal(job, signal) {
  // Confirming again after a lost response must not deliver a second signal.
  const id = requestId();
  /** @param {FormData} form */
  async function run(form) {
    let payload;
    try {
      payload = parseExactly(String(form.get("payload")).trim() || "null");
    } catch {
      throw new Failure("the payload is not JSON; a string needs double quotes");
    }
    return /** @type {Done} */ (await call("POST", "signals", { job, signal, payload, id })).done;
  }
  const input = h("input", { name: "payload", placeholder: "null", autocomplete: "off" });
  ask({ title: `Send the signal ${signal}?`, verb: "Send signal", isRepeatable: true, run, children: h("div", { class: "fields" }, h("label", null, "Payload, as JSON", input)) });
}

/** @param {JobDetail} job */
export const openWaits = ({ id, steps, finished_ms }) => finished_ms == null && steps.map(({ name, awaits, at_ms, wakes_in_ms: left }) =>
  awaits && h("div", { key: name, class: "callout blue more wait" },
    h("p", null, `Step ${name} began to wait for ${awaits.join(" or ")} ${relative(at_ms)}.`, left ? ` It times out in ${span(left)}.` : ""),
    awaits.filter((it) => it.startsWith(SIGNAL)).map((it) =>
      h(ChangeButton, { key: it, onClick: () => askToSignal(id, it.slice(SIGNAL.length)), children: `Send ${it}` }))));

/** @param {{ path: string, address: string, tenant: string }} props */
function ActorCard({ path, address, tenant }) {
  const actor = /** @type {Actor | undefined} */ (useResource(withQuery(path, { tenant }), REFRESH_MS, parseExactly).data)?.actor;
  return actor && h(Card, { id: "actor", title: `State of ${address}`, tools: h("a", { href: actorHref(address, tenant) }, "Show actor") },
    jsonBlock(actor.state),
    actor.timers && h("p", { class: "muted" }, `Timers: ${Object.keys(actor.timers).join(", ")}`));
}

/**
 * Shows the committed state if `address` is that of a durable actor.
 * @param {string | null | undefined} address
 * @param {string} tenant
 */
export function actorState(address, tenant = "default") {
  const path = address && actorPath(address);
  return path ? h(ActorCard, { key: path, path, address, tenant }) : null;
}
