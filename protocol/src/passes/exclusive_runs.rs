//! Schedules exclusive runs, in which a pass runs alone in its process.
//!
//! Such a pass stays queued until some process has no running passes, and that process then takes
//! it. Meanwhile, every process that could run it stops claiming other passes.
//!
//! A process still claims the passes that it submitted itself, unless they too must run alone.
//! These passes are *exempt*, because a running closure may be waiting for one of them, and
//! delaying them could deadlock the process.
//!
//! A closure can also wait for a delayed pass indirectly, through another process, and that cannot
//! be detected. A [`ClaimPause`] is therefore lifted at intervals.

use std::time::Duration;

use super::bounds::PASS_EXTRA_STARTS;
use super::slot::SlotWord;
use crate::time::Instant;

/// How long a process initially delays other passes for an exclusive run. This is a trade-off: a
/// running closure that waits for a delayed pass stalls for this long, but a shorter time would let
/// fewer retries run alone.
pub const PASS_EXCLUSIVE_WAIT: Duration = Duration::from_secs(5);

/// A period in which a process stops claiming other passes, to allow an exclusive run.
#[derive(Clone, Copy, Debug)]
pub struct ClaimPause {
    /// When the process started to wait for its running passes, or started the exclusive run.
    pub since: Instant,
    /// The attempt number of the exclusive run, or 0 while the process waits for its running
    /// passes.
    pub attempt: u8,
}

impl ClaimPause {
    /// Returns `true` if the paused workers may claim other passes at `now`.
    ///
    /// The pause is first lifted after [`PASS_EXCLUSIVE_WAIT`]. It then switches between lifted and
    /// in force each time its age doubles. Lifting the pause resolves deadlocks. The periods in
    /// force keep growing until one is long enough for all running passes to finish, so even a busy
    /// process eventually becomes idle.
    ///
    /// Each retry after the first doubles all periods. A pass that is slow to crash thus gets more
    /// time alone.
    pub fn is_lifted(self, now: Instant) -> bool {
        let first = PASS_EXCLUSIVE_WAIT.as_micros()
            << self.attempt.saturating_sub(1).min(PASS_EXTRA_STARTS);
        let periods = now.saturating_since(self.since).as_micros() / first;
        periods.checked_ilog2().is_some_and(|doublings| doublings.is_multiple_of(2))
    }
}

/// Returns `true` if a worker may claim a pass even while paused for an exclusive run. `word` is
/// the READY state word of the pass's slot. `is_own` is set if the worker's own process submitted
/// the pass.
pub fn is_exempt(word: SlotWord, is_own: bool, is_lifted: bool) -> bool {
    if word.runs_alone() { is_own && is_lifted && word.attempt() == 0 } else { is_own || is_lifted }
}

/// The status of one worker with respect to exclusive runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExclusiveRunStatus {
    /// The worker claims ordinary passes, and may be running one.
    Free,
    /// The worker claims only the passes that `is_exempt` allows, so that another worker can run a
    /// pass alone.
    Paused,
    /// The worker is paused, and waits to run a pass alone.
    Waiting,
    /// The worker runs a pass alone.
    Alone,
}

/// Returns the next status of a worker that is between two passes.
///
/// `has_suspect` is set if the worker could run a queued pass that must run alone. `others` are the
/// statuses of the process's other workers. The caller must record the result before another worker
/// of the process calls this function.
pub fn next_status(has_suspect: bool, others: &[ExclusiveRunStatus]) -> ExclusiveRunStatus {
    let any = |status| others.contains(&status);
    match has_suspect {
        true if any(ExclusiveRunStatus::Free) || any(ExclusiveRunStatus::Alone) => {
            ExclusiveRunStatus::Waiting
        }
        true => ExclusiveRunStatus::Alone,
        false if any(ExclusiveRunStatus::Waiting) || any(ExclusiveRunStatus::Alone) => {
            ExclusiveRunStatus::Paused
        }
        false => ExclusiveRunStatus::Free,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn step(workers: &mut [ExclusiveRunStatus; 4], worker: usize, has_suspect: bool) {
        let mut others = workers.to_vec();
        others.remove(worker);
        workers[worker] = next_status(has_suspect, &others);
    }

    fn count(workers: &[ExclusiveRunStatus], status: ExclusiveRunStatus) -> usize {
        workers.iter().filter(|it| **it == status).count()
    }

    #[test]
    fn claim_pause_toggles_at_exponentially_growing_intervals() {
        let since = Instant::from_micros(7);
        let lifted = |attempt| -> Vec<u32> {
            let pause = ClaimPause { since, attempt };
            (0..17)
                .filter(|periods| pause.is_lifted(since + PASS_EXCLUSIVE_WAIT * *periods))
                .collect()
        };
        assert_eq!(lifted(0), [1, 4, 5, 6, 7, 16]);
        assert_eq!(lifted(1), lifted(0));
        assert_eq!(lifted(3), [4, 5, 6, 7, 16]);
    }

    proptest! {
        #[test]
        fn crash_suspect_runs_alone_and_then_all_workers_resume(
            steps in prop::collection::vec((0..4_usize, any::<bool>()), 0..60),
        ) {
            let mut workers = [ExclusiveRunStatus::Free; 4];
            for (worker, has_suspect) in steps {
                step(&mut workers, worker, has_suspect);
                let (alone, free) = (count(&workers, ExclusiveRunStatus::Alone), count(&workers, ExclusiveRunStatus::Free));
                prop_assert!(alone == 0 || (alone, free) == (1, 0), "{workers:?}");
            }
            // Only the first worker has the closure of the pass that must run alone.
            (0..5).for_each(|round| step(&mut workers, round % 4, round % 4 == 0));
            prop_assert_eq!(workers[0], ExclusiveRunStatus::Alone);
            (0..8).for_each(|round| step(&mut workers, round % 4, false));
            prop_assert_eq!(workers, [ExclusiveRunStatus::Free; 4]);
        }
    }
}
