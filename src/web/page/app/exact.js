// Reads and shows users' JSON without rounding numbers such as 64-bit ids.

import { h } from "./preact.js";

/** @param {string} json */
export function parseExactly(json) {
  const { rawJSON } = /** @type {{ rawJSON?: (text: string) => unknown }} */ (JSON);
  /** @type {(key: string, value: unknown, context?: { source: string }) => unknown} */
  const keepDigits = (_, value, context) => (typeof value === "number" && context && rawJSON ? rawJSON(context.source) : value);
  return JSON.parse(json, keepDigits);
}

/**
 * A response, with a second copy for showing the users' values in it.
 * @template T
 * @typedef {T & { exact: T }} Twice
 */

/** @param {string} json */
export const parseTwice = (json) => ({ ...JSON.parse(json), exact: parseExactly(json) });

/** @param {unknown} value */
export const jsonBlock = (value) => h("pre", { tabIndex: 0 }, JSON.stringify(value, null, 2));
