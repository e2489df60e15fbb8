// What can be done to jobs, and the buttons that do it to one job.

import { call } from "./client.js";
import { ask } from "./dialog.js";
import { h } from "./preact.js";
import { ChangeButton, session } from "./session.js";
import { shortId } from "./text.js";

/** @import { Action, Done, JobDetail, Status } from "./model.js" */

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
 */
export const phrase = (action, object) => ACTIONS[action].verb.replace(/^\w+/, (verb) => `${verb} ${object}`);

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
 * @param {JobDetail} job
 * @param {() => void} onDeleted
 */
export function jobButtons({ id, handler, actions }, onDeleted) {
  return actions.map((action) => {
    if (action === "retry-dependants") {
      return h(ChangeButton, { key: action, onClick: () => askToRetryDependants(id), children: "Retry dependants" });
    }
    const { effect, isDangerous } = ACTIONS[action];
    async function run() {
      /** @type {Done} */
      const { done, dependants } = await (action === "delete" ? call("DELETE", `jobs/${id}`) : call("POST", `jobs/${id}/${action}`));
      if (dependants) askToRetryDependants(id);
      if (action === "delete") onDeleted();
      return done;
    }
    const title = `${phrase(action, `${handler} ${shortId(id)}`)}?`;
    const onClick = () => ask({ title, verb: phrase(action, "job"), isDangerous, run, children: h("p", null, effect) });
    return h(ChangeButton, { key: action, id: action, class: isDangerous ? "" : "primary", onClick, children: phrase(action, "job") });
  });
}
