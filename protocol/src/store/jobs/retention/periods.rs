//! The retention periods that a node is configured with.

use std::time::Duration;

use super::sweeps::{RetentionRule, RuleScope};
use crate::job::JobState;
use crate::store::bounds::RETENTION_MIN;

pub(super) const DAY: Duration = Duration::from_secs(24 * 3_600);

/// How long the store keeps finished jobs before deleting them.
///
/// By default, succeeded and cancelled jobs are kept for 7 days and dead jobs for 30 days. Each
/// period is measured from when the job finished, and must be at least 1 minute. Pass the value to
/// `MeshBuilder::retention`, which changes only the periods that were set. A succeeded message to a
/// durable actor is kept for at least 10 minutes.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::store::jobs::retention::periods::Retention;
/// use std::time::Duration;
///
/// // Delete succeeded jobs after an hour, and never delete dead jobs.
/// let retention = Retention::new().succeeded(Duration::from_secs(3_600)).dead(None);
/// ```
#[doc(alias = "pruning")]
#[derive(Clone, Copy, Debug, Eq)]
#[non_exhaustive]
pub struct Retention {
    /// How long succeeded jobs and their results are kept. `None` keeps them indefinitely.
    pub succeeded: Option<Duration>,
    /// How long cancelled jobs are kept. `None` keeps them indefinitely.
    pub cancelled: Option<Duration>,
    /// How long dead jobs are kept. `None` keeps them indefinitely.
    pub dead: Option<Duration>,
    /// Whether each of the three periods was set by its builder method, even if to the default
    /// value.
    is_set: [bool; 3],
}

impl PartialEq for Retention {
    fn eq(&self, other: &Self) -> bool {
        self.by_state() == other.by_state()
    }
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            succeeded: Some(7 * DAY),
            cancelled: Some(7 * DAY),
            dead: Some(30 * DAY),
            is_set: [false; 3],
        }
    }
}

impl Retention {
    /// Returns the default retention: 7 days for succeeded and cancelled jobs, and 30 days for dead
    /// jobs.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a retention that never deletes any job.
    pub fn indefinite() -> Self {
        Self { succeeded: None, cancelled: None, dead: None, is_set: [true; 3] }
    }

    /// Sets how long succeeded jobs and their results are kept. Must be at least 1 minute, or
    /// `None` to keep them indefinitely. Defaults to 7 days.
    #[must_use]
    pub fn succeeded(self, age: impl Into<Option<Duration>>) -> Self {
        Self { succeeded: age.into(), ..self.mark_set(0) }
    }

    /// Deletes a succeeded job as soon as its outcome has been delivered.
    ///
    /// The store does not know who awaits a job, so callers get one minute to read the outcome. A
    /// parent flow keeps its own copy of the outcome, and the job stays while a dependant needs it.
    /// Once the job is deleted, its id no longer prevents a duplicate.
    #[must_use]
    pub fn until_delivered(self) -> Self {
        self.succeeded(RETENTION_MIN)
    }

    /// Sets how long cancelled jobs are kept. Must be at least 1 minute, or `None` to keep them
    /// indefinitely. Defaults to 7 days.
    #[must_use]
    pub fn cancelled(self, age: impl Into<Option<Duration>>) -> Self {
        Self { cancelled: age.into(), ..self.mark_set(1) }
    }

    /// Sets how long dead jobs are kept. Must be at least 1 minute, or `None` to keep them
    /// indefinitely. Defaults to 30 days.
    #[must_use]
    pub fn dead(self, age: impl Into<Option<Duration>>) -> Self {
        Self { dead: age.into(), ..self.mark_set(2) }
    }

    /// Iterates over the states whose jobs are eventually deleted, each with its retention period.
    #[doc(hidden)]
    pub fn ages(&self) -> impl Iterator<Item = (JobState, Duration)> + use<> {
        self.by_state().into_iter().filter_map(|(state, age)| Some((state, age?)))
    }

    fn mark_set(mut self, period: usize) -> Self {
        self.is_set[period] = true;
        self
    }

    pub(crate) fn by_state(&self) -> [(JobState, Option<Duration>); 3] {
        [
            (JobState::Succeeded, self.succeeded),
            (JobState::Cancelled, self.cancelled),
            (JobState::Dead, self.dead),
        ]
    }
}

/// Iterates over the periods that were set by a method, or changed through their field.
pub fn given_periods(retention: Retention) -> impl Iterator<Item = (JobState, Option<Duration>)> {
    let (periods, defaults) = (retention.by_state(), Retention::new().by_state());
    (0..3_usize)
        .filter(move |&n| retention.is_set[n] || periods[n] != defaults[n])
        .map(move |n| periods[n])
}

/// Returns a rule for each period that `retention` gives one handler or queue.
pub fn rules_of(scope: RuleScope, name: &str, retention: Retention) -> Vec<RetentionRule> {
    let rule = |(state, age)| RetentionRule { state, scope, name: name.into(), age };
    given_periods(retention).map(rule).collect()
}
