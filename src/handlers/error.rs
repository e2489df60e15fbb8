//! The error type of job handlers, which also decides whether and when a job is retried.

use std::error::Error;
use std::fmt;
use std::time::{Duration, SystemTime};

use meshwork_protocol::flow::notes::{FailureKind, StepFailure};
use meshwork_protocol::job::encoding::phrases::HANDLER_TIMED_OUT_AFTER;
use meshwork_protocol::job::{AttemptEnd, CONTINUING};
use meshwork_protocol::time::micros;

use crate::jobs::outcome::JobFailed;

/// The maximum number of an error's sources that its message includes.
const CAUSES_MAX: usize = 16;

/// The error that a handler returns. It determines whether and when the job is retried.
///
/// | Constructor | Effect |
/// |---|---|
/// | [`retry`](Self::retry), or `?` | The job is retried after its backoff. |
/// | [`retry_after`](Self::retry_after), [`retry_at`](Self::retry_at) | The job is retried at a time you choose. |
/// | [`snooze`](Self::snooze) | The job runs again later, and this attempt is not counted. |
/// | [`permanent`](Self::permanent) | The job fails without further attempts. |
///
/// The `?` operator converts any `Send + Sync + 'static` error into a retryable `JobError` whose message
/// includes the error's chain of sources. It also converts `anyhow::Error`,
/// `Box<dyn Error + Send + Sync>` and strings. The constructors accept the same types, and keep
/// the causes too. For a value that only implements `Display`, pass `error.to_string()`. The store
/// keeps the first 4 KiB of the message.
///
/// # Examples
///
/// ```
/// use meshwork::JobError;
///
/// fn read_port(path: &str) -> Result<u16, JobError> {
///     // An I/O error may be temporary, so `?` requests a retry.
///     let text = std::fs::read_to_string(path)?;
///     // Invalid contents would fail on every attempt.
///     text.trim().parse().map_err(JobError::permanent)
/// }
/// ```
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
    /// Like a snooze, but the error is recorded.
    NotStarted(Duration),
    /// At once and without using an attempt, unless the job runs only once.
    Aborted,
    /// Like `Backoff`, for the final outcome of another job. A flow would only replay that outcome, so
    /// there the error is permanent.
    UnlessFlow,
    Never,
}

impl JobError {
    fn new(error: String, again: Again) -> Self {
        Self { error, again }
    }

    /// Returns this error as it applies to a flow whose handler has returned it.
    pub(crate) fn of_flow(self) -> Self {
        if self.again == Again::UnlessFlow { Self::permanent(self) } else { self }
    }

    /// Creates an error that retries the job after its backoff, unless its retries have ended.
    pub fn retry(error: impl Into<Self>) -> Self {
        Self::new(error.into().error, Again::Backoff)
    }

    /// Creates an error that retries the job no sooner than `delay` from now, unless its retries have
    /// ended.
    pub fn retry_after(delay: Duration, error: impl Into<Self>) -> Self {
        Self::new(error.into().error, Again::After(delay))
    }

    /// Creates an error that retries the job no sooner than `time`, unless its retries have ended.
    ///
    /// Use this when a remote service tells you when it will accept requests again. When the handler
    /// returns, the node converts `time` to a delay using its own wall clock. A time in the past means
    /// no delay.
    pub fn retry_at(time: SystemTime, error: impl Into<Self>) -> Self {
        Self::new(error.into().error, Again::At(time))
    }

    /// Postpones the job by at least `delay` without counting the current attempt.
    ///
    /// Use this when nothing has failed but the job cannot continue yet, for example because its input
    /// is not ready or the node is [shutting down](crate::JobContext::shutting_down). A job can be
    /// snoozed any number of times. The exception is an [at-most-once](crate::Enqueue::at_most_once)
    /// job, which cannot run again and finishes as
    /// [`Outcome::Interrupted`](crate::Outcome::Interrupted).
    ///
    /// To also hold back the other jobs with the same limit key, use
    /// [`JobContext::pause_and_snooze`](crate::JobContext::pause_and_snooze).
    #[doc(alias = "postpone", alias = "reschedule")]
    pub fn snooze(delay: Duration, reason: impl fmt::Display) -> Self {
        Self::new(reason.to_string(), Again::Snooze(delay))
    }

