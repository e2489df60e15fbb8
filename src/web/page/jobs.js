// The view of jobs. It asks the store when a person does, and not by itself.

import { get, post } from "./api.js";
import { byId, element, notice, say, table } from "./dom.js";
import { count, duration, moment } from "./format.js";

const COLOURS = { succeeded: "green", running: "blue", failed: "yellow", dead: "red", cancelled: "muted" };

const show = table("listed", (job) => job.id, [
  { title: "Job", text: (job) => `…${job.id.slice(-8)}`, button: (job) => ({ ariaLabel: `Job ${job.id}`, onclick: () => open(job.id) }) },
  { title: "State", text: (job) => job.state, style: (job) => COLOURS[job.state] },
  { title: "Handler", text: (job) => job.handler },
  { title: "Tenant", text: (job) => job.tenant },
  { title: "Key", text: (job) => job.key ?? "" },
  { title: "Attempts", number: true, text: (job) => `${job.attempts} of ${job.max_attempts}` },
  { title: "Enqueued", text: (job) => moment(job.accepted_ms) },
  { title: "Node", text: (job) => job.owner ?? "" },
  { title: "Error", text: (job) => job.error ?? "" },
]);

let lastAsked;

function filter() {
  const { age, ...fields } = Object.fromEntries(new FormData(byId("filter")));
  return Object.fromEntries([...Object.entries(fields), ...new URLSearchParams(age)].filter(([, value]) => value));
}

async function list(filter, place = {}) {
  const asked = (lastAsked = get("jobs", { ...filter, ...place }));
  const { jobs = [], next, message } = await asked.catch((error) => error);
  if (asked !== lastAsked) return;
  const none = next == null ? "No matching jobs." : "No matching jobs so far. Older jobs have not been searched yet.";
  show(jobs, message ? `Failed to list jobs: ${message}.` : none);
  Object.assign(byId("older"), { hidden: next == null, onclick: () => list(filter, { before: next }) });
  Object.assign(byId("replay"), { hidden: filter.state !== "dead" || !jobs.length, onclick: () => replay(filter) });
}

export function load() {
  list(filter());
  const told = (counts) => Object.entries(counts).filter(([, jobs]) => jobs).map(([state, jobs]) => `${count(jobs)} ${state}`);
  get("counts").then(told, ({ message }) => [message]).then((all) => say("counts", all.join(" · ") || "The store is empty."));
}

async function replay(filter) {
  if (!confirm("Retry all dead jobs that match this filter, including older ones that are not shown?")) return;
  let jobs = 0;
  try {
    for (let place = {}; place; ) {
      const { retried, next } = await post("replay", { ...filter, ...place });
      notice(`Jobs requeued: ${count((jobs += retried))}.`);
      place = next != null && { before: next };
    }
  } catch ({ message }) {
    notice(`Jobs requeued: ${count(jobs)}. Stopped by an error: ${message}.`);
  }
  load();
}

async function change(id, action) {
  byId("job").close();
  const { done, message, dependants } = await post(`jobs/${id}/${action}`).catch((error) => error);
  notice(done ?? message);
  load();
  if (dependants && confirm("Other jobs were cancelled because of this job. Retry them too?")) await change(id, "retry-dependants");
}

const WAITS = {
  prerequisite: ({ job }) => `prerequisite ${job}`,
  serial_key: ({ job }) => `job ${job} of its serial key`,
  debounce: ({ job }) => `job ${job} of its debounce key`,
  paused_queue: ({ queue }) => `paused queue ${queue}`,
  unserved_queue: ({ queue }) => `a node that serves queue ${queue}`,
  handler: ({ handler }) => `a node with handler ${handler}`,
  snooze: ({ reason }) => `the end of its snooze: ${reason}`,
};

/** Keeps the digits of numbers that JavaScript would round, such as ids of 64 bits. */
const exactly = (_, value, context) =>
  typeof value === "number" && context && String(value) !== context.source ? JSON.rawJSON(context.source) : value;

function facts(job) {
  const { progress } = job;
  return Object.entries({
    Id: job.id,
    State: job.state,
    Tenant: job.tenant,
    Queue: job.queue,
    Key: job.key,
    "Unique key": job.unique,
    "Serial key": job.serial,
    Priority: job.priority,
    Attempts: `${job.attempts} of ${job.max_attempts}`,
    Node: job.owner,
    "Due in": job.due_in_ms ? duration(job.due_in_ms.rawJSON ?? job.due_in_ms) : null,
    "Waits for": job.waits_for?.map((wait) => WAITS[wait.kind](wait)).join("; "),
    Progress: progress && `${JSON.stringify(progress.done)} of ${JSON.stringify(progress.total)} ${progress.note}`,
    Crashes: job.crashes || null,
    Trace: job.traceparent,
  }).filter(([, value]) => value != null);
}

function history(job) {
  const steps = [
    [job.accepted_ms, `enqueued on ${job.origin}`],
    ...job.errors.map((it) => [it.at_ms, `attempt ${it.attempt} on ${it.node}: ${it.error}`]),
    [job.finished_ms, job.state],
  ];
  return steps.filter(([at]) => at != null).map(([at, what]) => `${moment(at)}  ${what}`).join("\n");
}

function stepLine({ at_ms, name, result, wakes_in_ms }) {
  const content = wakes_in_ms === undefined ? JSON.stringify(result).slice(0, 200) : "sleep";
  return `${moment(at_ms)}  ${name}: ${content}`;
}

async function open(id) {
  const job = await get(`jobs/${id}`, {}, exactly).catch(({ message }) => notice(message));
  if (!job) return;
  const button = (label, onclick, properties) => element("button", { onclick, ...properties }, label);
  const block = (title, text) => (text ? [element("h3", {}, title), element("pre", { tabIndex: 0 }, text)] : []);
  byId("job").replaceChildren(
    element("div", { className: "bar" },
      element("h2", {}, job.handler),
      button("Retry", () => change(id, "retry"), { id: "retry", hidden: !["dead", "cancelled"].includes(job.state) }),
      button("Cancel the job", () => change(id, "cancel"), { id: "cancel", hidden: job.finished_ms != null }),
      button("Close", () => byId("job").close(), { autofocus: true })),
    element("dl", {}, ...facts(job).flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, value)])),
    ...block("Error", job.error),
    ...block("History", history(job)),
    ...block("Steps", job.steps?.map(stepLine).join("\n")),
    ...block("Arguments", JSON.stringify(job.arguments, null, 2)),
    ...block("Result", job.state === "succeeded" && JSON.stringify(job.result, null, 2)),
  );
  byId("job").showModal();
}

byId("filter").onsubmit = (event) => {
  event.preventDefault();
  load();
};
