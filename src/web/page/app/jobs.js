// The frame of the views of jobs: the search by id or key, the status tabs and the filter, above a list or the groups.

import { FilterForm, STATUSES, filterOf } from "./filter.js";
import { actorState } from "./flow.js";
import { DeadGroups } from "./groups.js";
import { JobList } from "./job-list.js";
import { JobView } from "./job.js";
import { COUNTED, Card, countText } from "./parts.js";
import { Fragment, h, useEffect, useRef } from "./preact.js";
import { useResource } from "./resource.js";
import { href, jobHref } from "./route.js";
import { capital, whole } from "./text.js";

/** @import { Filter, Overview } from "./model.js" */
/** @import { Route } from "./route.js" */

const ID = /^[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}$/i;
const FIND_LABEL = "Job id, unique key or metadata key=value";
const ID_HINT = "Enter a whole id or key. Lists show only the end of an id, and the page of a job shows all of it.";

/** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
function find(event) {
  event.preventDefault();
  const text = String(new FormData(event.currentTarget).get("id")).trim();
  location.hash = ID.test(text) ? jobHref(text) : href("jobs", { [/^[^\s=]+=[^=]/.test(text) ? "metadata" : "unique"]: text });
}

const idForm = () => h("form", { id: "by-id", role: "search", onSubmit: find },
  h("input", { name: "id", required: true, pattern: "\\s*[^\\s…].*", title: ID_HINT, "aria-label": FIND_LABEL, placeholder: "Id, key or key=value", autocomplete: "off" }),
  h("button", null, "Find"));

/**
 * The tabs show counts if the overview has them, which is for all jobs and for whole queues.
 * @param {string} view
 * @param {Filter} filter
 * @param {Overview} [overview]
 */
function tabs(view, { status: current = "", halted, waits_for, ...rest }, overview) {
  const { queue, ...narrower } = rest;
  const isCounted = overview?.counted_ms != null && Object.keys(narrower).length === 0;
  const counts = isCounted && (queue ? overview.queues.find((it) => it.queue === queue) : overview.totals);
  const statuses = [...new Set(["", ...STATUSES, current])];
  return h("nav", { class: "tabs", "aria-label": "Status" },
    statuses.map((status) => {
      const counted = COUNTED.find((it) => it === status);
      return h("a", { key: status, href: href("jobs", { status, ...rest }), "aria-current": view === "jobs" && status === current && !halted && !waits_for ? "page" : undefined },
        capital(status.replaceAll(",", " or ")) || "All",
        counts && counted && h("small", null, countText(counts, counted)));
    }),
    h("a", { href: href("jobs", { waits_for: "any", ...rest }), "aria-current": waits_for ? "page" : undefined }, "Waiting flows"),
    h("a", { href: href("jobs", { status: "retrying", halted: "true", ...rest }), "aria-current": halted ? "page" : undefined },
      "Halted", counts && h("small", null, whole(counts.halted))),
    h("a", { href: href("dead", rest), "aria-current": view === "dead" ? "page" : undefined }, "Dead by error"));
}

/** @param {{ route: Route, isShown: boolean }} props */
function Browser({ route: { view, params }, isShown }) {
  const { data: overview } = /** @type {{ data?: Overview }} */ (useResource("overview"));
  const filter = filterOf(params);
  // A link that was built from an unset variable must not offer to change more jobs than were meant.
  const blank = Object.keys(params).find((name) => !params[name]);
  return h("div", { hidden: !isShown },
    h(Card, { id: "job-browser", title: "Jobs", tools: idForm() },
      tabs(view, filter, overview),
      h(FilterForm, { view, filter, overview }),
      blank ? h("p", { class: "callout red", role: "alert" }, `The URL has no value for ${blank}. Give it one, or remove it.`)
        : view === "dead" ? h(DeadGroups, { filter: { ...filter, status: "dead" } }) : h(JobList, { filter, isShown })),
    isShown && actorState(filter.key, filter.tenant));
}

/**
 * While a job is open, the list that led to it is only hidden. Going back finds the same pages, selection and row.
 * @param {{ route: Route }} props
 */
export function JobsView({ route }) {
  const last = useRef(/** @type {{ list?: Route, id: string }} */ ({ id: "" })).current;
  if (!route.id) last.list = route;
  useEffect(() => {
    /** @type {HTMLElement | null} */
    const row = route.id ? null : document.querySelector(`#job-browser a[href="${jobHref(last.id)}"]`);
    // This effect runs a frame late, when the user may have moved on.
    if (document.activeElement?.matches("main")) row?.focus();
    last.id = route.id;
  }, [route.id]);
  return h(Fragment, null,
    last.list && h(Browser, { route: last.list, isShown: !route.id }),
    route.id && h(JobView, { key: route.id, id: route.id, listUrl: href(last.list?.view ?? "jobs", last.list?.params) }));
}
