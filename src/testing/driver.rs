//! Claims, runs and finishes the jobs of a `TestMesh`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_actors::durable::turn_runner::TurnRunner;
use meshwork_actors::jobs::attempt::run_attempt;
use meshwork_actors::output::announcement::JobAnnouncement;
use meshwork_actors::store::messages::StoreRequest;
use meshwork_protocol::durable::Host;
use meshwork_protocol::durable::stall::CALL_FAILURES_MAX;
use meshwork_protocol::fair::ClaimFilter;
use meshwork_protocol::id::{HandlerName, JobId, Owner};
use meshwork_protocol::job::{AttemptEnd, ClaimedJob, Disposition, JobState};
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::inspect::bounds::LIST_MAX;
use meshwork_protocol::store::inspect::search::{Scanned, Walk};
use meshwork_protocol::store::{
    ClaimDue, Finish, FinishedAttempt, JobQuery, JobStatus, JobSummary, NextDue, ReadJob, Start,
};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{broadcast, oneshot};

use crate::handlers::store::UnderTest;
use crate::node::{Mesh, NodeRunners};
use crate::testing::actors;
use crate::testing::clock::SimulatedClock;
use crate::testing::context::attempt;
use crate::testing::runtime::sleep_in_real_time;

/// The maximum number of attempts in one drain. Without it, a job that enqueues itself would loop
/// forever.
const DRAIN_ATTEMPTS_MAX: usize = 100_000;
/// The maximum number of empty claims while PostgreSQL has deferred work. An open transaction of the
/// test can block that work indefinitely.
const SETTLING_CLAIMS_MAX: usize = 200;
/// How often an idle driver looks for jobs. Nothing notifies the driver when a job becomes due.
const POLL_EVERY: Duration = Duration::from_millis(2);

/// The outcome of each attempt that has run.
type Dispositions = Vec<Disposition>;
/// Handlers whose jobs are not claimed.
type ExcludedHandlers = BTreeSet<HandlerName>;

pub(super) struct TestDriver {
    pub(super) mesh: Mesh,
    pub(super) runners: NodeRunners,
    pub(super) owner: Owner,
    /// `None` if the store runs on real time.
    pub(super) clock: Option<SimulatedClock>,
    /// Whether the test can also reach the store through SQL.
    pub(super) is_on_database: bool,
}

impl TestDriver {
    /// Makes SQLite import its inbox. Returns `false` if PostgreSQL has deferred work that could make
    /// a job due. Each claim does a part of that work.
    pub(super) async fn is_settled(&self) -> bool {
        // The node has no slots, so no job is ever due for it. A `due_in` of zero therefore means
        // that the store has deferred work.
        let next = NextDue { node: self.mesh.id().clone(), is_thorough: true };
        !self.is_on_database || self.ask(next).await.due_in != Some(Duration::ZERO)
    }

    /// Enqueues the ticks of schedules that the store's clock has passed.
    #[cfg_attr(not(feature = "periodic"), allow(clippy::unused_async, reason = "nothing ticks"))]
    pub(super) async fn enqueue_ticks(&self) {
        #[cfg(feature = "periodic")]
        self.mesh.enqueue_due_ticks().await;
    }

    /// Claims the next due job, including any that the test has committed through SQL.
    async fn claim(&self, excluded: &ExcludedHandlers) -> Option<ClaimedJob> {
        let handlers = excluded.clone();
        let except =
            Arc::new(ClaimFilter { handlers, is_sole_worker: true, ..ClaimFilter::default() });
        let claim = ClaimDue { owner: self.owner.clone(), max: 1, start: 0, except };
        for _ in 0..SETTLING_CLAIMS_MAX {
            let is_settled = self.is_settled().await;
            let job = self.ask(claim.clone()).await.pop();
            if job.is_some() || is_settled {
                return job;
            }
        }
        None
    }

