//! A node for tests, which runs jobs only when the test requests it.
//!
//! The node is a real node with zero slots, so it never runs jobs itself. The test holds a separate
//! lease in the same store, and claims, runs and finishes jobs by the same rules as a node's executor.
//!
//! The code under test therefore gets a real `Mesh`, and uniqueness, dependencies and backoff are
//! handled by the store's real implementation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use meshwork_actors::durable::stage::Stage;
use meshwork_actors::jobs::attempt::attempted;
use meshwork_actors::jobs::enqueue::{Job, Ticket};
use meshwork_actors::jobs::runner::TestClock;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::StoreClock;
use meshwork_actors::store::messages::StoreRequest;
use meshwork_protocol::durable::Host;
use meshwork_protocol::fair::AtLimit;
use meshwork_protocol::id::{Generation, JobId, NodeId, Owner};
use meshwork_protocol::job::{AttemptEnd, ClaimedJob, Disposition, JobState};
use meshwork_protocol::store::limits::{HALT_DELAY, LIST_MAX};
use meshwork_protocol::store::retention::Retention;
use meshwork_protocol::store::{
    ClaimDue, Ended, Finish, JobFilter, JobSummary, ListJobs, Lookup, ReadJob, Register, Start,
};
use tokio::sync::oneshot;

use crate::client::Client;
use crate::handler::steps::store::{StepStore, UnderTest};
use crate::node::{Config, Mesh, MeshBuilder, Runners, StartError, Store};
use crate::outcome::Outcome;
use crate::testing::actors;
use crate::testing::context::{ContextBuilder, attempt};
use crate::wiring::placement::Placement;

/// Attempts of one drain: a job that enqueues itself would never let it end.
const DRAIN_ATTEMPTS_MAX: usize = 100_000;

/// A node for tests, with manual job execution and a simulated clock.
///
/// Jobs run only when you call [`drain`](Self::drain), and the store's clock moves only when you call
/// [`advance`](Self::advance). A `TestMesh` works under `#[actix::test]` and `#[tokio::test]`, and shuts
/// down when it is dropped.
///
/// It uses the handlers, job options and shared data of the builder, but differs from a real node in
/// these ways:
///
/// - It always uses an in-memory store and never joins other nodes.
/// - Jobs that take a `PgTransaction` or run in worker processes can be enqueued, but never run.
/// - Periodic jobs, hooks, rate limits and concurrency limits are ignored.
/// - A running handler is not notified if its job is cancelled.
///
/// Methods that access the store panic if the node has been shut down.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use meshwork::prelude::*;
/// use meshwork::testing::TestMesh;
///
/// #[derive(serde::Serialize, serde::Deserialize, Debug, PartialEq)]
/// struct Remind(u64);
/// # impl Job for Remind { const NAME: &'static str = "remind"; type Output = (); }
/// # async fn remind(_: Remind) -> Result<(), JobError> { Ok(()) }
///
/// # #[actix::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let day = Duration::from_secs(86_400);
/// let test = TestMesh::start(Mesh::builder("test").job(remind)).await?;
/// test.mesh().enqueue(Enqueue::new(&Remind(7)).run_after(day)).await?;
///
/// assert_eq!(test.assert_enqueued(&Remind(7)).await.due_in, Some(day));
/// assert_eq!(test.drain().await.succeeded, 0);
/// test.advance(day);
/// assert_eq!(test.drain().await.succeeded, 1);
/// # Ok(()) }
/// ```
pub struct TestMesh {
    mesh: Mesh,
    runners: Runners,
    owner: Owner,
    now_ms: Arc<AtomicU64>,
}

/// An unfinished job, as returned by [`TestMesh::enqueued`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Enqueued<J> {
    /// The job's deserialized arguments.
    pub job: J,
    /// The job's metadata, including its id, key, tenant, priority and due time.
    pub summary: JobSummary,
}

