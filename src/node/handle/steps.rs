//! Reads the steps of a job, signals it and follows it, through the [`Mesh`] handle.

use futures_util::stream::BoxStream;
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::request::enqueue::{Job, Ticket};
use meshwork_actors::request::signal::{SendSignal, SignalError};
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::{StepRecord, StoreError};

use crate::follow::{JobUpdate, updates};
use crate::node::handle::mesh::Mesh;

impl Mesh {
    /// Sends a signal to a job, which [receives](crate::JobContext::receive) it now or later.
    ///
    /// Returns the id of the job once the signal is stored.
    ///
    /// # Errors
    /// Returns a [`SignalError`] if the request is invalid, if the job is unknown, has finished or has
    /// too many unread signals, or if the store fails.
    pub async fn signal(&self, signal: SendSignal) -> Result<JobId, SignalError> {
        self.admin().signal(signal).await
    }

    /// Returns a stream of a job's states and progress, which ends with its outcome or an error.
    ///
    /// The job may run on any node. The stream reads the store twice per second while you poll it, so it
    /// skips values that last for less than that.
    #[doc(alias = "watch")]
    pub fn follow<J: Job<Output: Send>>(
        &self,
        ticket: &Ticket<J>,
    ) -> BoxStream<'static, Result<JobUpdate<J::Output>, OutcomeError>> {
        updates(self.store(), ticket.id())
    }

    /// Returns the last 10 failed attempts of a job and its current or final one, oldest first.
    ///
    /// # Errors
    /// Returns [`StoreError`] if the store request fails.
    pub async fn attempts(&self, job: JobId) -> Result<Vec<crate::AttemptRecord>, StoreError> {
        self.admin().attempts(job).await
    }

    /// Returns the [steps](crate::JobContext::step) that a job has stored, oldest first.
    ///
    /// The list is empty if the job has no steps or is not in the store.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn show(mesh: meshwork::Mesh, job: meshwork::JobId) -> Result<(), meshwork::StoreError> {
    /// for step in mesh.steps(job).await? {
    ///     println!("{} in attempt {}: {:?}", step.name, step.attempt, step.result);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn steps(&self, job: JobId) -> Result<Vec<StepRecord>, StoreError> {
        self.admin().steps(job).await
    }
}
