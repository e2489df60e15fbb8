// The types of the event stream, which the OpenAPI file does not describe. src/web/model.rs builds the state.
// A merge patch cannot hold null, so a missing value is absent, except inside an array.

export type Rate = "enqueued" | "started" | "done" | "stolen" | "failed" | "shed";
type Wait = "wait_p50_ms" | "wait_p99_ms" | "store_wait_p50_ms" | "store_wait_p99_ms";

/** One second of a series. */
export type Point = Record<"at_ms" | "queued" | Rate, number> & { [Field in Wait]?: number | null };

export type Load = { running: number; slots: number; queued: number };

/** `owners` has an index into `members` for each of the evenly spaced places on the ring. */
export type Ring = { members: string[]; shares: number[]; owners: number[] };

export type Change = { at_ms: number; node: string; change: string };

export type Demo = {
  nodes: Record<string, { life: string; region: number }>;
  totals: Partial<Record<Rate, number>>;
  regions: string[];
  places: [number, number][];
  one_way_ms: number[][];
  stealing: boolean;
  latency: boolean;
};

type InFlight = { ready: number; claimed: number; done: number };
export type Process = { name: string; state: string; pid: number; up_us: number };
export type Client = Process & { client: number; slots: number; in_flight: InFlight; collected: number };

export type Worker = Process & {
  worker: number;
  epoch: number;
  beat: number;
  finished: number;
  runs: string[];
  running: {
    closure: string;
    attempt: number;
    left_us: number | null;
    progress: { done: number; total: number; note: string } | null;
  } | null;
};

export type Passes = {
  taken_us: number;
  workers: Worker[];
  clients: Client[];
  in_flight: InFlight;
  counters: { requeued: number; poisoned: number };
};

export type State = {
  observer?: string;
  members: Record<string, { state: string; load?: Load; round_trip_ms?: number }>;
  /** The number of stolen jobs, by victim and thief. */
  stolen: Record<string, Record<string, number>>;
  log: Change[];
  ring?: Ring;
  totals: Record<Rate, number>;
  /** The newest point of each series. */
  flow: Record<string, Point>;
  passes?: Passes | { error: string };
  demo?: Demo;
};

/** The traffic since the previous event, as source, destination and count. */
export type Movement = Record<"gossip" | "steals", [string, string, number][]>;

/** A snapshot has `state` and `missed`. A change has `patch` and `moved`. */
export type FeedEvent = { state?: State; missed?: number; patch?: unknown; moved?: Movement };

/** A member as the Mesh view lists it. `life` is the status of its process in the demo. */
export type Member = State["members"][string] & { name: string; life?: string; share?: number };
export type Steal = { victim: string; thief: string; jobs: number };
