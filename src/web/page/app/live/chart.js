// A line chart of one point per second. Its legend has the values at the pointer, or else the latest ones.

import { h, useState } from "../preact.js";
import { timeOfDay } from "../text.js";
import { pointerOf, surface, useCanvas } from "./canvas.js";

/** @import { Spot } from "./canvas.js" */
/** @import { Point } from "./state.js" */

/**
 * @typedef {object} Figure
 * @property {string} title
 * @property {(value: number | null | undefined) => string} format
 * @property {[field: keyof Point, name: string, colour: string][]} lines
 */

/** The margins around the lines, in rem. */
const [LEFT, RIGHT, TOP, BOTTOM] = [3.8, 0.2, 0.8, 1.6];
const AXIS_MIN_MS = 30_000;

/**
 * Returns a round step, of which four reach `most`.
 * @param {number} most
 */
function step(most) {
  const decade = 10 ** Math.floor(Math.log10(Math.max(most / 4, 1)));
  return decade * ([1, 2, 5].find((it) => 4 * it * decade >= most) ?? 10);
}

/**
 * Returns the ends of the time axis, and a function that places a time between them, from 0 to 1.
 * @param {Point[]} points At least one.
 */
function timeAxis(points) {
  const last = points[points.length - 1].at_ms;
  const first = Math.min(points[0].at_ms, last - AXIS_MIN_MS);
  return { first, last, share: (/** @type {number} */ ms) => (ms - first) / (last - first) };
}

/**
 * @param {HTMLCanvasElement} canvas
 * @param {Figure} figure
 * @param {Point[]} points
 * @param {Point | undefined} pointed
 */
function paint(canvas, { format, lines }, points, pointed) {
  const { width, height, colours, text, line } = surface(canvas);
  if (points.length === 0) return text("No data yet.", width / 2, height / 2, colours.muted);
  const { first, last, share } = timeAxis(points);
  const rise = step(Math.max(...points.flatMap((point) => lines.map(([field]) => point[field] ?? 0))));
  /** @param {number} ms */
  const x = (ms) => LEFT + (width - LEFT - RIGHT) * share(ms);
  /** @param {number} value */
  const y = (value) => TOP + (height - TOP - BOTTOM) * (1 - value / (4 * rise));
  for (const value of [0, 1, 2, 3, 4].map((nth) => nth * rise)) {
    line([{ x: LEFT, y: y(value) }, { x: width, y: y(value) }], colours.edge, 0.06);
    text(format(value), LEFT - 0.4, y(value), colours.muted, 1);
  }
  text(timeOfDay(first), LEFT, height - 0.6, colours.muted, 0);
  text(timeOfDay(last), width, height - 0.6, colours.muted, 1);
  for (const [field, , colour] of lines) {
    // A second without a value is a gap, and a value between gaps is a dash.
    /** @type {Spot[][]} */
    const runs = [[]];
    for (const { at_ms, [field]: value } of points) {
      if (value == null) runs.push([]);
      else runs[runs.length - 1].push({ x: x(at_ms), y: y(value) });
    }
    for (const run of runs) if (run.length) line([{ ...run[0], x: run[0].x - 0.15 }, ...run], colours[colour], 0.12);
  }
  if (pointed) {
    line([{ x: x(pointed.at_ms), y: TOP }, { x: x(pointed.at_ms), y: y(0) }], colours.muted, 0.06);
    text(timeOfDay(pointed.at_ms), x(pointed.at_ms), TOP, colours.text);
  }
}

/** @param {{ figure: Figure, points: Point[] }} props */
export function Chart({ figure, points }) {
  const { title, format, lines } = figure;
  const [cursor, setCursor] = useState(/** @type {number | undefined} */ (undefined));
  const pointed = cursor == null ? undefined : points.find((it) => timeAxis(points).share(it.at_ms) >= cursor);
  const ref = useCanvas((canvas) => paint(canvas, figure, points, pointed), [points, pointed]);
  /** @param {PointerEvent} event */
  function onPointerMove(event) {
    const { x, width } = pointerOf(event);
    setCursor((x - LEFT) / (width - LEFT - RIGHT));
  }
  return h("figure", null,
    h("figcaption", null, title),
    h("canvas", {
      ref, role: "img", "aria-label": `${title} over time; the legend lists the latest values`,
      onPointerMove, onPointerLeave: () => setCursor(undefined),
    }),
    h("ul", { class: "legend" }, lines.map(([field, name, colour]) =>
      h("li", { class: `line ${colour}` }, `${name} ${format((pointed ?? points.at(-1))?.[field])}`))));
}
