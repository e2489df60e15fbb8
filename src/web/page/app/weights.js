// The card that lists, sets and removes the stored weights of tenants.

import { call } from "./client.js";
import { ask } from "./dialog.js";
import { Card, loaded } from "./parts.js";
import { h } from "./preact.js";
import { useResource } from "./resource.js";
import { href, withQuery } from "./route.js";
import { ChangeButton, useIsOperator } from "./session.js";
import { table } from "./table.js";
import { whole } from "./text.js";

/** @import { Done, TenantWeight } from "./model.js" */
/** @import { Resource } from "./resource.js" */
/** @import { Column } from "./table.js" */

const EVERY_MS = 5000;

/** @param {string} tenant */
const path = (tenant) => `tenants/${encodeURIComponent(tenant)}/weight`;

/** @param {TenantWeight} [old] */
function openForm(old) {
  /** @param {FormData} form */
  async function run(form) {
    const weight = Number(form.get("weight"));
    return /** @type {Done} */ (await call("PUT", path(old?.tenant ?? String(form.get("tenant"))), { weight })).done;
  }
  const children = [
    h("div", { class: "fields" },
      !old && h("label", null, "Tenant", h("input", { name: "tenant", required: true, autocomplete: "off" })),
      h("label", null, "Weight", h("input", { name: "weight", type: "number", min: 1, max: 1000, required: true, defaultValue: String(old?.weight ?? "") }))),
    h("p", { class: "muted" }, "While other tenants have work too, weight 3 gets three times the share of weight 1. This replaces the tenant's present weight."),
  ];
  ask({ title: old ? `Weight of ${old.tenant}` : "Set a tenant's weight", verb: "Save", isRepeatable: true, run, children });
}

/** @param {TenantWeight} row */
function actions(row) {
  const of = `weight of ${row.tenant}`;
  const run = async () => /** @type {Done} */ (await call("DELETE", path(row.tenant))).done;
  const children = h("p", null, "The tenant gets the weight in each node's settings, which defaults to 1.");
  return [
    h(ChangeButton, { of, onClick: () => openForm(row), children: "Edit" }),
    h(ChangeButton, { of, onClick: () => ask({ title: `Remove the ${of}?`, verb: "Remove", run, children }), children: "Remove" }),
  ];
}

/** @type {Column<TenantWeight>[]} */
const COLUMNS = [
  { title: "Tenant", class: "name", cell: (it) => h("a", { href: href("jobs", { tenant: it.tenant }) }, it.tenant) },
  { title: "Weight", class: "number", cell: (it) => whole(it.weight) },
];

/** @param {{ after?: string }} props The page begins after the tenant `after`. */
export function Weights({ after }) {
  /** @type {Column<TenantWeight> | false} */
  const tools = useIsOperator() && { title: "Actions", class: "tools", cell: actions };
  /** @type {Resource<{ weights: TenantWeight[], next: string | null }>} */
  const listed = useResource(withQuery("weights", { after }), EVERY_MS);
  const add = h(ChangeButton, { onClick: () => openForm(), children: "Set weight" });
  return h(Card, { id: "weight-list", title: "Weights", tools: add }, loaded(listed, ({ weights, next }) => [
    table({ label: "Weights", columns: [...COLUMNS, tools], rows: weights, key: (it) => it.tenant, empty: "No stored weights." }),
    after && h("p", null, h("a", { href: href("limits") }, "First page")),
    next && h("p", null, h("a", { href: href("limits", { after: next }) }, "Next page")),
  ]));
}
