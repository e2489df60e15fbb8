// Requests to the node, and its stream of events. EventSource cannot send a token, so the stream is read by fetch.

import { byId } from "./dom.js";

/** The node sends four events a second. */
const SILENCE_MS = 5000;
const RETRY_MS = { first: 500, most: 5000 };

let wake = () => {};

/** Kept for this tab alone. */
export function useToken(token) {
  sessionStorage.setItem("meshwork-token", token);
  byId("sign-in").hidden = true;
  wake();
}

async function request(path, { method = "GET", signal = AbortSignal.timeout(30_000) } = {}) {
  const token = sessionStorage.getItem("meshwork-token");
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  const response = await fetch(`api/${path}`, { method, headers, signal }).catch(() => {
    throw new Error("the node is not responding");
  });
  if (response.ok) return response;
  if (response.status === 401) {
    sessionStorage.removeItem("meshwork-token");
    byId("sign-in").hidden = false;
    byId("sign-in").elements.token.focus();
    throw Object.assign(new Error(token ? "the token is invalid" : "a token is required"), { needsToken: true });
  }
  const body = await response.json().catch(() => ({}));
  throw new Error(body.error ?? `the request failed with HTTP status ${response.status}`);
}

export async function get(path, query = {}, reviver = undefined) {
  const response = await request(`${path}?${new URLSearchParams(query)}`);
  return JSON.parse(await response.text(), reviver);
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

async function* events() {
  const abort = new AbortController();
  let silence = setTimeout(() => abort.abort(), SILENCE_MS);
  try {
    const response = await request("events", { signal: abort.signal });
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

/** Calls `onState(state, event)` for each event, and `onCut(error)` before each further try. */
export async function follow(onState, onCut) {
  for (let pause = RETRY_MS.first, state; ; pause = Math.min(2 * pause, RETRY_MS.most)) {
    try {
      for await (const event of events()) {
        state = event.state ? merge(undefined, event.state) : merge(state, event.patch);
        onState(state, event);
        pause = RETRY_MS.first;
      }
    } catch (error) {
      onCut(error);
      await new Promise((resolve) => {
        wake = resolve;
        if (!error.needsToken) setTimeout(resolve, pause);
      });
    }
  }
}
