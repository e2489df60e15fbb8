//! The methods of [`MeshHandle`] that read, follow, cancel and retry jobs, and pause their queues.

use futures_util::stream::BoxStream;
use meshwork_actors::admin::QueueError;
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::request::enqueue::{Job, Ticket};
use meshwork_protocol::id::{JobId, QueueName};
use meshwork_protocol::store::jobs::attempts::AttemptRecord;
use meshwork_protocol::store::{BulkAction, Counts, JobDetails, JobRow, QueueStatus, StoreError};

use crate::MeshHandle;
use crate::jobs::follow::{JobUpdate, updates};

impl MeshHandle {
    /// Cancels a job, whichever node holds it. Returns `false` if the job has already finished or
    /// is not in the store.
    ///
    /// A job that has not started is cancelled immediately and never runs. A running handler is
    /// notified through [`JobContext::cancelled`], and is dropped if it does not return within
    /// [`MeshBuilder::cancel_grace`]. The job is not retried. If the handler still returns a
    /// result, that result becomes the job's outcome.
    ///
    /// A node notifies the node that runs the job by datagram, and a client notifies it through
    /// PostgreSQL. If the notification is lost, or the client uses SQLite or a connection pooler, that
    /// node learns of the cancellation from the store within a third of the lease term.
    ///
    /// [`JobContext::cancelled`]: crate::JobContext::cancelled
    /// [`MeshBuilder::cancel_grace`]: crate::MeshBuilder::cancel_grace
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails. The job may or may not have been
    /// cancelled, and it is safe to call this again.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Resize(7)).await?;
    /// mesh.cancel(&ticket).await?;
    /// // A job that had already started may still succeed.
    /// let was_in_time = mesh.outcome(&ticket).await? == Outcome::Cancelled;
    /// # Ok(()) }
    /// ```
    pub async fn cancel<J: Job>(&self, ticket: &Ticket<J>) -> Result<bool, StoreError> {
        self.cancel_all(vec![ticket.id()]).await.map(|cancelled| !cancelled.is_empty())
    }

    /// Cancels several jobs as [`cancel`](Self::cancel) does, and returns the ids of those that had
    /// not yet finished.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails. It is safe to call this again.
    pub async fn cancel_all(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.backend.cancel(jobs).await
    }

