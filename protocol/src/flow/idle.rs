//! Decides whether an idle flow stays in memory, and how a suspended or stopped attempt ends.

use std::time::Duration;

use super::branches::{Branches, Sight};
use super::journal::{Fault, Stop};
use crate::job::AttemptEnd;
use crate::store::limits::RESIDENCY;
use crate::time::Instant;

/// The circumstances of a flow whose steps all sleep or wait.
#[derive(Clone, Copy, Debug)]
pub struct Idle {
    /// Whether the handler awaits futures outside its steps.
    pub sight: Sight,
    /// The timeout of the attempt.
    pub limit: Option<Duration>,
    /// Whether the job is cancelled, or its node is shutting down.
    pub is_stopping: bool,
    /// Whether the flow gets hints when a signal or a child's outcome arrives.
    pub has_hints: bool,
}

/// The plan for keeping an idle flow in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stay {
    /// How long the flow waits for an event.
    pub patience: Duration,
    /// Set if the flow should release its slot while idle. The value is how long it later waits for
    /// a new slot.
    pub slot_patience: Option<Duration>,
    /// Whether the flow stays even if it has to keep its slot.
    pub may_keep_slot: bool,
    /// Whether the flow regularly [polls](Branches::rest) its waits while idle.
    pub polls: bool,
}

impl Branches {
    /// Returns the plan for keeping an idle flow in memory, or `None` if it is suspended at once.
    pub fn stay(&self, now: Instant, idle: Idle) -> Option<Stay> {
        let patience = self.patience(now, idle.sight, idle.limit);
        (!idle.is_stopping && !patience.is_zero()).then_some(Stay {
            patience,
            slot_patience: match idle.sight {
                Sight::Clear => idle.has_hints.then_some(RESIDENCY),
                // A suspension would lose a hidden branch's progress, so wait for a slot
                // indefinitely.
                Sight::Hidden => Some(Duration::MAX),
                Sight::Foreign => None,
            },
            may_keep_slot: idle.sight != Sight::Clear,
            polls: idle.sight == Sight::Foreign,
        })
    }

    /// Returns the attempt outcome that suspends the flow, and whether the suspension drops futures
    /// outside steps.
    ///
    /// Delays count from `store_now`, which differs from `now` if a test has stopped the store's clock.
    pub fn suspend(&self, now: Instant, store_now: Instant, idle: Idle) -> (AttemptEnd, Sight) {
        let is_cut_short = idle.is_stopping || self.is_out_of_time(now, idle.limit);
        if !self.is_idle() || (is_cut_short && idle.sight != Sight::Clear) {
            // A branch could make progress, but not in this attempt.
            return (at_once("waiting for a slot"), Sight::Clear);
        }
        let (reason, delay) = self.suspension(store_now).unwrap_or_default();
        let remark = match idle.sight {
            Sight::Clear => "",
            Sight::Hidden => "; anything that its join awaited outside a step was dropped",
            Sight::Foreign => "; a branch that awaited something outside a step was dropped",
        };
        (AttemptEnd::Snoozed { reason: reason + remark, delay }, idle.sight)
    }

    /// Converts a timeout after `limit` into a suspension, if any branch sleeps or all branches
    /// wait.
    pub fn on_timeout(&self, store_now: Instant, limit: Duration) -> Option<AttemptEnd> {
        if self.expecting().any(|(_, it)| !it.expected.is_late) {
            return Some(at_once("catching up with missed events"));
        }
        let (reason, delay) = self.suspension(store_now).filter(|_| self.outlasts_timeout())?;
        // A branch is unfinished, and must not have to wait for the end of a long sleep.
        Some(AttemptEnd::Snoozed { reason, delay: delay.min(limit) })
    }
}

impl Stop {
    /// Returns the outcome of an attempt that stops for this reason.
    pub fn end(&self) -> AttemptEnd {
        match self {
            Self::Draining | Self::Postponed => at_once("its node is shutting down"),
            Self::Continue(_) => AttemptEnd::Continued,
            Self::Deadline => AttemptEnd::Permanent("the deadline of the flow has passed".into()),
            Self::Fault(Fault::Store, error) => {
                AttemptEnd::Retry { error: error.clone(), after: None }
            }
            Self::Fault(_, error) => AttemptEnd::Permanent(error.clone()),
            Self::Cancelled => AttemptEnd::Cancelled,
        }
    }
}

fn at_once(reason: &str) -> AttemptEnd {
    AttemptEnd::Snoozed { reason: reason.into(), delay: Duration::ZERO }
}
