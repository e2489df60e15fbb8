//! A node whose jobs run when a test says so.
//!
//! The node is a real one without slots. Beside it the test has a lease of its own in the same store, and claims, runs
//! and finishes jobs by the rules that executors follow.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use meshwork_actors::jobs::attempt::attempted;
use meshwork_actors::jobs::enqueue::{Job, Ticket};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::StoreClock;
use meshwork_actors::store::messages::StoreRequest;
use meshwork_protocol::handlers::HandlerSet;
use meshwork_protocol::id::{Generation, NodeId, Owner};
use meshwork_protocol::job::{ClaimedJob, Disposition, JobState};
use meshwork_protocol::store::limits::LIST_MAX;
use meshwork_protocol::store::{
    ClaimDue, Ended, Finish, JobFilter, JobSummary, ListJobs, Lookup, ReadJob, Register, Start,
};

use crate::node::{Config, Mesh, MeshBuilder, Runners, StartError};
use crate::outcome::Outcome;
use crate::testing::context::{ContextBuilder, attempt};
use crate::wiring::placement::Placement;

/// Attempts of one drain: a job that enqueues itself would never let it end.
const DRAIN_ATTEMPTS_MAX: usize = 100_000;

/// A node whose jobs run only in [`drain`](Self::drain), by a clock that stands until it is
/// [advanced](Self::advance). It works under `#[actix::test]` and `#[tokio::test]`, and ends when it is dropped.
///
/// Of its builder it takes the handlers, their options and their data. Whatever else that says, it has a store in
/// memory and joins nobody. Jobs that take a `PgTransaction` or run in workers can be enqueued, and stay waiting.
/// Periodic jobs, hooks, and limits of rate and concurrency do not apply, and a handler that runs is not told of a
/// cancellation. Its methods panic where the node was shut down.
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

/// A job that waits.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Enqueued<J> {
    /// Its arguments.
    pub job: J,
    /// Its id, key, tenant and priority, and when it is due.
    pub summary: JobSummary,
}

/// The attempts of one drain, by how they ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Drained {
    /// With a result.
    pub succeeded: usize,
    /// The errors of those that are to be tried again.
    pub retried: Vec<String>,
    /// The reasons of those that go on later.
    pub snoozed: Vec<String>,
    /// The errors of those that failed for good, by a panic too.
    pub dead: Vec<String>,
}

