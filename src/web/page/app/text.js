// Formats counts, rates and times. An unknown value is a dash.

import { node } from "./client.js";

const WHOLE = new Intl.NumberFormat(undefined, { maximumFractionDigits: 0 });
const ROUGH = new Intl.NumberFormat(undefined, { notation: "compact", maximumSignificantDigits: 2 });
const SMALL = new Intl.NumberFormat(undefined, { maximumSignificantDigits: 2 });
const SHARE = new Intl.NumberFormat(undefined, { maximumSignificantDigits: 3 });
const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "long" });
const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
/** The last time that a `Date` can hold. */
const DATE_MAX_MS = 8.64e15;
const HOUR_MS = 3_600_000;

/** @type {[number, string][]} */
const SPANS = [[86_400_000, "d"], [HOUR_MS, "h"], [60_000, "min"], [1000, "s"]];
/** @type {[number, string][]} */
const SIZES = [[2 ** 40, "TiB"], [2 ** 30, "GiB"], [2 ** 20, "MiB"], [2 ** 10, "KiB"]];

/**
 * @param {(value: number) => string} format
 * @returns {(value: number | null | undefined) => string}
 */
const known = (format) => (value) => (value == null ? "–" : format(value));

export const whole = known(WHOLE.format);
/** The `max_attempts` of a job that is retried for a time. */
const UNCOUNTED = 2 ** 32 - 2;
/** @type {(count: number, max: number) => string} */
const outOf = (count, max) => whole(count) + (max === UNCOUNTED ? "" : ` of ${whole(max)}`);
/**
 * A step's attempts use none of its flow's, so a flow that retries a step shows the step's count.
 * @param {Pick<import("./model.js").Job, "attempts" | "max_attempts" | "failed_try">} job
 */
export const attemptCount = ({ attempts, max_attempts, failed_try: step }) =>
  (step ? `${outOf(step.attempt, step.max_attempts)} (step ${step.step})` : outOf(attempts, max_attempts));
export const estimate = known((value) => `≈${ROUGH.format(value)}`);
export const decimal = known((value) => (value < 10 ? SMALL : WHOLE).format(value));
export const percent = known((share) => `${SHARE.format(100 * share)} %`);
export const date = known((ms) => DATE.format(Math.min(ms, DATE_MAX_MS)));
export const timeOfDay = known(TIME.format);

/** A duration in its largest unit. Small numbers get a decimal or the next unit too: `1.5 s`, `2 h 5 min`. */
export const span = known((ms) => {
  const at = SPANS.findIndex(([size]) => ms >= size);
  if (at < 0) return `${decimal(ms)} ms`;
  const [[size, unit], next] = [SPANS[at], SPANS[at + 1]];
  if (!next) return `${decimal(ms / size)} ${unit}`;
  const rest = ms < 10 * size ? Math.floor((ms % size) / next[0]) : 0;
  return `${whole(Math.floor(ms / size))} ${unit}${rest ? ` ${rest} ${next[1]}` : ""}`;
});

/** A configured duration, in the largest unit that needs no rounding. */
export const exactSpan = known((ms) => {
  const [size, unit] = SPANS.find(([size]) => ms >= size && ms % size === 0) ?? [1, "ms"];
  return `${whole(ms / size)} ${unit}`;
});

/** A time relative to the node's clock: `5 min ago` or `in 20 s`. */
export const relative = known((ms) => {
  const ahead = Math.trunc((ms - node.nowMs()) / 1000) * 1000;
  if (ahead === 0) return "now";
  return ahead > 0 ? `in ${span(ahead)}` : `${span(-ahead)} ago`;
});

export const bytes = known((value) => {
  const [size, unit] = SIZES.find(([size]) => value >= size) ?? [1, "B"];
  return `${decimal(value / size)} ${unit}`;
});

/**
 * @param {number} count
 * @param {string} noun
 */
export const plural = (count, noun) => `${whole(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {string} text */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * Turns a message of the API into a sentence. A leading `field:` keeps its spelling.
 * @param {string} text
 */
export const sentence = (text) => (/^\S+:/.test(text) ? text : capital(text)) + (/[.!?]$/.test(text) ? "" : ".");

/**
 * The end of a job's id. Ids start with the time, so their ends differ most.
 * @param {string} id
 */
export const shortId = (id) => `…${id.slice(-8)}`;

/**
 * Returns the part of an error that a list shows, which for a Python traceback is the last line.
 * @param {string} error
 */
export const gist = (error) => (error.includes('\n  File "') ? error.trimEnd().split("\n").pop() : error);
