//! Checks the costs of new jobs before they are enqueued.

use meshwork_protocol::store::CheckCosts;

use crate::request::enqueue::{EnqueueError, UntypedEnqueue};
use crate::store::messages::StoreRecipient;

/// Refuses a job whose cost can never fit into the rate of its limit key. Sends no request unless a
/// job has costs.
///
/// # Errors
/// Returns [`EnqueueError::Cost`] for such a job, or the error of the store.
pub async fn check_costs(
    store: &StoreRecipient<CheckCosts>,
    jobs: &[UntypedEnqueue],
) -> Result<(), EnqueueError> {
    let costs: Vec<_> = jobs.iter().filter_map(|it| it.limit_costs.clone()).collect();
    if !costs.is_empty() {
        // The box keeps the futures of jobs without costs small.
        Box::pin(store.call(CheckCosts { costs })).await??;
    }
    Ok(())
}
