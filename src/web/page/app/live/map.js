// The picture of the mesh. Nodes and links are drawn when the state changes; a frame copies that, and adds what moves.

import { Fragment, h, useLayoutEffect } from "../preact.js";
import { whole } from "../text.js";
import { pointerOf, surface, useCanvas } from "./canvas.js";

/** @import { Spot, Surface } from "./canvas.js" */
/** @import { Demo, Load, Member, Movement, Steal } from "./state.js" */
/** @typedef {Member & Spot & { radius: number }} Placed */
/** @typedef {Spot & { number: number, reach: number, name: string | false }} Region */
/** @typedef {{ regions: Region[], placed: Placed[] }} Layout */
/** @typedef {{ from: Spot, to: Spot, at: number, bend: number }} Flight `at` is the time of departure. */

const TURN = 2 * Math.PI;
/** Time between two events, over which what moved is spread. */
const EVENT_MS = 250;
const PULSE_MS = 350;
const FLIGHT_MS = 800;
/** Dots of one steal, and of one event; the numbers on the links have all jobs. */
const DOTS_MAX = { steal: 14, event: 250 };
/** Nodes up to which each has its name, and links that have their number. */
const NAMED_MAX = 12;
const LINKS_MAX = 10;

const LEGEND = {
  "state alive": "alive (fill shows load)", "state suspect": "suspected", "state dead": "dead or left",
  "line blue": "gossip", "dot orange": "stolen jobs",
};

const still = document.createElement("canvas");
const calm = matchMedia("(prefers-reduced-motion: reduce)");

/** @type {Surface} */
let screen;
/** @type {Map<string, Placed>} */
let nodes = new Map();
let [pulses, dots] = /** @type {Flight[][]} */ ([[], []]);
let [isMoving, lastFrame] = [false, 0];

/**
 * Milliseconds between the last frames of the animation.
 * @type {number[]}
 */
export const frameTimes = [];

/** @type {(from: Spot, to: Spot, share: number) => Spot} */
const between = (from, to, share) => ({ x: from.x + share * (to.x - from.x), y: from.y + share * (to.y - from.y) });

/** @type {<End>(ends: End[]) => End[][]} */
const pairs = (ends) => ends.flatMap((from, nth) => ends.slice(nth + 1).map((to) => [from, to]));

/**
 * @param {Spot} centre
 * @param {number[]} reach The two radii of the ellipse.
 * @param {Member[]} members
 * @param {number} radius
 */
function around(centre, [wide, high], members, radius) {
  return members.map((member, nth) => {
    const [angle, out] = [(TURN * nth) / members.length, members.length > 1 ? 1 : 0];
    return { ...member, radius, x: centre.x - out * wide * Math.cos(angle), y: centre.y - out * high * Math.sin(angle) };
  });
}

/**
 * @param {Member[]} members
 * @param {Surface} surface
 * @returns {Layout}
 */
function inACircle(members, { width, height }) {
  const high = Math.min(width, height) / 2 - 4;
  const radius = Math.max(0.1, Math.min(1.6, (2.6 * high) / members.length));
  const reach = [Math.min(width / 2 - 3, 1.8 * high), high];
  return { regions: [], placed: around({ x: width / 2, y: height / 2 - 0.8 }, reach, members, radius) };
}

/**
 * @param {Member[]} members
 * @param {Demo} demo
 * @param {Surface} surface
 * @returns {Layout}
 */
function inRegions(members, demo, { width, height }) {
  const isCrowded = members.length > demo.regions.length;
  const reach = Math.min(isCrowded ? 3 : 1.9, width / (isCrowded ? 10 : 16));
  const side = Math.max(reach + 1, width / 11);
  const all = demo.places.map(([x, y], number) => ({
    number,
    reach,
    name: isCrowded && demo.regions[number],
    members: members.filter(({ name }) => demo.nodes[name]?.region === number),
    x: side + x * (width - 2 * side),
    y: reach + 1 + y * (height - 2 * reach - 3.6),
  }));
  const radius = isCrowded ? Math.min(0.8, (2.6 * reach) / all[0].members.length) : reach;
  const regions = all.filter((region) => region.members.length > 0);
  return { regions, placed: regions.flatMap((it) => around(it, [reach, reach], it.members, radius)) };
}

