// The nodes and the store: as cards of the overview, and as a view with every detail.

import { drainNode } from "./controls.js";
import { Card, facts, loaded, rate, time } from "./parts.js";
import { Fragment, h } from "./preact.js";
import { useResource } from "./resource.js";
import { href } from "./route.js";
import { session, useIsOperator } from "./session.js";
import { table } from "./table.js";
import { bytes, sentence, span, whole } from "./text.js";

/** @import { Node, Overview } from "./model.js" */
/** @import { Route } from "./route.js" */
/** @import { Column } from "./table.js" */

/** The overview lists this many nodes, those in trouble first. */
const SUMMARY_MAX = 8;
const NO_NODES = "No node is running, so no job can start.";

/** @type {Record<Node["state"], string>} */
const COLOURS = { alive: "green", suspect: "yellow", unreachable: "red", draining: "blue" };
/** @type {Record<string, string>} */
const STORES = { sqlite: "SQLite", postgres: "PostgreSQL", memory: "In memory" };

/**
 * @param {Overview} overview
 * @returns {Column<Node>[]}
 */
function figures({ attention, served_by }) {
  /** @param {Node} node */
  const isFailing = ({ node }) => attention.some((it) => it.kind === "failing_node" && it.node === node);
  return [
    {
      title: "Node",
      class: "name",
      cell: (it) => [
        h("a", { href: href("nodes", { node: it.node }) }, it.node),
        (it.state !== "alive" || !isFailing(it)) && h("span", { class: `badge ${COLOURS[it.state]}` }, it.state),
        isFailing(it) && h("span", { class: "badge red" }, "failing"),
        it.node === served_by && h("small", null, "serves this page"),
      ],
    },
    {
      title: "Slots in use",
      class: "number",
      cell: ({ node, running, slots }) =>
        slots == null ? "–" : h("a", { class: "count", href: href("jobs", { status: "running", node }) }, `${whole(running)} of ${whole(slots)}`),
    },
    { title: "Done /s", class: "number", cell: (it) => rate(it.succeeded_per_s) },
    { title: "Failed /s", class: "number", cell: (it) => rate(it.failed_per_s, "red") },
  ];
}

/** @param {Node} node */
function linking({ links, unlinked = [] }) {
  return [links == null ? "–" : whole(links), unlinked.length > 0 && h("p", null, h("small", null, `not to ${unlinked.join(", ")}`))];
}

/** @param {Node} node */
function trouble({ node, quarantined, last_error }) {
  if (quarantined.length === 0 && !last_error) return null;
  return [
    quarantined.length > 0 && h("p", { class: "red" }, `Quarantined, so left to other nodes: ${quarantined.join("; ")}`),
    last_error && h("p", { class: "error", title: last_error }, last_error),
    h("a", { href: href("jobs", { status: "retrying,dead", node }) }, "Jobs that failed here"),
  ];
}

/** @param {{ overview: Overview }} props */
export function NodeSummary({ overview }) {
  const { nodes, attention } = overview;
  /** @param {Node} node */
  const isWell = ({ node, state }) => Number(state === "alive" && !attention.some((it) => it.node === node));
  const rows = [...nodes].sort((a, b) => isWell(a) - isWell(b)).slice(0, SUMMARY_MAX);
  const tools = h("a", { href: href("nodes") }, rows.length < nodes.length ? `All ${whole(nodes.length)} nodes` : "Details");
  return h(Card, { id: "node-summary", title: "Nodes", tools },
    table({ label: "Nodes", columns: figures(overview), rows, key: (it) => it.node, empty: NO_NODES }),
    overview.link_advice && h("small", null, "Some nodes are not linked, and share only the database."));
}

/** @param {{ overview: Overview }} props */
export function Store({ overview: { store, attention } }) {
  const problems = attention.filter((it) => it.kind === "store").map((it) => it.message);
  const [colour, state] = !store.ok ? ["red", "unavailable"] : problems.length > 0 ? ["yellow", "degraded"] : ["green", "healthy"];
  return h(Card, { id: "store", title: "Store", tools: h("span", { class: `badge ${colour}` }, state) },
    (store.error ? [store.error] : problems).map((text) => h("p", { class: colour }, sentence(text))),
    facts({
      Database: store.kind && (STORES[store.kind] ?? store.kind),
      "Round trip": store.ok && span(store.round_trip_ms),
      Size: store.size_bytes != null && bytes(store.size_bytes),
      "Oldest snapshot": store.oldest_snapshot_ms != null && span(store.oldest_snapshot_ms),
    }));
}

/** @param {{ route: Route }} props */
export function NodesView({ route: { params } }) {
  const isOperator = useIsOperator() && !session.value?.demo;
  return loaded(useResource("overview"), (/** @type {Overview} */ overview) => {
    /** @type {(Column<Node> | false)[]} */
    const columns = [
      ...figures(overview),
      overview.nodes.length > 1 && { title: "Links", cell: linking },
      { title: "Version", cell: (it) => it.version ?? "–" },
      { title: "Reported", cell: (it) => time(it.reported_ms) },
      { title: "Latest error", class: "wide", cell: trouble },
      isOperator && { title: "Actions", class: "tools", cell: (it) => it.state !== "draining" && drainNode(it.node, overview) },
    ];
    const cards = [
      h(Card, { key: "nodes", id: "node-list", title: "Nodes" },
        table({ label: "Nodes", columns, rows: overview.nodes, key: (it) => it.node, isMarked: (it) => it.node === params.node, empty: NO_NODES }),
        overview.link_advice && h("p", null, overview.link_advice),
        h("small", null, "Each row has one node's own figures. Rates cover the last minute. A node reports only when its figures change.")),
      h(Store, { key: "store", overview }),
    ];
    return h(Fragment, null, params.show === "store" ? cards.reverse() : cards);
  });
}
