// A flow as one picture: its steps, waits, signals, children and compensations on a shared time axis.

import { node } from "./client.js";
import { parseTwice } from "./exact.js";
import { Card, loaded } from "./parts.js";
import { h, useLayoutEffect, useState } from "./preact.js";
import { REFRESH_MS, useResource } from "./resource.js";
import { withQuery } from "./route.js";
import { span, whole } from "./text.js";
import { axisOf } from "./trace-axis.js";
import { TraceRow, colourOf } from "./trace-row.js";

/** @import { ComponentChildren } from "preact" */
/** @import { Twice } from "./exact.js" */
/** @import { Bar, ChildPage, JobDetail } from "./model.js" */
/** @import { Resource } from "./resource.js" */
/** @import { Axis } from "./trace-axis.js" */

/** A longer flow first shows only its newest rows. */
const ROWS_MAX = 100;
/** Finished children change only if somebody retries them. */
const FINISHED_EVERY_MS = 15_000;

/**
 * What all rows share. `include` makes the axis cover some bars, until its result is called.
 * @typedef {{ axis: Axis, nowMs: number, include: (bars: Bar[]) => () => void }} Picture
 */

/**
 * @param {{ picture: Picture, flow: string, depth: number, bars: Bar[], exact: Bar[], stop?: JobDetail["trace"]["stop"] }} props
 * @returns {ComponentChildren}
 */
function Rows({ picture, flow, depth, bars, exact, stop }) {
  const [isWhole, setWhole] = useState(false);
  const stopped = bars.map((it) => it.name === stop?.step && it.kind !== "signal" && !(it.kind === "compensation" && it.job)).indexOf(true);
  const hidden = isWhole ? 0 : Math.max(0, bars.length - ROWS_MAX);
  useLayoutEffect(() => picture.include(bars.slice(hidden)), [bars, hidden]);
  /** @type {Map<string, number>} */
  const uses = new Map();
  return h("ol", { style: { "--depth": String(depth) } },
    hidden > 0 && h("li", { class: "opened" }, h("button", { class: "link", onClick: () => setWhole(true) }, `Show ${whole(hidden)} earlier rows`)),
    bars.map((bar, at) => {
      const [name, below] = [`${bar.kind} ${bar.name}`, { picture, flow, bar, depth: depth + 1 }];
      uses.set(name, (uses.get(name) ?? 0) + 1);
      return at >= hidden && h(TraceRow, {
        key: `${name} ${uses.get(name)}`,
        bar: { ...bar, value: exact[at].value },
        flow,
        axis: picture.axis,
        nowMs: picture.nowMs,
        stop: at !== stopped ? undefined : stop?.is_after ? "stopped after" : "stopped here",
      }, bar.job ? h(Child, below) : bar.counts && h(Children, below));
    }));
}

/** @typedef {{ picture: Picture, flow: string, depth: number, bar: Bar }} Branch */

/** @param {Bar} bar */
const everyMs = ({ end_ms }) => (end_ms == null ? REFRESH_MS : FINISHED_EVERY_MS);

/** @param {Branch} props */
function Child({ picture, depth, bar }) {
  /** @type {Resource<Twice<JobDetail>>} */
  const resource = useResource(`jobs/${bar.job}`, everyMs(bar), parseTwice);
  return loaded(resource, ({ id, status, trace, exact }) => [
    h("dl", { class: "opened values" },
      h("dt", null, "Arguments"), h("dd", null, h("code", null, JSON.stringify(exact.arguments))),
      status === "succeeded" && [h("dt", null, "Result"), h("dd", null, h("code", null, JSON.stringify(exact.result)))]),
    h(Rows, { picture, flow: id, depth, bars: trace.bars, exact: exact.trace.bars, stop: trace.stop }),
  ]);
}

/** @param {Branch} props */
function Children({ picture, flow, depth, bar }) {
  // The offsets of the pages up to the current one.
  const [{ status, offsets }, show] = useState({ status: "", offsets: [0] });
  const offset = offsets[offsets.length - 1];
  /** @type {Resource<Twice<ChildPage>>} */
  const resource = useResource(withQuery(`jobs/${flow}/children`, { step: bar.name, status, offset }), everyMs(bar), parseTwice);
  const page = resource.data;
  /** @type {(label: string, to: number[] | false) => ComponentChildren} */
  const turn = (label, to) => h("button", { "aria-disabled": !to, onClick: () => to && show({ status, offsets: to }) }, label);
  /** @type {(only: string, label: string) => ComponentChildren} */
  const choice = (only, label) =>
    h("button", { key: only, class: colourOf(only), "aria-pressed": only === status, onClick: () => show({ status: only, offsets: [0] }) }, label);
  return [
    h("div", { class: "opened pager" },
      h("div", { class: "tools" }, choice("", "All"), Object.entries(bar.counts ?? {}).map(([only, count]) => choice(only, `${whole(count)} ${only}`))),
      h("div", { class: "tools" },
        h("small", { role: "status" }, page && (page.bars.length > 0 ? `${whole(offset + 1)} to ${whole(offset + page.bars.length)} of ${whole(page.total)}` : "None")),
        turn("Previous", offset > 0 && offsets.slice(0, -1)),
        turn("Next", page?.next != null && [...offsets, page.next]))),
    loaded(resource, ({ bars, exact }) => h(Rows, { picture, flow, depth, bars, exact: exact.bars })),
  ];
}

/** @param {{ job: Twice<JobDetail> }} props */
export function TraceCard({ job: { id, trace, exact } }) {
  const [isToScale, setToScale] = useState(false);
  const [lists, setLists] = useState(/** @type {Bar[][]} */ ([]));
  /** @param {Bar[]} bars */
  function include(bars) {
    setLists((old) => [...old, bars]);
    return () => setLists((old) => old.filter((it) => it !== bars));
  }
  const nowMs = node.nowMs();
  const axis = axisOf((lists.length > 0 ? lists.flat() : trace.bars).flatMap((it) => [it.start_ms, it.end_ms ?? nowMs]), isToScale);
  const tools = axis.canFold && h("button", { role: "switch", "aria-checked": !isToScale, onClick: () => setToScale(!isToScale) }, "Shorten long gaps");
  return h(Card, { id: "steps", title: "Flow", tools },
    h("div", { class: "trace" },
      h("div", { class: "lane axis", "aria-hidden": true }, h("div", { class: "track" },
        axis.ticks.map(({ left, width, ms }) => h("small", { class: "tick", style: { left: `${left}%`, maxWidth: `${width}%` } }, ms ? span(ms) : "0")),
        axis.folds.map(({ left, width, ms }) => h("small", { class: "fold", style: { left: `${left}%`, width: `${width}%` } }, span(ms).replace(/(\d) /g, "$1\u00a0"))))),
      h(Rows, { picture: { axis, nowMs, include }, flow: id, depth: 0, bars: trace.bars, exact: exact.trace.bars, stop: trace.stop })),
    trace.cut_short && h("p", { class: "callout yellow" }, "The picture was cut short. The newest signals, children and compensations are missing."));
}
