//! Gives an exclusive run to each job that is suspected of having crashed a node.
//!
//! A crash does not reveal which started job caused it, so all of them become suspects. A suspect's
//! next attempt starts only when no other job is running, and no other job starts while it runs.
//! The store decides from the recorded starts whether a job ran alone, so other jobs must not even
//! have their starts committed.
//!
//! Most crashes, such as a kill or a power failure, are not caused by a job, and leave one suspect
//! per slot. Short suspects run alone one after another, which clears them of suspicion. But no job
//! can run alone while a long job is running. If each suspect waited separately for that job, the
//! node would fill only one slot per [`EXCLUSIVE_RUN_MAX`].
//!
//! So once one job's wait times out, all waiting jobs start together. Exclusive runs are then
//! suspended until those jobs and the already running jobs have finished. A crash during that time
//! is charged to no job, because none ran alone. The jobs' attempt limits still apply.
//!
//! Invariant: a suspect delays other jobs by at most [`EXCLUSIVE_RUN_MAX`] before it starts, and by at
//! most the same again afterwards. No job waits longer than [`EXCLUSIVE_RUNS_TOTAL_MAX`] for all suspects
//! ahead of it. The exception is a suspect that blocks its thread, because it may still bring the
//! node down.

#[cfg(test)]
mod tests;

use super::report::Serial;
use super::shards::Shards;
use crate::dispatch::bounds::{EXCLUSIVE_RUN_MAX, EXCLUSIVE_RUNS_TOTAL_MAX};
use crate::time::Instant;

/// The state of an executor's exclusive runs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum ExclusiveRuns {
    #[default]
    Inactive,
    /// The first waiting job is a suspect, and waits for the started jobs to finish.
    Pending { until: Instant },
    /// The suspect `by` is running alone.
    Running { by: Serial, until: Instant },
    /// A wait has timed out. Exclusive runs are suspended until all jobs up to `last` have left.
    Suspended { last: Serial },
}

/// The first job in the executor's waiting queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct FirstWaiting {
    pub(super) serial: Serial,
    /// When the job arrived.
    pub(super) since: Instant,
    pub(super) is_suspect: bool,
    /// Whether any other job has started or is starting. Set only if this job is a suspect.
    pub(super) is_any_started: bool,
}

impl ExclusiveRuns {
    /// Ends an exclusive run or a suspension once its jobs have left. `oldest` is the oldest job
    /// still in the executor.
    pub(super) fn follow(&mut self, oldest: Option<Serial>) {
        let (Self::Running { by: last, .. } | Self::Suspended { last }) = *self else { return };
        if oldest.is_none_or(|oldest| oldest > last) {
            *self = Self::Inactive;
        }
    }

    /// Returns `true` if the first waiting job may start now. `last` is the last waiting job.
    pub(super) fn admits(
        &mut self,
        now: Instant,
        first: FirstWaiting,
        last: Serial,
        shards: &Shards,
    ) -> bool {
        let until = (now + EXCLUSIVE_RUN_MAX).min(first.since + EXCLUSIVE_RUNS_TOTAL_MAX);
        match *self {
            Self::Inactive | Self::Pending { .. } if first.is_suspect && !first.is_any_started => {
                *self = Self::Running { by: first.serial, until };
                return true;
            }
            Self::Inactive if first.is_suspect => *self = Self::Pending { until },
            _ => {}
        }
        self.leaves_room(now, last, shards)
    }

    /// Returns `true` if the waiting jobs up to `last` may start alongside the current ones. Gives
    /// up an exclusive run that has timed out.
    pub(super) fn leaves_room(&mut self, now: Instant, last: Serial, shards: &Shards) -> bool {
        if matches!(self, Self::Inactive | Self::Suspended { .. }) {
            return true;
        }
        let is_over = self.poll_timeout(shards).is_some_and(|until| now >= until);
        if is_over {
            *self = Self::Suspended { last };
        }
        is_over
    }

    /// Returns `true` if a pending or current exclusive run keeps other jobs from starting.
    pub(super) fn is_active(&self) -> bool {
        matches!(self, Self::Pending { .. } | Self::Running { .. })
    }

    /// Returns when the pending or current exclusive run times out.
    pub(super) fn poll_timeout(&self, shards: &Shards) -> Option<Instant> {
        match *self {
            Self::Running { until, .. } if !shards.is_any_blocked() => Some(until),
            Self::Pending { until } => Some(until),
            _ => None,
        }
    }
}
