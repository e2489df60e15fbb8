//! The limits and delays of a node's durable actors. The limits that stores use are in
//! `store/limits.rs`.

use std::time::Duration;

/// The maximum number of actors that have a turn on a node at once. Most only wait for a commit.
pub const TURNS_MAX: usize = 1_024;

/// The maximum number of concurrent turns of one tenant, so that its slow actors leave room for
/// other tenants.
pub const TENANT_TURNS_MAX: usize = 768;

/// The maximum number of concurrent turns of one actor type within a tenant, which leaves room for
/// the tenant's other types.
pub const TYPE_TURNS_MAX: usize = 512;

/// The maximum number of messages in one claim. A larger one would delay the calls that share its commit.
pub const CLAIMED_MESSAGES_MAX: usize = 128;

/// The maximum number of messages in one claim on a node with its own limits, where a claimed
/// message may have to wait.
pub const CLAIMED_UNDER_LIMITS_MAX: usize = 16;

/// The number of busy actors at which a node claims no more messages. Most of them wait for a limit.
pub const BUSY_ACTORS_MAX: usize = 4 * TURNS_MAX;

/// The maximum size of the calls that a node holds in memory, in units: one per call, plus one per
/// KiB of arguments. One tenant can use half. Further calls are enqueued like ordinary jobs.
pub const CALL_UNITS_MAX: usize = 32_768;

/// A call is stored once it has waited or run for this long. Operators can then see and cancel it.
pub const STORE_CALL_AFTER: Duration = Duration::from_secs(1);

/// The maximum number of stored calls whose arrival times an actor remembers (24 KiB). Timers can
/// overtake any further calls.
pub const ARRIVALS_MAX: usize = 1_024;

/// How long a node waits for another node to answer or store a call, before it stores the call itself.
pub const RELAYED_CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A call whose id is older than this may be a repeat. It is stored before it runs, so that a finished
/// message is not handled again, and one that crashes its node is counted.
pub const NEW_CALL_AGE: Duration = Duration::from_secs(1);

/// How long repeated calls are treated as possible causes of a crash after a node's start, a lost
/// link or a membership change. At other times they share turns, because most look like repeats
/// only because the caller chose their id.
pub const REPEATS_SUSPECTED_FOR: Duration = Duration::from_secs(60);

/// How many times a call can be forwarded: to the key's owner, and from there to a node that can
/// read the state.
pub const HOPS_MAX: u8 = 2;

/// How long a node sends no calls to a peer that has lost, refused or ignored one.
pub const PEER_BACKOFF: Duration = Duration::from_secs(1);

/// How often a node with busy actors checks the deadlines above.
pub const SWEEP_EVERY: Duration = Duration::from_millis(100);

/// The number of successive conflicts after which calls are stored, so that the store orders them.
pub const CONFLICTS_MAX: u8 = 3;

/// How long a node caches the store's answer that no pause or mesh-wide limit applies to a kind of
/// message. Each commit checks and renews the answer, so this only bounds how long handlers can do
/// wasted work after a change.
pub const CLEARANCE_TTL: Duration = Duration::from_secs(1);

/// The maximum size of two caches: the clearances of messages, and the peers' answers about which
/// states they can read.
pub const VERDICTS_MAX: usize = 4_096;

/// The maximum number of peers that are asked whether they can read a state.
pub const READERS_ASKED_MAX: usize = 64;

/// How long an actor waits for peers to answer whether they can read its state. It is long enough
/// to survive a lost connection.
pub const READERS_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node caches which peers can read a state, unless the membership changes.
pub const READERS_TTL: Duration = Duration::from_secs(10);

/// How long a stored message is reserved for its key's owner beyond `affinity_wait`. Waiting out a short
/// delay is cheaper than moving the actor, which costs a read on each of two nodes and a wasted turn.
pub const MESSAGE_WAIT: Duration = Duration::from_millis(250);

/// The pause between claims while they find no messages. Most notifications are about ordinary jobs.
pub const IDLE_CLAIM_PAUSE: Duration = Duration::from_millis(50);

/// For this long after a claim has found messages, claims do not pause.
pub const BUSY_CLAIMS_FOR: Duration = Duration::from_secs(1);

/// The delay before rerunning a message that was running when its node crashed. If an ordinary job
/// caused the crash, that job then crashes first.
pub const SUSPECT_DELAY: Duration = Duration::from_millis(250);

/// How long shelved fields are kept while no node knows them. It is long enough for a rollback that
/// is fixed after a weekend.
pub const SHELVED_FIELDS_TTL: Duration = Duration::from_secs(7 * 86_400);

/// The maximum size of the shelved fields with their paths, chosen so that a record still fits into
/// a parcel.
pub const SHELVED_BYTES_MAX: usize = 2 << 20;

/// The maximum number of missing fields that are probed individually. Each probe decodes the state.
pub const PROBED_FIELDS_MAX: usize = 32;

/// The depth to which a state is searched for unknown fields. Each level parses its part again.
pub const FIELD_DEPTH_MAX: usize = 24;

/// The delay of a repeating timer after crashes made its last message a dead letter. It starts
/// short, because a message with one attempt can be lost to a crash that it did not cause. It grows
/// tenfold with each consecutive dead letter.
pub const CRASHED_TIMER_DELAY: Duration = Duration::from_secs(30);

/// The maximum delay of a timer after crashes. Once the cause is fixed, the timer resumes within
/// this time without an operator.
pub const CRASHED_TIMER_DELAY_MAX: Duration = Duration::from_secs(86_400);

/// How often, on average, a job that awaits a stored message checks for a deadlock. Most calls end earlier.
pub const DEADLOCK_CHECK_EVERY: Duration = Duration::from_secs(1);

/// The maximum interval between deadlock checks. The interval doubles while the job has no
/// concurrency limit, because only a newly set limit could cause a deadlock.
pub const DEADLOCK_CHECK_EVERY_MAX: Duration = Duration::from_secs(30);

/// The maximum number of calls that are recorded as waiting for one limit. Each check reads all their jobs.
pub const WAITING_CALLS_MAX: usize = 256;
