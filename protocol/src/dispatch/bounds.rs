//! The shared bounds of the job scheduler, each with the reason for its value.

use std::time::Duration;

use crate::bounds::{CONNECT_TIMEOUT, FRAME_BYTES_MAX, RESPONSE_TIMEOUT, STEAL_BATCH_MAX};
use crate::store::bounds::CLAIM_MAX;

/// A handler poll that lasts this long counts as blocking its arbiter. It is reported, and other
/// jobs start on other arbiters.
pub const LONG_POLL: Duration = Duration::from_millis(50);

/// Arguments larger than this many bytes are not sent in a steal offer. The thief reads them from
/// the store instead.
pub const INLINE_ARGUMENT_BYTES_MAX: usize = 32 << 10;

/// How long a steal offer stays open before the victim takes it back. This is long enough for the
/// thief to connect once and to wait for two responses.
pub const OFFER_EXPIRY: Duration = Duration::from_secs(5);

/// The amount of work that a node claims in advance, regardless of the deque's configured capacity.
///
/// With short jobs, a deque of fixed size would be empty before the next claim is committed. This
/// much work outlasts a commit on a slow disk. The amount is still so small that an idle node could
/// not have run the jobs much sooner.
pub const WORK_AHEAD: Duration = Duration::from_millis(20);

/// The upper limit on the configured capacity of a deque. The length is reported to peers as a
/// `u32`, and a million buffered jobs are already minutes of work that other nodes could have
/// claimed.
pub const DEQUE_CAPACITY_MAX: usize = 1 << 20;

/// The upper limit on the configured number of steal requests per second from one peer, because the
/// rate limiter stores a timestamp for each request. Higher settings are clamped to this.
pub const STEAL_RATE_MAX: u32 = 1_000;

/// The maximum size in bytes of the complete jobs, with arguments, in one steal offer. Further jobs
/// are listed by id, and the thief reads them from the store. The rest of the frame has room for
/// [`STEAL_BATCH_MAX`] such entries.
pub const OFFER_INLINE_BYTES_MAX: usize = FRAME_BYTES_MAX / 2;

/// The longest time that a thief waits for a response before it counts the request as failed. The
/// connection has its own timeouts. This one is for a response that is lost inside the node, or
/// delayed by a slow handshake.
pub const ASK_TIMEOUT: Duration = Duration::from_millis(3_500);

/// The maximum number of jobs in an enqueued batch. It is also the number of in-flight inserts that
/// all tenants share. Beyond that number, callers are told to retry. 65,536 jobs of 1 KiB hold 64
/// MiB of memory while they wait for the store.
pub const INSERTS_MAX: usize = 1 << 16;

/// The number of in-flight inserts that a tenant may have regardless of other tenants. This share
/// keeps the tenant's jobs from being rejected while another tenant stores a full batch, which
/// takes about a second.
pub const INSERTS_SHARE_MIN: usize = INSERTS_MAX / 64;

/// The maximum total number of in-flight inserts: one batch of the maximum size, plus the minimum
/// share of 64 tenants.
pub const INSERTS_TOTAL_MAX: usize = INSERTS_MAX + 64 * INSERTS_SHARE_MIN;

/// The minimum interval between two nudges to the same peer. A nudge saves the peer up to one poll
/// interval (a second) and costs it a query. A delay of 2 ms loses little, and limits nudges to 500
/// per second.
pub const NUDGE_PAUSE: Duration = Duration::from_millis(2);

/// How long jobs go unannounced once SQL has enqueued several in quick succession, because PostgreSQL
/// serialises the commits of all transactions that send a notification.
pub const ANNOUNCE_EVERY: Duration = Duration::from_millis(100);

/// The default of `affinity_wait`. It is long enough to route a job, nudge the owner of the routing
/// key and let that owner claim the job, even on a distant database. It also covers the wait for a
/// slot on a half-loaded node with short jobs.
pub const AFFINITY_WAIT: Duration = Duration::from_millis(50);

