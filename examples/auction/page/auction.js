// Shows the actor's states and the flow's output, which arrive as server-sent events.

/**
 * @typedef {{ bidder: string, euros: number }} Bid
 * @typedef {{ bids: Bid[], closes_at_ms: number | null, settlement: string | null, host: string }} Lot
 * @typedef {{ snapshot?: Lot | null, event?: Lot | null }} Delivery
 * @typedef {{ offset: number, step: string | null, value: string }} Item
 * @typedef {{ from: number, step: string | null }} Reset
 * @typedef {{ item?: Item, reset?: Reset, finished?: string | { succeeded?: string } }} Update
 */

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const bidder = /** @type {HTMLInputElement} */ (element("bidder"));
const euros = /** @type {HTMLInputElement} */ (element("euros"));

/** @type {Lot} */
let lot = { bids: [], closes_at_ms: null, settlement: null, host: "" };
/** @type {EventSource | undefined} */
let output;

/** @param {string} id @param {string} text */
function show(id, text) {
  element(id).textContent = text;
}

/** @param {string[]} cells */
function row(...cells) {
  const item = document.createElement("li");
  item.append(...cells.map((textContent) => Object.assign(document.createElement("span"), { textContent })));
  return item;
}

/** @param {Lot} next */
function showLot(next) {
  if (next.settlement !== lot.settlement) follow(next.settlement);
  lot = next;
  const best = lot.bids.at(0);
  const price = best?.euros ?? 0;
  show("host", lot.host);
  show("price", `€${price}`);
  show("leader", best ? `${lot.settlement ? "Sold to" : "Highest bidder:"} ${best.bidder}` : "No bids yet");
  element("bids").replaceChildren(...lot.bids.map((bid) => row(bid.bidder, `€${bid.euros}`)));
  element("bid").hidden = lot.settlement !== null;
  element("again").hidden = lot.settlement === null;
  // Suggest the next bid, unless the user is typing an amount.
  if (document.activeElement !== euros && (!best || Number(euros.value) <= price)) euros.value = String(price + 10);
  showClock();
}

function showClock() {
  if (lot.settlement) return show("clock", "The auction has closed.");
  if (lot.closes_at_ms === null) return show("clock", "The clock starts when the reserve is met.");
  const seconds = Math.ceil((lot.closes_at_ms - Date.now()) / 1000);
  show("clock", seconds > 0 ? `Closes in ${seconds} s, unless someone bids more.` : "Closing…");
}

/**
 * Shows the output of a settlement in place of the previous one's.
 * @param {string | null} id
 */
function follow(id) {
  output?.close();
  for (const part of ["output", "outcome", "problem"]) show(part, "");
  if (!id) return;
  /** @type {Map<Item, HTMLElement>} */
  const rows = new Map();
  output = new EventSource(`settlements/${id}`);
  output.onmessage = ({ data }) => {
    const { item, reset, finished } = /** @type {Update} */ (JSON.parse(data));
    if (item) {
      rows.set(item, element("output").appendChild(row(item.value, item.step ?? "")));
    } else if (reset) {
      for (const [{ step, offset }, shown] of rows) if (step === reset.step && offset >= reset.from) shown.remove();
    } else if (finished) {
      // Close the stream, or the browser would reconnect.
      output?.close();
      show("outcome", (typeof finished === "object" && finished.succeeded) || "The settlement failed.");
    }
  };
}

/**
 * Sends a message to the actor, and returns its reply. After a failure, it shows that and returns null.
 * @param {string} path
 * @param {Bid | null} message
 * @returns {Promise<string | null>}
 */
async function call(path, message) {
  show("problem", "");
  try {
    const headers = { "content-type": "application/json" };
    const response = await fetch(path, { method: "POST", headers, body: JSON.stringify(message) });
    if (response.ok) return await response.json();
    show("problem", await response.text());
  } catch {
    show("problem", "This node does not answer. Open the page of another one.");
  }
  return null;
}

const states = new EventSource("lot");
states.onopen = states.onerror = () => {
  const isLive = element("link").classList.toggle("live", states.readyState === EventSource.OPEN);
  show("link", isLive ? "Live from" : "Disconnected from");
};
states.addEventListener("message", ({ data }) => {
  // A gap needs no handling, because a snapshot follows it.
  const { snapshot, event } = /** @type {Delivery} */ (JSON.parse(data));
  const next = snapshot ?? event;
  if (next) showLot(next);
});

element("bid").onsubmit = async (event) => {
  event.preventDefault();
  const refusal = await call("bids", { bidder: bidder.value, euros: euros.valueAsNumber });
  if (refusal) show("problem", refusal);
};
element("again").onclick = () => call("open", null);
setInterval(showClock, 200);
