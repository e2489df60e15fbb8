//! The methods of [`Client`] that look up and change jobs, queues and limits.

use std::time::Duration;

use futures_util::stream::BoxStream;
use meshwork_actors::admin::{Admin, LimitError, QueueError, RewindError};
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::request::enqueue::{Enqueue, Job, Ticket};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::request::signal::{SendSignal, SignalError};
use meshwork_protocol::id::{JobId, NodeId, QueueName, Tenant};
use meshwork_protocol::store::jobs::retention::policy::{RetentionError, RetentionStatus};
use meshwork_protocol::store::limits::rules::{Limit, LimitStatus, LimitTarget};
use meshwork_protocol::store::{
    BulkAction, Counts, JobDetails, JobQuery, JobRow, NodeStatus, QueueStatus, SearchCursor,
    SearchPage, StepRecord, StoreError,
};

use super::Client;
use crate::actors::actor::DurableActor;
use crate::actors::calls::{CallError, StateError, is_message, may_await, state};
use crate::jobs::follow::tail::{TailEvents, events};
use crate::jobs::follow::{JobUpdate, updates};

/// Each of these methods has the semantics and the errors of the [`Mesh`](crate::Mesh) method with
/// the same name. All except `rewind` are safe to call again after a store error.
impl Client {
    /// Sends a signal to a job, like [`Mesh::signal`](crate::Mesh::signal).
    ///
    /// # Errors
    /// Returns a [`SignalError`] if the signal is refused or the store fails.
    pub async fn signal(&self, signal: SendSignal) -> Result<JobId, SignalError> {
        crate::jobs::effects::may_send()?;
        self.admin()?.signal(signal).await
    }

    /// Signals a flow, and starts the flow if it does not exist, like
    /// [`Mesh::signal_or_start`](crate::Mesh::signal_or_start).
    pub async fn signal_or_start<J: Job>(
        &self,
        signal: SendSignal,
        job: Enqueue<J>,
    ) -> Result<Ticket<J>, SignalError> {
        crate::jobs::effects::may_send()?;
        let job = self.placer().await?.place(job.into_untyped()?)?;
        Ok(Ticket::of_request(job.spec.id, self.admin()?.signal_or_start(signal, job).await?))
    }

    /// Runs a flow again from `step`, like [`Mesh::rewind`](crate::Mesh::rewind).
    pub async fn rewind(&self, job: impl Into<JobId>, step: &str) -> Result<(), RewindError> {
        self.admin()?.rewind(job.into(), step).await
    }

    /// Enqueues a job and waits for its result, like [`Mesh::call`](crate::Mesh::call).
    pub async fn call<J: Job>(&self, job: impl IntoEnqueue<J>) -> Result<J::Output, CallError> {
        let job = job.into_enqueue();
        may_await()?;
        let (is_message, is_shared) = (job.request().is_some_and(is_message), job.is_shared());
        let job = self.enqueue(job).await?.id();
        let reply = async { Ok(self.await_job(job, Some(J::NAME)).await?.into_result()?) };
        match is_message {
            true => self.0.connection.stalls.guard(job, is_shared, reply).await,
            false => reply.await,
        }
    }

