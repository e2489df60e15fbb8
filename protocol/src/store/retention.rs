//! Retention periods for finished jobs, and the pacing of their deletion.
//!
//! One node prunes for the whole mesh: the owner of [`PRUNE_KEY`] on the hash ring. During a
//! membership change two nodes may both prune, which is redundant but harmless.

use std::time::Duration;

use super::limits::{PRUNE_EVERY, PRUNE_MAX, PRUNE_PAUSE_MIN};
use super::operator::Prune;
use crate::job::JobState;

/// The key on the hash ring whose owner removes old jobs.
pub const PRUNE_KEY: &str = "meshwork/retention";

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// How long the store keeps finished jobs before deleting them.
///
/// By default, succeeded and cancelled jobs are kept for 7 days and dead jobs for 30 days. Each
/// period is measured from when the job finished, and must be at least 1 minute. Pass the value to
/// `MeshBuilder::retention`.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::store::retention::Retention;
/// use std::time::Duration;
///
/// // Delete succeeded jobs after an hour, and never delete dead jobs.
/// let retention = Retention::new().succeeded(Duration::from_secs(3_600)).dead(None);
/// ```
#[doc(alias = "pruning")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retention {
    /// How long succeeded jobs and their results are kept. `None` keeps them indefinitely.
    pub succeeded: Option<Duration>,
    /// How long cancelled jobs are kept. `None` keeps them indefinitely.
    pub cancelled: Option<Duration>,
    /// How long dead jobs are kept. `None` keeps them indefinitely.
    pub dead: Option<Duration>,
}

impl Default for Retention {
    fn default() -> Self {
        Self { succeeded: Some(7 * DAY), cancelled: Some(7 * DAY), dead: Some(30 * DAY) }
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
        Self { succeeded: None, cancelled: None, dead: None }
    }

    /// Sets how long succeeded jobs and their results are kept. Must be at least 1 minute, or
    /// `None` to keep them indefinitely. Defaults to 7 days.
    #[must_use]
    pub fn succeeded(self, age: impl Into<Option<Duration>>) -> Self {
        Self { succeeded: age.into(), ..self }
    }

    /// Sets how long cancelled jobs are kept. Must be at least 1 minute, or `None` to keep them
    /// indefinitely. Defaults to 7 days.
    #[must_use]
    pub fn cancelled(self, age: impl Into<Option<Duration>>) -> Self {
        Self { cancelled: age.into(), ..self }
    }

    /// Sets how long dead jobs are kept. Must be at least 1 minute, or `None` to keep them
    /// indefinitely. Defaults to 30 days.
    #[must_use]
    pub fn dead(self, age: impl Into<Option<Duration>>) -> Self {
        Self { dead: age.into(), ..self }
    }

    /// Iterates over the states whose jobs are eventually deleted, each with its retention period.
    pub fn ages(&self) -> impl Iterator<Item = (JobState, Duration)> + use<> {
        let ages = [
            (JobState::Succeeded, self.succeeded),
            (JobState::Cancelled, self.cancelled),
            (JobState::Dead, self.dead),
        ];
        ages.into_iter().filter_map(|(state, age)| Some((state, age?)))
    }
}

/// The steps in which old jobs are removed, one at a time.
///
/// A step that found as many as it may remove is followed by the next after twice the time that it took:
/// so a store has at least two thirds of its time for others, whatever has piled up.
#[derive(Clone, Debug)]
pub struct Pruner {
    ages: Vec<(JobState, Duration)>,
    at: usize,
}

impl Pruner {
    /// Removes what `retention` does not keep.
    pub fn new(retention: Retention) -> Self {
        Self { ages: retention.ages().collect(), at: 0 }
    }

    /// What to ask of the store now; `None` when all is kept.
    pub fn step(&self) -> Option<Prune> {
        let &(state, age) = self.ages.get(self.at)?;
        Some(Prune { state, age, max: PRUNE_MAX })
    }

    /// The store has removed that many jobs, in that time. Says how long to wait before the next step.
    pub fn removed(&mut self, jobs: usize, took: Duration) -> Duration {
        if jobs < PRUNE_MAX {
            self.at += 1;
            if self.at >= self.ages.len() {
                self.at = 0;
                return PRUNE_EVERY;
            }
        }
        Self::pause_after(took)
    }

    /// Returns the pause after a step of pruning or [shrinking](super::Shrink) that took this long.
    pub fn pause_after(took: Duration) -> Duration {
        took.saturating_mul(2).clamp(PRUNE_PAUSE_MIN, PRUNE_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_has_its_steps_until_nothing_old_is_left() {
        let hour = Duration::from_secs(3_600);
        let mut pruner = Pruner::new(Retention::new().succeeded(hour).cancelled(None));
        let step = |state, age| Some(Prune { state, age, max: PRUNE_MAX });
        let ms = Duration::from_millis;
        assert_eq!(pruner.step(), step(JobState::Succeeded, hour));
        assert_eq!(pruner.removed(PRUNE_MAX, ms(30)), ms(60));
        assert_eq!(pruner.step(), step(JobState::Succeeded, hour));
        assert_eq!(pruner.removed(PRUNE_MAX - 1, ms(1)), PRUNE_PAUSE_MIN);
        assert_eq!(pruner.step(), step(JobState::Dead, 30 * DAY));
        assert_eq!(pruner.removed(PRUNE_MAX, 2 * PRUNE_EVERY), PRUNE_EVERY);
        assert_eq!(pruner.removed(0, ms(1)), PRUNE_EVERY);
        assert_eq!(pruner.step(), step(JobState::Succeeded, hour), "the next round");
    }

    #[test]
    fn what_is_kept_indefinitely_has_no_step() {
        assert_eq!(Pruner::new(Retention::indefinite()).step(), None);
        let ages: Vec<_> = Retention::default().ages().collect();
        let [week, month] = [7 * DAY, 30 * DAY];
        assert_eq!(
            ages,
            [(JobState::Succeeded, week), (JobState::Cancelled, week), (JobState::Dead, month)]
        );
    }
}
