// The time axis of a flow. Steps take milliseconds and waits take days, so it can shorten long stretches without events.

/** The most stretches that are shortened, and the percentage of the width that each then takes. */
const [FOLDS_MAX, FOLD_WIDTH] = [6, 10];
/** A stretch is shortened if it is this many times as long as all shorter ones together. */
const FOLD_RATIO = 3;
/** The least distance between two labels, as a percentage of the width. */
const LABEL_WIDTH = 17;
const [MINUTE_MS, HOUR_MS, DAY_MS] = [60_000, 3_600_000, 86_400_000];
const TICKS_MS = [
  ...[1, 10, 100, 1000].flatMap((ms) => [ms, 2 * ms, 5 * ms]), 10_000, 30_000,
  ...[1, 2, 5, 10, 30].map((n) => n * MINUTE_MS),
  ...[1, 2, 6, 12].map((n) => n * HOUR_MS),
  ...[1, 2, 7, 30, 100, 365].map((n) => n * DAY_MS),
];

/**
 * Positions are percentages of the width.
 * @typedef {object} Axis
 * @property {(ms: number) => number} at
 * @property {{ left: number, width: number, ms: number }[]} folds The shortened stretches.
 * @property {{ left: number, width: number, ms: number }[]} ticks Each with the room for its label, and its distance from the start.
 * @property {boolean} canFold
 */

/**
 * Returns the stretches that dwarf the rest.
 * @param {number[]} times In ascending order.
 */
function longStretches(times) {
  const gaps = times.slice(1).map((to, at) => ({ from: times[at], ms: to - times[at] })).sort((a, b) => b.ms - a.ms);
  let [rest, count] = [times[times.length - 1] - times[0], 0];
  for (const [at, { ms }] of gaps.slice(0, FOLDS_MAX).entries()) {
    rest -= ms;
    if (rest > 0 && ms >= 1000 && ms > FOLD_RATIO * rest) count = at + 1;
  }
  return gaps.slice(0, count);
}

/**
 * @param {number[]} events The starts and ends of all bars.
 * @param {boolean} isToScale
 * @returns {Axis}
 */
export function axisOf(events, isToScale) {
  const times = [...new Set(events)].sort((a, b) => a - b);
  const [start, end, long] = [times[0], times[times.length - 1], longStretches(times)];
  const folded = isToScale ? [] : long;
  const perMs = (100 - folded.length * FOLD_WIDTH) / Math.max(1, folded.reduce((rest, it) => rest - it.ms, end - start));
  /** @param {number} ms */
  function at(ms) {
    const time = Math.min(Math.max(ms, start), end);
    return folded.reduce((left, fold) => {
      const within = Math.min(Math.max(time - fold.from, 0), fold.ms);
      return left + within * (FOLD_WIDTH / fold.ms - perMs);
    }, (time - start) * perMs);
  }
  const every = TICKS_MS.find((ms) => ms * perMs >= LABEL_WIDTH) ?? Infinity;
  // After a shortened stretch, round distances from the start would all read the same.
  const last = at(Math.min(end, ...folded.map((it) => it.from))) - LABEL_WIDTH / 2;
  const ticks = [];
  for (let ms = 0; ms * perMs < last; ms += every) ticks.push({ left: ms * perMs, width: Math.min(every * perMs, last + LABEL_WIDTH / 2 - ms * perMs), ms });
  return { at, ticks, folds: folded.map(({ from, ms }) => ({ left: at(from), width: FOLD_WIDTH, ms })), canFold: long.length > 0 };
}
