// The view of passes: the workers and clients of one directory.

import { byId, say, table } from "./dom.js";
import { count, duration } from "./format.js";

/** A heartbeat that has stood for so long is told. */
const SILENT_US = 2_000_000;

const PROCESS = [
  { title: "Name", text: (it) => it.name },
  { title: "State", text: (it) => it.state, style: (it) => `state ${it.state}` },
  { title: "PID", number: true, text: (it) => it.pid },
  { title: "Uptime", number: true, text: (it) => duration(it.up_us / 1000) },
];

function call({ running }) {
  if (!running) return "idle";
  const { closure, attempt, progress, left_us } = running;
  return [
    closure,
    attempt > 0 && `attempt ${attempt + 1}`,
    progress && `${count(progress.done)} of ${count(progress.total)} ${progress.note}`,
    left_us != null && (left_us < 0 ? "overdue" : `${duration(left_us / 1000)} left`),
  ].filter(Boolean).join(", ");
}

const keyOf = (worker) => `${worker.worker} ${worker.epoch}`;
const showWorkers = table("workers", keyOf, [
  ...PROCESS,
  {
    title: "Heartbeat",
    text: (it) => (it.silent_us < SILENT_US ? (it.hasBeaten ? "ok" : "–") : `none for ${duration(it.silent_us / 1000)}`),
    style: (it) => (it.silent_us < SILENT_US ? "" : "red"),
  },
  { title: "Finished", number: true, text: (it) => count(it.finished) },
  { title: "Current pass", text: call },
  { title: "Closures", text: (it) => it.runs.join(", ") },
]);
const showClients = table("clients", (it) => String(it.client), [
  ...PROCESS,
  { title: "Slots", number: true, text: (it) => count(it.slots) },
  { title: "Waiting", number: true, text: (it) => count(it.in_flight.ready) },
  { title: "Running", number: true, text: (it) => count(it.in_flight.claimed) },
  { title: "Done", number: true, text: (it) => count(it.in_flight.done) },
  { title: "Collected", number: true, text: (it) => count(it.collected) },
]);

let workers = new Map();

export function draw({ passes, demo }) {
  for (const id of ["workers", "clients"]) byId(id).parentElement.hidden = !passes?.workers;
  if (!passes?.workers) {
    const none = "This node has no passes. To show those of another pass directory, start the node with --http-passes.";
    return say("passes-summary", passes?.error ?? (demo ? "The demo does not use passes. Its jobs run inside the nodes." : none));
  }
  workers = new Map(passes.workers.map((worker) => {
    const before = workers.get(keyOf(worker));
    const beat_us = before?.beat === worker.beat ? before.beat_us : passes.taken_us;
    const hasBeaten = before && (before.hasBeaten || before.beat !== worker.beat);
    return [keyOf(worker), { ...worker, hasBeaten, beat_us, silent_us: passes.taken_us - beat_us }];
  }));
  const { in_flight: { ready, claimed, done }, counters: { requeued, poisoned } } = passes;
  const figures = { waiting: ready, running: claimed, "awaiting collection": done, "requeued after a worker died": requeued, "abandoned after worker deaths": poisoned };
  say("passes-summary", Object.entries(figures).map(([name, n]) => `${count(n)} ${name}`).join(" · "));
  showWorkers([...workers.values()], "No workers.");
  showClients(passes.clients, "No clients.");
}
