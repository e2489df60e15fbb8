//! The limits that all store backends share, each with the reason for its value.

use std::time::Duration;

pub use crate::limits::HALT_DELAY;

use crate::limits::JOBS_AHEAD_MAX;

/// The default number of node crashes after which a job is marked dead. A crash counts only if the
/// job ran alone. One or two can be coincidence; after three, the job is the likely cause.
pub const CRASH_BUDGET: u32 = 3;

/// The default number of lease expiries that may interrupt a job before it is marked dead. This
/// allows for a laptop that is suspended every night for months. It also bounds a job that kills
/// its process when the crash cannot be detected.
pub const LEASE_EXPIRY_BUDGET: u32 = 100;

/// The maximum number of jobs that one claim takes, however many are requested. This is sixteen
/// times the default capacity of the deque.
pub const CLAIM_MAX: usize = 1_024;

/// The maximum number of waiting tenants that a poll lists, at one index lookup each. If the list
/// is full, the node assumes that some unlisted tenant has no job in the node's deque.
pub const LISTED_TENANTS_MAX: usize = 8;

/// The maximum number of late tenants that one search of a handler's jobs skips, at one index
/// lookup each. Further late tenants are served, so a million new tenants cannot stall a claim.
pub const LATE_TENANTS_MAX: usize = 256;

/// The number of late tenants that a claim skips per job, if the total exceeds
/// [`LATE_TENANTS_MAX`]. New tenants can then keep a round open only if they arrive this many times
/// faster than they are served.
pub const LATE_PER_JOB: usize = 16;

/// The maximum number of scheduled and failed jobs that one claim moves to the queued state,
/// earliest due time first. It is at least [`CLAIM_MAX`], so that a claim never misses a due job.
pub const PROMOTE_MAX: usize = CLAIM_MAX;

/// The maximum number of expired jobs that one request cancels for each of the store's two clocks.
/// Later requests cancel the rest. It equals [`CLAIM_MAX`], so that expired jobs do not get in the
/// way of a claim.
pub const EXPIRE_MAX: usize = CLAIM_MAX;

/// The maximum number of dependency updates in one transaction, which takes some tens of
/// milliseconds. Later claims and lease renewals process the rest.
pub const SETTLE_MAX: usize = 512;

/// The maximum number of replaced debounced jobs that get their outcome in one transaction. A job
/// counts once more for each KiB of the result, because each gets a copy.
pub const SHARE_MAX: usize = 8 * SETTLE_MAX;

/// The maximum number of jobs that one claim passes over because of mesh-wide limits, which takes
/// some tens of milliseconds. The next claim continues.
pub const PARK_MAX: usize = 4 * CLAIM_MAX;

/// The maximum number of parked jobs that one claim queues again. No claim could take more.
pub const UNPARK_MAX: usize = CLAIM_MAX;

/// The maximum number of a key's parked jobs that one claim skips because their tenants are at a
/// limit.
pub const PASS_OVER_MAX: usize = 256;

/// A claim unparks jobs for one limit key per requested job, plus this many keys.
pub const WAKES_EXTRA: usize = 16;

/// The time after which a limit key is checked again if its unparked jobs have not been claimed, for
/// example because they were cancelled.
pub const WAKE_FALLBACK_MS: u64 = 1_000;

/// A fast rate limit accumulates tokens for this many microseconds before it wakes nodes, so that
/// they do not claim once per token.
pub const TOKEN_BATCH_US: u64 = 25_000;

/// A claim looks for rivals only at gates with at most this many free permits. With more, the
/// rivals' nodes get permits anyway.
pub const RIVALS_MAX: usize = 64;

/// The maximum number of full token buckets that one claim deletes. Each claimed job creates at most
/// four.
pub const BUCKETS_FORGOTTEN_MAX: usize = 4 * CLAIM_MAX;