    /// Reads the state of a durable actor, like [`Mesh::actor_state`](crate::Mesh::actor_state).
    pub async fn actor_state<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
    ) -> Result<Option<A>, StateError> {
        state(self.admin()?, tenant, key).await
    }

    /// Follows a job, like [`Mesh::follow`](crate::Mesh::follow).
    pub fn follow<J: Job<Output: Send>>(
        &self,
        ticket: &Ticket<J>,
    ) -> BoxStream<'static, Result<JobUpdate<J::Output>, OutcomeError>> {
        updates(self.tail(ticket.id(), None))
    }

    pub(crate) fn tail(&self, job: JobId, from: Option<u64>) -> TailEvents {
        match self.open_store() {
            Ok(_) => events(self.0.connection.poller.clone(), Some(self.live().clone()), job, from),
            Err(_) => Box::pin(futures_util::stream::iter([Err(OutcomeError::Stopped)])),
        }
    }

    /// Reads the current state and progress of jobs. Unknown ids are omitted from the result.
    pub async fn lookup(&self, jobs: Vec<JobId>) -> Result<Vec<JobRow>, StoreError> {
        self.admin()?.lookup(jobs).await
    }

    /// Returns a job's options, arguments, result and errors, or `None` if it is not in the store.
    pub async fn job_details(&self, job: JobId) -> Result<Option<JobDetails>, StoreError> {
        self.admin()?.details(job, usize::MAX).await
    }

    /// Returns one page of the jobs that match `query`.
    pub async fn search(
        &self,
        query: &JobQuery,
        cursor: Option<SearchCursor>,
        max: usize,
    ) -> Result<SearchPage, StoreError> {
        self.admin()?.search(query, cursor, max).await
    }

    /// Cancels a job. Returns `false` if the job has already finished or is not in the store.
    ///
    /// A job that has not started is cancelled immediately. The node of a running job is notified
    /// through PostgreSQL. On SQLite or behind a connection pooler, that node detects the
    /// cancellation at its next lease renewal, within 5 s by default. The node then proceeds as for
    /// [`Mesh::cancel`](crate::Mesh::cancel).
    pub async fn cancel<J: Job>(&self, ticket: &Ticket<J>) -> Result<bool, StoreError> {
        Ok(!self.cancel_all(vec![ticket.id()]).await?.is_empty())
    }

    /// Cancels several jobs, and returns the ids of those that had not yet finished.
    pub async fn cancel_all(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        let cancelled = self.admin()?.apply(BulkAction::Cancel, jobs).await?;
        for job in &cancelled {
            // Notify the callers that await this job. If the channel is full, they get the outcome
            // from the next poll instead.
            let _ = self.0.connection.cancelled.try_send(*job);
        }
        Ok(cancelled)
    }

    /// Requeues a dead, cancelled or halted job. Returns `false` if the job was not requeued.
    pub async fn retry<J: Job>(&self, ticket: &Ticket<J>) -> Result<bool, StoreError> {
        Ok(!self.retry_all(vec![ticket.id()]).await?.is_empty())
    }

    /// Requeues several dead, cancelled or halted jobs, and returns the ids of those that were requeued.
    pub async fn retry_all(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.admin()?.apply(BulkAction::Retry, jobs).await
    }

    /// Makes delayed, snoozed and retrying jobs due at once, and returns the ids of those jobs. The
    /// tokio runtime must have a timer.
    pub async fn run_now(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.admin()?.apply_all(BulkAction::RunNow, jobs).await
    }

    /// Deletes jobs that are not running, and returns their ids. The tokio runtime must have a timer.
    pub async fn delete_jobs(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.admin()?.apply_all(BulkAction::Delete, jobs).await
    }

    /// Returns the steps that a job has stored, oldest first.
    pub async fn steps(&self, job: JobId) -> Result<Vec<StepRecord>, StoreError> {
        self.admin()?.steps(job).await
    }

    /// Counts all jobs by state.
    pub async fn counts(&self) -> Result<Counts, StoreError> {
        self.admin()?.counts().await
    }

    /// Lists the nodes, by the reports that they write to the store.
    pub async fn nodes(&self) -> Result<Vec<NodeStatus>, StoreError> {
        self.admin()?.nodes().await
    }

    /// Requests that a node drains and stops. Returns `false` if the store lists no such node.
    pub async fn drain_node(&self, node: &NodeId) -> Result<bool, StoreError> {
        self.admin()?.drain(node).await
    }

    /// Pauses a queue on all nodes. Returns `false` if the queue was already paused.
    pub async fn pause_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        Ok(self.admin()?.set_paused(QueueName::new(queue)?, true).await?)
    }

    /// Resumes a paused queue. Returns `false` if the queue was not paused.
    pub async fn resume_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        Ok(self.admin()?.set_paused(QueueName::new(queue)?, false).await?)
    }

    /// Lists the queues that are paused or have waiting jobs, sorted by name.
    pub async fn queues(&self) -> Result<Vec<QueueStatus>, StoreError> {
        self.admin()?.queues().await
    }

    /// Sets a limit over all nodes. Returns `false` if exactly this limit was set already.
    pub async fn set_limit(
        &self,
        target: impl Into<LimitTarget>,
        limit: Limit,
    ) -> Result<bool, LimitError> {
        self.admin()?.set_limit(target.into(), Some(limit)).await
    }

    /// Removes the limit that has exactly this target. Returns `false` if there was none.
    pub async fn remove_limit(&self, target: impl Into<LimitTarget>) -> Result<bool, LimitError> {
        self.admin()?.set_limit(target.into(), None).await
    }

    /// Lists the mesh-wide limits with their current use and backlog, sorted by scope and pattern.
    pub async fn limits(&self) -> Result<Vec<LimitStatus>, StoreError> {
        self.admin()?.limits(None).await
    }

    /// Sets how long the finished jobs that match `selector` are kept. Returns `false` if exactly
    /// this rule was set already.
    pub async fn set_retention(
        &self,
        selector: &str,
        age: impl Into<Option<Duration>>,
    ) -> Result<bool, RetentionError> {
        self.admin()?.set_retention(selector, age.into()).await
    }

    /// Removes the retention rule with this selector. Returns `false` if none was stored.
    pub async fn remove_retention(&self, selector: &str) -> Result<bool, RetentionError> {
        self.admin()?.remove_retention(selector).await
    }

    /// Lists the retention rules of the mesh, sorted by selector.
    pub async fn retention(&self) -> Result<Vec<RetentionStatus>, StoreError> {
        self.admin()?.retention().await
    }

    pub(super) fn admin(&self) -> Result<Admin<'_>, StoreError> {
        Ok(Admin::new(self.open_store()?, None))
    }
}
