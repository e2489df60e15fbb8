//! Async job handlers, which are polled on the node's tenant arbiters (threads).

use futures_util::future::LocalBoxFuture;
use meshwork_actors::request::enqueue::Job;

use super::context::{DataType, JobContext};
use super::error::JobError;

/// An async function that runs jobs of one type.
///
/// This trait is implemented for every async function that takes the job, then up to five arguments that
/// implement [`FromAttempt`](super::FromAttempt), and returns `Result<J::Output, JobError>`. The future
/// does not need to be `Send`. Register the function with [`MeshBuilder::job`](crate::MeshBuilder::job).
/// See [`JobContext`] for an example.
///
/// By default a job that fails or panics is retried for three days, and each attempt may take 15
/// minutes. Use [`JobOptions`](crate::JobOptions) to change that. If no node can deserialize the job's
/// arguments, the job is not retried
/// automatically. It stays dead until you call [`Mesh::retry`](crate::MeshHandle::retry).
#[diagnostic::on_unimplemented(
    message = "this is not a job handler: expected an `async fn` that takes a job and up to five more arguments, and returns `Result<Job::Output, JobError>`",
    note = "to register a function that is not async, use `job_blocking`"
)]
pub trait JobHandler<J: Job, Args>: Clone + Send + Sync + 'static {
    /// Returns the shared data types that the handler's arguments require. See
    /// [`FromAttempt::needs`](super::FromAttempt::needs).
    fn needs() -> Vec<DataType>;
    /// Extracts the handler's arguments from `cx` and runs one attempt of `job`.
    fn call(&self, job: J, cx: &JobContext)
    -> LocalBoxFuture<'static, Result<J::Output, JobError>>;
}