/// The results of the attempts that one call of [`TestMesh::drain`] ran.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Drained {
    /// The number of attempts that succeeded.
    pub succeeded: usize,
    /// The error messages of failed attempts whose jobs will be retried.
    pub retried: Vec<String>,
    /// The reasons given by attempts that [snoozed](crate::JobError::snooze) their jobs.
    pub snoozed: Vec<String>,
    /// The error messages of attempts whose jobs failed permanently, including panics.
    pub dead: Vec<String>,
    /// The error messages of attempts whose flows have [halted](crate::JobContext::compensate).
    pub halted: Vec<String>,
}

impl Drained {
    fn add(&mut self, end: Disposition) {
        match end {
            Disposition::Succeeded(_) => self.succeeded += 1,
            Disposition::RetryAfter { error, .. } => self.retried.push(error),
            Disposition::GivenUp { error, delay: HALT_DELAY } => self.halted.push(error),
            Disposition::Snoozed { reason, .. } | Disposition::GivenUp { error: reason, .. } => {
                self.snoozed.push(reason);
            }
            Disposition::Dead(error) | Disposition::Interrupted(error) => self.dead.push(error),
            Disposition::Cancelled => {}
        }
    }
}

impl TestMesh {
    /// Starts a test node from `builder`. The node runs on its own threads.
    ///
    /// # Errors
    /// Returns a [`StartError`] if a real node with the same handlers would fail to start, for example
    /// because a handler's shared data is missing.
    pub async fn start(mut builder: MeshBuilder) -> Result<Self, StartError> {
        let now_ms = Arc::new(AtomicU64::new(unix_ms()));
        let shared = now_ms.clone();
        let read = move || shared.load(Ordering::SeqCst);
        builder.config = Config {
            slots: 0,
            memory_clock: StoreClock::new(read.clone(), read),
            // The test's own lease is never renewed.
            lease_term: Duration::from_secs(86_400),

            ..Config::new(builder.node_id())
        };
        let builder = builder.retention(Retention::indefinite());
        let builder = builder.isolated().placement(Placement::default().tenant_arbiters(1));
        let (mesh, mut runners) = builder.launch_on_own_thread().await?;
        runners.extensions =
            runners.extensions.with(StepStore::of(mesh.store())).with(TestClock(now_ms.clone()));
        let node = NodeId::new("TestMesh::drain").expect("a name");
        let register = Register {
            node: node.clone(),
            at_least: Generation(1),
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 1,
            handlers: runners.set.clone(),
        };
        let owner = Owner { node, generation: mesh.store().call(register).await?.generation };
        Ok(Self { mesh, runners, owner, now_ms })
    }

    /// Returns the node, to pass to the code under test.
    ///
    /// [`Mesh::outcome`] does not run the job. It waits until a call of [`drain`](Self::drain) has done
    /// so.
    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// Returns a [`Client`] of this node's store, to pass to code under test that only enqueues.
    ///
    /// # Panics
    /// Panics if the node has been shut down.
    pub async fn client(&self) -> Client {
        let client = Client::connect(Store::shared(self.mesh.store().clone())).await;
        client.expect("the TestMesh's store failed; was its node shut down?")
    }

    /// Returns a builder for a job context that has this node's shared data. Jobs that a handler
    /// enqueues through the context are stored in this node.
    pub fn context(&self) -> ContextBuilder {
        ContextBuilder::new(self.mesh.id(), self.runners.extensions.clone())
    }