/// The maximum number of jobs in one page of a listing. With the longest errors, such a page is 4
/// MiB.
pub const LIST_MAX: usize = 1_000;

/// The maximum number of jobs that one listing request scans if no index matches its filter. This
/// takes some tens of milliseconds, during which a lease operation may have to wait.
pub const LIST_SCAN_MAX: u64 = 20_000;

/// The maximum number of index entries that one scan request reads, which takes about 10 ms.
pub const SCAN_ROWS_MAX: u64 = 2_000;

/// The maximum bytes of errors and arguments that one scan request searches. This takes about as
/// long as reading [`SCAN_ROWS_MAX`] entries.
pub const SCAN_BYTES_MAX: u64 = 1 << 20;

/// The time after which SQLite ends a scan request. A scan blocks all other requests, and uncached
/// rows take many times longer to read.
pub const SCAN_TIME_MAX: Duration = Duration::from_millis(10);

/// The time after which a search sends no further scan request, so that it answers within 200 ms.
pub const SEARCH_TIME_MAX: Duration = Duration::from_millis(150);

/// The maximum length of the arguments preview in a search result. It fills one line of a list.
pub const PREVIEW_BYTES_MAX: usize = 200;

/// The maximum number of groups of errors in an answer. With the longest errors, they are 400 KiB.
pub const ERROR_GROUPS_MAX: usize = 100;

/// The maximum number of jobs that one batch of a bulk action changes, which takes about 10 ms.
pub const BULK_STEP_MAX: usize = 200;

/// The minimum pause between two batches of a bulk action.
pub const BULK_PAUSE_MIN: Duration = Duration::from_millis(2);

/// The time after which one call of a bulk action returns, so that its caller can show progress.
pub const BULK_TIME_MAX: Duration = Duration::from_secs(1);

/// The number of most recent attempt errors that are kept per job.
pub const ATTEMPT_ERRORS_MAX: usize = 10;

/// The maximum number of steps of one job. A resumed attempt reads them all in one request.
pub const STEPS_MAX: usize = 1_024;

/// The maximum size of the [notes](crate::flow::notes) of one run, which is several thousand failures.
pub const NOTES_BYTES_MAX: usize = 4 << 20;

/// How long a flow that waits for a signal or a child stays in memory. A longer wait dwarfs the cost of
/// a suspension.
pub const RESIDENCY: Duration = Duration::from_millis(100);

/// An attempt that has lasted this long is suspended at its next wait, so that a paused queue or a new
/// limit reaches even a busy flow.
pub const RESIDENT_RUN_MAX: Duration = Duration::from_secs(10);

/// How long a resident flow waits for a notice about its new children before it polls them. This is
/// less than [`RESIDENCY`], so that the wait is stored before the flow is suspended.
pub const FIRST_POLL_DELAY: Duration = Duration::from_millis(80);

/// The size of a node's cache of suspended flows' steps. It holds two of the largest flows, or a
/// few hundred long ones.
pub const FLOW_CACHE_BYTES_MAX: usize = 20 << 20;

/// The minimum number of steps of a cached flow. Shorter flows are cheap to read, and would evict
/// long ones.
pub const CACHED_STEPS_MIN: usize = 8;

/// How long an unused flow stays cached, per step of the flow. Rereading evicted flows therefore
/// costs at most two steps per flow per minute, however long they are.
pub const CACHED_MS_PER_STEP: u64 = 30_000;

/// The maximum number of flows that wait in a node's memory, for each of its slots.
pub const RESIDENTS_PER_SLOT: usize = 8;

/// How long suspension is delayed when a combinator may be hiding a branch that awaits something
/// outside a step. Most wide joins have no such branch.
pub const HIDDEN_GRACE: Duration = Duration::from_secs(2);

/// How long suspension is delayed for a branch that awaits something outside a step. The delay must
/// be bounded, because the branch may itself be waiting for the code after the sleep.
pub const SUSPEND_GRACE: Duration = Duration::from_secs(30);

