// The view of one job.

import { jobButtons } from "./actions.js";
import { attempts, ofFlow } from "./attempts.js";
import { resumeQueue } from "./controls.js";
import { jsonBlock, parseTwice } from "./exact.js";
import { actorState, openWaits } from "./flow.js";
import { Output } from "./output.js";
import { Card, facts, jobLink, loaded, statusBadge, uniqueKey } from "./parts.js";
import { Fragment, h, useEffect, useState } from "./preact.js";
import { REFRESH_MS, useResource } from "./resource.js";
import { href, jobHref, replace } from "./route.js";
import { attemptCount, date, exactSpan, relative, whole } from "./text.js";
import { TraceCard } from "./trace.js";

/** @import { Twice } from "./exact.js" */
/** @import { Resource } from "./resource.js" */
/** @import { Event, JobDetail, RelatedJob, Wait } from "./model.js" */

/** A finished job changes only if somebody retries it. */
const FINISHED_EVERY_MS = 15_000;

/** @param {Wait} wait */
function waitLine({ kind, text, job, queue, scope }) {
  const [label, url] = job ? ["Show job", jobHref(job)]
    : kind === "limit" || kind === "pause" ? ["Show limits", href("limits", { scope })]
    : ["handler", "unserved_queue", "node"].includes(kind) ? ["Show nodes", href("nodes")] : [];
  return h("div", { key: text, class: "callout yellow more" },
    h("p", null, `Waits for ${text}.`),
    url && h("a", { href: url }, label),
    kind === "paused_queue" && queue && resumeQueue(queue));
}

/**
 * @param {Event} event
 * @param {JobDetail} job
 */
function eventLine({ at_ms, event, node, attempt, step, text }, { timeline }) {
  // The picture of the flow shows these.
  if (event === "step" || event === "sleep") return null;
  const [title, colour] = {
    accepted: ["Enqueued", "muted"],
    due: ["Due", "purple"],
    failed: [`Attempt ${attempt}${step ? ` of step ${step}` : ofFlow(timeline)} failed`, "red"],
    succeeded: ["Succeeded", "green"],
    dead: ["Failed permanently", "red"],
    cancelled: ["Cancelled", "muted"],
  }[event] ?? [event, "muted"];
  return h("li", { class: colour },
    h("p", null, h("b", null, title), node && ` on ${node}`),
    h("small", null, `${relative(at_ms)} · ${date(at_ms)}`),
    text && h("pre", null, text));
}

/**
 * @param {string} id
 * @param {string} title
 * @param {RelatedJob[]} rows
 * @param {boolean} hasMore
 */
function related(id, title, rows, hasMore) {
  return rows.length > 0 && h(Card, { id, title },
    h("ul", { class: "related" }, rows.map((it) => h("li", { key: it.id }, jobLink(it.id), statusBadge(it), it.handler))),
    hasMore && h("p", { class: "muted" }, `Only the first ${whole(rows.length)} are listed.`));
}

/**
 * Explains where a flow has stopped, and what can be done about it.
 * @param {JobDetail} job
 */
function stopLine({ halted, handler, retry_refusal, failed_try: tried, due_ms, trace: { stop } }) {
  if (tried) {
    return h("div", { id: "stop", class: "callout yellow more" },
      h("p", null, "Retrying step ", h("b", null, tried.step), `. Its attempt ${whole(tried.attempt + 1)} is due ${relative(due_ms)}.`));
  }
  return (halted || stop || retry_refusal) && h("div", { id: "stop", class: "callout yellow more" },
    h("p", null,
      stop && [`Stopped ${stop.is_after ? "after" : "at"} step `, h("b", null, stop.step), ". "],
      halted && "This flow is halted. Fix the cause and resume it, or cancel it to run its compensations.",
      retry_refusal && `This job cannot be retried: ${retry_refusal}.`),
    halted && h("a", { href: href("jobs", { status: "retrying", halted: "true", handler }) }, "Show all halted flows of this handler"));
}

/** The options that have a row or a section of their own. Any other option is shown under its name. */
const LABELLED = new Set([
  "id", "queue", "tenant", "key", "max_attempts", "priority", "unique", "serial", "limit", "limit_costs", "debounce", "timeout", "timeout_ms",
  "backoff", "backoff_ms", "backoff_max", "backoff_max_ms", "at_most_once", "pinned", "traceparent", "origin", "after",
]);

