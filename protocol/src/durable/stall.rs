//! Decides when a caller stops waiting for an actor that no live node can advance.
//!
//! A call that no live node could handle itself keeps waiting, like any job, so that callers ride
//! out a restart of all nodes.

use std::fmt;
use std::time::Duration;

use super::bounds::UNREADABLE_STATE_DELAY;
use crate::encoding::Unreadable;
use crate::id::{HandlerName, JobId, QueueName};
use crate::store::JobSummary;
use crate::store::inspect::waits::WaitReason;

/// How often a process checks its calls that have waited for at least this long.
pub const STALL_CHECK_EVERY: Duration = Duration::from_millis(500);

/// The maximum number of calls in one check. Further calls take turns, so that the checks add
/// little load to an overloaded mesh.
pub const STALL_CHECK_CALLS_MAX: usize = 256;

/// The reason why no live node can handle the next message of an actor.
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
}

impl fmt::Display for ActorStall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnreadableState { error } => {
                write!(f, "deploy code that can read its state, or replace the state; {error}")
            }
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
pub fn unserved(message: JobId, waits: &[WaitReason]) -> Option<ActorStall> {
    waits.iter().find_map(|wait| match wait.clone() {
        WaitReason::Handler { handler } => Some(ActorStall::UnservedHandler { message, handler }),
        WaitReason::UnservedQueue { queue } => Some(ActorStall::UnservedQueue { message, queue }),
        _ => None,
    })
}

/// Returns the stall if `message` is postponed because its actor's state is unreadable, and the time
/// since the nodes found that. The error of a message that is due or running again may be out of date.
pub fn unreadable(message: JobSummary) -> Option<(ActorStall, Duration)> {
    let due_in = message.due_in.filter(|it| !it.is_zero())?;
    let error = message.error.filter(|it| Unreadable::matches(it))?;
    Some((ActorStall::UnreadableState { error }, UNREADABLE_STATE_DELAY.saturating_sub(due_in)))
}

/// How a stalled message relates to the call that waits for it.
#[derive(Clone, Copy, Debug)]
pub enum StalledMessage {
    /// The call's own message, which the call has stored.
    New,
    /// The call's own message, which an earlier call with the same id or unique key may have stored.
    Shared,
    /// Another message, which must finish first.
    Ahead,
}

/// Returns `true` if a stall of this `age` fails a call that has `waited`.
///
/// Only a stall that was found during the call counts, so that an earlier repair has taken effect.
/// A call keeps waiting for its own handler, because all nodes may be restarting.
pub fn fails_call(stall: &ActorStall, age: Duration, of: StalledMessage, waited: Duration) -> bool {
    let is_unreadable = matches!(stall, ActorStall::UnreadableState { .. });
    match of {
        StalledMessage::New => is_unreadable,
        StalledMessage::Shared => is_unreadable && age <= waited,
        StalledMessage::Ahead => age <= waited,
    }
}

#[cfg(test)]
mod tests {
    use super::StalledMessage::{Ahead, New, Shared};
    use super::*;

    #[test]
    fn first_stall_that_is_found_during_a_call_fails_it() {
        let (short, long) = (STALL_CHECK_EVERY, UNREADABLE_STATE_DELAY);
        let unreadable = ActorStall::UnreadableState { error: String::new() };
        assert!(fails_call(&unreadable, long, New, short));
        for of in [Shared, Ahead] {
            assert!(fails_call(&unreadable, short, of, short));
            assert!(!fails_call(&unreadable, long, of, short), "the state may have been repaired");
        }
        let (message, handler) = (JobId::from_parts(0, [0; 10]), HandlerName::new("a").unwrap());
        let unserved = ActorStall::UnservedHandler { message, handler };
        assert!(fails_call(&unserved, Duration::ZERO, Ahead, short));
        for of in [New, Shared] {
            assert!(
                !fails_call(&unserved, Duration::ZERO, of, long),
                "all nodes may be restarting"
            );
        }
    }
}
