// The hash ring: which member owns which places, and the place of a key.

import { Failure, call } from "../client.js";
import { Card } from "../parts.js";
import { h, useEffect, useState } from "../preact.js";
import { withQuery } from "../route.js";
import { Shared } from "../shared.js";
import { percent } from "../text.js";
import { pointerOf, surface, useCanvas } from "./canvas.js";

/** @import { Ring } from "./state.js" */
/** @typedef {{ owner?: string | null, place: number }} Place `place` is from 0 to 1. */

const TURN = 2 * Math.PI;
/** A larger ring has no legend. */
const LEGEND_MAX = 12;

const typedKey = new Shared("");

/**
 * Steps by the golden angle, so that neighbours differ however many members there are.
 * @param {number} member
 */
const hue = (member) => `hsl(${160 + 137.5 * member} 55% 55%)`;

/**
 * @param {HTMLCanvasElement} canvas
 * @param {Ring | undefined} ring
 * @param {Place | undefined} chosen
 */
function paint(canvas, ring, chosen) {
  const { width, height, colours, text, line } = surface(canvas);
  const [x, y, radius] = [width / 2, height / 2, Math.min(width, height) / 2 - 1.8];
  if (!ring || radius <= 0) return;
  /** @type {(place: number, out: number) => import("./canvas.js").Spot} */
  const at = (place, out) => ({ x: x + out * Math.sin(TURN * place), y: y - out * Math.cos(TURN * place) });
  const member = ring.members.findIndex((name) => name === chosen?.owner);
  ring.owners.forEach((owner, nth) => {
    const place = nth / ring.owners.length;
    const colour = member < 0 || member === owner ? hue(owner) : colours.edge;
    line([at(place, radius - 0.9), at(place, radius + 0.9)], colour, (1.5 * TURN * radius) / ring.owners.length);
  });
  if (!chosen || member < 0) {
    text(`${ring.members.length} on the ring`, x, y - 0.6, colours.text);
    text("hover, or type a key", x, y + 0.6, colours.muted);
  } else {
    line([at(chosen.place, radius - 1.6), at(chosen.place, radius + 1.6)], colours.text, 0.18);
    text(ring.members[member].slice(0, 24), x, y - 0.6, colours.text);
    text(`owns ${percent(ring.shares[member])} of all keys`, x, y + 0.6, colours.muted);
  }
}

/**
 * A hook that looks up a key, and does so again when the ring changes.
 * @param {string} key
 * @param {Ring | undefined} ring
 */
function useOwner(key, ring) {
  const [found, setFound] = useState(/** @type {import("../resource.js").Resource<Place>} */ ({}));
  useEffect(() => {
    if (!key) return setFound({});
    let isCurrent = true;
    call("GET", withQuery("dashboard/owner", { key }))
      .then((data) => ({ data }), (error) => ({ error: Failure.of(error) }))
      .then((result) => isCurrent && setFound(result));
    return () => void (isCurrent = false);
  }, [key, ring]);
  return found;
}

/** @param {{ ring: Ring | undefined }} props */
export function HashRing({ ring }) {
  const key = typedKey.use();
  const { data: found, error } = useOwner(key, ring);
  const [pointed, setPointed] = useState(/** @type {Place | undefined} */ (undefined));
  const ref = useCanvas((canvas) => paint(canvas, ring, pointed ?? found), [ring, pointed ?? found]);
  /** @param {PointerEvent} event */
  function onPointerMove(event) {
    const { x, y, width, height } = pointerOf(event);
    const place = (Math.atan2(x - width / 2, height / 2 - y) / TURN + 1) % 1;
    setPointed({ place, owner: ring?.members[ring.owners[Math.floor(place * ring.owners.length)]] });
  }
  /** @param {Event & { currentTarget: HTMLInputElement }} event */
  const onInput = (event) => typedKey.set(event.currentTarget.value);
  return h(Card, { title: "Hash ring" },
    h("canvas", {
      id: "ring", ref, role: "img", "aria-label": "The hash ring; the Members table lists each member's share of the keys",
      onPointerMove, onPointerLeave: () => setPointed(undefined),
    }),
    h("ul", { id: "shares", class: "legend" }, ring && ring.members.length <= LEGEND_MAX && ring.members.map((name, nth) =>
      h("li", { key: name, class: "dot", style: { "--mark": hue(nth) } }, `${name} ${percent(ring.shares[nth])}`))),
    h("label", null, "Find the owner of a key", h("input", { id: "key", maxLength: 256, placeholder: "customer-42", autocomplete: "off", value: key, onInput })),
    h("p", null, h("output", { id: "owner", for: "key" }, error?.message ?? (found && `Owner: ${found.owner ?? "none yet"}`))));
}
