//! Lists and changes schedules directly in the store, so that no node has to be running.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{Instant, sleep};
use meshwork_actors::jobs::detached::Placer;
use meshwork_actors::request::enqueue::UntypedEnqueue;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::{HandlerName, JobId, NodeId, Tenant};
use meshwork_protocol::overview::attention::Attention;
use meshwork_protocol::schedule::bounds::{ALERTS_MAX, GRACE, PAGE_MAX};
use meshwork_protocol::schedule::record::{TickOutcome, edit, removal};
use meshwork_protocol::schedule::{ScheduleRecord, ScheduleRun, ScheduleSource, Timetable, key};
use meshwork_protocol::sort::{CollectOrdered, OrderBy};
use meshwork_protocol::store::{
    CheckCosts, Leases, NewJob, ReadOptions, ReadSchedules, ScheduleRow, ScheduleSelection,
    StoreError, StoreResult, Swapped,
};

use super::cron::Schedule;
use super::error::ScheduleChangeError;
use super::query::{ScheduleCursor, ScheduleName, SchedulePage};
use super::status::ScheduleStatus;
use super::template::{self, Template};

/// The maximum number of attempts at a change that conflicts with concurrent changes.
const TRIES: usize = 50;

/// How often a manual trigger polls the store while it waits for a node to enqueue the job.
const TRIGGER_READ_EVERY: Duration = Duration::from_millis(100);

/// The maximum number of rows that are read to resolve a name.
const NAMESAKES_MAX: u32 = 100;

type ChangeResult<T> = Result<T, ScheduleChangeError>;

/// The outcome of a manual trigger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Triggered {
    /// This job was stored.
    Enqueued(JobId),
    /// Nothing was stored, because this unfinished job already holds the new job's unique key.
    Duplicate(JobId),
    /// The request waits for a node that declares the schedule. Its job will have this id.
    Pending(JobId),
}

impl Triggered {
    /// Returns the id of the job.
    pub(crate) fn job(self) -> JobId {
        let (Self::Enqueued(job) | Self::Duplicate(job) | Self::Pending(job)) = self;
        job
    }

    /// Returns the name of the outcome in JSON output.
    #[cfg(feature = "web")]
    pub(crate) fn outcome(self) -> &'static str {
        match self {
            Self::Enqueued(_) => "enqueued",
            Self::Duplicate(_) => "duplicate",
            Self::Pending(_) => "pending",
        }
    }
}

/// The effect of a trigger request on a schedule's record.
#[derive(Clone, Copy)]
enum RunRequest {
    New(Triggered),
    /// An earlier request had the same id, so nothing was written.
    Repeated {
        is_pending: bool,
    },
}

/// The operations on the schedules of a store.
#[derive(Clone, Copy)]
pub(crate) struct ScheduleAdmin<'a>(pub &'a StoreHandle);

