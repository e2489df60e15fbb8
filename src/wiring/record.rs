//! Records a node's actors, the messages that they can send to each other, and the state that they
//! share.

use std::any::type_name;
use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::prelude::*;
use meshwork_actors::runtime::fair::FairContext;
use meshwork_actors::runtime::start::Unstarted;

/// The arbiter for time-critical actors. Tenants cannot cause work on it.
pub(super) const CONTROL: &str = "control";
/// The arbiter of the deque and of the actors that fill it.
pub(super) const WORK: &str = "work";
/// The arbiters of job handlers, numbered from 0.
pub(super) const TENANT: &str = "tenant-n";
/// The arbiters of durable actors, numbered from 0.
pub(super) const ACTORS: &str = "actors-n";

/// The arbiter of an embedded store.
const STORE_ARBITER: &str = "store";

/// The capacity of an embedded store's actix mailbox. It applies only to senders that wait for
/// space.
pub(crate) const STORE_BOUND: usize = 4_096;

/// The recorded name of the receiver of store requests. It is generic, because the store is created
/// before the wiring and may be shared with other nodes.
pub(super) const STORE: &str = "Store";

/// A description of a node's actors and the connections between them, for inspection and tests.
#[doc(alias = "topology", alias = "actor graph")]
#[derive(Clone, Debug, Default)]
pub struct WiringRecord {
    /// All actors, in the order in which their addresses were created.
    pub actors: Vec<ActorRecord>,
    /// All message routes from senders to receivers.
    pub edges: Vec<Edge>,
    /// The shared state that each actor or task can access.
    pub shares: Vec<Share>,
}

/// The description of one actor in a [`WiringRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActorRecord {
    /// The name of the actor's type.
    pub name: &'static str,
    /// The name of the arbiter on which the actor runs by default.
    pub arbiter: &'static str,
    /// The capacity of the actor's mailbox, in messages. When the mailbox is full, `send` waits for
    /// free space, but `do_send` ignores the limit.
    pub bound: usize,
}

/// A message route in a [`WiringRecord`]: one sender can send one message type to one receiver.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edge {
    /// The sender's name. This is an actor's type name, or the name of a task such as `Drain`.
    pub from: &'static str,
    /// The name of the message type.
    pub message: &'static str,
    /// The receiver's name. This is an actor's type name, or `Store`.
    pub to: &'static str,
}

/// An entry in a [`WiringRecord`] stating that an actor or task has access to a piece of shared state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share {
    /// The name of the actor type or task (such as `Drain`) that has access.
    pub holder: &'static str,
    /// The type name of the shared state.
    pub state: &'static str,
    /// `true` if the holder modifies the state, and `false` if it only reads it.
    pub writes: bool,
}

/// Creates addresses and recipients, and notes each in a `WiringRecord`.
#[derive(Default)]
pub(super) struct Wiring {
    record: WiringRecord,
}

impl Wiring {
    /// Creates the address of an actor that is started later.
    pub(super) fn actor<A>(
        &mut self,
        name: &'static str,
        arbiter: &'static str,
        bound: usize,
    ) -> Unstarted<A>
    where
        A: Actor<Context = FairContext<A>>,
    {
        self.record.actors.push(ActorRecord { name, arbiter, bound });
        Unstarted::new(name, bound)
    }

    /// Creates the addresses of `n` actors of one type, one per arbiter. They are recorded as a
    /// single actor.
    pub(super) fn actors<A>(
        &mut self,
        name: &'static str,
        arbiter: &'static str,
        bound: usize,
        n: usize,
    ) -> Vec<Unstarted<A>>
    where
        A: Actor<Context = FairContext<A>>,
    {
        self.record.actors.push(ActorRecord { name, arbiter, bound });
        (0..n).map(|_| Unstarted::new(name, bound)).collect()
    }

    /// Returns a recipient for each of the actors `to`, and records one route from `from` to their
    /// type.
    pub(super) fn recipients<A, M>(
        &mut self,
        from: &'static str,
        to: &[Unstarted<A>],
    ) -> Vec<Recipient<M>>
    where
        A: Actor<Context = FairContext<A>> + Handler<M>,
        A::Context: ToEnvelope<A, M>,
        M: Message<Result: Send> + Send + 'static,
    {
        if let Some(first) = to.first() {
            drop(self.recipient::<A, M>(from, first));
        }
        to.iter().map(|actor| actor.addr().recipient()).collect()
    }

    /// Records the store actor that was started for this node.
    pub(super) fn own_store(&mut self, name: &'static str) {
        self.record.actors.push(ActorRecord { name, arbiter: STORE_ARBITER, bound: STORE_BOUND });
    }

    /// Returns the recipient through which `from` sends `M` to the actor `to`, and records that
    /// route.
    pub(super) fn recipient<A, M>(&mut self, from: &'static str, to: &Unstarted<A>) -> Recipient<M>
    where
        A: Actor<Context = FairContext<A>> + Handler<M>,
        A::Context: ToEnvelope<A, M>,
        M: Message<Result: Send> + Send + 'static,
    {
        self.given(from, to.name(), &to.addr().recipient())
    }

    /// Records a route from `from` to `to` through an existing recipient, and returns a clone of
    /// that recipient.
    pub(super) fn given<R: Clone>(
        &mut self,
        from: &'static str,
        to: &'static str,
        recipient: &R,
    ) -> R {
        self.record.edges.push(Edge { from, message: innermost::<R>(), to });
        recipient.clone()
    }

    /// Records that `holder` reads the shared `state`, and returns a reference to it.
    pub(super) fn reads<T>(&mut self, holder: &'static str, state: &Arc<T>) -> Arc<T> {
        self.record.shares.push(Share { holder, state: innermost::<T>(), writes: false });
        state.clone()
    }

    /// Records that `holder` writes the shared `state`, and returns a reference to it.
    pub(super) fn writes<T>(&mut self, holder: &'static str, state: &Arc<T>) -> Arc<T> {
        self.record.shares.push(Share { holder, state: innermost::<T>(), writes: true });
        state.clone()
    }

    pub(super) fn into_record(self) -> WiringRecord {
        self.record
    }
}

/// Returns a type's name without its path. For a generic wrapper, returns the name of the wrapped
/// type.
fn innermost<T>() -> &'static str {
    last_segment(type_name::<T>())
}

fn last_segment(path: &str) -> &str {
    path.rsplit("::").next().unwrap_or_default().trim_end_matches('>')
}
