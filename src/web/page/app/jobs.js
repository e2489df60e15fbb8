// The frame of the views of jobs: the search by id or key, the status tabs and the filter, above a list or the groups.

import { BulkResult } from "./bulk-result.js";
import { node } from "./client.js";
import { FilterForm, STATUSES, filterOf } from "./filter.js";
import { Findings, findForm } from "./find.js";
import { actorState } from "./flow.js";
import { DeadGroups } from "./groups.js";
import { JobList } from "./job-list.js";
import { JobView } from "./job.js";
import { COUNTED, Card, countText } from "./parts.js";
import { Fragment, h, useEffect, useRef, useState } from "./preact.js";
import { useResource } from "./resource.js";
import { href, jobHref } from "./route.js";
import { capital, whole } from "./text.js";

/** @import { Filter, Overview } from "./model.js" */
/** @import { Route } from "./route.js" */

/**
 * The number of jobs that the view below the tabs has found at `atMs`, by the node's clock.
 * @typedef {{ url: string, count: number, atMs: number }} Tally
 */

/**
 * The tabs show counts if the overview has them, which is for all jobs and for whole queues.
 * @param {string} view
 * @param {Filter} filter
 * @param {Overview} [overview]
 * @param {Tally} [tally] Replaces the overview's count of its status, if that count is older.
 */
function tabs(view, { status: current = "", halted, waits_for, ...rest }, overview, tally) {
  const { queue, ...narrower } = rest;
  const isCounted = overview?.counted_ms != null && Object.keys(narrower).length === 0;
  const counts = isCounted && (queue ? overview.queues.find((it) => it.queue === queue) : overview.totals);
  const statuses = [...new Set(["", ...STATUSES, current])];
  return h("nav", { class: "tabs", "aria-label": "Status" },
    statuses.map((status) => {
      const counted = COUNTED.find((it) => it === status);
      const url = href("jobs", { status, ...rest });
      const isTallied = tally?.url === href("jobs", { status, queue }) && tally.atMs >= (overview?.counted_ms ?? 0);
      return h("a", { key: status, href: url, "aria-current": view === "jobs" && status === current && !halted && !waits_for ? "page" : undefined },
        capital(status.replaceAll(",", " or ")) || "All",
        counts && counted && h("small", null, isTallied ? whole(tally.count) : countText(counts, counted)));
    }),
    h("a", { href: href("jobs", { waits_for: "any", ...rest }), "aria-current": waits_for ? "page" : undefined }, "Waiting flows"),
    h("a", { href: href("jobs", { status: "retrying", halted: "true", ...rest }), "aria-current": halted ? "page" : undefined },
      "Halted", counts && h("small", null, whole(counts.halted))),
    h("a", { href: href("dead", rest), "aria-current": view === "dead" ? "page" : undefined }, "Dead by error"));
}

/** @param {{ route: Route, isShown: boolean }} props */
function Browser({ route: { view, params }, isShown }) {
  const { data: overview } = /** @type {{ data?: Overview }} */ (useResource("overview"));
  const [tally, setTally] = useState(/** @type {Tally | undefined} */ (undefined));
  const filter = filterOf(params);
  const shown = view === "dead" ? { ...filter, status: "dead" } : filter;
  /** @type {(count: number, atMs: number) => void} */
  const onCounted = (count, atMs) => setTally({ url: href("jobs", { status: shown.status, ...shown }), count, atMs: atMs + node.skewMs });
  // A link that was built from an unset variable must not offer to change more jobs than were meant.
  const blank = Object.keys(params).find((name) => !params[name]);
  return h("div", { hidden: !isShown },
    h(Card, { id: "job-browser", title: "Jobs", tools: isShown && findForm() },
      tabs(view, filter, overview, tally),
      h(FilterForm, { view, filter, overview }),
      blank ? h("p", { class: "callout red", role: "alert" }, `The URL has no value for ${blank}. Give it one, or remove it.`)
        : view === "dead" ? h(DeadGroups, { filter: shown, isShown, onCounted }) : h(JobList, { filter, isShown, onCounted })),
    isShown && actorState(filter.key, filter.tenant));
}

/**
 * While a job is open, the list that led to it is only hidden. Going back finds the same pages, selection and row.
 * @param {{ route: Route }} props
 */
export function JobsView({ route }) {
  const last = useRef(/** @type {{ list?: Route, id: string }} */ ({ id: "" })).current;
  // A search may give way to its only match, so a job must not link back to it.
  if (!route.id && route.view !== "find") last.list = route;
  useEffect(() => {
    /** @type {HTMLElement | null} */
    const row = route.id ? null : document.querySelector(`#job-browser a[href="${jobHref(last.id)}"]`);
    // This effect runs a frame late, when the user may have moved on.
    if (document.activeElement?.matches("main")) row?.focus();
    last.id = route.id;
  }, [route.id]);
  const text = route.params.text ?? "";
  return h(Fragment, null,
    route.view === "find" && h(Card, { id: "find", title: "Search", tools: findForm() }, text && h(Findings, { key: text, text })),
    route.view === "changed" && h(BulkResult, null),
    last.list && last.list.view !== "changed" && h(Browser, { route: last.list, isShown: route === last.list }),
    route.id && h(JobView, { key: route.id, id: route.id, listUrl: href(last.list?.view ?? "jobs", last.list?.params) }));
}
