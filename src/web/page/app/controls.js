// The buttons that change queues, schedules, singletons and nodes. Each states the consequence before it acts.

import { call, requestId } from "./client.js";
import { ask } from "./dialog.js";
import { countText } from "./parts.js";
import { h } from "./preact.js";
import { withQuery } from "./route.js";
import { ChangeButton } from "./session.js";
import { exactSpan } from "./text.js";

/** @import { Done, Overview, Queue } from "./model.js" */
/** @typedef {{ name: string, tenant: string }} ScheduleName */

const PAUSE_EFFECT = "No node starts a job of this queue until it is resumed. Running jobs finish, and new jobs are still accepted.";

/** @type {(name: string, tenant?: string) => string} */
const label = (name, tenant = "default") => (tenant === "default" ? name : `${name} of tenant ${tenant}`);

/**
 * @param {object} control
 * @param {string} control.verb
 * @param {"queue" | "schedule" | "singleton" | "node"} control.kind
 * @param {string} control.name
 * @param {string} [control.tenant]
 * @param {string} control.action The last part of the request's path.
 * @param {string} control.effect
 * @param {boolean} [control.isDangerous]
 */
function button({ verb, kind, name, tenant, action, effect, isDangerous }) {
  const path = withQuery(`${kind}s/${encodeURIComponent(name)}/${action}`, { tenant });
  const of = `${kind} ${label(name, tenant)}`;
  const run = async () => /** @type {Done} */ (await call("POST", path)).done;
  const onClick = () => ask({ title: `${verb} ${of}?`, verb, isDangerous, run, children: h("p", null, effect) });
  return h(ChangeButton, { of, onClick, children: verb });
}

/**
 * @param {string} name
 * @param {Queue} [counts]
 */
export function resumeQueue(name, counts) {
  const backlog = counts?.due ? ` Due now: ${countText(counts, "due")}.` : "";
  return button({ verb: "Resume", kind: "queue", name, action: "resume", effect: `Nodes start this queue's jobs again.${backlog}` });
}

/** @param {string} name */
export function pauseQueue(name) {
  return button({ verb: "Pause", kind: "queue", name, action: "pause", effect: PAUSE_EFFECT });
}

/** A button for a queue that has no row, for example because it has no jobs yet. */
export function pauseNamedQueue() {
  /** @param {FormData} form */
  const run = async (form) => /** @type {Done} */ (await call("POST", `queues/${encodeURIComponent(String(form.get("name")).trim())}/pause`)).done;
  const input = h("input", { name: "name", required: true, pattern: "\\s*\\S+\\s*", title: "A name has no spaces.", autocomplete: "off", autocapitalize: "off" });
  const children = [h("div", { class: "fields" }, h("label", null, "Queue", input)), h("p", null, PAUSE_EFFECT)];
  return h(ChangeButton, { id: "pause-queue", onClick: () => ask({ title: "Pause a queue", verb: "Pause", isRepeatable: true, run, children }), children: "Pause a queue" });
}

/** @param {ScheduleName} schedule */
export function resumeSchedule({ name, tenant }) {
  const effect = "The schedule continues with its next tick. The ticks of the pause are not made up for.";
  return button({ verb: "Resume", kind: "schedule", name, tenant, action: "resume", effect });
}

/** @param {ScheduleName} schedule */
export function pauseSchedule({ name, tenant }) {
  const effect = "Its ticks enqueue no jobs until it is resumed. Jobs that are already enqueued still run.";
  return button({ verb: "Pause", kind: "schedule", name, tenant, action: "pause", effect });
}

/** @param {ScheduleName} schedule */
export function removeSchedule({ name, tenant }) {
  const of = `schedule ${label(name, tenant)}`;
  const run = async () => /** @type {Done} */ (await call("DELETE", withQuery(`schedules/${encodeURIComponent(name)}`, { tenant }))).done;
  const children = h("p", null, "It enqueues no further jobs. Jobs that are already enqueued still run.");
  return h(ChangeButton, { of, onClick: () => ask({ title: `Remove ${of}?`, verb: "Remove", isDangerous: true, run, children }), children: "Remove" });
}

/** @param {ScheduleName} schedule */
export function triggerSchedule({ name, tenant }) {
  const of = `schedule ${label(name, tenant)}`;
  async function run() {
    // The id is kept until the trigger succeeds, because a user may reload the page after a lost response and begin again.
    const key = `meshwork-trigger ${of}`;
    const id = sessionStorage.getItem(key) ?? requestId();
    sessionStorage.setItem(key, id);
    /** @type {Done} */
    const { done } = await call("POST", withQuery(`schedules/${encodeURIComponent(name)}/trigger`, { tenant, request_id: id }));
    sessionStorage.removeItem(key);
    return done;
  }
  const children = h("p", null, "One job is enqueued now, in addition to the regular ticks.");
  const onClick = () => ask({ title: `Trigger ${of}?`, verb: "Trigger", isRepeatable: true, run, children });
  return h(ChangeButton, { of, onClick, children: "Trigger" });
}

/** @param {string} name */
export function resumeSingleton(name) {
  const effect = "Its crashes and failures are forgotten, and a node starts it now. If the cause is not fixed, it may crash nodes again.";
  return button({ verb: "Resume", kind: "singleton", name, action: "resume", effect });
}

/** @param {string} name */
export function dismissSingleton(name) {
  const effect = "It is not reported as absent until it has run again. Do this if you have removed it from your code.";
  return button({ verb: "Dismiss", kind: "singleton", name, action: "resume", effect });
}

/**
 * @param {string} name
 * @param {Overview} overview
 */
export function drainNode(name, { nodes, served_by }) {
  const limitMs = nodes.find((it) => it.node === name)?.drain_limit_ms;
  const time = limitMs == null ? "the time in its setting drain_limit" : `${exactSpan(limitMs)} (its drain_limit)`;
  const effect = `The node hands back the jobs that it has not started, and gives its running jobs ${time} to finish. ` +
    "It aborts those that take longer, and they run again elsewhere unless they may run only once. " +
    "An application that embeds the node may allow another time, and may stop with it. The node cannot be restarted from here.";
  const warning = name === served_by ? " This node serves the page, so you will lose the connection." : "";
  return button({ verb: "Drain", kind: "node", name, action: "drain", effect: effect + warning, isDangerous: true });
}