/// The maximum size of the results of one job's steps together, as JSON. It equals the largest page
/// of a listing.
pub const STEP_RESULTS_BYTES_MAX: usize = 4 << 20;

/// The maximum length of a step's name, which leaves room for an id or a hash after a label.
pub const STEP_NAME_BYTES_MAX: usize = 128;

/// The maximum size of a signal's payload, as JSON. This holds the body of a typical webhook.
pub const SIGNAL_BYTES_MAX: usize = 64 << 10;

/// The maximum number of unread signals of one job. Each needs a step to be read.
pub const UNREAD_SIGNALS_MAX: usize = STEPS_MAX;

/// The maximum number of children of one job. One transaction cancels them, in about a second.
pub const CHILDREN_MAX: usize = 10_000;

/// The maximum total size of the arguments of one step's children. It is a quarter of the commit
/// queue's capacity.
pub const CHILDREN_BYTES_MAX: usize = 16 << 20;

/// The maximum number of entries of a mailbox that an operator is shown.
pub const LISTED_MAIL_MAX: usize = 100;

/// The maximum number of mailbox entries in a trace. It covers all children, and the signals and
/// compensations of one run.
pub const TRACED_MAIL_MAX: usize = CHILDREN_MAX + 4 * STEPS_MAX;

/// The maximum number of descendants that a trace checks before it offers a rewind. Each costs a
/// few lookups per refresh.
pub const TRACED_DESCENDANTS_MAX: usize = 2_000;

/// The number of children on one page of a trace. They fit on one screen.
pub const TRACED_CHILDREN_MAX: usize = 20;

/// How often a wait is polled while concurrent steps keep its job from being suspended.
pub const WAIT_POLL_EVERY: Duration = Duration::from_secs(1);

/// The snooze duration of a wait without a timeout. Every snoozed job needs a due time, and this
/// one simply resumes waiting afterwards.
pub const WAIT_SNOOZE: Duration = Duration::from_secs(365 * 86_400);

/// The total number of characters for all children's errors in the result of one wait.
pub const CHILD_ERRORS_CHARS: usize = 32_768;

/// The minimum length to which a child's error is truncated, however many children there are.
pub const CHILD_ERROR_CHARS_MIN: usize = 256;

/// The size at which a batch of parcels is full. It delays other requests no more than one large job.
pub const SWAP_BYTES: usize = 1 << 20;

/// The size added to each parcel's payload, so that a batch has at most 1,024 parcels.
pub const STORED_PARCEL_OVERHEAD: usize = 1 << 10;

/// The age at which a sender takes its parcel back. A live receiver has polled at least twice by then.
pub const PARCEL_RETURN_MS: u64 = 3_000;

/// The age at which any node deletes a parcel, because both its sender and its receiver are gone.
pub const PARCEL_KEPT_MS: u64 = 60_000;

/// The maximum number of mail notices that the in-memory table buffers. Notices are best-effort.
pub const MAIL_NOTICES_MAX: usize = 256;

/// A suspended flow is due at most this long after its next sleep ends. The time covers slow commits.
pub const SUSPENSION_LAG_MAX_MS: u64 = 30_000;

/// A failed job is halted if it is due in more than this time.
pub const HALT_HORIZON: Duration = Duration::from_secs(1_000 * 365 * 86_400);

/// How long nodes keep passing an undecodable job to other nodes. It outlasts a typical rolling
/// deployment.
pub const UNDECODABLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Replaces [`UNDECODABLE_TIMEOUT`] for a job that blocks a serial key. It is enough to try a
/// dozen nodes.
pub const UNDECODABLE_SERIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Replaces [`UNDECODABLE_TIMEOUT`] for an undecodable signal, starting when a decodable signal is
/// queued behind it. That signal is probably a correction.
pub const UNDECODABLE_SIGNAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of unread signals that are searched for a correction of an undecodable one. Their
/// payloads total at most 1 MiB.
pub const CHECKED_SIGNALS_MAX: usize = 16;