impl TestMesh {
    /// Starts it, on threads of its own.
    ///
    /// # Errors
    /// [`StartError`], as a node with these handlers would have.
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
        let kept = &mut builder.config.retention;
        (kept.succeeded, kept.cancelled, kept.dead) = (None, None, None);
        let builder = builder.isolated().placement(Placement::default().tenant_arbiters(1));
        let (mesh, runners) = builder.launch_on_own_thread().await?;
        let node = NodeId::new("TestMesh::drain").expect("a name");
        let register = Register {
            node: node.clone(),
            at_least: Generation(1),
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 1,
            handlers: HandlerSet::new(runners.handlers.keys().cloned())?,
        };
        let owner = Owner { node, generation: mesh.store().call(register).await?.generation };
        Ok(Self { mesh, runners, owner, now_ms })
    }

    /// The node, for the code under test. Its [`outcome`](Mesh::outcome) waits for a [`drain`](Self::drain).
    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// A context on this node, with its data: what the handler enqueues waits here.
    pub fn context(&self) -> ContextBuilder {
        ContextBuilder::new(self.mesh.id(), self.runners.extensions.clone())
    }

    /// The time of day by the clock of the store.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.now_ms.load(Ordering::SeqCst))
    }

    /// Moves that clock, in whole milliseconds: for delays, backoffs and expiry. Time limits of attempts, and clocks
    /// that handlers read, stay real; so does that of [`JobError::retry_at`](crate::JobError::retry_at).
    pub fn advance(&self, by: Duration) {
        let by = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        self.now_ms.update(Ordering::SeqCst, Ordering::SeqCst, |now| now.saturating_add(by));
    }

    /// Runs all jobs that are due, one after another on this task, and those that become due by that.
    ///
    /// # Panics
    /// After 100,000 attempts.
    pub async fn drain(&self) -> Drained {
        let mut drained = Drained::default();
        for _ in 0..DRAIN_ATTEMPTS_MAX {
            let claim =
                ClaimDue { owner: self.owner.clone(), max: 1, start: 0, except: Arc::default() };
            let Some(job) = self.ask(claim).await.pop() else { return drained };
            match self.run(job).await {
                Some(Disposition::Succeeded(_)) => drained.succeeded += 1,
                Some(Disposition::RetryAfter { error, .. }) => drained.retried.push(error),
                Some(Disposition::GivenUp { error, .. }) => drained.snoozed.push(error),
                Some(Disposition::Dead(error) | Disposition::Interrupted(error)) => {
                    drained.dead.push(error);
                }
                _ => {}
            }
        }
        panic!("jobs are still due after {DRAIN_ATTEMPTS_MAX} attempts: does one enqueue itself?");
    }

    async fn run(&self, job: ClaimedJob) -> Option<Disposition> {
        let (Runners { handlers, extensions }, claim) = (&self.runners, job.claim());
        if self.ask(Start { owner: self.owner.clone(), claims: vec![claim] }).await != [true] {
            return None;
        }
        let attempt = attempt(job.clone(), self.mesh.id().clone(), extensions.clone(), false);
        let end = attempted(handlers.clone(), attempt, Duration::ZERO).await;
        let disposition = job.disposition(handlers[&job.spec.handler].retry_policy(), end);
        self.ask(Finish { ended: vec![Ended { claim, disposition: disposition.clone() }] }).await;
        Some(disposition)
    }

    /// The jobs of a kind that have not ended, in the order in which they were accepted.
    ///
    /// # Panics
    /// Where the arguments of one do not decode.
    pub async fn enqueued<J: Job>(&self) -> Vec<Enqueued<J>> {
        let states = JobState::ALL.into_iter().filter(|state| !state.is_final()).collect();
        let filter = JobFilter { states, handler: J::NAME.parse().ok(), ..JobFilter::default() };
        let (mut all, mut next) = (Vec::new(), Some(None));
        while let Some(before) = next {
            let page = self.ask(ListJobs { filter: filter.clone(), before, max: LIST_MAX }).await;
            for summary in page.jobs {
                let record = self.ask(ReadJob { job: summary.id }).await.expect("none is removed");
                let job = serde_json::from_str(&record.spec.arguments).expect("arguments decode");
                all.push(Enqueued { job, summary });
            }
            next = page.next.map(Some);
        }
        all.reverse();
        all
    }

    /// Returns how the one waiting job stands that has these arguments, compared as JSON.
    ///
    /// # Panics
    /// Where there is none, or more than one; with those of its kind that do wait.
    pub async fn assert_enqueued<J: Job>(&self, job: &J) -> JobSummary {
        let json = |job: &J| serde_json::to_value(job).expect("arguments are JSON");
        let (wanted, mut waiting) = (json(job), self.enqueued::<J>().await);
        let all: serde_json::Value = waiting.iter().map(|it| json(&it.job)).collect();
        waiting.retain(|it| json(&it.job) == wanted);
        assert!(waiting.len() == 1, "one `{}` with {wanted} should wait; these do: {all}", J::NAME);
        waiting.remove(0).summary
    }

    /// The outcome of a job, without waiting; `None` while it has not ended.
    ///
    /// # Panics
    /// Where its result does not decode.
    pub async fn outcome<J: Job>(&self, ticket: &Ticket<J>) -> Option<Outcome<J::Output>> {
        let recorded = self.ask(Lookup { jobs: vec![ticket.id()] }).await.pop()?.recorded?;
        Some(recorded.try_into().expect("the result decodes"))
    }

    async fn ask<R: StoreRequest<Response: Send>>(&self, request: R) -> R::Response {
        self.mesh.store().call(request).await.expect("the node of the TestMesh runs")
    }
}

impl Drop for TestMesh {
    fn drop(&mut self) {
        self.mesh.request_shutdown(Duration::ZERO);
    }
}
