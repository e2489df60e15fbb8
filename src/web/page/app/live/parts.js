// The parts that the live views share: their frame, the totals, and tables that scroll.

import { loaded } from "../parts.js";
import { h, useEffect } from "../preact.js";
import { table } from "../table.js";
import { whole } from "../text.js";
import { useFeed } from "./feed.js";

/** @import { ComponentChildren, ComponentType } from "preact" */
/** @import { Column } from "../table.js" */
/** @import { Feed } from "./feed.js" */
/** @import { Rate, State } from "./state.js" */

const ROWS_MAX = 200;

/** @type {Record<Rate, string>} */
export const RATE_COLOURS = { enqueued: "blue", started: "purple", done: "green", stolen: "orange", failed: "red", shed: "yellow" };
export const RATES = /** @type {Rate[]} */ (Object.keys(RATE_COLOURS));

/**
 * Returns a view that follows the event stream, and renders `Body` once a state has arrived.
 * @param {ComponentType<Feed>} Body
 */
export const liveView = (Body) => function LiveView() {
  const feed = useFeed();
  useEffect(() => void (feed && performance.mark("drawn")), [Boolean(feed)]);
  return loaded({ data: feed }, (data) => h("div", { id: "live", class: "stack" }, h(Body, data)));
};

/** @param {{ state: State, missed: number }} props */
export function Totals({ state: { demo, observer, totals, flow }, missed }) {
  const scope = !observer ? "The nodes are starting."
    : demo ? `Job totals cover all regions. Membership is shown as seen by ${observer}.`
    : `Node ${observer} only, since it started. Other members are shown as seen by that node. The Overview covers the whole mesh.`;
  /** @param {Rate} name */
  const tile = (name) => h("div", { class: "card", "data-key": name },
    h("dt", null, name, !demo && " here"),
    h("dd", null, h("b", null, whole(demo?.totals[name] ?? totals[name])), h("small", null, `${whole(flow.all?.[name])} /s`)));
  return h("div", { class: "stack" },
    h("p", { id: "scope", class: "muted" }, scope, missed > 0 && ` ${whole(missed)} updates skipped.`),
    h("dl", { id: "totals" }, RATES.map(tile)));
}

/**
 * A table in a region that the keyboard can scroll. It keeps its columns on a narrow screen.
 * @template Row
 * @param {object} table
 * @param {string} table.id
 * @param {string} table.label
 * @param {(Column<Row> | false)[]} table.columns
 * @param {Row[]} table.rows
 * @param {(row: Row) => string} table.key
 * @param {string} table.empty
 * @param {boolean} [table.isAnnounced] Whether screen readers read out new rows.
 */
export function scrollingTable({ id, rows, isAnnounced, ...rest }) {
  return h("div", { id, class: "table", role: "region", tabIndex: 0, "aria-label": rest.label, "aria-live": isAnnounced ? "polite" : undefined },
    table({ ...rest, rows: rows.slice(0, ROWS_MAX), keepsColumns: true }),
    rows.length > ROWS_MAX && h("p", { class: "muted" }, `and ${whole(rows.length - ROWS_MAX)} more`));
}

/**
 * @param {string | false | undefined} colour
 * @param {ComponentChildren} text
 */
export const coloured = (colour, text) => h("span", { class: colour || undefined }, text);

/** @type {Column<{ state: string }>} */
export const STATE_COLUMN = { title: "State", cell: ({ state }) => h("span", { class: `state ${state}` }, state) };
