//! The requests that read the record and the options of a job. They need no lease.

use std::sync::Arc;
use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::id::{HandlerName, JobId, NodeId, Tenant};
use crate::job::progress::Progress;
use crate::job::{JobSpec, JobState};
use crate::options::EnqueueOptions;
use crate::store::fair_queue::TrafficClass;
use crate::store::jobs::attempts::AttemptRecord;
use crate::store::nodes::recovery::Charges;
use crate::store::request::Request;

/// An overview of a job, without its arguments, result or error history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct JobSummary {
    /// The id of the job.
    pub id: JobId,
    /// The name of the handler that runs the job.
    pub handler: HandlerName,
    /// The tenant that the job belongs to.
    pub tenant: Tenant,
    /// The routing key, which selects the job's preferred node on the hash ring.
    pub key: Option<Arc<str>>,
    /// The priority of the job. Higher values run first.
    pub priority: i16,
    /// The current state of the job.
    pub state: JobState,
    /// The number of attempts started since the job was accepted, or since an operator last retried
    /// it.
    pub attempts: u32,
    /// The maximum number of attempts, including the first. It is `UNCOUNTED` if the job is retried for
    /// a time instead.
    pub max_attempts: u32,
    /// The time at which the job was accepted, in milliseconds since the Unix epoch.
    pub accepted_ms: u64,
    /// How long until the job may run, for a job that is scheduled or is waiting for a retry. Zero
    /// if that time has already passed.
    #[serde(rename = "due_in_ms", serialize_with = "milliseconds")]
    pub due_in: Option<Duration>,
    /// The time at which the job reached a final state, in milliseconds since the Unix epoch.
    pub finished_ms: Option<u64>,
    /// The node that has claimed the job, is running it, or finished it.
    pub owner: Option<NodeId>,
    /// The error of the most recent failed attempt. It is cleared when the job succeeds.
    pub error: Option<String>,
}

impl JobSummary {
    /// Returns `true` if the job has used its only attempt, so that only a retry by its id repeats it.
    #[doc(hidden)]
    pub fn has_used_only_attempt(&self) -> bool {
        // A failed job with one attempt is a halted flow, whose attempt was refunded.
        self.max_attempts == 1
            && (self.state.is_final() && self.attempts > 0 || self.state == JobState::Failed)
    }
}

fn milliseconds<S: Serializer>(time: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    time.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)).serialize(to)
}

/// Reads the full record of one job.
#[derive(Clone, Copy, Debug)]
pub struct ReadJob {
    /// The job.
    pub job: JobId,
}

impl Request for ReadJob {
    type Response = Option<JobRecord>;
    const CLASS: TrafficClass = TrafficClass::Reads;
}

/// The full record of a job in the store, including its arguments, result and error history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRecord {
    /// The job's state, attempt count and timestamps.
    pub summary: JobSummary,
    /// The job as it was accepted, including its arguments.
    pub spec: Arc<JobSpec>,
    /// The preferred node for running the job.
    pub affinity: NodeId,
    /// The number of node crashes and lease expiries counted against the job.
    pub charges: Charges,
    /// The latest progress that the handler reported. It remains available after the handler stops.
    pub progress: Option<Progress>,
    /// The result of the job as JSON text, if it succeeded.
    pub result: Option<Arc<str>>,
    /// The last 10 ([`ATTEMPT_ERRORS_MAX`](crate::store::jobs::attempts::ATTEMPT_ERRORS_MAX)) attempts that
    /// failed, were aborted or were interrupted, oldest first. This includes attempts from before
    /// an operator retried the job.
    pub errors: Vec<AttemptError>,
    /// The attempts in `errors`, followed by the current or final attempt.
    pub attempts: Vec<AttemptRecord>,
    /// The job that has replaced this one: a newer job with the same debounce key. When the newer
    /// job finishes, this job gets the same outcome, unless this job was already dead.
    pub replaced_by: Option<JobId>,
}

/// Everything that the store records about a job: its options, arguments, result and errors.
///
/// The value serializes to one flat object, with the arguments and the result embedded as JSON
/// values. That is intended for `serde_json`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobDetails {
    /// The job's state, attempt count and timestamps.
    pub summary: JobSummary,
    /// The options that the job was enqueued with.
    pub options: EnqueueOptions,
    /// The arguments of the job, as JSON text.
    pub arguments: Arc<str>,
    /// The node that accepted the job.
    pub origin: NodeId,
    /// The preferred node for running the job.
    pub affinity: NodeId,
    /// The number of node crashes and lease expiries counted against the job.
    pub charges: Charges,
    /// The latest progress that the handler reported. It remains available after the handler stops.
    pub progress: Option<Progress>,
    /// The result of the job as JSON text, if it succeeded.
    pub result: Option<Arc<str>>,
    /// The last 10 attempts that failed, were aborted or were interrupted, oldest first. This
    /// includes attempts from before an operator retried the job.
    pub errors: Vec<AttemptError>,
    /// The job that has replaced this one: a newer job with the same debounce key.
    pub replaced_by: Option<JobId>,
    /// The time of the tick or manual trigger that produced the job, in milliseconds since the Unix
    /// epoch. Set only if a schedule enqueued the job.
    pub tick_ms: Option<u64>,
    /// The number of the run. It starts at 1, and grows each time a flow continues or is rewound.
    pub run: u32,
    /// The version of the handler under which a flow began, or `None` before its first step.
    pub version: Option<u32>,
}

