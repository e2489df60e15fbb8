// Sends requests to the node, keeps the token, and tracks the state of the connection.

import { Shared } from "./shared.js";

const TOKEN_KEY = "meshwork-token";
const TIMEOUT_MS = 30_000;
/** The `Date` header has whole seconds, so a smaller difference between the clocks is noise. */
const SKEW_MIN_MS = 5000;

/**
 * `token` and `login` mean that the node requires a token, or a login to the application that embeds the page.
 * @typedef {{ state: "connecting" | "live" | "lost" | "token" | "login", reason?: string }} Connection
 */

export const connection = new Shared(/** @type {Connection} */ ({ state: "connecting" }));

/** Whether the overview on the screen reports that the store is unavailable. */
export const isStoreDown = new Shared(false);

/** Counts the changes made from this page. Views reload when it grows. */
export const changes = new Shared(0);

/** The node's clock, which may differ from the browser's, and the browser's time of the node's last response. */
export const node = {
  heardMs: 0,
  skewMs: 0,
  nowMs: () => Date.now() + node.skewMs,
};

/** A request that failed. */
export class Failure extends Error {
  /**
   * @param {string} message
   * @param {number} status The HTTP status, or 0 if the node did not respond.
   * @param {string | null} field The field of the request that was refused.
   */
  constructor(message, status = 0, field = null) {
    super(message);
    this.status = status;
    this.field = field;
  }

  /** @param {unknown} error */
  static of(error) {
    return error instanceof Failure ? error : new Failure(error instanceof Error ? error.message : String(error));
  }
}

/** A request that got no response from the node. The node may still have handled it. */
export class Unanswered extends Failure {}

/** Returns an id with which the node recognizes a repeated request. */
export const requestId = () => `dashboard-${crypto.getRandomValues(new BigUint64Array(1))[0]}`;

/** Makes every view reload its data. */
export const refresh = () => changes.set(changes.value + 1);

export const hasToken = () => sessionStorage.getItem(TOKEN_KEY) !== null;

/**
 * Stores the token for this tab only, or forgets it.
 * @param {string | null} token
 */
export function setToken(token) {
  if (token === null) sessionStorage.removeItem(TOKEN_KEY);
  else sessionStorage.setItem(TOKEN_KEY, token);
  connection.set({ state: "connecting" });
  refresh();
}

/**
 * @param {"lost" | "token" | "login"} state
 * @param {string} reason
 */
function disconnect(state, reason) {
  connection.set({ state, reason });
  return state === "lost" ? new Unanswered(reason) : new Failure(reason, 401);
}

/**
 * Sends a request to a path below `api/v1/`, and returns the response if it is a success.
 * @param {string} path
 * @param {{ method?: string, body?: unknown, signal?: AbortSignal, timeoutMs?: number }} options
 * @throws {Failure}
 */
export async function request(path, { method = "GET", body, signal, timeoutMs = TIMEOUT_MS } = {}) {
  const token = sessionStorage.getItem(TOKEN_KEY);
  const response = await fetch(`api/v1/${path}`, {
    method,
    headers: { ...(token && { Authorization: `Bearer ${token}` }), ...(body ? { "Content-Type": "application/json" } : {}) },
    body: JSON.stringify(body),
    signal: signal ?? AbortSignal.timeout(timeoutMs),
    redirect: "manual",
  }).catch(() => {
    const reason = "the node is not responding";
    throw signal?.aborted ? new Failure(reason) : disconnect("lost", reason);
  });

  // The API never redirects, so this is a login in front of it.
  if (response.type === "opaqueredirect") throw disconnect("login", "you are not signed in");
  if (response.status === 401) {
    if (!response.headers.get("WWW-Authenticate")?.startsWith("Bearer")) throw disconnect("login", "you are not signed in");
    if (token === sessionStorage.getItem(TOKEN_KEY)) sessionStorage.removeItem(TOKEN_KEY);
    throw disconnect("token", token ? "the token is invalid" : "a token is required");
  }
  const refusal = response.ok ? null : await response.json().catch(() => ({}));
  const reason = refusal?.error ?? `the request failed with HTTP status ${response.status}`;
  // The node explains its own errors. This one is from a proxy that cannot reach it.
  if (response.status >= 502 && !refusal?.error) throw disconnect("lost", reason);

  node.heardMs = Date.now();
  const skewMs = Date.parse(response.headers.get("Date") ?? "") - node.heardMs;
  node.skewMs = Math.abs(skewMs) > SKEW_MIN_MS ? skewMs : 0;
  if (["connecting", "lost"].includes(connection.value.state)) connection.set({ state: "live" });
  if (!response.ok) throw new Failure(reason, response.status, refusal?.field);
  return response;
}

/**
 * Calls `/api/v1`, and returns the parsed body.
 * @template T
 * @param {"GET" | "POST" | "PUT" | "DELETE"} method
 * @param {string} path
 * @param {unknown} [body]
 * @returns {Promise<T>}
 */
export async function call(method, path, body) {
  const text = await (await request(path, { method, body })).text().catch(() => {
    throw disconnect("lost", "the node is not responding");
  });
  return JSON.parse(text);
}
