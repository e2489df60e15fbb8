// The search box, and the view that looks its text up as everything that the text can be.

import { Failure, call, changes, refresh } from "./client.js";
import { loaded, statusBadge } from "./parts.js";
import { h, useEffect, useState } from "./preact.js";
import { actorHref, href, jobHref, replace, withQuery } from "./route.js";
import { plural, sentence } from "./text.js";

/** @import { ComponentChildren } from "preact" */
/** @import { ActorPage, JobPage } from "./model.js" */
/** @import { Resource } from "./resource.js" */

const ID = /^[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}$/i;
/** The form of the names of queues, handlers, tenants and actor types. */
const NAME = /^\S{1,64}$/;
const LABEL = "Job id, key, name, actor or metadata key=value";
const SCOPE = "The search covers job ids, unique keys, routing keys, queues, handlers, tenants, metadata as key=value, and actors as name/key.";
const HINT = "Enter a whole id or key. Lists show only the end of an id, and the page of a job shows all of it.";
const PAGE = 50;

/**
 * The result of one reading of the text. `gap` is set if more may match, and says why.
 * @typedef {{ links: { url: string, label: ComponentChildren }[], gap?: { reason: string, url?: string } }} Finding
 */

/**
 * @param {string} id
 * @returns {Promise<Finding>}
 */
async function byId(id) {
  /** @type {Pick<JobPage, "jobs">} */
  const { jobs } = await call("GET", withQuery("jobs/lookup", { ids: id }));
  return { links: jobs.map((job) => ({ url: jobHref(job.id), label: [`The job with this id: ${job.handler} `, statusBadge(job)] })) };
}

/**
 * @param {string} field
 * @param {string} noun
 * @param {string} text
 * @returns {Promise<Finding>}
 */
async function byField(field, noun, text) {
  /** @type {JobPage} */
  const { jobs, next } = await call("GET", withQuery("jobs", { [field]: text, limit: PAGE }));
  const url = href("jobs", { [field]: text });
  if (jobs.length > 0) return { links: [{ url, label: `${next === null ? "" : "At least "}${plural(jobs.length, "job")} with this ${noun}` }] };
  return { links: [], gap: next === null ? undefined : { reason: `The search by ${noun} was cut short.`, url } };
}

/**
 * @param {string} name
 * @param {string} key
 * @returns {Promise<Finding>}
 */
async function byAddress(name, key) {
  /** @type {ActorPage} */
  const { actors, next } = await call("GET", withQuery("actors", { name, prefix: key, limit: PAGE }));
  const links = actors.filter((it) => it.key === key)
    .map(({ tenant }) => ({ url: actorHref(`${name}/${key}`, tenant), label: `The actor with this address in tenant ${tenant}` }));
  return { links, gap: next === null ? undefined : { reason: "The search for actors was cut short.", url: href("actors", { name, prefix: key }) } };
}

/**
 * A refusal concerns only one reading, so it does not fail the search.
 * @param {unknown} thrown
 * @returns {Finding}
 */
function refused(thrown) {
  const { status, message } = Failure.of(thrown);
  if (status === 400) return { links: [] };
  if (status === 403) return { links: [], gap: { reason: sentence(message) } };
  throw thrown;
}

/** @param {string} text */
function lookUp(text) {
  const [, name = "", key] = text.match(/^([^/]+)\/(.+)$/s) ?? [];
  const readings = [
    ID.test(text) && byId(text),
    NAME.test(name) && byAddress(name, key),
    byField("unique", "unique key", text),
    byField("key", "key", text),
    text.indexOf("=") > 0 && byField("metadata", "metadata", text),
    ...(NAME.test(text) ? ["queue", "handler", "tenant"].map((field) => byField(field, field, text)) : []),
  ];
  return Promise.all(readings.filter((it) => it !== false).map((it) => it.catch(refused)));
}

/**
 * Lists the matches. If there is certainly only one, the view gives way to it.
 * @param {{ text: string }} props
 */
export function Findings({ text }) {
  const [resource, setResource] = useState(/** @type {Resource<Finding[]>} */ ({}));
  const round = changes.use();
  useEffect(() => {
    let isCurrent = true;
    lookUp(text).then((data) => {
      if (!isCurrent) return;
      const links = data.flatMap((it) => it.links);
      if (links.length === 1 && !data.some((it) => it.gap)) replace(links[0].url);
      else setResource({ data });
    }, (thrown) => isCurrent && setResource({ error: Failure.of(thrown) }));
    return () => void (isCurrent = false);
  }, [text, round]);

  return h("div", { id: "findings", class: "stack", tabIndex: -1 }, loaded(resource, (findings) => {
    const [links, gaps] = [findings.flatMap((it) => it.links), findings.flatMap((it) => it.gap ?? [])];
    return [
      h("p", { role: "status" }, links.length > 0 ? `Matches for “${text}”:` : `Nothing matches “${text}”${gaps.length > 0 ? " so far" : ""}.`),
      links.length === 0 && h("p", null, SCOPE),
      h("ul", { class: "related" }, links.map(({ url, label }) => h("li", { key: url }, h("a", { href: url }, label)))),
      gaps.map(({ reason, url }) => h("p", { class: "muted" }, reason, " ", url && h("a", { href: url }, "Search further"))),
    ];
  }));
}

/** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
function find(event) {
  event.preventDefault();
  const url = href("find", { text: String(new FormData(event.currentTarget).get("id")).trim() });
  if (location.hash === url) refresh();
  location.hash = url;
}

export const findForm = () => h("form", { id: "by-id", role: "search", onSubmit: find },
  h("input", { name: "id", required: true, pattern: "\\s*[^\\s…].*", title: HINT, "aria-label": LABEL, placeholder: "Id, key, name, actor or key=value", autocomplete: "off" }),
  h("button", null, "Find"));