    /// Runs jobs until none is due.
    pub(super) fn drain(&self) -> LocalBoxFuture<'_, Dispositions> {
        Box::pin(async move {
            let mut ends = Dispositions::new();
            self.enqueue_ticks().await;
            while self.run_next(&ExcludedHandlers::new(), &mut ends).await {}
            ends
        })
    }

    /// Runs jobs and answers `calls` until the sender of `ended` is dropped.
    pub(super) fn serve(
        &self,
        mut calls: broadcast::Receiver<JobId>,
        mut ended: oneshot::Receiver<()>,
    ) -> LocalBoxFuture<'_, Dispositions> {
        Box::pin(async move {
            let (mut ends, none) = (Dispositions::new(), ExcludedHandlers::new());
            self.enqueue_ticks().await;
            while ended.try_recv() == Err(TryRecvError::Empty) {
                if let Ok(job) = calls.try_recv() {
                    self.answer(job, &none, &mut ends).await;
                } else if !self.run_next(&none, &mut ends).await {
                    tokio::select! {
                        biased;
                        _ = &mut ended => break,
                        Ok(job) = calls.recv() => self.answer(job, &none, &mut ends).await,
                        () = sleep_in_real_time(POLL_EVERY) => {}
                    }
                }
            }
            ends
        })
    }

    /// Runs the next due job. Returns `false` if there is none.
    fn run_next<'a>(
        &'a self,
        excluded: &'a ExcludedHandlers,
        ends: &'a mut Dispositions,
    ) -> LocalBoxFuture<'a, bool> {
        Box::pin(async move {
            assert!(
                ends.len() < DRAIN_ATTEMPTS_MAX,
                "jobs are still due after {DRAIN_ATTEMPTS_MAX} attempts: does a job enqueue itself?"
            );
            let Some(job) = self.claim(excluded).await else { return false };
            let id = job.spec.id;
            if self.is_message(&job.spec.handler) {
                let left = DRAIN_ATTEMPTS_MAX - ends.len();
                ends.extend(self.run_actors(job, left).await);
            } else {
                self.run_with_calls(job, excluded.clone(), ends).await;
            }
            JobAnnouncement::Changed.announce(self.mesh.live(), id);
            self.mesh.hint_outcome(id).await;
            true
        })
    }

    fn is_message(&self, handler: &HandlerName) -> bool {
        self.runners.host.types.contains_key(handler)
    }

    /// Runs a job, and the jobs and messages that it calls.
    async fn run_with_calls(
        &self,
        job: ClaimedJob,
        mut callers: ExcludedHandlers,
        ends: &mut Dispositions,
    ) {
        // Exclude the caller's own handler. Otherwise each job of a backlog would run nested in the
        // previous job's call.
        callers.insert(job.spec.handler.clone());
        let mut calls = self.mesh.stored_calls().subscribe();
        let (running, mut ended) = oneshot::channel::<()>();
        let run = async {
            let own = self.run(job).await;
            drop(running);
            own
        };
        let serve = async {
            let mut waiting = VecDeque::new();
            loop {
                let call = tokio::select! {
                    biased;
                    _ = &mut ended => return,
                    call = calls.recv() => call.ok(),
                    () = sleep_in_real_time(POLL_EVERY), if !waiting.is_empty() => waiting.pop_front(),
                };
                // Ignore the error of a lagging receiver. The jobs of the missed calls are due, so
                // they run while the next call is answered.
                if let Some(called) = call {
                    self.answer(called, &callers, ends).await;
                    // A backoff in real time cannot be skipped, so return to the call later.
                    if self.clock.is_none() && !self.has_finished(called).await {
                        waiting.push_back(called);
                    }
                }
            }
        };
        let (own, ()) = tokio::join!(run, serve);
        ends.extend(own);
    }

    /// Runs a called job or message, and advances a simulated clock past its backoffs for as long
    /// as a caller waits for them.
    async fn answer(&self, called: JobId, callers: &ExcludedHandlers, ends: &mut Dispositions) {
        let mut waited = Duration::ZERO;
        while let Some(record) = self.ask(ReadJob { job: called }).await {
            let JobSummary { handler, state, due_in, .. } = record.summary;
            let backoff = if self.is_message(&handler) {
                let jobs: ExcludedHandlers = self
                    .runners
                    .set
                    .names()
                    .filter(|it| !self.is_message(it))
                    .cloned()
                    .collect_ordered();
                while self.run_next(&jobs, ends).await {}
                self.backoff_before(called).await
            } else if !state.is_final() && self.run_next(callers, ends).await {
                continue;
            } else {
                due_in.filter(|it| state == JobState::Failed && it.as_millis() > 0)
            };
            let Some((backoff, clock)) = backoff.zip(self.clock.as_ref()) else { break };
            waited = waited.saturating_add(backoff);
            if waited > CALL_FAILURES_MAX {
                self.mesh.stalls().skip_failures(called);
                break;
            }
            clock.advance(backoff);
        }
        self.mesh.hint_outcome(called).await;
    }

    async fn has_finished(&self, job: JobId) -> bool {
        self.ask(ReadJob { job }).await.is_none_or(|it| it.summary.state.is_final())
    }

    /// Returns the remaining backoff that delays an unfinished message.
    async fn backoff_before(&self, message: JobId) -> Option<Duration> {
        let JobSummary { state, tenant, key, .. } =
            self.ask(ReadJob { job: message }).await?.summary;
        if state.is_final() {
            return None;
        }
        let mut query = JobQuery::default();
        (query.statuses, query.tenant) = (vec![JobStatus::Retrying], Some(tenant));
        query.key = key.as_deref().map(str::to_owned);
        self.find(query).await.first()?.due_in.filter(|it| it.as_millis() > 0)
    }

    /// Returns all jobs that match `query`.
    pub(super) async fn find(&self, query: JobQuery) -> Vec<JobSummary> {
        let (mut walk, mut jobs) = (Walk::new(query, None), Vec::new());
        while let Some(scan) = walk.scan(LIST_MAX) {
            let Scanned { hits, next } = self.ask(scan).await;
            jobs.extend(hits.into_iter().map(|(_, hit)| hit.summary));
            walk.advance(next);
        }
        jobs
    }

    async fn run_actors(&self, job: ClaimedJob, max: usize) -> Vec<Disposition> {
        let NodeRunners { handlers, extensions, host, host_store, codecs, .. } = &self.runners;
        let runner = TurnRunner {
            node: self.mesh.id().clone(),
            codecs: codecs.clone(),
            handlers: handlers.clone(),
            hooks: Arc::default(),
            extensions: extensions.with(UnderTest),
            cancel_grace: Duration::ZERO,
        };
        let host = Host::new(self.owner.clone(), host.clone(), fastrand::u64(..));
        Box::pin(actors::run(host, (host_store, &runner), job, max)).await
    }

    async fn run(&self, mut job: ClaimedJob) -> Dispositions {
        let (NodeRunners { handlers, extensions, .. }, claim) = (&self.runners, job.claim());
        if self.ask(Start { owner: self.owner.clone(), claims: vec![claim] }).await != [true] {
            return Dispositions::new();
        }
        let retries = handlers[&job.spec.handler].retries();
        job.end_retries_after(retries.period);
        let attempt = attempt(job.clone(), self.mesh.id().clone(), extensions, false);
        let end = run_attempt(handlers.clone(), attempt, Duration::ZERO).await;
        let mut ends = Dispositions::new();
        if let AttemptEnd::Led { followers, .. } = &end {
            ends.extend(
                followers.iter().map(|(_, result, _)| Disposition::Succeeded(result.clone())),
            );
        }
        let disposition = job.disposition(retries.policy, end);
        self.ask(Finish::new(vec![FinishedAttempt { claim, disposition: disposition.clone() }]))
            .await;
        ends.push(disposition);
        ends
    }

    pub(super) async fn ask<R: StoreRequest<Response: Send>>(&self, request: R) -> R::Response {
        self.mesh
            .store()
            .call(request)
            .await
            .expect("the TestMesh's store failed; was its node shut down?")
    }
}
