// The hash ring: who owns which places, and the place of a key.

import { get } from "./api.js";
import { byId, element, say, surface } from "./dom.js";
import { percent } from "./format.js";

const TURN = 2 * Math.PI;
const canvas = byId("ring");

/** `pointed` and `typed` are { owner, place }, with a place from 0 to 1. */
let ring, pointed, typed;

/** By the golden angle, so that neighbours differ however many there are. */
const hue = (member) => `hsl(${160 + 137.5 * member} 55% 55%)`;

function share(name, member) {
  const entry = element("li", { className: "dot" }, `${name} ${percent(ring.shares[member])}`);
  entry.style.setProperty("--mark", hue(member));
  return entry;
}

function paint() {
  const { width, height, colours, text, line } = surface(canvas);
  const [x, y, radius] = [width / 2, height / 2, Math.min(width, height) / 2 - 1.8];
  if (!ring || radius <= 0) return;
  const at = (place, out) => ({ x: x + out * Math.sin(TURN * place), y: y - out * Math.cos(TURN * place) });
  const chosen = pointed ?? typed;
  const member = ring.members.indexOf(chosen?.owner);
  ring.owners.forEach((owner, nth) => {
    const place = nth / ring.owners.length;
    const colour = member < 0 || member === owner ? hue(owner) : colours.edge;
    line([at(place, radius - 0.9), at(place, radius + 0.9)], colour, (1.5 * TURN * radius) / ring.owners.length);
  });
  if (member < 0) {
    text(`${ring.members.length} on the ring`, x, y - 0.6, colours.text);
    text("hover, or type a key", x, y + 0.6, colours.muted);
  } else {
    line([at(chosen.place, radius - 1.6), at(chosen.place, radius + 1.6)], colours.text, 0.18);
    text(chosen.owner.slice(0, 24), x, y - 0.6, colours.text);
    text(`owns ${percent(ring.shares[member])} of all keys`, x, y + 0.6, colours.muted);
  }
}

async function lookUp() {
  const key = byId("key").value;
  const found = key ? await get("dashboard/owner", { key }).catch((error) => ({ error })) : undefined;
  if (key !== byId("key").value) return;
  typed = found;
  say("owner", found?.error?.message ?? (found ? `Owner: ${found.owner ?? "none yet"}` : ""));
  paint();
}

export function draw(newest, isForced) {
  const isNew = newest !== ring;
  ring = newest;
  if (isNew) byId("shares").replaceChildren(...(ring?.members.length <= 12 ? ring.members.map(share) : []));
  if (isNew && byId("key").value) lookUp();
  if (isNew || isForced) paint();
}

byId("key").oninput = lookUp;
canvas.onpointermove = ({ offsetX, offsetY }) => {
  const place = (Math.atan2(offsetX - canvas.clientWidth / 2, canvas.clientHeight / 2 - offsetY) / TURN + 1) % 1;
  pointed = { place, owner: ring?.members[ring.owners[Math.floor(place * ring.owners.length)]] };
  paint();
};
canvas.onpointerleave = () => {
  pointed = undefined;
  paint();
};
