// Names the API's types for JSDoc comments. tests/javascript/run generates `openapi` from api/openapi.json, so the
// type check fails if the page and the API disagree.

import type { components, paths } from "openapi";

type Schemas = components["schemas"];
type Json<Operation> = Operation extends { responses: { 200: { content: { "application/json": infer Body } } } } ? Body : never;

export type ActorMailbox = Schemas["ActorMailbox"];
export type ActorPage = Schemas["ActorPage"];
export type ActorSummary = Schemas["Actor"];
export type ActorTypes = Schemas["ActorTypes"];
export type Attention = Schemas["Attention"];
export type Bar = Schemas["Bar"];
export type ChildPage = Schemas["ChildPage"];
export type Done = Schemas["Done"];
export type Event = Schemas["Event"];
export type Group = Schemas["Group"];
export type History = Schemas["History"];
export type Job = Schemas["Job"];
export type JobDetail = Schemas["JobDetail"];
export type JobUpdate = Schemas["JobUpdate"];
export type Limit = Schemas["Limit"];
export type Node = Schemas["Node"];
export type Overview = Schemas["Overview"];
export type Pause = Schemas["Pause"];
export type Queue = Schemas["Queue"];
export type RelatedJob = Schemas["RelatedJob"];
export type Schedule = Schemas["Schedule"];
export type Session = Schemas["Session"];
export type TenantWeight = Schemas["TenantWeight"];
export type Singleton = Schemas["Singleton"];
export type Status = Schemas["Status"];
export type Wait = Schemas["Wait"];

export type Actor = Json<paths["/actors/{name}/{key}"]["get"]>;
export type JobPage = Json<paths["/jobs"]["get"]>;
export type JobCount = Json<paths["/jobs/count"]["get"]>;
export type Groups = Json<paths["/jobs/groups"]["get"]>;
export type BulkStep = Json<paths["/jobs/bulk"]["post"]>;

export type Action = Schemas["Bulk"]["action"];
export type LimitTarget = Pick<Limit, "scope" | "pattern">;
/** The statuses that the overview counts. */
export type Counted = Status & keyof Queue;
export type Counts = Pick<Queue, Counted | "estimated">;
/** A filter as in the URL: every value is text, and `status` is a list with commas. */
export type Filter = { [Field in keyof Schemas["Filter"]]?: string };
