// Lines over time, with a legend that has the values of the newest point, or of the one that is pointed at.

import { element, set, surface } from "./dom.js";
import { clock } from "./format.js";

/** Room for the labels of the axes, in rem. */
const [LEFT, TOP, BOTTOM] = [3.8, 0.8, 1.6];

/** A round step, of which four reach `most`. */
function step(most) {
  const decade = 10 ** Math.floor(Math.log10(Math.max(most / 4, 1)));
  return [1, 2, 5, 10].map((it) => it * decade).find((it) => 4 * it >= most);
}

/** Adds a chart to `parent`; returns a function that shows points. A line is [field, name, colour]. */
export function chart(parent, title, format, lines) {
  const canvas = element("canvas", { role: "img", ariaLabel: `${title} over time; the legend lists the latest values` });
  const entries = lines.map(([, , colour]) => element("li", { className: `line ${colour}` }));
  const legend = element("ul", { className: "legend" }, ...entries);
  parent.append(element("figure", {}, element("figcaption", {}, title), canvas, legend));
  let [points, pointer] = [[], undefined];

  function paint() {
    const { width, height, colours, text, line } = surface(canvas);
    if (points.length === 0) return text("No data yet.", width / 2, height / 2, colours.muted);
    const last = points.at(-1).at_ms;
    const first = Math.min(points[0].at_ms, last - 30_000);
    const rise = step(Math.max(...points.flatMap((point) => lines.map(([field]) => point[field] ?? 0))));
    const x = (at_ms) => LEFT + ((width - LEFT - 0.2) * (at_ms - first)) / (last - first);
    const y = (value) => TOP + (height - TOP - BOTTOM) * (1 - value / (4 * rise));
    for (const value of [0, 1, 2, 3, 4].map((nth) => nth * rise)) {
      line([{ x: LEFT, y: y(value) }, { x: width, y: y(value) }], colours.edge, 0.06);
      text(format(value), LEFT - 0.4, y(value), colours.muted, 1);
    }
    text(clock(first), LEFT, height - 0.6, colours.muted, 0);
    text(clock(last), width, height - 0.6, colours.muted, 1);
    const pointed = points.find((point) => x(point.at_ms) >= pointer * width);
    lines.forEach(([field, name, colour], nth) => {
      // A second without a value is a gap, and a value between gaps a dash.
      const runs = [[]];
      for (const point of points) {
        if (point[field] == null) runs.push([]);
        else runs.at(-1).push({ x: x(point.at_ms), y: y(point[field]) });
      }
      for (const run of runs) if (run.length) line([{ ...run[0], x: run[0].x - 0.15 }, ...run], colours[colour], 0.12);
      set(entries[nth], { textContent: `${name} ${format((pointed ?? points.at(-1))[field])}` });
    });
    if (pointed) {
      line([{ x: x(pointed.at_ms), y: TOP }, { x: x(pointed.at_ms), y: y(0) }], colours.muted, 0.06);
      text(clock(pointed.at_ms), x(pointed.at_ms), TOP, colours.text);
    }
  }

  canvas.onpointermove = canvas.onpointerleave = ({ type, offsetX }) => {
    pointer = type === "pointermove" ? offsetX / canvas.clientWidth : undefined;
    paint();
  };
  return (newest) => {
    points = newest;
    paint();
  };
}
