//! Registers singletons with a `MeshBuilder`, and calls them through a `Mesh`.

use std::fmt;
use std::time::Duration;

use actix::{Actor, Context, Handler};
use indexmap::IndexMap;
use meshwork_actors::jobs::runner::Extensions;
use meshwork_actors::singletons::instance::{Forward, instance};
use meshwork_actors::singletons::messages::CallSingleton;
use meshwork_protocol::durable::singleton::calls::SingletonError;
use meshwork_protocol::durable::singleton::wire::Request;
use meshwork_protocol::id::HandlerName;
use tokio::sync::oneshot;

use crate::actors::singleton_message::{SingletonMessage, decode_reply, encode, forward};
use crate::handlers::context::Data;
use crate::jobs::effects::is_in_actor;
use crate::node::{Mesh, MeshBuilder, OwnMesh};
use crate::wiring::singletons::SingletonDefinition;

/// The default timeout of a call to a singleton. With the default lease term, it is long enough for
/// another node to take over after a crash.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// An actix actor that runs on one node of the mesh at a time, with the messages that it accepts.
///
/// Register it with [`MeshBuilder::singleton_with`]. [`MeshBuilder::singleton`] describes how it runs.
///
/// # Examples
///
/// ```
/// use meshwork::{Mesh, Singleton};
///
/// struct FeedReader { mesh: Mesh, token: u64 }
/// impl actix::Actor for FeedReader { type Context = actix::Context<Self>; }
///
/// let feed = Singleton::new("feed", |cx| FeedReader { mesh: cx.mesh(), token: cx.token() });
/// let node = Mesh::builder("worker-1").singleton_with(feed);
/// ```
#[must_use = "a singleton runs only after MeshBuilder::singleton_with"]
pub struct Singleton<A: Actor> {
    name: String,
    create: Box<dyn Fn(SingletonContext) -> A + Send>,
    messages: IndexMap<&'static str, Forward<A>>,
    revision: u32,
    problem: Option<String>,
}

impl<A: Actor<Context = Context<A>>> Singleton<A> {
    /// Defines the singleton `name`. `create` is called for each start, on the actor's thread.
    pub fn new(name: &str, create: impl Fn(SingletonContext) -> A + Send + 'static) -> Self {
        let problem = HandlerName::new(name).err().map(|error| error.to_string());
        let (name, create) = (name.into(), Box::new(create));
        Self { name, create, messages: IndexMap::new(), revision: 0, problem }
    }

    /// Lets any node send `M` with [`Mesh::call_singleton`].
    ///
    /// Startup fails with [`StartError::Registration`](crate::StartError::Registration) if two messages
    /// have the same name.
    pub fn message<M: SingletonMessage>(mut self) -> Self
    where
        A: Handler<M>,
    {
        if self.messages.insert(M::NAME, forward::<A, M>).is_some() {
            self.problem = Some(format!("two of its messages are named `{}`; rename one", M::NAME));
        }
        self
    }

    /// Sets the revision of the actor's code. Defaults to 0.
    ///
    /// Raise the revision when you deploy a fix. If a node's revision is higher than the revision
    /// that last ran, the node starts the singleton at once. This applies even if the singleton is
    /// halted or in a backoff. A singleton that is already running stays on its node.
    pub fn revision(mut self, revision: u32) -> Self {
        self.revision = revision;
        self
    }
}

impl<A: Actor> fmt::Debug for Singleton<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Singleton").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The fencing token, node handle and shared data for one start of a [`Singleton`]. The actor may
/// keep it.
#[derive(Clone)]
pub struct SingletonContext {
    token: u64,
    extensions: Extensions,
}

impl SingletonContext {
    /// Returns the fencing token, which is greater for each start.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns the handle of the node that runs the actor.
    pub fn mesh(&self) -> Mesh {
        self.extensions.get::<OwnMesh>().expect("every node has its handle").0.wait().clone()
    }

