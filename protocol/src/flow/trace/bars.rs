//! The parts of a trace, and their redaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use indexmap::IndexMap;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::classify;
use crate::id::{HandlerName, JobId};
use crate::job::JobState;
use crate::redaction::{ChildHandlers, Redact, Redactor};
use crate::store::flows::mailbox::{Arrival, MailSource};

/// The timeline of a flow's current run. A job without steps and signals has no bars.
#[derive(Debug, Default, Serialize)]
pub struct Trace {
    /// The bars, in the order in which they were stored.
    pub bars: Vec<Bar>,
    /// Where a halted, retrying or dead flow has stopped.
    pub stop: Option<StopPoint>,
    /// The number of the flow's own compensations that a cancellation would run.
    pub compensations: usize,
    /// The number of unfinished children that a cancellation would cancel.
    pub attached_children: usize,
    /// The failed steps that an operator can [run again](crate::flow::notes::Amendment::Reopen).
    pub retryable_steps: Vec<Arc<str>>,
    /// The stored steps for whose absence from the code the flow has stopped. An operator can
    /// [accept](crate::flow::notes::Amendment::AcceptChanges) that.
    pub missing_steps: Vec<Arc<str>>,
    /// Whether the mailbox has more entries than the trace covers.
    pub cut_short: bool,
    /// The state of each child, by its id.
    #[serde(skip)]
    pub child_states: IndexMap<String, JobState>,
}

classify! { Trace:
    public(stop, compensations, attached_children, retryable_steps, missing_steps, cut_short, child_states),
    bars => nested(),
}

/// The step at which a flow has stopped.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct StopPoint {
    /// The name of the step.
    pub step: Arc<str>,
    /// Whether this is only the last stored step, and the failure came after it.
    pub is_after: bool,
}

/// Some of the children of one step.
#[derive(Debug, Serialize)]
pub struct ChildPage {
    /// One bar for each child.
    pub bars: Vec<Bar>,
    /// The number of children on all pages.
    pub total: usize,
    /// The offset of the next page, if there is one.
    pub next: Option<usize>,
}

classify! { ChildPage: public(total, next), bars => nested() }

/// The kind of a bar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "described in docs/reference/dashboard.md")]
pub enum BarKind {
    Step,
    Sleep,
    Wait,
    Signal,
    Child,
    Children,
    Compensation,
    Deadline,
    Attempt,
}

/// The outcome of a bar. Children are listed in this order, so that problems come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "described in docs/reference/dashboard.md")]
pub enum BarStatus {
    Halted,
    Dead,
    Retrying,
    Cancelled,
    Running,
    Waiting,
    Succeeded,
    Failed,
    Unfinished,
    Ended,
    TimedOut,
    Abandoned,
    Received,
    Unread,
    Undelivered,
    Registered,
    NotNeeded,
    Deleted,
}

impl BarStatus {
    /// The statuses that a child job can have.
    pub const OF_JOBS: [Self; 8] = [
        Self::Halted,
        Self::Dead,
        Self::Retrying,
        Self::Cancelled,
        Self::Running,
        Self::Waiting,
        Self::Succeeded,
        Self::Deleted,
    ];

    pub(super) fn of_job(state: Option<JobState>, is_halted: bool) -> Self {
        match state {
            _ if is_halted => Self::Halted,
            Some(JobState::Scheduled | JobState::Queued | JobState::Claimed) => Self::Waiting,
            Some(JobState::Running) => Self::Running,
            Some(JobState::Succeeded) => Self::Succeeded,
            Some(JobState::Failed) => Self::Retrying,
            Some(JobState::Dead) => Self::Dead,
            Some(JobState::Cancelled) => Self::Cancelled,
            None => Self::Deleted,
        }
    }
}

/// One part of a flow. Its times are milliseconds since the Unix epoch.
#[derive(Debug, Serialize)]
pub struct Bar {
    /// The kind of the bar.
    pub kind: BarKind,
    /// The name of the step or signal. For an attempt, this is its number, after the step's name if
    /// it is a try of a step. For a child, it is the child's number among its siblings.
    pub name: Arc<str>,
    /// The outcome. A bar for several children has the status that sorts first among them.
    pub status: BarStatus,
    /// The events that a wait awaits, the handler of a job, the node of an attempt, or the next
    /// try of a step.
    pub subject: Option<String>,
    /// The start time. It equals the end time if the bar has no duration, or the duration is
    /// unknown.
    pub start_ms: u64,
    /// The end, unless the bar is in progress.
    pub end_ms: Option<u64>,
    /// When a sleep ends, a wait times out, a step is tried again or the deadline passes.
    pub due_ms: Option<u64>,
    /// The job id of the child or compensation, as long as that job is in the store.
    pub job: Option<JobId>,
    /// The number of children with each status.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub counts: BTreeMap<BarStatus, usize>,
    /// The consequences of a rewind to this step, if the flow allows one.
    pub rewind: Option<Rewinding>,
    /// The result of a step or a child, or the payload that a wait has received.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<TracedValue>,
    /// The error of a step, an attempt or a job.
    pub error: Option<String>,
}

