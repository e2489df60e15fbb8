// The view of singletons.

import { resumeSingleton } from "./controls.js";
import { Card, loaded, time } from "./parts.js";
import { h } from "./preact.js";
import { useResource } from "./resource.js";
import { href } from "./route.js";
import { useIsOperator } from "./session.js";
import { table } from "./table.js";
import { plural, relative, whole } from "./text.js";

/** @import { Singleton } from "./model.js" */

/** @param {Singleton} singleton */
function badge({ node, halted_until_ms, failures }) {
  const [colour, text] = node ? ["green", "running"] : halted_until_ms !== null ? ["red", "halted"] : failures > 0 ? ["red", "failing"] : ["yellow", "waiting for a node"];
  return h("span", { class: `badge ${colour}` }, text);
}

/** @param {Singleton} singleton */
const canResume = (singleton) => singleton.halted_until_ms !== null || singleton.crashes + singleton.failures > 0;

/** @param {Singleton} singleton */
const problems = ({ crashes, failures, halted_until_ms, error }) => [
  crashes > 0 && `Its node crashed ${plural(crashes, "time")} in a row. `,
  failures > 0 && `It failed ${plural(failures, "time")} in a row. `,
  halted_until_ms !== null && `Next start due ${relative(halted_until_ms)}.`,
  error && h("span", { class: "error red", title: error }, error),
];

/** @type {import("./table.js").Column<Singleton>[]} */
const COLUMNS = [
  { title: "Singleton", class: "name", cell: (it) => [h("span", null, it.name), badge(it)] },
  { title: "Node", cell: ({ node }) => (node ? h("a", { href: href("nodes", { node }) }, node) : "–") },
  { title: "Last start", cell: (it) => time(it.started_ms) },
  { title: "Restarts", class: "number", cell: (it) => whole(it.started_ms === null ? null : it.restarts) },
  { title: "Recent problems", class: "wide", cell: problems },
];

/** @param {{ route: import("./route.js").Route }} props */
export function SingletonsView({ route: { params } }) {
  const isOperator = useIsOperator();
  return h(Card, { id: "singleton-list", title: "Singletons" },
    loaded(useResource("singletons"), (/** @type {{ singletons: Singleton[] }} */ { singletons }) => [
      table({
        label: "Singletons",
        columns: [...COLUMNS, isOperator && { title: "Actions", class: "tools", cell: (it) => canResume(it) && resumeSingleton(it.name) }],
        rows: singletons,
        key: (it) => it.name,
        isMarked: (it) => it.name === params.singleton,
        empty: "No singleton has started. A singleton is an actor that runs on one node of the mesh at a time.",
      }),
      singletons.length > 0 && h("small", null, "Restarts include moves to another node, as in a deployment."),
    ]));
}
