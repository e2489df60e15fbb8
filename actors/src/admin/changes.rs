//! Retries, cancels, deletes, updates and runs jobs. Bulk changes are split into batches, so that the
//! store has time for other work.
//!
//! A bulk action keeps no state except its cursor, so successive calls can go to different nodes.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use actix_rt::time::{Instant, sleep};
use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::job::JobState;
use meshwork_protocol::job::Recorded;
use meshwork_protocol::job::encoding::StandingFailure;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::inspect::bounds::LIST_MAX;
use meshwork_protocol::store::inspect::search::{Scanned, Walk};
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::jobs::bulk::{BULK_STEP_MAX, pause_after};
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::jobs::update::UpdateRefusal;
use meshwork_protocol::store::nodes::relay::SendHints;
use meshwork_protocol::store::{
    BulkAction, BulkProgress, Cancel, CancelUnstarted, Cancelled, CheckRetry, CheckUpdate, Delete,
    FoundJob, JobQuery, JobRow, JobStatus, JobSummary, JobUpdate, ReadBursts, ReadHorizon,
    ReadWaits, RetryJobs, RunNow, SearchCursor, StoreError, StoreResult, UpdateJobs,
};
use meshwork_protocol::wire::hint::Hint;
use meshwork_protocol::wire::nudge::Nudge;

use super::Admin;
use crate::jobs::detached::origin;
use crate::jobs::messages::CancelJobs;
use crate::request::chosen_ids::ChosenIds;
use crate::request::enqueue::{EnqueueError, UntypedEnqueue};

/// The time after which one call of a bulk action returns, so that its caller can show progress.
const BULK_TIME_MAX: Duration = Duration::from_secs(1);

/// The nudge after an update. Unlike [`Nudge::WAKE`], one with a delay also makes a node read again when
/// its next job is due.
const RESCHEDULED: Nudge = Nudge { due_in: Duration::from_millis(1), ..Nudge::WAKE };

const CHANGING: &str = "it was being changed by another request; try again";

/// The reason why an action skipped a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// The current state of the job.
    pub state: JobState,
    /// Whether the job is a halted flow.
    pub is_halted: bool,
    /// The rule that prevents a retry, if there is one.
    pub refusal: Option<RetryRefusal>,
    /// The reason as text, such as "it has succeeded".
    pub reason: String,
}