/**
 * A node is half full when all slots are in use. The rest is the deque, on a logarithmic scale.
 * @param {Load | undefined} load
 */
function fill(load) {
  if (!load?.slots) return 0;
  const { running, slots, queued } = load;
  return 0.5 * Math.min(1, running / slots) + 0.5 * Math.min(1, Math.log10(1 + queued / slots) / 2.5);
}

/**
 * @param {Surface} surface
 * @param {Placed} node
 */
function drawNode({ pen, colours, line }, { x, y, radius, state, load }) {
  const colour = { alive: colours.green, suspect: colours.yellow }[state] ?? colours.grey;
  const shape = new Path2D();
  /** @param {number} first */
  const corners = (first) => [0, 1, 2, 3].map((nth) => TURN * (first + nth / 4))
    .map((angle) => ({ x: x + 1.1 * radius * Math.cos(angle), y: y + 1.1 * radius * Math.sin(angle) }));
  if (state === "alive") shape.arc(x, y, radius, 0, TURN);
  else for (const corner of corners(state === "suspect" ? 0 : 1 / 8)) shape.lineTo(corner.x, corner.y);
  shape.closePath();
  pen.fillStyle = colours.card;
  pen.fill(shape);
  pen.save();
  pen.clip(shape);
  Object.assign(pen, { fillStyle: colour, globalAlpha: 0.55 });
  pen.fillRect(x - 2 * radius, y + radius - 2 * radius * fill(load), 4 * radius, 3 * radius);
  pen.restore();
  Object.assign(pen, { strokeStyle: colour, lineWidth: Math.min(0.15, radius / 5) }).stroke(shape);
  if (colour === colours.grey) {
    const [a, b, c, d] = corners(1 / 8);
    for (const diagonal of [[a, c], [b, d]]) line(diagonal, colour, pen.lineWidth);
  }
}

/** @param {Member} member */
function caption({ state, load }) {
  if (state !== "alive" || !load) return state;
  return load.queued > 0 ? `${whole(load.queued)} in local queue` : load.running > 0 ? "busy" : "idle";
}

/**
 * @param {HTMLCanvasElement} canvas
 * @param {Member[]} members
 * @param {Steal[]} steals
 * @param {Demo | undefined} demo
 */
function drawStill(canvas, members, steals, demo) {
  const sheet = surface(still, canvas);
  const { colours, line, text, pen } = sheet;
  const { regions, placed } = demo ? inRegions(members, demo, sheet) : inACircle(members, sheet);
  nodes = new Map(placed.map((node) => [node.name, node]));
  const isNamed = placed.length <= (demo ? demo.regions.length : NAMED_MAX);
  const links = steals.slice(0, LINKS_MAX).flatMap(({ victim, thief, jobs }) => way(victim, thief).map((it) => ({ ...it, jobs })));

  for (const pair of demo ? pairs(regions) : pairs(isNamed ? placed : [])) line(pair, colours.edge, 0.08);
  pen.globalAlpha = 0.35;
  for (const { from, to, jobs } of links) line([from, to], colours.orange, 0.08 + (0.25 * jobs) / links[0].jobs);
  pen.globalAlpha = 1;
  if (demo?.latency && sheet.width > 30) {
    for (const [from, to] of pairs(regions)) {
      const { x, y } = between(from, to, 0.5);
      text(`${2 * demo.one_way_ms[from.number][to.number]} ms`, x, y, colours.muted);
    }
  }
  // On a phone, the numbers would cover the names of the nodes.
  for (const { from, to, jobs } of sheet.width > 30 ? links : []) {
    const { x, y } = between(from, to, 0.76);
    text(whole(jobs), x, y, colours.orange);
  }
  for (const node of placed) drawNode(sheet, node);
  for (const node of isNamed ? placed : []) {
    text(node.name.slice(0, 24), node.x, node.y + node.radius + 0.8, colours.text);
    text(caption(node), node.x, node.y + node.radius + 1.8, colours.muted);
  }
  for (const { name, x, y, reach } of regions) if (name) text(name, x, y + reach + 1.6, colours.text);
}