classify! { Bar:
    public(kind, name, status, subject, start_ms, end_ms, due_ms, job, counts, rewind),
    value => nested(),
    error => error(),
}

impl Bar {
    pub(super) fn moment(kind: BarKind, name: &str, status: BarStatus, at_ms: u64) -> Self {
        Self {
            kind,
            name: name.into(),
            status,
            subject: None,
            start_ms: at_ms,
            end_ms: Some(at_ms),
            due_ms: None,
            job: None,
            counts: BTreeMap::new(),
            rewind: None,
            value: None,
            error: None,
        }
    }
}

/// The consequences of a rewind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Rewinding {
    /// The number of steps that are discarded.
    pub steps: usize,
    /// The number of unfinished children that are cancelled.
    pub children: usize,
}

/// A value from users' code, with the handler that it came from.
#[derive(Debug)]
pub enum TracedValue {
    /// The result of a step.
    Result(HandlerName, Arc<str>),
    /// The answer of a wait for a signal. Redaction rules get the whole answer, as they do when
    /// steps are listed.
    Payload(HandlerName, Arc<str>),
    /// The result of a child, which is also a part of its parent's step.
    Child {
        /// The parent's handler.
        parent: HandlerName,
        /// The child's handler, which is unknown once the child has been deleted.
        handler: Option<HandlerName>,
        /// The step that has started the child.
        source: MailSource,
        /// The answer of the parent's wait, reduced to this child's outcome.
        answer: Arc<str>,
    },
}

impl TracedValue {
    /// Returns the value as JSON text, without its envelope.
    pub fn json(&self) -> &str {
        match self {
            Self::Result(_, json) => json,
            Self::Payload(_, answer) => Arrival::payload(answer).unwrap_or(answer),
            Self::Child { answer, .. } => {
                let outcome = Arrival::payload(answer).unwrap_or(answer);
                let result = outcome.strip_prefix(r#"{"succeeded":"#);
                result.and_then(|it| it.strip_suffix('}')).unwrap_or(outcome)
            }
        }
    }
}

impl Serialize for TracedValue {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        serde_json::from_str::<&RawValue>(self.json()).ok().serialize(to)
    }
}

impl Redact for TracedValue {
    fn redact(&mut self, redactor: &mut Redactor<'_>) {
        match self {
            Self::Result(owner, json) | Self::Payload(owner, json) => {
                redactor.step(json, owner.as_str(), &ChildHandlers::new());
            }
            Self::Child { parent, handler, source, answer } => {
                let known =
                    ChildHandlers::from([(source.clone(), Vec::from_iter(handler.clone()))]);
                redactor.step(answer, parent.as_str(), &known);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::redaction::{DataKind, Redaction};

    #[test]
    fn child_result_is_redacted_by_both_child_and_parent_rules() {
        let name = |name: &str| name.parse::<HandlerName>().unwrap();
        let source = MailSource("children c".into());
        let answer = Arrival::json(&source, &[r#"{"succeeded":7}"#.into()]);
        for (hidden, expected) in [
            (("parent", DataKind::Step), Value::Null),
            (("child", DataKind::Result), Value::Null),
            (("child", DataKind::Step), json!(7)),
        ] {
            let mut rules = Redaction::default();
            rules.add(move |owner, part, value| {
                if owner == hidden.0 && part == hidden.1 {
                    *value = Value::Null;
                }
            });
            let child = TracedValue::Child {
                parent: name("parent"),
                handler: Some(name("child")),
                source: source.clone(),
                answer: answer.clone(),
            };
            assert_eq!(json!(rules.apply(child)), expected);
            // If its mailbox entries are missing, a wait can be shown as a plain step. The result
            // must then still be redacted.
            let step = TracedValue::Result(name("parent"), answer.clone());
            assert!(!json!(rules.apply(step)).to_string().contains('7'));
        }
    }
}
