//! The inputs and effects of the scheduler, and the trait through which it evaluates definitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::record::ScheduleDefinition;
use super::ticks::{CatchUp, Timetable};
use crate::id::{NodeId, Tenant};
use crate::job::JobSpec;
use crate::membership::hash_ring::HashRing;
use crate::store::{
    LeaseRow, ReadSchedules, Schedules, StoreError, StoreResult, SwapSchedule, Swapped,
};

/// Evaluates schedule definitions, using a time zone database and the application's functions.
pub trait ScheduleEvaluator {
    /// The type that computes the tick times of a schedule definition.
    type Timetable: Timetable;

    /// Returns the ticks of `definition`, or the reason why this node cannot evaluate it.
    ///
    /// # Errors
    /// Fails for a cron expression or time zone that this node does not know.
    fn timetable(&self, definition: &ScheduleDefinition) -> Result<Self::Timetable, String>;

    /// Creates the job for the tick or trigger at `at_ms`, or returns `None` if that fails. The
    /// scheduler replaces the job's id, origin and due time.
    fn job(&self, definition: &ScheduleDefinition, at_ms: u64, now_ms: u64) -> Option<JobSpec>;
}

/// An input of the [`Scheduler`](super::Scheduler).
#[derive(Clone, Debug)]
pub enum Input {
    /// The present members, and their hash ring.
    Members(BTreeSet<NodeId>, Arc<HashRing>),
    /// Replaces the schedules that the node declares in its settings. The scheduler applies them
    /// the next time it reads the store.
    Reload(Vec<ScheduleDefinition>),
    /// Starts a sweep (one pass over the declared schedules and a page of the other due ones), unless one is in progress.
    Sweep,
    /// The response to [`ScheduleCall::Read`].
    Read(StoreResult<Schedules>),
    /// The response to [`ScheduleCall::Leases`].
    Leases(StoreResult<Vec<LeaseRow>>),
    /// The response to [`ScheduleCall::Swap`].
    Swapped(StoreResult<Swapped>),
}

/// A store request. At most one is in flight, and each must get its response.
#[derive(Clone, Debug)]
pub enum ScheduleCall {
    /// Reads schedules.
    Read(ReadSchedules),
    /// Lists the leases.
    Leases,
    /// Writes a schedule.
    Swap(SwapSchedule),
}

/// An effect of the [`Scheduler`](super::Scheduler).
#[derive(Clone, Debug)]
pub enum Effect {
    /// Send a request to the store.
    Store(ScheduleCall),
    /// Log a warning.
    Warn(Warning),
}

/// A warning to log for the operator.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum Warning {
    /// This node cannot decode or evaluate the record under `key`.
    Unusable { key: String, reason: String },
    /// The schedule's catch-up policy has skipped the ticks from `first_ms` to `last_ms`.
    Skipped { tenant: Tenant, name: String, first_ms: u64, last_ms: u64, catch_up: CatchUp },
    /// The clock was set back by hours, so the schedule continues from the current time. Its ticks
    /// had been handled up to `last_ms`.
    Rewound { tenant: Tenant, name: String, last_ms: u64 },
    /// A pass over the schedules has failed. Only the first of consecutive failures is reported.
    Failed(StoreError),
}