/// The number of ancestors whose serial keys a compensation is checked against. Each costs a read.
pub const CHECKED_ANCESTORS_MAX: usize = 16;

/// The maximum number of attempts to read whether a job is a child, which matters if its result
/// does not round-trip through JSON. The job holds its slot meanwhile, so it gives up on a failing
/// store after about 30 s.
pub const RESULT_CHECKS_MAX: usize = 60;

/// The backoff between the attempts of [`RESULT_CHECKS_MAX`].
pub const RESULT_CHECK_BACKOFF: Duration = Duration::from_millis(500);

/// The number of a flow's descendants that its compensation is checked against. Each costs two
/// reads.
pub const CHECKED_DESCENDANTS_MAX: usize = 100;

/// The maximum number of jobs in one call of a batch handler. It equals the size of the largest
/// claim.
pub const CHUNK_JOBS_MAX: usize = CLAIM_MAX;

/// The maximum size of the arguments in one chunk, or of the followers in one turn. This is one commit.
pub const CHUNK_BYTES_MAX: usize = 4 << 20;

/// The longest wait for a chunk to fill. Its jobs are claimed meanwhile, and cannot be stolen.
pub const CHUNK_WAIT_MAX: Duration = Duration::from_secs(60);

/// The number of jobs in a node's chunk buffers at which the oldest chunk is closed early. Each 16
/// KiB of arguments counts as a job, so the buffers take at most 64 MiB.
pub const CHUNK_BUFFERED_MAX: usize = 4 * CHUNK_JOBS_MAX;

/// The maximum number of messages that an actor commits together. More would save little per message.
pub const TURN_MESSAGES_MAX: usize = 256;

/// The time after which a turn begins no further message, which bounds the delay of the first reply.
pub const TURN_TIME_MAX: Duration = Duration::from_millis(50);

/// The time after which a follower's handler is dropped, so that the earlier messages can commit.
/// That follower then leads the next turn.
pub const FOLLOWER_TIME_MAX: Duration = Duration::from_secs(1);

/// The maximum size of an actor's state as JSON. Each message decodes it, and each commit writes it.
pub const STATE_BYTES_MAX: usize = 1 << 20;

/// The maximum number of an actor's timers, which are stored with its state.
pub const TIMERS_MAX: usize = 64;

/// The maximum number of timers that a turn reads. It exceeds [`TIMERS_MAX`] because version 0.1.2
/// left obsolete timers in the store.
pub const LISTED_TIMERS_MAX: usize = 16 * TIMERS_MAX;

/// The most waiting messages that are listed for an actor. They fill one screen, and each costs a lookup.
pub const LISTED_MESSAGES_MAX: usize = 20;

/// How far an enqueuer's clock may be ahead before a search by time interval can miss jobs. Such a
/// search reads this far past the end of its interval.
pub const ACCEPTANCE_SKEW_MAX_MS: u64 = 10_000;

/// The delay before a due timer is claimed again, if earlier messages blocked it. Normally the turn
/// that finishes those messages fires the timer, so this matters only if a message finishes outside
/// a turn.
pub const TIMER_RECHECK: Duration = Duration::from_secs(1);

/// How long a finished message is safe from retention, so that a repeated call is not applied again. It
/// outlasts a restart or a failover of the database.
pub const MESSAGE_KEPT: Duration = Duration::from_secs(600);

/// The maximum number of actors that a node keeps in memory. Small ones then take about 6 MB.
pub const CACHED_STATES_MAX: usize = 24_000;

/// The total size of cached actor states at which a node starts evicting actors early.
pub const CACHED_BYTES_MAX: usize = 64 << 20;

/// An actor is evicted after one to about two of these periods without a message.
pub const CACHED_IDLE: Duration = Duration::from_secs(300);

