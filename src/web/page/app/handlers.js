// The sortable table of the handlers in a history.

import { Card } from "./parts.js";
import { h } from "./preact.js";
import { href } from "./route.js";
import { table } from "./table.js";
import { decimal, span, whole } from "./text.js";

/** @import { History } from "./model.js" */
/** @typedef {History["by_handler"][number]} Row */
/** @typedef {{ period: string, queue: string, handler: string, sort: string }} Selection */

/** @type {{ name: string, title: string, value: (row: Row) => number | null, format: typeof whole }[]} */
const FIGURES = [
  { name: "succeeded", title: "Succeeded", value: (it) => it.succeeded, format: whole },
  { name: "failed", title: "Failed", value: (it) => it.failed, format: whole },
  {
    name: "share", title: "Failure rate", value: (it) => (it.failed + it.succeeded ? it.failed / (it.failed + it.succeeded) : null),
    format: (share) => (share == null ? "–" : `${decimal(100 * share)} %`),
  },
  { name: "wait", title: "Wait p99", value: (it) => it.wait_p99_ms, format: span },
  { name: "median", title: "Run median", value: (it) => it.run_p50_ms, format: span },
  { name: "p99", title: "Run p99", value: (it) => it.run_p99_ms, format: span },
  { name: "total", title: "Total run time", value: (it) => it.run_total_ms, format: span },
];

/**
 * Returns the link to the jobs behind a figure. The name `other` sums up many, so it restricts nothing.
 * @param {{ queue: string, handler: string }} selection
 * @param {string} event
 * @param {number} fromMs
 * @param {number} beforeMs
 */
export function jobsHref(selection, event, fromMs, beforeMs) {
  const [queue, handler] = [selection.queue, selection.handler].map((name) => (name === "other" ? null : name));
  return href("jobs", { queue, handler, during: `${event}:${fromMs}:${beforeMs}` });
}

/**
 * The selection's `sort` names a column, with a minus sign for the highest first.
 * @param {{ history: History, selection: Selection }} props
 */
export function Handlers({ history, selection }) {
  const order = selection.sort || "-total";
  const sign = order.startsWith("-") ? -1 : 1;
  const figure = FIGURES.find((it) => it.name === order.replace("-", ""));
  /** @type {(a: Row, b: Row) => number} */
  const compare = (a, b) => {
    if (!figure) return sign * a.handler.localeCompare(b.handler);
    const [x, y] = [figure.value(a), figure.value(b)];
    // Unknown figures come last in both directions.
    return x === null || y === null ? Number(x === null) - Number(y === null) : sign * (x - y);
  };
  /** @type {(name: string, title: string) => Omit<import("./table.js").Column<Row>, "cell">} */
  const heading = (name, title) => {
    const isSorted = name === (figure?.name ?? "handler");
    const sort = (isSorted ? sign > 0 : name !== "handler") ? `-${name}` : name;
    return { title, head: h("a", { href: href("history", { ...selection, sort }) }, title), sort: !isSorted ? undefined : sign > 0 ? "ascending" : "descending" };
  };
  /** @param {Row} row */
  const failures = ({ handler, failed }) =>
    h("a", { class: "count red", href: jobsHref({ ...selection, handler }, "failed", history.points[0].at_ms, history.now_ms + 1) }, whole(failed));

  return h(Card, { id: "handlers", title: `Handlers in the last ${selection.period}` }, table({
    label: "Handlers",
    rows: [...history.by_handler].sort(compare),
    key: (it) => it.handler,
    isMarked: (it) => it.handler === selection.handler,
    empty: "No job has run in this period.",
    columns: [
      { ...heading("handler", "Handler"), class: "name", cell: ({ handler }) => h("a", { href: href("history", { ...selection, handler }), onClick: () => scrollTo(0, 0) }, handler) },
      ...FIGURES.map(({ name, title, value, format }) => ({
        ...heading(name, title), class: "number", cell: (/** @type {Row} */ row) => (name === "failed" && row.failed > 0 ? failures(row) : format(value(row))),
      })),
    ],
  }));
}
