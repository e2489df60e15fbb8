//! Decides when a caller stops waiting: for an actor that no live node can advance, or for a job or
//! message that keeps failing.
//!
//! If no live node serves the call's own handler and queue, the call keeps waiting like any job, so
//! that callers ride out a restart of all nodes.

use std::fmt;
use std::time::Duration;

use super::bounds::UNREADABLE_STATE_DELAY;
use crate::id::{HandlerName, JobId, QueueName};
use crate::job::encoding::phrases::ARGUMENTS_UNDECODABLE;
use crate::job::{AttemptEnd, JobState};
use crate::store::JobRow;
use crate::store::inspect::waits::WaitReason;
use crate::time::Instant;

/// How often a process checks its calls that have waited for at least this long.
pub const STALL_CHECK_EVERY: Duration = Duration::from_millis(500);

/// The maximum number of calls in one check. Further calls wait for a later check, so that the
/// checks add little load to an overloaded mesh.
pub const STALL_CHECK_CALLS_MAX: usize = 256;

/// How long a call waits for a job or message that keeps failing. It covers a few retries, and ends
/// before the timeouts of most HTTP clients.
pub const CALL_FAILURES_MAX: Duration = Duration::from_secs(15);

/// The reason why an actor does not advance past its next message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ActorStall {
    /// No node can read the actor's state.
    UnreadableState {
        /// The error, which names the actor and may quote its state.
        error: String,
    },
    /// No node has the handler of a message that is ahead of the call.
    UnservedHandler {
        /// The message that is ahead.
        message: JobId,
        /// The handler of that message.
        handler: HandlerName,
    },
    /// A message that is ahead of the call is in a queue that no node with its handler serves.
    UnservedQueue {
        /// The message that is ahead.
        message: JobId,
        /// The queue of that message.
        queue: QueueName,
    },
    /// The call's own message, or a message that is ahead of it, has kept failing for 15 s.
    Failing {
        /// The message that fails.
        message: JobId,
        /// The error of its last attempt.
        error: String,
    },
}

impl fmt::Display for ActorStall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnreadableState { error } => {
                write!(f, "deploy code that can read its state, or replace the state; {error}")
            }
            Self::Failing { message, error } => write!(
                f,
                "its next message keeps failing; fix the cause, or cancel the job {message}; {error}"
            ),
            Self::UnservedHandler { message, handler } => write!(
                f,
                "no live node has the handler `{handler}` of its next message; register it with \
                 MeshBuilder::actor, or cancel the job {message}"
            ),
            Self::UnservedQueue { message, queue } => write!(
                f,
                "no live node serves the queue `{queue}` of its next message; start one that does, \
                 or cancel the job {message}"
            ),
        }
    }
}

/// Returns the message that has to run next for `call` to advance, which may be the call itself.
/// Returns `None` if no live node could handle the call.
pub fn next_message(call: JobId, waits: &[WaitReason]) -> Option<JobId> {
    let ahead = waits.iter().find_map(|wait| match wait {
        WaitReason::SerialKey { job } => Some(*job),
        _ => None,
    });
    unserved(call, waits).is_none().then_some(ahead.unwrap_or(call))
}

/// Returns the stall that `message` causes if no live node can handle it.
fn unserved(message: JobId, waits: &[WaitReason]) -> Option<ActorStall> {
    waits.iter().find_map(|wait| match wait.clone() {
        WaitReason::Handler { handler } => Some(ActorStall::UnservedHandler { message, handler }),
        WaitReason::UnservedQueue { queue } => Some(ActorStall::UnservedQueue { message, queue }),
        _ => None,
    })
}

/// Returns the stall that `message` causes, if any.
pub fn of_message(message: JobId, waits: &[WaitReason]) -> Option<ActorStall> {
    let unreadable = waits.iter().find_map(|wait| match wait.clone() {
        WaitReason::UnreadableState { error } => Some(ActorStall::UnreadableState { error }),
        _ => None,
    });
    unserved(message, waits).or(unreadable)
}

/// Makes a message that this node cannot decode wait for a node that can, so that its actor does
/// not skip it.
pub fn wait_for_reader(end: AttemptEnd) -> AttemptEnd {
    let AttemptEnd::BadArguments(error) = end else { return end };
    let error = format!("{ARGUMENTS_UNDECODABLE}{error}");
    AttemptEnd::NotStarted { error, delay: UNREADABLE_STATE_DELAY, kind: None }
}

/// Tracks for how long the job that a call waits for has been failing.
#[derive(Clone, Copy, Debug, Default)]
pub struct FailureStreak {
    /// The job and its number of attempts at the previous check.
    seen: Option<(JobId, u32)>,
    since: Option<Instant>,
}

impl FailureStreak {
    /// Notes the job's current `row`. Returns its error if it has just failed, and had already
    /// failed [`CALL_FAILURES_MAX`] ago.
    pub fn observe<'a>(&mut self, row: &'a JobRow, now: Instant) -> Option<&'a str> {
        let before = self.seen.replace((row.id, row.attempts)).filter(|it| it.0 == row.id);
        self.since = self.since.filter(|_| before.is_some() && row.last_error.is_some());
        let error = row.last_error.as_deref()?;
        // A running job keeps the error of its previous attempt, which may be long past. A short
        // backoff can pass between two checks, and then only the number of attempts shows it.
        if row.state != JobState::Failed && before.is_none_or(|it| it.1 >= row.attempts) {
            return None;
        }
        (now >= *self.since.get_or_insert(now) + CALL_FAILURES_MAX).then_some(error)
    }
}

/// Returns `true` if a stall that was first seen at `since` has lasted long enough to fail the
/// call. By then the nodes have tried to read the state again, so a state that was repaired before
/// the call causes no error.
pub fn is_confirmed(since: Instant, now: Instant) -> bool {
    now >= since + UNREADABLE_STATE_DELAY
}