    /// Creates an error that is the node's fault. It is recorded, but does not use up an attempt.
    pub(crate) fn not_started(delay: Duration, error: String) -> Self {
        Self::new(error, Again::NotStarted(delay))
    }

    /// Creates the error of a handler that has stopped in mid-work for its node's shutdown.
    pub(crate) fn aborted(error: String) -> Self {
        Self::new(error, Again::Aborted)
    }

    /// Creates an error that fails the job permanently, even if it has attempts left.
    pub fn permanent(error: impl Into<Self>) -> Self {
        Self::new(error.into().error, Again::Never)
    }

    /// Converts an `anyhow::Error` as `?` does, but also keeps the kind of a `JobError` that was
    /// attached with `context` or wrapped with `Error::msg`. The outermost `JobError` decides.
    ///
    /// [`AnyError`](crate::AnyError) applies this to the error of its handler.
    pub fn from_anyhow(error: anyhow::Error) -> Self {
        match (error.downcast_ref::<Self>().cloned(), Self::from(error)) {
            (Some(original), Self { error, .. }) => Self { error, ..original },
            (None, converted) => converted,
        }
    }

    /// Converts this into a [`std::error::Error`], which `eyre` and similar libraries accept.
    /// `anyhow` accepts a `JobError` as it is.
    ///
    /// If the returned error is converted back to a `JobError`, it has the same effect on the job
    /// as the original. The same holds for an error that has the returned error as a cause.
    pub fn into_std(self) -> impl Error + Send + Sync + 'static {
        Standard(Original(self))
    }

    /// Returns the error message, or the reason given to [`snooze`](Self::snooze).
    pub fn message(&self) -> &str {
        &self.error
    }

    /// Returns `true` if this error uses up an attempt and requests a retry, that is, if it is neither
    /// permanent nor a snooze.
    pub fn is_retry(&self) -> bool {
        matches!(self.again, Again::Backoff | Again::UnlessFlow | Again::After(_) | Again::At(_))
    }

    /// Returns `true` if this error was created by [`permanent`](Self::permanent).
    pub fn is_permanent(&self) -> bool {
        self.again == Again::Never
    }

    /// Returns `true` if this error was created by [`snooze`](Self::snooze).
    pub fn is_snooze(&self) -> bool {
        matches!(self.again, Again::Snooze(_))
    }

    /// Returns the requested delay before the job runs again, measured from now.
    ///
    /// Returns `None` if the job's normal backoff applies, or if the error is permanent.
    pub fn delay(&self) -> Option<Duration> {
        match self.again {
            Again::After(delay) | Again::Snooze(delay) | Again::NotStarted(delay) => Some(delay),
            Again::At(time) => Some(time.duration_since(SystemTime::now()).unwrap_or_default()),
            Again::Aborted => Some(Duration::ZERO),
            Again::Backoff | Again::UnlessFlow | Again::Never => None,
        }
    }

    /// Returns the form in which a flow stores the error.
    pub(crate) fn failure(&self) -> StepFailure {
        let kind = match self.again {
            Again::Backoff | Again::UnlessFlow | Again::After(_) | Again::At(_) => {
                FailureKind::Retry
            }
            Again::Snooze(_) => FailureKind::Snoozed,
            Again::NotStarted(_) | Again::Aborted => FailureKind::NotStarted,
            Again::Never => FailureKind::Permanent,
        };
        let delay_ms = self.delay().map(|delay| micros(delay).div_ceil(1_000));
        StepFailure { message: self.error.clone(), kind, delay_ms }
    }

    pub(crate) fn replayed(StepFailure { message, kind, delay_ms }: StepFailure) -> Self {
        let delay = delay_ms.map(Duration::from_millis);
        let again = match kind {
            FailureKind::Retry => delay.map_or(Again::Backoff, Again::After),
            FailureKind::Snoozed => Again::Snooze(delay.unwrap_or_default()),
            FailureKind::NotStarted => Again::NotStarted(delay.unwrap_or_default()),
            FailureKind::Permanent => Again::Never,
        };
        Self::new(message, again)
    }

    /// Returns the error that describes `end`, unless the attempt has succeeded.
    pub(crate) fn of_end(end: &AttemptEnd) -> Option<Self> {
        Some(match end {
            AttemptEnd::Succeeded(_) | AttemptEnd::Recorded(_) => return None,
            AttemptEnd::Retry { error, after: None } => Self::retry(error.as_str()),
            AttemptEnd::Retry { error, after: Some(delay) } => {
                Self::retry_after(*delay, error.as_str())
            }
            AttemptEnd::Snoozed { reason, delay, .. } => Self::snooze(*delay, reason),
            AttemptEnd::NotStarted { error, delay, .. } => Self::not_started(*delay, error.clone()),
            AttemptEnd::Aborted(error) => Self::aborted(error.clone()),
            AttemptEnd::Continued => Self::snooze(Duration::ZERO, CONTINUING),
            AttemptEnd::Permanent(error)
            | AttemptEnd::Halted(error)
            | AttemptEnd::BadArguments(error) => Self::permanent(error.as_str()),
            AttemptEnd::Panicked { message, .. } => Self::retry(message.as_str()),
            AttemptEnd::TimedOut { limit, .. } => {
                Self::retry(format!("{HANDLER_TIMED_OUT_AFTER}{limit:?}"))
            }
            _ => Self::permanent("the job was cancelled"),
        })
    }

    pub(crate) fn into_end(self) -> AttemptEnd {
        match self.again {
            Again::Snooze(delay) => AttemptEnd::Snoozed { reason: self.error, delay, kind: None },
            Again::NotStarted(delay) => {
                AttemptEnd::NotStarted { error: self.error, delay, kind: None }
            }
            Again::Aborted => AttemptEnd::Aborted(self.error),
            Again::Never => AttemptEnd::Permanent(self.error),
            _ => AttemptEnd::Retry { after: self.delay(), error: self.error },
        }
    }
}

