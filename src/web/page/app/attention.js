// The list of problems at the top of the overview, each with a link and, where one exists, the remedy.

import { alertItem } from "./alert.js";
import { dismissSingleton, drainNode, resumeQueue, resumeSingleton, triggerSchedule } from "./controls.js";
import { editLimit } from "./limit-form.js";
import { h } from "./preact.js";
import { href, jobHref } from "./route.js";
import { useSlowdowns } from "./slowdowns.js";

/** @import { ComponentChildren } from "preact" */
/** @import { Attention, Overview } from "./model.js" */

/** More problems than this are folded away, so that the queues stay in view. */
const UNFOLDED_MAX = 4;

/**
 * @param {Attention} item
 * @param {Overview} overview
 * @returns {ComponentChildren[]}
 */
function remedies({ kind, queue, handler, node, schedule, tenant, limit, actor, job }, overview) {
  /** @type {(text: string, ...to: Parameters<typeof href>) => ComponentChildren} */
  const link = (text, view, params) => h("a", { href: href(view, params) }, text);
  const example = job && h("a", { href: jobHref(job) }, "Show job");
  switch (kind) {
    case "paused_queue":
      return [link("Show jobs", "jobs", { status: "due", queue }), queue && resumeQueue(queue, overview.queues.find((it) => it.queue === queue))];
    case "unserved":
      return [link("Show jobs", "jobs", { status: "due", queue, handler })];
    case "failing_node":
      return [link("Show node", "nodes", { node }), node && drainNode(node, overview)];
    case "failing_queue":
      return [link("Show jobs", "jobs", { status: "retrying,dead", queue })];
    case "halted_flow":
      return [link("Show flows", "jobs", { status: "retrying", halted: "true", queue, handler }), example];
    case "dead_compensation":
      return [example, link("Show all dead", "jobs", { status: "dead", queue, handler })];
    case "unreadable_actor":
      return [link("Show actors", "actors", { name: actor }), link("Show messages", "jobs", { status: "due,running,retrying", error: `the state of \`${actor}/` })];
    case "failing_singleton":
      return [link("Show singleton", "singletons", { singleton: actor }), actor && resumeSingleton(actor)];
    case "absent_singleton":
      return [link("Show singleton", "singletons", { singleton: actor }), actor && dismissSingleton(actor)];
    case "stuck_job":
      return [example, link("Show all retrying", "jobs", { status: "retrying", queue, handler }), actor && link("Show actors", "actors", { name: actor })];
    case "blocked_key":
      return [example];
    case "stalled_queue":
      return [link("Show due jobs", "jobs", { status: "due", queue }), link("Show running jobs", "jobs", { status: "running" })];
    case "limit":
      return [link("Show limit", "limits", { ...limit }), limit && editLimit(limit)];
    case "missed_schedule":
      return [link("Show schedule", "schedules", { tenant, schedule }), schedule && tenant && triggerSchedule({ name: schedule, tenant })];
    case "store":
      return [link("Show store", "nodes", { show: "store" })];
    default:
      return [link(node ? "Show node" : "Show nodes", "nodes", { node })];
  }
}

/** @param {{ overview: Overview }} props */
export function AttentionList({ overview }) {
  const problems = overview.attention.map((item) => {
    const { kind, queue, handler, node, schedule, tenant, limit, actor } = item;
    return alertItem(JSON.stringify([kind, queue, handler, node, schedule, tenant, limit, actor]), item, remedies(item, overview));
  });
  const items = [...problems, ...useSlowdowns(overview.nodes)];
  const folded = items.slice(UNFOLDED_MAX);
  const allClear = overview.counted_ms == null ? h("p", { class: "callout muted" }, "The jobs have not been counted yet.")
    : h("p", { class: "callout green" }, "Nothing needs attention.");
  return h("section", { id: "attention", tabIndex: -1, "aria-label": "Needs attention" },
    items.length === 0 ? allClear : h("ul", null, items.slice(0, UNFOLDED_MAX)),
    folded.length > 0 && h("details", null, h("summary", null, `${folded.length} more`), h("ul", null, folded)));
}
