//! The stored state of a schedule, and the rules for changing it.
//!
//! A schedule is either *declared* by nodes, in code or in their settings, or added at run time. A
//! declared schedule takes its definition from the declaration, and is run only by nodes that
//! declare that same definition. Operators decide whether a schedule is paused. Redefining a paused
//! schedule does not resume it.

use serde::{Deserialize, Serialize};

use super::bounds::GRACE;
use super::key;
use super::pace::ms;
use super::ticks::{CatchUp, TickPlan, Timetable, job_id};
use crate::id::{Generation, HandlerName, JobId, NodeId, Owner, Tenant};
use crate::job::{Due, JobSpec, schedule_origin};
use crate::store::{Insert, NewJob, ScheduleIndex, ScheduleRow, SwapSchedule};

/// Where a schedule is defined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ScheduleSource {
    /// Nodes declare the schedule with `MeshBuilder::periodic`.
    Code,
    /// Nodes declare the schedule in their settings file.
    Settings,
    /// The schedule was added at run time, and exists only in the store.
    Added,
}

/// The definition of a schedule: its job and its timing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleDefinition {
    /// The tenant of the stored job, or the default tenant if a function creates the job. It is stored
    /// in the row's key.
    #[serde(skip, default = "Tenant::default_tenant")]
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
    /// Where the schedule is defined.
    pub source: ScheduleSource,
    /// The job as JSON, unless a function in the program creates it.
    pub job: Option<String>,
}

impl ScheduleDefinition {
    /// Returns the [key](mod@key) of the schedule's row.
    pub fn key(&self) -> String {
        key::join(&self.tenant, &self.name, &self.handler)
    }
}

/// A tick or a manual trigger, with its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleRun {
    /// The time of the tick or the trigger.
    pub at_ms: u64,
    /// The id of the job. Its timestamp is `at_ms`, from which [`JobSpec::tick_ms`] is derived.
    pub job: JobId,
}

impl ScheduleRun {
    /// Turns `spec` into the job of this run.
    pub fn new_job(self, mut spec: JobSpec, affinity: NodeId) -> NewJob {
        (spec.id, spec.origin) = (self.job, schedule_origin());
        // Leave the due time of a debounced job unchanged, because its quiet period determines that
        // time.
        if spec.terms.debounce.is_none() {
            spec.due = Due::At { unix_ms: self.at_ms };
        }
        NewJob { spec: spec.into(), affinity, claim: false, start: false }
    }
}

/// The result of enqueueing the job of a tick or manual trigger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TickOutcome {
    /// The run's job was stored.
    Enqueued,
    /// No job was stored, because an unfinished job has the same unique key. Contains the id of
    /// that job.
    Duplicate(JobId),
    /// The run's job could not be created.
    Invalid,
}

/// Builds a compare-and-swap request that replaces the row `stored` with `record`, and inserts `jobs`.
/// If `record` is `None`, the request removes the row. `timetable` is `None` if this process cannot
/// evaluate the record.
pub fn edit(
    key: String,
    stored: Option<&ScheduleRow>,
    version: i64,
    record: Option<&ScheduleRecord>,
    timetable: Option<&dyn Timetable>,
    jobs: Vec<NewJob>,
) -> SwapSchedule {
    let index = record.map_or_default(|record| record.index(timetable));
    let is_edit = index.is_declared || stored.is_some_and(|row| row.index.is_declared);
    let record = record.map(|it| serde_json::to_string(it).expect("a record has only JSON types"));
    // This owner has no lease, so the store announces the jobs to all nodes.
    let owner = Owner { node: schedule_origin(), generation: Generation::default() };
    let insert = (!jobs.is_empty()).then_some(Insert { owner, jobs });
    let expected = stored.map(|row| row.version);
    SwapSchedule { key, expected, version, record, index, is_edit, insert }
}

/// Builds a compare-and-swap request that removes `row`.
pub fn removal(row: &ScheduleRow, version: i64) -> SwapSchedule {
    edit(row.key.clone(), Some(row), version, None, None, Vec::new())
}

