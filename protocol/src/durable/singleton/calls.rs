//! Routes one node's calls to the nodes that run the singletons.
//!
//! A request is sent again only after [`Reply::NotHere`] or [`Input::Unreachable`], so it is handled at
//! most once. The location of a singleton is cached until it proves wrong, and all waiting calls share
//! one read of the store.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use indexmap::IndexMap;

use super::record::Holder;
use super::wire::{Reply, Request};
use crate::id::NodeId;
use crate::job::encoding::phrases::{ITS_REPLY_IS_INVALID, SINGLETON_MESSAGE_INVALID};
use crate::machine::Machine;
use crate::sort::OrderBy;
use crate::store::StoreError;
use crate::time::Instant;

/// The maximum number of unanswered calls, both per calling node and per singleton. A singleton
/// runs on one thread, so more calls would only wait.
pub const CALLS_MAX: usize = 1_024;

/// How often a node with waiting calls reads a singleton's location from the store. The interval is
/// short compared with the time that a takeover needs.
const LOCATE_EVERY: Duration = Duration::from_millis(100);

/// The reason why a call to a singleton has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SingletonError {
    /// No node has ever started a singleton of this name.
    #[error(
        "no node has started a singleton named `{0}`; check the name, and register it on a node"
    )]
    Unknown(String),
    /// The singleton of this name did not start before the timeout.
    #[error(
        "the singleton `{0}` is not running; check that a live node registers it, and that it \
         does not keep failing"
    )]
    NotRunning(String),
    /// The singleton of this name has used up its crash budget.
    #[error(
        "the singleton `{0}` is halted because its nodes kept crashing; fix the cause and resume \
         it"
    )]
    Halted(String),
    /// The named node holds the singleton, but is not a live member or accepts no connection for
    /// calls.
    #[error(
        "the singleton is held by node `{0}`, which is not a live member or accepts no calls; \
         check that node, its version, its steal port and the seeds"
    )]
    Unreachable(NodeId),
    /// The store could not be read to find the singleton.
    #[error("the singleton cannot be located: {0}")]
    Store(StoreError),
    /// The calling node or the singleton has too many unanswered calls, or their connection is full.
    #[error(
        "{CALLS_MAX} calls are already waiting on this node or at the singleton, or the \
         connection between them is full; try again later"
    )]
    Overloaded,
    /// The singleton's node has not registered the message type of this name.
    #[error(
        "the singleton does not accept `{0}` messages; register them with Singleton::message on \
         all of its nodes"
    )]
    UnknownMessage(String),
    /// The message is too large, or cannot be encoded or decoded. The value is the reason.
    #[error("{SINGLETON_MESSAGE_INVALID}{0}")]
    InvalidMessage(String),
    /// The caller is a durable actor, whose effects must be part of its commit.
    #[error("a durable actor cannot call a singleton; send a job that makes the call")]
    InActor,
    /// The reply is too large, or cannot be encoded or decoded. The value is the reason.
    #[error("the singleton has handled the message, but {ITS_REPLY_IS_INVALID}{0}")]
    InvalidReply(String),
    /// The singleton stopped or panicked before it replied.
    #[error("the singleton stopped or panicked before it replied; it may have handled the message")]
    Interrupted,
    /// The connection to the named node failed.
    #[error(
        "the connection to the singleton's node `{0}` failed; the message may have been handled"
    )]
    LinkLost(NodeId),
    /// The message was sent, and no reply arrived within this time.
    #[error("the singleton did not reply within {0:?}; it may have handled the message")]
    TimedOut(Duration),
    /// The calling node has stopped.
    #[error("this node has stopped; the singleton may have handled the message")]
    Stopped,
}

impl SingletonError {
    /// Returns `false` if the actor has certainly not received the message. It is then safe to
    /// repeat the call.
    pub fn may_be_handled(&self) -> bool {
        use SingletonError::{Interrupted, InvalidReply, LinkLost, Stopped, TimedOut};
        matches!(self, InvalidReply(_) | Interrupted | LinkLost(_) | TimedOut(_) | Stopped)
    }
}

/// The node that runs a singleton, or the reason why none can be called.
pub type Location = Result<NodeId, SingletonError>;