    /// Returns the current wall-clock time according to the store's simulated clock.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.now_ms.load(Ordering::SeqCst))
    }

    /// Advances the store's simulated clock by `by`, rounded down to whole milliseconds.
    ///
    /// This affects job delays, backoffs and expiry. Attempt timeouts,
    /// [`JobError::retry_at`](crate::JobError::retry_at) and any clocks that handlers read still use
    /// real time.
    pub fn advance(&self, by: Duration) {
        let by = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        self.now_ms.update(Ordering::SeqCst, Ordering::SeqCst, |now| now.saturating_add(by));
    }

    /// Runs due jobs one at a time on the current task, until no job is due.
    ///
    /// This includes jobs that become due during the call, such as follow-up jobs that handlers enqueue.
    ///
    /// When a job [calls](Mesh::call) a durable actor, all due messages run beside it. If a message of
    /// that actor fails, the clock advances over its backoff.
    ///
    /// # Panics
    /// Panics after 100,000 attempts, which usually means that a job keeps enqueuing itself.
    pub async fn drain(&self) -> Drained {
        let (mut drained, mut left) = (Drained::default(), DRAIN_ATTEMPTS_MAX);
        while left > 0 {
            let claim =
                ClaimDue { owner: self.owner.clone(), max: 1, start: 0, except: Arc::default() };
            let Some(job) = self.ask(claim).await.pop() else { return drained };
            let ends = match self.runners.host.types.contains_key(&job.spec.handler) {
                true => self.run_actors(job, left).await,
                false => Box::pin(self.run_with_calls(job, &mut drained)).await,
            };
            left = left.saturating_sub(ends.len().max(1));
            ends.into_iter().for_each(|end| drained.add(end));
        }
        panic!(
            "jobs are still due after {DRAIN_ATTEMPTS_MAX} attempts: does a job enqueue itself?"
        );
    }

    /// Runs a job, and the messages that it calls. Returns the end of each attempt.
    async fn run_with_calls(&self, job: ClaimedJob, drained: &mut Drained) -> Vec<Disposition> {
        let mut calls = self.mesh.stored_calls().subscribe();
        let (running, mut ended) = oneshot::channel::<()>();
        let run = async {
            let end = self.run(job, drained).await;
            drop(running);
            end
        };
        let serve = async {
            let mut ends = Vec::new();
            loop {
                let call = tokio::select! {
                    biased;
                    _ = &mut ended => return ends,
                    call = calls.recv() => call,
                };
                // Missed calls are due, so they run with the next one.
                if let Ok(message) = call {
                    self.answer(message, &mut ends).await;
                }
            }
        };
        let (end, mut ends) = tokio::join!(run, serve);
        ends.extend(end);
        ends
    }

    /// Runs the due messages, and the retries that `message` waits for.
    async fn answer(&self, message: JobId, ends: &mut Vec<Disposition>) {
        let Runners { set, host, .. } = &self.runners;
        let handlers = set.names().filter(|it| !host.types.contains_key(*it)).cloned().collect();
        let except = Arc::new(AtLimit { handlers, ..AtLimit::default() });
        while ends.len() < DRAIN_ATTEMPTS_MAX {
            let claim =
                ClaimDue { owner: self.owner.clone(), max: 1, start: 0, except: except.clone() };
            if let Some(job) = self.ask(claim).await.pop() {
                ends.extend(self.run_actors(job, DRAIN_ATTEMPTS_MAX).await);
            } else if let Some(backoff) = self.backoff_before(message).await {
                self.advance(backoff);
            } else {
                return self.mesh.hint_outcome(message).await;
            }
        }
        panic!("messages are still due after {DRAIN_ATTEMPTS_MAX} attempts: does one send itself?");
    }

    /// Returns the rest of the backoff that holds up an unfinished message.
    async fn backoff_before(&self, message: JobId) -> Option<Duration> {
        let JobSummary { state, tenant, key, .. } =
            self.ask(ReadJob { job: message }).await?.summary;
        if state.is_final() {
            return None;
        }
        let filter = JobFilter {
            states: vec![JobState::Failed],
            tenant: Some(tenant),
            key: key.as_deref().map(str::to_owned),
            ..JobFilter::default()
        };
        let page = self.ask(ListJobs { filter, before: None, max: 1 }).await;
        page.jobs.first()?.due_in.filter(|it| it.as_millis() > 0)
    }

    async fn run_actors(&self, job: ClaimedJob, max: usize) -> Vec<Disposition> {
        let Runners { handlers, extensions, host, host_store, codecs, .. } = &self.runners;
        let stage = Stage {
            node: self.mesh.id().clone(),
            codecs: codecs.clone(),
            handlers: handlers.clone(),
            hooks: Arc::default(),
            extensions: extensions.with(UnderTest),
            cancel_grace: Duration::ZERO,
        };
        let host = Host::new(self.owner.clone(), host.clone(), fastrand::u64(..));
        Box::pin(actors::run(host, (host_store, &stage), job, max)).await
    }

    async fn run(&self, job: ClaimedJob, drained: &mut Drained) -> Option<Disposition> {
        let (Runners { handlers, extensions, .. }, claim) = (&self.runners, job.claim());
        if self.ask(Start { owner: self.owner.clone(), claims: vec![claim] }).await != [true] {
            return None;
        }
        let attempt = attempt(job.clone(), self.mesh.id().clone(), extensions, false);
        let end = attempted(handlers.clone(), attempt, Duration::ZERO).await;
        if let AttemptEnd::Led { followers, .. } = &end {
            drained.succeeded += followers.len();
        }
        let disposition = job.disposition(handlers[&job.spec.handler].retry_policy(), end);
        self.ask(Finish::new(vec![Ended { claim, disposition: disposition.clone() }])).await;
        Some(disposition)
    }

    /// Returns the unfinished jobs of type `J`, in the order in which they were enqueued.
    /// [Debounced](crate::Enqueue::debounce) jobs that a newer one has replaced are omitted.
    ///
    /// # Panics
    /// Panics if the arguments of one of these jobs cannot be deserialized as `J`.
    pub async fn enqueued<J: Job>(&self) -> Vec<Enqueued<J>> {
        let states = JobState::ALL.into_iter().filter(|state| !state.is_final()).collect();
        let filter = JobFilter { states, handler: J::NAME.parse().ok(), ..JobFilter::default() };
        let (mut all, mut next) = (Vec::new(), Some(None));
        while let Some(before) = next {
            let page = self.ask(ListJobs { filter: filter.clone(), before, max: LIST_MAX }).await;
            for summary in page.jobs {
                let record = self.ask(ReadJob { job: summary.id }).await.expect("none is removed");
                if record.replaced_by.is_some() {
                    continue;
                }
                let job = serde_json::from_str(&record.spec.arguments)
                    .expect("failed to deserialize the job's arguments");
                all.push(Enqueued { job, summary });
            }
            next = page.next.map(Some);
        }
        all.reverse();
        all
    }

    /// Asserts that exactly one unfinished job has the same type and arguments as `job`, and returns its
    /// summary. Arguments are compared as JSON.
    ///
    /// # Panics
    /// Panics if no job matches, or more than one. The message lists the unfinished jobs of type `J`.
    pub async fn assert_enqueued<J: Job>(&self, job: &J) -> JobSummary {
        let json =
            |job: &J| serde_json::to_value(job).expect("failed to serialize the job's arguments");
        let (wanted, mut waiting) = (json(job), self.enqueued::<J>().await);
        let all: serde_json::Value = waiting.iter().map(|it| json(&it.job)).collect();
        waiting.retain(|it| json(&it.job) == wanted);
        assert!(
            waiting.len() == 1,
            "expected exactly one unfinished `{}` job with arguments {wanted}, found: {all}",
            J::NAME
        );
        waiting.remove(0).summary
    }

    /// Returns the job's outcome, or `None` if the job has not finished. This does not wait for the job.
    ///
    /// # Panics
    /// Panics if the job's result cannot be deserialized.
    pub async fn outcome<J: Job>(&self, ticket: &Ticket<J>) -> Option<Outcome<J::Output>> {
        let recorded = self.ask(Lookup { jobs: vec![ticket.id()] }).await.pop()?.recorded?;
        Some(recorded.try_into().expect("failed to deserialize the job's result"))
    }

    async fn ask<R: StoreRequest<Response: Send>>(&self, request: R) -> R::Response {
        self.mesh
            .store()
            .call(request)
            .await
            .expect("the TestMesh's store failed; was its node shut down?")
    }
}

impl Drop for TestMesh {
    fn drop(&mut self) {
        self.mesh.request_shutdown(Duration::ZERO);
    }
}
