// Remembers the jobs of this tab's latest bulk action, also across a reload.

import { node } from "./client.js";

/** @import { BulkStep } from "./model.js" */

const KEY = "meshwork-bulk";
/** Bounds the requests that follow the jobs, and the rows that list them. */
const JOBS_MAX = 1000;

/**
 * @typedef {object} BulkRecord
 * @property {string} past The action, as in `3 jobs retried`.
 * @property {number} atMs
 * @property {number} changed
 * @property {number} skipped
 * @property {string[]} changedJobs
 * @property {BulkStep["skipped_jobs"]} skippedJobs
 */

/**
 * @param {string} past
 * @returns {BulkRecord}
 */
export const newRecord = (past) => ({ past, atMs: node.nowMs(), changed: 0, skipped: 0, changedJobs: [], skippedJobs: [] });

/**
 * Returns the record after one more request of its action, and stores it.
 * @param {BulkRecord} old
 * @param {BulkStep} step
 */
export function addStep(old, step) {
  const record = {
    ...old,
    changed: old.changed + step.changed,
    skipped: old.skipped + step.skipped,
    changedJobs: old.changedJobs.concat(step.changed_jobs).slice(0, JOBS_MAX),
    skippedJobs: old.skippedJobs.concat(step.skipped_jobs).slice(0, JOBS_MAX),
  };
  sessionStorage.setItem(KEY, JSON.stringify(record));
  return record;
}

/** @returns {BulkRecord | null} */
export const readRecord = () => JSON.parse(sessionStorage.getItem(KEY) ?? "null");
