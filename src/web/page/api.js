// Requests to the node, and its stream of events. EventSource cannot send a token, so the stream is read by fetch.

import { request } from "./app/client.js";

/** The node sends four events a second. */
const SILENCE_MS = 5000;
const RETRY_MS = { first: 500, most: 5000 };

export async function get(path, query = {}) {
  const response = await request(`${path}?${new URLSearchParams(query)}`);
  return response.json();
}

export async function post(path, query = {}) {
  return (await request(`${path}?${new URLSearchParams(query)}`, { method: "POST" })).json();
}

const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/** JSON Merge Patch (RFC 7396). Objects have no prototype, for a node may be called `__proto__`. */
function merge(target, patch) {
  if (!isObject(patch)) return patch;
  const merged = Object.assign(Object.create(null), isObject(target) ? target : {});
  for (const [key, value] of Object.entries(patch)) {
    if (value === null) delete merged[key];
    else merged[key] = merge(merged[key], value);
  }
  return merged;
}

async function* events(stop) {
  const abort = new AbortController();
  let silence = setTimeout(() => abort.abort(), SILENCE_MS);
  try {
    const response = await request("dashboard/events", { signal: AbortSignal.any([abort.signal, stop]) });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ""; ; ) {
      const { done, value } = await reader.read().catch(() => ({ done: true }));
      if (done) throw new Error("the node is not responding");
      clearTimeout(silence);
      silence = setTimeout(() => abort.abort(), SILENCE_MS);
      const whole = (rest + value).split("\n\n");
      rest = whole.pop();
      for (const event of whole) yield JSON.parse(event.slice(event.indexOf("{")));
    }
  } finally {
    clearTimeout(silence);
    abort.abort();
  }
}

/** Calls `onState(state, event)` for each event, and `onCut(error)` before each further try, until `stop` aborts. */
export async function follow(onState, onCut, stop) {
  for (let pause = RETRY_MS.first, state; !stop.aborted; pause = Math.min(2 * pause, RETRY_MS.most)) {
    try {
      for await (const event of events(stop)) {
        if (stop.aborted) return;
        state = event.state ? merge(undefined, event.state) : merge(state, event.patch);
        onState(state, event);
        pause = RETRY_MS.first;
      }
    } catch (error) {
      if (stop.aborted) return;
      onCut(error);
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
  }
}
