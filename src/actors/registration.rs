//! The methods of [`MeshBuilder`] that register durable actors and their messages.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use meshwork_actors::request::enqueue::Job;

use crate::actors::actor::{DurableActor, Handles};
use crate::actors::codec::CodecOf;
use crate::actors::message::MessageRunner;
use crate::handlers::context::DataType;
use crate::handlers::options::JobOptions;
use crate::node::{HandlerGroup, HandlerRegistration, MeshBuilder};

/// A durable actor that lists its messages, for [`MeshBuilder::durable_actor`].
///
/// `#[derive(DurableActor)]` implements this trait.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not list its messages",
    note = "use `#[derive(DurableActor)]`, or register each message with `MeshBuilder::actor`"
)]
pub trait ActorMessages: DurableActor {
    /// Returns the types of the messages, as in `MessageList::new().with::<Deposit>()`.
    fn messages() -> MessageList<Self>;
}

/// The types of the messages that actors of type `A` handle.
pub struct MessageList<A> {
    messages: Vec<ListedMessage>,
    actor: PhantomData<fn() -> A>,
}

/// The builder's methods for one type of message.
struct ListedMessage {
    name: &'static str,
    register: fn(MeshBuilder) -> MeshBuilder,
    register_with: fn(MeshBuilder, JobOptions) -> MeshBuilder,
    register_elsewhere: fn(MeshBuilder) -> MeshBuilder,
}

impl<A> MessageList<A> {
    /// Returns an empty list.
    pub fn new() -> Self {
        Self { messages: Vec::new(), actor: PhantomData }
    }

    /// Adds the messages of type `M`.
    #[must_use]
    pub fn with<M: Job>(mut self) -> Self
    where
        A: Handles<M>,
    {
        self.messages.push(ListedMessage {
            name: M::NAME,
            register: MeshBuilder::actor::<A, M>,
            register_with: MeshBuilder::actor_with::<A, M>,
            register_elsewhere: MeshBuilder::job_elsewhere::<M>,
        });
        self
    }
}

impl<A> Default for MessageList<A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<A> fmt::Debug for MessageList<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.messages.iter().map(|it| it.name)).finish()
    }
}

impl MeshBuilder {
    /// Registers the handler with which [durable actors](DurableActor) of type `A` process messages
    /// of type `M`.
    ///
    /// A failing message blocks its actor, and is retried until it succeeds or an operator cancels it.
    /// Each attempt may take 30 s, and the backoff doubles from 50 ms to 10 s. A permanent error or a
    /// panic rejects only that message.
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
        self.actor_with::<A, M>(JobOptions::new())
    }

    /// Like [`actor`](Self::actor), with the defaults that `options` changes. With `max_attempts` or
    /// `retry_for`, the actor skips a message whose retries have ended.
    pub fn actor_with<A: Handles<M>, M: Job>(mut self, options: JobOptions) -> Self {
        self.program.handlers.add_type::<M>();
        let (max_attempts, limits, needs) = (options.attempts(), options.limits(), Vec::new());
        let runner = Arc::new(MessageRunner::<A, M>(options.for_messages(), PhantomData));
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

    /// Registers every message that the durable actor `A` lists, as [`actor`](Self::actor) does for one.
    ///
    /// If a message needs options of its own, leave it out of the list and register it with
    /// [`actor_with`](Self::actor_with).
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::prelude::*;
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Default, Serialize, Deserialize, DurableActor)]
    /// #[actor(name = "account", messages(Deposit))]
    /// struct Account { cents: u64 }
    ///
    /// #[derive(Serialize, Deserialize, Job)]
    /// #[job(name = "deposit", output = u64)]
    /// struct Deposit(u64);
    ///
    /// impl Handles<Deposit> for Account {
    ///     async fn handle(&mut self, Deposit(cents): Deposit, _: &mut DurableContext<Self>) -> Result<u64, JobError> {
    ///         self.cents += cents;
    ///         Ok(self.cents)
    ///     }
    /// }
    ///
    /// let node = Mesh::builder("bank-1").durable_actor::<Account>();
    /// ```
    pub fn durable_actor<A: ActorMessages>(self) -> Self {
        A::messages().messages.iter().fold(self, |node, it| (it.register)(node))
    }

    /// Registers every message that `A` lists with `options`, as [`actor_with`](Self::actor_with)
    /// does for one. A concurrency or rate limit applies to each type of message separately.
    #[allow(clippy::needless_pass_by_value, reason = "the other registrations take it by value")]
    pub fn durable_actor_with<A: ActorMessages>(self, options: JobOptions) -> Self {
        let messages = A::messages().messages;
        messages.iter().fold(self, |node, it| (it.register_with)(node, options.clone()))
    }

    /// Allows this node to send every message that `A` lists, without hosting the actors. See
    /// [`job_elsewhere`](Self::job_elsewhere).
    pub fn durable_actor_elsewhere<A: ActorMessages>(self) -> Self {
        A::messages().messages.iter().fold(self, |node, it| (it.register_elsewhere)(node))
    }
}
