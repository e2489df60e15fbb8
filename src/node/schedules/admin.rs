//! Lists and changes schedules directly in the store, so that no node has to be running.

use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::{HandlerName, JobId};
use meshwork_protocol::schedule::limits::SCHEDULES_MAX;
use meshwork_protocol::schedule::{Record, Run, ScheduleSource};
use meshwork_protocol::store::{ReadSchedules, StoreError, StoreResult};

use super::cron::Schedule;
use super::error::ScheduleChangeError;
use super::status::ScheduleStatus;
use super::stored::{decode, edit, live_nodes};
use super::template::Template;

/// How often a change is tried while others change the same schedule.
const TRIES: usize = 50;

type Changed<T> = Result<T, ScheduleChangeError>;

/// The operations on the schedules of a store.
#[derive(Clone, Copy)]
pub struct ScheduleAdmin<'a>(pub &'a StoreHandle);

impl ScheduleAdmin<'_> {
    /// Returns all schedules, ordered by name.
    pub async fn list(self) -> StoreResult<Vec<ScheduleStatus>> {
        let read = self.0.call(ReadSchedules::default()).await?;
        let live = live_nodes(self.0).await?;
        let status = |record| ScheduleStatus::new(record, |node| live.contains(node), read.now_ms);
        let mut all: Vec<_> = read.rows.iter().filter_map(decode).map(status).collect();
        all.sort_by(|a, b| (&a.name, &a.handler).cmp(&(&b.name, &b.handler)));
        Ok(all)
    }

    /// Adds a schedule, or replaces the one of that name. Returns whether anything changed.
    pub async fn add(self, name: &str, schedule: &Schedule, job: Template) -> Changed<bool> {
        // Schedules follow the same naming rule as handlers.
        HandlerName::new(name)?;
        let definition =
            schedule.define(name.into(), job.handler, ScheduleSource::Added, Some(job.json));
        let (count, mut namesakes) = self.named(name).await?;
        if namesakes.is_empty() && count >= SCHEDULES_MAX {
            return Err(ScheduleChangeError::TooMany);
        }
        self.refuse_declared(&namesakes).await?;
        // A schedule that gets another handler moves to another key, and takes its state along.
        let key = definition.key();
        namesakes.retain(|record| record.definition.key() != key);
        let define = |stored: Option<Record>, now_ms| {
            Some(Record::define(stored.as_ref().or(namesakes.first()), &definition, now_ms))
        };
        let has_changed = self.update(key, define).await?;
        Ok(self.update_all(&namesakes, |_, _| None).await? || has_changed)
    }

    /// Removes a schedule. Returns whether it existed.
    pub async fn remove(self, name: &str) -> Changed<bool> {
        let (_, records) = self.named(name).await?;
        self.refuse_declared(&records).await?;
        Ok(self.update_all(&records, |_, _| None).await?)
    }

    /// Pauses or resumes a schedule. Returns whether its state changed.
    pub async fn set_paused(self, name: &str, is_paused: bool) -> Changed<bool> {
        let set = |mut record: Record, now_ms| {
            record.set_paused(is_paused, now_ms);
            Some(record)
        };
        Ok(self.update_all(&self.existing(name).await?, set).await?)
    }

    /// Requests a run outside the timetable, and returns the id that its job will have.
    pub async fn trigger(self, name: &str) -> Changed<JobId> {
        let mut job = None;
        let trigger = |mut record: Record, at_ms| {
            job = Some(record.trigger.get_or_insert(Run { at_ms, job: JobId::new() }).job);
            Some(record)
        };
        self.update_all(&self.existing(name).await?, trigger).await?;
        job.ok_or_else(|| ScheduleChangeError::Unknown(name.into()))
    }

    /// Returns the number of all schedules, and those called `name`. Several programs may declare
    /// one name for different handlers.
    async fn named(self, name: &str) -> StoreResult<(usize, Vec<Record>)> {
        let rows = self.0.call(ReadSchedules::default()).await?.rows;
        let named = rows.iter().filter_map(decode).filter(|it| it.definition.name == name);
        Ok((rows.len(), named.collect()))
    }

    async fn existing(self, name: &str) -> Changed<Vec<Record>> {
        let (_, records) = self.named(name).await?;
        if records.is_empty() {
            Err(ScheduleChangeError::Unknown(name.into()))
        } else {
            Ok(records)
        }
    }

    /// A node that declares the schedule right after this check writes its declaration again.
    async fn refuse_declared(self, records: &[Record]) -> Changed<()> {
        let live = live_nodes(self.0).await?;
        for Record { definition, declarer, .. } in records {
            if let Some(node) = declarer.clone().filter(|node| live.contains(node)) {
                return Err(ScheduleChangeError::Declared { name: definition.name.clone(), node });
            }
        }
        Ok(())
    }

    async fn update_all(
        self,
        records: &[Record],
        mut change: impl FnMut(Record, u64) -> Option<Record>,
    ) -> StoreResult<bool> {
        let mut has_changed = false;
        for record in records {
            let change = |stored: Option<Record>, now_ms| change(stored?, now_ms);
            has_changed |= self.update(record.definition.key(), change).await?;
        }
        Ok(has_changed)
    }

    /// Applies `change` to the current record, again if somebody else writes first. Returns whether
    /// the record changed.
    async fn update(
        self,
        key: String,
        mut change: impl FnMut(Option<Record>, u64) -> Option<Record>,
    ) -> StoreResult<bool> {
        let mut known = None;
        for _ in 0..TRIES {
            let read = self.0.call(ReadSchedules { known, keys: vec![key.clone()] }).await?;
            known = Some(read.edition);
            let row = read.rows.iter().find(|row| row.key == key);
            let stored = row.and_then(decode);
            let record = change(stored.clone(), read.now_ms);
            if record == stored {
                return Ok(false);
            }
            if self.0.call(edit(key.clone(), row.map(|row| row.version), record.as_ref())).await? {
                return Ok(true);
            }
        }
        Err(StoreError::Busy(format!("others changed the schedule {TRIES} times meanwhile; retry")))
    }
}
