//! The methods of `MeshBuilder` and `Mesh` for batch handlers and durable actors.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::request::enqueue::{EnqueueError, Job, Ticket};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::runtime::work::{current_job, is_in_handler};
use meshwork_protocol::durable::Reply;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::Recorded;
use tokio::sync::oneshot;

use super::builder::MeshBuilder;
use super::handle::mesh::Mesh;
use super::lifecycle::registrations::{HandlerGroup, HandlerRegistration};
use crate::actors::actor::{DurableActor, Handles};
use crate::actors::calls::{CallError, StateError, is_message, may_await, state};
use crate::actors::codec::CodecOf;
use crate::actors::deadlock::{DeadlockWatch, withdraw};
use crate::actors::message::MessageRunner;
use crate::handlers::chunk::{ChunkHandler, ChunkRunner};
use crate::handlers::context::DataType;
use crate::handlers::options::JobOptions;
use crate::jobs::outcome::Outcome;

impl MeshBuilder {
    /// Registers a batch handler, which receives several jobs in one call.
    ///
    /// [`JobOptions::chunk`] sets the number of jobs per call. Jobs are enqueued as usual, and each
    /// keeps its own result, attempts, limits and cancellation. A call uses one slot, and jobs use
    /// no slot while they wait for their batch to fill. If a whole call fails, each job is retried
    /// alone before it can become dead. The handler cannot use steps or a `PgTransaction`.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use meshwork::{Chunk, ChunkResult, prelude::*};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Embed(String);
    /// # impl Job for Embed { const NAME: &'static str = "embed"; type Output = Vec<f32>; }
    /// # async fn embed_all(texts: Vec<String>) -> std::io::Result<Vec<Vec<f32>>> { Ok(vec![]) }
    ///
    /// async fn embed(jobs: Chunk<Embed>) -> ChunkResult<Embed> {
    ///     let texts = jobs.into_iter().map(|(Embed(text), _cx)| text).collect();
    ///     Ok(embed_all(texts).await?.into_iter().map(Ok).collect())
    /// }
    ///
    /// let options = JobOptions::new().chunk(64, Duration::from_millis(200));
    /// let node = Mesh::builder("worker-1").job_chunked(embed, options);
    /// ```
    #[doc(alias = "batch", alias = "bulk")]
    pub fn job_chunked<J: Job, Args: 'static, H: ChunkHandler<J, Args>>(
        mut self,
        handler: H,
        options: JobOptions,
    ) -> Self {
        self.program.handlers.add_type::<J>();
        let (group, max_attempts, limits) =
            (HandlerGroup::Chunks(options.chunk), options.attempts(), options.limits());
        let (runner, needs) =
            (Arc::new(ChunkRunner { handler, options, types: PhantomData }), H::needs());
        let job = HandlerRegistration {
            name: J::NAME.into(),
            queue: J::QUEUE,
            runner,
            max_attempts,
            limits,
            needs,
        };
        self.program.handlers.add_grouped(job, group);
        self
    }

    /// Registers the handler with which [durable actors](DurableActor) of type `A` process messages
    /// of type `M`.
    ///
    /// A failing message blocks its actor, so it gets only 5 attempts, with a timeout of 30 s each
    /// and a backoff from 50 ms to 1 s. If all fail, the message is dead, and the actor continues
    /// with the next one.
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
    /// let node = Mesh::builder("bank-1").actor::<Account, Deposit>();
    /// ```
    pub fn actor<A: Handles<M>, M: Job>(self) -> Self {
        let options = JobOptions::new().backoff(Duration::from_millis(50), Duration::from_secs(1));
        self.actor_with::<A, M>(options.timeout(Duration::from_secs(30)))
    }

    /// Like [`actor`](Self::actor), with your own options. With `max_attempts(u32::MAX)`, a message
    /// blocks its actor until the handler succeeds or returns a permanent error.
    ///
    /// `options` replaces all defaults of `actor`. [`JobOptions::new`] has the defaults of ordinary
    /// jobs: a longer backoff, and a timeout of 15 minutes. Set both the backoff and the timeout.
    pub fn actor_with<A: Handles<M>, M: Job>(mut self, options: JobOptions) -> Self {
        self.program.handlers.add_type::<M>();
        let (max_attempts, limits, needs) = (options.attempts(), options.limits(), Vec::new());
        let runner = Arc::new(MessageRunner::<A, M>(options, PhantomData));
        let job = HandlerRegistration {
            name: M::NAME.into(),
            queue: M::QUEUE,
            runner,
            max_attempts,
            limits,
            needs,
        };
        let group =
            HandlerGroup::Actor(A::NAME, DataType::of::<A>(), Arc::new(CodecOf::<A>(PhantomData)));
        self.program.handlers.add_grouped(job, group);
        self
    }
}

