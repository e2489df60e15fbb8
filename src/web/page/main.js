// The frame of the page: the connection, the totals, and which view is shown. Only that one is drawn.

import { follow, useToken } from "./api.js";
import { byId, element, reconcile, say, set } from "./dom.js";
import * as flow from "./flow.js";
import { clock, count } from "./format.js";
import * as jobs from "./jobs.js";
import * as mesh from "./mesh.js";
import * as passes from "./passes.js";

/** A view may have `load()`, for what it asks for itself, and `draw(state, moved)`. */
const VIEWS = new Map(Object.entries({ mesh, flow, jobs, passes }));
const TOTALS = ["enqueued", "started", "done", "stolen", "failed", "shed"];

let view, state, heard;
let missed = 0;

function draw(moved) {
  if (!state || document.hidden) return;
  const scope = state.demo
    ? `Job totals cover all regions. Membership is shown as seen by ${state.observer}.`
    : `Job and steal totals cover ${state.observer} since it started. Other members are shown as seen by that node.`;
  say("scope", state.observer ? scope : "The nodes are starting.");
  const tile = (name) =>
    element("div", { className: "card" }, element("dt", {}, name), element("dd", {}, element("b"), element("small")));
  reconcile(byId("totals"), TOTALS, String, tile, (tile, name) => {
    set(tile.querySelector("b"), { textContent: count(state.demo?.totals[name] ?? state.totals[name]) });
    set(tile.querySelector("small"), { textContent: `${count(state.flow.all?.[name])} /s` });
  });
  view.draw?.(state, moved);
}

function route() {
  const token = location.hash.match(/^#token=(.+)/)?.[1];
  if (token) {
    useToken(token);
    history.replaceState(null, "", location.pathname);
  }
  view = VIEWS.get(location.hash.slice(1)) ?? mesh;
  for (const [name, other] of VIEWS) {
    byId(`view-${name}`).hidden = other !== view;
    document.querySelector(`nav a[href="#${name}"]`).ariaCurrent = other === view ? "page" : null;
  }
  if (state) view.load?.();
  draw();
}

/** Points of the flow that went by unseen. */
function catchUp() {
  if (state && view === flow && !document.hidden) flow.load();
}

function onState(newest, event) {
  const isFirst = !state;
  [state, heard] = [newest, Date.now()];
  missed += event.missed ?? 0;
  document.body.classList.toggle("cut-off", false);
  say("connection", missed ? `Live; ${count(missed)} updates skipped` : "Live");
  if (isFirst) view.load?.();
  else if (event.state) catchUp();
  draw(event.moved);
  if (isFirst) requestAnimationFrame(() => performance.mark("drawn"));
}

function onCut({ message, needsToken }) {
  document.body.classList.add("cut-off");
  const since = heard ? `Disconnected since ${clock(heard)}` : "Not connected";
  say("connection", `${since}: ${message}.${needsToken ? "" : " Reconnecting."}`);
}

byId("sign-in").onsubmit = (event) => {
  event.preventDefault();
  useToken(event.target.elements.token.value.trim());
  event.target.reset();
};
addEventListener("hashchange", route);
addEventListener("resize", () => draw());
document.addEventListener("visibilitychange", catchUp);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => draw());
route();
follow(onState, onCut);
