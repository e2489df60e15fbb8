// The view of durable actors: their types, and a list by type, tenant and key.

import { ActorView, condition, messageCount } from "./actor.js";
import { Card, loaded, time } from "./parts.js";
import { Fragment, h } from "./preact.js";
import { useResource } from "./resource.js";
import { actorHref, href, withQuery } from "./route.js";
import { table } from "./table.js";
import { bytes, gist, plural, whole } from "./text.js";

/** @import { ActorPage, ActorSummary, ActorTypes } from "./model.js" */
/** @import { Resource } from "./resource.js" */
/** @typedef {{ name: string, tenant: string, prefix: string }} Query */

const PAGE = 50;
/** The node rations searches, so they are repeated less often than the overview. */
const EVERY_MS = 5000;
const TYPES_EVERY_MS = 60_000;

/** @param {ActorSummary} actor */
function nextTimer({ live_timers: [next, ...rest] }) {
  return next && h("span", null, `${next.name} `, h("small", null, time(next.due_ms), rest.length > 0 && `, +${whole(rest.length)}`));
}

/** @type {import("./table.js").Column<ActorSummary>[]} */
const COLUMNS = [
  { title: "Actor", class: "name", cell: (it) => [h("a", { href: actorHref(`${it.name}/${it.key}`, it.tenant) }, `${it.name}/${it.key}`), condition(it)] },
  { title: "Tenant", cell: (it) => h("span", null, it.tenant) },
  { title: "State", class: "number", cell: (it) => (it.version === "0" ? "none" : bytes(it.bytes)) },
  { title: "Messages", class: "number", cell: (it) => h("span", { class: it.messages ? "" : "muted" }, messageCount(it)) },
  { title: "Next timer", class: "double", cell: nextTimer },
  { title: "Next message", class: "wide", cell: ({ first_message: it }) => it && h("span", { class: "error" }, it.handler, it.error && [": ", h("span", { class: "red" }, gist(it.error))]) },
];

/** @param {{ query: Query }} props */
function Types({ query }) {
  const resource = /** @type {Resource<ActorTypes>} */ (useResource(withQuery("actor-types", { tenant: query.tenant }), TYPES_EVERY_MS));
  /** @type {(name: string, count?: string) => import("preact").ComponentChildren} */
  const tab = (name, count) => h("a", { key: name, href: href("actors", { ...query, name }), "aria-current": name === query.name ? "page" : undefined },
    name || "All types", count && h("small", null, count));
  return loaded(resource, ({ types, cut_short }) => h(Fragment, null,
    h("nav", { id: "actor-types", class: "tabs", "aria-label": "Types" }, tab(""), types.map((it) => tab(it.name, whole(it.actors) + (it.exact ? "" : "+")))),
    cut_short && h("p", { class: "muted" }, "The search for types was cut short. If one is missing, enter its name or a tenant.")));
}

/** @param {{ query: Query }} props */
function QueryForm({ query }) {
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  function onSubmit(event) {
    event.preventDefault();
    location.hash = href("actors", /** @type {Query} */ (Object.fromEntries(new FormData(event.currentTarget))));
  }
  // The key resets an input when its part of the URL changes. A refresh does not undo typing.
  /** @type {(name: keyof Query, label: string) => import("preact").ComponentChildren} */
  const field = (name, label) => h("label", null, label, h("input", { key: query[name], name, defaultValue: query[name], autocomplete: "off", autocapitalize: "off" }));
  return h("form", { id: "actor-query", onSubmit }, field("name", "Type"), field("tenant", "Tenant"), field("prefix", "Key starts with"), h("button", null, "Find"));
}

/** @param {{ query: Query, cursor?: string }} props */
function List({ query, cursor }) {
  const resource = /** @type {Resource<ActorPage>} */ (useResource(withQuery("actors", { ...query, cursor, limit: PAGE }), EVERY_MS));
  const none = cursor ? "No further actors." : Object.values(query).some(Boolean) ? "No actor matches." : "No durable actor has a state or a waiting message.";
  return loaded(resource, ({ actors, next }) => {
    const isCutShort = next !== null && actors.length < PAGE;
    return h(Fragment, null,
      table({ label: "Actors", columns: COLUMNS, rows: actors, key: (it) => `${it.tenant} ${it.name}/${it.key}`, empty: next === null && none }),
      (next || cursor) && h("div", { class: isCutShort ? "callout yellow more" : "more" },
        isCutShort && h("p", null, `This page was cut short after ${plural(actors.length, "actor")}. A type and a tenant narrow the search.`),
        cursor && h("a", { href: href("actors", query) }, "First page"),
        next && h("a", { id: "next-page", href: href("actors", { ...query, cursor: next }) }, isCutShort ? "Search further" : "Next page")));
  });
}

/** @param {{ route: import("./route.js").Route }} props */
export function ActorsView({ route: { id, params: { name = "", tenant = "", prefix = "", cursor } } }) {
  if (id) return h(ActorView, { address: id, tenant: tenant || "default" });
  const query = { name, tenant, prefix };
  return h(Card, { id: "actor-list", title: "Actors" }, h(Types, { query }), h(QueryForm, { query }), h(List, { query, cursor }));
}
