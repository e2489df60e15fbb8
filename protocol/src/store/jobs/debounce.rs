//! Debouncing: the options of a debounced job, and the rules that every store applies to them.
//!
//! Every enqueue stores a job with its own id, whose arguments never change. A new job *replaces*
//! the waiting job that has the same tenant, handler and debounce key. A replaced job does not run.
//! It stays scheduled, and finishes with the outcome of the job that runs in its place. Tickets,
//! dependants and repeated inserts therefore need no knowledge of debouncing.
//!
//! A *burst* consists of a *leader*, which is the one job that may run, and the jobs that the
//! leader has replaced. A key has at most two bursts: the *front* burst and a second burst behind
//! it. The second burst collects the jobs that arrive while the front leader cannot be replaced.
//!
//! | event | effect |
//! |---|---|
//! | A job arrives, and the newest leader [is replaceable](BurstLeader::is_replaceable). | The job becomes the leader of that burst. |
//! | A job arrives otherwise. | The job begins a burst. |
//! | The front leader [waits for a retry](yields), and a burst is behind it. | The bursts merge under the newer leader. |
//! | A leader finishes. | The jobs of its burst get the leader's outcome, and the next burst moves to the front. |
//! | A leader reaches the front. | It replaces the older dead and cancelled leaders of its key. They keep their outcome, but a [manual retry](crate::store::RetryJobs) can no longer run their arguments. |
//! | A finished leader is manually retried. | The jobs that share its outcome are retried too, and join its new burst. |
//! | A replaced job is manually retried after its replacement has succeeded. | It gets that result, so that its dependants can be retried. |
//!
//! A job that gets its leader's outcome also gets the leader's completion time. A store therefore
//! finds a finished burst through the index of finished jobs.
//!
//! Invariant: only the leader of the front burst can be claimed, so jobs with the same debounce key
//! never run at the same time.

use std::sync::Arc;
use std::time::Duration;

use crate::job::{Debounce, Due, JobState};
use crate::store::limits::rules::{LIMIT_KEY_RULE, excerpt, is_limit_key};

/// The longest quiet period, and the longest maximum delay. A longer one is almost certainly a
/// mistake in the unit.
pub const DELAY_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

impl Debounce {
    /// Validates the three options of a request. Returns `None` if none of them is set.
    ///
    /// # Errors
    ///
    /// Returns a [`DebounceError`] if a value is out of range or a required option is missing.
    pub fn new(
        key: Option<&str>,
        quiet: Option<Duration>,
        max: Option<Duration>,
    ) -> Result<Option<Self>, DebounceError> {
        let (key, quiet) = match (key, quiet) {
            (Some(key), Some(quiet)) => (key, quiet),
            (Some(_), None) => return Err(DebounceError::NoQuietPeriod),
            (None, None) if max.is_none() => return Ok(None),
            (None, _) => return Err(DebounceError::NoKey),
        };
        if !is_limit_key(key) {
            return Err(DebounceError::BadKey(excerpt(key)));
        }
        if !(Duration::from_millis(1)..=DELAY_MAX).contains(&quiet) {
            return Err(DebounceError::BadQuietPeriod(quiet));
        }
        if let Some(max) = max.filter(|max| !(quiet..=DELAY_MAX).contains(max)) {
            return Err(DebounceError::BadMax { max, quiet });
        }
        let ms = |time: Duration| time.as_millis() as u64;
        Ok(Some(Self { key: key.into(), quiet_ms: ms(quiet), max_ms: max.map(ms) }))
    }

    /// Rebuilds the options from what a store keeps: the debounce key, the job's due time and the
    /// maximum delay.
    pub fn stored(key: Option<Arc<str>>, due: Due, max_ms: Option<u64>) -> Option<Self> {
        let quiet_ms = if let Due::After { ms } = due { ms } else { 0 };
        key.map(|key| Self { key, quiet_ms, max_ms })
    }

    /// Returns when the job is due if no other job with its debounce key arrives.
    pub fn due(&self) -> Due {
        Due::After { ms: self.quiet_ms }
    }
}

