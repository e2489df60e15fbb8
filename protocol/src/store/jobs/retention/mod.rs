//! Paces the deletion of finished jobs whose retention period has passed.
//!
//! One node prunes for the whole mesh: the owner of [`PRUNE_KEY`] on the hash ring. During a
//! membership change two nodes may both prune, which is redundant but harmless.

pub mod periods;
pub mod policy;
pub mod requests;
pub mod sweeps;

use std::time::Duration;

use indexmap::IndexSet;

use self::periods::{DAY, Retention};
use self::requests::{ListEnded, Prune, PruneListed};
use self::sweeps::{PruneCandidate, RetentionRule, message_age, rule_for};
use crate::id::JobId;
use crate::job::JobState;
use crate::sort::{IntoSorted, OrderBy};
use crate::store::bounds::PRUNE_MAX;
use crate::time::Instant;

/// The size of a pruning batch in a store where pruning blocks all other writers. Such a batch
/// takes about as long as a commit.
const PRUNE_SMALL: usize = 64;

/// How long a round of pruning uses batches of [`PRUNE_SMALL`]. After that it uses full-sized
/// batches, which cost less per job.
const PRUNE_SMALL_FOR: Duration = Duration::from_secs(20);

/// The interval between checks for old jobs, once all old jobs have been deleted.
pub const PRUNE_EVERY: Duration = Duration::from_secs(60);

/// The minimum pause between two pruning batches.
const PRUNE_PAUSE_MIN: Duration = Duration::from_millis(10);

/// The number of jobs that one request of a sweep reads. A sweep lists finished jobs to check each
/// against the rules for its handler and queue. Reading is much cheaper than deleting.
pub const SWEEP_MAX: usize = 4 * PRUNE_MAX;

/// The key on the hash ring whose owner removes old jobs.
pub const PRUNE_KEY: &str = "meshwork/retention";

/// Schedules the batches in which old jobs are deleted.
///
/// The job states are served round-robin, so neither a backlog nor an error in one state delays the
/// others. Each batch is followed by a pause of twice its duration, which leaves the store two
/// thirds of its time. If a round is still running when the next is due, pruning is falling behind,
/// and the pauses shrink to a quarter of a batch's duration.
#[derive(Clone, Debug)]
pub struct Pruner {
    /// Sorted by `next_step`.
    states: Vec<StateProgress>,
    paused_until: Instant,
    begins_small: bool,
    rules: Vec<RetentionRule>,
}

#[derive(Clone, Debug)]
struct StateProgress {
    step: Prune,
    next_step: Instant,
    /// When the current or next round is due. A round ends once no old job is left.
    round: Instant,
    /// Whether no round has ended or failed yet.
    is_first_round: bool,
    /// Set if rules keep some jobs of this state and age, so that jobs must be listed and checked
    /// before they are deleted.
    sweep: Option<RetentionSweep>,
}

#[derive(Clone, Debug)]
struct RetentionSweep {
    /// Whether jobs without a rule have outlived their retention period at this age.
    deletes_others: bool,
    from_ms: u64,
    /// Jobs past their retention period that the store did not delete, because they were locked or
    /// still needed. Each round tries them again.
    spared: Vec<JobId>,
    /// Whether `spared` has overflowed.
    has_overflowed: bool,
    /// The earliest time at which the sweep may restart from the oldest job, to find the jobs that
    /// did not fit into `spared`.
    rewinds: Instant,
}

impl Pruner {
    /// Creates a pruner whose first batch is due at `start`.
    pub fn new(retention: Retention, rules: Vec<RetentionRule>, start: Instant) -> Self {
        let mut states = Vec::new();
        for (state, default) in retention.by_state() {
            let ages = rules.iter().filter(|rule| rule.state == state).map(|rule| rule.age);
            let mut ages: IndexSet<_> = ages.chain([default]).collect();
            // Messages to actors have a minimum retention period, and a sweep visits each job only
            // once. Messages that are too young for one sweep therefore need another sweep at a
            // greater age.
            if ages.len() > 1 {
                ages.extend(ages.clone().iter().map(|age| age.map(|it| message_age(state, it))));
            }
            let ages = ages.into_sorted();
            states.extend(ages.iter().flatten().map(|&age| {
                let is_over = |period: &Option<Duration>| period.is_some_and(|it| it <= age);
                let sweep = RetentionSweep {
                    deletes_others: is_over(&default),
                    from_ms: 0,
                    spared: Vec::new(),
                    has_overflowed: false,
                    rewinds: start + DAY,
                };
                let (step, sweep) = (
                    Prune { state, age, max: PRUNE_MAX },
                    (!ages.iter().all(is_over)).then_some(sweep),
                );
                StateProgress { step, next_step: start, round: start, is_first_round: true, sweep }
            }));
        }
        Self { states, paused_until: start, begins_small: false, rules }
    }

