//! The order of the jobs that wait at a gate.

use std::cmp::Reverse;

use crate::id::Tenant;

/// The priority, due time and seq of a waiting job. The lowest sort key goes first.
pub type JobSortKey = (Reverse<i16>, u64, u64);

/// A job that is parked at a limit key.
#[derive(Clone, Debug)]
pub struct ParkedJob {
    /// The job's priority, due time and seq.
    pub job: JobSortKey,
    /// The job's tenant.
    pub tenant: Tenant,
    /// The job's cost at that key.
    pub cost: u64,
}

impl ParkedJob {
    /// Returns a predicate for `take_while` that ends a list at the first job whose predecessors cost
    /// more than `tokens`, and includes that job.
    pub fn within(tokens: u64) -> impl FnMut(&Self) -> bool {
        let (mut ahead, mut is_over) = (0, false);
        move |job| {
            let was_over = std::mem::replace(&mut is_over, ahead > tokens);
            ahead += job.cost;
            !was_over
        }
    }
}
