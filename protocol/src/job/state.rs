//! The states of a job, with their stored numbers.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The state of a job in the store.
///
/// [`Succeeded`](Self::Succeeded), [`Dead`](Self::Dead) and [`Cancelled`](Self::Cancelled) are
/// final. **[`Failed`](Self::Failed) is not final: it means that the job will be retried.** A job
/// that has failed permanently is `Dead`, which a caller awaiting it sees as `Outcome::Failed`.
///
/// The discriminants are the numbers stored in the database, and never change their meaning.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::job::JobState;
/// assert!(!JobState::Failed.is_final()); // waiting for a retry
/// assert!(JobState::Dead.is_final());
/// assert_eq!(JobState::Dead.name(), "dead");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
#[non_exhaustive]
pub enum JobState {
    /// The job is waiting for its due time, for an earlier job with the same [serial
    /// key](crate::job::Terms::serial), or for its [prerequisites](crate::job::Terms::after). A job
    /// that its handler has snoozed is also scheduled.
    Scheduled = 0,
    /// The job is due, and no node has claimed it yet.
    Queued = 1,
    /// A node has claimed the job. It is in that node's local run queue, or on its way there.
    Claimed = 2,
    /// A node has started an attempt.
    Running = 3,
    /// The handler returned a result. This state is final.
    Succeeded = 4,
    /// An attempt failed, and the job will be retried after a backoff.
    ///
    /// This state is not final, unlike `Outcome::Failed`, which corresponds to
    /// [`Dead`](Self::Dead).
    #[doc(alias = "retryable")]
    Failed = 5,
    /// The job failed permanently and is not retried unless an operator requests it. This state is
    /// final.
    #[doc(alias = "dead_letter")]
    Dead = 6,
    /// The job was cancelled before or while it ran, expired before it started, or depended on a
    /// job that did not succeed. This state is final.
    Cancelled = 7,
}

impl JobState {
    /// All states, ordered by their numbers.
    pub const ALL: [Self; 8] = [
        Self::Scheduled,
        Self::Queued,
        Self::Claimed,
        Self::Running,
        Self::Succeeded,
        Self::Failed,
        Self::Dead,
        Self::Cancelled,
    ];

    /// Returns the state that is stored as `n`, or `None` if there is no such state.
    #[doc(hidden)]
    pub fn from_number(n: u8) -> Option<Self> {
        Self::ALL.get(usize::from(n)).copied()
    }

    /// Returns the number that represents this state in the store.
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// Returns `true` for `Succeeded`, `Dead` and `Cancelled`, the states in which a job has
    /// finished.
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Dead | Self::Cancelled)
    }

    /// Returns the lowercase name of the state, as shown in command output and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Queued => "queued",
            Self::Claimed => "claimed",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Dead => "dead",
            Self::Cancelled => "cancelled",
        }
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
