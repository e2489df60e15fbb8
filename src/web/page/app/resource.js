// Keeps data from the API fresh while the tab is visible.

import { Failure, changes, request } from "./client.js";
import { useEffect, useState } from "./preact.js";

export const REFRESH_MS = 2000;
/** Repeated requests are cheap, so a node that takes this long counts as lost. */
const TIMEOUT_MS = 10_000;

/**
 * The last data that arrived, and the error if the latest request failed.
 * @template T
 * @typedef {{ data?: T, error?: Failure }} Resource
 */

/**
 * Runs `task` now, and again after the number of milliseconds that it returns. A hidden tab runs nothing until it
 * is shown. Returns a function that stops the repetition.
 * @param {() => Promise<number>} task
 */
export function poll(task) {
  let [timer, isRunning, isStopped] = [0, false, false];
  async function run() {
    clearTimeout(timer);
    if (document.hidden || isRunning) return;
    isRunning = true;
    const delayMs = await task();
    isRunning = false;
    if (delayMs === Infinity) stop();
    if (!isStopped) timer = setTimeout(run, delayMs);
  }
  function stop() {
    isStopped = true;
    clearTimeout(timer);
    document.removeEventListener("visibilitychange", run);
  }
  document.addEventListener("visibilitychange", run);
  run();
  return stop;
}

/**
 * A hook that reads a path of `/api/v1` repeatedly, and at once after a change made from this page.
 * @template T
 * @param {string} path
 * @param {number} everyMs
 * @param {(json: string) => T} parse
 * @returns {Resource<T>}
 */
export function useResource(path, everyMs = REFRESH_MS, parse = JSON.parse) {
  const [state, setState] = useState(/** @type {Resource<T> & { path: string }} */ ({ path }));
  const round = changes.use();
  useEffect(() => {
    let isCurrent = true;
    const stop = poll(async () => {
      try {
        const response = await request(path, { timeoutMs: TIMEOUT_MS });
        const data = parse(await response.text());
        if (isCurrent) setState({ path, data });
        return everyMs;
      } catch (thrown) {
        const error = Failure.of(thrown);
        const isRefused = [400, 404].includes(error.status);
        if (isCurrent) setState((old) => ({ path, error, data: old.path === path && !isRefused ? old.data : undefined }));
        return isRefused ? Infinity : REFRESH_MS;
      }
    });
    return () => {
      isCurrent = false;
      stop();
    };
  }, [path, everyMs, round]);
  return state.path === path ? state : {};
}
