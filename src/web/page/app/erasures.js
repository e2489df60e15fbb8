// The card that erases a tenant, and lists the erasures that have not finished.

import { call } from "./client.js";
import { ask } from "./dialog.js";
import { Card, loaded } from "./parts.js";
import { h } from "./preact.js";
import { useResource } from "./resource.js";
import { href } from "./route.js";
import { ChangeButton } from "./session.js";
import { table } from "./table.js";

/** @import { Resource } from "./resource.js" */
/** @import { Column } from "./table.js" */

const EVERY_MS = 5000;

/** @param {FormData} form */
async function run(form) {
  const tenant = String(form.get("tenant"));
  const reply = await call("POST", `tenants/${encodeURIComponent(tenant)}/erase`);
  const { finished, erased } = /** @type {{ finished: boolean, erased: { jobs: number, actors: number, schedules: number } }} */ (reply);
  if (!finished) return `A node continues to erase the tenant ${tenant}`;
  // The counts reveal a misspelled name.
  return `Erased the tenant ${tenant} (jobs: ${erased.jobs}, actors: ${erased.actors}, schedules: ${erased.schedules})`;
}

function openForm() {
  const children = [
    h("div", { class: "fields" }, h("label", null, "Tenant", h("input", { name: "tenant", required: true, autocomplete: "off" }))),
    h("p", null, "This cancels the tenant's jobs without compensation, and deletes its jobs, actors and schedules. It cannot be undone."),
  ];
  ask({ title: "Erase a tenant?", verb: "Erase", isDangerous: true, isRepeatable: true, run, children });
}

/** @type {Column<string>[]} */
const COLUMNS = [{ title: "Being erased", class: "name", cell: (tenant) => h("a", { href: href("jobs", { tenant }) }, tenant) }];

export function Erasures() {
  /** @type {Resource<{ tenants: string[] }>} */
  const listed = useResource("erasures", EVERY_MS);
  const erase = h(ChangeButton, { onClick: openForm, children: "Erase tenant" });
  return h(Card, { id: "erasure-list", title: "Erasures", tools: erase }, loaded(listed, ({ tenants }) =>
    table({ label: "Erasures", columns: COLUMNS, rows: tenants, key: (it) => it, empty: "No tenant is being erased." })));
}
