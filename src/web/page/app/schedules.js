// The view of schedules.

import { pauseSchedule, removeSchedule, resumeSchedule, triggerSchedule } from "./controls.js";
import { Card, loaded, time } from "./parts.js";
import { Fragment, h } from "./preact.js";
import { useResource } from "./resource.js";
import { href, jobHref, withQuery } from "./route.js";
import { useIsOperator } from "./session.js";
import { table } from "./table.js";
import { relative } from "./text.js";

/** @import { Schedule } from "./model.js" */
/** @import { Route } from "./route.js" */
/** @import { Column } from "./table.js" */

const PAGE = 50;

/** @param {Schedule} schedule */
function name({ name, paused_ms, overdue_ms, triggered_ms, undeclared, warning, error }) {
  /** @type {(colour: string, text: string) => import("preact").ComponentChildren} */
  const badge = (colour, text) => h("span", { class: `badge ${colour}` }, text);
  return [
    h("span", null, name),
    paused_ms != null && badge("yellow", "paused"),
    overdue_ms != null && badge("red", `missed ${relative(overdue_ms)}`),
    triggered_ms != null && badge("blue", "triggered"),
    undeclared && badge("muted", "no running node declares it"),
    error != null && h("span", { class: "badge red", title: error }, "cannot tick"),
    warning != null && h("span", { class: "badge yellow", title: warning }, "step too large"),
  ];
}

/** @type {Column<Schedule>[]} */
const COLUMNS = [
  { title: "Schedule", class: "name", cell: name },
  { title: "Tenant", cell: ({ tenant }) => h("a", { href: href("schedules", { tenant }) }, tenant) },
  { title: "Handler", cell: ({ handler }) => h("a", { href: href("jobs", { handler }) }, handler) },
  { title: "When", class: "double", cell: (it) => [h("code", null, it.cron), " ", h("small", null, it.zone)] },
  { title: "Last run", cell: (it) => (it.last_job ? h("a", { href: jobHref(it.last_job) }, time(it.last_run_ms)) : time(it.last_run_ms)) },
  { title: "Next run", cell: (it) => time(it.next_run_ms) },
  { title: "Catch-up", cell: (it) => [it.catch_up, it.last_skipped_ms != null && h("small", null, ", last skipped ", time(it.last_skipped_ms))] },
];

/** @param {{ tenant: string }} props */
function TenantForm({ tenant }) {
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  function onSubmit(event) {
    event.preventDefault();
    location.hash = href("schedules", { tenant: String(new FormData(event.currentTarget).get("tenant")).trim() });
  }
  // The key resets the input when the URL changes. A refresh does not undo typing.
  const input = h("input", { key: tenant, name: "tenant", defaultValue: tenant, autocomplete: "off", autocapitalize: "off" });
  return h("form", { id: "schedule-query", onSubmit }, h("label", null, "Tenant", input), h("button", null, "Find"));
}

/** @param {{ route: Route }} props */
export function SchedulesView({ route: { params: { tenant = "", cursor, schedule } } }) {
  /** @type {Column<Schedule> | false} */
  const tools = useIsOperator() && {
    title: "Actions",
    class: "tools",
    cell: (it) => [triggerSchedule(it), it.paused_ms == null ? pauseSchedule(it) : resumeSchedule(it), (it.source === "added" || it.undeclared) && removeSchedule(it)],
  };
  const none = cursor ? "No further schedules." : tenant && "This tenant has no schedules.";
  const resource = useResource(withQuery("schedules", { tenant, cursor, limit: PAGE }));
  return h(Card, { id: "schedule-list", title: "Schedules" }, h(TenantForm, { tenant }),
    loaded(resource, (/** @type {{ schedules: Schedule[], next: string | null }} */ { schedules, next }) => h(Fragment, null,
      table({
        label: "Schedules",
        columns: [...COLUMNS, tools],
        rows: schedules,
        key: (it) => `${it.tenant} ${it.name} ${it.handler}`,
        isMarked: (it) => it.name === schedule,
        empty: none || ["No schedules. Declare one in your program, or add one with ", h("code", null, "meshwork schedules add"), "."],
      }),
      (next || cursor) && h("div", { class: "more" },
        cursor && h("a", { href: href("schedules", { tenant }) }, "First page"),
        next && h("a", { id: "next-page", href: href("schedules", { tenant, schedule, cursor: next }) }, "Next page")))));
}
