//! Retention periods of single handlers and queues.
//!
//! No index orders finished jobs by their handler. Instead, each distinct period has a *sweep*: a
//! cursor over the completion times that trails the present by that period, and deletes the jobs
//! whose own period is over. A job is therefore read once per period that it outlives, and a
//! changed rule also applies to older jobs.

use std::time::Duration;

use super::clock::StoreTime;
use super::limits::{MESSAGE_KEPT, RETENTION_MIN};
use super::requests::Request;
use crate::id::{HandlerName, JobId, QueueName};
use crate::job::JobState;

/// Returns the retention period of actor messages, given the period `age` of other jobs in `state`.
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

/// How long the jobs of one handler or queue are kept in one state. If several rules have the same
/// selector, the last applies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "described above")]
pub struct RetentionRule {
    pub state: JobState,
    pub scope: RuleScope,
    pub name: String,
    pub age: Option<Duration>,
    /// Whether the settings give the age explicitly. If not, it is the default.
    pub is_given: bool,
}

impl RetentionRule {
    /// Parses a `STATE:SCOPE:NAME` selector into a rule without an age.
    pub fn parse(selector: &str) -> Option<Self> {
        let mut parts = selector.splitn(3, ':').map(str::trim);
        let state = final_state(parts.next()?)?;
        let scope = match parts.next()? {
            "queue" => RuleScope::Queue,
            "handler" => RuleScope::Handler,
            _ => return None,
        };
        Some(Self { state, scope, name: parts.next()?.into(), age: None, is_given: true })
    }

    /// Returns the `STATE:SCOPE:NAME` of the rule.
    pub fn selector(&self) -> String {
        let scope = if self.scope == RuleScope::Queue { "queue" } else { "handler" };
        format!("{}:{scope}:{}", self.state, self.name)
    }

    fn matches(&self, job: &PruneCandidate) -> bool {
        match self.scope {
            RuleScope::Queue => self.name == job.queue.as_str(),
            RuleScope::Handler => self.name == job.handler.as_str(),
        }
    }
}

/// Returns the rule that applies to a job in `state`.
pub(super) fn rule_for<'a>(
    rules: &'a [RetentionRule],
    state: JobState,
    job: &PruneCandidate,
) -> Option<&'a RetentionRule> {
    rules
        .iter()
        .filter(|rule| rule.state == state && rule.matches(job))
        .max_by_key(|rule| rule.scope)
}

/// Returns the final state that has this name.
pub(super) fn final_state(name: &str) -> Option<JobState> {
    [JobState::Succeeded, JobState::Cancelled, JobState::Dead]
        .into_iter()
        .find(|it| it.name() == name)
}

/// Validates a rule, and returns its selector without spaces. A state alone selects the jobs without a
/// rule of their own.
///
/// # Errors
/// Returns a description of the problem if the selector or the age is invalid.
pub fn check_rule(selector: &str, age: Option<Duration>) -> Result<String, String> {
    if let Some(age) = age.filter(|age| *age < RETENTION_MIN) {
        return Err(format!("the age is {age:?}, must be 1m or more"));
    }
    if let Some(state) = final_state(selector.trim()) {
        return Ok(state.name().into());
    }
    let rule = RetentionRule::parse(selector).ok_or(
        "expected succeeded, cancelled or dead, alone or followed by :queue:NAME or :handler:NAME",
    )?;
    HandlerName::new(&rule.name).map_err(|error| error.to_string())?;
    if rule.name.ends_with('*') {
        return Err("patterns are not supported; give the full name".into());
    }
    Ok(rule.selector())
}

/// Lists the jobs that a [`Prune`](super::Prune) of this state and age would consider, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListEnded {
    /// A final state.
    pub state: JobState,
    /// The minimum time since completion.
    pub age: Duration,
    /// The earliest completion time. It is ignored if it is in the future, because the clock was set back.
    pub from_ms: u64,
    /// The number of jobs to list, at least 1. Jobs with the same completion time as the last one
    /// are listed in addition.
    pub max: usize,
}

impl ListEnded {
    /// Returns `true` if the response has no room for a job that finished at `next_ms`.
    pub fn is_full(&self, jobs: &[PruneCandidate], next_ms: u64) -> bool {
        jobs.len() >= self.max && jobs.last().is_some_and(|last| last.finished_ms != next_ms)
    }
}

impl Request for ListEnded {
    type Response = Vec<PruneCandidate>;
}

/// A finished job, with the names that select its rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "described above")]
pub struct PruneCandidate {
    pub finished_ms: u64,
    pub id: JobId,
    pub handler: HandlerName,
    pub queue: QueueName,
}

/// Deletes listed jobs, except those that are still needed, are [kept](keeps_message) or have been retried since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PruneListed {
    /// The state in which the jobs were listed.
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
