//! Follows a chain of jobs that were cancelled because a prerequisite did not succeed.

use std::collections::BTreeMap;

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::limits::LIST_MAX;
use meshwork_protocol::store::{CancelledDependants, StoreResult};

use super::messages::StoreHandle;

/// Returns up to `max` jobs that were cancelled because of `jobs`, directly or through other
/// cancelled jobs.
///
/// The oldest comes first, so replaying them in batches requeues each prerequisite no later than
/// its dependants.
///
/// # Errors
///
/// Returns the error of the first store request that fails.
pub async fn cancelled_because_of(
    store: &StoreHandle,
    jobs: &[JobId],
    max: usize,
) -> StoreResult<Vec<JobId>> {
    let (mut found, mut unvisited) = (BTreeMap::new(), jobs.to_vec());
    while !unvisited.is_empty() && found.len() < max {
        let jobs = unvisited.split_off(unvisited.len().saturating_sub(LIST_MAX));
        for (seq, job) in store.call(CancelledDependants { jobs, max }).await? {
            if found.insert(seq, job).is_none() {
                unvisited.push(job);
            }
        }
    }
    Ok(found.into_values().take(max).collect())
}
