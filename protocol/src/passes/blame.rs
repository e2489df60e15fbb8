//! Decides whether a worker's death counts against the pass that it was running.
//!
//! When a process dies while running several passes, any of them may be the cause. Each is
//! therefore *spared*: the attempt does not count. Every retry runs alone in its process (see
//! [`exclusive_runs`](super::exclusive_runs)), so a further death identifies the faulty pass, and
//! counts against it.
//!
//! Other passes can still run at the same time as a retry, because the retry's closure may depend
//! on them. If the process dies then, no pass finishes as `Poisoned`. Each pass is instead retried
//! until it has exceeded its attempt limit by [`PASS_EXTRA_STARTS`] starts, and then finishes as
//! `Interrupted`.
//!
//! The slot's state word can record only one spared attempt. If the pass later crashes while
//! running alone, its other spared attempts therefore count after all.
//!
//! A pass that is limited to one attempt may have effects that must not be repeated, so it never
//! starts again. It finishes as `Poisoned` if it was the only running pass, and as `Interrupted`
//! otherwise.

use super::bounds::PASS_EXTRA_STARTS;
use super::deadline::Deadline;
use super::frame::ReplyStatus;
use super::slot::SlotWord;

/// The circumstances of a worker's death.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerDeath {
    /// No other worker of the process was running a pass.
    Alone,
    /// Another worker of the process was running a pass too.
    WithOtherPasses,
    /// The process was killed because this worker's pass exceeded its deadline.
    Killed,
    /// The pass had exceeded its deadline earlier, in a process that is not disposable. Its client
    /// may already have reported that outcome.
    Abandoned,
}

impl WorkerDeath {
    /// Classifies a death by the deadline in the worker's row, and by whether the worker's process
    /// was running other passes.
    pub fn of(deadline: Deadline, ran_several_passes: bool) -> Self {
        if deadline.is_fatal() {
            Self::Killed
        } else if deadline.is_abandoned() {
            Self::Abandoned
        } else if ran_several_passes {
            Self::WithOtherPasses
        } else {
            Self::Alone
        }
    }
}

/// The next step for a pass whose worker died.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    /// The pass is requeued, and its slot gets this READY state word.
    Retry(SlotWord),
    /// The pass finishes with this status.
    GiveUp(ReplyStatus),
}

/// Decides the next step for a pass whose worker died. `claimed` is the state word of its slot, and
/// `attempts` is its attempt limit.
pub fn verdict(claimed: SlotWord, attempts: u8, death: WorkerDeath) -> RetryDecision {
    let (word, status) = match death {
        WorkerDeath::Abandoned => return RetryDecision::GiveUp(ReplyStatus::TimedOut),
        WorkerDeath::Killed => (claimed, ReplyStatus::TimedOut),
        WorkerDeath::WithOtherPasses => (claimed.spared(), ReplyStatus::Interrupted),
        WorkerDeath::Alone => (claimed, ReplyStatus::Poisoned),
    };
    let may_retry = match death {
        WorkerDeath::WithOtherPasses => {
            word.attempt() + 1 < attempts.saturating_add(PASS_EXTRA_STARTS)
        }
        _ => word.charged() < attempts,
    };
    match word.requeued() {
        Some(ready) if attempts > 1 && may_retry => RetryDecision::Retry(ready),
        _ => RetryDecision::GiveUp(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::passes::WorkerIndex;
    use crate::passes::slot::PASS_ATTEMPTS_MAX;

    /// Returns how often a pass starts if every attempt ends in `death`, and its final status.
    fn starts(free: SlotWord, attempts: u8, death: WorkerDeath) -> (u8, ReplyStatus) {
        let mut ready = free.ready().unwrap();
        loop {
            match verdict(ready.claimed(WorkerIndex(5)).unwrap(), attempts, death) {
                RetryDecision::Retry(next) => {
                    assert!(next.runs_alone());
                    assert_eq!(next.attempt(), ready.attempt() + 1);
                    ready = next;
                }
                RetryDecision::GiveUp(status) => return (ready.attempt() + 1, status),
            }
        }
    }

    #[test]
    fn pass_is_poisoned_only_if_it_crashes_while_running_alone() {
        let (free, alone) = (SlotWord::UNUSED, SlotWord::UNUSED.alone());
        for attempts in 2..=PASS_ATTEMPTS_MAX {
            assert_eq!(
                starts(free, attempts, WorkerDeath::Alone),
                (attempts, ReplyStatus::Poisoned)
            );
            let most = (attempts + PASS_EXTRA_STARTS).min(PASS_ATTEMPTS_MAX + 1);
            assert_eq!(
                starts(free, attempts, WorkerDeath::WithOtherPasses),
                (most, ReplyStatus::Interrupted)
            );
            assert_eq!(
                starts(alone, attempts, WorkerDeath::WithOtherPasses),
                (most, ReplyStatus::Interrupted)
            );
            assert_eq!(
                starts(free, attempts, WorkerDeath::Killed),
                (attempts, ReplyStatus::TimedOut)
            );
            assert_eq!(starts(free, attempts, WorkerDeath::Abandoned), (1, ReplyStatus::TimedOut));
        }
    }

    #[test]
    fn a_pass_with_one_attempt_never_starts_twice() {
        let free = SlotWord::UNUSED;
        assert_eq!(starts(free, 1, WorkerDeath::Alone), (1, ReplyStatus::Poisoned));
        assert_eq!(starts(free, 1, WorkerDeath::WithOtherPasses), (1, ReplyStatus::Interrupted));
        assert_eq!(
            starts(free.alone(), 1, WorkerDeath::WithOtherPasses),
            (1, ReplyStatus::Interrupted)
        );
        assert_eq!(starts(free, 1, WorkerDeath::Killed), (1, ReplyStatus::TimedOut));
    }

    #[test]
    fn next_pass_in_a_slot_does_not_inherit_the_crash_flags_of_the_previous_one() {
        let suspect = SlotWord::UNUSED.alone().ready().unwrap().spared();
        let next = suspect.freed().unwrap().ready().unwrap();
        assert_eq!((next.runs_alone(), next.charged()), (false, 1));
    }
}
