//! Groups the stored states of jobs in the way that operators think of them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::jobs::JobSummary;
use crate::job::JobState;
use crate::job::encoding::Halted;

/// What a job is doing, as shown in overviews and selected by searches.
///
/// A [`JobState`] changes only when a node acts on the job. In a paused queue, a job therefore stays
/// in the state `Scheduled` after its time has passed, although it is part of the backlog. Its
/// status is [`Due`](Self::Due).
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::store::JobStatus;
/// let status: JobStatus = "retrying".parse().unwrap();
/// assert_eq!(status, JobStatus::Retrying);
/// assert!(!status.is_final());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobStatus {
    /// The job's time has come, but it has not started. It waits for a free slot, for a limit, for
    /// its queue to be resumed or for a node that can run it.
    Due,
    /// The job is delayed or snoozed, or it waits for a prerequisite or for another job of its
    /// serial or debounce key.
    Scheduled,
    /// A node has started an attempt.
    Running,
    /// An attempt failed, and the backoff before the next one has not ended. A
    /// [halted](JobSummary::is_halted) flow has this status too.
    Retrying,
    /// The handler returned a result.
    Succeeded,
    /// The job failed permanently.
    Dead,
    /// The job was cancelled, expired, or depended on a job that did not succeed.
    Cancelled,
}

/// Whether a job in the state `Scheduled` or `Failed` is ready to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The due time has passed, or a limit has parked the job.
    Ready,
    /// The due time lies in the future.
    Early,
    /// The job waits for other jobs, whatever its due time is.
    Blocked,
}

impl JobSummary {
    /// Returns `true` if the job is a flow that has stopped because of a mistake in its code or
    /// input.
    ///
    /// A halted flow is in the state `Failed`, and its `due_in` has no meaning. A retry resumes it, and
    /// a cancellation compensates it.
    pub fn is_halted(&self) -> bool {
        self.due_in.is_some_and(|due_in| Halted::matches(self.state, due_in))
    }
}

impl JobStatus {
    /// All statuses, in the order in which they are shown.
    pub const ALL: [Self; 7] = [
        Self::Due,
        Self::Scheduled,
        Self::Running,
        Self::Retrying,
        Self::Succeeded,
        Self::Dead,
        Self::Cancelled,
    ];

    /// Returns the status of a job in `state`. `readiness` matters only for scheduled and failed jobs.
    #[doc(hidden)]
    pub const fn of(state: JobState, readiness: Readiness) -> Self {
        match (state, readiness) {
            (JobState::Queued | JobState::Claimed, _)
            | (JobState::Scheduled | JobState::Failed, Readiness::Ready) => Self::Due,
            (JobState::Failed, Readiness::Early) => Self::Retrying,
            (JobState::Scheduled | JobState::Failed, _) => Self::Scheduled,
            (JobState::Running, _) => Self::Running,
            (JobState::Succeeded, _) => Self::Succeeded,
            (JobState::Dead, _) => Self::Dead,
            (JobState::Cancelled, _) => Self::Cancelled,
        }
    }

    /// Returns `true` for `Succeeded`, `Dead` and `Cancelled`, the statuses of finished jobs.
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Dead | Self::Cancelled)
    }

    /// Returns the lowercase name of the status, as shown in command output and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Due => "due",
            Self::Scheduled => "scheduled",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Succeeded => "succeeded",
            Self::Dead => "dead",
            Self::Cancelled => "cancelled",
        }
    }
}

impl fmt::Display for JobStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for JobStatus {
    type Err = UnknownStatus;

    fn from_str(text: &str) -> Result<Self, UnknownStatus> {
        let status = Self::ALL.into_iter().find(|status| status.name() == text);
        status.ok_or_else(|| UnknownStatus(text.chars().take(40).collect()))
    }
}

/// The error for a text that is not the name of a [`JobStatus`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown status {0:?}; use due, scheduled, running, retrying, succeeded, dead or cancelled"
)]
pub struct UnknownStatus(String);