    /// Sets whether each round begins with small batches, which suits a store with a single writer.
    #[must_use]
    pub fn begins_small(self, begins_small: bool) -> Self {
        Self { begins_small, ..self }
    }

    /// Restarts with new periods, which also apply to jobs that a sweep has already visited.
    pub fn restart(&mut self, retention: Retention, rules: Vec<RetentionRule>, now: Instant) {
        *self = Self::new(retention, rules, now).begins_small(self.begins_small);
    }

    /// Returns a listing request to send instead of the next [`Prune`], if rules keep some jobs of
    /// that state and age.
    ///
    /// Delete the [`expired`](Self::expired) jobs of its response, and then call [`swept`](Self::swept).
    pub fn sweep(&self) -> Option<ListEnded> {
        let StateProgress { step: Prune { state, age, .. }, sweep, .. } = self.states.first()?;
        Some(ListEnded {
            state: *state,
            age: *age,
            from_ms: sweep.as_ref()?.from_ms,
            max: SWEEP_MAX,
        })
    }

    /// Returns the requests that delete the listed jobs whose own period is over.
    pub fn expired(&self, listed: &[PruneCandidate]) -> Vec<PruneListed> {
        let Some(StateProgress { step, sweep: Some(sweep), .. }) = self.states.first() else {
            return Vec::new();
        };
        let is_expired = |job: &&PruneCandidate| {
            let rule = rule_for(&self.rules, step.state, job);
            rule.map_or(sweep.deletes_others, |rule| rule.age.is_some_and(|age| age <= step.age))
        };
        let mut jobs: Vec<_> = listed.iter().filter(is_expired).map(|job| job.id).collect();
        jobs.extend(sweep.spared.iter().filter(|_| listed.len() < SWEEP_MAX));
        let until_ms = listed.last().map_or(sweep.from_ms, |last| last.finished_ms);
        jobs.chunks(self.step_size())
            .map(|jobs| PruneListed { state: step.state, until_ms, jobs: jobs.to_vec() })
            .collect()
    }

    /// Moves the sweep past the `listed` jobs. `spared` has the expired jobs that the store did not
    /// delete.
    pub fn swept(
        &mut self,
        listed: &[PruneCandidate],
        spared: Vec<JobId>,
        took: Duration,
        now: Instant,
    ) {
        let has_more = listed.len() >= SWEEP_MAX;
        if let Some(StateProgress { step, sweep: Some(sweep), .. }) = self.states.first_mut() {
            let has_later_step = message_age(step.state, step.age) > step.age;
            sweep.from_ms = listed.last().map_or(sweep.from_ms, |last| last.finished_ms + 1);
            sweep.spared.retain(|_| has_more);
            sweep.spared.extend(spared);
            sweep.has_overflowed |= sweep.spared.len() > SWEEP_MAX && !has_later_step;
            sweep.spared.truncate(SWEEP_MAX);
            if sweep.has_overflowed && !has_more && sweep.rewinds <= now {
                *sweep = RetentionSweep {
                    from_ms: 0,
                    spared: Vec::new(),
                    has_overflowed: false,
                    rewinds: now + DAY,
                    ..*sweep
                };
            }
        }
        self.removed(if has_more { PRUNE_MAX } else { 0 }, took, now);
    }

    /// Returns the next request and when to send it, or `None` if all jobs are kept.
    pub fn step(&self) -> Option<(Prune, Instant)> {
        let state = self.states.first()?;
        Some((
            Prune { max: self.step_size(), ..state.step },
            state.next_step.max(self.paused_until),
        ))
    }

    fn step_size(&self) -> usize {
        let is_early =
            self.states.first().is_some_and(|it| it.next_step < it.round + PRUNE_SMALL_FOR);
        if self.begins_small && is_early { PRUNE_SMALL } else { PRUNE_MAX }
    }

    /// Records that the current batch has deleted this many `jobs`.
    pub fn removed(&mut self, jobs: usize, took: Duration, now: Instant) {
        let size = self.step_size();
        let is_behind = self.states.first().is_some_and(|it| it.round + PRUNE_EVERY + took <= now);
        self.paused_until = now + Self::pause_after(took) / if is_behind { 8 } else { 1 };
        if jobs < size {
            self.end_round(now);
        } else {
            self.repeat_at(now);
        }
    }

    /// Records that the current batch has failed.
    pub fn failed(&mut self, now: Instant) {
        self.rest(now);
    }

    /// Ends the round for the current job state, because no old job is left or another node is
    /// pruning.
    pub fn end_round(&mut self, now: Instant) {
        if let Some(state) = self.states.first_mut() {
            state.round = now + PRUNE_EVERY;
        }
        self.rest(now);
    }

