//! Schedules exclusive runs, in which a pass runs alone in its process.
//!
//! Such a pass stays queued until some process has no running passes, and that process then takes
//! it. Meanwhile, every process that could run it stops claiming other passes.
//!
//! Passes that the process itself submitted are exempt, unless they too must run alone. A running
//! closure may be waiting for one of them, so holding them back could deadlock the process.
//!
//! A closure can also depend on a deferred pass through another process, which cannot be detected.
//! A [`ClaimPause`] is therefore lifted at intervals.

use std::time::Duration;

use super::bounds::PASS_EXTRA_STARTS;
use super::slot::SlotWord;
use crate::time::Instant;

/// How long a process initially delays other passes for an exclusive run. A running closure that
/// depends on a delayed pass stalls for this time, but with a shorter time fewer retries would run
/// alone.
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
    /// The pause is lifted after [`PASS_EXCLUSIVE_WAIT`], and then toggles each time its age doubles. The
    /// lifted periods resolve deadlocks. The paused periods grow until they outlast the running
    /// passes, so even a busy process becomes idle. Each retry after the first doubles all periods,
    /// so that a pass that crashes late runs alone for longer.
    pub fn is_lifted(self, now: Instant) -> bool {
        let first = PASS_EXCLUSIVE_WAIT.as_micros()
            << self.attempt.saturating_sub(1).min(PASS_EXTRA_STARTS);
        let periods = now.saturating_since(self.since).as_micros() / first;
        periods.checked_ilog2().is_some_and(|doublings| doublings.is_multiple_of(2))
    }
}

/// Returns `true` if a paused worker may claim the pass with this READY word. `is_own` is set if
/// the worker's process submitted the pass.
pub fn is_exempt(word: SlotWord, is_own: bool, is_lifted: bool) -> bool {
    if word.runs_alone() { is_own && is_lifted && word.attempt() == 0 } else { is_own || is_lifted }
}

/// The status of one worker with respect to exclusive runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExclusiveRunStatus {
    /// The worker claims ordinary passes, and may be running one.
    Free,
    /// The worker claims only exempt passes, so that another worker can run a pass alone.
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
    fn pause_toggles_each_time_its_age_doubles() {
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
            // Only the first worker has the suspect's closure.
            (0..5).for_each(|round| step(&mut workers, round % 4, round % 4 == 0));
            prop_assert_eq!(workers[0], ExclusiveRunStatus::Alone);
            (0..8).for_each(|round| step(&mut workers, round % 4, false));
            prop_assert_eq!(workers, [ExclusiveRunStatus::Free; 4]);
        }
    }
}
