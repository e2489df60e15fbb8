// The overview's table of queues. Its order and its search are part of the URL.

import { node } from "./client.js";
import { pauseNamedQueue, pauseQueue, resumeQueue } from "./controls.js";
import { COUNTED, Card, countLink, rate, trend } from "./parts.js";
import { h } from "./preact.js";
import { href, replace } from "./route.js";
import { useIsOperator } from "./session.js";
import { table } from "./table.js";
import { capital, date, plural, span } from "./text.js";

/** @import { Overview, Queue } from "./model.js" */
/** @import { Column } from "./table.js" */

/** Beyond this many queues, the longest backlogs come first and the rest is shown on request. */
const SHOWN_MAX = 25;
const SEARCHABLE_MIN = 10;

/** @typedef {{ [K in keyof Queue]-?: Queue[K] extends number | null ? K : never }[keyof Queue]} Figure */

/** @type {(Column<Queue> & { field: Figure })[]} */
const FIGURES = [
  ...COUNTED.map((field) => ({ field, title: capital(field), cell: (/** @type {Queue} */ it) => countLink(it, field) })),
  { field: "oldest_due_age_ms", title: "Oldest due", cell: (it) => h("span", { class: it.due ? "" : "muted" }, span(it.oldest_due_age_ms)) },
  { field: "enqueued_per_s", title: "In /s", cell: (it) => rate(it.enqueued_per_s) },
  { field: "succeeded_per_s", title: "Done /s", cell: (it) => rate(it.succeeded_per_s) },
  { field: "failed_per_s", title: "Failed /s", cell: (it) => rate(it.failed_per_s, "red") },
];

/** @param {Queue} queue */
const name = ({ queue, paused_ms }) => [
  h("a", { href: href("jobs", { queue }) }, queue),
  paused_ms != null && h("span", { class: "badge yellow", title: date(paused_ms) }, `paused for ${span(Math.max(1000, node.nowMs() - paused_ms))}`),
];

/** @param {{ overview: Overview, params: Record<string, string> }} props */
export function Queues({ overview: { queues, queues_omitted }, params }) {
  const { find = "", all, sort = queues.length > SHOWN_MAX ? "due" : "name" } = params;
  const field = FIGURES.find((it) => it.field === sort)?.field;
  const found = queues
    .filter((it) => it.queue.toLowerCase().includes(find.toLowerCase()))
    .sort((a, b) => (field && (b[field] ?? 0) - (a[field] ?? 0)) || a.queue.localeCompare(b.queue));
  const rows = all ? found : found.slice(0, SHOWN_MAX);

  /** @type {(title: string, sort: string) => import("preact").ComponentChildren} */
  const sortLink = (title, sort) => h("a", { href: href("overview", { ...params, sort }), title: "Sort by this column" }, title);
  /** @type {(Column<Queue> | false)[]} */
  const columns = [
    { title: "Queue", class: "name", cell: name, head: sortLink("Queue", "name"), sort: field ? undefined : "ascending" },
    ...FIGURES.map((it) => /** @type {Column<Queue>} */ (
      { ...it, class: "number", head: sortLink(it.title, it.field), sort: it.field === field ? "descending" : undefined })),
    { title: "Trend", class: "number", cell: (it) => h("a", { href: href("history", { queue: it.queue }) }, trend(it) || "charts") },
    useIsOperator() && { title: "Actions", class: "tools", cell: (it) => (it.paused_ms == null ? pauseQueue(it.queue) : resumeQueue(it.queue, it)) },
  ];
  /** @param {{ currentTarget: HTMLInputElement }} event */
  const onInput = ({ currentTarget }) => replace(href("overview", { ...params, find: currentTarget.value }));
  const tools = (queues.length >= SEARCHABLE_MIN || find !== "") &&
    h("input", { type: "search", "aria-label": "Find a queue", placeholder: "Find a queue", value: find, onInput });
  const empty = find ? "No queue has such a name." : "No queue has unfinished or dead jobs.";

  return h(Card, { id: "queues", title: "Queues", tools: [tools, pauseNamedQueue()] },
    table({ label: "Queues", columns, rows, key: (it) => it.queue, empty }),
    rows.length < found.length && h("a", { href: href("overview", { ...params, all: 1 }) }, `Show all ${plural(found.length, "queue")}`),
    queues_omitted > 0 && h("p", { class: "muted" }, `Not listed: ${plural(queues_omitted, "more queue")}. Filter the jobs by queue to see them.`));
}
