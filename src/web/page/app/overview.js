// The first view: what needs attention, and the work of the whole mesh.

import { AttentionList } from "./attention.js";
import { isStoreDown } from "./client.js";
import { NodeSummary, Store } from "./nodes.js";
import { COUNTED, countText, loaded } from "./parts.js";
import { Fragment, h, useEffect } from "./preact.js";
import { Queues } from "./queues.js";
import { useResource } from "./resource.js";
import { href } from "./route.js";
import { capital, decimal, span, whole } from "./text.js";

/** @import { Counted, Overview } from "./model.js" */
/** @import { Route } from "./route.js" */

/** Counts older than this are pointed out. A large store is counted less often. */
const STALE_MS = 30_000;

/** @param {Overview} overview */
function tiles({ totals, queues, nodes }) {
  const oldest = Math.max(0, ...queues.map((it) => it.oldest_due_age_ms ?? 0));
  const slots = nodes.reduce((sum, it) => sum + (it.slots ?? 0), 0);
  /** @type {Record<Counted, string>} */
  const notes = {
    due: oldest > 0 ? `oldest ${span(oldest)}` : "ready to start",
    scheduled: "for later, or waiting",
    running: `the nodes have ${whole(slots)} slots`,
    retrying: totals.halted ? `${whole(totals.halted)} halted` : "backing off",
    dead: "given up",
  };
  /** @type {(title: string, url: string, figure: string, note: string, colour?: string) => import("preact").ComponentChildren} */
  const tile = (title, url, figure, note, colour) =>
    h("a", { class: "card", href: url, "data-key": title }, h("span", null, title), h("b", { class: colour }, figure), h("small", null, note));
  return h("div", { id: "tiles" },
    COUNTED.map((status) => {
      const isDead = status === "dead" && totals.dead > 0;
      return tile(capital(status), isDead ? href("dead") : href("jobs", { status }), countText(totals, status), notes[status], isDead ? "red" : "");
    }),
    tile("Done /s", href("jobs", { status: "succeeded" }), decimal(totals.succeeded_per_s),
      `${decimal(totals.enqueued_per_s)} in, ${decimal(totals.failed_per_s)} failed`));
}

/**
 * States the scope, age and precision of the figures.
 * @param {Overview} overview
 */
function provenance({ now_ms, counted_ms, totals, queues }) {
  const ageMs = now_ms - (counted_ms ?? now_ms);
  const hasEstimates = [totals, ...queues].some((it) => it.estimated.length > 0);
  return h("p", { id: "provenance", class: "muted" },
    "All figures cover the whole mesh, and rates the last minute. ",
    h("span", { class: ageMs > STALE_MS ? "badge yellow" : "" }, ageMs < 1000 ? "Counted just now." : `Counted ${span(ageMs)} ago.`),
    hasEstimates && " ≈ marks an estimate: there are too many jobs to count them all.");
}

/** @param {{ route: Route }} props */
export function OverviewView({ route: { params } }) {
  const resource = /** @type {import("./resource.js").Resource<Overview>} */ (useResource("overview"));
  const isDown = resource.data?.store.ok === false;
  useEffect(() => {
    isStoreDown.set(isDown);
    return () => isStoreDown.set(false);
  }, [isDown]);
  return loaded(resource, (overview) => h(Fragment, null,
    h(AttentionList, { overview }),
    overview.counted_ms != null && h(Fragment, null, tiles(overview), provenance(overview), h(Queues, { overview, params })),
    h("div", { class: "columns" }, h(NodeSummary, { overview }), h(Store, { overview }))));
}
