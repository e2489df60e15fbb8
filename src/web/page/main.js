// The live views: their stream, the totals, and which view is shown. Only that one is drawn.

import { follow } from "./api.js";
import { start, streamCut } from "./app/shell.js";
import { byId, element, reconcile, say, set } from "./dom.js";
import * as flow from "./flow.js";
import { count } from "./format.js";
import * as mesh from "./mesh.js";
import * as passes from "./passes.js";

/** A view may have `load()`, for what it asks for itself, and `draw(state, moved)`. */
const VIEWS = new Map(Object.entries({ mesh, flow, passes }));
const TOTALS = ["enqueued", "started", "done", "stolen", "failed", "shed"];

let view, state, heard, following;
let missed = 0;

function draw(moved) {
  if (!state || document.hidden) return;
  const scope = state.demo
    ? `Job totals cover all regions. Membership is shown as seen by ${state.observer}.`
    : `Node ${state.observer} only, since it started. Other members are shown as seen by that node. The Overview covers the whole mesh.`;
  document.body.classList.toggle("demo", Boolean(state.demo));
  byId("figures").hidden = view === passes;
  say("scope", (state.observer ? scope : "The nodes are starting.") + (missed ? ` ${count(missed)} updates skipped.` : ""));
  const tile = (name) =>
    element("div", { className: "card" }, element("dt", {}, name, element("span", { className: "of-node" }, " here")), element("dd", {}, element("b"), element("small")));
  reconcile(byId("totals"), TOTALS, String, tile, (tile, name) => {
    set(tile.querySelector("b"), { textContent: count(state.demo?.totals[name] ?? state.totals[name]) });
    set(tile.querySelector("small"), { textContent: `${count(state.flow.all?.[name])} /s` });
  });
  view.draw?.(state, moved);
}

/** The stream is open only while a live view can be seen. */
function watch() {
  following?.abort();
  following = state = undefined;
  streamCut.set(null);
  if (view && !document.hidden) follow(onState, onCut, (following = new AbortController()).signal);
}

function show(shown) {
  view = VIEWS.get(shown);
  byId("live").hidden = !view;
  for (const [name, other] of VIEWS) byId(`view-${name}`).hidden = other !== view;
  watch();
}

/** Points of the flow that went by unseen. */
function catchUp() {
  if (state && view === flow && !document.hidden) flow.load();
}

function onState(newest, event) {
  const isFirst = !state;
  [state, heard] = [newest, Date.now()];
  missed += event.missed ?? 0;
  if (streamCut.value) streamCut.set(null);
  if (isFirst) view.load?.();
  else if (event.state) catchUp();
  draw(event.moved);
  if (isFirst) requestAnimationFrame(() => performance.mark("drawn"));
}

function onCut({ message }) {
  streamCut.set({ reason: message, heardMs: state && heard });
}

addEventListener("resize", () => draw());
document.addEventListener("visibilitychange", watch);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => draw());
start(show);
