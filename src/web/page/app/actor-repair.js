// The buttons that change a durable actor's state, messages and timers. Each states the consequence before it acts.

import { Failure, call } from "./client.js";
import { ask } from "./dialog.js";
import { parseExactly } from "./exact.js";
import { h } from "./preact.js";
import { withQuery } from "./route.js";
import { ChangeButton, session } from "./session.js";
import { plural, shortId } from "./text.js";

/** @import { ActorSummary, Done, Job } from "./model.js" */

/** @param {Parameters<typeof call>} request */
const change = async (...request) => /** @type {Done} */ (await call(...request)).done;

/**
 * @param {unknown} error
 * @returns {never}
 */
function explainConflict(error) {
  if (Failure.of(error).field !== "version") throw error;
  throw new Failure("the state has changed meanwhile, so nothing was written. Go back to see it. If it keeps changing, pause the queue of the actor's messages");
}

/**
 * @param {string} path
 * @param {ActorSummary & { state?: unknown }} actor
 */
function askToReplace(path, { name, key, tenant, version, format, shelved_fields, state }) {
  /** @param {FormData} form */
  async function run(form) {
    let edited;
    try {
      edited = parseExactly(String(form.get("state")));
    } catch (error) {
      throw new Failure(`the state is not JSON: ${Failure.of(error).message}`, 0, "state");
    }
    return change("PUT", withQuery(path, { tenant }), { version, format: Number(form.get("format")), state: edited }).catch(explainConflict);
  }
  const warnings = [
    shelved_fields.length > 0 && `These shelved fields are dropped unless the new state has them: ${shelved_fields.join(", ")}.`,
    session.value?.redacts && "This server may hide values of the state. Each hidden value is kept if you leave it as it is.",
    !("rawJSON" in JSON) && "This browser rounds numbers of more than 15 digits.",
  ];
  ask({
    title: `Replace the state of ${name}/${key}?`, verb: "Replace state", isDangerous: true, run,
    children: [
      h("label", null, "State, as JSON", h("textarea", { name: "state", rows: 12, required: true, spellcheck: false, autocapitalize: "off", defaultValue: JSON.stringify(state, null, 2) })),
      h("label", null, "Format", h("input", { name: "format", type: "number", min: 0, required: true, defaultValue: String(format ?? "") })),
      h("p", null, "Waiting messages get the new state, and timers are kept. Nothing checks that the actor's code can read it."),
      warnings.map((text) => text && h("p", { class: "callout yellow" }, text)),
    ],
  });
}

/**
 * @param {string} path
 * @param {ActorSummary} actor
 */
function askToDelete(path, { name, key, tenant, version, live_timers: timers }) {
  ask({
    title: `Delete the state of ${name}/${key}?`, verb: "Delete state", isDangerous: true,
    run: () => change("DELETE", withQuery(path, { tenant, version })).catch(explainConflict),
    children: h("p", null, "This cannot be undone. ", timers.length > 0 && `It also deletes ${plural(timers.length, "timer")}. `,
      "Waiting and later messages get the state of a new actor."),
  });
}

/**
 * @param {string} path
 * @param {ActorSummary & { state?: unknown }} actor
 */
export const stateButtons = (path, actor) => [
  h(ChangeButton, { id: "replace", of: "state", onClick: () => askToReplace(path, actor), children: actor.version === "0" ? "Create" : actor.format === null ? "Replace" : "Edit" }),
  actor.version !== "0" && h(ChangeButton, { id: "delete", of: "state", onClick: () => askToDelete(path, actor), children: "Delete" }),
];

/** @param {{ verb: string, of: string, job: string, action: "run-now" | "cancel", effect: string }} button */
function jobButton({ verb, of, job, action, effect }) {
  const run = () => change("POST", `jobs/${job}/${action}`);
  const onClick = () => ask({ title: `${verb} ${of}?`, verb: `${verb} ${of.split(" ")[0]}`, isDangerous: action === "cancel", run, children: h("p", null, effect) });
  return h(ChangeButton, { of, onClick, children: verb });
}

/** @param {Job} message */
export function messageButtons({ id: job, handler, status }) {
  const of = `message ${handler} ${shortId(job)}`;
  return [
    status === "retrying" && jobButton({ verb: "Retry", of, job, action: "run-now", effect: "The message's backoff ends now. It keeps its attempts." }),
    jobButton({ verb: "Cancel", of, job, action: "cancel", effect: "The actor skips this message. If it is being handled, it may still finish." }),
  ];
}

/** @param {ActorSummary["live_timers"][number]} timer */
export const timerButtons = ({ name, job, handler }) => [
  jobButton({ verb: "Fire", of: `timer ${name}`, job, action: "run-now", effect: `The timer is due now, and sends the message ${handler}.` }),
  jobButton({ verb: "Remove", of: `timer ${name}`, job, action: "cancel", effect: "The timer does not fire, unless the actor sets it again." }),
];