impl Mesh {
    /// Sends a [message](DurableActor::message) or enqueues any other job, and waits for its result.
    ///
    /// A message goes straight to the node that hosts its actor. The message is stored only after
    /// it is handled, together with its result. Handling a message needs no slot, so a job's
    /// handler can call an actor too. If handling fails or takes over a second, the message is
    /// stored as if it had been enqueued. A message cannot be looked up or cancelled until it is
    /// stored.
    ///
    /// A draining node accepts only calls to actors, and only from its handlers and singletons.
    ///
    /// # Errors
    /// Returns a [`CallError`] if the job is refused or does not succeed, or if the caller is a durable
    /// actor. After an error of the store or the node, call again with a clone of `job`, which has the same
    /// id and so is not applied twice. The id of a message is remembered for at least ten minutes.
    /// Returns [`CallError::Stalled`] instead of waiting for an actor that no live node can advance.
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
        let job = job.into_enqueue();
        may_await()?;
        let Some(message) = job.request().filter(|it| is_message(it)) else {
            // Reject an ordinary job during a drain, even from a handler. The node would not start
            // the job, so the waiting handler could hold up the drain.
            let ticket = self.accept_job(job, false).await?;
            _ = self.stored_calls().send(ticket.id());
            return Ok(self.outcome(&ticket).await?.into_result()?);
        };
        let is_shared = job.is_shared();
        let (_waiting, handler) = is_in_handler().then(oneshot::channel::<()>).unzip();
        let ticket = match self.enqueuer().call(message, handler).await {
            Reply::Done(result) => {
                return Ok(Outcome::try_from(Recorded::Succeeded(result))?.into_result()?);
            }
            Reply::Stored => Ticket::of(job.into_untyped()?.id),
            Reply::Declined => self.enqueue(job).await?,
            Reply::Overloaded(waited) => {
                let tenant = job.into_untyped()?.tenant;
                return Err(EnqueueError::Overloaded { tenant, waited }.into());
            }
            Reply::Failed(error) => return Err(EnqueueError::Store(error).into()),
        };
        _ = self.stored_calls().send(ticket.id());
        let reply = self.await_message(&ticket, is_shared);
        Box::pin(self.stalls().guard(ticket.id(), is_shared, reply)).await
    }

    /// Awaits the reply to a stored message. If the calling job and the message are deadlocked on a
    /// limit, withdraws the message and fails. The message is not withdrawn if `is_shared` says
    /// that other producers can enqueue the same one.
    async fn await_message<J: Job>(
        &self,
        ticket: &Ticket<J>,
        is_shared: bool,
    ) -> Result<J::Output, CallError> {
        let Some(caller) = current_job() else {
            return Ok(self.outcome(ticket).await?.into_result()?);
        };
        let mut watch = DeadlockWatch::new(self.store().clone(), &caller, ticket.id());
        let mut deadlock = None;
        loop {
            if let Some(outcome) = self.outcome_within(ticket, watch.check_delay()).await? {
                return match (outcome, deadlock) {
                    (Outcome::Cancelled, Some(limit)) => Err(CallError::Deadlock(limit)),
                    (outcome, _) => Ok(outcome.into_result()?),
                };
            }
            if let Some(limit) = watch.check().await {
                if is_shared || withdraw(self.store(), ticket.id()).await {
                    return Err(CallError::Deadlock(limit));
                }
                // The message could not be withdrawn: it has either started, or was cancelled but
                // not deleted. Keep waiting, because its outcome distinguishes the two cases.
                deadlock = Some(limit);
            }
        }
    }

    /// Reads the committed state of a durable actor from the store. Returns `None` if the actor has
    /// no state.
    ///
    /// # Errors
    /// Returns a [`StateError`] if the store fails or the state cannot be decoded.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use meshwork::{DurableActor, DurableContext, Handles};
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Account { cents: u64 }
    /// # impl DurableActor for Account { const NAME: &'static str = "account"; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let tenant = meshwork::Tenant::default_tenant();
    /// if let Some(account) = mesh.actor_state::<Account>(&tenant, "ada").await? {
    ///     println!("{} cents", account.cents);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn actor_state<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
    ) -> Result<Option<A>, StateError> {
        state(self.admin(), tenant, key).await
    }
}
