// The attempts of a job: how long each waited and ran, and what the failed ones logged.

import { Card } from "./parts.js";
import { h } from "./preact.js";
import { table } from "./table.js";
import { date, relative, span, timeOfDay } from "./text.js";

/** @import { JobDetail } from "./model.js" */

const COLOURS = { running: "blue", succeeded: "green", failed: "red", cancelled: "muted" };

/**
 * Redaction may have replaced any part of a log.
 * @param {unknown} log
 */
function logText(log) {
  if (!Array.isArray(log)) return JSON.stringify(log);
  return log.map((event) => {
    if (typeof event?.at_ms !== "number" || typeof event.fields !== "object") return JSON.stringify(event);
    const { message = "", ...fields } = event.fields ?? {};
    const rest = Object.entries(fields).map(([name, value]) => `${name}=${JSON.stringify(value)}`);
    return [timeOfDay(event.at_ms), event.level, String(message).replaceAll("\n", "\n    "), ...rest].join(" ");
  }).join("\n");
}

/**
 * The words after the number of a flow's own attempt, which would otherwise seem to continue the count of a step's.
 * @param {JobDetail["timeline"]} timeline
 */
export const ofFlow = (timeline) => (timeline.some((event) => event.step) ? " of the flow" : "");

/** @param {JobDetail} job */
export function attempts({ started_attempts: all, accepted_ms, timeline }) {
  const rows = all.map((it, at) => {
    const from = at > 0 ? all[at - 1].ended_ms : it.attempt <= 1 ? accepted_ms : null;
    const tried = timeline.find((event) => event.step && event.at_ms === it.ended_ms);
    return { ...it, at, name: tried ? `${tried.attempt} of step ${tried.step}` : `${it.attempt}${ofFlow(timeline)}`, waited: from && it.started_ms && Math.max(0, it.started_ms - from) };
  });
  return rows.length > 0 && h(Card, { id: "attempts", title: "Attempts" },
    table({
      label: "Attempts",
      rows,
      key: (it) => String(it.at),
      empty: null,
      columns: [
        { title: "Attempt", class: "name", cell: (it) => [h("span", null, it.name), h("span", { class: `badge ${COLOURS[it.status]}` }, it.status)] },
        { title: "Node", class: "wide", cell: (it) => it.node },
        { title: "Waited", class: "number", cell: (it) => h("span", { title: "Including delays, backoffs and sleeps" }, span(it.waited)) },
        { title: "Started", class: "number", cell: (it) => h("time", { title: date(it.started_ms) }, relative(it.started_ms)) },
        { title: "Ran", class: "number", cell: (it) => span(it.duration_ms) },
      ],
    }),
    rows.filter((it) => it.log != null).map((it, at, logged) => h("details", { key: it.ended_ms, open: at === logged.length - 1 },
      h("summary", null, `Log of attempt ${it.name}`), h("pre", { tabIndex: 0 }, logText(it.log)))));
}