    /// Requeues a dead or cancelled job. The job is due immediately and gets its full retry time
    /// or number of attempts again.
    ///
    /// This also resumes a [halted](crate::admin::FoundJob::halted) flow, which keeps its attempt count.
    ///
    /// The job waits again for its unfinished [prerequisites](crate::Enqueue::after). Jobs that were
    /// cancelled because of it stay cancelled until they are retried too.
    ///
    /// Returns `false` if the job is in another state or is not in the store. It also returns
    /// `false` if another job has taken its [unique key](crate::Enqueue::unique), or if a prerequisite
    /// that must succeed is dead, cancelled or missing. The same holds if the job would have to
    /// wait for a prerequisite, and would meanwhile block newer jobs with the same serial key.
    ///
    /// The job keeps its [steps](crate::flows::FlowContext::step), and resumes after the last finished one.
    ///
    /// An idle node starts the job without waiting for its next poll. Later calls to
    /// [`outcome`](Self::outcome) return the new outcome. Callers that already received the old
    /// outcome are not notified again.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails. The job may or may not have been
    /// requeued, and it is safe to call this again.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// # let ticket = mesh.enqueue(Resize(7)).await?;
    /// if let Outcome::Failed { .. } = mesh.outcome(&ticket).await? {
    ///     mesh.retry(&ticket).await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn retry<J: Job>(&self, ticket: &Ticket<J>) -> Result<bool, StoreError> {
        self.retry_all(vec![ticket.id()]).await.map(|retried| !retried.is_empty())
    }

    /// Requeues several dead, cancelled or halted jobs as [`retry`](Self::retry) does, and returns the ids
    /// of those that were requeued. A job and its prerequisites may be given together, in any order.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails. It is safe to call this again.
    pub async fn retry_all(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.backend.admin()?.apply(BulkAction::Retry, jobs).await
    }

    /// Reads the current state of several jobs from the store. Unknown ids are omitted from the
    /// result.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn lookup(&self, jobs: Vec<JobId>) -> Result<Vec<JobRow>, StoreError> {
        self.backend.admin()?.lookup(jobs).await
    }

    /// Returns a job's full record, or `None` if the job is not in the store.
    ///
    /// The record includes the options, the arguments, the result, and the errors of the last ten
    /// unsuccessful attempts. [`steps`](Self::steps) returns the job's steps.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn job_details(&self, job: JobId) -> Result<Option<JobDetails>, StoreError> {
        self.backend.admin()?.details(job, usize::MAX).await
    }

    /// Counts the jobs of the whole mesh by state.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn counts(&self) -> Result<Counts, StoreError> {
        self.backend.admin()?.counts().await
    }

    /// Pauses a queue on all nodes. Returns `false` if the queue was already paused.
    ///
    /// No further job of the queue starts until [`resume_queue`](Self::resume_queue) is called,
    /// even if nodes restart. New jobs are still accepted. Running jobs continue, and a job that a
    /// node was just about to run (already marked as started in the store) still runs. Jobs that
    /// were enqueued without a queue name belong to the queue `default`.
    ///
    /// # Errors
    ///
    /// Returns [`QueueError`] if the name is invalid or the store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn replace_mail_server() {}
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// mesh.pause_queue("mail").await?;
    /// replace_mail_server().await;
    /// mesh.resume_queue("mail").await?;
    /// # Ok(()) }
    /// ```
    pub async fn pause_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        Ok(self.invalidate_overview_if(
            self.backend.admin()?.set_paused(QueueName::new(queue)?, true).await?,
        ))
    }

    /// Resumes a paused queue. Returns `false` if the queue was not paused.
    ///
    /// Idle nodes start the queue's due jobs without waiting for their next poll.
    ///
    /// # Errors
    ///
    /// Returns [`QueueError`] if the name is invalid or the store request fails.
    pub async fn resume_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        Ok(self.invalidate_overview_if(
            self.backend.admin()?.set_paused(QueueName::new(queue)?, false).await?,
        ))
    }

    /// Lists the queues that are paused or have waiting jobs, sorted by name.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn queues(&self) -> Result<Vec<QueueStatus>, StoreError> {
        self.backend.admin()?.queues().await
    }

    /// Returns the last 10 failed attempts of a job and its current or final one, oldest first.
    ///
    /// # Errors
    /// Returns [`StoreError`] if the store request fails.
    pub async fn attempts(&self, job: JobId) -> Result<Vec<AttemptRecord>, StoreError> {
        self.backend.admin()?.attempts(job).await
    }

    /// Returns a stream of a job's states and progress, which ends with its outcome or an error.
    ///
    /// The job may run on any node. That node sends a notification for each start, end and progress
    /// report. Missed notifications are covered by polling the store, so the stream can skip
    /// intermediate values. To receive every value, use [`output`](Self::output).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// use futures_util::StreamExt;
    /// use meshwork::jobs::JobUpdate;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    ///
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// # let ticket = mesh.enqueue(Resize(7)).await?;
    /// let mut updates = mesh.follow(&ticket);
    /// while let Some(update) = updates.next().await {
    ///     if let JobUpdate::Progress(progress) = update? {
    ///         println!("{} of {}", progress.done, progress.total);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    #[doc(alias = "watch")]
    pub fn follow<J: Job<Output: Send>>(
        &self,
        ticket: &Ticket<J>,
    ) -> BoxStream<'static, Result<JobUpdate<J::Output>, OutcomeError>> {
        updates(self.backend.tail(ticket.id(), None))
    }
}