/// The minimum time that a job waits for a free slot if its start was committed in advance. Only
/// then can the start be undone. This is over ten times the expected wait for short jobs, to allow
/// for busy CPUs, but still feels immediate to a person.
pub const STARTED_AHEAD_WAIT: Duration = Duration::from_millis(250);

/// The longest time that a crash suspect holds back other jobs. The limit applies once while the
/// suspect waits to run alone, and again while the suspect runs. Most jobs that kill their process
/// do so immediately, so waiting longer would cost more than it reveals.
pub const EXCLUSIVE_RUN_MAX: Duration = Duration::from_secs(5);

/// The longest total time that a job waits for the exclusive runs of crash suspects, however many
/// there are.
///
/// A job that keeps crashing its node interrupts other jobs too. With this limit, 60 of 64
/// one-second suspects get to run alone over the repeated crashes, so the innocent jobs lose only
/// one attempt.
pub const EXCLUSIVE_RUNS_TOTAL_MAX: Duration = Duration::from_secs(15);

/// The delay before retrying a failed write of an attempt's start or result.
pub const RECORD_AGAIN: Duration = Duration::from_millis(100);

/// The maximum number of callers that can await outcomes at once. Further callers are rejected.
pub const AWAITS_MAX: usize = 1 << 17;

/// The maximum number of jobs in one outcome lookup.
pub const LOOKUP_JOBS_MAX: usize = 512;

/// The maximum number of awaited jobs that are looked up per [`OUTCOME_POLL`] although no hint says
/// that they have finished. With [`AWAITS_MAX`] awaited jobs, each is looked up every 32 s.
pub const LOOKUP_ROTATION_MAX: usize = 8 * LOOKUP_JOBS_MAX;

/// The interval at which a node drops old watches. A watch is another process's request to be
/// notified when a job finishes. A node keeps a watch for one to two intervals, so this must exceed
/// `WATCH_AGAIN`.
pub const WATCH_TERM: Duration = Duration::from_secs(30);

/// The interval at which the store is polled for the outcomes of awaited jobs, in case no hint
/// reports that they have finished.
pub const OUTCOME_POLL: Duration = Duration::from_secs(1);

/// The minimum interval between a client's polls of the store for outcomes. A client thus polls at
/// most 40 times per second, not counting the first lookups of each job.
pub const EARLY_LOOKUP_TICK: Duration = Duration::from_millis(25);

const _: () = assert!(
    AWAITS_MAX.div_ceil(LOOKUP_ROTATION_MAX) as u64 * OUTCOME_POLL.as_secs() <= 32,
    "each job that is waited for has its turn every 32 s"
);

/// The upper limit on `STEAL_BACKOFF`. A thief never gives up on a victim that is still a live
/// member.
pub const STEAL_BACKOFF_MAX: Duration = Duration::from_secs(30);
const _: () = assert!(
    OFFER_EXPIRY.as_millis() >= CONNECT_TIMEOUT.as_millis() + 2 * RESPONSE_TIMEOUT.as_millis(),
    "an offer outlives the exchange that settles it"
);

const _: () = assert!(
    ASK_TIMEOUT.as_millis() > CONNECT_TIMEOUT.as_millis() + RESPONSE_TIMEOUT.as_millis(),
    "a request outlives the time-outs of its connection"
);
const _: () = assert!(
    OFFER_INLINE_BYTES_MAX > 2 * INLINE_ARGUMENT_BYTES_MAX,
    "a job that may travel whole fits an offer"
);
const _: () = assert!(
    OFFER_INLINE_BYTES_MAX + 64 * STEAL_BATCH_MAX < FRAME_BYTES_MAX,
    "an offer fits a frame: a named job is an id, a token and a tag"
);

/// The maximum number of untracked claims that a node remembers from one audit to the next. A claim
/// is untracked if the store lists it but the node does not hold it. Later audits handle any
/// further claims, once the remembered ones have been recovered.
pub const ORPHANS_MAX: usize = 4_096;

/// The maximum number of jobs in one call of a batch handler. It equals the size of the largest
/// claim.
pub const CHUNK_JOBS_MAX: usize = CLAIM_MAX;
