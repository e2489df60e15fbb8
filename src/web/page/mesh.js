// The view of the mesh: its picture, the same as tables, and the buttons of the demo.

import { post } from "./api.js";
import { byId, notice, reconcile, set, table } from "./dom.js";
import { clock, count, duration, percent } from "./format.js";
import * as map from "./map.js";
import * as ring from "./ring.js";

/** Tables are for reading, and take longer to lay out than a frame lasts. */
const TABLES_EVERY_MS = 900;

function control(action, of) {
  post(`demo/${action}/${encodeURIComponent(of)}`).then(({ done }) => notice(done), ({ message }) => notice(message));
}

const MEMBER = [
  { title: "Member", text: (it) => it.name },
  { title: "State", text: (it) => it.state, style: (it) => `state ${it.state}` },
  { title: "Slots in use", number: true, text: ({ load }) => (load ? `${Math.min(load.running, load.slots)} of ${load.slots}` : "–") },
  { title: "Local queue", number: true, text: (it) => count(it.load?.queued) },
  { title: "Round trip", number: true, text: (it) => duration(it.round_trip_ms) },
  { title: "Key share", number: true, text: (it) => percent(it.share) },
];

/** `of(member)` gives the label, the action, and the life in which a node takes it. */
const button = (title, of) => ({
  title,
  text: (it) => of(it)[0],
  button(it) {
    const [label, action, life] = of(it);
    return { ariaLabel: `${label}: ${it.name}`, ariaDisabled: String(it.life !== life), onclick: () => control(action, it.name) };
  },
});
const BUTTONS = [
  button("Work", () => ["Add burst", "burst", "up"]),
  button("Process", ({ life }) => (life === "up" ? ["Kill", "kill", "up"] : ["Restart", "revive", "down"])),
];

const showSteals = table("steals", (it) => `${it.victim}\n${it.thief}`, [
  { title: "Stolen from", text: (it) => it.victim },
  { title: "Stolen by", text: (it) => it.thief },
  { title: "Jobs", number: true, text: (it) => count(it.jobs) },
]);
const showLog = table("log", JSON.stringify, [
  { title: "Time", text: (it) => clock(it.at_ms) },
  { title: "Member", text: (it) => it.node },
  { title: "Change", text: (it) => it.change, style: (it) => ({ suspected: "yellow", died: "red", isolated: "red" })[it.change] },
]);
let showMembers, hasButtons;
let tablesAt = 0;

function membersOf({ members, demo, ring }) {
  const shares = new Map(ring?.members.map((name, nth) => [name, ring.shares[nth]]));
  return Object.keys(demo?.nodes ?? members).sort().map((name) => {
    const life = demo?.nodes[name].life;
    return { name, life, share: shares.get(name), state: life === "down" ? "dead" : "joining", ...members[name] };
  });
}

function stealsOf({ stolen }) {
  const of = ([victim, thieves]) => Object.entries(thieves).map(([thief, jobs]) => ({ victim, thief, jobs }));
  return Object.entries(stolen).flatMap(of).sort((a, b) => b.jobs - a.jobs);
}

export function draw(state, moved) {
  const { demo } = state;
  const [members, steals] = [membersOf(state), stealsOf(state)];
  if (hasButtons !== Boolean(demo)) {
    hasButtons = Boolean(demo);
    byId("demo").hidden = !demo;
    showMembers = table("members", (it) => it.name, demo ? [...MEMBER, ...BUTTONS] : MEMBER);
  }
  map.draw(members, steals, demo, moved);
  ring.draw(state.ring, !moved);
  for (const name of ["stealing", "latency"]) set(byId(name), { ariaChecked: String(Boolean(demo?.[name])) });
  if (moved && members.length > 12 && performance.now() - tablesAt < TABLES_EVERY_MS) return;
  tablesAt = performance.now();
  reconcile(byId("burst-on"), members.filter(({ life }) => life === "up"), (it) => it.name, (it) => new Option(it.name));
  showMembers(members, "No members yet.");
  showLog(state.log, "No membership changes yet.");
  if (byId("steals").parentElement.open) showSteals(steals, "No jobs have been stolen yet.");
}

byId("burst").onclick = () => control("burst", byId("burst-on").value);
for (const name of ["stealing", "latency"]) {
  byId(name).onclick = () => control(name, byId(name).ariaChecked === "true" ? "off" : "on");
}
