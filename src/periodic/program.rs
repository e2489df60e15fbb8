//! Evaluates the definitions of schedules for the scheduler, and logs those that are faulty.

use std::collections::BTreeMap;

use jiff::Timestamp;
use meshwork_actors::runtime::guard::guarded;
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::job::{JobSpec, schedule_origin};
use meshwork_protocol::schedule::messages::ScheduleEvaluator;
use meshwork_protocol::schedule::{ScheduleDefinition, ScheduleSource};

use super::cron::Schedule;
use super::declaration::MakeJob;
use super::template;

pub(super) struct NodeProgram {
    /// The functions that create the jobs of schedules declared in code, by the schedule's row key.
    pub(super) functions: BTreeMap<String, MakeJob>,
    pub(super) registered: HandlerSet,
}

impl ScheduleEvaluator for NodeProgram {
    type Timetable = Schedule;

    fn timetable(&self, definition: &ScheduleDefinition) -> Result<Schedule, String> {
        let schedule = Schedule::of(definition).map_err(|error| error.to_string())?;
        // An added schedule is evaluated at each tick, and its status shows the flaw.
        if let Some(reason) = schedule.flaw().filter(|_| definition.source != ScheduleSource::Added)
        {
            tracing::warn!(
                tenant = %definition.tenant,
                name = definition.name,
                cron = definition.cron,
                reason,
                runbook = "docs/runbook/jobs.md#schedule-step",
                "a schedule does not tick as its cron expression suggests",
            );
        }
        Ok(schedule)
    }

    fn job(&self, definition: &ScheduleDefinition, at_ms: u64, now_ms: u64) -> Option<JobSpec> {
        let (name, tick, origin) = (&definition.name, shown(at_ms), schedule_origin());
        let made = match &definition.job {
            // The store supplies the handler's defaults, because this node may not have the handler.
            Some(json) => {
                Ok(template::decode(json).map(|it| it.into_detached_job(&origin, now_ms)))
            }
            None => {
                let make = self.functions.get(&definition.key())?;
                guarded(|| {
                    let request = make(at_ms).map_err(|error| error.to_string())?;
                    Ok(self.registered.apply_defaults(request.into_detached_job(&origin, now_ms)))
                })
            }
        };
        match made {
            Ok(Ok(spec)) => return Some(spec),
            Ok(Err(error)) => tracing::error!(
                tenant = %definition.tenant,
                name,
                %tick,
                %error,
                runbook = "docs/runbook/jobs.md#periodic-job-missed",
                "failed to enqueue a periodic job; this node skips the scheduled run",
            ),
            Err(panic) => tracing::error!(
                tenant = %definition.tenant,
                name,
                %tick,
                panic,
                runbook = "docs/runbook/jobs.md#panic",
                "the function that creates a periodic job panicked; this node skips the scheduled run",
            ),
        }
        None
    }
}

pub(super) fn shown(unix_ms: u64) -> Timestamp {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX)
}
