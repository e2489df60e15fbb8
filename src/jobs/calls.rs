//! The error of a call, and the test that tells a message to an actor from another job.

use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::request::enqueue::{EnqueueError, UntypedEnqueue};
use meshwork_protocol::durable::stall::ActorStall;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::limits::rules::LimitTarget;

use crate::jobs::outcome::JobFailed;

/// The reason why [`Mesh::call`](crate::MeshHandle::call) has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The job was not accepted.
    #[error(transparent)]
    Enqueue(#[from] EnqueueError),
    /// The outcome of the job is unknown.
    #[error(transparent)]
    Outcome(#[from] OutcomeError),
    /// The job has finished without success. If it was a message, its actor is unchanged.
    #[error(transparent)]
    Failed(#[from] JobFailed),
    /// The call would deadlock on this mesh-wide limit. Every permit is held by a job that awaits a
    /// message, and those messages also need a permit. The caller is one of those jobs.
    ///
    /// A message with an explicit id or a unique key stays queued and will run, because another
    /// producer may rely on it. Any other message is withdrawn without changing its actor, so it is
    /// safe to send again. Clones of an `Enqueue` are the same message, so they are withdrawn too.
    #[error(
        "the call gave up to end a deadlock: all places under the concurrency limit of {0} are \
         held by jobs whose calls to actors need a place too; limit those jobs by a limit key or by \
         their handler instead, or send the message as a child with FlowContext::start_children; \
         the message stays queued if it has an explicit id or a unique key, and is withdrawn otherwise"
    )]
    Deadlock(LimitTarget),
    /// The job has kept failing for 15 s. It is still being retried, so do not enqueue it again:
    /// await its outcome through [`Ticket::of`](crate::Ticket::of), or cancel it.
    #[error("the job {job} keeps failing, and is still being retried: {error}")]
    Retrying {
        /// The id of the job.
        job: JobId,
        /// The error of its last attempt.
        error: String,
    },
    /// No live node can read the actor's state, or handle a message that is ahead of the call. The
    /// call then fails after about three seconds. It fails after 15 s if its message, or one that
    /// is ahead of it, keeps failing.
    ///
    /// As after a [`Deadlock`](Self::Deadlock), the message is withdrawn and safe to send again,
    /// unless it has an explicit id or a unique key. Such a message runs once the cause is fixed.
    #[error("the actor is stalled: {0}")]
    Stalled(ActorStall),
}

/// Returns `true` if `job` is addressed to an actor.
pub(crate) fn is_message(job: &UntypedEnqueue) -> bool {
    job.pinned && job.key.is_some() && job.key == job.serial && job.checked_debounce().is_ok()
}