/// The reason why the debounce options of a job are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DebounceError {
    /// The key is empty, longer than 256 bytes, or has a control character.
    #[error("the debounce key {0:?} is not valid; use {LIMIT_KEY_RULE}")]
    BadKey(String),
    /// A quiet period or a maximum delay is set, but no key.
    #[error("debounce_for and debounce_max need a debounce key; set debounce as well")]
    NoKey,
    /// A key is set, but no quiet period.
    #[error("a debounce key needs a quiet period; set debounce_for, for example to 2s")]
    NoQuietPeriod,
    /// The quiet period is shorter than 1 ms or longer than 365 days.
    #[error("the quiet period (debounce_for) is {0:?}; use 1 ms to 365 days")]
    BadQuietPeriod(Duration),
    /// The maximum delay is shorter than the quiet period or longer than 365 days.
    #[error(
        "debounce_max is {max:?}; use at least the quiet period ({quiet:?}) and at most 365 days"
    )]
    BadMax {
        /// The maximum delay.
        max: Duration,
        /// The quiet period.
        quiet: Duration,
    },
    /// The job has an option that contradicts debouncing.
    #[error("debounce cannot be combined with {option}, because {reason}; remove one of them")]
    Conflict {
        /// The other option.
        option: &'static str,
        /// Why the two contradict each other.
        reason: &'static str,
    },
}

/// The status of a burst's leader.
#[derive(Clone, Copy, Debug)]
pub struct BurstLeader {
    /// The state of the job.
    pub state: JobState,
    /// Whether the job has been started, and is now waiting to run again.
    pub has_run: bool,
    /// The time on the store's monotonic clock beyond which the job cannot be postponed.
    pub deadline_ms: Option<u64>,
}

impl BurstLeader {
    /// Returns `true` if a job that arrives at `monotonic_ms` replaces this one.
    ///
    /// A replaced job loses its claim, so its node can no longer start it. Past its deadline, a
    /// claimed job is not replaced, because a constant stream of jobs could otherwise revoke every
    /// claim before it starts.
    pub fn is_replaceable(&self, monotonic_ms: u64) -> bool {
        match self.state {
            JobState::Claimed => self.deadline_ms.is_none_or(|deadline| monotonic_ms < deadline),
            state => state != JobState::Running,
        }
    }

    /// Returns the effective deadline of a job that replaces this one, given that job's own
    /// deadline `own_ms`.
    ///
    /// The new job does not inherit the deadline of a job that has already run, because that
    /// deadline was met. Inheriting it would rerun a failing handler at every enqueue, without a
    /// quiet period.
    pub fn deadline_of_successor(&self, own_ms: Option<u64>) -> Option<u64> {
        self.deadline_ms.filter(|_| !self.has_run).into_iter().chain(own_ms).min()
    }
}

/// Returns `true` if the front burst's leader, in `state`, is replaced by the next burst's leader.
/// The front leader is replaced while it is in backoff or snoozed, because its arguments are out of
/// date.
pub fn yields(state: JobState) -> bool {
    matches!(state, JobState::Failed | JobState::Scheduled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_out_of_range_debounce_options_are_rejected() {
        let ms = |ms| Some(Duration::from_millis(ms));
        let error = |key, quiet, max| Debounce::new(key, quiet, max).unwrap_err().to_string();
        assert_eq!(Debounce::new(None, None, None), Ok(None));
        let shortest = Debounce { key: "k".into(), quiet_ms: 1, max_ms: Some(1) };
        assert_eq!(Debounce::new(Some("k"), ms(1), ms(1)), Ok(Some(shortest)));
        assert_eq!(Debounce::new(None, None, ms(1)), Err(DebounceError::NoKey));
        assert_eq!(Debounce::new(Some("k"), None, ms(1)), Err(DebounceError::NoQuietPeriod));
        assert_eq!(
            error(Some(""), ms(1), None),
            "the debounce key \"\" is not valid; use 1 to 256 bytes without control characters"
        );
        assert_eq!(
            error(Some("k"), ms(0), None),
            "the quiet period (debounce_for) is 0ns; use 1 ms to 365 days"
        );
        assert_eq!(
            error(Some("k"), ms(2_000), ms(30)),
            "debounce_max is 30ms; use at least the quiet period (2s) and at most 365 days"
        );
        assert!(Debounce::new(Some("k"), Some(Duration::MAX), None).is_err());
        assert!(Debounce::new(Some("k"), ms(1), Some(Duration::MAX)).is_err());
    }
}
