// The fields that give waiting jobs a new priority, queue or start time.

import { h } from "./preact.js";

/** @import { JobUpdate } from "./model.js" */

/** @param {boolean} [readOnly] */
export function updateFields(readOnly) {
  /** @type {(label: string, name: string, more: object) => import("preact").ComponentChildren} */
  const field = (label, name, more) => h("label", null, label, h("input", { name, readOnly, autocomplete: "off", ...more }));
  return [
    h("div", { class: "fields" },
      field("Priority", "priority", { type: "number", min: -32768, max: 32767, placeholder: "unchanged" }),
      field("Queue", "queue", { maxLength: 64, placeholder: "unchanged" })),
    h("div", { class: "fields" }, field("Start in, such as 30m or 2h", "delay", { placeholder: "unchanged" })),
    h("div", { class: "fields" }, field("Or start at, in local time", "at", { type: "datetime-local" })),
  ];
}

/**
 * @param {FormData} form
 * @returns {JobUpdate}
 */
export function readUpdate(form) {
  const [priority, queue, delay, at] = ["priority", "queue", "delay", "at"].map((name) => String(form.get(name) ?? "").trim() || null);
  return { priority: priority === null ? null : Number(priority), queue, delay, at: at && new Date(at).toISOString() };
}