/** @param {JobDetail} job */
function details(job) {
  const { options } = job;
  /** @param {"queue" | "handler" | "tenant" | "key"} field */
  const others = (field) => job[field] && h("a", { href: href("jobs", { [field]: job[field] }) }, job[field]);
  return facts({
    Queue: others("queue"),
    Handler: others("handler"),
    Tenant: others("tenant"),
    Key: others("key"),
    Attempts: attemptCount(job) + (!job.failed_try && ofFlow(job.timeline) ? " (the flow itself)" : ""),
    Node: job.node && h("a", { href: href("nodes", { node: job.node }) }, job.node),
    Run: (job.run > 1 || job.version != null) && job.run,
    Version: job.version != null && h("a", { href: href("jobs", { handler: job.handler, version: job.version }) }, job.version),
    Priority: job.priority,
    "Stored state": job.state !== job.status && job.state,
    "Replaced by": job.replaced_by && jobLink(job.replaced_by),
    Tick: job.tick_ms != null && date(job.tick_ms),
    "Unique key": options.unique,
    "Serial key": options.serial,
    "Limit key": options.limit,
    "Limit costs": options.limit_costs && Object.entries(options.limit_costs).map(([key, cost]) => `${key}: ${whole(cost)}`).join(", "),
    "Debounce key": options.debounce,
    Timeout: options.timeout_ms != null && exactSpan(options.timeout_ms),
    Backoff: options.backoff_ms != null && `${exactSpan(options.backoff_ms)} to ${exactSpan(options.backoff_max_ms)}`,
    "At most once": options.at_most_once && "yes",
    Pinned: options.pinned && "yes",
    Trace: options.traceparent,
    ...Object.fromEntries(Object.entries(options).filter(([name]) => !LABELLED.has(name)).map(([name, value]) => [name, typeof value === "string" ? value : JSON.stringify(value)])),
  });
}

/** @param {NonNullable<JobDetail["progress"]>} progress */
const progressLine = ({ done, total, note }) => h("p", { class: "more" },
  total > 0 && h("progress", { max: total, value: done, "aria-label": "Progress" }),
  `${whole(done)}${total > 0 ? ` of ${whole(total)}` : ""} ${note}`);

/** @param {{ id: string, listUrl: string }} props */
export function JobView({ id, listUrl }) {
  const [isFinished, setFinished] = useState(false);
  /** @type {Resource<Twice<JobDetail>>} */
  const resource = useResource(`jobs/${encodeURIComponent(id)}`, isFinished ? FINISHED_EVERY_MS : REFRESH_MS, parseTwice);
  const hasEnded = resource.data?.finished_ms != null && resource.data.trace.bars.every((it) => it.end_ms != null);
  useEffect(() => setFinished(hasEnded), [hasEnded]);

  return h("div", { id: "job", class: "stack", tabIndex: -1 },
    h("a", { class: "back", href: listUrl }, "← Jobs"),
    loaded(resource, (job) => h(Fragment, null,
      h(Card, { title: [job.handler, " ", job.options?.unique && [uniqueKey(job), " "], statusBadge(job)], tools: h("div", { class: "tools" }, jobButtons(job, () => replace(listUrl))) },
        h("code", { class: "whole-id" }, job.id),
        job.parent && h("p", { id: "parent" }, `Started by ${job.parent.handler} `, jobLink(job.parent.id), " ", statusBadge(job.parent)),
        job.error && job.status !== "succeeded" &&
          h("pre", { id: "error", tabIndex: 0, class: `callout ${job.status === "cancelled" ? "muted" : "red"}` }, job.error),
        stopLine(job),
        job.waits_for.filter((it) => !job.waiting || it.kind !== "snooze").map(waitLine),
        openWaits(job),
        job.progress && progressLine(job.progress)),
      job.trace.bars.length > 0 && h(TraceCard, { job }),
      h("div", { class: "columns" },
        h("div", { class: "stack" },
          h(Card, { id: "arguments", title: "Arguments", tools: job.redacted && h("span", { class: "badge muted" }, "redacted") }, jsonBlock(job.exact.arguments)),
          job.status === "succeeded" && h(Card, { id: "result", title: "Result" }, jsonBlock(job.exact.result)),
          h(Output, { key: job.id, id: job.id, finishedMs: job.finished_ms }),
          attempts(job),
          h(Card, { id: "timeline", title: "Timeline" }, h("ol", null, job.timeline.filter((it) => !job.waiting || it.event !== "due").map((it) => eventLine(it, job))))),
        h("div", { class: "stack" },
          h(Card, { id: "details", title: "Details" }, details(job)),
          actorState(job.options.serial, job.tenant),
          related("prerequisites", "Prerequisites", job.prerequisites, job.more_prerequisites),
          related("dependants", "Dependants", job.dependants, job.more_dependants))))));
}
