// The buttons that change queues, schedules, singletons and nodes. Each states the consequence before it acts.

import { call } from "./client.js";
import { ask } from "./dialog.js";
import { countText } from "./parts.js";
import { h } from "./preact.js";
import { ChangeButton } from "./session.js";

/** @import { Done, Queue } from "./model.js" */

/**
 * @param {object} control
 * @param {string} control.verb
 * @param {"queue" | "schedule" | "singleton" | "node"} control.kind
 * @param {string} control.name
 * @param {string} control.action The last part of the request's path.
 * @param {string} control.effect
 * @param {boolean} [control.isDangerous]
 */
function button({ verb, kind, name, action, effect, isDangerous }) {
  const path = `${kind}s/${encodeURIComponent(name)}/${action}`;
  const run = async () => /** @type {Done} */ (await call("POST", path)).done;
  const onClick = () => ask({ title: `${verb} ${kind} ${name}?`, verb, isDangerous, run, children: h("p", null, effect) });
  return h(ChangeButton, { of: `${kind} ${name}`, onClick, children: verb });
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
  const effect = "No node starts a job of this queue until it is resumed. Running jobs finish, and new jobs are still accepted.";
  return button({ verb: "Pause", kind: "queue", name, action: "pause", effect });
}

/** @param {string} name */
export function resumeSchedule(name) {
  const effect = "The schedule continues with its next tick. The ticks of the pause are not made up for.";
  return button({ verb: "Resume", kind: "schedule", name, action: "resume", effect });
}

/** @param {string} name */
export function pauseSchedule(name) {
  const effect = "Its ticks enqueue no jobs until it is resumed. Jobs that are already enqueued still run.";
  return button({ verb: "Pause", kind: "schedule", name, action: "pause", effect });
}

/** @param {string} name */
export function triggerSchedule(name) {
  const effect = "One job is enqueued now, in addition to the regular ticks.";
  return button({ verb: "Trigger", kind: "schedule", name, action: "trigger", effect });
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
 * @param {string | null | undefined} servedBy The node that serves this page.
 */
export function drainNode(name, servedBy) {
  const effect = "The node hands back the jobs that it has not started, lets its running jobs finish, and stops, as does an application that embeds it. It cannot be restarted from here.";
  const warning = name === servedBy ? " This node serves the page, so you will lose the connection." : "";
  return button({ verb: "Drain", kind: "node", name, action: "drain", effect: effect + warning, isDangerous: true });
}
