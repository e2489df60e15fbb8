//! The methods of `MeshBuilder` and `Mesh` for batch handlers, durable actors and singletons.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context};
use meshwork_actors::request::enqueue::{Enqueue, Job};
use meshwork_protocol::id::Tenant;

use super::builder::MeshBuilder;
use super::handle::mesh::Mesh;
use super::lifecycle::registrations::Registration;
use crate::durable::actor::{DurableActor, Handles};
use crate::durable::calls::{CallError, StateError, may_await, state};
use crate::durable::message::MessageRunner;
use crate::durable::turns::Group;
use crate::handler::chunk::{ChunkHandler, ChunkRunner};
use crate::handler::options::JobOptions;

impl MeshBuilder {
    /// Registers a batch handler, which receives several jobs in one call.
    ///
    /// [`JobOptions::chunk`] sets how many. Jobs are enqueued as usual, and each keeps its own result,
    /// attempts, limits and cancellation. A call uses one slot, and none while its jobs are gathered.
    /// A job never dies of a failure of the whole call: it gets a call of its own first. The handler has no
    /// steps and no `PgTransaction`.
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
        let (group, max_attempts, limits) =
            (Group::Chunks(options.chunk), options.attempts(), options.limits());
        let (runner, needs) =
            (Arc::new(ChunkRunner { handler, options, types: PhantomData }), H::needs());
        let job = Registration {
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

    /// Registers the handler of the [durable actors](DurableActor) `A` for the messages `M`.
    ///
    /// A message that fails holds up its actor, so it gets 5 attempts of 30 s, with a backoff from 50 ms to
    /// 1 s. Then it is dead, and the actor goes on.
    pub fn actor<A: Handles<M>, M: Job>(self) -> Self {
        let options = JobOptions::new().backoff(Duration::from_millis(50), Duration::from_secs(1));
        self.actor_with::<A, M>(options.timeout(Duration::from_secs(30)))
    }

    /// Like [`actor`](Self::actor), with your own options. With `max_attempts(u32::MAX)`, a message holds
    /// its actor until it succeeds or returns a permanent error.
    pub fn actor_with<A: Handles<M>, M: Job>(mut self, options: JobOptions) -> Self {
        let (max_attempts, limits, needs) = (options.attempts(), options.limits(), Vec::new());
        let runner = Arc::new(MessageRunner::<A, M>(options, PhantomData));
        let job = Registration {
            name: M::NAME.into(),
            queue: M::QUEUE,
            runner,
            max_attempts,
            limits,
            needs,
        };
        self.program.handlers.add_grouped(job, Group::Actor(A::NAME));
        self
    }

    /// Runs an actix actor on one of the nodes that register this `name` at a time.
    ///
    /// `create` gets a fencing token, which is greater for each start. The actor is created again if it
    /// stops or panics, and moves when its node shuts down or loses its lease. It runs on a handlers'
    /// thread, without a slot. A second registration of a name replaces the first.
    ///
    /// The actor is polled only while its node's lease is valid, and once more to stop it. Two can still
    /// overlap if a process is paused during a poll, or if the database loses commits. So send the token
    /// with each external write, and let the receiver refuse lower ones.
    ///
    /// # Examples
    ///
    /// ```
    /// struct FeedReader { token: u64 }
    /// impl actix::Actor for FeedReader { type Context = actix::Context<Self>; }
    ///
    /// let node = meshwork::Mesh::builder("worker-1").singleton("feed", |token| FeedReader { token });
    /// ```
    #[doc(alias = "leader_election")]
    pub fn singleton<A: Actor<Context = Context<A>>>(
        mut self,
        name: &str,
        create: impl Fn(u64) -> A + Send + 'static,
    ) -> Self {
        let run = move |token| -> futures_util::future::LocalBoxFuture<'static, ()> {
            let actor = Context::new().into_future(create(token));
            // An actor stops when nobody has its address.
            let address = actor.address();
            Box::pin(async move {
                actor.await;
                drop(address);
            })
        };
        self.program.singletons.insert(name.into(), Box::new(run));
        self
    }
}

impl Mesh {
    /// Enqueues a [message](DurableActor::message) or any other job, and waits for its result.
    ///
    /// # Errors
    /// Returns a [`CallError`] if the job is refused or does not succeed, or if the caller is a durable
    /// actor. After an error of the store or the node, call again with a clone of `job`, which has the same
    /// id and so is not applied twice.
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel the job.
    #[doc(alias = "ask")]
    pub async fn call<J: Job>(&self, job: Enqueue<J>) -> Result<J::Output, CallError> {
        may_await()?;
        let ticket = self.enqueue(job).await?;
        Ok(self.outcome(&ticket).await?.into_result()?)
    }

    /// Reads the committed state of a durable actor from the store, or `None` if it has none.
    ///
    /// # Errors
    /// Returns a [`StateError`] if the store fails or the state cannot be decoded.
    pub async fn actor_state<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
    ) -> Result<Option<A>, StateError> {
        state(self.admin(), tenant, key).await
    }
}
