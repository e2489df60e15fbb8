// The list of jobs, with its selection and the buttons that change many jobs.

import { actionsFor, applies, phrase, wording } from "./actions.js";
import { changeMatching, changeSelected } from "./bulk.js";
import { refresh } from "./client.js";
import { dialog } from "./dialog.js";
import { statusesOf } from "./filter.js";
import { jobLink, loaded, statusBadge, time, uniqueKey } from "./parts.js";
import { h, useLayoutEffect, useRef, useState } from "./preact.js";
import { href } from "./route.js";
import { useSearch } from "./search.js";
import { ChangeButton, useIsOperator } from "./session.js";
import { table } from "./table.js";
import { attemptCount, capital, gist, plural, timeOfDay, whole } from "./text.js";

/** @import { Filter, Job } from "./model.js" */
/** @import { Found } from "./search.js" */
/** @import { Column } from "./table.js" */

/**
 * The time that matters most in the job's status.
 * @param {Job} job
 */
function when({ status, waiting, accepted_ms, due_ms, finished_ms }) {
  const [label, ms] = finished_ms != null ? ["finished", finished_ms] : due_ms != null && status !== "running" && !waiting?.startsWith("waiting") ? ["due", due_ms] : ["enqueued", accepted_ms];
  return [h("small", null, `${label} `), time(ms)];
}

/**
 * @param {Filter} filter
 * @returns {Column<Job>[]}
 */
export function columns(filter) {
  /** @type {(field: "handler" | "queue" | "tenant", job: Job) => import("preact").ComponentChildren} */
  const narrow = (field, job) =>
    // The filter's form does the same, so these links would only triple the stops of the Tab key.
    h("a", { class: "quiet", tabIndex: -1, href: href("jobs", { ...filter, [field]: job[field] }), title: `Show only this ${field}` }, job[field]);
  return [
    { title: "Job", class: "name", cell: (job) => [jobLink(job.id), statusBadge(job), narrow("handler", job), uniqueKey(job)] },
    { title: "Queue", cell: (job) => narrow("queue", job) },
    { title: "Tenant", cell: (job) => narrow("tenant", job) },
    { title: "Attempts", class: "number", cell: (job) => h("span", null, attemptCount(job)) },
    { title: "When", class: "when", cell: when },
    {
      title: "Error and arguments",
      class: "wide",
      cell: ({ error, status, waiting, arguments_preview: preview }) => [
        waiting && h("p", { class: "error" }, capital(waiting.replaceAll("`", ""))),
        error && h("p", { class: status === "succeeded" ? "error muted" : "error", title: error }, gist(error)),
        preview && preview !== "null" && h("code", { class: "preview" }, preview),
      ],
    },
  ];
}

/** @param {Found} found */
function summary({ jobs, next, total }) {
  if (next === null) return plural(jobs.length, "job");
  if (total) return `${whole(jobs.length)} of ${total.next === null ? "" : "at least "}${plural(total.count, "job")}`;
  return `${plural(jobs.length, "job")} so far`;
}

/** @param {{ filter: Filter, isShown: boolean, onCounted: (count: number, atMs: number) => void }} props */
export function JobList({ filter, isShown, onCounted }) {
  const isOperator = useIsOperator();
  const list = useRef(/** @type {HTMLDivElement | null} */ (null));
  const url = href("jobs", filter);
  const [selection, setSelection] = useState({ url, ids: /** @type {string[]} */ ([]) });
  const ids = new Set(selection.url === url ? selection.ids : []);
  // Rows must not move while the user is about to act on one.
  const isHeld = () => !isShown || ids.size > 0 || dialog.value !== null || Boolean(list.current?.querySelector("table:is(:hover, :focus-within)"));
  const search = useSearch(filter, isHeld);
  useLayoutEffect(() => void (search.data?.next === null && onCounted(search.data.jobs.length, search.data.atMs)), [search.data]);

  /** @param {Iterable<string>} ids */
  const select = (ids) => setSelection({ url, ids: [...ids] });

  /** @param {Found} found */
  function render(found) {
    const { jobs, next, isCutShort, atMs } = found;
    const chosen = jobs.filter((job) => ids.has(job.id));
    const isAll = chosen.length === jobs.length;
    /** @type {Column<Job>} */
    const boxes = {
      title: "Selected",
      class: "pick",
      head: h("input", {
        type: "checkbox",
        "aria-label": "Select all listed jobs",
        checked: isAll,
        indeterminate: !isAll && chosen.length > 0,
        onChange: () => select(isAll ? [] : jobs.map((job) => job.id)),
      }),
      cell: ({ id }) => h("input", {
        type: "checkbox",
        "aria-label": `Select job ${id}`,
        checked: ids.has(id),
        onChange: () => select(ids.delete(id) ? ids : ids.add(id)),
      }),
    };
    // Without a filter, one slip would change every job in the store.
    const canChangeAll = Object.keys(filter).length > 0 && (jobs.length > 0 || next !== null);
    const statuses = next === null ? jobs.map((job) => job.status) : statusesOf(filter);
    const awaitsEvent = /^(signal|children)/.test(filter.waits_for ?? "");
    const ofAll = actionsFor(statuses, Boolean(filter.halted))
      .filter((action) => (next === null ? jobs.some((job) => applies(action, job)) : action !== "run-now" || !(filter.halted || awaitsEvent)));
    const ofChosen = actionsFor(chosen.map((job) => job.status), true).filter((action) => chosen.some((job) => applies(action, job)));
    const buttons = chosen.length > 0
      ? ofChosen.map((action) => h(ChangeButton, {
        key: action,
        id: `selected-${action}`,
        onClick: () => changeSelected(action, chosen, () => select([])),
        children: wording(action, chosen.every((job) => job.halted)).verb,
      }))
      : canChangeAll && ofAll.map((action) =>
        h(ChangeButton, { key: action, id: `all-${action}`, onClick: () => changeMatching(action, filter), children: phrase(action, "all", Boolean(filter.halted)) }));

    return [
      h("div", { class: `list-bar ${chosen.length > 0 ? "selecting" : ""}` },
        h("b", { id: "summary" }, chosen.length > 0 ? `${whole(chosen.length)} selected` : summary(found)),
        chosen.length === 0 && h("small", null, `as of ${timeOfDay(atMs)}`),
        h("button", { class: "link", onClick: chosen.length > 0 ? () => select([]) : refresh }, chosen.length > 0 ? "Clear" : "Refresh"),
        h("div", { class: "tools" }, buttons)),
      table({
        label: "Jobs",
        columns: [isOperator && boxes, ...columns(filter)],
        rows: jobs,
        key: (job) => job.id,
        isMarked: (job) => ids.has(job.id),
        empty: next === null && "No matching jobs.",
      }),
      next !== null && h("div", { class: `more ${isCutShort ? "callout yellow" : ""}` },
        h("p", { role: "status" }, search.isBusy ? "Searching…" : isCutShort && "The search was cut short to spare the database. More jobs may match."),
        h("button", { id: "more", onClick: search.isBusy ? search.stop : search.more }, search.isBusy ? "Stop" : isCutShort ? "Search further" : "Show more")),
    ];
  }

  return h("div", { id: "listed", ref: list, tabIndex: -1 }, loaded(search, render));
}