/// A schedule as the store keeps it, in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleRecord {
    /// The schedule's job and timing.
    pub definition: ScheduleDefinition,
    /// One of the nodes that declare the definition. If it stops, another of them takes over.
    pub declarer: Option<NodeId>,
    /// All ticks up to this time have been enqueued or skipped.
    pub cursor_ms: u64,
    /// When the schedule was paused, if it is paused.
    pub paused_ms: Option<u64>,
    /// A manual trigger whose job has not been enqueued yet.
    pub trigger: Option<ScheduleRun>,
    /// The run that was enqueued last.
    pub last_run: Option<ScheduleRun>,
    /// The most recent tick that was skipped.
    pub last_skipped_ms: Option<u64>,
    /// Set if the latest run enqueued nothing because its unique key was taken. Holds the time of
    /// that run and the existing job with the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate: Option<ScheduleRun>,
    /// The latest manual triggers that came with a request id, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<(String, ScheduleRun)>,
    /// The job ids of the ticks after this time depend on the tenant. Earlier ticks keep the ids that
    /// release 0.1 gave them. `None` if the record has not advanced since that release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_ids_ms: Option<u64>,
}

impl ScheduleRecord {
    /// Decodes a row. Returns `None` if a later release or a manual edit has made it unreadable.
    pub fn decode(row: &ScheduleRow) -> Option<Self> {
        let mut record: Self = serde_json::from_str(&row.record).ok()?;
        record.definition.tenant = key::split(&row.key).0.parse().ok()?;
        Some(record)
    }

    /// Returns the columns by which the store finds this record.
    fn index(&self, timetable: Option<&dyn Timetable>) -> ScheduleIndex {
        let is_declared = self.definition.source != ScheduleSource::Added;
        let is_running = self.paused_ms.is_none();
        // Without a timetable, make the schedule due, so that a node that can evaluate it rewrites it.
        let next_ms = timetable.map_or(Some(self.cursor_ms), |it| it.after(self.cursor_ms));
        let last_run_ms = self.last_run.iter().chain(&self.duplicate).map(|run| run.at_ms).max();
        let skipped_ms = self.last_skipped_ms.filter(|skipped| Some(*skipped) > last_run_ms);
        let overdue_ms = next_ms.filter(|_| timetable.is_some()).map(|next| next + ms(GRACE));
        let next_ms = next_ms.filter(|_| is_running);
        ScheduleIndex {
            name: key::escape(&self.definition.name),
            is_declared,
            due_ms: self.trigger.map(|_| 0).or(next_ms).filter(|_| !is_declared),
            cursor_ms: next_ms.filter(|_| !is_declared).map(|_| self.cursor_ms),
            alert_ms: is_running.then(|| skipped_ms.or(overdue_ms).unwrap_or(self.cursor_ms)),
        }
    }

    /// Returns the id of the job of the tick at `tick_ms`.
    pub fn tick_job(&self, tick_ms: u64) -> JobId {
        let ScheduleDefinition { tenant, name, handler, .. } = &self.definition;
        if *tenant == Tenant::default_tenant()
            || tick_ms <= self.tenant_ids_ms.unwrap_or(self.cursor_ms)
        {
            job_id(handler.as_str(), name, tick_ms)
        } else {
            // No handler's name contains a line break, so this differs from every id above.
            job_id(&format!("{handler}\n{tenant}"), name, tick_ms)
        }
    }

    /// Creates a schedule, or redefines `stored`. Past ticks of a new timetable are never enqueued.
    pub fn define(stored: Option<&Self>, definition: &ScheduleDefinition, now_ms: u64) -> Self {
        let definition = definition.clone();
        let Some(stored) = stored else {
            return Self {
                definition,
                declarer: None,
                cursor_ms: now_ms,
                paused_ms: None,
                trigger: None,
                last_run: None,
                last_skipped_ms: None,
                duplicate: None,
                requests: Vec::new(),
                tenant_ids_ms: Some(0),
            };
        };
        let old = &stored.definition;
        let has_same_ticks = old.cron == definition.cron && old.zone == definition.zone;
        let cursor_ms =
            if has_same_ticks { stored.cursor_ms } else { stored.cursor_ms.max(now_ms) };
        Self { definition, declarer: None, cursor_ms, ..stored.clone() }
    }