/// Returns the node that runs the singleton `name`, according to its record.
///
/// # Errors
/// Fails if no live node runs the singleton. Calls get this error if they time out before the
/// record changes.
pub fn locate(name: &str, holder: Holder, is_live: impl FnOnce(&NodeId) -> bool) -> Location {
    match holder.lease {
        // The holder is draining. It would refuse a request, or lose the request when it exits.
        Some(_) if holder.is_stopping => Err(SingletonError::NotRunning(name.into())),
        Some((node, _)) => {
            if is_live(&node) {
                Ok(node)
            } else {
                Err(SingletonError::Unreachable(node))
            }
        }
        None if holder.is_halted() => Err(SingletonError::Halted(name.into())),
        None if holder.token == 0 => Err(SingletonError::Unknown(name.into())),
        None => Err(SingletonError::NotRunning(name.into())),
    }
}

/// An event for [`SingletonCalls`].
#[derive(Debug)]
pub enum Input<C> {
    /// A caller has a request.
    Call(C, Request),
    /// The record of the singleton of this name was read.
    Located(String, Location),
    /// A node has answered the call with this number.
    Replied(NodeId, u64, Reply),
    /// The call with this number was not sent, because there is no connection to the node.
    Unreachable(NodeId, u64),
    /// Payloads to or from the given peer might have been lost.
    LinkLost(NodeId),
}

/// A request of [`SingletonCalls`].
#[derive(Debug, PartialEq, Eq)]
pub enum Effect<C> {
    /// Read the record of the singleton of this name.
    Locate(String),
    /// Send the call with this number to a node, which may be this one.
    Send(NodeId, u64, Request),
    /// Give a caller the reply's JSON, or an error.
    Answer(C, Result<String, SingletonError>),
}

#[derive(Debug)]
struct SingletonCall<C> {
    caller: C,
    request: Request,
    deadline: Instant,
    sent_to: Option<NodeId>,
}

/// The search for a singleton that calls are waiting for.
#[derive(Debug)]
struct LocationSearch {
    /// `None` while a read is in flight.
    read_at: Option<Instant>,
    error: SingletonError,
}

/// The unanswered calls of one node. `C` identifies a caller.
#[derive(Debug)]
pub struct SingletonCalls<C> {
    next: u64,
    calls: IndexMap<u64, SingletonCall<C>>,
    deadlines: BTreeSet<(Instant, u64)>,
    nodes: IndexMap<String, NodeId>,
    searches: IndexMap<String, LocationSearch>,
    effects: VecDeque<Effect<C>>,
}

impl<C> SingletonCalls<C> {
    /// Creates an empty call table. Call numbers start at a random value, so that replies to an
    /// earlier process match no call.
    pub fn new(random: u64) -> Self {
        let (calls, deadlines, nodes, searches, effects) = Default::default();
        Self { next: random / 2, calls, deadlines, nodes, searches, effects }
    }

    /// Drops the cached location of `name` if its node is no longer live.
    pub fn check_location(&mut self, name: &str, is_live: impl FnOnce(&NodeId) -> bool) {
        if !self.nodes.get(name).is_none_or(is_live) {
            self.nodes.swap_remove(name);
        }
    }

