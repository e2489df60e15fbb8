//! Builds a chronological list of a job's recorded events.

use std::collections::BTreeMap;

use meshwork_protocol::flow::trace::{Bar, BarKind, BarStatus};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::job::encoding::StepBackoff;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::{AttemptError, FoundJob, JobStatus, StepRecord};
use serde::Serialize;

#[derive(Default, Serialize)]
pub(super) struct TimelineEvent<'a> {
    at_ms: u64,
    event: &'static str,
    node: Option<&'a NodeId>,
    attempt: Option<u32>,
    /// The step whose tries `attempt` counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<String>,
    text: Option<&'a str>,
}

pub(super) fn of<'a>(
    job: &'a FoundJob,
    errors: &'a [AttemptError],
    steps: &'a [StepRecord],
    bars: &'a [Bar],
) -> Vec<TimelineEvent<'a>> {
    let attempts: BTreeMap<&str, u32> =
        steps.iter().map(|step| (&*step.name, step.attempt)).collect_ordered();
    let steps = bars.iter().filter_map(|bar| {
        let (event, at_ms) = match (bar.kind, bar.status) {
            (BarKind::Step, BarStatus::Succeeded)
            | (BarKind::Wait, BarStatus::Ended | BarStatus::TimedOut) => ("step", bar.end_ms?),
            (BarKind::Child | BarKind::Children | BarKind::Deadline, _) => ("step", bar.start_ms),
            (BarKind::Sleep | BarKind::Wait, _) => ("sleep", bar.start_ms),
            _ => return None,
        };
        let attempt = attempts.get(&*bar.name).copied();
        Some(TimelineEvent {
            at_ms,
            event,
            node: None,
            attempt,
            step: None,
            text: Some(&*bar.name),
        })
    });
    let failures = errors.iter().map(|failure| {
        let (step, attempt) =
            StepBackoff::failed_try(&failure.error).map(|it| (it.step, it.attempt)).unzip();
        TimelineEvent {
            at_ms: failure.at_ms,
            event: "failed",
            node: Some(&failure.node),
            attempt: attempt.or(Some(failure.attempt)),
            step,
            text: Some(&failure.error),
        }
    });
    let mut history: Vec<_> = steps.chain(failures).collect();
    history.sort_by_key(|event| event.at_ms);

    let due = job.due_ms.filter(|_| !job.status.is_final() && job.status != JobStatus::Running);
    let due = due.map(|at_ms| TimelineEvent { at_ms, event: "due", ..TimelineEvent::default() });
    let end = job.finished_ms.filter(|_| job.status.is_final()).map(|at_ms| TimelineEvent {
        at_ms,
        event: job.status.name(),
        node: job.node.as_ref(),
        attempt: Some(job.attempts).filter(|attempts| *attempts > 0),
        step: None,
        // A dead job's error usually repeats the error of its last failure. Omit the error in that
        // case.
        text: job.error.as_deref().filter(|it| errors.last().is_none_or(|last| last.error != *it)),
    });
    // The first and last events are not sorted, because the clocks that timed them may disagree.
    let accepted =
        TimelineEvent { at_ms: job.accepted_ms, event: "accepted", ..TimelineEvent::default() };
    [accepted].into_iter().chain(history).chain(due).chain(end).collect()
}
