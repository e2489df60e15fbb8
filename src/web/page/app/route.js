// Keeps the view and its parameters in the URL's fragment: `#VIEW`, `#VIEW?NAME=VALUE` or `#VIEW/ID`.

import { setToken } from "./client.js";
import { Shared } from "./shared.js";

/** @typedef {{ view: string, id: string, params: Record<string, string> }} Route */
/** @typedef {Record<string, string | number | null | undefined>} Params */

/** @param {string} text */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @returns {Route} */
function read() {
  const token = location.hash.match(/^#token=(.+)/)?.[1];
  if (token) {
    setToken(token);
    history.replaceState(null, "", location.pathname);
  }
  const [, view = "", id = "", search] = location.hash.match(/^#([^/?]*)\/?([^?]*)(.*)/) ?? [];
  return { view, id: decoded(id), params: Object.fromEntries(new URLSearchParams(search)) };
}

export const route = new Shared(read());
addEventListener("hashchange", () => route.set(read()));

/**
 * Appends the parameters that have a value to `path`.
 * @param {string} path
 * @param {Params} params
 */
export function withQuery(path, params) {
  const given = Object.entries(params).filter(([, value]) => value != null && value !== "");
  const query = String(new URLSearchParams(given.map(([name, value]) => [name, String(value)])));
  return query ? `${path}?${query.replaceAll("%2C", ",")}` : path;
}

/**
 * @param {string} view
 * @param {Params} params
 */
export const href = (view, params = {}) => withQuery(`#${view}`, params);

/** @param {string} id */
export const jobHref = (id) => `#jobs/${encodeURIComponent(id)}`;

/**
 * @param {string} address
 * @param {string} [tenant]
 */
export const actorHref = (address, tenant) => href(`actors/${encodeURIComponent(address)}`, { tenant: tenant === "default" ? null : tenant });

/**
 * Returns the API's path for an actor, unless no URL can name this address.
 * @param {string} address
 */
export function actorPath(address) {
  const parts = address.match(/^([^/]+)\/(.+)$/s)?.slice(1);
  // A browser resolves these as segments of the path.
  return parts?.every((it) => it !== "." && it !== "..") ? `actors/${parts.map(encodeURIComponent).join("/")}` : null;
}

/**
 * Changes the URL without adding an entry to the history.
 * @param {string} url
 */
export function replace(url) {
  history.replaceState(null, "", url);
  route.set(read());
}
