//! The messages of `SingletonRouter` and of the singletons' hosts.

use actix::prelude::*;
use meshwork_protocol::durable::singleton::calls::SingletonError;
use meshwork_protocol::durable::singleton::wire::{Reply, Request};
use tokio::sync::oneshot;

/// The channel on which a caller receives its reply, as JSON.
pub type SingletonCaller = oneshot::Sender<Result<String, SingletonError>>;

/// Calls a singleton on any node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct CallSingleton(pub SingletonCaller, pub Request);

/// Waits until a draining node has stopped and released its singletons.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct AwaitSingletons;

/// A request for the host of a singleton on this node, and the channel for its reply.
pub type Incoming = (Request, oneshot::Sender<Reply>);
