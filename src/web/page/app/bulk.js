// The dialog of an action on many jobs: it counts them, asks, and then shows the progress.

import { ACTIONS, applies, phrase, wording } from "./actions.js";
import { addStep, newRecord } from "./bulk-record.js";
import { Failure, Unanswered, call, refresh } from "./client.js";
import { Dialog, closeDialog, dialog } from "./dialog.js";
import { conditions, statusesOf } from "./filter.js";
import { notice } from "./notice.js";
import { facts } from "./parts.js";
import { h, useEffect, useRef, useState } from "./preact.js";
import { href, withQuery } from "./route.js";
import { plural, sentence, whole } from "./text.js";
import { readUpdate, updateFields } from "./update-form.js";

/** @import { Action, BulkStep, Filter, Job, JobCount, JobUpdate } from "./model.js" */

/** The most ids that one request takes. */
const IDS_MAX = 1000;

/**
 * The jobs to change, in two forms: `count` yields the running total, and `steps` the result of each request.
 * @typedef {object} Target
 * @property {Record<string, string | undefined>} description
 * @property {boolean} areHalted
 * @property {() => AsyncIterable<{ count: number, isExact: boolean }>} count
 * @property {(set?: JobUpdate) => AsyncIterable<BulkStep & { isLast: boolean }>} steps
 */

/**
 * @param {Action} action
 * @param {Filter} filter
 * @returns {Target}
 */
function matching(action, filter) {
  const status = (filter.halted ? ["retrying"] : ACTIONS[action].statuses).filter((it) => statusesOf(filter).includes(it));
  const numbers = Object.entries(filter).filter(([name]) => name.endsWith("_ms") || name === "version").map(([name, n]) => [name, Number(n)]);
  const halted = filter.halted ? true : undefined;
  /** @type {string | undefined} */
  let start;
  return {
    areHalted: Boolean(halted),
    description: { Status: status.join(", "), ...Object.fromEntries(conditions(filter).map(({ label, text }) => [label, text])) },
    async *count() {
      for (let count = 0, cursor = null, isExact = false; !isExact; ) {
        /** @type {JobCount} */
        const part = await call("GET", withQuery("jobs/count", { ...filter, status: status.join(","), cursor }));
        start ??= part.start;
        [count, cursor, isExact] = [count + part.count, part.next, part.next === null];
        yield { count, isExact };
      }
    },
    async *steps(set) {
      for (let cursor = start ?? null; cursor !== null; ) {
        /** @type {BulkStep} */
        const step = await call("POST", "jobs/bulk", { action, set, filter: { ...filter, status, halted, ...Object.fromEntries(numbers) }, cursor });
        // If this step's successor fails, a new attempt continues from here.
        start = step.next ?? start;
        cursor = step.next;
        yield { ...step, isLast: cursor === null };
      }
    },
  };
}

/**
 * @param {Action} action
 * @param {Job[]} jobs
 * @returns {Target}
 */
function selected(action, jobs) {
  const ids = jobs.filter((job) => applies(action, job)).map((job) => job.id);
  const others = jobs.length - ids.length;
  return {
    areHalted: jobs.every((job) => job.halted),
    description: { Selected: plural(jobs.length, "job"), "Left alone": others ? `${whole(others)}, because of their status` : undefined },
    async *count() {
      yield { count: ids.length, isExact: true };
    },
    async *steps(set) {
      while (ids.length > 0) {
        /** @type {BulkStep} */
        const step = await call("POST", "jobs/bulk", { action, set, ids: ids.slice(0, IDS_MAX) });
        ids.splice(0, IDS_MAX);
        yield { ...step, isLast: ids.length === 0 };
      }
    },
  };
}

