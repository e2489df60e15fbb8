// Follows the serving node's event stream. EventSource cannot send a token, so the stream is read with fetch.

import { Failure, request } from "../client.js";
import { useLayoutEffect } from "../preact.js";
import { Shared } from "../shared.js";

/** @import { FeedEvent, Movement, State } from "./state.js" */

/**
 * @typedef {object} Feed
 * @property {State} state
 * @property {Movement} [moved]
 * @property {number} missed The number of events that the node has skipped because the page read too slowly.
 * @property {number} snapshots The number of snapshots so far. Each one follows a gap in the events.
 */

/** The node sends four events per second. */
const SILENCE_MS = 5000;
const RETRY_MS = { first: 500, most: 5000 };

const feed = new Shared(/** @type {Feed | undefined} */ (undefined));

/** Why the event stream is interrupted, and when its last event arrived. */
export const streamCut = new Shared(/** @type {{ reason: string, heardMs?: number } | null} */ (null));

/**
 * @param {unknown} value
 * @returns {value is object}
 */
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/**
 * Applies a JSON Merge Patch (RFC 7396). Parts that the patch does not name keep their identity. Objects have no
 * prototype, because a node may be called `__proto__`.
 * @param {unknown} target
 * @param {unknown} patch
 * @returns {unknown}
 */
function merge(target, patch) {
  if (!isObject(patch)) return patch;
  const merged = Object.assign(Object.create(null), isObject(target) ? target : {});
  for (const [key, value] of Object.entries(patch)) {
    if (value === null) delete merged[key];
    else merged[key] = merge(merged[key], value);
  }
  return merged;
}

/**
 * @param {AbortSignal} stop
 * @returns {AsyncGenerator<FeedEvent>}
 */
async function* events(stop) {
  const abort = new AbortController();
  let silence = setTimeout(() => abort.abort(), SILENCE_MS);
  try {
    const { body } = await request("dashboard/events", { signal: AbortSignal.any([abort.signal, stop]) });
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ""; ; ) {
      const chunk = await reader?.read().catch(() => undefined);
      if (!chunk || chunk.done) throw new Failure("the node is not responding");
      clearTimeout(silence);
      silence = setTimeout(() => abort.abort(), SILENCE_MS);
      const whole = (rest + chunk.value).split("\n\n");
      rest = whole.pop() ?? "";
      for (const event of whole) yield JSON.parse(event.slice(event.indexOf("{")));
    }
  } finally {
    clearTimeout(silence);
    abort.abort();
  }
}

/** @param {FeedEvent} event */
function apply(event) {
  const { state, missed = 0, snapshots = 0 } = feed.value ?? {};
  feed.set({
    state: /** @type {State} */ (event.state ? merge(undefined, event.state) : merge(state, event.patch)),
    moved: event.moved,
    missed: missed + (event.missed ?? 0),
    snapshots: snapshots + (event.state ? 1 : 0),
  });
}

/**
 * Reads the stream, and reconnects with a backoff, until `stop` aborts.
 * @param {AbortSignal} stop
 */
async function follow(stop) {
  let heardMs;
  for (let backoffMs = RETRY_MS.first; !stop.aborted; backoffMs = Math.min(2 * backoffMs, RETRY_MS.most)) {
    try {
      for await (const event of events(stop)) {
        if (stop.aborted) return;
        [heardMs, backoffMs] = [Date.now(), RETRY_MS.first];
        streamCut.set(null);
        apply(event);
      }
    } catch (error) {
      if (stop.aborted) return;
      streamCut.set({ reason: Failure.of(error).message, heardMs });
      await new Promise((resolve) => setTimeout(resolve, backoffMs));
    }
  }
}

/** A hook that keeps the stream open while the tab is visible, and returns the last state that arrived. */
export function useFeed() {
  useLayoutEffect(() => {
    let following = new AbortController();
    function stop() {
      following.abort();
      streamCut.set(null);
    }
    function restart() {
      stop();
      following = new AbortController();
      if (!document.hidden) follow(following.signal);
    }
    document.addEventListener("visibilitychange", restart);
    restart();
    return () => {
      document.removeEventListener("visibilitychange", restart);
      stop();
    };
  }, []);
  return feed.use();
}
