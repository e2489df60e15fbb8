// Dead jobs, grouped by handler and error.

import { ACTIONS, actionsFor } from "./actions.js";
import { changeMatching } from "./bulk.js";
import { Failure, call, changes, refresh } from "./client.js";
import { dialog } from "./dialog.js";
import { jobLink, loaded, time } from "./parts.js";
import { h, useEffect, useLayoutEffect, useRef, useState } from "./preact.js";
import { poll } from "./resource.js";
import { href, withQuery } from "./route.js";
import { ChangeButton, useIsOperator } from "./session.js";
import { table } from "./table.js";
import { gist, plural, timeOfDay, whole } from "./text.js";

/** @import { Filter, Group, Groups } from "./model.js" */
/** @import { Resource } from "./resource.js" */
/** @import { Column } from "./table.js" */

/** The node rations searches, so they are repeated less often than the overview. */
const EVERY_MS = 5000;

/**
 * Narrows a filter to a group. The group's `search` includes the filter's own error text.
 * @param {Filter} filter
 * @param {Group} group
 * @returns {Filter}
 */
const narrowed = (filter, { handler, search }) => ({ ...filter, handler, error: search });

/**
 * A hook that groups the jobs, and repeats that unless `isHeld` returns true. A grouping that was cut short is too
 * expensive to repeat.
 * @param {Filter} filter
 * @param {boolean} isShown
 * @param {() => boolean} isHeld
 * @returns {Resource<Groups & { atMs: number }>}
 */
function useGroups(filter, isShown, isHeld) {
  const path = withQuery("jobs/groups", filter);
  const [state, setState] = useState(/** @type {Resource<Groups & { atMs: number }> & { path: string }} */ ({ path }));
  const round = changes.use();
  useEffect(() => {
    if (!isShown) return undefined;
    let [isCurrent, isLoaded] = [true, false];
    const stop = poll(async () => {
      if (isLoaded && isHeld()) return EVERY_MS;
      try {
        /** @type {Groups} */
        const found = await call("GET", path);
        if (!isCurrent || (isLoaded && isHeld())) return EVERY_MS;
        isLoaded = true;
        setState({ path, data: { ...found, atMs: Date.now() } });
        return found.cut_short ? Infinity : EVERY_MS;
      } catch (thrown) {
        const error = Failure.of(thrown);
        if (isCurrent) setState((old) => ({ path, error, data: old.path === path ? old.data : undefined }));
        return [400, 403].includes(error.status) ? Infinity : EVERY_MS;
      }
    });
    return () => {
      isCurrent = false;
      stop();
    };
  }, [path, round, isShown]);
  return state.path === path ? state : {};
}

/** @param {{ filter: Filter, isShown: boolean, onCounted: (count: number, atMs: number) => void }} props The filter selects dead jobs. */
export function DeadGroups({ filter, isShown, onCounted }) {
  const isOperator = useIsOperator();
  const list = useRef(/** @type {HTMLDivElement | null} */ (null));
  // Rows must not move while the user is about to act on one.
  const resource = useGroups(filter, isShown, () => dialog.value !== null || Boolean(list.current?.querySelector("table:is(:hover, :focus-within)")));
  const { data } = resource;
  useLayoutEffect(() => void (data && !data.cut_short && onCounted(data.scanned, data.atMs)), [data]);
  /** @param {Groups & { atMs: number }} found */
  function render({ groups, scanned, cut_short, atMs }) {
    /** @param {Group} group */
    const buttons = (group) => actionsFor(["dead"]).map((action) => h(ChangeButton, {
      of: `${group.handler}: ${group.error}`,
      onClick: () => changeMatching(action, narrowed(filter, group), group.count),
      children: ACTIONS[action].verb,
    }));
    /** @type {(Column<Group> | false)[]} */
    const columns = [
      { title: "Handler", class: "name", cell: (it) => h("span", null, it.handler) },
      { title: "Jobs", class: "number", cell: (it) => h("a", { href: href("jobs", narrowed(filter, it)) }, `${cut_short ? "≥ " : ""}${whole(it.count)}`) },
      { title: "Error", class: "wide", cell: (it) => h("p", { class: "error", title: it.error }, gist(it.error)) },
      { title: "Latest", cell: (it) => time(it.last_ms) },
      { title: "Example", cell: (it) => jobLink(it.example) },
      isOperator && { title: "Actions", class: "tools", cell: buttons },
    ];
    const jobs = groups.reduce((sum, it) => sum + it.count, 0);
    return [
      h("div", { class: "list-bar" },
        h("b", { id: "summary" }, `${cut_short ? "At least " : ""}${plural(jobs, "dead job")} in ${plural(groups.length, "group")}`),
        h("small", null, `as of ${timeOfDay(atMs)}`),
        h("button", { class: "link", onClick: refresh }, "Refresh")),
      cut_short && h("p", { class: "callout yellow" },
        `Grouping was cut short after ${plural(scanned, "job")}, so there may be more. A group's link and buttons cover all its jobs.`),
      table({ label: "Dead jobs", columns, rows: groups, key: (it) => `${it.handler} ${it.error}`, empty: !cut_short && "No matching dead jobs." }),
    ];
  }
  return h("div", { id: "groups", ref: list, tabIndex: -1 }, loaded(resource, render));
}
