//! Runs jobs in isolation if they are suspected of having crashed a node.
//!
//! A crash does not reveal which started job caused it, so all of them become suspects. A suspect
//! is next started when no other job is started, and no other job starts while it runs. The store
//! decides from its rows whether a job ran alone, so the start commits must wait, not just the
//! handlers.
//!
//! Most crashes are not caused by a job (a kill, a power failure) and leave one suspect per slot.
//! Short suspects run alone one after another and are cleared. But no job can run alone while a
//! long job is running, and if each suspect waited for it separately, the node would fill only one
//! slot per [`SOLITUDE_MAX`]. So once one job's wait times out, all waiting jobs start together,
//! and isolation is suspended until they and the jobs already running have finished. A crash during
//! that time is charged to none of them, because none ran alone. Their attempt limits still apply.
//!
//! Invariant: a suspect delays other jobs by at most [`SOLITUDE_MAX`] before it starts, and by at
//! most the same again afterwards. No job waits longer than [`SOLITUDE_TOTAL_MAX`] for all suspects
//! ahead of it. The exception is a suspect that blocks its thread, because it may still bring the
//! node down.

use super::report::Serial;
use super::shards::Shards;
use crate::limits::{SOLITUDE_MAX, SOLITUDE_TOTAL_MAX};
use crate::time::Instant;

/// Whether anybody is to be alone.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Solitude {
    #[default]
    Nobodys,
    /// The first in line is a suspect, and waits for those that were started before it.
    Awaited { until: Instant },
    /// This suspect was started alone.
    Kept { by: Serial, until: Instant },
    /// Somebody has waited unsuccessfully: nobody waits again before all up to this one have left.
    GivenUp { last: Serial },
}

/// The first in line.
#[derive(Clone, Copy, Debug)]
pub(super) struct First {
    pub(super) serial: Serial,
    /// When it came.
    pub(super) since: Instant,
    pub(super) is_suspect: bool,
    /// For a suspect, whether any other job is started, in whatever stage.
    pub(super) is_any_here: bool,
}

impl Solitude {
    /// Jobs have left; of those that are still here, in line or not, `oldest` came first.
    pub(super) fn follow(&mut self, oldest: Option<Serial>) {
        let (Self::Kept { by: last, .. } | Self::GivenUp { last }) = *self else { return };
        if oldest.is_none_or(|oldest| oldest > last) {
            *self = Self::Nobodys;
        }
    }

    /// Whether the first in line may be started now. `last` is the last in line.
    pub(super) fn admits(
        &mut self,
        now: Instant,
        first: First,
        last: Serial,
        shards: &Shards,
    ) -> bool {
        let until = (now + SOLITUDE_MAX).min(first.since + SOLITUDE_TOTAL_MAX);
        match *self {
            Self::Nobodys | Self::Awaited { .. } if first.is_suspect && !first.is_any_here => {
                *self = Self::Kept { by: first.serial, until };
                return true;
            }
            Self::Nobodys if first.is_suspect => *self = Self::Awaited { until },
            _ => {}
        }
        self.leaves_room(now, last, shards)
    }

    /// Whether others may begin beside what is here. `last` is the last of them.
    pub(super) fn leaves_room(&mut self, now: Instant, last: Serial, shards: &Shards) -> bool {
        if matches!(self, Self::Nobodys | Self::GivenUp { .. }) {
            return true;
        }
        let is_over = self.poll_timeout(shards).is_some_and(|until| now >= until);
        if is_over {
            *self = Self::GivenUp { last };
        }
        is_over
    }

    /// Returns `true` if other jobs cannot start.
    pub(super) fn is_active(&self) -> bool {
        matches!(self, Self::Awaited { .. } | Self::Kept { .. })
    }

    /// When the first in line, which was not admitted, is to be looked at again, whatever happens until then.
    pub(super) fn poll_timeout(&self, shards: &Shards) -> Option<Instant> {
        match *self {
            Self::Kept { until, .. } if !shards.is_any_blocked() => Some(until),
            Self::Awaited { until } => Some(until),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
