// The Mesh view: a picture of the members and their traffic, and the same as tables.

import { Card } from "../parts.js";
import { Fragment, h, useMemo, useRef } from "../preact.js";
import { useIsOperator } from "../session.js";
import { Shared } from "../shared.js";
import { percent, span, timeOfDay, whole } from "../text.js";
import { DEMO_COLUMNS, DemoControls } from "./demo.js";
import { MeshMap } from "./map.js";
import { STATE_COLUMN, Totals, coloured, liveView, scrollingTable } from "./parts.js";
import { HashRing } from "./ring.js";

/** @import { Column } from "../table.js" */
/** @import { Feed } from "./feed.js" */
/** @import { Change, Member, State, Steal } from "./state.js" */

/** Laying out the tables of a larger mesh takes longer than a frame of the animation, so they skip most events. */
const SMALL_MESH_MAX = 12;
const LARGE_TABLES_EVERY_MS = 900;

/** @type {Record<string, string>} */
const CHANGE_COLOURS = { suspected: "yellow", died: "red", isolated: "red" };

/** @type {Column<Member>[]} */
const MEMBER_COLUMNS = [
  { title: "Member", cell: (it) => it.name },
  STATE_COLUMN,
  { title: "Slots in use", class: "number", cell: ({ load }) => (load ? `${Math.min(load.running, load.slots)} of ${load.slots}` : "–") },
  { title: "Local queue", class: "number", cell: (it) => whole(it.load?.queued) },
  { title: "Round trip", class: "number", cell: (it) => span(it.round_trip_ms) },
  { title: "Key share", class: "number", cell: (it) => percent(it.share) },
];

/** @type {Column<Steal>[]} */
const STEAL_COLUMNS = [
  { title: "Stolen from", cell: (it) => it.victim },
  { title: "Stolen by", cell: (it) => it.thief },
  { title: "Jobs", class: "number", cell: (it) => whole(it.jobs) },
];

/** @type {Column<Change>[]} */
const CHANGE_COLUMNS = [
  { title: "Time", cell: (it) => timeOfDay(it.at_ms) },
  { title: "Member", cell: (it) => it.node },
  { title: "Change", cell: (it) => coloured(CHANGE_COLOURS[it.change], it.change) },
];

const areStealsOpen = new Shared(false);

/**
 * @param {State} state
 * @returns {Member[]}
 */
function membersOf({ members, demo, ring }) {
  const shares = new Map(ring?.members.map((name, nth) => [name, ring.shares[nth]]));
  return Object.keys(demo?.nodes ?? members).sort().map((name) => {
    const life = demo?.nodes[name].life;
    return { name, life, share: shares.get(name), ...(members[name] ?? { state: life === "down" ? "dead" : "joining" }) };
  });
}

/**
 * Returns the total of each link, the greatest first.
 * @param {State} state
 */
const stealsOf = ({ stolen }) => Object.entries(stolen)
  .flatMap(([victim, thieves]) => Object.entries(thieves).map(([thief, jobs]) => ({ victim, thief, jobs })))
  .sort((a, b) => b.jobs - a.jobs);

/** @param {{ members: Member[], steals: Steal[], log: Change[], hasControls: boolean }} props */
function Tables({ members, steals, log, hasControls }) {
  const open = areStealsOpen.use();
  /** @param {Event & { currentTarget: HTMLDetailsElement }} event */
  const onToggle = (event) => areStealsOpen.set(event.currentTarget.open);
  return h(Fragment, null,
    h(Card, { title: "Members" },
      scrollingTable({
        id: "members", label: "Members", columns: hasControls ? [...MEMBER_COLUMNS, ...DEMO_COLUMNS] : MEMBER_COLUMNS,
        rows: members, key: (it) => it.name, empty: "No members yet.",
      }),
      h("details", { open, onToggle }, h("summary", null, "Stolen jobs by node"), open && scrollingTable({
        id: "steals", label: "Steals", columns: STEAL_COLUMNS,
        rows: steals, key: (it) => `${it.victim}\n${it.thief}`, empty: "No jobs have been stolen yet.",
      }))),
    h(Card, { title: "Membership changes" }, scrollingTable({
      id: "log", label: "Membership changes", columns: CHANGE_COLUMNS, isAnnounced: true,
      rows: log, key: (it) => JSON.stringify(it), empty: "No membership changes yet.",
    })));
}

/** @param {Feed} feed */
function Mesh({ state, moved, missed }) {
  const { demo, log, ring } = state;
  const [members, steals] = [membersOf(state), stealsOf(state)];
  const hasControls = useIsOperator() && Boolean(demo);

  const tablesAtMs = useRef(0);
  const [nowMs, isThrottled] = [performance.now(), moved && members.length > SMALL_MESH_MAX];
  if (!isThrottled || nowMs - tablesAtMs.current >= LARGE_TABLES_EVERY_MS) tablesAtMs.current = nowMs;
  // Preact skips an element that is the same object as in the last render.
  const tables = useMemo(() => h(Tables, { members, steals, log, hasControls }), [tablesAtMs.current]);

  return h(Fragment, null,
    h(Totals, { state, missed }),
    h("div", { id: "view-mesh", class: "stack" },
      h(Card, { title: "Mesh", tools: demo && hasControls && h(DemoControls, { demo }) }, h(MeshMap, { members, steals, demo, moved })),
      h(HashRing, { ring }),
      tables));
}

export const MeshView = liveView(Mesh);
