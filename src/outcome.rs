//! The outcome of a job, as its user sees it.

use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_protocol::job::Recorded;
use serde::de::DeserializeOwned;

/// The outcome of a job that returns a `T`. It is final.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Outcome<T> {
    /// Its handler returned this.
    Succeeded(T),
    /// It failed for good: its state is [`JobState::Dead`](crate::JobState::Dead), and not `Failed`, which is that of
    /// a job to be tried again.
    Failed {
        /// The error of its last attempt, at most 4 KiB.
        error: String,
        /// Attempts begun, at least 1.
        attempts: u32,
    },
    /// Its node ended or fell silent while it may have run, and it has no attempt left. How far its
    /// handler came is not known.
    Interrupted {
        /// What happened.
        error: String,
        /// Attempts that may have begun, at least 1.
        attempts: u32,
    },
    /// Somebody has cancelled it, before it ran or while it did.
    Cancelled,
    /// No handler had begun it by the time that it was to begin by.
    Expired,
    /// A job that it depends on has not succeeded, so it never began.
    DependencyFailed,
}

/// Why a job has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JobFailed {
    /// It failed for good.
    #[error("{error}")]
    Failed {
        /// The error of its last attempt, at most 4 KiB.
        error: String,
        /// Attempts begun, at least 1.
        attempts: u32,
    },
    /// Its node ended or fell silent while it may have run, and it has no attempt left. How far its
    /// handler came is not known.
    #[error("{error}")]
    Interrupted {
        /// What happened.
        error: String,
        /// Attempts that may have begun, at least 1.
        attempts: u32,
    },
    /// Somebody has cancelled it, before it ran or while it did.
    #[error("the job was cancelled")]
    Cancelled,
    /// No handler had begun it by the time that it was to begin by.
    #[error("the job has expired before it began")]
    Expired,
    /// A job that it depends on has not succeeded, so it never began.
    #[error("a job that this one depends on has not succeeded")]
    DependencyFailed,
}

impl<T> Outcome<T> {
    /// The result, if the job succeeded.
    pub fn succeeded(self) -> Option<T> {
        self.into_result().ok()
    }

    /// The result, for use with `?`.
    ///
    /// # Errors
    /// [`JobFailed`] when the job has none.
    pub fn into_result(self) -> Result<T, JobFailed> {
        match self {
            Self::Succeeded(result) => Ok(result),
            Self::Failed { error, attempts } => Err(JobFailed::Failed { error, attempts }),
            Self::Interrupted { error, attempts } => {
                Err(JobFailed::Interrupted { error, attempts })
            }
            Self::Cancelled => Err(JobFailed::Cancelled),
            Self::Expired => Err(JobFailed::Expired),
            Self::DependencyFailed => Err(JobFailed::DependencyFailed),
        }
    }
}

/// Reads what [`Await`](crate::Await) is answered with.
///
/// Fails with [`OutcomeError::NotDecoded`] when the job succeeded and its result is not a `T`.
impl<T: DeserializeOwned> TryFrom<Recorded> for Outcome<T> {
    type Error = OutcomeError;

    fn try_from(recorded: Recorded) -> Result<Self, OutcomeError> {
        match recorded {
            Recorded::Succeeded(json) => serde_json::from_str(&json)
                .map(Self::Succeeded)
                .map_err(|error| OutcomeError::NotDecoded(error.to_string())),
            Recorded::Dead { error, attempts } => Ok(Self::Failed { error, attempts }),
            Recorded::Interrupted { error, attempts } => Ok(Self::Interrupted { error, attempts }),
            Recorded::Cancelled => Ok(Self::Cancelled),
            Recorded::Expired => Ok(Self::Expired),
            Recorded::DependencyFailed => Ok(Self::DependencyFailed),
            _ => Err(OutcomeError::NotDecoded("it is of a kind that is newer than this".into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_recorded_reads_as_an_outcome() {
        let read = |recorded| Outcome::<u64>::try_from(recorded);
        assert_eq!(read(Recorded::Succeeded("7".into())), Ok(Outcome::Succeeded(7)));
        let not_decoded = read(Recorded::Succeeded("true".into())).unwrap_err();
        assert!(matches!(not_decoded, OutcomeError::NotDecoded(_)) && !not_decoded.is_retryable());
        let failed = read(Recorded::Dead { error: "no use".into(), attempts: 2 }).unwrap();
        let error = JobFailed::Failed { error: "no use".into(), attempts: 2 };
        assert_eq!(failed.into_result(), Err(error));
        let cancelled = read(Recorded::Cancelled).unwrap();
        assert_eq!(cancelled.into_result(), Err(JobFailed::Cancelled));
    }
}
