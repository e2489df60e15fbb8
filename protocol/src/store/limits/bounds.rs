//! The shared bounds of mesh-wide limits, each with the reason for its value.

use crate::job::costs::LIMIT_KEYS_MAX;
use crate::store::bounds::{CLAIM_MAX, SETTLE_MAX};

/// The maximum number of replaced debounced jobs that receive their outcome in one transaction.
/// Each gets a copy of the result, so every KiB of each copy counts as one more job.
pub const SHARE_MAX: usize = 8 * SETTLE_MAX;

/// The maximum number of parked jobs that one claim queues again. No claim could take more.
pub const UNPARK_MAX: usize = CLAIM_MAX;

/// In each lane, a claim looks at this many more of a tenant's resuming flows than it can take,
/// because some may lack a permit. Those behind them wait for a later claim, or for a token.
pub const RESUMING_SKIPPED_MAX: usize = 16;

/// A search for held flows gives up after it has visited this many tenants in vain. The next search
/// continues with the following tenant.
pub const RESUMING_VISITS_MAX: usize = 16;

/// The maximum number of priorities at which one claim searches for held flows.
pub const RESUMING_LEVELS_MAX: usize = 8;

/// The time after which a limit key is checked again if it has unparked jobs or saves tokens for one,
/// because those jobs may never start.
pub const WAKE_FALLBACK_MS: u64 = 1_000;

/// A fast rate limit accumulates tokens for this many microseconds before it wakes nodes, so that
/// they do not send a separate claim for each token.
pub const TOKEN_BATCH_US: u64 = 25_000;

/// A claim looks for rivals (other nodes' jobs that wait for the same permits) only at gates with
/// at most this many free permits. If more are free, the other nodes get permits anyway.
pub const RIVALS_MAX: usize = 64;

/// The maximum number of full token buckets that one claim deletes. Each claimed job creates at most
/// one per gate.
pub const BUCKETS_FORGOTTEN_MAX: usize = (LIMIT_KEYS_MAX + 3) * CLAIM_MAX;

/// The maximum number of ended pauses that one request deletes. Each request adds at most one.
pub const PAUSES_FORGOTTEN_MAX: usize = 256;
