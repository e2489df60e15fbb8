//! [`ScheduleStatus`], the state of a schedule as operators see it.

use meshwork_protocol::id::{HandlerName, JobId, NodeId, Tenant};
use meshwork_protocol::options::EnqueueOptions;
use meshwork_protocol::overview::attention::{
    Attention, Ticks, missed_schedule, unusable_schedule,
};
use meshwork_protocol::schedule::bounds::GRACE;
use meshwork_protocol::schedule::{CatchUp, ScheduleRecord, ScheduleSource, Timetable};
use serde::Serialize;

use super::cron::Schedule;
use super::template;

/// The definition and state of a schedule, as returned by [`Mesh::schedules`](crate::Mesh::schedules).
///
/// Times are in milliseconds since the Unix epoch, by the store's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ScheduleStatus {
    /// The tenant of the schedule's job, or `default` if the schedule is declared in code.
    pub tenant: Tenant,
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
    /// The options of the schedule's jobs. They are empty for a schedule that is declared in code,
    /// because a function creates each of its jobs.
    pub options: EnqueueOptions,
    /// Where the schedule is defined.
    pub source: ScheduleSource,
    /// Whether the schedule comes from code or settings, but no running node declares it. An
    /// undeclared schedule enqueues nothing, and you may remove it.
    pub undeclared: bool,
    /// When the schedule was paused, or `None` if it is not paused.
    pub paused_ms: Option<u64>,
    /// The time of the latest tick or manual trigger that stored a job.
    pub last_run_ms: Option<u64>,
    /// The id of the job that was stored at `last_run_ms`, or `None` if it is no longer in the
    /// store.
    pub last_job: Option<JobId>,
    /// The time of the latest tick, if that tick's job was a duplicate. A duplicate is not stored,
    /// because an unfinished job has the same unique key.
    pub duplicate_ms: Option<u64>,
    /// The next tick. It is `None` if the schedule is paused, has no further ticks, or has an
    /// [`error`](Self::error).
    pub next_run_ms: Option<u64>,
    /// The most recent tick that was skipped. Ticks during a pause do not count.
    pub last_skipped_ms: Option<u64>,
    /// The oldest tick that is more than 30 seconds late and has been neither enqueued nor skipped,
    /// because no node is running the schedule.
    pub overdue_ms: Option<u64>,
    /// The time of a manual trigger whose job no node has enqueued yet.
    pub triggered_ms: Option<u64>,
    /// Why the schedule does not tick as its expression suggests, such as a step of 90 minutes.
    pub warning: Option<String>,
    /// Why this program cannot compute the ticks, such as a time zone that it does not know.
    pub error: Option<String>,
}

impl ScheduleStatus {
    pub(super) fn new(
        record: ScheduleRecord,
        is_live: impl Fn(&NodeId) -> bool,
        now_ms: u64,
    ) -> Self {
        let is_declared = record.is_declared(is_live);
        let ScheduleRecord { definition, cursor_ms, paused_ms, last_run, .. } = record;
        let schedule = Schedule::of(&definition);
        let after = |time| schedule.as_ref().ok().filter(|_| paused_ms.is_none())?.after(time);
        let is_late = |tick: &u64| u128::from(now_ms.saturating_sub(*tick)) > GRACE.as_millis();
        Self {
            undeclared: definition.source != ScheduleSource::Added && !is_declared,
            options: definition.job.as_deref().map_or_default(template::options),
            tenant: definition.tenant,
            name: definition.name,
            handler: definition.handler,
            cron: definition.cron,
            zone: definition.zone,
            catch_up: definition.catch_up,
            source: definition.source,
            paused_ms,
            last_run_ms: last_run.map(|run| run.at_ms),
            last_job: last_run.map(|run| run.job),
            duplicate_ms: record.duplicate.map(|run| run.at_ms),
            next_run_ms: after(cursor_ms.max(now_ms)),
            last_skipped_ms: record.last_skipped_ms,
            overdue_ms: after(cursor_ms).filter(is_late),
            triggered_ms: record.trigger.map(|run| run.at_ms),
            warning: schedule.as_ref().ok().and_then(Schedule::flaw),
            error: schedule.as_ref().err().map(ToString::to_string),
        }
    }

    /// Returns the status of a schedule whose record is unreadable, so that only its key is known.
    pub(super) fn unreadable(tenant: Tenant, name: String, handler: HandlerName) -> Self {
        Self {
            tenant,
            name,
            handler,
            options: EnqueueOptions::default(),
            cron: String::new(),
            zone: String::new(),
            catch_up: CatchUp::Skip,
            source: ScheduleSource::Added,
            undeclared: false,
            paused_ms: None,
            last_run_ms: None,
            last_job: None,
            duplicate_ms: None,
            next_run_ms: None,
            last_skipped_ms: None,
            overdue_ms: None,
            triggered_ms: None,
            warning: None,
            error: Some("its record is unreadable".into()),
        }
    }

    /// Reports the schedule if it cannot tick or has missed its latest tick. A paused schedule is
    /// never reported.
    pub(super) fn attention(self, now_ms: u64) -> Option<Attention> {
        let Self { tenant, name, handler, undeclared, overdue_ms, last_skipped_ms, .. } = self;
        let last_run_ms = self.last_run_ms.max(self.duplicate_ms);
        let ticks =
            Ticks { tenant, name, handler, undeclared, overdue_ms, last_skipped_ms, last_run_ms };
        match self.error {
            _ if self.paused_ms.is_some() => None,
            Some(error) => Some(unusable_schedule(&ticks, &error)),
            None if self.next_run_ms.or(overdue_ms).is_none() => {
                Some(unusable_schedule(&ticks, "its last tick has passed"))
            }
            None => missed_schedule(&ticks, now_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deduplicated_tick_still_clears_the_skipped_tick_alert() {
        let status = |duplicate_ms| ScheduleStatus {
            error: None,
            last_skipped_ms: Some(1_000),
            next_run_ms: Some(9_000),
            duplicate_ms,
            ..ScheduleStatus::unreadable(Tenant::default_tenant(), "s".into(), "h".parse().unwrap())
        };
        assert!(status(Some(500)).attention(3_000).is_some());
        assert!(status(Some(2_000)).attention(3_000).is_none());
    }
}
