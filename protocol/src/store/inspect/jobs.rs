//! The requests that read the record and the options of a job. They need no lease.

use std::sync::Arc;
use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::id::{HandlerName, JobId, NodeId, Tenant};
use crate::job::{JobSpec, JobState};
use crate::options::EnqueueOptions;
use crate::progress::Progress;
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
    /// The maximum number of attempts, including the first.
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
        let JobRecord { summary, spec, affinity, charges, progress, result, errors, replaced_by } =
            record;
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
