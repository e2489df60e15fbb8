//! Validation of enqueue requests that go directly to the store instead of through a node's deque.

use std::time::Duration;

use meshwork_protocol::dispatch::placement::check_job;
use meshwork_protocol::job::JobSpec;

use super::batch::Batch;
use super::enqueue::{EnqueueError, UntypedEnqueue};
use super::json::check_batch;

/// Checks the size limits of a batch, and returns its requests.
pub(crate) fn checked_requests(batch: Batch) -> Result<Vec<UntypedEnqueue>, EnqueueError> {
    let requests = batch.into_jobs()?;
    check_batch(&requests)?;
    Ok(requests)
}

/// Validates a job with the checks that a node applies on enqueue.
pub(crate) fn checked_job(job: JobSpec) -> Result<JobSpec, EnqueueError> {
    check_job(job).map_err(|refusal| EnqueueError::refused(refusal, Duration::ZERO))
}
