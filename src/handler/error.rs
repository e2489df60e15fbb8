//! Why an attempt failed, and what is to follow.

use std::error::Error;
use std::fmt;
use std::time::{Duration, SystemTime};

use meshwork_protocol::job::AttemptEnd;

/// Causes of an error that are told.
const CAUSES_MAX: usize = 16;

/// Why an attempt failed.
///
/// `?` turns any error that is `Send + Sync + 'static` into one that asks for another attempt, with the text of all its
/// causes: `anyhow::Error`, `Box<dyn Error + Send + Sync>` and strings too. For others there is
/// `.map_err(JobError::retry)`; say [`JobError::permanent`] where no attempt will succeed. The first 4 KiB are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobError {
    error: String,
    again: Again,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Again {
    Backoff,
    After(Duration),
    At(SystemTime),
    Snooze(Duration),
    Never,
}

impl JobError {
    /// Try again, after the handler's backoff, while the job has attempts left.
    pub fn retry(error: impl fmt::Display) -> Self {
        Self { error: error.to_string(), again: Again::Backoff }
    }

    /// Try again, not before `delay` from now, while the job has attempts left.
    pub fn retry_after(delay: Duration, error: impl fmt::Display) -> Self {
        Self { error: error.to_string(), again: Again::After(delay) }
    }

    /// Try again, not before this time of day, while the job has attempts left: for a service that says when it
    /// takes requests again. By the clock of this node as it is when the handler returns; a time that is over is
    /// now.
    pub fn retry_at(time: SystemTime, error: impl fmt::Display) -> Self {
        Self { error: error.to_string(), again: Again::At(time) }
    }

    /// Nothing has failed, and the job goes on later, not before `delay` from now: what it waits for is not there
    /// yet, or the node [shuts down](crate::JobContext::shutting_down). The attempt does not count, so this may be
    /// returned any number of times. A job that runs [at most once](crate::Enqueue::at_most_once) ends by it, as
    /// interrupted.
    pub fn snooze(delay: Duration, reason: impl fmt::Display) -> Self {
        Self { error: reason.to_string(), again: Again::Snooze(delay) }
    }

    /// Do not try again.
    pub fn permanent(error: impl fmt::Display) -> Self {
        Self { error: error.to_string(), again: Again::Never }
    }

    /// What it says.
    pub fn message(&self) -> &str {
        &self.error
    }

    /// Whether it asks for another attempt, which counts.
    pub fn is_retry(&self) -> bool {
        !self.is_permanent() && !self.is_snooze()
    }

    /// Whether it was made by [`permanent`](Self::permanent).
    pub fn is_permanent(&self) -> bool {
        self.again == Again::Never
    }

    /// Whether it was made by [`snooze`](Self::snooze).
    pub fn is_snooze(&self) -> bool {
        matches!(self.again, Again::Snooze(_))
    }

    /// How long from now the job is to wait; `None` where its backoff says that, or it is not tried again.
    pub fn delay(&self) -> Option<Duration> {
        match self.again {
            Again::After(delay) | Again::Snooze(delay) => Some(delay),
            Again::At(time) => Some(time.duration_since(SystemTime::now()).unwrap_or_default()),
            Again::Backoff | Again::Never => None,
        }
    }

    pub(crate) fn into_end(self) -> AttemptEnd {
        match self.again {
            Again::Snooze(delay) => AttemptEnd::Snoozed { reason: self.error, delay },
            Again::Never => AttemptEnd::Permanent(self.error),
            _ => AttemptEnd::Retry { after: self.delay(), error: self.error },
        }
    }
}

impl fmt::Display for JobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error)
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for JobError {
    fn from(error: E) -> Self {
        let error = error.into();
        let mut text = error.to_string();
        for cause in std::iter::successors(error.source(), |it| (*it).source()).take(CAUSES_MAX) {
            // Some errors repeat their cause.
            if !text.contains(&cause.to_string()) {
                text = format!("{text}: {cause}");
            }
        }
        Self::retry(text)
    }
}
