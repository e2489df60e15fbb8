// The view of the flow: the last ten minutes of one series, and the last second of each.

import { get } from "./api.js";
import { href, replace, route } from "./app/route.js";
import { chart } from "./chart.js";
import { byId, notice, reconcile, set, table } from "./dom.js";
import { count, duration } from "./format.js";

const POINTS_MAX = 600;
const RATES = { enqueued: "blue", started: "purple", done: "green", stolen: "orange", failed: "red", shed: "yellow" };

const charts = [
  chart(byId("charts"), "Jobs per second", count, Object.entries(RATES).map(([name, colour]) => [name, name, colour])),
  chart(byId("charts"), "Wait time (from due to started)", duration, [["wait_p50_ms", "p50", "blue"], ["wait_p99_ms", "p99", "orange"]]),
  chart(byId("charts"), "Jobs in local run queues", count, [["queued", "waiting", "blue"]]),
  chart(byId("charts"), "Wait for the store", duration, [["store_wait_p50_ms", "p50", "blue"], ["store_wait_p99_ms", "p99", "orange"]]),
];

const alarming = (name) => (it) => (["failed", "shed"].includes(name) && it[name] > 0 ? "red" : "");
const COLUMNS = [
  { title: "Name", text: (it) => it.name + (it.shed > 0 ? " (shedding load)" : ""), style: alarming("shed") },
  ...Object.keys(RATES).map((name) => ({ title: `${name} /s`, number: true, text: (it) => count(it[name]), style: alarming(name) })),
  { title: "local queue", number: true, text: (it) => count(it.queued) },
  { title: "wait p50", number: true, text: (it) => duration(it.wait_p50_ms) },
  { title: "wait p99", number: true, text: (it) => duration(it.wait_p99_ms) },
  { title: "store p99", number: true, text: (it) => duration(it.store_wait_p99_ms) },
];
const [showTenants, showNodes] = ["tenants", "nodes"].map((id) => table(id, (it) => it.name, COLUMNS));

const chosen = () => route.value.params.series || "all";
const seconds = () => (route.value.params.span === "60" ? "60" : "600");
let points = [];
let loadedOf;

function paint() {
  for (const show of charts) show(points.slice(-seconds()));
}

export async function load() {
  const of = (loadedOf = chosen());
  const loaded = await get("dashboard/series", { of }).then(({ points }) => points).catch(({ message }) => notice(`Failed to load the history: ${message}.`));
  if (of === chosen()) points = loaded ?? [];
  paint();
}

export function draw({ flow }) {
  const names = Object.keys(flow).sort();
  reconcile(byId("series"), names, String, (name) => new Option(name.replace(":", " "), name));
  set(byId("series"), { value: chosen() });
  set(byId("span"), { value: seconds() });
  if (loadedOf !== chosen()) load();
  const newest = flow[chosen()];
  if (newest && newest.at_ms !== points.at(-1)?.at_ms) points = [...points, newest].slice(-POINTS_MAX);
  paint();
  const rows = (kind) => names.filter((it) => it.startsWith(kind)).map((it) => ({ ...flow[it], name: it.slice(kind.length) }));
  showTenants(rows("tenant:"), "No tenant has had a job yet.");
  showNodes(rows("node:"), "No node has reported statistics yet.");
}

byId("series").onchange = byId("span").onchange = () => {
  replace(href("flow", { series: byId("series").value, span: byId("span").value }));
  load();
};
