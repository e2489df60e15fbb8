// The charts of the last hour, day or week, for the whole mesh or one queue or handler.

import { Handlers, jobsHref } from "./handlers.js";
import { Card, loaded } from "./parts.js";
import { Plot } from "./plot.js";
import { Fragment, h, useState } from "./preact.js";
import { useResource } from "./resource.js";
import { href, replace, withQuery } from "./route.js";
import { slowdownItems } from "./slowdowns.js";
import { capital, date, exactSpan, relative, span, whole } from "./text.js";

/** @import { History } from "./model.js" */
/** @import { Line } from "./plot.js" */

/** Nodes store their figures this often. */
const EVERY_MS = 20_000;
const NODE_COLOURS = ["blue", "orange", "green", "purple", "red", "muted"];

/** @param {{ history: History, selection: import("./handlers.js").Selection }} props */
function Charts({ history, selection }) {
  const [cursor, setCursor] = useState(/** @type {number | undefined} */ (undefined));
  /** @type {(name: string, colour: string, field: Exclude<keyof History["points"][number], "complete">) => Line} */
  const line = (name, colour, field) => ({ name, colour, values: history.points.map((it) => it[field]) });
  // An incomplete point has lower bounds, so its zero is unknown.
  /** @type {typeof line} */
  const count = (name, colour, field) => ({ name, colour, values: history.points.map((it) => (it.complete ? it[field] : it[field] || null)) });
  /** @type {(title: string, event: string, format: typeof span, ...lines: Line[]) => import("preact").ComponentChildren} */
  const plot = (title, event, format, ...lines) => h(Plot, {
    title, history, lines, format, isTime: format === span, cursor, setCursor,
    jobsAt: (/** @type {number} */ ms) => jobsHref(selection, event, ms, ms + history.step_ms),
  });
  const step = exactSpan(history.step_ms).replace(/^1 /, "");
  return h("div", { id: "plots" },
    plot(`Completions per ${step}`, "succeeded", whole, count("succeeded", "green", "succeeded")),
    plot(`Failures per ${step}`, "failed", whole, count("failed attempts", "red", "failed")),
    plot("Backlog", "unfinished", whole, line("most due jobs", "purple", "due")),
    plot("Wait", "unfinished", span, line("median", "blue", "wait_p50_ms"), line("p99", "orange", "wait_p99_ms")),
    plot("Run time", "ran", span, line("median", "blue", "run_p50_ms"), line("p99", "orange", "run_p99_ms")),
    plot("Mean run time by node", "ran", span, ...history.nodes.map((it, at) => ({ name: it.node, colour: NODE_COLOURS[at], values: it.run_mean_ms }))));
}

/** @param {History["marks"][number]} mark */
const markLine = ({ at_ms, kind, text }) => h("li", { class: kind === "start" ? "muted" : "yellow" },
  h("p", null, capital(text)), h("small", null, `${relative(at_ms)} · ${date(at_ms)}`));

/** @param {{ route: import("./route.js").Route }} props */
export function HistoryView({ route: { params: { period = "hour", queue = "", handler = "", sort = "" } } }) {
  const params = { period, queue, handler, sort };
  const resource = /** @type {import("./resource.js").Resource<History>} */ (useResource(withQuery("history", { period, queue, handler }), EVERY_MS));
  /** @type {(name: "queue" | "handler", known?: string[]) => import("preact").ComponentChildren} */
  const choice = (name, known = []) => h("select", {
    name, "aria-label": capital(name), value: params[name],
    onChange: (/** @type {Event} */ { target }) => replace(href("history", { ...params, [name]: /** @type {HTMLSelectElement} */ (target).value })),
  }, [...new Set(["", ...known, params[name]])].map((value) => h("option", { key: value, value }, value || `All ${name}s`)));

  return h(Fragment, null,
    h("div", { id: "selection", class: "more" },
      h("nav", { "aria-label": "Period" }, ["hour", "day", "week"].map((it) =>
        h("a", { href: href("history", { ...params, period: it }), "aria-current": it === period ? "page" : undefined }, `Last ${it}`))),
      choice("queue", resource.data?.queues),
      choice("handler", resource.data?.handlers)),
    loaded(resource, (history) => h(Fragment, null,
      history.slowdowns.length > 0 && h("section", { id: "attention", "aria-label": "Needs attention" }, h("ul", null, slowdownItems(history.slowdowns, period))),
      h(Charts, { key: period, history, selection: params }),
      h("p", { id: "provenance", class: "muted" },
        "Click a chart to list the jobs of that time. The figures cover the whole mesh, and the last point is still growing. Dashed lines mark node starts and operators' actions. ",
        "The last chart has the six slowest nodes, over all queues of the chosen handlers."),
      h(Handlers, { history, selection: params }),
      history.marks.length > 0 && h(Card, { id: "timeline", title: "Node starts and actions" }, h("ol", null, history.marks.map(markLine).reverse())))));
}
