// Shows the output of a job as it arrives.

import { Failure, request } from "./client.js";
import { parseExactly } from "./exact.js";
import { Card } from "./parts.js";
import { h, useEffect, useLayoutEffect, useRef, useState } from "./preact.js";

/** The page keeps only the newest items. */
const ITEMS_MAX = 5000;
const RETRY_MS = 3000;

/** @typedef {{ offset: number, step: string | null, text: string }} Item */
/** @typedef {{ items: Item[], next: number, isCut: boolean }} Log */

/**
 * @param {Log} log
 * @param {string} name
 * @param {string} json
 */
function apply(log, name, json) {
  if (name === "missed") {
    // The deleted entries may include the reset of these items.
    log.items = [];
    log.isCut = true;
  }
  if (name !== "item" && name !== "reset") return;
  const { offset, step, from, value } = JSON.parse(json);
  log.next = offset + 1;
  if (name === "reset") log.items = log.items.filter((it) => it.step !== step || it.offset < from);
  else log.items.push({ offset, step, text: typeof value === "string" ? value : `${JSON.stringify(parseExactly(json).value)}\n` });
}

/**
 * Reads one stream into `log`, and returns whether it had the outcome. An `EventSource` could not send the token.
 * @param {string} id
 * @param {Log} log
 * @param {AbortSignal} signal
 * @param {(next: number) => void} changed
 */
async function read(id, log, signal, changed) {
  const { body } = await request(`jobs/${encodeURIComponent(id)}/events?from=${log.next}`, { signal });
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", isOver = false; ;) {
    const part = await reader?.read();
    if (!part || part.done || signal.aborted) return isOver;
    const events = (rest + part.value).split("\n\n");
    rest = events.pop() ?? "";
    for (const event of events) {
      const [, name = "", json = ""] = /^event: (\w+)\ndata: ([^\n]*)/.exec(event) ?? [];
      apply(log, name, json);
      isOver ||= name === "outcome";
    }
    if (log.items.splice(0, log.items.length - ITEMS_MAX).length > 0) log.isCut = true;
    changed(log.next);
  }
}

/**
 * Joins the consecutive items of each step.
 * @param {Item[]} items
 */
function blocks(items) {
  /** @type {Item[]} */
  const joined = [];
  for (const item of items) {
    const last = joined.at(-1);
    if (last && last.step === item.step) last.text += item.text;
    else joined.push({ ...item });
  }
  return joined;
}

/**
 * Needs the job's id as its key. A change of `finishedMs` reopens the stream, as after an operator's retry.
 * @param {{ id: string, finishedMs: number | null | undefined }} props
 */
export function Output({ id, finishedMs }) {
  const log = useRef(/** @type {Log} */ ({ items: [], next: 0, isCut: false })).current;
  const box = useRef(/** @type {HTMLDivElement | null} */ (null));
  const [next, setNext] = useState(0);
  const [isHidden, setHidden] = useState(document.hidden);

  useEffect(() => {
    const note = () => setHidden(document.hidden);
    document.addEventListener("visibilitychange", note);
    return () => document.removeEventListener("visibilitychange", note);
  }, []);

  useEffect(() => {
    const abort = new AbortController();
    const follow = async () => {
      if (abort.signal.aborted) return;
      const isOver = await read(id, log, abort.signal, setNext).catch((error) => Failure.of(error).status === 404);
      if (!isOver) setTimeout(follow, RETRY_MS);
    };
    // A browser has only six connections to a node for all its tabs.
    if (!isHidden) follow();
    return () => abort.abort();
  }, [id, log, finishedMs, isHidden]);

  const wasAtEnd = !box.current || box.current.scrollHeight - box.current.scrollTop - box.current.clientHeight < 2;
  useLayoutEffect(() => {
    if (wasAtEnd) box.current?.scrollTo(0, box.current.scrollHeight);
  });

  return next === 0 ? null : h(Card, { id: "output", title: "Output" },
    log.isCut && h("p", { class: "muted" }, "Only the newest items are shown."),
    h("div", { ref: box, class: "emitted", tabIndex: 0, role: "group", "aria-label": "Output" },
      blocks(log.items).map(({ offset, step, text }) => h("div", { key: offset },
        step !== null && h("small", { class: "muted" }, step),
        h("pre", null, text)))));
}