    /// Returns `true` until each job state has had a round that ended or failed.
    pub fn is_in_first_round(&self) -> bool {
        self.states.iter().any(|it| it.is_first_round)
    }

    /// Leaves the current job state alone for [`PRUNE_EVERY`].
    fn rest(&mut self, now: Instant) {
        if let Some(state) = self.states.first_mut() {
            state.is_first_round = false;
        }
        self.repeat_at(now + PRUNE_EVERY);
    }

    fn repeat_at(&mut self, at: Instant) {
        let Some(state) = self.states.first_mut() else { return };
        state.next_step = at;
        self.states.rotate_left(1);
        self.states.order_by_key(|it| it.next_step);
    }

    /// Returns how long the current round of deletions for `state` has been due.
    pub fn lag(&self, state: JobState, now: Instant) -> Duration {
        let progress = self.states.iter().filter(|it| it.step.state == state);
        progress.map(|it| now.saturating_since(it.round)).max().unwrap_or_default()
    }

    /// Returns whether there is time to [shrink](crate::store::Shrink) the store. Deleting comes first, because
    /// new jobs reuse the free space.
    pub fn may_shrink(&self, now: Instant) -> bool {
        self.states.iter().all(|it| now < it.round + PRUNE_EVERY)
    }

    /// Returns the pause after a pruning or [shrinking](crate::store::Shrink) request that took this long.
    pub fn pause_after(took: Duration) -> Duration {
        took.saturating_mul(2).clamp(PRUNE_PAUSE_MIN, PRUNE_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use self::periods::rules_of;
    use self::sweeps::RuleScope;
    use super::*;
    use crate::store::bounds::RETENTION_MIN;

    const STATES: [JobState; 3] = [JobState::Succeeded, JobState::Cancelled, JobState::Dead];

    #[test]
    fn states_are_pruned_round_robin_until_no_old_job_is_left() {
        let ms = Duration::from_millis;
        let mut pruner =
            Pruner::new(Retention::new().succeeded(DAY).cancelled(None), Vec::new(), Instant::ZERO);
        let (succeeded, dead) = ((JobState::Succeeded, DAY), (JobState::Dead, 30 * DAY));
        for ((state, age), at_ms, jobs, took_ms) in [
            (succeeded, 0, PRUNE_MAX, 30),
            (dead, 90, PRUNE_MAX, 0),
            (succeeded, 100, PRUNE_MAX - 1, 0),
            (dead, 110, PRUNE_MAX, 0),
            (dead, 120, 0, 0),
            (succeeded, 60_100, PRUNE_MAX, 120_000),
            (dead, 240_100, PRUNE_MAX, 40),
            (succeeded, 240_150, 0, 0),
        ] {
            let at = Instant::ZERO + ms(at_ms);
            assert_eq!(pruner.step(), Some((Prune { state, age, max: PRUNE_MAX }, at)));
            pruner.removed(jobs, ms(took_ms), at + ms(took_ms));
        }
    }

    #[test]
    fn pruning_switches_to_large_batches_when_a_round_takes_long() {
        let retention = Retention::indefinite().dead(DAY);
        let mut pruner = Pruner::new(retention, Vec::new(), Instant::ZERO).begins_small(true);
        let took = PRUNE_SMALL_FOR / 3;
        for (max, jobs) in [
            (PRUNE_SMALL, PRUNE_SMALL),
            (PRUNE_SMALL, PRUNE_SMALL),
            (PRUNE_MAX, PRUNE_MAX),
            (PRUNE_MAX, PRUNE_SMALL),
            (PRUNE_SMALL, PRUNE_SMALL - 1),
        ] {
            let (step, at) = pruner.step().unwrap();
            pruner.removed(jobs, took, at + took);
            let has_ended = pruner.lag(JobState::Dead, at + took).is_zero();
            assert_eq!((step.max, has_ended), (max, jobs < max));
        }
    }

    #[test]
    fn pruning_lags_only_for_the_job_state_that_has_a_backlog_or_an_error() {
        let (took, hour) = (Duration::from_secs(1), Duration::from_secs(3_600));
        let end = Instant::ZERO + hour;
        for (stuck, fails) in STATES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let mut pruner = Pruner::new(Retention::new(), Vec::new(), Instant::ZERO);
            while let Some((step, at)) = pruner.step().filter(|(_, at)| *at < end) {
                match (step.state == stuck, fails) {
                    (true, true) => pruner.failed(at + took),
                    (true, false) => pruner.removed(PRUNE_MAX, took, at + took),
                    (false, _) => pruner.removed(1, took, at + took),
                }
            }
            assert_eq!(pruner.lag(stuck, end), hour);
            assert!(!pruner.may_shrink(end));
            assert!(STATES.iter().all(|it| *it == stuck || pruner.lag(*it, end) < 10 * took));
            let later = end + PRUNE_EVERY;
            for _ in STATES {
                pruner.end_round(later);
            }
            assert_eq!(STATES.map(|it| pruner.lag(it, later)), [Duration::ZERO; 3]);
            assert!(pruner.may_shrink(later + PRUNE_EVERY));
        }
    }

    #[test]
    fn handler_retention_overrides_queue_and_default_retention() {
        let ages = [Some(DAY), Some(2 * DAY), Some(3 * DAY), None];
        for nth in 0..64 {
            let [handler, queue, default] = [1, 4, 16].map(|place| ages[nth / place % 4]);
            let only = |age| Retention::indefinite().dead(age);
            let rules = [
                rules_of(RuleScope::Handler, "h", only(handler)),
                rules_of(RuleScope::Queue, "q", only(queue)),
            ];
            for (names, expected) in
                [(["h", "q"], handler), (["q", "q"], queue), (["q", "h"], default)]
            {
                let (handler, queue) = (names[0].parse().unwrap(), names[1].parse().unwrap());
                let job = [PruneCandidate {
                    finished_ms: 7,
                    id: JobId::from_bytes([1; 16]),
                    handler,
                    queue,
                }];
                let mut pruner = Pruner::new(only(default), rules.concat(), Instant::ZERO);
                let mut deleted_at = Vec::new();
                for (now, from_ms) in [(Instant::ZERO, 0), (Instant::ZERO + DAY, 8)] {
                    for _ in 0..pruner.states.len() {
                        assert!(pruner.sweep().is_none_or(|it| it.from_ms == from_ms));
                        if pruner.sweep().is_none() || !pruner.expired(&job).is_empty() {
                            deleted_at.push(pruner.step().unwrap().0.age);
                        }
                        pruner.swept(&job, Vec::new(), Duration::ZERO, now);
                    }
                }
                assert_eq!(deleted_at.into_iter().min(), expected, "{nth} {names:?}");
            }
        }
    }

    #[test]
    fn pruning_retries_old_jobs_that_the_store_could_not_delete() {
        let rules = rules_of(RuleScope::Handler, "h", Retention::indefinite().dead(DAY));
        let mut pruner = Pruner::new(Retention::indefinite(), rules, Instant::ZERO);
        let job = [PruneCandidate {
            finished_ms: 7,
            id: JobId::from_bytes([1; 16]),
            handler: "h".parse().unwrap(),
            queue: "q".parse().unwrap(),
        }];
        for (spared, retried, from_ms) in [(1, 1, 8), (0, 0, 8), (SWEEP_MAX + 1, 0, 0)] {
            pruner.swept(&job, vec![job[0].id; spared], Duration::ZERO, Instant::ZERO + DAY);
            assert_eq!(
                (pruner.expired(&[]).len(), pruner.sweep().unwrap().from_ms),
                (retried, from_ms)
            );
        }
    }

    #[test]
    fn pruner_revisits_actor_messages_that_were_too_recent_to_delete() {
        let (kept, short) = (Retention::indefinite(), Retention::indefinite().until_delivered());
        for (default, rule, handler) in [(kept, short, "h"), (short, kept, "other")] {
            let rules = rules_of(RuleScope::Handler, "h", rule);
            let mut pruner = Pruner::new(default, rules, Instant::ZERO);
            let (handler, queue) = (handler.parse().unwrap(), "q".parse().unwrap());
            let job =
                [PruneCandidate { finished_ms: 7, id: JobId::from_bytes([1; 16]), handler, queue }];
            let later = crate::store::actors::bounds::MESSAGE_KEPT;
            for (age, spared) in [(RETENTION_MIN, SWEEP_MAX + 1), (later, 0)] {
                assert_eq!((pruner.sweep().unwrap().age, pruner.expired(&job).len()), (age, 1));
                pruner.swept(&job, vec![job[0].id; spared], Duration::ZERO, Instant::ZERO + DAY);
            }
            assert_eq!(pruner.sweep().unwrap().from_ms, 8, "the short sweep does not start over");
        }
    }

    #[test]
    fn indefinite_retention_schedules_no_pruning() {
        assert_eq!(Pruner::new(Retention::indefinite(), Vec::new(), Instant::ZERO).step(), None);
        let ages: Vec<_> = Retention::default().ages().collect();
        let [week, month] = [7 * DAY, 30 * DAY];
        assert_eq!(
            ages,
            [(JobState::Succeeded, week), (JobState::Cancelled, week), (JobState::Dead, month)]
        );
    }
}
