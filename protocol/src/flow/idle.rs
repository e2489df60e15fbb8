//! Decides whether an idle flow stays in memory, and how a suspended or stopped attempt ends.

use std::time::Duration;

use super::bounds::{RESIDENCY, RESIDENCY_PER_STEP};
use super::branches::{Branches, OutsideAwaits};
use super::journal::{Fault, FlowStop};
use crate::job::AttemptEnd;
use crate::job::Postponement;
use crate::time::Instant;

/// The reason for the suspensions of [`FlowStop::Replay`].
pub const REPLAYING: &str = "replaying after a step";

/// The circumstances of a flow whose steps all sleep or wait.
#[derive(Clone, Copy, Debug)]
pub struct Idle {
    /// Whether the handler awaits futures outside its steps.
    pub outside_awaits: OutsideAwaits,
    /// Whether the job is cancelled, or its node is shutting down.
    pub is_stopping: bool,
    /// Whether the flow gets hints when a signal or a child's outcome arrives.
    pub has_hints: bool,
    /// The number of steps that a replay would repeat.
    pub steps: u32,
}

/// The plan for keeping an idle flow in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResidencyPlan {
    /// How long the flow waits for an event.
    pub timeout: Duration,
    /// Set if the flow should release its slot while idle. The value is how long the flow later
    /// waits for a new slot.
    pub slot_timeout: Option<Duration>,
    /// Whether the flow stays in memory even if it cannot release its slot.
    pub may_keep_slot: bool,
    /// Whether the flow regularly [polls](Branches::time_until_wake) its waits while idle.
    pub polls: bool,
}

impl Branches {
    /// Returns the plan for keeping an idle flow in memory, or `None` if it is suspended at once.
    pub fn stay(&self, now: Instant, idle: Idle) -> Option<ResidencyPlan> {
        let sleep = self.next_sleep(now).filter(|left| *left < RESIDENCY_PER_STEP * idle.steps);
        let timeout = self.idle_timeout(now, idle.outside_awaits);
        let timeout = sleep.map_or(timeout, |left| timeout.max(left + RESIDENCY));
        (!idle.is_stopping && !timeout.is_zero()).then_some(ResidencyPlan {
            timeout,
            slot_timeout: match idle.outside_awaits {
                OutsideAwaits::Absent => (idle.has_hints || sleep.is_some()).then_some(RESIDENCY),
                // A combinator might hide a branch that would lose its progress in a suspension, so
                // wait for a slot indefinitely.
                OutsideAwaits::Hidden => Some(Duration::MAX),
                OutsideAwaits::Present => None,
            },
            may_keep_slot: idle.outside_awaits != OutsideAwaits::Absent,
            polls: idle.outside_awaits == OutsideAwaits::Present,
        })
    }

    /// Returns the attempt outcome that suspends the flow, and whether the suspension drops a branch
    /// that awaits something outside a step.
    ///
    /// Delays count from `store_now`, which differs from the journal's clock if a test has stopped
    /// the store's clock.
    pub fn suspend(&self, store_now: Instant, idle: Idle) -> (AttemptEnd, bool) {
        // A flow does all its work in steps, so a join that hides its branches should lose nothing.
        let drops_branch = idle.outside_awaits == OutsideAwaits::Present;
        if !self.is_idle() || (idle.is_stopping && drops_branch) {
            // A branch could still make progress, so make the flow due again at once.
            return (at_once("waiting for a slot"), false);
        }
        let idle = (Postponement::Replay, String::new(), Duration::ZERO);
        let (kind, mut reason, delay) = self.suspension(store_now).unwrap_or(idle);
        if drops_branch {
            reason += "; a branch that awaited something outside a step was dropped";
        }
        let end = match self.failed_try() {
            Some(error) => {
                AttemptEnd::NotStarted { error, delay, kind: Some(Postponement::StepBackoff) }
            }
            None => AttemptEnd::Snoozed { reason, delay, kind: Some(kind) },
        };
        (end, drops_branch)
    }
}

impl FlowStop {
    /// Returns the outcome of an attempt that stops for this reason.
    pub fn end(&self) -> AttemptEnd {
        match self {
            Self::Draining | Self::Postponed => at_once("its node is shutting down"),
            Self::Replay => at_once(REPLAYING),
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
    AttemptEnd::Snoozed { reason: reason.into(), delay: Duration::ZERO, kind: None }
}