/// The delay of a message whose actor's state this node cannot read.
pub const UNREADABLE_STATE_DELAY: Duration = Duration::from_secs(2);

/// The maximum number of old jobs that one request deletes, which takes a few milliseconds.
pub const PRUNE_MAX: usize = 512;

/// The size of a pruning batch in a store where it blocks all other writers. It takes about as long
/// as a commit.
pub const PRUNE_SMALL: usize = 64;

/// How long a round of pruning uses batches of [`PRUNE_SMALL`]. Full batches delete the rest, at a
/// lower cost per job.
pub const PRUNE_SMALL_FOR: Duration = Duration::from_secs(20);

/// The maximum number of jobs in one page of prerequisites. Each result can be up to 1 MiB, though
/// most are much smaller.
pub const PREREQUISITES_PAGE_MAX: usize = 256;

/// The maximum number of prerequisites that a listing shows per job. They can add 5 MB to a full page.
pub const LISTED_PREREQUISITES_MAX: usize = 100;

/// The interval between checks for old jobs, once all old jobs have been deleted.
pub const PRUNE_EVERY: Duration = Duration::from_secs(60);

/// The minimum pause between two pruning batches.
pub const PRUNE_PAUSE_MIN: Duration = Duration::from_millis(10);

/// The minimum retention period. A caller on another node needs time to read the outcome from the
/// store.
pub const RETENTION_MIN: Duration = Duration::from_secs(60);

/// The maximum number of retention rules. Each job of a sweep is compared with all of them.
pub const RETENTION_RULES_MAX: usize = 768;

/// How long the retention settings of a node still count after it has left. A restart must not give a node
/// with a shorter period the chance to delete jobs.
pub const DECLARATION_KEPT: Duration = Duration::from_secs(300);

/// The maximum number of compare-and-swap attempts to change the retention rules. Each conflict
/// means that another node has succeeded.
pub const RETENTION_TRIES_MAX: usize = 256;

/// How long the row of a departed node is kept at least. Its generation fences a process that was only frozen.
pub const DEPARTED_KEPT: Duration = Duration::from_secs(7 * 86_400);

/// The number of jobs that one request of a sweep reads. Reading is much cheaper than deleting.
pub const SWEEP_MAX: usize = 4 * PRUNE_MAX;

/// The maximum size of the log that is stored with a failed attempt, which is twice that of its error.
pub const ATTEMPT_LOG_BYTES_MAX: usize = 8 << 10;

/// The largest integer that every database backend can store.
pub const NUMBER_MAX: u64 = i64::MAX as u64;

/// The maximum number of finished jobs that the in-memory store keeps. The oldest are dropped
/// first.
pub const REMEMBERED_MAX: usize = 1 << 17;

/// The maximum number of unfinished jobs in the in-memory store. Further inserts are rejected as
/// busy.
pub const UNFINISHED_MAX: usize = 1 << 20;

/// The size of one commit, in units: one unit per row that a request may write, plus one per KiB of
/// text. This is large enough to amortize the cost of a commit, and small enough to delay a lease
/// operation by only some tens of milliseconds.
pub const BATCH_UNITS_MAX: usize = 4_096;

/// The maximum size of all requests waiting for a commit, in the same units. Further requests are
/// rejected as busy. Sixteen full commits are about a second of work, and at most 64 MiB of text.
pub const WAITING_UNITS_MAX: usize = 16 * BATCH_UNITS_MAX;

const _: () = assert!(PROMOTE_MAX >= CLAIM_MAX, "a claim finds every job that is due");
const _: () = assert!(CLAIM_MAX == JOBS_AHEAD_MAX, "one claim brings all that is claimed ahead");
const _: () = assert!(PRUNE_MAX <= BATCH_UNITS_MAX, "a commit has room for others beside it");
const _: () = assert!(WAITING_UNITS_MAX >= BATCH_UNITS_MAX, "a full commit may wait");
