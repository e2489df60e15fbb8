//! The messages of `ActorHost` and `ActorShard`.

use std::sync::Arc;

use actix::prelude::*;
use futures_util::future::AbortRegistration;
use meshwork_protocol::durable::{Reply, TurnOutcome, TurnTask};
use tokio::sync::{mpsc, oneshot, watch};

use crate::request::enqueue::UntypedEnqueue;

/// Sends a message to a durable actor through `ActorHost`, and requests the result. The call
/// continues if the reply's receiver is dropped.
///
/// The last field is set if the caller is a handler or a singleton. Such a caller drops the
/// matching sender when it stops waiting.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CallActor(
    pub UntypedEnqueue,
    pub oneshot::Sender<Reply>,
    pub Option<oneshot::Receiver<()>>,
);

/// The turns that an `ActorShard` is to run.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RunTurns(pub Vec<NewTurn>);

/// A turn, with the handles that let `ActorHost` stop it.
pub struct NewTurn {
    pub(super) task: TurnTask,
    pub(super) cancelled: watch::Receiver<bool>,
    pub(super) registration: AbortRegistration,
    /// Dropped after the turn's handler, which lets the host wait until aborted handlers are gone.
    pub(super) alive: mpsc::Sender<()>,
}

/// The turns that an `ActorShard` has finished, each with the number of its task.
#[derive(Message)]
#[rtype(result = "()")]
pub struct TurnsRan(pub Vec<(u64, TurnOutcome)>);

/// Asks an `ActorShard` whether an actor type can decode a stored record without ignoring any
/// field.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct InspectRecord {
    pub(super) actor: Arc<str>,
    pub(super) record: Arc<str>,
}