impl From<JobRecord> for JobDetails {
    fn from(record: JobRecord) -> Self {
        let JobRecord {
            summary,
            spec,
            affinity,
            charges,
            progress,
            result,
            errors,
            replaced_by,
            ..
        } = record;
        Self {
            summary,
            options: EnqueueOptions::from(&*spec),
            arguments: spec.arguments.clone(),
            origin: spec.origin.clone(),
            affinity,
            charges,
            progress,
            result,
            errors,
            replaced_by,
            tick_ms: spec.tick_ms(),
            run: 1,
            version: None,
        }
    }
}

/// Reads the options of listed jobs, without their arguments.
#[derive(Clone, Debug)]
pub struct ReadOptions {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
    /// The maximum number of prerequisites per job. Those that are not in the store are omitted.
    pub after_max: usize,
}

impl Request for ReadOptions {
    /// One entry per job, in request order. The options of an unknown job are empty, and those of
    /// an unreadable job have only its id.
    type Response = Vec<EnqueueOptions>;
}

/// An entry in a job's history of unsuccessful attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AttemptError {
    /// The time at which the attempt ended, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The attempt number, starting at 1. A number can appear twice in a job's history, because
    /// some interrupted attempts do not count towards the attempt limit, and the next attempt then
    /// reuses the number.
    pub attempt: u32,
    /// The node that ran the attempt.
    pub node: NodeId,
    /// The error message.
    pub error: String,
}

/// The stored timing and log of an attempt.
#[derive(Clone, Debug)]
pub struct AttemptColumns {
    /// When the handler began.
    pub started_ms: Option<u64>,
    /// How long the handler ran, as measured by its node.
    pub ran_ms: Option<u64>,
    /// The log of a failed attempt.
    pub log: Option<Arc<str>>,
}

/// Returns the errors and the attempts of a [`JobRecord`]. `failed` has the job's error rows, oldest
/// first, and `latest` comes from the job's own row.
pub fn attempt_history(
    job: &JobSummary,
    replaced_by: Option<JobId>,
    failed: Vec<(AttemptError, AttemptColumns)>,
    latest: AttemptColumns,
) -> (Vec<AttemptError>, Vec<AttemptRecord>) {
    use JobState::{Cancelled, Failed, Running, Succeeded};

    let (mut errors, mut attempts) = (Vec::new(), Vec::new());
    for (error, AttemptColumns { started_ms, ran_ms, log }) in failed {
        let times = [started_ms, ran_ms, Some(error.at_ms)];
        attempts.push(AttemptRecord::new(error.attempt, error.node.clone(), Failed, times, log));
        errors.push(error);
    }
    // A replaced job has no attempt to list, because its state comes from the job that ran in its
    // place.
    let has_run = matches!(job.state, Running | Succeeded | Cancelled) && replaced_by.is_none();
    if has_run && let Some(node) = job.owner.clone() {
        let times = [latest.started_ms, latest.ran_ms, job.finished_ms];
        attempts.push(AttemptRecord::new(job.attempts, node, job.state, times, latest.log));
    }
    (errors, attempts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_attempt_is_listed_only_if_the_job_itself_ran_and_did_not_fail() {
        let (id, node) = (JobId::from_bytes([1; 16]), NodeId::new("a").unwrap());
        let listed = |state: JobState, owner: Option<&NodeId>, replaced_by: Option<JobId>| {
            let job = JobSummary {
                id,
                handler: HandlerName::new("h").unwrap(),
                tenant: Tenant::new("t").unwrap(),
                key: None,
                priority: 0,
                state,
                attempts: 2,
                max_attempts: 2,
                accepted_ms: 0,
                due_in: None,
                finished_ms: None,
                owner: owner.cloned(),
                error: None,
            };
            let error =
                AttemptError { at_ms: 0, attempt: 1, node: node.clone(), error: "no".into() };
            let columns = AttemptColumns { started_ms: None, ran_ms: None, log: None };
            let failed = vec![(error, columns.clone())];
            let (_, attempts) = attempt_history(&job, replaced_by, failed, columns);
            attempts.iter().map(|it| (it.attempt, it.status)).collect::<Vec<_>>()
        };
        let first = (1, JobState::Failed);
        for state in [JobState::Running, JobState::Succeeded, JobState::Cancelled] {
            assert_eq!(listed(state, Some(&node), None), [first, (2, state)]);
            assert_eq!(listed(state, Some(&node), Some(id)), [first]);
            assert_eq!(listed(state, None, None), [first]);
        }
        for state in [JobState::Claimed, JobState::Failed, JobState::Dead] {
            assert_eq!(listed(state, Some(&node), None), [first]);
        }
    }
}
