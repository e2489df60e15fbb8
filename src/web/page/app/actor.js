// The page of one durable actor: its state, waiting messages and timers.

import { messageButtons, stateButtons, timerButtons } from "./actor-repair.js";
import { jsonBlock, parseExactly } from "./exact.js";
import { Card, facts, loaded, statusBadge, time } from "./parts.js";
import { Fragment, h } from "./preact.js";
import { REFRESH_MS, useResource } from "./resource.js";
import { actorPath, href, jobHref, withQuery } from "./route.js";
import { useIsOperator } from "./session.js";
import { table } from "./table.js";
import { bytes, exactSpan, gist, whole } from "./text.js";

/** @import { Actor, ActorMailbox, ActorSummary } from "./model.js" */
/** @import { Resource } from "./resource.js" */

/** The node stops counting an actor's messages here. */
const COUNTED_MAX = 1000;

/** @param {ActorSummary} actor */
export const messageCount = ({ messages }) => whole(messages) + (messages >= COUNTED_MAX ? "+" : "");

/** @param {ActorSummary} actor */
function trouble({ version, format, first_message: first }) {
  if (version !== "0" && format === null) {
    return { name: "damaged", colour: "red", remedy: "The stored record cannot be parsed. Replace or delete the state." };
  }
  if (first?.error?.startsWith("the state of `") && first.error.includes("cannot be read")) {
    return { name: "unreadable", colour: "red", remedy: "Messages wait until a node can read the state. Deploy a release that can, or edit or delete the state." };
  }
  if (first?.status === "retrying") {
    return { name: "retrying", colour: "yellow", remedy: "The first message has failed, and the others wait for it. Fix the cause, or cancel that message." };
  }
  return null;
}

/**
 * Returns a badge if the actor makes no progress.
 * @param {ActorSummary} actor
 */
export function condition(actor) {
  const found = trouble(actor);
  return found && h("span", { class: `badge ${found.colour}` }, found.name);
}

/** @param {ActorMailbox} props */
function Messages({ actor, messages }) {
  const isOperator = useIsOperator();
  const all = h("a", { href: href("jobs", { key: `${actor.name}/${actor.key}`, tenant: actor.tenant }) }, "All messages");
  return h(Card, { id: "actor-messages", title: "Waiting messages", tools: all },
    table({
      label: "Waiting messages",
      rows: messages,
      key: (it) => it.id,
      empty: "No stored message is waiting.",
      columns: [
        { title: "Message", class: "name", cell: (it) => [h("a", { href: jobHref(it.id) }, it.handler), it === messages[0] && statusBadge(it)] },
        { title: "Sent", class: "double", cell: (it) => time(it.accepted_ms) },
        { title: "Attempts", class: "number", cell: (it) => whole(it.attempts) },
        { title: "Arguments", class: "wide", cell: (it) => h("code", { class: "preview" }, it.arguments_preview) },
        isOperator && { title: "Actions", class: "tools", cell: messageButtons },
      ],
    }),
    actor.messages > messages.length && h("p", { class: "muted" }, `These are the first ${messages.length} of ${messageCount(actor)}.`));
}

/** @param {{ actor: ActorSummary }} props */
function Timers({ actor }) {
  const isOperator = useIsOperator();
  return h(Card, { id: "actor-timers", title: "Timers" }, table({
    label: "Timers",
    rows: actor.live_timers,
    key: (it) => it.name,
    empty: "No timer is set.",
    columns: [
      { title: "Timer", class: "name", cell: (it) => h("a", { href: jobHref(it.job) }, it.name) },
      { title: "Message", cell: (it) => h("span", null, it.handler) },
      { title: "Due", cell: (it) => time(it.due_ms) },
      { title: "Repeats", cell: (it) => (it.every_ms === null ? "no" : `every ${exactSpan(it.every_ms)}`) },
      isOperator && { title: "Actions", class: "tools", cell: timerButtons },
    ],
  }));
}

/**
 * Keeps the digits of the state's numbers, and parses the others as usual.
 * @param {string} json
 * @returns {Actor}
 */
function parseActor(json) {
  const { actor } = JSON.parse(json);
  return { actor: actor && { ...actor, state: parseExactly(json).actor.state } };
}

/**
 * @param {string} path
 * @param {ActorSummary & { state?: unknown }} actor
 */
const stateCard = (path, actor) => h(Card, { id: "actor", title: "State", tools: stateButtons(path, actor) },
  actor.state !== undefined && jsonBlock(actor.state),
  actor.version === "0" ? h("p", { class: "empty" }, "This actor has no state.")
    : facts({ Size: bytes(actor.bytes), Format: actor.format, Version: actor.version, "Shelved fields": actor.shelved_fields.join(", ") }));

/**
 * The buttons get the version that was read with this state, so a change cannot overwrite an unseen one.
 * @param {{ path: string, tenant: string }} props
 */
function State({ path, tenant }) {
  return loaded(useResource(withQuery(path, { tenant }), REFRESH_MS, parseActor), ({ actor }) => actor && stateCard(path, actor));
}

/** @param {{ path: string, tenant: string }} props */
function Details({ path, tenant }) {
  const resource = /** @type {Resource<ActorMailbox>} */ (useResource(withQuery(`${path}/mailbox`, { tenant })));
  return loaded(resource, ({ actor, messages }) => {
    const [found, error] = [trouble(actor), actor.first_message?.error];
    return h(Fragment, null,
      h(Card, { id: "actor-head", title: [`${actor.name}/${actor.key} `, condition(actor)] },
        facts({
          Type: h("a", { href: href("actors", { name: actor.name }) }, actor.name),
          Tenant: h("a", { href: href("actors", { tenant }) }, tenant),
        }),
        found && h("div", { class: `callout ${found.colour}` }, h("p", null, found.remedy), error && h("code", { class: "error", title: error }, gist(error)))),
      h("div", { id: "actor-parts" },
        h("div", { class: "stack" }, actor.format === null ? stateCard(path, actor) : h(State, { path, tenant })),
        h("div", { class: "stack" }, h(Messages, { actor, messages }), h(Timers, { actor }))));
  });
}

/** @param {{ address: string, tenant: string }} props */
export function ActorView({ address, tenant }) {
  const path = actorPath(address);
  return h(Fragment, null,
    h("a", { class: "back", href: href("actors") }, "← Actors"),
    path ? h(Details, { path, tenant })
      : h("p", { class: "callout red", role: "alert" }, `This page cannot show “${address}”. An address is TYPE/KEY, and the keys “”, “.” and “..” need the command meshwork actor.`));
}
