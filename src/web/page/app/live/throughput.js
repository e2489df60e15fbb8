// The Throughput view: the last ten minutes of one series, and the last second of every series.

import { Failure, call } from "../client.js";
import { notice } from "../notice.js";
import { Card } from "../parts.js";
import { Fragment, h, useEffect, useState } from "../preact.js";
import { href, replace, route, withQuery } from "../route.js";
import { span, whole } from "../text.js";
import { Chart } from "./chart.js";
import { RATES, RATE_COLOURS, Totals, coloured, liveView, scrollingTable } from "./parts.js";

/** @import { Column } from "../table.js" */
/** @import { Feed } from "./feed.js" */
/** @import { Point, Rate } from "./state.js" */
/** @typedef {Point & { name: string }} Row */

const POINTS_MAX = 600;

/** @type {import("./chart.js").Figure[]} */
const FIGURES = [
  { title: "Jobs per second", format: whole, lines: RATES.map((name) => [name, name, RATE_COLOURS[name]]) },
  { title: "Wait time (from due to started)", format: span, lines: [["wait_p50_ms", "p50", "blue"], ["wait_p99_ms", "p99", "orange"]] },
  { title: "Jobs in local run queues", format: whole, lines: [["queued", "waiting", "blue"]] },
  { title: "Wait for the store", format: span, lines: [["store_wait_p50_ms", "p50", "blue"], ["store_wait_p99_ms", "p99", "orange"]] },
];

/** @type {(name: Rate) => Column<Row>} */
const rateColumn = (name) => ({
  title: `${name} /s`,
  class: "number",
  cell: (it) => coloured(["failed", "shed"].includes(name) && it[name] > 0 && "red", whole(it[name])),
});

/** @type {Column<Row>[]} */
const COLUMNS = [
  { title: "Name", cell: ({ name, shed }) => (shed > 0 ? coloured("red", `${name} (shedding load)`) : name) },
  ...RATES.map(rateColumn),
  { title: "local queue", class: "number", cell: (it) => whole(it.queued) },
  { title: "wait p50", class: "number", cell: (it) => span(it.wait_p50_ms) },
  { title: "wait p99", class: "number", cell: (it) => span(it.wait_p99_ms) },
  { title: "store p99", class: "number", cell: (it) => span(it.store_wait_p99_ms) },
];

/**
 * A hook that returns the points of a series. It adds those of the stream, and loads all again after a gap in it.
 * @param {string} series
 * @param {Feed} feed
 */
function usePoints(series, { state, snapshots }) {
  const [points, setPoints] = useState(/** @type {Point[]} */ ([]));
  useEffect(() => {
    let isCurrent = true;
    call("GET", withQuery("dashboard/series", { of: series }))
      .catch((error) => notice(`Failed to load the history: ${Failure.of(error).message}.`))
      .then((history) => isCurrent && setPoints(history?.points ?? []));
    return () => void (isCurrent = false);
  }, [series, snapshots]);
  const newest = state.flow[series];
  useEffect(() => {
    if (newest) setPoints((old) => (newest.at_ms === old.at(-1)?.at_ms ? old : [...old, newest].slice(-POINTS_MAX)));
  }, [state]);
  return points;
}

/** @param {Feed} feed */
function Throughput(feed) {
  const [{ state, missed }, { params }] = [feed, route.use()];
  const chosen = { series: params.series || "all", span: params.span === "60" ? "60" : "600" };
  const points = usePoints(chosen.series, feed).slice(-chosen.span);
  const names = Object.keys(state.flow).sort();
  const scope = state.demo ? "" : " on this node";
  /**
   * @param {"series" | "span"} id
   * @param {string} label
   * @param {string[][]} choices The value and the text of each.
   */
  function select(id, label, choices) {
    /** @param {Event & { currentTarget: HTMLSelectElement }} event */
    const onChange = (event) => replace(href("flow", { ...chosen, [id]: event.currentTarget.value }));
    return h("label", null, label,
      h("select", { id, value: chosen[id], onChange }, choices.map(([value, text]) => h("option", { key: value, value }, text))));
  }
  /** @param {string} prefix */
  const rows = (prefix) => names.filter((it) => it.startsWith(prefix)).map((it) => ({ ...state.flow[it], name: it.slice(prefix.length) }));
  const tools = [
    select("series", "Series", names.map((name) => [name, name.replace(":", " ")])),
    select("span", "Time range", [["600", "last 10 minutes"], ["60", "last minute"]]),
  ];
  return h(Fragment, null,
    h(Totals, { state, missed }),
    h(Card, { title: `Throughput${scope}`, tools }, h("div", { id: "charts" }, FIGURES.map((figure) => h(Chart, { figure, points })))),
    h(Card, { title: `Tenants${scope} (last second)` }, scrollingTable({
      id: "tenants", label: "Tenants", columns: COLUMNS, rows: rows("tenant:"), key: (it) => it.name, empty: "No tenant has had a job yet.",
    })),
    h(Card, { title: "Nodes (last second)" }, scrollingTable({
      id: "nodes", label: "Nodes", columns: COLUMNS, rows: rows("node:"), key: (it) => it.name, empty: "No node has reported statistics yet.",
    })));
}

export const ThroughputView = liveView(Throughput);
