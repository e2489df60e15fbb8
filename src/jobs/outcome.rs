//! The final outcome of a job, with its result deserialized to the job's output type.

use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_protocol::job::Recorded;
use meshwork_protocol::job::decode::decode;
use serde::de::DeserializeOwned;

/// The final outcome of a job whose handler returns a `T`.
///
/// Every outcome is final: the job will not run again unless you requeue it with
/// [`Mesh::retry`](crate::MeshHandle::retry). In particular, [`Outcome::Failed`] is a permanent failure and
/// corresponds to [`JobState::Dead`](crate::admin::JobState::Dead). It is not the same as
/// [`JobState::Failed`](crate::admin::JobState::Failed), which means that an attempt failed and the job will be
/// retried.
///
/// # Examples
///
/// ```
/// use meshwork::Outcome;
///
/// fn describe(outcome: Outcome<u64>) -> String {
///     match outcome {
///         Outcome::Succeeded(sum) => format!("the sum is {sum}"),
///         Outcome::Failed { error, attempts } => format!("failed after {attempts} attempts: {error}"),
///         other => format!("no result: {other:?}"),
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Outcome<T> {
    /// The job succeeded, and its handler returned this value.
    Succeeded(T),
    /// The job failed permanently and will not be retried automatically.
    ///
    /// Its state is [`JobState::Dead`](crate::admin::JobState::Dead). A job in the state
    /// [`JobState::Failed`](crate::admin::JobState::Failed) is waiting for a retry and has no outcome yet.
    Failed {
        /// The error message of the last attempt, truncated to 4 KiB.
        error: String,
        /// The number of attempts that were started, at least 1.
        attempts: u32,
    },
    /// The job's node stopped or became unresponsive while the job may have been running, and the job
    /// has no attempts left. The handler may have done none, some or all of its work.
    ///
    /// An at-most-once job that [snoozes](crate::JobError::snooze) also has this outcome.
    Interrupted {
        /// A description of the interruption.
        error: String,
        /// The number of attempts that may have started, at least 1.
        attempts: u32,
    },
    /// The job was cancelled, either before it started or while it was running.
    Cancelled,
    /// The job expired before a handler started it.
    Expired,
    /// The job never started, because one of its dependencies did not succeed.
    DependencyFailed,
}

/// The error returned by [`Outcome::into_result`] for a job that finished without a result.
///
/// Each variant corresponds to the [`Outcome`] variant of the same name, and is final.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JobFailed {
    /// The job failed permanently and will not be retried automatically.
    #[error("{error}")]
    Failed {
        /// The error message of the last attempt, truncated to 4 KiB.
        error: String,
        /// The number of attempts that were started, at least 1.
        attempts: u32,
    },
    /// The job's node stopped or became unresponsive while the job may have been running, and the job
    /// has no attempts left. The handler may have done none, some or all of its work.
    #[error("{error}")]
    Interrupted {
        /// A description of the interruption.
        error: String,
        /// The number of attempts that may have started, at least 1.
        attempts: u32,
    },
    /// The job was cancelled, either before it started or while it was running.
    #[error("the job was cancelled")]
    Cancelled,
    /// The job expired before a handler started it.
    #[error("the job expired before it started")]
    Expired,
    /// The job never started, because one of its dependencies did not succeed.
    #[error("the job did not run because one of its dependencies did not succeed")]
    DependencyFailed,
}

impl<T> Outcome<T> {
    /// Returns the job's result if the job succeeded, and `None` otherwise.
    pub fn succeeded(self) -> Option<T> {
        self.into_result().ok()
    }

    /// Converts the outcome into a `Result`, for use with `?`.
    ///
    /// # Errors
    /// Returns [`JobFailed`] for every outcome other than [`Succeeded`](Self::Succeeded).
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

/// Converts the reply to an [`Await`](crate::messages::Await) message into a typed outcome.
///
/// The conversion fails with [`OutcomeError::NotDecoded`] if the job succeeded but its result cannot be
/// deserialized as `T`.
impl<T: DeserializeOwned> TryFrom<Recorded> for Outcome<T> {
    type Error = OutcomeError;

    fn try_from(recorded: Recorded) -> Result<Self, OutcomeError> {
        Self::decode(recorded, decode)
    }
}

impl<T> Outcome<T> {
    /// Converts a stored outcome, whose result is read with `decode`.
    pub(crate) fn decode(
        recorded: Recorded,
        decode: fn(&str) -> serde_json::Result<T>,
    ) -> Result<Self, OutcomeError> {
        match recorded {
            Recorded::Succeeded(json) => decode(&json)
                .map(Self::Succeeded)
                .map_err(|error| OutcomeError::NotDecoded(error.to_string())),
            Recorded::Dead { error, attempts } => Ok(Self::Failed { error, attempts }),
            Recorded::Interrupted { error, attempts } => Ok(Self::Interrupted { error, attempts }),
            Recorded::Cancelled => Ok(Self::Cancelled),
            Recorded::Expired => Ok(Self::Expired),
            Recorded::DependencyFailed => Ok(Self::DependencyFailed),
            _ => Err(OutcomeError::NotDecoded(
                "the stored outcome is of a kind that this version of meshwork does not \
                 recognize"
                    .into(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_result_converts_to_a_typed_outcome() {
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
