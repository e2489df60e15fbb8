// A table that turns into a list of cards on a narrow screen.

import { h } from "./preact.js";

/** @import { ComponentChildren } from "preact" */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => ComponentChildren} cell
 * @property {string} [class] `name` heads a card, `wide` fills a line of it, and `number` and `tools` align right.
 * @property {ComponentChildren} [head] Replaces the title in the table's head.
 * @property {"ascending" | "descending"} [sort]
 */

/**
 * The roles are explicit because browsers drop the implicit ones when CSS lays a table out as cards.
 * @template Row
 * @param {object} table
 * @param {string} table.label
 * @param {(Column<Row> | false)[]} table.columns
 * @param {Row[]} table.rows
 * @param {(row: Row) => string} table.key
 * @param {(row: Row) => boolean} [table.isMarked]
 * @param {ComponentChildren} table.empty Shown instead of a table without rows.
 * @param {boolean} [table.keepsColumns] Stays a table on a narrow screen, for a parent that scrolls.
 */
export function table({ label, columns, rows, key, isMarked, empty, keepsColumns }) {
  if (rows.length === 0) return empty && h("p", { class: "empty" }, empty);
  const shown = columns.filter((column) => column !== false);
  /** @param {Column<Row>} column */
  const head = (column) => h("th", { role: "columnheader", class: column.class, "aria-sort": column.sort },
    column.head ?? h("span", { class: column.class === "tools" ? "unseen" : undefined }, column.title));
  /** @param {Row} row */
  const line = (row) => h("tr", { role: "row", key: key(row), "data-key": key(row), class: isMarked?.(row) ? "marked" : undefined },
    shown.map((column) => h("td", { role: "cell", class: column.class, "data-title": column.title }, column.cell(row))));
  return h("table", { role: "table", class: keepsColumns ? undefined : "rows", "aria-label": label },
    h("thead", { role: "rowgroup" }, h("tr", { role: "row" }, shown.map(head))),
    h("tbody", { role: "rowgroup" }, rows.map(line)));
}
