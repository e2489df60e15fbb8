//! [`ScheduleStatus`], the state of a schedule as operators see it.

use meshwork_protocol::id::{HandlerName, JobId, NodeId};
use meshwork_protocol::schedule::limits::GRACE;
use meshwork_protocol::schedule::{CatchUp, Record, ScheduleSource, Timetable};
use serde::Serialize;

use super::cron::Schedule;

/// The definition and state of a schedule, as returned by [`Mesh::schedules`](crate::Mesh::schedules).
///
/// Times are in milliseconds since the Unix epoch, by the store's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ScheduleStatus {
    /// The name of the schedule.
    pub name: String,
    /// The handler of its jobs.
    pub handler: HandlerName,
    /// The cron expression.
    pub cron: String,
    /// The IANA name of the time zone.
    pub zone: String,
    /// The policy for missed ticks.
    pub catch_up: CatchUp,
    /// Where the schedule is defined.
    pub source: ScheduleSource,
    /// Whether the schedule comes from code or settings, but no running node declares it. It then
    /// enqueues nothing, and can be removed.
    pub undeclared: bool,
    /// When the schedule was paused, or `None` if it is not paused.
    pub paused_ms: Option<u64>,
    /// The time of the tick or manual trigger that was enqueued last.
    pub last_run_ms: Option<u64>,
    /// The id of that run's job. The job may have been pruned since, and was never stored if an
    /// unfinished job had its unique key.
    pub last_job: Option<JobId>,
    /// The next tick. It is `None` if the schedule is paused or has no further ticks, or if this
    /// machine does not know its time zone.
    pub next_run_ms: Option<u64>,
    /// The most recent tick that was skipped. Ticks during a pause do not count.
    pub last_skipped_ms: Option<u64>,
    /// The oldest tick that is more than 30 seconds late and has been neither enqueued nor skipped,
    /// because no node is running the schedule.
    pub overdue_ms: Option<u64>,
    /// The time of a manual trigger whose job no node has enqueued yet.
    pub triggered_ms: Option<u64>,
}

impl ScheduleStatus {
    pub(super) fn new(record: Record, is_live: impl Fn(&NodeId) -> bool, now_ms: u64) -> Self {
        let is_declared = record.is_declared(is_live);
        let Record { definition, cursor_ms, paused_ms, last_run, .. } = record;
        let ticks = Schedule::of(&definition).ok().filter(|_| paused_ms.is_none());
        let after = |time| ticks.as_ref()?.after(time);
        let is_late = |tick: &u64| u128::from(now_ms.saturating_sub(*tick)) > GRACE.as_millis();
        Self {
            undeclared: definition.source != ScheduleSource::Added && !is_declared,
            name: definition.name,
            handler: definition.handler,
            cron: definition.cron,
            zone: definition.zone,
            catch_up: definition.catch_up,
            source: definition.source,
            paused_ms,
            last_run_ms: last_run.map(|run| run.at_ms),
            last_job: last_run.map(|run| run.job),
            next_run_ms: after(cursor_ms.max(now_ms)),
            last_skipped_ms: record.last_skipped_ms,
            overdue_ms: after(cursor_ms).filter(is_late),
            triggered_ms: record.trigger.map(|run| run.at_ms),
        }
    }
}
