//! Schedules the first outcome lookups for newly created jobs, and for every job that a client
//! awaits.
//!
//! Most awaited jobs are short, so a job is first looked up after 25 ms. The interval then doubles
//! until it reaches the regular poll interval. All lookup times are multiples of 25 ms (*ticks*),
//! so that jobs share their lookups regardless of their arrival times.

use std::time::Duration;

use crate::dispatch::bounds::{EARLY_LOOKUP_TICK, OUTCOME_POLL};
use crate::id::JobId;
use crate::time::{Instant, micros};

/// The number of ticks between lookups that are unlikely to find an outcome. A lookup at every tick
/// would add a few percent to a busy node's database load.
const UNLIKELY_TICKS: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct EarlyLookups {
    /// The jobs to look up at each time, each with the delay before that lookup.
    /// Sorted by time, with at most one entry per tick.
    due: Vec<(Instant, Vec<(JobId, Duration)>)>,
}

impl EarlyLookups {
    pub(super) fn add(&mut self, now: Instant, job: JobId) {
        self.schedule(now, job, EARLY_LOOKUP_TICK);
    }

    /// Schedules a single lookup at the next tick. Uses a coarser tick if the lookup `is_unlikely`
    /// to find an outcome.
    pub(super) fn add_once(&mut self, now: Instant, job: JobId, is_unlikely: bool) {
        let tick = EARLY_LOOKUP_TICK * if is_unlikely { UNLIKELY_TICKS } else { 1 };
        self.due_at(last_tick(now + tick, tick)).push((job, OUTCOME_POLL));
    }

    /// Returns the jobs to look up now, and schedules their next lookups.
    pub(super) fn take(&mut self, now: Instant, is_awaited: impl Fn(&JobId) -> bool) -> Vec<JobId> {
        let mut jobs = Vec::new();
        while self.next_deadline().is_some_and(|at| at <= now) {
            let (_, due) = self.due.remove(0);
            for (job, delay) in due.into_iter().filter(|(job, _)| is_awaited(job)) {
                jobs.push(job);
                if delay * 2 < OUTCOME_POLL {
                    self.schedule(now, job, delay * 2);
                }
            }
        }
        jobs
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    fn schedule(&mut self, now: Instant, job: JobId, delay: Duration) {
        self.due_at(last_tick(now + delay, EARLY_LOOKUP_TICK)).push((job, delay));
    }

    fn due_at(&mut self, at: Instant) -> &mut Vec<(JobId, Duration)> {
        let nth = self.due.partition_point(|(it, _)| *it < at);
        if self.due.get(nth).is_none_or(|(it, _)| *it != at) {
            self.due.insert(nth, (at, Vec::new()));
        }
        &mut self.due[nth].1
    }
}

fn last_tick(at: Instant, tick: Duration) -> Instant {
    Instant::from_micros(at.as_micros() - at.as_micros() % micros(tick))
}

#[cfg(test)]
mod tests {
    use super::super::{Effect, Input, Outcomes, WaiterId};
    use crate::dispatch::deque::fixtures::{at_ms, node, spec};
    use crate::job::JobState;
    use crate::machine::Machine;
    use crate::store::JobRow;

    /// Returns the times of the lookups in 4 s, if a caller begins to wait in each of the first
    /// `callers` milliseconds and no job finishes.
    fn lookups(callers: u64) -> Vec<u64> {
        let (mut it, mut times) = (Outcomes::without_hints(node("client"), at_ms(0)), Vec::new());
        for ms in 0..=4_000 {
            if ms < callers {
                it.handle(at_ms(ms), Input::Await { waiter: WaiterId(ms), job: spec(ms).id });
            }
            if it.poll_timeout().is_some_and(|at| at <= at_ms(ms)) {
                it.handle_timeout(at_ms(ms));
            }
            while let Some(effect) = it.poll_effect() {
                let Effect::LookUp { jobs: asked } = effect else {
                    it.handle(at_ms(ms), Input::Abandoned([].into()));
                    continue;
                };
                times.push(ms);
                let row = |&id| JobRow {
                    id,
                    state: JobState::Queued,
                    attempts: 0,
                    recorded: None,
                    last_error: None,
                    progress: None,
                };
                let answer = Ok(asked.iter().map(row).collect());
                it.handle(at_ms(ms), Input::LookedUp { asked, answer });
            }
        }
        times
    }

    #[test]
    fn lookups_back_off_to_one_per_second() {
        assert!(lookups(0).is_empty());
        assert_eq!(lookups(1), [0, 25, 75, 175, 375, 775, 1_000, 1_575, 2_000, 3_000, 4_000]);
    }

    #[test]
    fn concurrent_callers_share_their_outcome_lookups() {
        let later: Vec<u64> = lookups(500).into_iter().filter(|ms| *ms >= 500).collect();
        assert!(later.iter().all(|ms| ms % 25 == 0), "{later:?}");
        // One lookup per tick, and another when the regular poll falls on the same tick.
        let is_shared = |pair: &[u64]| pair[0] < pair[1] || pair[0].is_multiple_of(1_000);
        assert!(later.windows(2).all(is_shared), "{later:?}");
        assert!(later.ends_with(&[2_050, 3_000, 4_000]), "{later:?}");
    }
}