impl fmt::Display for JobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}

/// Wraps a `JobError` as a standard error. The `JobError` is exposed through `source`, because
/// `anyhow` hides the type of the outermost error when it is boxed.
#[derive(Debug)]
struct Standard(Original);

#[derive(Debug, thiserror::Error)]
#[error("converted from a JobError")]
struct Original(JobError);

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(Original(error)) = self;
        f.write_str(error.message())
    }
}

impl Error for Standard {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0)
    }
}

/// Lets `?`, `bail!` and `ensure!` pass on a `JobError`. It keeps its kind when it is converted back,
/// and `downcast_ref::<JobError>` finds it.
impl From<JobError> for anyhow::Error {
    fn from(error: JobError) -> Self {
        // Also keep the `JobError` as the cause, because only a cause can be downcast once the
        // `anyhow::Error` is boxed.
        Self::new(Original(error.clone())).context(error)
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for JobError {
    fn from(error: E) -> Self {
        let error = error.into();
        let (mut text, mut is_outcome) = (error.to_string(), error.is::<JobFailed>());
        for cause in std::iter::successors(error.source(), |it| (*it).source()).take(CAUSES_MAX) {
            if let Some(Original(original)) = cause.downcast_ref::<Original>() {
                return Self { error: text, ..*original };
            }
            is_outcome |= cause.is::<JobFailed>();
            // Some errors already include their cause in their own message.
            if !text.contains(&cause.to_string()) {
                text = format!("{text}: {cause}");
            }
        }
        Self::new(text, if is_outcome { Again::UnlessFlow } else { Again::Backoff })
    }
}
