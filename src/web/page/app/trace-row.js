// One row of a flow's picture: its name, its bar, its outcome, and the details that it opens.

import { rewindButton } from "./actions.js";
import { jsonBlock } from "./exact.js";
import { jobLink } from "./parts.js";
import { h, useState } from "./preact.js";
import { date, gist, relative, span, whole } from "./text.js";

/** @import { ComponentChildren } from "preact" */
/** @import { Bar } from "./model.js" */
/** @import { Axis } from "./trace-axis.js" */

/** A row shows no more of a value until it is opened. */
const PREVIEW_CHARS = 200;

/** @type {Record<string, string>} */
const COLOURS = {
  halted: "red", dead: "red", failed: "red", unfinished: "red",
  retrying: "yellow", timed_out: "yellow", unread: "yellow", undelivered: "yellow",
  running: "blue", waiting: "blue", succeeded: "green", ended: "purple", received: "purple",
};

/** @param {string} status */
export const colourOf = (status) => COLOURS[status] ?? "muted";

/** @param {Bar} bar */
function note({ kind, status, subject, due_ms, counts, value, error }) {
  if (kind === "children") return Object.entries(counts ?? {}).map(([name, count]) => `${whole(count)} ${name}`).join(", ") || "none";
  const lead = kind === "attempt" ? "on " : kind === "step" ? "next: " : kind !== "wait" ? "" : status === "ended" ? "got " : "for ";
  const parts = [
    subject && lead + subject.replaceAll("`", ""),
    due_ms != null && `${kind === "sleep" ? "wakes" : kind === "step" ? "due" : "deadline"} ${relative(due_ms)}`,
    value != null && h("code", null, JSON.stringify(value).slice(0, PREVIEW_CHARS)),
    error && h("span", { class: "red" }, gist(error)),
  ];
  return parts.filter(Boolean).flatMap((part, at) => (at > 0 ? [" · ", part] : [part]));
}

/** @param {Axis} axis */
const backdrop = ({ ticks, folds }) => [
  ticks.map(({ left }) => h("i", { class: "tick", style: { left: `${left}%` } })),
  folds.map(({ left, width }) => h("i", { class: "fold", style: { left: `${left}%`, width: `${width}%` } })),
];

/**
 * `children` are the rows that appear below this one while it is open.
 * @param {{ bar: Bar, flow: string, axis: Axis, nowMs: number, stop?: string, children?: ComponentChildren }} props
 */
export function TraceRow({ bar, flow, axis, nowMs, stop, children }) {
  const [isOpen, setOpen] = useState(false);
  const { kind, name, status, start_ms, end_ms, job, counts, value, error } = bar;
  const tookMs = Math.max(0, (end_ms ?? nowMs) - start_ms);
  const [left, right] = [axis.at(start_ms), axis.at(start_ms + tookMs)];
  const isMoment = end_ms === start_ms && !job && ["signal", "compensation", "deadline"].includes(kind);
  const shape = isMoment ? "moment" : ["wait", "sleep", "attempt"].includes(kind) ? "hollow" : "solid";
  const times = end_ms === start_ms ? date(start_ms) : end_ms == null ? `Since ${date(start_ms)}` : `${date(start_ms)} to ${date(end_ms)}`;
  return h("li", { "data-kind": kind, "data-name": name, class: stop ? "stopped" : "" },
    h("div", { class: "lane" },
      h("div", { class: "label" },
        h("button", { class: children ? "branch" : "", title: name, "aria-expanded": isOpen, onClick: () => setOpen(!isOpen) },
          h("small", null, kind), " ", name),
        job && jobLink(job),
        stop && status !== "retrying" && h("span", { class: "badge red" }, stop)),
      h("div", { class: "track", title: times, "aria-hidden": true, onClick: () => setOpen(!isOpen) },
        backdrop(axis),
        h("b", { class: `${shape} ${colourOf(status)} ${end_ms == null ? "ongoing" : ""}`, style: { left: `${left}%`, width: isMoment ? null : `${right - left}%` } },
          Object.entries(counts ?? {}).reverse().map(([part, count]) => h("span", { class: colourOf(part), style: { flexGrow: String(count) } })))),
      h("span", { class: "took" }, tookMs > 0 && span(tookMs)),
      h("p", { class: "note" }, kind !== "children" && h("span", { class: `badge ${colourOf(status)}` }, status.replace("_", " ")), note(bar))),
    isOpen && h("div", { class: "opened" },
      h("div", { class: "more" }, h("small", null, times), rewindButton(flow, bar)),
      !job && value !== undefined && jsonBlock(value),
      error && h("pre", { class: "red", tabIndex: 0 }, error)),
    isOpen && children);
}