impl Admin<'_> {
    /// Applies `action` to `jobs` in one batch, and returns the jobs that changed.
    pub async fn apply(self, action: BulkAction<'_>, jobs: Vec<JobId>) -> StoreResult<Vec<JobId>> {
        let changed = match (action, self.node) {
            (BulkAction::Retry, _) => {
                let futile = self.futile_retries(&jobs).await?;
                self.requeue(jobs.into_iter().filter(|job| !futile.contains(job)).collect()).await?
            }
            (BulkAction::RunNow, _) => self.run_now(jobs).await?,
            (BulkAction::Update(update), _) => {
                self.store.call(UpdateJobs { jobs, update: update.clone() }).await?
            }
            (BulkAction::Cancel, Some(node)) => {
                node.cancel.send(CancelJobs(jobs)).await.unwrap_or(Err(StoreError::Stopped))?
            }
            (BulkAction::Cancel, None) => {
                let Cancelled { ended, running } = self.store.call(Cancel { jobs }).await?;
                self.hint_cancelled(&running).await;
                ended.into_iter().chain(running.into_iter().map(|(job, _)| job)).collect()
            }
            (BulkAction::Delete, _) => {
                self.store.call(CancelUnstarted { jobs: jobs.clone() }).await?;
                self.store.call(Delete { jobs }).await?
            }
        };
        match action {
            _ if changed.is_empty() => {}
            BulkAction::Retry | BulkAction::RunNow => self.wake(),
            BulkAction::Update(_) => self.nudge_all(RESCHEDULED),
            BulkAction::Cancel | BulkAction::Delete => {}
        }
        Ok(changed)
    }

    /// Checks that no different job has the id that was chosen for `request`.
    pub async fn check_id(self, request: &UntypedEnqueue) -> Result<(), EnqueueError> {
        ChosenIds::of([request]).check(&self.store.identities).await
    }

    /// Deletes a job unless it runs or has finished, and returns `true` if it is gone.
    pub async fn withdraw(self, job: JobId) -> StoreResult<bool> {
        self.store.call(CancelUnstarted { jobs: vec![job] }).await?;
        let row = self.lookup(vec![job]).await?.pop();
        if row.is_none_or(|row| row.state != JobState::Cancelled) {
            return Ok(false);
        }
        Ok(!self.store.call(Delete { jobs: vec![job] }).await?.is_empty())
    }

    /// Notifies the nodes that run cancelled jobs. A node that misses the notification finds out at
    /// its next lease renewal.
    async fn hint_cancelled(self, running: &[(JobId, NodeId)]) {
        let nodes: BTreeSet<NodeId> = running.iter().map(|it| it.1.clone()).collect_ordered();
        let hints: Vec<_> = nodes.into_iter().map(|it| (Some(it), Hint::Cancelled)).collect();
        if !hints.is_empty() {
            drop(self.store.call(SendHints { from: origin(), hints }).await);
        }
    }

    /// Returns those of `jobs` that are dead flows which would only replay a step's failure.
    async fn futile_retries(self, jobs: &[JobId]) -> StoreResult<HashSet<JobId>> {
        let rows = self.lookup(jobs.to_vec()).await?.into_iter();
        let is_futile = |row: &JobRow| matches!(&row.recorded, Some(Recorded::Dead { error, .. }) if StandingFailure::matches(row.id, error));
        Ok(rows.filter(is_futile).map(|row| row.id).collect())
    }

    /// Requeues dead and cancelled jobs, and resumes halted flows.
    pub(super) async fn requeue(self, mut jobs: Vec<JobId>) -> StoreResult<Vec<JobId>> {
        let mut changed = self
            .store
            .call(RetryJobs { jobs: jobs.clone() })
            .await?
            .into_iter()
            .collect_ordered::<BTreeSet<_>>();
        let left: Vec<JobId> = jobs.iter().filter(|job| !changed.contains(job)).copied().collect();
        let mut halted = Vec::new();
        for (id, job) in self.resolve(&left).await? {
            if job.halted {
                halted.push(id);
            } else if job.id != id
                && !self.store.call(RetryJobs { jobs: vec![job.id] }).await?.is_empty()
            {
                changed.insert(id);
            }
        }
        if !halted.is_empty() {
            changed.extend(self.store.call(RunNow { jobs: halted, only_halted: true }).await?);
        }
        jobs.retain(|job| changed.remove(job));
        Ok(jobs)
    }

    /// Makes jobs due now. Skips flows that await a signal or a child, because they would only
    /// start waiting again.
    async fn run_now(self, mut jobs: Vec<JobId>) -> StoreResult<Vec<JobId>> {
        let found = self.resolve(&jobs).await?.into_iter();
        let found: HashMap<_, _> = found.map(|(id, job)| (id, job.id)).collect();
        let awaiting = self.awaiting_events(found.values().copied().collect()).await?;
        jobs.retain(|id| found.get(id).is_none_or(|job| !awaiting.contains_key(job)));
        self.store.call(RunNow { jobs, only_halted: false }).await
    }

    /// Applies `action` to `jobs` in batches with pauses between them, and returns the jobs that
    /// changed.
    pub async fn apply_all(
        self,
        action: BulkAction<'_>,
        jobs: Vec<JobId>,
    ) -> StoreResult<Vec<JobId>> {
        Self::in_batches(action, jobs, |jobs| self.apply(action, jobs)).await
    }

    /// Like [`apply_all`](Self::apply_all), but calls `change` to apply each batch.
    pub async fn in_batches<F: Future<Output = StoreResult<Vec<JobId>>>>(
        action: BulkAction<'_>,
        jobs: Vec<JobId>,
        change: impl Fn(Vec<JobId>) -> F,
    ) -> StoreResult<Vec<JobId>> {
        let (mut changed, mut pause) = (Vec::new(), None);
        for jobs in action.steps(jobs) {
            if let Some(pause) = pause {
                sleep(pause).await;
            }
            let step = Instant::now();
            changed.extend(change(jobs).await?);
            pause = Some(pause_after(step.elapsed()));
        }
        Ok(changed)
    }

    /// Applies `action` to the jobs of `query` for about a second. If the call returns a cursor,
    /// call again with that cursor to continue.
    ///
    /// `change` applies one batch, as [`apply`](Self::apply) does. The action has a cutoff: the
    /// time of the first call, or of the count that produced `cursor`. Jobs accepted after the
    /// cutoff are skipped. A query for finished jobs also skips jobs that finished after the
    /// cutoff. A retry skips the jobs that have used their only attempt.
    ///
    /// An update can move a job to a later part of the search. It therefore ignores the jobs that
    /// have the new values already, and counts them neither as changed nor as skipped.
    pub async fn apply_to_query<F: Future<Output = StoreResult<Vec<JobId>>>>(
        self,
        action: BulkAction<'_>,
        query: &JobQuery,
        cursor: Option<SearchCursor>,
        change: impl Fn(Vec<JobId>) -> F,
    ) -> StoreResult<BulkProgress> {
        let began = Instant::now();
        let mut walk = Walk::for_action(action, query, self.or_start(cursor).await?);
        let mut progress = BulkProgress::default();
        while let Some(scan) = walk.scan(BULK_STEP_MAX) {
            let step = Instant::now();
            let Scanned { hits, next } = self.scan(&walk, scan).await?;
            let is_spared =
                |job: &JobSummary| action == BulkAction::Retry && job.has_used_only_attempt();
            let mut jobs = Vec::new();
            for (_, hit) in &hits {
                if is_spared(&hit.summary) {
                    progress.skip(hit.summary.id, Some(RetryRefusal::RunsOnce.to_string()));
                } else {
                    jobs.push(hit.summary.id);
                }
            }
            if let BulkAction::Update(update) = action {
                let checked = self.check_update(update, jobs.clone()).await?;
                jobs.retain(|job| checked.get(job) != Some(&Ok(false)));
            }
            if !jobs.is_empty() {
                progress.add(&jobs, &change(jobs.clone()).await?);
            }
            if next.is_some() {
                sleep(pause_after(step.elapsed())).await;
            }
            walk.advance(next);
            if began.elapsed() >= BULK_TIME_MAX {
                break;
            }
        }
        progress.next = walk.cursor();
        Ok(progress)
    }

    /// Applies `update` to the jobs of `query` as [`apply_to_query`](Self::apply_to_query) does, and
    /// explains the skipped ones. A delay counts from the cutoff, so that all calls set the same time.
    pub async fn update_matching(
        self,
        query: &JobQuery,
        update: &JobUpdate,
        cursor: Option<SearchCursor>,
    ) -> StoreResult<BulkProgress> {
        let now = self.store.call(ReadHorizon).await?;
        let cursor = cursor.unwrap_or(SearchCursor::start(now));
        let began_ms = cursor.began_ms().min(now.at_ms).max(0).unsigned_abs();
        let update = update.clone().counted_from(began_ms);
        let action = BulkAction::Update(&update);
        let change = |jobs| self.apply(action, jobs);
        let mut progress = self.apply_to_query(action, query, Some(cursor), change).await?;
        // The changes are committed, so they are reported even if the reasons cannot be read.
        self.explain_progress(action, &mut progress).await.unwrap_or_default();
        Ok(progress)
    }

    /// Returns whether `update` would change each of `jobs` that is waiting, or why it may not.
    pub async fn check_update(
        self,
        update: &JobUpdate,
        jobs: Vec<JobId>,
    ) -> StoreResult<HashMap<JobId, Result<bool, UpdateRefusal>>> {
        if jobs.is_empty() {
            return Ok(HashMap::new());
        }
        let check = CheckUpdate(UpdateJobs { jobs, update: update.clone() });
        Ok(self.store.call(check).await?.into_iter().collect())
    }

    /// Returns `jobs`, followed by the debounced jobs that they replaced. A replaced job is
    /// cancelled or retried together with its replacement.
    pub async fn with_bursts(self, mut jobs: Vec<JobId>) -> StoreResult<Vec<JobId>> {
        let mut replaced = BTreeSet::new();
        for jobs in jobs.chunks(LIST_MAX) {
            replaced.extend(self.store.call(ReadBursts { jobs: jobs.to_vec() }).await?);
        }
        for job in &jobs {
            replaced.remove(job);
        }
        jobs.extend(replaced);
        Ok(jobs)
    }

    /// Returns why `action` skipped each of `jobs`. Unknown jobs are omitted.
    pub async fn explain(
        self,
        action: BulkAction<'_>,
        jobs: &[JobId],
    ) -> StoreResult<HashMap<JobId, Skipped>> {
        let (found, mut refusals) = (self.resolve(jobs).await?, HashMap::new());
        if action == BulkAction::Retry {
            let jobs: Vec<_> = found.iter().map(|(_, job)| job.id).collect();
            let futile = self.futile_retries(&jobs).await?.into_iter();
            refusals.extend(futile.map(|job| (job, RetryRefusal::StandingFailure)));
            refusals.extend(self.store.call(CheckRetry { jobs }).await?);
        }
        let updates = match action {
            BulkAction::Update(update) => {
                self.check_update(update, found.iter().map(|(_, job)| job.id).collect()).await?
            }
            _ => HashMap::new(),
        };
        let mut skipped = HashMap::new();
        for (id, job) in found {
            let (state, refusal) = (job.state, refusals.get(&job.id).copied());
            let has_failed = matches!(state, JobState::Dead | JobState::Cancelled);
            let reason = match (action, refusal) {
                (_, Some(refusal)) => refusal.to_string(),
                (BulkAction::Retry, _) if job.halted => CHANGING.into(),
                (BulkAction::Retry, _) if state == JobState::Failed => {
                    "it will be retried after its backoff, unless you run it now (`retry --now`)"
                        .into()
                }
                (BulkAction::Retry, _) if !has_failed => {
                    "only dead or cancelled jobs can be retried".into()
                }
                (BulkAction::Cancel, _) if state.is_final() => {
                    "only unfinished jobs can be cancelled".into()
                }
                (BulkAction::Retry | BulkAction::Cancel, _) => CHANGING.into(),
                (BulkAction::RunNow | BulkAction::Delete, _) => self.obstacle(action, &job).await?,
                (BulkAction::Update(_), _) => match (updates.get(&job.id), job.status) {
                    (Some(Err(refusal)), _) => refusal.to_string(),
                    (_, JobStatus::Running) => {
                        "it is running; only waiting jobs can be updated".into()
                    }
                    (_, JobStatus::Succeeded) => "it has succeeded".into(),
                    (_, status) if has_failed => format!("it is {status}; retry it first"),
                    _ => CHANGING.into(),
                },
            };
            skipped.insert(id, Skipped { state, is_halted: job.halted, refusal, reason });
        }
        Ok(skipped)
    }

    /// Adds the missing reasons to the skipped jobs of `progress`.
    pub async fn explain_progress(
        self,
        action: BulkAction<'_>,
        progress: &mut BulkProgress,
    ) -> StoreResult<()> {
        let mut unexplained: Vec<_> =
            progress.skipped_jobs.iter_mut().filter(|it| it.reason.is_none()).collect();
        for batch in unexplained.chunks_mut(BULK_STEP_MAX) {
            let jobs: Vec<_> = batch.iter().map(|it| it.id).collect();
            let mut found = self.explain(action, &jobs).await?;
            for job in batch {
                let reason = found.remove(&job.id).map(|it| it.reason);
                job.reason = Some(reason.unwrap_or_else(|| "it was not found".into()));
            }
        }
        Ok(())
    }

    /// Returns why a job cannot be run now, or be deleted.
    async fn obstacle(self, action: BulkAction<'_>, job: &FoundJob) -> StoreResult<String> {
        if (action, job.status) == (BulkAction::RunNow, JobStatus::Scheduled)
            && let Some(wait) = self.awaiting_events(vec![job.id]).await?.get(&job.id)
        {
            return Ok(format!("it waits for {wait}; signal it, run its children, or cancel it"));
        }
        let waits = self.store.call(ReadWaits { jobs: vec![job.id] }).await?;
        let mut waits = waits.into_iter().flat_map(|(_, waits)| waits);
        Ok(match (action, job.status, waits.find(|it| !matches!(it, WaitReason::Snooze { .. }))) {
            (BulkAction::Delete, JobStatus::Running, _) => "it is running; cancel it first".into(),
            (BulkAction::Delete, status, _) if status.is_final() => {
                "an unfinished job still needs its outcome; delete or cancel that job first".into()
            }
            (BulkAction::RunNow, JobStatus::Due, Some(wait)) => {
                format!("it is due already, and waits for {wait}")
            }
            (BulkAction::RunNow, JobStatus::Due, None) => "it is due already".into(),
            (BulkAction::RunNow, JobStatus::Scheduled, Some(wait)) if job.due_ms.is_none() => {
                format!("it waits for {wait}")
            }
            (BulkAction::RunNow, status @ (JobStatus::Dead | JobStatus::Cancelled), _) => {
                format!("it is {status}; retry it instead")
            }
            (_, JobStatus::Succeeded, _) => "it has succeeded".into(),
            (_, status, _) if !action.applies_to(status) => format!("it is {status}"),
            _ => CHANGING.into(),
        })
    }
}
