// The result of this tab's latest bulk action: the present state of the changed jobs, and why others were skipped.

import { readRecord } from "./bulk-record.js";
import { Failure, call, changes } from "./client.js";
import { columns } from "./job-list.js";
import { Card, jobLink, loaded } from "./parts.js";
import { Fragment, h, useEffect, useState } from "./preact.js";
import { poll } from "./resource.js";
import { href, withQuery } from "./route.js";
import { table } from "./table.js";
import { date, plural, sentence, whole } from "./text.js";

/** @import { BulkRecord } from "./bulk-record.js" */
/** @import { Job } from "./model.js" */
/** @import { Resource } from "./resource.js" */

/** The most ids that one lookup takes. */
const IDS_MAX = 100;
/** Each round takes up to ten requests, so it is repeated less often than the overview. */
const EVERY_MS = 5000;

/**
 * A hook that reads the jobs repeatedly.
 * @param {string[]} ids
 */
function useJobs(ids) {
  const [resource, setResource] = useState(/** @type {Resource<Job[]>} */ ({}));
  const round = changes.use();
  useEffect(() => {
    let isCurrent = true;
    const stop = poll(async () => {
      try {
        /** @type {Job[]} */
        const data = [];
        for (let at = 0; at < ids.length && isCurrent; at += IDS_MAX) {
          /** @type {{ jobs: Job[] }} */
          const { jobs } = await call("GET", withQuery("jobs/lookup", { ids: ids.slice(at, at + IDS_MAX).join(",") }));
          data.push(...jobs);
        }
        if (isCurrent) setResource({ data });
      } catch (thrown) {
        if (isCurrent) setResource((old) => ({ ...old, error: Failure.of(thrown) }));
      }
      return EVERY_MS;
    });
    return () => {
      isCurrent = false;
      stop();
    };
  }, [ids, round]);
  return resource;
}

/** @type {(listed: number, all: number) => import("preact").ComponentChildren} */
const omission = (listed, all) => all > listed && h("p", { class: "muted" }, `These are the first ${whole(listed)} of ${whole(all)}.`);

/** @param {{ record: BulkRecord }} props */
function Changed({ record: { past, changed, changedJobs } }) {
  const [only, setOnly] = useState("");
  /** @param {Job} job */
  const statusOf = (job) => (job.halted ? "halted" : job.status);
  /** @type {(status: string, label: string) => import("preact").ComponentChildren} */
  const choice = (status, label) => h("button", { key: status, class: status === only ? "primary" : "", "aria-pressed": status === only, onClick: () => setOnly(status) }, label);
  return h(Card, { id: "changed-jobs", title: `${plural(changed, "job")} ${past}` },
    omission(changedJobs.length, changed),
    loaded(useJobs(changedJobs), (jobs) => [
      h("div", { class: "tools" },
        choice("", "All"),
        [...new Set(jobs.map(statusOf))].sort().map((status) => choice(status, `${whole(jobs.filter((job) => statusOf(job) === status).length)} ${status}`)),
        jobs.length < changedJobs.length && h("span", { class: "muted" }, `${whole(changedJobs.length - jobs.length)} deleted`)),
      h("div", { id: "listed" },
        table({ label: "Changed jobs", columns: columns({}), rows: jobs.filter((job) => !only || statusOf(job) === only), key: (job) => job.id, empty: only && `No job is ${only} now.` })),
    ]));
}

/** @param {BulkRecord} record */
const skippedCard = ({ skipped, skippedJobs }) => h(Card, { id: "skipped-jobs", title: `${plural(skipped, "job")} skipped` },
  omission(skippedJobs.length, skipped),
  table({
    label: "Skipped jobs",
    rows: skippedJobs,
    key: (it) => it.id,
    empty: null,
    columns: [
      { title: "Job", class: "name", cell: (it) => jobLink(it.id) },
      { title: "Reason", class: "wide", cell: (it) => sentence(it.reason ?? "the reason could not be read") },
    ],
  }));

export function BulkResult() {
  const [record] = useState(readRecord);
  return h(Fragment, null,
    h("a", { class: "back", href: href("jobs") }, "← Jobs"),
    h("p", { class: "muted" }, record ? `This tab's latest bulk action, of ${date(record.atMs)}.` : "This tab has run no bulk action."),
    record && record.skipped > 0 && skippedCard(record),
    record && record.changed > 0 && h(Changed, { record }));
}
