//! The messages of passes.

use std::sync::Arc;

use actix::prelude::*;
use meshwork_protocol::passes::{ClosureId, PassId, WorkerIndex};
use tokio::sync::oneshot;

use super::client::pass::{Completion, Pass, SubmitError};
use super::directory::host::JoinError;
use super::directory::process::ProcessIdentity;
use super::directory::recovery::{ReclaimReport, WorkerSeen};
use super::memory::progress::PassProgress;
use super::worker::registry::{RegisterError, Registered};
use crate::runtime::subscribers::{Delivery, Subscribe};

/// Submit a pass. Answered when it has ended; `Busy` at once while all slots are in use.
#[derive(Message)]
#[rtype(result = "Result<Completion<'static>, SubmitError>")]
pub struct Submit(pub Pass<'static>);

/// Submit several passes: all, or none. Answered when all have ended, in their order.
#[derive(Message)]
#[rtype(result = "Result<Vec<Completion<'static>>, SubmitError>")]
pub struct SubmitBatch(pub Vec<Pass<'static>>);

/// Take back the passes of this tag that no worker has claimed yet. Answered with how many; each ends
/// as cancelled for the caller that submitted it.
#[derive(Message)]
#[rtype(result = "usize")]
pub struct Cancel(pub u64);

/// These passes are about to be submitted: answer when all have ended, in this order.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ExpectPasses {
    /// The passes, all of one client.
    pub passes: Vec<PassId>,
    /// Takes the ends, in the order of the passes.
    pub reply: oneshot::Sender<Vec<Completion<'static>>>,
}

/// A pass is about to be submitted: answer when it has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ExpectPass {
    /// The pass.
    pub pass: PassId,
    /// Takes its end.
    pub reply: oneshot::Sender<Completion<'static>>,
}

/// These passes have ended.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Completed(pub Vec<Completion<'static>>);

/// Register a closure: the workers of this process take passes of it from now on.
#[derive(Message)]
#[rtype(result = "Result<(), RegisterError>")]
pub struct RegisterPass {
    /// Its id.
    pub id: ClosureId,
    /// Its name and what it does.
    pub closure: Registered,
}

/// Start n more workers in this process.
#[derive(Message)]
#[rtype(result = "Result<Vec<WorkerIndex>, JoinError>")]
pub struct AddWorkers(pub usize);

/// Tell every worker to end after the pass that it runs. Answered when all have.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StopWorkers;

/// Look at everything now.
#[derive(Message)]
#[rtype(result = "Result<ReclaimReport, ScanError>")]
pub struct ScanNow;

/// Why a scan was not made.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot use the lock file of the pass directory: {0}")]
pub struct ScanError(pub(super) String);

/// Something that happened to workers or passes of the directory. Several watchdogs tell of the same
/// worker; of a pass, the one that took it over. A worker that joins in a dead one's row takes over
/// before any watchdog does: those passes are in the counters of
/// [`PassSnapshot`](super::directory::snapshot::PassSnapshot) alone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PassEvent {
    /// A worker is there.
    WorkerJoined(WorkerSeen),
    /// A worker is gone: it died, or left.
    WorkerLost(WorkerSeen),
    /// A worker's process was killed because a pass ran past its deadline.
    WorkerKilled(WorkerSeen),
    /// A pass ran past its deadline in a process that cannot be killed from here.
    WorkerHung(WorkerSeen),
    /// A pass of a dead worker waits to be run again.
    PassReclaimed(PassId),
    /// A pass killed the last worker that it may.
    PassPoisoned(PassId),
    /// The closure of a pass that this process has submitted says how far it is: the newest, every 50 ms.
    Progress(PassProgress),
}

/// The workers of the directory that a watchdog sees: what its events add up to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkersPresent(pub Arc<[WorkerSeen]>);

/// What a subscriber of the passes of a directory gets.
pub type PassDelivery = Delivery<PassEvent, WorkersPresent>;

/// Asks `Watchdog` for the stream of its events.
pub type SubscribePasses = Subscribe<PassEvent, WorkersPresent>;

/// The process of some workers has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ProcessEnded(pub(super) ProcessIdentity);