/**
 * Returns the line from the rim of one node to that of another, or no line if either is not drawn.
 * @param {string} fromName
 * @param {string} toName
 */
function way(fromName, toName) {
  const [from, to] = [nodes.get(fromName), nodes.get(toName)];
  if (!from || !to || from === to) return [];
  const rim = Math.min(0.5, from.radius / Math.hypot(to.x - from.x, to.y - from.y));
  return [{ from: between(from, to, rim), to: between(to, from, rim) }];
}

/** @param {Movement} moved */
function launch({ gossip, steals }) {
  const now = performance.now();
  /** @type {(from: string, to: string) => Flight[]} */
  const leaving = (from, to) => way(from, to).map((it) => ({ ...it, at: now + Math.random() * EVENT_MS, bend: Math.random() - 0.5 }));
  const each = Math.min(DOTS_MAX.steal, Math.ceil(DOTS_MAX.event / steals.length));
  const flights = steals.flatMap(([from, to, jobs]) => Array.from({ length: Math.min(jobs, each) }, () => leaving(from, to)).flat());
  /** @type {(lastsMs: number) => (flight: Flight) => boolean} */
  const going = (lastsMs) => (it) => now < it.at + lastsMs;
  pulses = pulses.concat(gossip.flatMap(([from, to]) => leaving(from, to))).filter(going(PULSE_MS));
  dots = dots.concat(flights.slice(0, DOTS_MAX.event)).filter(going(FLIGHT_MS));
}

/**
 * Returns whether anything is still on its way.
 * @param {number} now
 */
function paint(now) {
  const { pen, width, height, colours, line } = screen;
  pen.drawImage(still, 0, 0, width, height);
  const [thick, size] = nodes.size > NAMED_MAX ? [0.065, 0.22] : [0.18, 0.42];
  for (const { from, to, at } of pulses) {
    const share = (now - at) / PULSE_MS;
    if (share > 0 && share < 1) line([between(from, to, share ** 1.6), between(from, to, share)], colours.blue, thick);
  }
  pen.fillStyle = colours.orange;
  for (const { from, to, at, bend } of dots) {
    const share = (now - at) / FLIGHT_MS;
    const { x, y } = between(from, to, share);
    if (share > 0 && share < 1) pen.fillRect(x - size / 2, y - size / 2 + 5 * bend * share * (1 - share), size, size);
  }
  return pulses.some(({ at }) => now < at + PULSE_MS) || dots.some(({ at }) => now < at + FLIGHT_MS);
}

/** @param {number} now */
function frame(now) {
  if (lastFrame && frameTimes.push(now - lastFrame) > 600) frameTimes.shift();
  isMoving = paint(now);
  lastFrame = isMoving ? now : 0;
  if (isMoving) requestAnimationFrame(frame);
}

/** @param {PointerEvent & { currentTarget: HTMLCanvasElement }} event */
function onPointerMove(event) {
  const { x, y } = pointerOf(event);
  const node = [...nodes.values()].find((it) => Math.hypot(it.x - x, it.y - y) < it.radius);
  event.currentTarget.title = node ? `${node.name}: ${caption(node)}` : "";
}

/** @param {{ members: Member[], steals: Steal[], demo?: Demo, moved?: Movement }} props `steals` has the greatest first. */
export function MeshMap({ members, steals, demo, moved }) {
  const ref = useCanvas((canvas) => {
    drawStill(canvas, members, steals, demo);
    screen = surface(canvas);
    paint(performance.now());
  }, [members, steals, demo]);
  useLayoutEffect(() => {
    if (!moved || calm.matches) return;
    launch(moved);
    if (!isMoving) requestAnimationFrame(frame);
    isMoving = true;
  }, [moved]);
  const alive = members.filter(({ state }) => state === "alive").length;
  const label = `The mesh: ${alive} of ${members.length} members are alive; the Members table lists them`;
  return h(Fragment, null,
    h("canvas", { id: "map", ref, role: "img", "aria-label": label, onPointerMove }),
    h("ul", { class: "legend" }, Object.entries(LEGEND).map(([mark, meaning]) => h("li", { class: mark }, meaning))));
}
