// The Passes view: the workers and clients of one pass directory.

import { Card } from "../parts.js";
import { Fragment, h } from "../preact.js";
import { span, whole } from "../text.js";
import { STATE_COLUMN, coloured, liveView, scrollingTable } from "./parts.js";

/** @import { Column } from "../table.js" */
/** @import { Client, Passes, Process, Worker } from "./state.js" */
/** @typedef {Worker & { hasBeaten: boolean, beat_us: number, silent_us: number }} Watched */

/** A heartbeat that has not advanced for this long is reported. */
const SILENT_US = 2_000_000;
const NO_PASSES = "This node has no passes. To show those of another pass directory, start the node with --http-passes.";
const NOT_IN_DEMO = "The demo does not use passes. Its jobs run inside the nodes.";

/** @param {Worker} worker */
function currentPass({ running }) {
  if (!running) return "idle";
  const { closure, attempt, progress, left_us } = running;
  return [
    closure,
    attempt > 0 && `attempt ${attempt + 1}`,
    progress && `${whole(progress.done)} of ${whole(progress.total)} ${progress.note}`,
    left_us != null && (left_us < 0 ? "overdue" : `${span(left_us / 1000)} left`),
  ].filter(Boolean).join(", ");
}

/** @param {Watched} worker */
const heartbeat = ({ silent_us, hasBeaten }) =>
  (silent_us >= SILENT_US ? coloured("red", `none for ${span(silent_us / 1000)}`) : hasBeaten ? "ok" : "–");

/** @type {Column<Process>[]} */
const PROCESS_COLUMNS = [
  { title: "Name", cell: (it) => it.name },
  STATE_COLUMN,
  { title: "PID", class: "number", cell: (it) => it.pid },
  { title: "Uptime", class: "number", cell: (it) => span(it.up_us / 1000) },
];

/** @type {Column<Watched>[]} */
const WORKER_COLUMNS = [
  ...PROCESS_COLUMNS,
  { title: "Heartbeat", cell: heartbeat },
  { title: "Finished", class: "number", cell: (it) => whole(it.finished) },
  { title: "Current pass", cell: currentPass },
  { title: "Closures", cell: (it) => it.runs.join(", ") },
];

/** @type {Column<Client>[]} */
const CLIENT_COLUMNS = [
  ...PROCESS_COLUMNS,
  { title: "Slots", class: "number", cell: (it) => whole(it.slots) },
  { title: "Waiting", class: "number", cell: (it) => whole(it.in_flight.ready) },
  { title: "Running", class: "number", cell: (it) => whole(it.in_flight.claimed) },
  { title: "Done", class: "number", cell: (it) => whole(it.in_flight.done) },
  { title: "Collected", class: "number", cell: (it) => whole(it.collected) },
];

/** @param {Worker} worker */
const keyOf = ({ worker, epoch }) => `${worker} ${epoch}`;

/**
 * The workers of the last snapshot. They outlive the view, so that leaving it does not restart the count of a silence.
 * @type {Map<string, Watched>}
 */
let watched = new Map();

/**
 * Returns the workers, each with the time since its heartbeat counter last changed.
 * @param {Passes} passes
 */
function watch({ workers, taken_us }) {
  watched = new Map(workers.map((worker) => {
    const before = watched.get(keyOf(worker));
    const beat_us = before?.beat === worker.beat ? before.beat_us : taken_us;
    const hasBeaten = before != null && (before.hasBeaten || before.beat !== worker.beat);
    return [keyOf(worker), { ...worker, hasBeaten, beat_us, silent_us: taken_us - beat_us }];
  }));
  return [...watched.values()];
}

/** @param {string} text */
const summary = (text) => h(Card, { title: "Passes on this machine" }, h("p", { id: "passes-summary" }, text));

/** @param {import("./feed.js").Feed} feed */
function Directory({ state: { passes, demo } }) {
  if (!passes) return summary(demo ? NOT_IN_DEMO : NO_PASSES);
  if ("error" in passes) return summary(passes.error);
  const { in_flight: { ready, claimed, done }, counters: { requeued, poisoned } } = passes;
  const figures = { waiting: ready, running: claimed, "awaiting collection": done, "requeued after a worker died": requeued, "abandoned after worker deaths": poisoned };
  return h(Fragment, null,
    summary(Object.entries(figures).map(([name, count]) => `${whole(count)} ${name}`).join(" · ")),
    h(Card, { title: "Workers" }, scrollingTable({
      id: "workers", label: "Workers", columns: WORKER_COLUMNS, rows: watch(passes), key: keyOf, empty: "No workers.",
    })),
    h(Card, { title: "Clients and their slots" }, scrollingTable({
      id: "clients", label: "Clients", columns: CLIENT_COLUMNS, rows: passes.clients, key: (it) => String(it.client), empty: "No clients.",
    })));
}

export const PassesView = liveView(Directory);
