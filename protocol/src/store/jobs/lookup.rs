//! The requests that look up the states and outcomes of jobs.

use std::sync::Arc;

use super::identity::JobIdentity;
use crate::id::JobId;
use crate::job::progress::Progress;
use crate::job::{FinalCause, JobState, Recorded};
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;

/// Reads the identities of jobs.
#[derive(Clone, Debug)]
pub struct ReadIdentities {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
}

impl Request for ReadIdentities {
    /// The jobs that are known, in the order of the request.
    type Response = Vec<JobIdentity>;
}

/// Reads the status of jobs by id.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
}

impl Request for Lookup {
    /// The jobs that are known, in the order of the request.
    type Response = Vec<JobRow>;
    const CLASS: TrafficClass = TrafficClass::Reads;
}

/// The current status of a job in the store.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct JobRow {
    /// The id of the job.
    pub id: JobId,
    /// The current state of the job.
    pub state: JobState,
    /// The number of attempts started.
    pub attempts: u32,
    /// The outcome of the job, once it is in a final state.
    pub recorded: Option<Recorded>,
    /// The most recent error, if the job is going to be retried.
    pub last_error: Option<String>,
    /// The latest progress that the handler reported. It remains available after the handler stops.
    pub progress: Option<Progress>,
}

/// Returns the outcome that a job's columns describe, or `None` if its state is not final.
pub fn outcome(
    state: JobState,
    cause: Option<FinalCause>,
    attempts: u32,
    error: Option<String>,
    result: Option<Arc<str>>,
) -> Option<Recorded> {
    let error = || error.unwrap_or_default();
    match (state, cause) {
        (JobState::Succeeded, _) => result.map(Recorded::Succeeded),
        (JobState::Dead, Some(FinalCause::Interrupted)) => {
            Some(Recorded::Interrupted { error: error(), attempts })
        }
        (JobState::Dead, _) => Some(Recorded::Dead { error: error(), attempts }),
        (JobState::Cancelled, Some(FinalCause::Expired)) => Some(Recorded::Expired),
        (JobState::Cancelled, Some(FinalCause::DependencyFailed)) => {
            Some(Recorded::DependencyFailed)
        }
        (JobState::Cancelled, _) => Some(Recorded::Cancelled),
        _ => None,
    }
}

/// Returns a job's last error, given the text of its error column. While the job is scheduled, that
/// column holds the snooze reason instead. The reason is cleared when the job leaves the scheduled
/// state.
pub fn failure(state: JobState, text: Option<String>) -> Option<String> {
    text.filter(|_| state != JobState::Scheduled)
}
