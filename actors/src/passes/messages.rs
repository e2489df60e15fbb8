//! The messages and events of the pass actors.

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

/// A message that submits a pass to the `PassSubmitter`. The reply is the pass's completion.
///
/// If all of the client's slots are in use, the reply is an immediate [`SubmitError::Busy`].
#[derive(Message)]
#[rtype(result = "Result<Completion<'static>, SubmitError>")]
pub struct Submit(pub Pass<'static>);

/// A message that submits several passes to the `PassSubmitter`: either all of them, or none.
///
/// The reply arrives when all passes have finished, and lists their completions in submission
/// order.
#[derive(Message)]
#[rtype(result = "Result<Vec<Completion<'static>>, SubmitError>")]
pub struct SubmitBatch(pub Vec<Pass<'static>>);

/// A message to the `PassSubmitter` that cancels all unclaimed passes with the given tag.
///
/// The reply is the number of passes cancelled. The submitter of each receives a `Cancelled`
/// outcome.
#[derive(Message)]
#[rtype(result = "usize")]
pub struct Cancel(pub u64);

/// Registers a caller for passes that are about to be submitted. The reply is sent when all have
/// finished.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ExpectPasses {
    /// The passes, all of one client.
    pub passes: Vec<PassId>,
    /// Receives the completions, in the order of `passes`.
    pub reply: oneshot::Sender<Vec<Completion<'static>>>,
}

/// Registers a caller for a pass that is about to be submitted. The reply is sent when it has
/// finished.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ExpectPass {
    /// The pass.
    pub pass: PassId,
    /// Receives the completion.
    pub reply: oneshot::Sender<Completion<'static>>,
}

/// A batch of finished passes.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Completed(pub Vec<Completion<'static>>);

/// A message to the `PassWorker` that registers a closure with this process's workers.
#[derive(Message)]
#[rtype(result = "Result<(), RegisterError>")]
pub struct RegisterPass {
    /// The id that passes use to refer to the closure.
    pub id: ClosureId,
    /// The closure and its name.
    pub closure: Registered,
}

/// A message to the `PassWorker` that starts the given number of additional worker threads.
///
/// The reply lists the indices of the new workers. If any thread fails to start, no worker is
/// added.
#[derive(Message)]
#[rtype(result = "Result<Vec<WorkerIndex>, JoinError>")]
pub struct AddWorkers(pub usize);

/// A message to the `PassWorker` that stops each worker thread after its current pass.
///
/// The reply arrives when all threads have exited.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StopWorkers;

/// A message that makes the `Watchdog` scan the whole directory immediately. The reply reports what
/// it found.
#[derive(Message)]
#[rtype(result = "Result<ReclaimReport, ScanError>")]
pub struct ScanNow;

/// The error returned when a scan fails because the directory's lock file cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot use the lock file of the pass directory: {0}")]
pub struct ScanError(pub(super) String);

/// An event concerning the workers or passes of a pass directory.
///
/// Events come from a watchdog, the actor that monitors the directory. If several processes run a
/// watchdog, every watchdog reports workers that join or leave. A dead worker's pass is reported
/// only by the watchdog that recovers the pass.
///
/// Sometimes a newly started worker recovers a dead worker's passes before any watchdog does. No
/// event is sent for those passes. They appear only in the counters of
/// [`PassSnapshot`](super::directory::snapshot::PassSnapshot).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PassEvent {
    /// A worker has joined.
    WorkerJoined(WorkerSeen),
    /// A worker has died or left.
    WorkerLost(WorkerSeen),
    /// A worker's process was killed because a pass exceeded its deadline.
    WorkerKilled(WorkerSeen),
    /// A pass exceeded its deadline in a process that is not disposable, and keeps running.
    WorkerHung(WorkerSeen),
    /// A pass was queued again because its worker died.
    PassReclaimed(PassId),
    /// A pass failed permanently because its worker died on every allowed attempt. A pass that
    /// finishes as `Interrupted` is not reported.
    PassPoisoned(PassId),
    /// A pass submitted by this process has reported progress. The latest report is sent every 50
    /// ms, if it has changed.
    Progress(PassProgress),
}

/// The workers that a watchdog currently sees. This is the snapshot in a stream of [`PassEvent`]s.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkersPresent(pub Arc<[WorkerSeen]>);

/// An item in a stream of pass events.
pub type PassDelivery = Delivery<PassEvent, WorkersPresent>;

/// A message to the `Watchdog` that subscribes to [`PassEvent`]s.
pub type SubscribePasses = Subscribe<PassEvent, WorkersPresent>;

/// Reports that a worker process has exited.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ProcessEnded(pub(super) ProcessIdentity);
