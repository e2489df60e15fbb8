//! The bounds that several pass modules use, each with the reason for its value.

use std::time::Duration;

use crate::bounds::NAME_BYTES_MAX;

/// The maximum number of clients of a pass file. Each takes a 256-byte row and a range of slots.
pub const PASS_CLIENTS_MAX: u32 = 256;

/// The minimum number of slots per client, which fills one word of the completion bitmap. Each slot
/// holds one pass in flight.
pub const PASS_CLIENT_SLOTS_MIN: u32 = 64;
/// The maximum number of slots per client. It keeps a scan of the client's completions under a
/// microsecond.
pub const PASS_CLIENT_SLOTS_MAX: u32 = 4_096;

/// The maximum number of slots of all clients together, limited by the bits available in the
/// fencing token.
pub const PASS_SLOTS_MAX: u32 = 1 << 18;

/// The maximum number of workers of a pass file. Having more threads than CPUs gains nothing.
pub const PASS_WORKERS_MAX: u32 = 1_024;

/// The exclusive upper limit on the size of a pass's arguments or result, in bytes. The length
/// fields of calls and replies can hold it with one bit to spare.
pub const PASS_PAYLOAD_BYTES_END: usize = 1 << 19;

/// The maximum length of a worker, client or closure name in a pass file, in bytes of UTF-8. Longer
/// names are truncated. It is less than [`NAME_BYTES_MAX`] so that a closure's row fits in one
/// cache line.
pub const PASS_NAME_BYTES_MAX: usize = 48;

/// The maximum size of a pass's trace context, in bytes: the `traceparent` plus 56 bytes of
/// `tracestate`. Together with its length and a deadline, it fills the two cache lines that each
/// slot has for rarely used fields.
pub const PASS_TRACE_BYTES_MAX: usize = 112;

/// The interval at which clients and workers scan the slots for unannounced changes. They never
/// sleep for longer than this interval, so it bounds the delay when a killed process leaves a step
/// undone.
pub const PASS_POLL_EVERY: Duration = Duration::from_millis(100);

/// The interval between the heartbeats of workers and clients.
pub const PASS_BEAT_EVERY: Duration = Duration::from_millis(100);
/// The interval at which a watchdog checks the heartbeats.
pub const PASS_WATCH_EVERY: Duration = Duration::from_millis(50);

/// How long the heartbeat of a worker or client must be stalled, by default, before a watchdog
/// checks its file lock.
pub const PASS_GRACE: Duration = Duration::from_millis(300);

const _: () = assert!(
    PASS_GRACE.as_millis() >= 2 * PASS_BEAT_EVERY.as_millis() + 2 * PASS_WATCH_EVERY.as_millis(),
    "a row that missed one beat is not looked at"
);

/// The maximum number of open lock files in one process. Each open handle has one lock file. The
/// number is fixed because the fork handler must release all lock files in the child, and cannot
/// allocate there.
pub const PASS_LOCK_FILES_MAX: usize = 256;

/// How long to wait for another process to finish creating a pass file. Creation takes
/// milliseconds, but a process that is stopped midway blocks all others, so an error is reported
/// after this time.
pub const PASS_CREATION_WAIT: Duration = Duration::from_secs(30);

/// The default time that a pass waits while no live worker has its closure. Restarting a worker
/// takes less time than this.
pub const PASS_NO_WORKER_AFTER: Duration = Duration::from_secs(5);

/// The number of times that a pass can start beyond its attempt limit, if its process keeps dying
/// while other passes are running too. This bounds the crashes caused by a faulty pass that never
/// gets to run alone.
pub const PASS_EXTRA_STARTS: u8 = 3;

const _: () = assert!(
    PASS_SLOTS_MAX >= 64 * PASS_CLIENT_SLOTS_MAX,
    "64 clients can have the widest range, and so can the default 16"
);
const _: () = assert!(
    PASS_CLIENTS_MAX * PASS_CLIENT_SLOTS_MIN <= PASS_SLOTS_MAX,
    "all clients can have the narrowest range"
);
const _: () =
    assert!(PASS_NAME_BYTES_MAX <= NAME_BYTES_MAX && PASS_NAME_BYTES_MAX.is_multiple_of(8));
