//! Retention periods of single handlers and queues.
//!
//! No index orders finished jobs by their handler. Instead, each period has a *sweep*: a cursor that
//! follows the completion times at that distance, and deletes the jobs whose own period is over. A job is
//! therefore read once per period that it outlives, and a changed rule also applies to older jobs.

use std::time::Duration;

use super::clock::StoreTime;
use super::limits::MESSAGE_KEPT;
use super::requests::Request;
use crate::id::{HandlerName, JobId, QueueName};
use crate::job::JobState;

/// Returns the age at which a message to an actor is deleted, if other jobs in `state` are at `age`.
pub fn message_age(state: JobState, age: Duration) -> Duration {
    if state == JobState::Succeeded { age.max(MESSAGE_KEPT) } else { age }
}

/// Returns `true` if a finished message to an actor is too young for any rule to delete it.
pub fn keeps_message(now: StoreTime, state: JobState, finished_ms: u64) -> bool {
    state == JobState::Succeeded && !now.ended_ago(MESSAGE_KEPT).any(|ms| ms.contains(&finished_ms))
}

/// The kind of name in a rule. A handler's rule takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "described above")]
pub enum RuleScope {
    Queue,
    Handler,
}

/// How long the jobs of one handler or queue are kept in one state. Of equal rules, the last applies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "described above")]
pub struct RetentionRule {
    pub state: JobState,
    pub scope: RuleScope,
    pub name: String,
    pub age: Option<Duration>,
}

impl RetentionRule {
    pub(super) fn matches(&self, job: &EndedJob) -> bool {
        match self.scope {
            RuleScope::Queue => self.name == job.queue.as_str(),
            RuleScope::Handler => self.name == job.handler.as_str(),
        }
    }
}

/// Lists the jobs that a [`Prune`](super::Prune) of this state and age would consider, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListEnded {
    /// A final state.
    pub state: JobState,
    /// The least time since the end.
    pub age: Duration,
    /// The earliest completion time. It is ignored if it is in the future, because the clock was set back.
    pub from_ms: u64,
    /// The number of jobs, at least 1. Further ones are listed if they finished with the last.
    pub max: usize,
}

impl ListEnded {
    /// Returns `true` if the response has no room for a job that finished at `next_ms`.
    pub fn is_full(&self, jobs: &[EndedJob], next_ms: u64) -> bool {
        jobs.len() >= self.max && jobs.last().is_some_and(|last| last.finished_ms != next_ms)
    }
}

impl Request for ListEnded {
    type Response = Vec<EndedJob>;
}

/// A finished job, with the names that select its rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "described above")]
pub struct EndedJob {
    pub finished_ms: u64,
    pub id: JobId,
    pub handler: HandlerName,
    pub queue: QueueName,
}

/// Deletes listed jobs, except those that are still needed, are [kept](keeps_message) or have been retried since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PruneListed {
    /// The state in which they were listed.
    pub state: JobState,
    /// The completion time of the last listed job.
    pub until_ms: u64,
    /// At most [`PRUNE_MAX`](super::limits::PRUNE_MAX) jobs.
    pub jobs: Vec<JobId>,
}

impl Request for PruneListed {
    /// The deleted jobs.
    type Response = Vec<JobId>;
}
