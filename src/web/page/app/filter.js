// The filter of jobs: its form, and its description in words.

import { h, useLayoutEffect, useRef, useState } from "./preact.js";
import { href } from "./route.js";
import { session } from "./session.js";
import { date } from "./text.js";

/** @import { Filter, Overview, Status } from "./model.js" */

/** @type {Status[]} */
export const STATUSES = ["due", "scheduled", "running", "retrying", "succeeded", "dead", "cancelled"];

/** @type {{ name: keyof Filter, label: string, placeholder?: string, maxLength?: number, isTime?: boolean, isExtra?: boolean, isHidden?: boolean }[]} */
const FIELDS = [
  { name: "queue", label: "Queue", maxLength: 64 },
  { name: "handler", label: "Handler", maxLength: 64 },
  { name: "tenant", label: "Tenant", maxLength: 64 },
  { name: "error", label: "Error contains", maxLength: 256 },
  { name: "arguments", label: "Arguments contain", maxLength: 256 },
  { name: "key", label: "Key", maxLength: 256, isExtra: true },
  { name: "unique", label: "Unique key", maxLength: 256, isExtra: true },
  { name: "metadata", label: "Metadata", placeholder: "key=value", isExtra: true },
  { name: "waits_for", label: "Waits for", placeholder: "signal NAME", maxLength: 256, isExtra: true },
  { name: "node", label: "Node", isExtra: true },
  { name: "accepted_from_ms", label: "Enqueued from", isTime: true, isExtra: true },
  { name: "accepted_before_ms", label: "Enqueued before", isTime: true, isExtra: true },
  { name: "during", label: "Jobs that", isHidden: true },
  { name: "halted", label: "Halted", isHidden: true },
  { name: "version", label: "Flow version", isExtra: true },
];

/**
 * Returns the parameters that have a value. Unknown ones stay, so that the node refuses a misspelled filter
 * instead of matching more jobs than were meant.
 * @param {Record<string, string>} params
 * @returns {Filter}
 */
export const filterOf = (params) => Object.fromEntries(Object.entries(params).filter(([, value]) => value));

/** @param {Filter} filter */
export const statusesOf = ({ status, waits_for }) => status?.split(",") ?? (waits_for ? ["scheduled"] : STATUSES);

/** Describes the value of the condition `during`. */
function interval(during = "") {
  const [event, from, before] = during.split(":");
  return `${event === "unfinished" ? "were unfinished" : event} between ${date(Number(from) || 0)} and ${date(Number(before) || 0)}`;
}

/**
 * Describes each condition but the status.
 * @param {Filter} filter
 */
export const conditions = (filter) => FIELDS.filter(({ name }) => filter[name])
  .map(({ name, label, isTime }) => ({ name, label, text: isTime ? date(Number(filter[name]) || 0) : name === "during" ? interval(filter[name]) : filter[name] }));

/**
 * Converts a time to the value of a `datetime-local` input.
 * @param {string | undefined} ms
 */
function localTime(ms) {
  const at = new Date(Number(ms));
  return new Date(at.getTime() - at.getTimezoneOffset() * 60_000).toJSON()?.slice(0, 16) ?? "";
}

/** @param {{ view: string, filter: Filter, overview?: Overview }} props */
export function FilterForm({ view, filter, overview }) {
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  const [isOpen, setOpen] = useState(false);
  const redacts = session.use()?.redacts;
  const fields = FIELDS.filter(({ name, isHidden }) => !isHidden && (name !== "arguments" || !redacts));
  /** @param {string} name */
  const input = (name) => /** @type {HTMLInputElement} */ (form.current?.elements.namedItem(name));

  // The inputs follow the URL only when it changes, so that a refresh does not undo typing.
  useLayoutEffect(() => {
    for (const { name, isTime } of fields) input(name).value = isTime ? localTime(filter[name]) : (filter[name] ?? "");
  }, [href(view, filter)]);

  /** @param {SubmitEvent} event */
  function onSubmit(event) {
    event.preventDefault();
    const entered = fields.map(({ name, isTime }) => {
      const { value } = input(name);
      return [name, isTime && value ? new Date(value).getTime() : value];
    });
    location.hash = href(view, { status: filter.status, halted: filter.halted, during: filter.during, ...Object.fromEntries(entered) });
  }

  /** @type {(id: string, names?: string[]) => import("preact").ComponentChildren} */
  const suggestions = (id, names) => h("datalist", { id }, names?.map((value) => h("option", { key: value, value })));
  const chips = conditions(filter).map(({ name, label, text }) => h("a", {
    key: name,
    class: "chip",
    href: href(view, { ...filter, [name]: null }),
    "aria-label": `Remove the condition: ${label} ${text}`,
  }, h("small", null, label), text));

  return h("form", { id: "filter", ref: form, class: isOpen ? "open" : "", onSubmit },
    fields.map(({ name, label, maxLength, placeholder, isTime, isExtra }) => h("label", { key: name, class: isExtra ? "extra" : "" }, label,
      h("input", { name, maxLength, placeholder, type: isTime ? "datetime-local" : "text", list: `known-${name}`, autocomplete: "off", autocapitalize: "off" }))),
    h("div", { class: "tools" },
      h("button", { class: "apply" }, "Apply"),
      h("button", { type: "button", class: "link", "aria-expanded": isOpen, onClick: () => setOpen(!isOpen) },
        h("span", { class: "on-wide" }, isOpen ? "Fewer filters" : "More filters"),
        h("span", { class: "on-narrow" }, isOpen ? "Hide filters" : "Filter…"))),
    chips.length > 0 && h("div", { class: "chips" }, chips),
    suggestions("known-waits_for", ["any", "sleep", "signal", "children"]),
    suggestions("known-queue", overview?.queues.map((it) => it.queue)),
    suggestions("known-node", overview?.nodes.map((it) => it.node)));
}