    /// Sends a call if its singleton's node is known. Otherwise the call waits for a read of the
    /// singleton's record, which begins at `search_at`.
    fn route(&mut self, id: u64, search_at: Instant) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        let name = &call.request.singleton;
        call.sent_to = self.nodes.get(name).cloned();
        if let Some(node) = call.sent_to.clone() {
            self.effects.push_back(Effect::Send(node, id, call.request.clone()));
        } else {
            let error = SingletonError::NotRunning(name.clone());
            self.searches
                .entry(name.clone())
                .or_insert(LocationSearch { read_at: Some(search_at), error });
        }
    }

    fn answer(&mut self, id: u64, result: Result<String, SingletonError>) {
        if let Some(call) = self.calls.swap_remove(&id) {
            self.deadlines.remove(&(call.deadline, id));
            self.effects.push_back(Effect::Answer(call.caller, result));
        }
    }

    fn ids(&self, matches: impl Fn(&SingletonCall<C>) -> bool) -> Vec<u64> {
        let mut ids: Vec<u64> =
            self.calls.iter().filter(|(_, call)| matches(call)).map(|(id, _)| *id).collect();
        ids.order_by(Ord::cmp);
        ids
    }

    fn located(&mut self, now: Instant, name: String, location: Location) {
        let waiting = self.ids(|call| call.sent_to.is_none() && call.request.singleton == name);
        self.searches.swap_remove(&name);
        match location {
            Ok(node) => {
                self.nodes.insert(name, node);
                waiting.into_iter().for_each(|id| self.route(id, now));
            }
            Err(error @ SingletonError::Halted(_)) => {
                waiting.into_iter().for_each(|id| self.answer(id, Err(error.clone())));
            }
            Err(_) if waiting.is_empty() => {}
            Err(error) => {
                self.searches
                    .insert(name, LocationSearch { read_at: Some(now + LOCATE_EVERY), error });
            }
        }
    }

    fn unreachable(&mut self, now: Instant, node: NodeId, id: u64) {
        self.replied(now, &node, id, Reply::NotHere);
        if let Some(call) = self.calls.get(&id)
            && let Some(search) = self.searches.get_mut(&call.request.singleton)
        {
            search.error = SingletonError::Unreachable(node);
        }
    }

    fn replied(&mut self, now: Instant, from: &NodeId, id: u64, reply: Reply) {
        let call = self.calls.get(&id).filter(|call| call.sent_to.as_ref() == Some(from));
        let Some(SingletonCall { request, .. }) = call else { return };
        let error = match reply {
            Reply::Handled(json) => return self.answer(id, Ok(json)),
            Reply::NotHere => {
                self.nodes.retain(|name, node| *name != request.singleton || node != from);
                return self.route(id, now + LOCATE_EVERY);
            }
            Reply::Overloaded => SingletonError::Overloaded,
            Reply::UnknownMessage => SingletonError::UnknownMessage(request.message.clone()),
            Reply::InvalidMessage(reason) => SingletonError::InvalidMessage(reason),
            Reply::InvalidReply(reason) => SingletonError::InvalidReply(reason),
            Reply::Interrupted => SingletonError::Interrupted,
            Reply::TimedOut => SingletonError::TimedOut(request.timeout()),
        };
        self.answer(id, Err(error));
    }
}

impl<C> Machine for SingletonCalls<C> {
    type Input = Input<C>;
    type Effect = Effect<C>;

    fn handle(&mut self, now: Instant, input: Input<C>) {
        match input {
            Input::Call(caller, _) if self.calls.len() >= CALLS_MAX => {
                self.effects.push_back(Effect::Answer(caller, Err(SingletonError::Overloaded)));
            }
            Input::Call(caller, request) => {
                let (id, deadline) = (self.next, now + request.timeout());
                self.next += 1;
                self.calls.insert(id, SingletonCall { caller, request, deadline, sent_to: None });
                self.deadlines.insert((deadline, id));
                self.route(id, now);
            }
            Input::Located(name, location) => self.located(now, name, location),
            Input::Replied(from, id, reply) => self.replied(now, &from, id, reply),
            Input::Unreachable(node, id) => self.unreachable(now, node, id),
            Input::LinkLost(lost) => {
                self.nodes.retain(|_, node| *node != lost);
                for id in self.ids(|call| call.sent_to.as_ref() == Some(&lost)) {
                    self.answer(id, Err(SingletonError::LinkLost(lost.clone())));
                }
            }
        }
        self.handle_timeout(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        while let Some(&(_, id)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            let SingletonCall { request, sent_to, .. } = &self.calls[&id];
            let error = match self.searches.get(&request.singleton) {
                Some(search) if sent_to.is_none() => search.error.clone(),
                _ => SingletonError::TimedOut(request.timeout()),
            };
            self.nodes.swap_remove(&request.singleton);
            self.answer(id, Err(error));
        }
        for (name, search) in &mut self.searches {
            if search.read_at.take_if(|at| *at <= now).is_some() {
                self.effects.push_back(Effect::Locate(name.clone()));
            }
        }
    }

    fn poll_effect(&mut self) -> Option<Effect<C>> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let reads = self.searches.values().filter_map(|search| search.read_at);
        reads.chain(self.deadlines.first().map(|(at, _)| *at)).min()
    }
}
