//! Decides whether and when a failed job or step is tried again.
//!
//! Retries end after a time, unless the user gives a count. The first attempt that begins after that
//! time is the last one.

use std::time::Duration;

/// The `max_attempts` of a job whose retries end after a time, and not after a count.
///
/// It exceeds any real number of attempts, so comparing an attempt with it gives the right answer.
/// `u32::MAX` remains a count, with which a job is retried forever.
pub const UNCOUNTED: u32 = u32::MAX - 1;

/// How long a failing job or step is retried by default. It outlasts a weekend.
pub const RETRY_PERIOD_DEFAULT: Duration = Duration::from_hours(72);

/// Returns `max_attempts`, or `None` if it is [`UNCOUNTED`].
pub fn count(max_attempts: u32) -> Option<u32> {
    (max_attempts != UNCOUNTED).then_some(max_attempts)
}

/// Describes an attempt and its limit, as in `2 of 5`. Omits a limit that is no count.
pub fn out_of(attempt: u32, max_attempts: u32) -> String {
    count(max_attempts).map_or_else(|| attempt.to_string(), |max| format!("{attempt} of {max}"))
}

/// Returns the limit that applies to the attempt with the number `attempt`, which begins
/// `failing_for` after the first failure.
pub fn limit(
    max_attempts: u32,
    period: Option<Duration>,
    attempt: u32,
    failing_for: Duration,
) -> u32 {
    let is_over = period.is_some_and(|period| failing_for >= period);
    count(max_attempts).unwrap_or(if is_over { attempt } else { UNCOUNTED })
}

/// How a handler's jobs are retried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandlerRetries {
    /// The backoff between attempts.
    pub policy: RetryPolicy,
    /// How long a job without a count of attempts is retried. `None` means forever.
    pub period: Option<Duration>,
}

/// The exponential backoff between the attempts of a job.
///
/// The delay starts at [`backoff`](Self::backoff) and doubles after each failed attempt, up to
/// [`backoff_max`](Self::backoff_max). Jitter then shortens it by up to a quarter, so that jobs
/// which failed together are not retried together. The end of the retries is set separately,
/// with `retry_for` or `max_attempts`.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::job::RetryPolicy;
/// use std::time::Duration;
///
/// // Retry after about 5, 10, 20 and 40 seconds, and then about once per minute.
/// let policy =
///     RetryPolicy { backoff: Duration::from_secs(5), backoff_max: Duration::from_secs(60) };
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The delay after the first failed attempt, before jitter. Defaults to 1 second.
    pub backoff: Duration,
    /// The upper limit on the delay. Defaults to 1 hour.
    pub backoff_max: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self { backoff: Duration::from_secs(1), backoff_max: Duration::from_secs(3_600) }
    }
}
