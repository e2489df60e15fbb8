//! Retention periods of single handlers and queues.
//!
//! No index orders finished jobs by their handler. Instead, each distinct period has a *sweep*,
//! which is a cursor over the completion times. The sweep trails the present by its period, and
//! deletes the jobs whose own period is over. A job is therefore read once per period that it
//! outlives, and a changed rule also applies to older jobs.

use std::time::Duration;

use crate::id::{HandlerName, JobId, QueueName};
use crate::job::JobState;
use crate::store::actors::bounds::MESSAGE_KEPT;
use crate::store::bounds::RETENTION_MIN;
use crate::store::clock::StoreTime;

/// Returns the retention period of actor messages, given the period `age` of other jobs in `state`.
pub fn message_age(state: JobState, age: Duration) -> Duration {
    if state == JobState::Succeeded { age.max(MESSAGE_KEPT) } else { age }
}

/// Returns `true` if a finished message to an actor is too young for any rule to delete it.
pub fn keeps_message(now: StoreTime, state: JobState, finished_ms: u64) -> bool {
    state == JobState::Succeeded && !now.ended_ago(MESSAGE_KEPT).any(|ms| ms.contains(&finished_ms))
}

/// Whether a rule selects jobs by queue or by handler. A handler's rule takes precedence.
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
        Some(Self { state, scope, name: parts.next()?.into(), age: None })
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
pub(crate) fn rule_for<'a>(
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
pub(crate) fn final_state(name: &str) -> Option<JobState> {
    [JobState::Succeeded, JobState::Cancelled, JobState::Dead]
        .into_iter()
        .find(|it| it.name() == name)
}

/// Validates a rule, and returns its selector without spaces. A selector that names only a state
/// applies to the jobs whose handler and queue have no rule.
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

/// A finished job, with the names that select its rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "described above")]
pub struct PruneCandidate {
    pub finished_ms: u64,
    pub id: JobId,
    pub handler: HandlerName,
    pub queue: QueueName,
}
