// The entry point and the frame of the page: the navigation, the state of the connection, and the choice of the view.

import { ActorsView } from "./actors.js";
import { connection, isStoreDown, node } from "./client.js";
import { closeDialog, dialog } from "./dialog.js";
import { keepFocusAcrossRenders } from "./focus.js";
import { HistoryView } from "./history.js";
import { JobsView } from "./jobs.js";
import { LimitsView } from "./limits.js";
import { streamCut } from "./live/feed.js";
import { MeshView } from "./live/mesh.js";
import { PassesView } from "./live/passes.js";
import { ThroughputView } from "./live/throughput.js";
import { NodesView } from "./nodes.js";
import { OverviewView } from "./overview.js";
import { Card, loaded } from "./parts.js";
import { Fragment, h, render, useEffect, useErrorBoundary, useLayoutEffect, useRef } from "./preact.js";
import { useResource } from "./resource.js";
import { href, route } from "./route.js";
import { SchedulesView } from "./schedules.js";
import { Account, TokenForm, session } from "./session.js";
import { SingletonsView } from "./singletons.js";
import { capital, sentence, shortId, timeOfDay } from "./text.js";

/** @import { ComponentChildren, ComponentType } from "preact" */
/** @import { Session } from "./model.js" */
/** @import { Route } from "./route.js" */

const STORE_VIEWS = {
  overview: OverviewView, jobs: JobsView, actors: ActorsView, singletons: SingletonsView,
  history: HistoryView, limits: LimitsView, schedules: SchedulesView, nodes: NodesView,
};
/** The views of the serving node's event stream. */
const LIVE_VIEWS = { mesh: MeshView, flow: ThroughputView, passes: PassesView };
/** @type {Map<string, ComponentType<{ route: Route }>>} */
const VIEWS = new Map(Object.entries({ ...STORE_VIEWS, ...LIVE_VIEWS }));
const SESSION_EVERY_MS = 30_000;

/** @param {string} view */
const label = (view) => (view === "flow" ? "Throughput" : capital(view));

/** A hook that returns the name of the view to show. The default depends on the session. */
function useView() {
  const [{ view }, current] = [route.use(), session.use()];
  if (["dead", "find", "changed"].includes(view)) return "jobs";
  if (VIEWS.has(view)) return view;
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
    h("nav", { "aria-label": "Views" }, [STORE_VIEWS, LIVE_VIEWS].map((views) => h("div", null, Object.keys(views).map(link)))),
    h(Account, null),
    h(Connection, null));
}

/** @param {{ children?: ComponentChildren }} props */
function Boundary({ children }) {
  const [error] = useErrorBoundary((thrown) => console.error(thrown));
  return error ? h("p", { class: "callout red", role: "alert" }, `This view failed: ${error}. Reload the page.`) : children;
}

function SignedIn() {
  const resource = /** @type {import("./resource.js").Resource<Session>} */ (useResource("session", SESSION_EVERY_MS));
  const [name, current] = [useView(), route.use()];

  useLayoutEffect(() => {
    session.set(resource.data);
    return () => session.set(undefined);
  }, [resource.data]);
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

function Main() {
  const { state, reason = "" } = connection.use();
  useEffect(() => void (["token", "login"].includes(state) && closeDialog()), [state]);
  if (state === "token") return h(Card, { id: "locked", title: "Sign in" }, h("p", null, sentence(reason)), h(TokenForm, null));
  if (state === "login") {
    return h(Card, { id: "locked", title: "Sign in" },
      h("p", null, "Sign in to the application that serves this page, and then reload it."),
      h("div", { class: "buttons" }, h("button", { class: "primary", onClick: () => location.reload() }, "Reload")));
  }
  return h(SignedIn, null);
}

keepFocusAcrossRenders();
addEventListener("hashchange", closeDialog);
const roots = { header: h(Header, null), app: h(Main, null), dialogs: h(() => dialog.use(), null) };
for (const [id, root] of Object.entries(roots)) render(root, /** @type {HTMLElement} */ (document.getElementById(id)));