/** @param {{ action: Action, target: Target, groupSize?: number, onStart?: () => void }} props */
function Bulk({ action, target, groupSize, onStart }) {
  const { past, effect, isDangerous } = wording(action, target.areHalted);
  const [total, setTotal] = useState(/** @type {{ count: number, isExact: boolean } | undefined} */ (undefined));
  const [phase, setPhase] = useState(/** @type {"asking" | "running" | "stopping" | "stopped" | "done"} */ ("asking"));
  const [record, setProgress] = useState(() => newRecord(past));
  const { changed, skipped } = record;
  const [error, setError] = useState("");
  const hasLostResponse = useRef(false);
  const wish = useRef({ isCounting: true, isRunning: false, isOpen: true }).current;
  const dismiss = useRef(/** @type {HTMLButtonElement | null} */ (null));
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));

  useEffect(() => {
    (async () => {
      for await (const sum of target.count()) {
        if (!wish.isCounting) return;
        setTotal(sum);
      }
    })().catch((thrown) => wish.isCounting && setError(Failure.of(thrown).message));
    return () => Object.assign(wish, { isCounting: false, isRunning: false, isOpen: false });
  }, []);

  /** @type {(changed: number, skipped: number) => string} */
  const summary = (changed, skipped) => `${plural(changed, "job")} ${past}${skipped ? `, ${whole(skipped)} skipped` : ""}.` +
    (hasLostResponse.current ? ` A response was lost, so more jobs may have been ${past}.` : "");

  async function run() {
    if (!total?.count || wish.isRunning || form.current?.reportValidity() === false) return;
    const set = form.current ? readUpdate(new FormData(form.current)) : undefined;
    Object.assign(wish, { isCounting: false, isRunning: true });
    setPhase("running");
    setError("");
    onStart?.();
    dismiss.current?.focus();
    let [sum, isDone] = [record, false];
    try {
      for await (const step of target.steps(set)) {
        [sum, isDone] = [addStep(sum, step), step.isLast];
        setProgress(sum);
        if (!wish.isRunning) break;
      }
    } catch (thrown) {
      hasLostResponse.current ||= thrown instanceof Unanswered;
      setError(Failure.of(thrown).message);
    }
    wish.isRunning = false;
    setPhase(isDone ? "done" : "stopped");
    if (!wish.isOpen) notice(`${isDone ? "" : "Stopped. "}${summary(sum.changed, sum.skipped)}`);
    refresh();
  }

  /** @param {MouseEvent} event */
  function stop({ detail: clicks }) {
    // Stop takes the place of the confirming button, so it gets the second click of a double click.
    if (clicks > 1) return;
    wish.isRunning = false;
    setPhase("stopping");
  }

  const jobs = total ? `${total.isExact ? "" : "at least "}${plural(total.count, "job")}` : "jobs";
  const isActive = phase === "running" || phase === "stopping";
  const state = {
    asking: !total?.isExact ? (error && !total ? "" : `${error ? "" : "Counting… "}The action covers all matching jobs, also those that are not counted yet.`) : total.count === 0 ? "No such jobs." : "",
    running: `${summary(changed, skipped)} Keep this page open.`,
    stopping: `Stopping. ${summary(changed, skipped)}`,
    stopped: `Stopped. ${summary(changed, skipped)}`,
    done: `Done. ${summary(changed, skipped)}`,
  }[phase];
  const share = phase === "done" ? { max: 1, value: 1 } : total?.isExact || !isActive ? { max: total?.count, value: changed + skipped } : {};

  return h(Dialog, { title: `${phrase(action, jobs, target.areHalted)}${phase === "asking" ? "?" : ""}` },
    facts(target.description),
    // The values can be corrected after an error, but only until the first job has them.
    action === "update" && h("form", { ref: form }, updateFields(isActive || phase === "done" || changed > 0)),
    phase === "asking" && h("p", null, effect, isDangerous && " An unfinished flow cancels its children and runs its compensations."),
    phase === "asking" && groupSize !== undefined && total && (total.count > groupSize || !total.isExact) &&
      h("p", { class: "callout yellow" }, `The group lists ${plural(groupSize, "job")}. The action also covers jobs with the same error that are not in that list.`),
    phase !== "asking" && h("progress", { "aria-label": "Progress", ...share }),
    h("p", { id: "bulk-state", role: "status" }, state),
    !isActive && changed + skipped > 0 && h("a", { id: "follow", href: href("changed") },
      skipped === 0 ? "Follow these jobs" : changed === 0 ? "See why they were skipped" : "Follow these jobs, and see why some were skipped"),
    error && h("p", { class: "callout red", role: "alert" }, sentence(error)),
    h("div", { class: "buttons" },
      h("button", { id: "dismiss", ref: dismiss, autofocus: true, onClick: isActive ? stop : closeDialog },
        phase === "asking" ? "Go back" : isActive ? "Stop" : "Close"),
      (phase === "asking" || phase === "stopped") &&
        h("button", { id: "confirm", class: isDangerous ? "danger" : "primary", "aria-disabled": !total?.count, onClick: run },
          phase === "asking" ? phrase(action, jobs, target.areHalted) : "Continue")));
}

/**
 * Opens the dialog for all jobs that match a filter. Jobs accepted after the count are left alone.
 * @param {Action} action
 * @param {Filter} filter
 * @param {number} [groupSize] The size of the group of dead jobs that the filter stands for.
 */
export const changeMatching = (action, filter, groupSize) => dialog.set(h(Bulk, { action, target: matching(action, filter), groupSize }));

/**
 * @param {Action} action
 * @param {Job[]} jobs
 * @param {() => void} onStart
 */
export const changeSelected = (action, jobs, onStart) => dialog.set(h(Bulk, { action, target: selected(action, jobs), onStart }));
