//! Keeps cheap jobs from starving a costly one.
//!
//! A limit key *saves* tokens for the parked job whose turn it is. Other jobs of at most its priority
//! may use only the tokens beyond that, unless their own saving began earlier. Each lane of a key has at
//! most one saving, which is stored with its wake, so the lanes take turns. A saving ends when its job is
//! claimed or waits for another gate. Claims renew it every second, and it expires if they do not.
//!
//! A job could lose its turn at each of two full keys while it waits at the other. So if it moves on to
//! a key that is *shared* more widely, the first key *keeps* a saving for it, which includes a permit.
//! A key is shared more widely if jobs of other tenants wait only there, or else if it is
//! [wider](super::Rules::width). Jobs thus collect their keys in one order, and cannot deadlock.

use super::order::JobSortKey;
use crate::job::queue::HandlerQueue;

/// The tokens that a limit key saves for one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saving {
    /// The job's handler and queue.
    pub lane: HandlerQueue,
    /// The job's priority, the monotonic time at which the saving began, and the job's seq.
    pub job: JobSortKey,
    /// The number of tokens.
    pub tokens: u64,
    /// The monotonic time at which the saving ends, in case no node comes for the job.
    pub until_ms: u64,
    /// Whether the job waits at another key. The saving then includes a permit.
    pub is_kept: bool,
}

/// The sum of several savings.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Saved {
    pub(super) permits: u64,
    pub(super) tokens: u64,
}