    /// Returns the record that the node `me` has to write to declare `definition`, or `None` if no
    /// write is needed.
    ///
    /// `is_new` means that the node has not applied the declaration since the node started or
    /// reloaded its settings. A new declaration replaces a conflicting one. Nodes with the old
    /// declaration then leave the schedule alone while the new declarer is live.
    pub fn declare(
        stored: Option<&Self>,
        definition: &ScheduleDefinition,
        me: &NodeId,
        is_new: bool,
        is_live: impl Fn(&NodeId) -> bool,
        now_ms: u64,
    ) -> Option<Self> {
        let stays = stored.is_some_and(|stored| {
            let may_replace = is_new || stored.declarer.as_ref() == Some(me);
            stored.is_declared(is_live) && (stored.definition == *definition || !may_replace)
        });
        let declarer = Some(me.clone());
        (!stays).then(|| Self { declarer, ..Self::define(stored, definition, now_ms) })
    }

    /// Returns `true` if a live node declares the schedule. A declared schedule can be replaced or
    /// removed only by changing the declaration.
    pub fn is_declared(&self, is_live: impl Fn(&NodeId) -> bool) -> bool {
        self.declarer.as_ref().is_some_and(is_live)
    }

    /// Returns `true` if a node that has the declaration `own` runs this schedule.
    pub fn is_run_with(&self, own: Option<&ScheduleDefinition>) -> bool {
        self.definition.source == ScheduleSource::Added || own == Some(&self.definition)
    }

    /// Pauses or resumes the schedule. Ticks during a pause are neither caught up nor reported as
    /// skipped.
    pub fn set_paused(&mut self, is_paused: bool, now_ms: u64) {
        if is_paused {
            self.paused_ms.get_or_insert(now_ms);
        } else if self.paused_ms.take().is_some() {
            self.cursor_ms = self.cursor_ms.max(now_ms);
        }
    }

    /// Returns the run that an earlier trigger with this request id has begun.
    pub fn requested(&self, request_id: &str) -> Option<ScheduleRun> {
        self.requests.iter().find(|(id, _)| id == request_id).map(|(_, run)| *run)
    }

    /// Records a manual trigger, and returns its run. That is `run`, unless a trigger is pending.
    pub fn request(&mut self, run: ScheduleRun, request_id: Option<&str>) -> ScheduleRun {
        let run = *self.trigger.get_or_insert(run);
        self.requests.extend(request_id.map(|id| (id.into(), run)));
        self.requests.drain(..self.requests.len().saturating_sub(super::bounds::REQUESTS_MAX));
        run
    }

    /// Records the ticks that `plan` skips, and returns the runs to enqueue: first the plan's
    /// ticks, then any manual trigger. The caller must [settle](Self::settle) the runs in this
    /// order, and must settle at least the first run.
    pub fn apply(&mut self, plan: Option<&TickPlan>) -> Vec<ScheduleRun> {
        self.tenant_ids_ms.get_or_insert(self.cursor_ms);
        let run = |&at_ms| ScheduleRun { at_ms, job: self.tick_job(at_ms) };
        let ticks = plan.iter().flat_map(|plan| &plan.ticks);
        let runs = ticks.map(run).chain(self.trigger).collect();
        if let Some(plan) = plan {
            if plan.ticks.is_empty() {
                self.cursor_ms = plan.cursor_ms;
            }
            self.last_skipped_ms = plan.skipped.map(|(_, last)| last).or(self.last_skipped_ms);
        }
        runs
    }

