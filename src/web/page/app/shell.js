// The frame of the page: the navigation, the state of the connection, and the choice of the view.

import { ActorsView } from "./actors.js";
import { connection, isStoreDown, node } from "./client.js";
import { closeDialog, dialog } from "./dialog.js";
import { keepFocusAcrossRenders } from "./focus.js";
import { HistoryView } from "./history.js";
import { JobsView } from "./jobs.js";
import { LimitsView } from "./limits.js";
import { NodesView } from "./nodes.js";
import { OverviewView } from "./overview.js";
import { Card, loaded } from "./parts.js";
import { Fragment, h, render, useEffect, useErrorBoundary, useLayoutEffect, useRef } from "./preact.js";
import { useResource } from "./resource.js";
import { href, route } from "./route.js";
import { SchedulesView } from "./schedules.js";
import { Account, TokenForm, session } from "./session.js";
import { Shared } from "./shared.js";
import { SingletonsView } from "./singletons.js";
import { capital, sentence, shortId, timeOfDay } from "./text.js";

/** @import { ComponentChildren, ComponentType } from "preact" */
/** @import { Session } from "./model.js" */
/** @import { Route } from "./route.js" */
/** @typedef {(name: string | undefined) => void} ShowLive */

/** @type {Map<string, ComponentType<{ route: Route }>>} */
const VIEWS = new Map(Object.entries({
  overview: OverviewView, jobs: JobsView, actors: ActorsView, singletons: SingletonsView,
  history: HistoryView, limits: LimitsView, schedules: SchedulesView, nodes: NodesView,
}));
/** The views of the serving node's event stream, which main.js draws. */
const LIVE_VIEWS = ["mesh", "flow", "passes"];
const SESSION_EVERY_MS = 30_000;

/** @param {string} view */
const label = (view) => (view === "flow" ? "Throughput" : capital(view));

/** Why the event stream is interrupted, and when its last event arrived. */
export const streamCut = new Shared(/** @type {{ reason: string, heardMs?: number } | null} */ (null));

/** A hook that returns the name of the view to show. The default depends on the session. */
function useView() {
  const [{ view }, current] = [route.use(), session.use()];
  if (view === "dead") return "jobs";
  if (VIEWS.has(view) || LIVE_VIEWS.includes(view)) return view;
  return current && (current.demo ? "mesh" : "overview");
}

function Connection() {
  const [{ state, reason }, cut] = [connection.use(), streamCut.use()];
  const isLocked = state === "token" || state === "login";
  const isCut = !isLocked && (state === "lost" || cut !== null);
  useLayoutEffect(() => void document.body.classList.toggle("cut-off", isCut), [isCut]);
  const isStale = isStoreDown.use();
  useLayoutEffect(() => void document.body.classList.toggle("store-down", isStale), [isStale]);
  const heardMs = cut?.heardMs ?? node.heardMs;
  const text = isLocked ? `Not connected: ${reason}.`
    : isCut ? `${heardMs ? `Disconnected since ${timeOfDay(heardMs)}` : "Not connected"}: ${cut?.reason ?? reason}. Reconnecting.`
    : isStale ? "Store unavailable" : state === "live" ? "Live" : "Connecting…";
  return h("p", { id: "connection", role: "status", class: isCut || isStale ? "red" : state === "live" ? "green" : "muted" }, text);
}

function Header() {
  const current = useView();
  /** @param {string} name */
  const link = (name) => h("a", { key: name, href: href(name), "aria-current": name === current ? "page" : undefined }, label(name));
  return h(Fragment, null,
    h("h1", null, h("img", { src: "icon.svg", alt: "" }), "meshwork"),
    h("nav", { "aria-label": "Views" }, h("div", null, [...VIEWS.keys()].map(link)), h("div", null, LIVE_VIEWS.map(link))),
    h(Account, null),
    h(Connection, null));
}

/** @param {{ children?: ComponentChildren }} props */
function Boundary({ children }) {
  const [error] = useErrorBoundary((thrown) => console.error(thrown));
  return error ? h("p", { class: "callout red", role: "alert" }, `This view failed: ${error}. Reload the page.`) : children;
}

/** @param {{ showLive: ShowLive }} props */
function SignedIn({ showLive }) {
  const resource = /** @type {import("./resource.js").Resource<Session>} */ (useResource("session", SESSION_EVERY_MS));
  const [name, current] = [useView(), route.use()];
  const live = resource.data && LIVE_VIEWS.find((it) => it === name);

  useLayoutEffect(() => {
    session.set(resource.data);
    document.body.classList.toggle("read-only", resource.data?.role === "viewer");
    return () => session.set(undefined);
  }, [resource.data]);
  useLayoutEffect(() => {
    showLive(live);
    return () => showLive(undefined);
  }, [live]);
  useEffect(() => {
    const item = name === "actors" ? current.id : `Job ${shortId(current.id)}`;
    document.title = [current.id ? item : name && label(name), "meshwork"].filter(Boolean).join(" · ");
  }, [name, current.id]);

  // A new view starts at its top, and so does the next Tab.
  const place = name && `${name}/${current.id}`;
  const lastPlace = useRef(place);
  useLayoutEffect(() => {
    const hasMoved = place && lastPlace.current && place !== lastPlace.current;
    lastPlace.current = place;
    if (!hasMoved) return;
    scrollTo(0, 0);
    document.querySelector("main")?.focus({ preventScroll: true });
  }, [place]);

  const View = VIEWS.get(name ?? "");
  if (!resource.data) return loaded(resource, () => null);
  return View && h(Boundary, { key: name }, h(View, { route: current }));
}

/** @param {{ showLive: ShowLive }} props */
function Main({ showLive }) {
  const { state, reason = "" } = connection.use();
  useEffect(() => void (["token", "login"].includes(state) && closeDialog()), [state]);
  if (state === "token") return h(Card, { id: "locked", title: "Sign in" }, h("p", null, sentence(reason)), h(TokenForm, null));
  if (state === "login") {
    return h(Card, { id: "locked", title: "Sign in" },
      h("p", null, "Sign in to the application that serves this page, and then reload it."),
      h("div", { class: "buttons" }, h("button", { class: "primary", onClick: () => location.reload() }, "Reload")));
  }
  return h(SignedIn, { showLive });
}

/**
 * Renders the page.
 * @param {ShowLive} showLive Called with the name of the live view to draw, or with nothing to stop drawing.
 */
export function start(showLive) {
  keepFocusAcrossRenders();
  addEventListener("hashchange", closeDialog);
  const roots = { header: h(Header, null), app: h(Main, { showLive }), dialogs: h(() => dialog.use(), null) };
  for (const [id, root] of Object.entries(roots)) render(root, /** @type {HTMLElement} */ (document.getElementById(id)));
}
