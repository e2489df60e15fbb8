// What can be done to jobs, and the buttons that do it to one job.

import { call } from "./client.js";
import { ask } from "./dialog.js";
import { h } from "./preact.js";
import { withQuery } from "./route.js";
import { ChangeButton, session } from "./session.js";
import { plural, shortId, whole } from "./text.js";
import { readUpdate, updateFields } from "./update-form.js";

/** @import { Action, Bar, Done, Job, JobDetail, Status } from "./model.js" */

/** @type {Record<Action, { verb: string, past: string, statuses: Status[], effect: string, isDangerous?: boolean }>} */
export const ACTIONS = {
  retry: {
    verb: "Retry",
    past: "retried",
    statuses: ["dead", "cancelled"],
    effect: "A retried job is due at once, with all its attempts. A halted flow resumes where it stopped.",
  },
  "run-now": {
    verb: "Run now",
    past: "made due",
    statuses: ["scheduled", "retrying"],
    effect: "The job's delay or backoff ends. It keeps its attempts and dependants, and still waits for its prerequisites and its turn.",
  },
  update: {
    verb: "Update",
    past: "updated",
    statuses: ["due", "scheduled", "retrying"],
    effect: "A job keeps the values that you leave empty. It still waits for its prerequisites and its turn, and its expiry stays the same.",
  },
  cancel: {
    verb: "Cancel",
    past: "cancelled",
    statuses: ["due", "scheduled", "running", "retrying"],
    effect: "A cancelled job does not start, and neither do the jobs that need it to succeed. A running job may still finish.",
    isDangerous: true,
  },
  delete: {
    verb: "Delete",
    past: "deleted",
    statuses: ["due", "scheduled", "retrying", "succeeded", "dead", "cancelled"],
    effect: "This cannot be undone. An unfinished job is cancelled first. A job is kept while another job needs its outcome.",
    isDangerous: true,
  },
};

const RESUME = { ...ACTIONS.retry, verb: "Resume", past: "resumed", effect: "A resumed flow keeps its finished steps, and goes on where it stopped. No compensation runs." };

/**
 * Returns the words for an action. A retry of halted flows is called resuming.
 * @param {Action} action
 * @param {boolean} [areHalted]
 */
export const wording = (action, areHalted) => (action === "retry" && areHalted ? RESUME : ACTIONS[action]);

/**
 * Whether an action can change a job of a list.
 * @param {Action} action
 * @param {Job} job
 */
export const applies = (action, { status, halted, waiting, due_ms }) => (action === "retry" && halted) ||
  (ACTIONS[action].statuses.includes(status) && (action !== "run-now" || (due_ms != null && !waiting?.startsWith("waiting"))));

/**
 * Returns the actions that apply to any of the statuses.
 * @param {string[]} statuses
 * @param {boolean} [hasHalted] Whether there are halted flows, which a retry resumes.
 */
export const actionsFor = (statuses, hasHalted) => /** @type {Action[]} */ (Object.keys(ACTIONS))
  .filter((action) => ACTIONS[action].statuses.some((it) => statuses.includes(it)) || (hasHalted && action === "retry"))
  .filter((action) => action !== "delete" || !session.value?.demo);

/**
 * Puts the object into an action's verb: `Retry 3 jobs`, `Run 3 jobs now`.
 * @param {Action} action
 * @param {string} object
 * @param {boolean} [areHalted] Whether all jobs are halted flows.
 */
export const phrase = (action, object, areHalted) => wording(action, areHalted).verb.replace(/^\w+/, (verb) => `${verb} ${object}`);

/** @param {number} count */
const unfinishedChildren = (count) => (count === 1 ? "1 unfinished child" : `${whole(count)} unfinished children`);

/**
 * Lists what an action will do to the parts of a flow.
 * @param {Action} action
 * @param {JobDetail} job
 */
function consequences(action, { status, finished_ms, waiting, steps, trace }) {
  if (trace.bars.length === 0) return [];
  if (action === "retry") return [`Keeps ${plural(steps.filter((it) => it.result !== undefined).length, "finished step")}.`];
  if (action === "run-now") return waiting ? ["Ends the flow's next sleep early."] : [];
  if (finished_ms != null) return [];
  const [least, hasChildren] = [trace.cut_short || status === "running" ? "at least " : "", trace.bars.some((it) => it.kind.startsWith("child"))];
  return [
    trace.attached_children > 0 && `Cancels ${least}${unfinishedChildren(trace.attached_children)}.`,
    trace.compensations > 0 ? `Runs ${least}${plural(trace.compensations, "compensation")}, after which the flow cannot be retried.`
      : "The flow has registered no compensation so far.",
    hasChildren && "Cancelled descendants also run their own compensations.",
  ];
}

/** @param {(string | false)[]} lines */
const bullets = (lines) => lines.length > 0 && h("ul", { class: "consequences" }, lines.map((line) => line && h("li", null, line)));