    /// Returns the value from [`MeshBuilder::data`], or from [`Mesh::provide`] once it is supplied.
    pub fn data<T: Send + Sync + 'static>(&self) -> Option<Data<T>> {
        Data::find(&self.extensions)
    }
}

impl fmt::Debug for SingletonContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SingletonContext").field("token", &self.token).finish_non_exhaustive()
    }
}

impl MeshBuilder {
    /// Runs an actix actor on one node at a time, among the nodes that register this `name`.
    ///
    /// `create` gets a fencing token, which is greater for each start. The actor runs on one of the
    /// threads that run handlers, but uses no slot. A second registration of a name replaces the
    /// first.
    ///
    /// If the actor stops or panics, it is created again after a backoff. If it fails repeatedly,
    /// it is created on another node. It also moves when its node loses its lease or shuts down. A
    /// shutdown calls the actor's `stopping` method, and waits for the actor until the shutdown
    /// deadline. The [crash budget](Self::crash_budget) halts a singleton whose nodes keep
    /// crashing.
    ///
    /// The actor is polled only while its node's lease is valid, and once more to stop it. Two
    /// instances can still overlap if a process is paused during a poll, or if the database loses
    /// commits. So send the fencing token with each external write, and let the receiver refuse
    /// lower tokens.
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
        self,
        name: &str,
        create: impl Fn(u64) -> A + Send + 'static,
    ) -> Self {
        self.singleton_with(Singleton::new(name, move |cx| create(cx.token)))
    }

    /// Like [`singleton`](Self::singleton), for an actor that accepts messages from other nodes or needs
    /// its node's [`Mesh`] or data.
    pub fn singleton_with<A: Actor<Context = Context<A>>>(
        mut self,
        singleton: Singleton<A>,
    ) -> Self {
        let Singleton { name, create, messages, revision, problem } = singleton;
        let create = Box::new(move |token, extensions| {
            instance(create(SingletonContext { token, extensions }), messages.clone())
        });
        self.program.singletons.insert(name, SingletonDefinition { create, revision, problem });
        self
    }
}

impl Mesh {
    /// Sends a message to the [`Singleton`] `name`, wherever it runs, and waits up to 30 s for the reply.
    ///
    /// This node need not register the singleton. The call waits while the singleton starts or moves.
    /// The message is not stored, and is handled at most once.
    ///
    /// # Errors
    /// Returns a [`SingletonError`] if there is no reply. Check [`SingletonError::may_be_handled`] before
    /// you repeat a message that is not idempotent.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the message.
    pub async fn call_singleton<M: SingletonMessage>(
        &self,
        name: &str,
        message: M,
    ) -> Result<M::Result, SingletonError> {
        self.call_singleton_within(name, message, CALL_TIMEOUT).await
    }

    /// Like [`call_singleton`](Self::call_singleton), with your own timeout.
    ///
    /// # Errors
    /// See [`call_singleton`](Self::call_singleton).
    pub async fn call_singleton_within<M: SingletonMessage>(
        &self,
        name: &str,
        message: M,
        timeout: Duration,
    ) -> Result<M::Result, SingletonError> {
        if is_in_actor() {
            return Err(SingletonError::InActor);
        }
        HandlerName::new(name).map_err(|_| SingletonError::Unknown(name.into()))?;
        let request = Request {
            singleton: name.into(),
            message: M::NAME.into(),
            json: encode(&message).map_err(SingletonError::InvalidMessage)?,
            timeout_ms: timeout.as_millis().try_into().unwrap_or(u32::MAX),
        };
        let (caller, reply) = oneshot::channel();
        let sent = self.singleton_router().send(CallSingleton(caller, request));
        sent.await.map_err(|_| SingletonError::Stopped)?;
        let json = reply.await.map_err(|_| SingletonError::Stopped)??;
        decode_reply(&json).map_err(SingletonError::InvalidReply)
    }
}
