// The dialogs that add, edit and remove a mesh-wide limit, and that pause and resume a limit key or tenant.

import { notice } from "./notice.js";
import { Failure, call } from "./client.js";
import { ask } from "./dialog.js";
import { h } from "./preact.js";
import { withQuery } from "./route.js";
import { ChangeButton } from "./session.js";
import { capital, sentence } from "./text.js";

/** @import { Done, Limit, LimitTarget, Pause } from "./model.js" */

const COUNT_MAX = 1_000_000;
const SCOPES = ["queue", "handler", "tenant", "key"];
/** @type {[number, string][]} */
const UNITS = [[3_600_000, "hours"], [60_000, "minutes"], [1000, "seconds"], [1, "ms"]];

/**
 * Splits a period into a number and the largest unit that divides it.
 * @param {number} ms
 */
export function period(ms) {
  const [size, unit] = UNITS.find(([size]) => ms % size === 0) ?? UNITS[3];
  return { amount: ms / size, size, unit };
}

/**
 * @param {string} label
 * @param {string} name
 * @param {number | null | undefined} value
 * @param {string} [placeholder] The meaning of an empty field. Without one, the field is required.
 */
const numberField = (label, name, value, placeholder) => h("label", null, label,
  h("input", { name, type: "number", min: 1, max: COUNT_MAX, placeholder, required: !placeholder, defaultValue: String(value ?? "") }));

/** @param {Limit} [limit] */
function fields(limit) {
  const { amount, size } = period(limit?.per_ms ?? 1000);
  return [
    !limit && h("div", { class: "fields" },
      h("label", null, "Applies to", h("select", { name: "scope" }, SCOPES.map((value) => h("option", { value }, capital(value))))),
      h("label", null, "Name, or a prefix and *", h("input", { name: "pattern", required: true, maxLength: 256, autocomplete: "off" }))),
    h("div", { class: "fields" }, numberField("Jobs at a time", "concurrency", limit?.concurrency, "unlimited")),
    h("div", { class: "fields" },
      numberField("Starts", "rate", limit?.rate, "unlimited"),
      numberField("Per", "per_ms", amount),
      h("label", null, "Unit", h("select", { name: "unit" }, UNITS.map(([ms, unit]) => h("option", { value: ms, selected: ms === size }, unit))))),
    h("div", { class: "fields" },
      numberField("Starts at once after a pause (burst)", "burst", limit?.burst === limit?.rate ? null : limit?.burst, "same as starts")),
    h("p", { class: "muted" }, "The limit holds over all nodes together. With *, each matching name gets a limit of its own."),
  ];
}

/** @param {Limit} [limit] */
function openForm(limit) {
  /** @type {LimitTarget} */
  let target;
  /** @param {Failure} failure */
  const remedy = ({ status }) => status === 409 && editLimit(target, "Edit existing");
  /** @param {FormData} form */
  async function run(form) {
    /** @param {string} name */
    const number = (name) => (form.get(name) ? Number(form.get(name)) : null);
    const rate = number("rate");
    target = limit ?? /** @type {LimitTarget} */ ({ scope: form.get("scope"), pattern: form.get("pattern") });
    /** @type {Done} */
    const { done } = await call("PUT", "limits", {
      scope: target.scope,
      pattern: target.pattern,
      concurrency: number("concurrency"),
      rate,
      per_ms: rate && Number(number("per_ms")) * Number(number("unit")),
      burst: number("burst"),
      only_new: limit ? undefined : true,
    });
    return done;
  }
  ask({ title: limit ? `Limit of ${limit.scope} ${limit.pattern}` : "New limit", verb: "Save", isRepeatable: true, run, remedy, children: fields(limit) });
}

export const addLimit = () => h(ChangeButton, { onClick: () => openForm(), children: "Add limit" });

/**
 * A button that opens the form with the limit's present values.
 * @param {LimitTarget} target
 */
export function editLimit({ scope, pattern }, label = "Edit") {
  async function onClick() {
    try {
      /** @type {{ limits: Limit[] }} */
      const { limits } = await call("GET", "limits");
      const limit = limits.find((it) => it.scope === scope && it.pattern === pattern);
      if (limit) openForm(limit);
      else notice("This limit has been removed.");
    } catch (error) {
      notice(sentence(Failure.of(error).message));
    }
  }
  return h(ChangeButton, { of: `limit of ${scope} ${pattern}`, onClick, children: label });
}

/** @param {Limit} limit */
export function removeLimit({ scope, pattern, is_default }) {
  const of = `limit of ${scope} ${pattern}`;
  const run = async () => /** @type {Done} */ (await call("DELETE", withQuery("limits", { scope, pattern }))).done;
  const children = h("p", null, "The jobs that it holds back can start at once, unless another limit applies.",
    is_default && " This limit is a default in the program, so it returns when one of its nodes starts.");
  const onClick = () => ask({ title: `Remove the ${of}?`, verb: "Remove", isDangerous: true, run, children });
  return h(ChangeButton, { of, onClick, children: "Remove" });
}

function openPauseForm() {
  /** @param {FormData} form */
  async function run(form) {
    const for_ms = form.get("for_ms") ? Number(form.get("for_ms")) * Number(form.get("unit")) : null;
    return /** @type {Done} */ (await call("POST", "pauses", { scope: form.get("scope"), name: form.get("name"), for_ms })).done;
  }
  const children = [
    h("div", { class: "fields" },
      h("label", null, "Applies to", h("select", { name: "scope" }, ["tenant", "key"].map((value) => h("option", { value }, capital(value))))),
      h("label", null, "Name", h("input", { name: "name", required: true, maxLength: 256, autocomplete: "off" }))),
    h("div", { class: "fields" },
      numberField("For", "for_ms", null, "until resumed"),
      h("label", null, "Unit", h("select", { name: "unit" }, UNITS.map(([ms, unit]) => h("option", { value: ms, selected: unit === "minutes" }, unit))))),
    h("p", { class: "muted" }, "No node starts a job of this tenant or limit key. Running jobs finish, and new jobs are still accepted."),
  ];
  ask({ title: "Pause a tenant or limit key", verb: "Pause", isRepeatable: true, run, children });
}

export const addPause = () => h(ChangeButton, { onClick: openPauseForm, children: "Add pause" });

/** @param {Pause} pause */
export function endPause({ scope, name }) {
  const of = `${scope} ${name}`;
  const run = async () => /** @type {Done} */ (await call("DELETE", withQuery("pauses", { scope, name }))).done;
  const children = h("p", null, "Its due jobs can start at once, as far as their limits allow.");
  return h(ChangeButton, { of, onClick: () => ask({ title: `Resume ${of}?`, verb: "Resume", run, children }), children: "Resume" });
}
