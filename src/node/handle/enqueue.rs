//! The methods of [`Mesh`] that enqueue jobs and await their outcomes.

use std::time::Duration;

use meshwork_actors::jobs::messages::{Await, AwaitWithin, OutcomeError};
use meshwork_actors::request::batch::{Batch, Tickets};
use meshwork_actors::request::enqueue::{Enqueue, EnqueueError, Job, Ticket};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::runtime::work::is_in_handler;
use meshwork_protocol::store::StoreError;

use super::mesh::Mesh;
use crate::jobs::effects::may_send;
use crate::jobs::outcome::Outcome;

impl Mesh {
    /// Enqueues a job and returns its ticket. The job is in the store when this returns.
    ///
    /// A draining node still accepts jobs from its handlers and singletons, but not from tasks that they
    /// have spawned.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] if the job is rejected, the store fails or the node is stopping. If
    /// the error [is retryable](EnqueueError::is_retryable), it is safe to send the same `Enqueue`
    /// again.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Enqueue::new(&Resize(7)).tenant("acme").priority(1)).await?;
    /// println!("stored as {}", ticket.id());
    /// # Ok(()) }
    /// ```
    pub async fn enqueue<J: Job>(
        &self,
        job: impl IntoEnqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        let job = job.into_enqueue();
        self.accept_job(job, is_in_handler()).await
    }

    /// Enqueues a job. A draining node refuses it unless `despite_drain` is set.
    pub(crate) async fn accept_job<J: Job>(
        &self,
        job: Enqueue<J>,
        despite_drain: bool,
    ) -> Result<Ticket<J>, EnqueueError> {
        may_send()?;
        if !self.0.wired.deque.connected() {
            return Err(EnqueueError::Stopping);
        }
        if despite_drain {
            return self.0.enqueuer.enqueue_of_handler(job).await;
        }
        self.0.enqueuer.enqueue(job).await
    }

    /// Enqueues a job inside the caller's PostgreSQL transaction, so that the job exists only if
    /// the transaction commits.
    ///
    /// The transaction must be on the database that the node uses as its store. The commit notifies
    /// the nodes, and any of them may run the job. Until the transaction ends, other callers that
    /// enqueue a job with the same id or [unique key](Enqueue::unique) have to wait.
    ///
    /// `client` is a [`tokio_postgres`] transaction or client, such as the connection of a
    /// [`PgTransaction`](crate::PgTransaction). Other libraries and languages get the same
    /// behaviour with `SELECT meshwork.enqueue(..)`.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] if the job is rejected or the statement fails. After a store error,
    /// PostgreSQL only allows the transaction to be rolled back.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh, mut db: tokio_postgres::Client)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// let tx = db.transaction().await?;
    /// tx.execute("INSERT INTO images (id) VALUES (7)", &[]).await?;
    /// mesh.enqueue_in(&tx, Enqueue::new(&Resize(7))).await?;
    /// tx.commit().await?;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "postgres-no-provider")]
    pub async fn enqueue_in<J: Job>(
        &self,
        client: &impl tokio_postgres::GenericClient,
        job: Enqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        may_send()?;
        self.0.enqueuer.enqueue_in(client, job).await
    }

    /// Atomically enqueues up to 65,536 jobs of one type, and returns their tickets in the same
    /// order.
    ///
    /// Either all of the jobs are stored or none is.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] as [`enqueue`](Self::enqueue) does.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let tickets = mesh.enqueue_all((1..=100).map(|image| Enqueue::new(&Resize(image)))).await?;
    /// # Ok(()) }
    /// ```
    pub async fn enqueue_all<J: Job>(
        &self,
        jobs: impl IntoIterator<Item = Enqueue<J>>,
    ) -> Result<Vec<Ticket<J>>, EnqueueError> {
        let tickets = self.enqueue_batch(jobs.into_iter().collect()).await?;
        Ok(tickets.of_one_kind())
    }

    /// Atomically enqueues a batch that may mix job types. Either all of the jobs are stored or
    /// none is.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] as [`enqueue`](Self::enqueue) does.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Publish;
    /// # impl Job for Publish { const NAME: &'static str = "publish"; type Output = (); }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut batch = Batch::new().with(Enqueue::new(&Resize(1))).with(Enqueue::new(&Resize(2)));
    /// let publish = batch.then(Enqueue::new(&Publish));
    /// let ticket = mesh.enqueue_batch(batch).await?.get(&publish);
    /// # Ok(()) }
    /// ```
    pub async fn enqueue_batch(&self, batch: Batch) -> Result<Tickets, EnqueueError> {
        may_send()?;
        if !self.0.wired.deque.connected() {
            return Err(EnqueueError::Stopping);
        }
        if is_in_handler() {
            return self.0.enqueuer.enqueue_batch_of_handler(batch).await;
        }
        self.0.wired.deque.send(batch).await.unwrap_or(Err(StoreError::Stopped.into()))
    }

    /// Waits until the job has finished, on any node, and returns its outcome.
    ///
    /// There is no timeout, even if the job is delayed, its queue is paused or no node has its
    /// handler. Use [`outcome_within`](Self::outcome_within) to limit the wait.
    ///
    /// # Errors
    ///
    /// Returns [`OutcomeError`] if the outcome cannot be determined, or if 131,072 callers are
    /// already waiting. The job itself is not affected.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Enqueue::new(&Resize(7))).await?;
    /// let bytes: u64 = mesh.outcome(&ticket).await?.into_result()?;
    /// # Ok(()) }
    /// ```
    pub async fn outcome<J: Job>(
        &self,
        ticket: &Ticket<J>,
    ) -> Result<Outcome<J::Output>, OutcomeError> {
        crate::actors::calls::may_await()?;
        let _waiting = self.0.callers.clone();
        let recorded = self.0.wired.outcomes.send(Await(ticket.id())).await;
        recorded.unwrap_or(Err(OutcomeError::Stopped))?.try_into()
    }

    /// Waits up to `limit` for the job to finish and returns its outcome.
    ///
    /// Returns `None` on timeout. The timeout does not cancel the job.
    ///
    /// # Errors
    ///
    /// Returns [`OutcomeError`] as [`outcome`](Self::outcome) does.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use std::time::Duration;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Enqueue::new(&Resize(7))).await?;
    /// match mesh.outcome_within(&ticket, Duration::from_secs(2)).await? {
    ///     Some(outcome) => println!("{} bytes", outcome.into_result()?),
    ///     None => println!("job {} has not finished yet", ticket.id()),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn outcome_within<J: Job>(
        &self,
        ticket: &Ticket<J>,
        limit: Duration,
    ) -> Result<Option<Outcome<J::Output>>, OutcomeError> {
        crate::actors::calls::may_await()?;
        let _waiting = self.0.callers.clone();
        let recorded = self.0.wired.outcomes_within.send(AwaitWithin(ticket.id(), limit)).await;
        recorded.unwrap_or(Err(OutcomeError::Stopped))?.map(TryInto::try_into).transpose()
    }
}