impl ScheduleAdmin<'_> {
    /// Returns all schedules of one tenant or of the mesh, ordered by name.
    pub(crate) async fn list(self, tenant: Option<&Tenant>) -> StoreResult<Vec<ScheduleStatus>> {
        let (mut all, mut cursor) = (Vec::new(), None);
        loop {
            let page = self.page(tenant, cursor, PAGE_MAX as usize).await?;
            all.extend(page.schedules);
            cursor = page.next;
            if cursor.is_none() {
                all.order_by(|a, b| a.name.cmp(&b.name));
                return Ok(all);
            }
        }
    }

    /// Returns up to `max` schedules of one tenant or of the mesh.
    pub(crate) async fn page(
        self,
        tenant: Option<&Tenant>,
        cursor: Option<ScheduleCursor>,
        max: usize,
    ) -> StoreResult<SchedulePage> {
        let max = max.clamp(1, PAGE_MAX as usize);
        let selection = key::listed(tenant, &cursor.map_or_default(|it| it.0));
        let mut read = self.0.call(ReadSchedules { selection, max: max as u32 + 1 }).await?;
        let next = (read.rows.len() > max).then(|| ScheduleCursor(read.rows[max - 1].key.clone()));
        read.rows.truncate(max);
        let mut schedules = self.statuses(&read.rows, read.now_ms).await?;
        let stored =
            self.stored_jobs(schedules.iter().filter_map(|it| it.last_job).collect()).await?;
        for status in &mut schedules {
            status.last_job.take_if(|job| !stored.contains(job));
        }
        Ok(SchedulePage { schedules, next })
    }

    /// Returns the schedules that have most recently come to need attention at `now_ms`, and the number
    /// of schedules that were read.
    pub(crate) async fn attention(self, now_ms: u64) -> StoreResult<(Vec<Attention>, usize)> {
        let read = ReadSchedules { selection: ScheduleSelection::Alerts, max: ALERTS_MAX };
        let read = self.0.call(read).await?;
        let statuses = self.statuses(&read.rows, read.now_ms).await?;
        Ok((statuses.into_iter().filter_map(|it| it.attention(now_ms)).collect(), read.rows.len()))
    }

    async fn statuses(self, rows: &[ScheduleRow], now_ms: u64) -> StoreResult<Vec<ScheduleStatus>> {
        let live = self.live_nodes().await?;
        let status = |row: &ScheduleRow| {
            let (tenant, name, handler) = key::split(&row.key);
            Some(match ScheduleRecord::decode(row) {
                Some(it) => ScheduleStatus::new(it, |it| live.contains(it), now_ms),
                None => ScheduleStatus::unreadable(
                    tenant.parse().ok()?,
                    name.into(),
                    handler.parse().ok()?,
                ),
            })
        };
        Ok(rows.iter().filter_map(status).collect())
    }

    /// Adds a schedule, or replaces its tenant's schedule of that name. Returns whether anything changed.
    pub(crate) async fn add(
        self,
        name: &str,
        schedule: &Schedule,
        job: Template,
    ) -> ChangeResult<bool> {
        // Schedules follow the same naming rule as handlers.
        HandlerName::new(name)?;
        if let Ok(UntypedEnqueue { limit_costs: Some(costs), .. }) = template::decode(&job.json) {
            let fits = self.0.call(CheckCosts { costs: vec![costs] }).await?;
            fits.map_err(|error| ScheduleChangeError::BadJob(error.to_string()))?;
        }
        let definition = schedule.define(
            job.tenant,
            name.into(),
            job.handler,
            ScheduleSource::Added,
            Some(job.json),
        );
        let (_, mut namesakes, now_ms) =
            self.named(&ScheduleName::of(&definition.tenant, name)).await?;
        // Accept a flawed cron expression if it is already stored. Some programs add their
        // schedules at every start, and would otherwise fail to start.
        let is_stored = namesakes.iter().any(|it| it.definition.cron == definition.cron);
        let has_ended = schedule.after(now_ms).is_none().then(|| "its last tick has passed".into());
        if let Some(reason) = schedule.flaw().or(has_ended).filter(|_| !is_stored) {
            return Err(ScheduleChangeError::BadExpression { cron: definition.cron, reason });
        }
        if let (_, Some(refusal)) = self.undeclared(&namesakes).await? {
            return Err(refusal);
        }
        // A schedule's row key includes its handler. If the handler changes, carry the record's
        // state over to the new row.
        let key = definition.key();
        namesakes.retain(|record| record.definition.key() != key);
        let define = |stored: Option<ScheduleRecord>, now_ms| {
            let stored = stored.as_ref().or(namesakes.first());
            (Some(ScheduleRecord::define(stored, &definition, now_ms)), Vec::new())
        };
        let has_changed = self.update(key, define).await?.is_some();
        Ok(self.update_all(&namesakes, |_, _| None).await? || has_changed)
    }

    /// Removes the schedules called `name` that no running node declares. Returns `false` if there is
    /// no schedule of that name, and fails if all of them are declared.
    pub(crate) async fn remove(self, name: &ScheduleName) -> ChangeResult<bool> {
        let (rows, records, _) = self.named(name).await?;
        let (undeclared, refusal) = self.undeclared(&records).await?;
        let mut has_removed = self.update_all(&undeclared, |_, _| None).await?;
        for row in rows.iter().filter(|row| ScheduleRecord::decode(row).is_none()) {
            has_removed |= self.0.call(removal(row, new_version())).await? == Swapped::Yes;
        }
        refusal.filter(|_| !has_removed).map_or(Ok(has_removed), Err)
    }

    /// Pauses or resumes a schedule. Returns whether its state changed.
    pub(crate) async fn set_paused(
        self,
        name: &ScheduleName,
        is_paused: bool,
    ) -> ChangeResult<bool> {
        let set = |mut record: ScheduleRecord, now_ms| {
            record.set_paused(is_paused, now_ms);
            Some(record)
        };
        Ok(self.update_all(&self.existing(name).await?, set).await?)
    }

    /// Runs a schedule once outside its timetable.
    ///
    /// If the schedule's record contains its job, that job is enqueued here. Otherwise only a node
    /// that declares the schedule in code can create the job. This method then awaits `wake_node`,
    /// and waits for such a node if one is running.
    pub(crate) async fn trigger(
        self,
        name: &ScheduleName,
        wake_node: impl Future,
    ) -> ChangeResult<Triggered> {
        Ok(self.trigger_once(name, None, wake_node).await?.0)
    }

    /// Like [`trigger`](Self::trigger), but idempotent for each `request_id`. Also returns `true` if
    /// the outcome is that of an earlier request.
    pub(crate) async fn trigger_once(
        self,
        name: &ScheduleName,
        request_id: Option<&str>,
        wake_node: impl Future,
    ) -> ChangeResult<(Triggered, bool)> {
        let mut records = self.existing(name).await?;
        let leases = self.0.call(Leases).await?;
        let is_live = |node: &NodeId| leases.iter().any(|lease| lease.owner.node == *node);
        let is_active = |it: &ScheduleRecord| it.is_run_with(None) || it.is_declared(is_live);
        // Do not trigger the stale record of a renamed handler in addition to its successor.
        let has_active = records.iter().any(is_active);
        records.retain(|record| is_active(record) == has_active);
        let (placer, mut last) = (Placer::new(leases), None);
        for key in records.iter().map(|record| record.definition.key()) {
            last = self.request_run(&key, request_id, &placer).await?.map(|it| (key, it)).or(last);
        }
        let (key, (run, request)) =
            last.ok_or_else(|| ScheduleChangeError::Unknown(name.name.clone()))?;
        wake_node.await;
        let triggered = match request {
            RunRequest::New(Triggered::Pending(_)) | RunRequest::Repeated { is_pending: true }
                if !has_active =>
            {
                Triggered::Pending(run.job)
            }
            RunRequest::New(Triggered::Pending(_)) | RunRequest::Repeated { .. } => {
                self.await_run(name, key, run).await?
            }
            RunRequest::New(triggered) => triggered,
        };
        Ok((triggered, matches!(request, RunRequest::Repeated { .. })))
    }

    /// Enqueues the job that a schedule's record contains. If the record contains no job, stores a
    /// trigger request for a node to handle. Returns `None` if the schedule has been removed.
    async fn request_run(
        self,
        key: &str,
        request_id: Option<&str>,
        placer: &Placer,
    ) -> ChangeResult<Option<(ScheduleRun, RunRequest)>> {
        let mut requested = None;
        let request = |stored: Option<ScheduleRecord>, at_ms| {
            requested = None;
            let Some(mut record) = stored else { return (None, Vec::new()) };
            if let Some(run) = request_id.and_then(|id| record.requested(id)) {
                let is_pending = record.trigger == Some(run);
                requested = Some((run, RunRequest::Repeated { is_pending }));
                return (Some(record), Vec::new());
            }
            let job = JobId::from_parts(at_ms, std::array::from_fn(|_| fastrand::u8(..)));
            let run = record.request(ScheduleRun { at_ms, job }, request_id);
            let stored = record.definition.job.as_ref().and_then(|it| template::decode(it).ok());
            let placed = stored.and_then(|mut request| {
                request.id = run.job;
                placer.place(request).ok()
            });
            let Some(NewJob { spec, affinity, .. }) = placed else {
                requested = Some((run, RunRequest::New(Triggered::Pending(run.job))));
                return (Some(record), Vec::new());
            };
            record.settle(run, TickOutcome::Enqueued);
            requested = Some((run, RunRequest::New(Triggered::Enqueued(run.job))));
            (Some(record), vec![run.new_job(Arc::unwrap_or_clone(spec), affinity)])
        };
        Ok(match self.update(key.into(), request).await? {
            Some(Swapped::KeyHeld(job)) => {
                requested.map(|(run, _)| (run, RunRequest::New(Triggered::Duplicate(job))))
            }
            _ => requested,
        })
    }

    /// Waits until a node has handled the trigger `run`. Every node polls within [`GRACE`].
    async fn await_run(
        self,
        name: &ScheduleName,
        key: String,
        run: ScheduleRun,
    ) -> ChangeResult<Triggered> {
        let deadline = Instant::now() + GRACE;
        let record = loop {
            let read = self.0.call(ReadSchedules::one(&key)).await?;
            let record = read.rows.first().and_then(ScheduleRecord::decode);
            match record.ok_or_else(|| ScheduleChangeError::Unknown(name.name.clone()))? {
                record if record.trigger != Some(run) => break record,
                _ if Instant::now() >= deadline => return Ok(Triggered::Pending(run.job)),
                _ => sleep(TRIGGER_READ_EVERY).await,
            }
        };
        // A later tick may have overwritten the trigger's outcome in the record. Return that tick's
        // job instead.
        let later = [record.duplicate, record.last_run].into_iter().flatten();
        let later = later.filter(|it| it.at_ms >= run.at_ms).map(|it| it.job);
        let candidates: Vec<JobId> = [run.job].into_iter().chain(later).collect();
        let stored = self.stored_jobs(candidates.clone()).await?;
        match candidates.into_iter().find(|job| stored.contains(job)) {
            Some(job) if job == run.job => Ok(Triggered::Enqueued(job)),
            Some(job) => Ok(Triggered::Duplicate(job)),
            None => Err(ScheduleChangeError::NotEnqueued(name.name.clone())),
        }
    }

    /// Returns those of `jobs` that are in the store.
    async fn stored_jobs(self, jobs: Vec<JobId>) -> StoreResult<BTreeSet<JobId>> {
        Ok(self
            .0
            .call(ReadOptions { jobs, after_max: 0 })
            .await?
            .iter()
            .filter_map(|it| it.id)
            .collect_ordered())
    }

    async fn live_nodes(self) -> StoreResult<BTreeSet<NodeId>> {
        Ok(self.0.call(Leases).await?.into_iter().map(|lease| lease.owner.node).collect_ordered())
    }

    /// Returns the rows of the schedules called `name`, their readable records, and the store's current
    /// time. There can be several, because programs may declare one name for different handlers.
    pub(crate) async fn named(
        self,
        name: &ScheduleName,
    ) -> ChangeResult<(Vec<ScheduleRow>, Vec<ScheduleRecord>, u64)> {
        let escaped = key::escape(&name.name);
        let read_of = async |tenant| {
            let selection = key::named(tenant, &name.name);
            let mut read = self.0.call(ReadSchedules { selection, max: NAMESAKES_MAX }).await?;
            read.rows.retain(|row| row.index.name == escaped);
            StoreResult::Ok(read)
        };
        // A customer's choice of a name must not make the program's own schedule ambiguous.
        let first_tenant = name.tenant.clone().unwrap_or_else(Tenant::default_tenant);
        let mut read = read_of(Some(&first_tenant)).await?;
        if read.rows.is_empty() && name.tenant.is_none() {
            read = read_of(None).await?;
        }
        let tenant = |row: &ScheduleRow| key::split(&row.key).0.parse::<Tenant>().ok();
        if let (Some(first), Some(last)) =
            (read.rows.first().and_then(tenant), read.rows.last().and_then(tenant))
            && first != last
        {
            return Err(ScheduleChangeError::Ambiguous {
                name: name.name.clone(),
                tenants: [first, last],
            });
        }
        let records = read.rows.iter().filter_map(ScheduleRecord::decode).collect();
        Ok((read.rows, records, read.now_ms))
    }

    async fn existing(self, name: &ScheduleName) -> ChangeResult<Vec<ScheduleRecord>> {
        let (rows, records, _) = self.named(name).await?;
        if !records.is_empty() {
            Ok(records)
        } else if !rows.is_empty() {
            let reason = format!(
                "the record of the schedule `{}` is unreadable; add it again, or remove it",
                name.name
            );
            Err(StoreError::Unusable(reason).into())
        } else {
            Err(ScheduleChangeError::Unknown(name.name.clone()))
        }
    }

    /// Returns the records that no running node declares, and a `Declared` error if any record is
    /// declared. If a node declares a schedule right after this check, no harm results, because the
    /// node writes its declaration again.
    async fn undeclared(
        self,
        records: &[ScheduleRecord],
    ) -> StoreResult<(Vec<ScheduleRecord>, Option<ScheduleChangeError>)> {
        let live = self.live_nodes().await?;
        let (mut declared, undeclared): (Vec<_>, _) =
            records.iter().cloned().partition(|it| it.is_declared(|node| live.contains(node)));
        let refusal = declared.pop().and_then(|ScheduleRecord { definition, declarer, .. }| {
            Some(ScheduleChangeError::Declared { name: definition.name, node: declarer? })
        });
        Ok((undeclared, refusal))
    }

    /// Applies `change` to each schedule that still exists. Returns whether any of them changed.
    async fn update_all(
        self,
        records: &[ScheduleRecord],
        mut change: impl FnMut(ScheduleRecord, u64) -> Option<ScheduleRecord>,
    ) -> StoreResult<bool> {
        let mut has_changed = false;
        for record in records {
            let change = |stored: Option<ScheduleRecord>, now_ms| {
                (stored.and_then(|stored| change(stored, now_ms)), Vec::new())
            };
            has_changed |= self.update(record.definition.key(), change).await?.is_some();
        }
        Ok(has_changed)
    }

    /// Writes the record and the jobs that `change` returns for the current record, and retries
    /// after a conflict. Returns `None` if there is nothing to change.
    async fn update(
        self,
        key: String,
        mut change: impl FnMut(Option<ScheduleRecord>, u64) -> (Option<ScheduleRecord>, Vec<NewJob>),
    ) -> StoreResult<Option<Swapped>> {
        for _ in 0..TRIES {
            let read = self.0.call(ReadSchedules::one(&key)).await?;
            let row = read.rows.first();
            let stored = row.and_then(ScheduleRecord::decode);
            let (record, jobs) = change(stored.clone(), read.now_ms);
            if record == stored {
                return Ok(None);
            }
            let schedule = record.as_ref().and_then(|it| Schedule::of(&it.definition).ok());
            let timetable = schedule.as_ref().map(|it| it as &dyn Timetable);
            let swap = edit(key.clone(), row, new_version(), record.as_ref(), timetable, jobs);
            match self.0.call(swap).await? {
                Swapped::No => {}
                swapped => return Ok(Some(swapped)),
            }
        }
        Err(StoreError::Busy(format!("others changed the schedule {TRIES} times meanwhile; retry")))
    }
}

fn new_version() -> i64 {
    fastrand::i64(1..)
}
