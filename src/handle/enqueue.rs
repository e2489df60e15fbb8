//! The methods of [`MeshHandle`] that enqueue jobs and await their outcomes.

use std::time::Duration;

use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::request::batch::{Batch, Tickets};
use meshwork_actors::request::enqueue::{Accepted, EnqueueError, Job, Ticket, UntypedEnqueue};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::store::costs::check_costs;
use meshwork_protocol::id::JobId;
use serde::de::DeserializeOwned;

use super::MeshHandle;
use crate::jobs::calls::CallError;
use crate::jobs::effects::{may_await, may_send};
use crate::jobs::outcome::Outcome;

impl MeshHandle {
    /// Enqueues a job and returns its ticket. The job is in the store when this returns.
    ///
    /// Pass the job itself, or an [`Enqueue`](crate::Enqueue) that adds options to it.
    ///
    /// A draining node still accepts jobs from its handlers and singletons, but not from tasks that they
    /// have spawned.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] if the job is rejected, the store fails or the node is stopping.
    /// After a store error, or if the future is dropped, the job may or may not be stored. If the
    /// error [is retryable](EnqueueError::is_retryable), it is safe to send a clone of the same
    /// `Enqueue` again. A bare job gets a new id in each call, so sending it again can store it twice.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Resize(7)).await?;
    /// println!("stored as {}", ticket.id());
    /// mesh.enqueue(Enqueue::new(&Resize(8)).tenant("acme").priority(1)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn enqueue<J: Job>(
        &self,
        job: impl IntoEnqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        let batch = Batch::new().with(job);
        Ok(self.enqueue_batch(batch).await?.of_one_kind().remove(0))
    }

    /// Enqueues a job whose type is known only at run time.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] as [`enqueue`](Self::enqueue) does.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::jobs::UntypedEnqueue;
    /// use meshwork::Client;
    /// use serde_json::{Value, json};
    ///
    /// async fn resize(client: &Client) -> Result<Value, Box<dyn std::error::Error>> {
    ///     let job = UntypedEnqueue::new("resize", &json!({ "file": "a.png" }))?;
    ///     let id = client.enqueue_untyped(job).await?.id;
    ///     Ok(client.outcome_of(id).await?.into_result()?)
    /// }
    /// ```
    pub async fn enqueue_untyped(&self, job: UntypedEnqueue) -> Result<Accepted, EnqueueError> {
        let mut batch = Batch::new();
        batch.push_untyped(job);
        Ok(self.enqueue_batch(batch).await?.accepted()[0])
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
    /// let tickets = mesh.enqueue_all((1..=100).map(Resize)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn enqueue_all<J: Job>(
        &self,
        jobs: impl IntoIterator<Item = impl IntoEnqueue<J>>,
    ) -> Result<Vec<Ticket<J>>, EnqueueError> {
        let batch = jobs.into_iter().map(IntoEnqueue::into_enqueue).collect();
        Ok(self.enqueue_batch(batch).await?.of_one_kind())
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
    /// let mut batch = Batch::new().with(Resize(1)).with(Resize(2));
    /// let publish = batch.then(Publish);
    /// let ticket = mesh.enqueue_batch(batch).await?.get(&publish);
    /// # Ok(()) }
    /// ```
    pub async fn enqueue_batch(&self, batch: Batch) -> Result<Tickets, EnqueueError> {
        may_send()?;
        let batch = self.parent().iter().fold(batch, |batch, parent| batch.descend_from(parent));
        self.check(batch.requests())?;
        self.check_costs(batch.requests()).await?;
        self.backend.enqueue(batch).await
    }

    async fn check_costs(&self, jobs: &[UntypedEnqueue]) -> Result<(), EnqueueError> {
        if jobs.iter().all(|it| it.limit_costs.is_none()) {
            return Ok(());
        }
        check_costs(&self.backend.admin()?.store().check_costs, jobs).await
    }

    /// Waits until the job has finished, on any node, and returns its outcome.
    ///
    /// There is no timeout, even if the job is delayed, its queue is paused or no node has its
    /// handler. Use [`outcome_within`](Self::outcome_within) to limit the wait. Dropping the future
    /// does not affect the job.
    ///
    /// On PostgreSQL, the node that finishes the job notifies a waiting client. On SQLite or behind a
    /// connection pooler, the client polls the store. If the job has just been enqueued, the first
    /// poll waits about as long as jobs of its type have recently taken, but at most 25 ms. Any other
    /// job is polled at once. The interval between polls then grows, up to one second. All waiting
    /// callers share these queries, and each query covers up to 512 jobs. The wait continues while
    /// the database is unavailable.
    ///
    /// # Errors
    ///
    /// Returns [`OutcomeError`] if the store has no such job, its result cannot be deserialized,
    /// 131,072 callers are already waiting, or the node or client has stopped. The job itself is not
    /// affected.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Resize(7)).await?;
    /// let bytes: u64 = mesh.outcome(&ticket).await?.into_result()?;
    /// # Ok(()) }
    /// ```
    pub async fn outcome<J: Job>(
        &self,
        ticket: &Ticket<J>,
    ) -> Result<Outcome<J::Output>, OutcomeError> {
        may_await()?;
        self.backend.outcome(ticket.id(), Some(J::NAME)).await?.try_into()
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
    /// let ticket = mesh.enqueue(Resize(7)).await?;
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
        may_await()?;
        let recorded = self.backend.outcome_within(ticket.id(), J::NAME, limit).await?;
        recorded.map(TryInto::try_into).transpose()
    }

    /// Waits for the job with this id as [`outcome`](Self::outcome) does, and deserializes its
    /// result as `T`, for example as `serde_json::Value`.
    ///
    /// # Errors
    ///
    /// Returns [`OutcomeError`] as [`outcome`](Self::outcome) does.
    pub async fn outcome_of<T: DeserializeOwned>(
        &self,
        job: JobId,
    ) -> Result<Outcome<T>, OutcomeError> {
        may_await()?;
        self.backend.outcome(job, None).await?.try_into()
    }

    /// Sends a [message](crate::DurableActor::message) or enqueues any other job, and waits for its result.
    ///
    /// A node sends a message straight to the host of its actor. The message is stored only after
    /// it is handled, together with its result. Handling a message needs no slot, so a job's
    /// handler can call an actor too. If handling fails or takes over a second, the message is
    /// stored as if it had been enqueued. A message cannot be looked up or cancelled until it is
    /// stored. A client always stores the message first.
    ///
    /// A draining node accepts only calls to actors, and only from its handlers and singletons.
    ///
    /// # Errors
    /// Returns a [`CallError`] if the job is refused or does not succeed, or if the caller is a durable
    /// actor. After an error of the store or the node, call again with a clone of the same `Enqueue`,
    /// which has the same id and so is not applied twice. A bare job gets a new id in each call. The id
    /// of a message is remembered for at least ten minutes.
    ///
    /// A call does not wait out an outage. After 15 s of failures it returns [`CallError::Retrying`], and
    /// the job goes on. A call to an actor that fails for so long, or that no live node can advance,
    /// is withdrawn and returns [`CallError::Stalled`].
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel the job.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use meshwork::{DurableActor, DurableContext, Handles};
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Account { cents: u64 }
    /// # impl DurableActor for Account { const NAME: &'static str = "account"; }
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Deposit(u64);
    /// # impl Job for Deposit { const NAME: &'static str = "deposit"; type Output = u64; }
    /// # impl Handles<Deposit> for Account {
    /// #     async fn handle(&mut self, _: Deposit, _: &mut DurableContext<Self>)
    /// #     -> Result<u64, JobError> { Ok(0) }
    /// # }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let balance: u64 = mesh.call(Account::message("ada", &Deposit(500))).await?;
    /// # Ok(()) }
    /// ```
    pub async fn call<J: Job>(&self, job: impl IntoEnqueue<J>) -> Result<J::Output, CallError> {
        may_await()?;
        let job = self.adopt(job);
        self.check(job.request())?;
        let is_shared = job.is_shared();
        let job = job.into_untyped()?;
        self.check_costs(std::slice::from_ref(&job)).await?;
        let recorded = self.backend.call(job, J::NAME, is_shared).await?;
        Ok(Outcome::try_from(recorded)?.into_result()?)
    }
}
