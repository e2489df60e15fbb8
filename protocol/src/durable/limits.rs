//! The bounds and delays of a node's durable actors. Those that stores know are in `store/limits.rs`.

use std::time::Duration;

/// The maximum number of actors that have a turn on a node at once. Most only wait for a commit.
pub const TURNS_MAX: usize = 1_024;

/// The part of those turns that one tenant can have, so that its slow actors leave room for other tenants.
pub const TENANT_TURNS_MAX: usize = 768;

/// The part that one type of one tenant can have, so that it leaves room for the tenant's other types.
pub const TYPE_TURNS_MAX: usize = 512;

/// The maximum number of messages in one claim. A larger one would delay the calls that share its commit.
pub const CLAIMED_MESSAGES_MAX: usize = 128;

/// The same on a node with limits of its own, where a claimed message may have to wait.
pub const CLAIMED_UNDER_LIMITS_MAX: usize = 16;

/// The number of busy actors at which a node claims no more messages. Most of them wait for a limit.
pub const BUSY_ACTORS_MAX: usize = 4 * TURNS_MAX;

/// The size of the calls that a node holds in memory, in units: one per call, plus one per KiB of arguments.
/// One tenant can have half. Further calls are enqueued, under the limits of any other job.
pub const CALL_UNITS_MAX: usize = 32_768;

/// A call is stored once it has waited or run for this long. Operators can then see and cancel it.
pub const CALL_PATIENCE: Duration = Duration::from_secs(1);

/// The number of stored calls whose arrival an actor remembers, in 24 KiB. Timers can overtake further ones.
pub const ARRIVALS_MAX: usize = 1_024;

/// How long a node waits for another node to answer or store a call, before it stores the call itself.
pub const RELAY_PATIENCE: Duration = Duration::from_secs(2);

/// A call whose id is older than this may be a repeat. It is stored before it runs, so that a finished
/// message is not handled again, and one that crashes its node is counted.
pub const NEW_CALL_AGE: Duration = Duration::from_secs(1);

/// For this long after a node's start, a lost link or a change of the members, a repeated call may have caused
/// a crash. At other times such calls share turns, because most only have an id that the caller has chosen.
pub const REPEATS_SUSPECTED_FOR: Duration = Duration::from_secs(60);

/// How often a call can be passed on: to the key's owner, and from there to a node that can read the state.
pub const HOPS_MAX: u8 = 2;

/// How long a node sends no calls to a peer that has lost, refused or ignored one.
pub const PEER_PAUSE: Duration = Duration::from_secs(1);

/// How often a node with busy actors checks the deadlines above.
pub const SWEEP_EVERY: Duration = Duration::from_millis(100);

/// The number of successive conflicts after which calls are stored, so that the store orders them.
pub const CONFLICTS_MAX: u8 = 3;

/// How long the store's word counts that no pause or mesh-wide limit applies to a kind of message. Each
/// commit checks and renews it, so this only bounds how long after a change a handler can run in vain.
pub const CLEARANCE: Duration = Duration::from_secs(1);

/// The maximum number of clearances, and of opinions on states, that a node remembers.
pub const VERDICTS_MAX: usize = 4_096;

/// The maximum number of peers that are asked whether they can read a state.
pub const READERS_ASKED_MAX: usize = 64;

/// How long an actor waits for peers that do not answer. It outlasts a lost connection.
pub const READERS_PATIENCE: Duration = Duration::from_secs(3);

/// How long their answers count, unless the membership changes.
pub const READERS_KEPT: Duration = Duration::from_secs(10);

/// How long a stored message is reserved for its key's owner beyond `affinity_wait`. Waiting out a short
/// delay is cheaper than moving the actor, which costs a read on each of two nodes and a wasted turn.
pub const MESSAGE_WAIT: Duration = Duration::from_millis(250);

/// The pause between claims while they find no messages. Most notifications are about ordinary jobs.
pub const IDLE_CLAIM_PAUSE: Duration = Duration::from_millis(50);

/// For this long after a claim has found messages, claims do not pause.
pub const BUSY_CLAIMS_FOR: Duration = Duration::from_secs(1);

/// The delay of a message that was running in a crash. If a job has caused that, it crashes first.
pub const SUSPECT_DELAY: Duration = Duration::from_millis(250);

/// How long fields are kept that no node knows. It outlasts a rollback that is repaired after a weekend.
pub const SHELF_LIFE: Duration = Duration::from_secs(7 * 86_400);

/// The maximum size of those fields with their paths. A record then still fits into a parcel.
pub const SHELF_BYTES_MAX: usize = 2 << 20;

/// How many names of missing fields are examined one by one. Each costs a decoding of the state.
pub const PROBED_FIELDS_MAX: usize = 32;

/// The depth to which a state is searched for unknown fields. Each level parses its part again.
pub const FIELD_DEPTH_MAX: usize = 24;

/// The delay of a repeating timer whose last message has died in crashes. It is short, because a message with
/// one attempt can die of another's crash, and grows tenfold with each such message in a row.
pub const CRASHED_TIMER_DELAY: Duration = Duration::from_secs(30);

/// The longest such delay, after which a repaired timer continues without an operator.
pub const CRASHED_TIMER_DELAY_MAX: Duration = Duration::from_secs(86_400);

/// How often, on average, a job that awaits a stored message checks for a deadlock. Most calls end earlier.
pub const DEADLOCK_CHECK_EVERY: Duration = Duration::from_secs(1);

/// That pause doubles up to this while the job has no concurrency limit, because only a new one can matter.
pub const DEADLOCK_CHECK_EVERY_MAX: Duration = Duration::from_secs(30);

/// The maximum number of calls that are recorded as waiting for one limit. Each check reads all their jobs.
pub const WAITING_CALLS_MAX: usize = 256;
