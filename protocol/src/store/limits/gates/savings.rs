//! Keeps cheap jobs from starving a costly one.
//!
//! A limit key *saves* tokens for the parked job whose turn it is. Jobs that come later by priority and
//! age may use only the tokens beyond that. Each lane of a key has at most one saving, which is stored
//! with its wake. A saving ends when its job is claimed or waits for another gate. Claims renew it
//! every second, and it expires if they do not.

use super::order::JobSortKey;
use crate::job::queue::HandlerQueue;

/// The tokens that a limit key keeps for one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saving {
    /// The job's handler and queue.
    pub lane: HandlerQueue,
    /// The job's priority, due time and seq.
    pub job: JobSortKey,
    /// The number of tokens.
    pub tokens: u64,
    /// The monotonic time at which the saving ends, in case no node comes for the job.
    pub until_ms: u64,
}
