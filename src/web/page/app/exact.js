// Reads and shows users' JSON without rounding numbers such as 64-bit ids.

import { h } from "./preact.js";

/** @param {string} json */
export function parseExactly(json) {
  const { rawJSON } = /** @type {{ rawJSON?: (text: string) => unknown }} */ (JSON);
  /** @type {(key: string, value: unknown, context?: { source: string }) => unknown} */
  const keepDigits = (_, value, context) => (typeof value === "number" && context && rawJSON ? rawJSON(context.source) : value);
  return JSON.parse(json, keepDigits);
}

/** @param {unknown} value */
export const jsonBlock = (value) => h("pre", { tabIndex: 0 }, JSON.stringify(value, null, 2));
