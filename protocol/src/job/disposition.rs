//! Decides what becomes of a job after an attempt.

use std::time::Duration;

use super::encoding::phrases::{ARGUMENTS_UNDECODABLE, HANDLER_TIMED_OUT_AFTER};
use super::encoding::{FatalMistake, Halted};
use super::retries::RetryPolicy;
use super::{AttemptEnd, CONTINUING, Disposition, truncate_error};
use crate::id::JobId;
use crate::time::backoff::{backoff, with_jitter};

impl RetryPolicy {
    /// Decides whether `job` is finished or runs again after an attempt.
    ///
    /// `attempt` is the number of that attempt, starting at 1. `end` is how the attempt ended, and
    /// `max_attempts` is the job's attempt limit.
    ///
    /// Timeouts, panics and retryable errors are retried while attempts remain. Undecodable
    /// arguments and permanent errors are never retried, because another attempt would fail in the
    /// same way. Snoozing does not count as an attempt, so a job can snooze any number of times.
    #[doc(hidden)]
    pub fn decide(
        &self,
        job: &JobId,
        attempt: u32,
        max_attempts: u32,
        end: AttemptEnd,
    ) -> Disposition {
        let (error, after) = match end {
            AttemptEnd::Succeeded(result)
            | AttemptEnd::Recorded(result)
            | AttemptEnd::Led { result, .. } => {
                return Disposition::Succeeded(result);
            }
            AttemptEnd::Permanent(error) => return Disposition::Dead(truncate_error(error)),
            AttemptEnd::BadArguments(error) => {
                return Disposition::Dead(truncate_error(format!(
                    "{ARGUMENTS_UNDECODABLE}{error}"
                )));
            }
            AttemptEnd::Panicked { message, after } => (FatalMistake::panic(&message), after),
            AttemptEnd::Renewed(end) => return self.decide(job, 1, max_attempts, *end),
            AttemptEnd::Cancelled => return Disposition::Cancelled,
            AttemptEnd::Aborted(error) => {
                let error = truncate_error(error);
                return Disposition::GivenUp { delay: Duration::ZERO, error, kind: None };
            }
            AttemptEnd::Halted(error) => {
                return Disposition::GivenUp {
                    delay: Halted::DELAY,
                    error: truncate_error(error),
                    kind: None,
                };
            }
            AttemptEnd::Continued => {
                return Disposition::Snoozed {
                    delay: Duration::ZERO,
                    reason: CONTINUING.into(),
                    kind: None,
                };
            }
            AttemptEnd::Snoozed { reason, delay, kind } => {
                return Disposition::Snoozed { delay, reason: truncate_error(reason), kind };
            }
            AttemptEnd::NotStarted { error, delay, kind } => {
                return Disposition::GivenUp { delay, error: truncate_error(error), kind };
            }
            AttemptEnd::TimedOut { limit, after } => {
                (format!("{HANDLER_TIMED_OUT_AFTER}{limit:?}"), after)
            }
            AttemptEnd::Retry { error, after } => (error, after),
        };
        if attempt >= max_attempts {
            let error = if max_attempts > 1 {
                format!("{error} (attempt {attempt} of {max_attempts})")
            } else {
                error
            };
            return Disposition::Dead(truncate_error(error));
        }
        let failures = attempt.saturating_sub(1);
        let delay = after.unwrap_or_else(|| {
            with_jitter(backoff(self.backoff, failures, self.backoff_max), job, attempt)
        });
        Disposition::RetryAfter { delay, error: truncate_error(error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::retries::*;

    fn retry(error: &str) -> AttemptEnd {
        AttemptEnd::Retry { error: error.into(), after: None }
    }

    fn timed_out(after: Option<Duration>) -> AttemptEnd {
        AttemptEnd::TimedOut { limit: Duration::from_secs(1), after }
    }

    #[test]
    fn retry_delay_doubles_up_to_its_cap_until_the_attempts_are_used_up() {
        let policy =
            RetryPolicy { backoff: Duration::from_secs(1), backoff_max: Duration::from_secs(5) };
        let id = JobId::from_parts(7, [0; 10]);
        let delays: Vec<_> = (1..6)
            .map(|attempt| match policy.decide(&id, attempt, 5, retry("io")) {
                Disposition::RetryAfter { delay, .. } => Some(delay),
                _ => None,
            })
            .collect();
        let delay = |secs, attempt| Some(with_jitter(Duration::from_secs(secs), &id, attempt));
        assert_eq!(delays, [delay(1, 1), delay(2, 2), delay(4, 3), delay(5, 4), None]);
        assert_eq!(
            policy.decide(&id, 5, 5, retry("io")),
            Disposition::Dead("io (attempt 5 of 5)".into())
        );
    }

    #[test]
    fn permanent_errors_bad_arguments_and_final_panics_are_not_retried() {
        let policy = RetryPolicy::default();
        for (end, says) in [
            (AttemptEnd::Permanent("no such file".into()), "no such file"),
            (
                AttemptEnd::BadArguments("missing field".into()),
                "failed to decode the arguments: missing field",
            ),
            (AttemptEnd::panicked("boom".into()).with_final_panic(), "handler panicked: boom"),
        ] {
            assert_eq!(policy.decide(&JobId::new(), 1, 10, end), Disposition::Dead(says.into()));
        }
        for end in [timed_out(None), AttemptEnd::panicked("boom".into())] {
            assert!(matches!(
                policy.decide(&JobId::new(), 1, 2, end),
                Disposition::RetryAfter { .. }
            ));
        }
    }

    #[test]
    fn explicit_delay_overrides_backoff_and_snooze_uses_no_attempt() {
        let (policy, pause) = (RetryPolicy::default(), Duration::from_millis(70));
        let error = "handler timed out after 1s".to_owned();
        assert_eq!(
            policy.decide(&JobId::new(), 1, 2, timed_out(Some(pause))),
            Disposition::RetryAfter { delay: pause, error }
        );
        let snoozed =
            AttemptEnd::Snoozed { reason: "not paid yet".into(), delay: pause, kind: None };
        assert_eq!(
            policy.decide(&JobId::new(), 2, 2, snoozed),
            Disposition::Snoozed { delay: pause, reason: "not paid yet".into(), kind: None },
            "also where it would be the last"
        );
    }

    #[test]
    fn period_limits_only_a_job_without_a_count() {
        let (day, before) = (Duration::from_hours(24), Duration::from_secs(86_399));
        assert_eq!(limit(UNCOUNTED, Some(day), 9_000, before), UNCOUNTED);
        assert_eq!(limit(UNCOUNTED, Some(day), 2, day), 2);
        assert_eq!(limit(UNCOUNTED, None, 2, Duration::MAX), UNCOUNTED);
        for count in [1, 5, u32::MAX] {
            assert_eq!(limit(count, Some(day), 2, day), count);
        }
    }
}