/**
 * @param {string} flow
 * @param {Bar} bar
 */
export function rewindButton(flow, { name, rewind }) {
  if (!rewind || session.value?.demo) return null;
  const children = bullets([
    `Discards ${plural(rewind.steps, "step")}, and runs the flow again from there.`,
    rewind.children > 0 && `Cancels ${unfinishedChildren(rewind.children)}.`,
    "Signals that those steps have received are delivered again.",
    "Their effects are not undone, and their compensations stay registered.",
  ]);
  const run = async () => /** @type {Done} */ (await call("POST", `jobs/${flow}/rewind`, { from: name })).done;
  const onClick = () => ask({ title: `Rewind ${shortId(flow)} to step ${name}?`, verb: "Rewind flow", isDangerous: true, run, children });
  return h(ChangeButton, { class: "rewind", onClick, children: "Rewind to here" });
}

/** @param {string} id */
function askToRetryDependants(id) {
  ask({
    title: "Retry the jobs that were cancelled because of this job?",
    verb: "Retry dependants",
    children: h("p", null, "They wait for their prerequisites again, and then run."),
    run: async () => /** @type {Done} */ (await call("POST", `jobs/${id}/retry-dependants`)).done,
  });
}

/**
 * @param {string} id
 * @param {import("./route.js").Params} amendment
 */
async function retryAmended(id, amendment) {
  /** @type {Done} */
  const { done, dependants } = await call("POST", withQuery(`jobs/${id}/retry`, amendment));
  if (dependants) askToRetryDependants(id);
  return done;
}

/** @param {JobDetail} job */
function askToRetryStep({ id, handler, trace: { retryable_steps: steps, stop } }) {
  ask({
    title: `Retry a step of ${handler} ${shortId(id)}?`,
    verb: "Retry step",
    run: (form) => retryAmended(id, { step: String(form.get("step")) }),
    children: [
      h("label", null, "Failed step", h("select", { name: "step" }, steps.map((value) => h("option", { value, selected: value === stop?.step }, value)))),
      h("p", null, "The step runs again, and the flow goes on with its new result. All other steps keep their results, and nothing that the flow did because of the failure is undone."),
    ],
  });
}

/** @param {JobDetail} job */
function askToAcceptChanges({ id, handler, trace: { missing_steps: steps } }) {
  const effect = steps.length > 0
    ? `The flow goes on without these stored steps, which its code no longer asks for: ${steps.join(", ")}. If one was only renamed, its work runs a second time.`
    : "The flow replays its stored steps and failures with the present code. Unless that code has changed, it fails in the same way.";
  ask({
    title: `Retry ${handler} ${shortId(id)} with changed code?`,
    verb: "Accept changes",
    isDangerous: true,
    run: () => retryAmended(id, { accept_changes: "true" }),
    children: h("p", null, effect),
  });
}

/** @param {JobDetail} job */
function askToUpdate({ id, handler }) {
  ask({
    title: `Update ${handler} ${shortId(id)}?`,
    verb: "Update job",
    isRepeatable: true,
    run: async (form) => /** @type {Done} */ (await call("POST", `jobs/${id}/update`, readUpdate(form))).done,
    children: [updateFields(), h("p", null, ACTIONS.update.effect)],
  });
}

/**
 * @param {JobDetail} job
 * @param {() => void} onDeleted
 */
export function jobButtons(job, onDeleted) {
  const { id, handler, actions, halted, trace } = job;
  return actions.map((action) => {
    if (action === "retry-dependants") {
      return h(ChangeButton, { key: action, onClick: () => askToRetryDependants(id), children: "Retry dependants" });
    }
    if (action === "retry-step") return h(ChangeButton, { key: action, id: action, onClick: () => askToRetryStep(job), children: "Retry a step" });
    if (action === "accept-changes") return h(ChangeButton, { key: action, id: action, onClick: () => askToAcceptChanges(job), children: "Accept changes" });
    if (action === "update") return h(ChangeButton, { key: action, id: action, onClick: () => askToUpdate(job), children: "Update" });
    const { effect, isDangerous } = wording(action, halted);
    const verb = phrase(action, trace.bars.length > 0 ? "flow" : "job", halted);
    async function run() {
      /** @type {Done} */
      const { done, dependants } = await (action === "delete" ? call("DELETE", `jobs/${id}`) : call("POST", `jobs/${id}/${action}`));
      if (dependants) askToRetryDependants(id);
      if (action === "delete") onDeleted();
      return done;
    }
    const title = `${phrase(action, `${handler} ${shortId(id)}`, halted)}?`;
    const onClick = () => ask({ title, verb, isDangerous, run, children: [h("p", null, effect), bullets(consequences(action, job))] });
    return h(ChangeButton, { key: action, id: action, class: isDangerous ? "" : "primary", onClick, children: verb });
  });
}