    /// Records the outcome of a trigger or tick. For a tick, also advances the cursor.
    pub fn settle(&mut self, run: ScheduleRun, outcome: TickOutcome) {
        if self.trigger.take_if(|trigger| *trigger == run).is_none() {
            self.cursor_ms = run.at_ms;
        }
        match outcome {
            TickOutcome::Enqueued => (self.last_run, self.duplicate) = (Some(run), None),
            TickOutcome::Duplicate(job) => self.duplicate = Some(ScheduleRun { job, ..run }),
            TickOutcome::Invalid => self.last_skipped_ms = Some(run.at_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(cron: &str, source: ScheduleSource) -> ScheduleDefinition {
        ScheduleDefinition {
            tenant: Tenant::default_tenant(),
            name: "nightly".into(),
            handler: HandlerName::new("report").unwrap(),
            cron: cron.into(),
            zone: "UTC".into(),
            catch_up: CatchUp::Skip,
            source,
            job: None,
        }
    }

    #[test]
    fn newest_schedule_declaration_wins_while_the_declaring_node_is_alive() {
        let [a, b] = ["a", "b"].map(|name| NodeId::new(name).unwrap());
        let [old, new] = ["old", "new"].map(|cron| definition(cron, ScheduleSource::Code));
        let mut first = ScheduleRecord::declare(None, &old, &a, true, |_| true, 10).unwrap();
        first.set_paused(true, 15);
        assert_eq!(ScheduleRecord::declare(Some(&first), &old, &b, true, |_| true, 20), None);

        let second = ScheduleRecord::declare(Some(&first), &new, &b, true, |_| true, 20).unwrap();
        assert_eq!((second.cursor_ms, second.paused_ms), (20, Some(15)));
        assert!(second.is_run_with(Some(&new)));
        assert!(!second.is_run_with(Some(&old)) && !second.is_run_with(None));
        assert_eq!(ScheduleRecord::declare(Some(&second), &old, &a, false, |_| true, 30), None);

        let rolled_back =
            ScheduleRecord::declare(Some(&second), &old, &a, false, |it| *it == a, 30);
        assert_eq!(rolled_back, Some(ScheduleRecord { cursor_ms: 30, ..first }));
    }

    #[test]
    fn declaration_replaces_a_schedule_added_at_run_time_without_losing_missed_ticks() {
        let a = NodeId::new("a").unwrap();
        let added = ScheduleRecord::define(None, &definition("same", ScheduleSource::Added), 10);
        assert!(added.is_run_with(None) && !added.is_declared(|_| true));
        let declared = definition("same", ScheduleSource::Settings);
        let record = ScheduleRecord::declare(Some(&added), &declared, &a, false, |_| true, 20);
        assert_eq!(
            record,
            Some(ScheduleRecord { definition: declared, declarer: Some(a), ..added })
        );
    }

    #[test]
    fn tick_is_recorded_as_the_last_run_only_if_its_job_was_stored() {
        let mut record = ScheduleRecord::define(None, &definition("", ScheduleSource::Added), 10);
        let trigger = ScheduleRun { at_ms: 15, job: JobId::new() };
        record.trigger = Some(trigger);
        let runs =
            record.apply(Some(&TickPlan { skipped: None, ticks: vec![20, 30], cursor_ms: 30 }));
        record.settle(runs[0], TickOutcome::Enqueued);
        assert_eq!((record.cursor_ms, record.trigger), (20, Some(trigger)));
        record.settle(runs[1], TickOutcome::Invalid);
        record.settle(runs[2], TickOutcome::Duplicate(runs[0].job));
        assert_eq!((record.cursor_ms, record.trigger), (30, None));
        assert_eq!((record.last_run, record.last_skipped_ms), (Some(runs[0]), Some(30)));
        assert_eq!(record.duplicate, Some(ScheduleRun { at_ms: 15, job: runs[0].job }));
    }

    #[test]
    fn tenants_get_different_job_ids_except_for_the_ticks_before_the_upgrade() {
        let of = |tenant: &str| {
            let tenant = tenant.parse().unwrap();
            let definition = ScheduleDefinition { tenant, ..definition("", ScheduleSource::Added) };
            ScheduleRecord::define(None, &definition, 10)
        };
        let released_id = |tick_ms| job_id("report", "nightly", tick_ms);
        assert_eq!(of("default").tick_job(20), released_id(20));
        assert_ne!(of("acme").tick_job(20), released_id(20));
        assert_ne!(of("acme").tick_job(20), of("zeta").tick_job(20));

        let mut upgraded = ScheduleRecord { tenant_ids_ms: None, ..of("acme") };
        let runs =
            upgraded.apply(Some(&TickPlan { skipped: None, ticks: vec![20], cursor_ms: 20 }));
        upgraded.settle(runs[0], TickOutcome::Enqueued);
        assert_eq!([runs[0].job, upgraded.tick_job(20)], [of("acme").tick_job(20); 2]);
        assert_eq!(upgraded.tick_job(10), released_id(10));
    }

    #[test]
    fn resuming_a_schedule_discards_past_ticks_only_if_it_was_paused() {
        let mut record = ScheduleRecord::define(None, &definition("", ScheduleSource::Added), 10);
        record.set_paused(false, 20);
        record.set_paused(true, 30);
        record.set_paused(true, 40);
        assert_eq!((record.cursor_ms, record.paused_ms), (10, Some(30)));
        record.set_paused(false, 50);
        assert_eq!((record.cursor_ms, record.paused_ms), (50, None));
    }
}
