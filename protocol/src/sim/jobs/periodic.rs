//! Simulated schedules, which tick at a fixed period instead of by a cron expression.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::attempt_script::{AttemptAction, AttemptScript};
use crate::id::{HandlerName, JobId, Tenant};
use crate::job::{Due, JobSpec, Terms, schedule_origin};
use crate::schedule::messages::ScheduleEvaluator;
use crate::schedule::{CatchUp, ScheduleDefinition, ScheduleSource, Timetable};

/// The timetable and the job of a simulated schedule.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Periodic {
    /// The ticks are the multiples of this period.
    pub every_ms: u64,
    /// How long each job runs.
    pub takes_ms: u64,
    /// Whether the jobs share a unique key.
    pub is_unique: bool,
}

impl Periodic {
    /// Returns the definition of a schedule for the handler that every node has.
    pub fn define(
        self,
        name: &str,
        catch_up: CatchUp,
        source: ScheduleSource,
    ) -> ScheduleDefinition {
        ScheduleDefinition {
            tenant: Tenant::default_tenant(),
            name: name.into(),
            handler: HandlerName::new("common").expect("a valid name"),
            cron: self.every_ms.to_string(),
            zone: "UTC".into(),
            catch_up,
            source,
            job: serde_json::to_string(&self).ok(),
        }
    }

    pub(in crate::sim) fn of(definition: &ScheduleDefinition) -> Option<Self> {
        serde_json::from_str(definition.job.as_ref()?).ok()
    }
}

impl Timetable for Periodic {
    fn after(&self, unix_ms: u64) -> Option<u64> {
        Some((unix_ms / self.every_ms + 1) * self.every_ms)
    }
}

/// Evaluates the schedule definitions of a simulated node.
#[derive(Debug)]
pub struct Scripts;

impl ScheduleEvaluator for Scripts {
    type Timetable = Periodic;

    fn timetable(&self, definition: &ScheduleDefinition) -> Result<Periodic, String> {
        Periodic::of(definition).ok_or_else(|| "not a simulated schedule".into())
    }

    fn job(&self, definition: &ScheduleDefinition, _: u64, now_ms: u64) -> Option<JobSpec> {
        let Periodic { takes_ms, is_unique, .. } = Periodic::of(definition)?;
        let play = AttemptScript {
            attempts: vec![(Duration::from_millis(takes_ms), AttemptAction::Succeed)],
        };
        let unique = is_unique.then(|| definition.name.as_str().into());
        Some(JobSpec {
            id: JobId::from_bytes([0; 16]),
            handler: definition.handler.clone(),
            arguments: play.arguments(),
            key: None,
            tenant: definition.tenant.clone(),
            priority: 0,
            due: Due::AtOnce,
            max_attempts: 3,
            pinned: false,
            origin: schedule_origin(),
            enqueued_ms: now_ms,
            overrides: Default::default(),
            terms: Terms { unique, ..Terms::default() },
        })
    }
}
