// Loads the jobs that match a filter, page by page.

import { Failure, call, changes } from "./client.js";
import { useEffect, useRef, useState } from "./preact.js";
import { poll } from "./resource.js";
import { withQuery } from "./route.js";

/** @import { Filter, Job, JobCount, JobPage } from "./model.js" */

const PAGE = 50;
/** The node rations searches, so they are repeated less often than the overview. */
const EVERY_MS = 5000;

/**
 * @typedef {object} Found
 * @property {Job[]} jobs
 * @property {string | null} next Where the search continues, or null if it is complete.
 * @property {boolean} isCutShort The node's time for the search ended before the page was full.
 * @property {number} atMs
 * @property {boolean} [isExtended] The user has asked for more than the first page.
 * @property {JobCount} [total]
 */

/**
 * Whether the store answers the filter from an index. Only such lists refresh themselves.
 * @param {Filter} filter
 */
const isCheap = (filter) => Object.keys(filter).every((name) => name === "status" || name === "queue");

/**
 * A hook that searches for jobs. A cheap search repeats unless `isHeld` returns true.
 * @param {Filter} filter
 * @param {() => boolean} isHeld
 */
export function useSearch(filter, isHeld) {
  const path = withQuery("jobs", filter);
  const [state, setState] = useState(/** @type {{ path: string, data?: Found, error?: Failure, isBusy?: boolean }} */ ({ path }));
  const latest = useRef({ state, isHeld });
  latest.current = { state, isHeld };
  /** Identifies the search that may update the state. Any other has been replaced or stopped. */
  const turn = useRef(0);
  const round = changes.use();

  /** @type {(cursor: string | null, limit: number) => Promise<JobPage>} */
  const page = (cursor, limit) => call("GET", withQuery("jobs", { ...filter, cursor, limit }));
  /** @param {unknown} error */
  const fail = (error) => setState((old) => ({ path, data: old.path === path ? old.data : undefined, error: Failure.of(error) }));

  useEffect(() => {
    let isLoaded = false;
    const mayRepeat = () => {
      const { state: { data, isBusy }, isHeld } = latest.current;
      return !isBusy && !data?.isExtended && !isHeld();
    };
    const stop = poll(async () => {
      if (isLoaded && !mayRepeat()) return EVERY_MS;
      const mine = ++turn.current;
      try {
        const { jobs, next, cut_short } = await page(null, PAGE);
        if (mine !== turn.current || (isLoaded && !mayRepeat())) return EVERY_MS;
        isLoaded = true;
        setState({ path, data: { jobs, next, isCutShort: cut_short, atMs: Date.now() } });
        if (isCheap(filter)) return EVERY_MS;
        /** @type {JobCount | undefined} */
        const total = next === null || cut_short ? undefined : await call("GET", withQuery("jobs/count", filter));
        if (mine === turn.current) setState((old) => ({ ...old, data: old.data && { ...old.data, total } }));
        return Infinity;
      } catch (error) {
        if (mine === turn.current) fail(error);
        return [400, 403].includes(Failure.of(error).status) ? Infinity : EVERY_MS;
      }
    });
    return () => {
      turn.current++;
      stop();
    };
  }, [path, round]);

  /** Continues until one more page of jobs is found, the store is searched to its end, or `stop` is called. */
  async function more() {
    let { data } = state;
    if (!data) return;
    const [mine, wanted] = [++turn.current, data.jobs.length + PAGE];
    setState({ path, data, isBusy: true });
    try {
      while (data.next !== null && data.jobs.length < wanted) {
        const { jobs, next, cut_short } = await page(data.next, wanted - data.jobs.length);
        if (mine !== turn.current) return;
        // A job whose status changes during the search can be found twice.
        /** @type {Set<string>} */
        const known = new Set(data.jobs.map((job) => job.id));
        data = { ...data, jobs: [...data.jobs, ...jobs.filter((job) => !known.has(job.id))], next, isCutShort: cut_short, isExtended: true };
        setState({ path, data, isBusy: next !== null && data.jobs.length < wanted });
      }
    } catch (error) {
      if (mine === turn.current) fail(error);
    }
  }

  function stop() {
    turn.current++;
    setState((old) => ({ ...old, isBusy: false }));
  }

  return { ...(state.path === path ? state : { path }), more, stop };
}
