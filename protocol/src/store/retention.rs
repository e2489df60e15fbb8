//! Retention periods for finished jobs, and the pacing of their deletion.
//!
//! One node prunes for the whole mesh: the owner of [`PRUNE_KEY`] on the hash ring. During a
//! membership change two nodes may both prune, which is redundant but harmless.

use std::time::Duration;

use super::limits::{PRUNE_EVERY, PRUNE_MAX, PRUNE_PAUSE_MIN};
use super::operator::Prune;
use crate::job::JobState;
use crate::time::Instant;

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

/// Schedules the steps in which old jobs are deleted.
///
/// The states take turns, so neither a backlog nor an error in one of them delays the others. Each step
/// is followed by a pause of twice its duration, which leaves the store two thirds of its time.
#[derive(Clone, Debug)]
pub struct Pruner {
    /// Sorted by `next_step`.
    states: Vec<StateProgress>,
    paused_until: Instant,
}

#[derive(Clone, Debug)]
struct StateProgress {
    step: Prune,
    next_step: Instant,
    /// When the current or next round is due. A round ends once no old job is left.
    round: Instant,
}

impl Pruner {
    /// Creates a pruner whose first step is due at `start`.
    pub fn new(retention: Retention, start: Instant) -> Self {
        let steps = retention.ages().map(|(state, age)| Prune { state, age, max: PRUNE_MAX });
        let states = steps.map(|step| StateProgress { step, next_step: start, round: start });
        Self { states: states.collect(), paused_until: start }
    }

    /// Returns the next request and when to send it, or `None` if all jobs are kept.
    pub fn step(&self) -> Option<(Prune, Instant)> {
        self.states.first().map(|it| (it.step, it.next_step.max(self.paused_until)))
    }

    /// Records that the step has deleted this many `jobs`.
    pub fn removed(&mut self, jobs: usize, took: Duration, now: Instant) {
        self.paused_until = now + Self::pause_after(took);
        if jobs < PRUNE_MAX {
            self.end_round(now);
        } else {
            self.repeat_at(now);
        }
    }

    /// Records that the step has failed.
    pub fn failed(&mut self, now: Instant) {
        self.repeat_at(now + PRUNE_EVERY);
    }

    /// Ends the round of the step's state, because nothing is left or another node prunes.
    pub fn end_round(&mut self, now: Instant) {
        if let Some(state) = self.states.first_mut() {
            state.round = now + PRUNE_EVERY;
        }
        self.repeat_at(now + PRUNE_EVERY);
    }

    fn repeat_at(&mut self, at: Instant) {
        let Some(state) = self.states.first_mut() else { return };
        state.next_step = at;
        self.states.rotate_left(1);
        self.states.sort_by_key(|it| it.next_step);
    }

    /// Returns how long the old jobs in `state` have been due for deletion without all being deleted.
    pub fn lag(&self, state: JobState, now: Instant) -> Duration {
        let progress = self.states.iter().find(|it| it.step.state == state);
        progress.map_or(Duration::ZERO, |it| now.saturating_since(it.round))
    }

    /// Returns the pause after a step of pruning or [shrinking](super::Shrink) that took this long.
    pub fn pause_after(took: Duration) -> Duration {
        took.saturating_mul(2).clamp(PRUNE_PAUSE_MIN, PRUNE_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATES: [JobState; 3] = [JobState::Succeeded, JobState::Cancelled, JobState::Dead];

    #[test]
    fn states_take_turns_until_nothing_old_is_left() {
        let ms = Duration::from_millis;
        let mut pruner =
            Pruner::new(Retention::new().succeeded(DAY).cancelled(None), Instant::ZERO);
        let (succeeded, dead) = ((JobState::Succeeded, DAY), (JobState::Dead, 30 * DAY));
        for ((state, age), at_ms, jobs, took_ms) in [
            (succeeded, 0, PRUNE_MAX, 30),
            (dead, 90, PRUNE_MAX, 0),
            (succeeded, 100, PRUNE_MAX - 1, 0),
            (dead, 110, PRUNE_MAX, 0),
            (dead, 120, 0, 0),
            (succeeded, 60_100, PRUNE_MAX, 120_000),
            (dead, 240_100, 0, 0),
        ] {
            let at = Instant::ZERO + ms(at_ms);
            assert_eq!(pruner.step(), Some((Prune { state, age, max: PRUNE_MAX }, at)));
            pruner.removed(jobs, ms(took_ms), at + ms(took_ms));
        }
    }

    #[test]
    fn only_the_state_with_a_backlog_or_an_error_lags() {
        let (took, hour) = (Duration::from_secs(1), Duration::from_secs(3_600));
        let end = Instant::ZERO + hour;
        for (stuck, fails) in STATES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let mut pruner = Pruner::new(Retention::new(), Instant::ZERO);
            while let Some((step, at)) = pruner.step().filter(|(_, at)| *at < end) {
                match (step.state == stuck, fails) {
                    (true, true) => pruner.failed(at + took),
                    (true, false) => pruner.removed(PRUNE_MAX, took, at + took),
                    (false, _) => pruner.removed(1, took, at + took),
                }
            }
            assert_eq!(pruner.lag(stuck, end), hour);
            assert!(STATES.iter().all(|it| *it == stuck || pruner.lag(*it, end) < 10 * took));
            let later = end + PRUNE_EVERY;
            for _ in STATES {
                pruner.end_round(later);
            }
            assert_eq!(STATES.map(|it| pruner.lag(it, later)), [Duration::ZERO; 3]);
        }
    }

    #[test]
    fn what_is_kept_indefinitely_has_no_step() {
        assert_eq!(Pruner::new(Retention::indefinite(), Instant::ZERO).step(), None);
        let ages: Vec<_> = Retention::default().ages().collect();
        let [week, month] = [7 * DAY, 30 * DAY];
        assert_eq!(
            ages,
            [(JobState::Succeeded, week), (JobState::Cancelled, week), (JobState::Dead, month)]
        );
    }
}
