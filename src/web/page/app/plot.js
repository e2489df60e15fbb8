// A line chart over the points of a history. Its legend has the values at the cursor, or else the latest ones.

import { h, useRef } from "./preact.js";

/** @import { History } from "./model.js" */
/** @typedef {{ name: string, colour: string, values: (number | null)[] }} Line */

const MOMENT = new Intl.DateTimeFormat(undefined, { weekday: "short", hour: "numeric", minute: "2-digit" });

/**
 * Returns a round top of the axis, whose half is round too.
 * @param {number} most
 * @param {boolean} isTime
 */
function ceiling(most, isTime) {
  const unit = (isTime && [86_400_000, 3_600_000, 60_000].find((ms) => most > ms)) || 1;
  const decade = unit * 10 ** Math.floor(Math.log10(Math.max(most / unit, 1)));
  return decade * ([2, 4, 6, 8].find((it) => it * decade >= most) ?? 10);
}

/**
 * Returns the path of the values from `first` on. A missing value is a gap, and one between gaps is a dot.
 * @param {Line["values"]} values
 * @param {number} first
 */
const path = (values, first) => values
  .map((value, at) => (value == null || at < first ? "" : at > first && values[at - 1] != null ? `L${at} ${-value}` : `M${at - 0.1} ${-value}h0.1`))
  .join("");

/**
 * @param {object} props
 * @param {string} props.title
 * @param {History} props.history
 * @param {Line[]} props.lines
 * @param {(value: number | null | undefined) => string} props.format
 * @param {boolean} props.isTime
 * @param {number | undefined} props.cursor The index of the point that all charts show.
 * @param {(at: number | undefined) => void} props.setCursor
 * @param {(ms: number) => string} props.jobsAt Returns the link to the jobs of the point that begins at this time.
 */
export function Plot({ title, history: { points, marks, step_ms }, lines, format, isTime, cursor, setCursor, jobsAt }) {
  const isTouched = useRef(false);
  const [last, top] = [points.length - 1, ceiling(Math.max(0, ...lines.flatMap((line) => line.values.map((it) => it ?? 0))), isTime)];
  /** @param {number} at */
  const within = (at) => Math.max(0, Math.min(last, Math.round(at)));
  /** @param {MouseEvent} event */
  function indexAt({ clientX, currentTarget }) {
    const { left, width } = /** @type {Element} */ (currentTarget).getBoundingClientRect();
    return within(((clientX - left) / width) * last);
  }
  /** @param {PointerEvent} event */
  function point(event) {
    isTouched.current = event.pointerType === "touch";
    setCursor(indexAt(event));
  }
  const highest = points.map((_, at) => Math.max(0, ...lines.map((line) => line.values[at] ?? 0)));
  const peak = highest.lastIndexOf(Math.max(...highest));
  const chosenJobs = jobsAt(points[cursor ?? peak].at_ms);
  /** @param {MouseEvent} event */
  function onClick(event) {
    // A finger cannot hover, so a tap only moves the cursor. The link below the chart leads to its jobs.
    if (!isTouched.current) location.hash = jobsAt(points[indexAt(event)].at_ms);
  }
  /** @param {KeyboardEvent} event */
  function onKeyDown({ key }) {
    if (key === "Enter") location.hash = chosenJobs;
    if (key === "ArrowLeft" || key === "ArrowRight") setCursor(within((cursor ?? last) + (key === "ArrowLeft" ? -1 : 1)));
  }
  const placed = marks.map((mark) => ({ ...mark, at: within(Math.floor((mark.at_ms - points[0].at_ms) / step_ms)) }));
  /** @param {string} kind */
  const markPath = (kind) => [...new Set(placed.filter((it) => it.kind === kind).map((it) => `M${it.at} 0V-100`))].join("");
  /** @param {Line} line */
  function draw({ colour, values }) {
    const heights = values.map((it) => it && (100 * it) / top);
    return h("g", { class: colour }, h("path", { d: path(heights.slice(0, -1), 0) }), h("path", { class: "open", d: path(heights, last - 1) }));
  }
  const leave = () => isTouched.current || setCursor(undefined);
  const note = cursor != null && [MOMENT.format(points[cursor].at_ms), ...placed.filter((it) => it.at === cursor).map((it) => it.text)].join(" · ");

  return h("figure", { class: "card plot", "data-key": title },
    h("figcaption", null, title, h("small", null, note)),
    h("div", { class: "values", "aria-hidden": true }, [format(top), format(top / 2), "0"].map((it) => h("small", null, it))),
    h("div", {
      tabIndex: 0, role: "img", "aria-label": `${title}. The arrow keys choose the time that the legend shows, and Enter lists its jobs.`,
      onPointerMove: point, onPointerDown: point, onClick, onKeyDown, onMouseLeave: leave, onBlur: leave,
    }, h("svg", { viewBox: `0 -100 ${last} 100`, preserveAspectRatio: "none" },
      h("path", { class: "grid", d: `M0 0H${last}M0 -50H${last}M0 -100H${last}` }),
      h("path", { class: "mark muted", d: markPath("start") }),
      h("path", { class: "mark yellow", d: markPath("action") }),
      lines.map(draw),
      cursor != null && h("path", { class: "cursor", d: `M${cursor} 0V-100` }))),
    h("div", { class: "times" }, [0, within(last / 2)].map((at) => h("small", null, MOMENT.format(points[at].at_ms))), h("small", null, "now")),
    h("ul", { class: "legend" }, lines.map(({ name, colour, values }) =>
      h("li", { key: name, class: `line ${colour}` }, `${name} ${format(cursor == null ? values[last] ?? values[last - 1] : values[cursor])}`)),
    highest[peak] > 0 && h("li", { class: "jobs" }, h("a", { href: chosenJobs }, cursor == null ? "Jobs at the peak" : "Jobs at this time"))));
}
