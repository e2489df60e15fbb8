// The view of mesh-wide limits, pauses, weights and erasures.

import { Erasures } from "./erasures.js";
import { addLimit, addPause, editLimit, endPause, period, removeLimit } from "./limit-form.js";
import { Card, loaded } from "./parts.js";
import { Fragment, h } from "./preact.js";
import { useResource } from "./resource.js";
import { href } from "./route.js";
import { useIsOperator } from "./session.js";
import { table } from "./table.js";
import { span, whole } from "./text.js";
import { Weights } from "./weights.js";

/** @import { Limit, Pause } from "./model.js" */
/** @import { Resource } from "./resource.js" */
/** @import { Route } from "./route.js" */
/** @import { Column } from "./table.js" */

/** Listing limits counts their jobs in the store, so it is repeated less often than other requests. */
const EVERY_MS = 5000;

/** @param {Limit} limit */
function rateText({ rate, per_ms, burst }) {
  if (rate == null || per_ms == null) return "–";
  const { amount, unit } = period(per_ms);
  const per = amount === 1 && unit !== "ms" ? unit.slice(0, -1) : `${whole(amount)} ${unit}`;
  return `${whole(rate)} per ${per}${burst === rate ? "" : `, burst ${whole(burst)}`}`;
}

/**
 * Links to the due jobs of a name. Jobs cannot be filtered by their limit key, or by a pattern.
 * @param {Limit["scope"]} scope
 * @param {string} name
 * @param {string} text
 */
const dueLink = (scope, name, text) =>
  scope === "key" || name.endsWith("*") ? text : h("a", { href: href("jobs", { status: "due", [scope]: name }) }, text);

/**
 * @param {Limit} limit
 * @param {string} bound
 */
function busiest({ scope, pattern, busiest }, bound) {
  if (!pattern.endsWith("*") || busiest.length === 0) return null;
  return busiest.map(({ name, in_use, waiting }) =>
    h("p", { key: name }, dueLink(scope, name, name), h("small", null, ` ${whole(in_use)} in use, ${bound}${whole(waiting)} waiting`)));
}

/**
 * @param {string} bound Precedes the numbers of waiting jobs.
 * @returns {Column<Limit>[]}
 */
const columns = (bound) => [
  {
    title: "Applies to",
    class: "name",
    cell: (it) => [h("small", null, it.scope), h("span", null, it.pattern), it.is_default && h("span", { class: "badge muted" }, "default")],
  },
  { title: "At a time", class: "number", cell: (it) => whole(it.concurrency) },
  { title: "In use", class: "number", cell: (it) => whole(it.in_use) },
  { title: "Waiting", class: "number", cell: (it) => dueLink(it.scope, it.pattern, bound + whole(it.waiting)) },
  { title: "Rate", class: "double", cell: rateText },
  { title: "Busiest names", class: "wide", cell: (it) => busiest(it, bound) },
];

/** @type {Column<Pause>[]} */
const PAUSE_COLUMNS = [
  { title: "Applies to", class: "name", cell: (it) => [h("small", null, it.scope), h("span", null, dueLink(it.scope, it.name, it.name))] },
  { title: "Ends", class: "double", cell: (it) => (it.ends_in_ms == null ? "when resumed" : `in ${span(it.ends_in_ms)}`) },
];

/** @param {{ route: Route }} props */
export function LimitsView({ route: { params } }) {
  const isOperator = useIsOperator();
  /** @type {Column<Limit> | false} */
  const tools = isOperator && { title: "Actions", class: "tools", cell: (it) => [editLimit(it), removeLimit(it)] };
  /** @type {Column<Pause> | false} */
  const pauseTools = isOperator && { title: "Actions", class: "tools", cell: endPause };
  /** @type {Resource<{ limits: Limit[], pauses: Pause[], cut_short: boolean }>} */
  const listed = useResource("limits", EVERY_MS);
  return h(Fragment, null,
    h(Card, { id: "limit-list", title: "Limits", tools: addLimit() },
      loaded(listed, ({ limits, cut_short }) => table({
        label: "Limits",
        columns: [...columns(cut_short ? "≥ " : ""), tools],
        rows: limits,
        key: (it) => `${it.scope} ${it.pattern}`,
        isMarked: (it) => it.scope === params.scope && it.pattern === params.pattern,
        empty: "No limits. A limit caps how many jobs of a queue, handler, tenant or key run or start, over all nodes together.",
      }))),
    listed.data && h(Card, { id: "pause-list", title: "Pauses", tools: addPause() }, table({
      label: "Pauses",
      columns: [...PAUSE_COLUMNS, pauseTools],
      rows: listed.data.pauses,
      key: (it) => `${it.scope} ${it.name}`,
      empty: "No tenant or limit key is paused.",
    })),
    h(Weights, { after: params.after }),
    h(Erasures, null));
}
