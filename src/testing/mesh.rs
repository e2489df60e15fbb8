//! A node for tests, which runs jobs only when the test requests it.
//!
//! The node is a real node with zero slots, so it never runs jobs itself. The test holds a separate
//! lease in the same store, and claims, runs and finishes jobs by the same rules as a node's executor.
//!
//! The code under test therefore gets a real `Mesh`, and uniqueness, dependencies and backoff are
//! handled by the store's real implementation.

use std::time::{Duration, SystemTime};

use meshwork_actors::live::hub::TEST_LEASE;
use meshwork_actors::request::enqueue::{Job, Ticket};
use meshwork_protocol::flow::REPLAYING;
use meshwork_protocol::id::{Generation, NodeId, Owner};
use meshwork_protocol::job::Disposition;
use meshwork_protocol::job::Postponement;
use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::store::jobs::retention::periods::Retention;
use meshwork_protocol::store::{
    JobQuery, JobStatus, JobSummary, Lookup, ReadJob, Register, Retire,
};
use tokio::sync::oneshot;

use crate::client::Client;
use crate::handlers::store::{ReplaysEveryStep, StepStore};
use crate::jobs::outcome::Outcome;
use crate::node::{Mesh, MeshBuilder, StartError};
use crate::setup::config::Config;
use crate::setup::placement::Placement;
use crate::stores::store::Store;
use crate::testing::clock::SimulatedClock;
use crate::testing::context::ContextBuilder;
use crate::testing::driver::TestDriver;
use crate::testing::runtime::{block_on, like_a_node};

/// A node for tests, with manual job execution and a simulated clock.
///
/// Jobs run only during [`drain`](Self::drain) and [`run_until`](Self::run_until), and the store's clock
/// moves only when you call [`advance`](Self::advance). A `TestMesh` shuts down when it is dropped.
///
/// It works under `#[actix::test]` and every kind of `#[tokio::test]`. Handlers run on the test's task,
/// so a paused tokio clock skips their sleeps. As on a real node, `spawn_local` works and `block_in_place`
/// panics. Local tasks outlive a drain only if the test has an actix `System` or a `LocalSet`.
///
/// It uses the handlers, job options and shared data of the builder, but differs from a real node in
/// these ways:
///
/// - It ignores the builder's store, and never joins other nodes. Its jobs are in memory, unless you
///   pass a database to [`start_on`](Self::start_on).
/// - Jobs that run in worker processes can be enqueued, but never run. The same holds for jobs that
///   take a `PgTransaction`, except on PostgreSQL.
/// - Schedules enqueue their ticks when you drain or list jobs. If the clock has passed several ticks
///   by then, the schedule's catch-up policy applies.
/// - Hooks, rate limits and concurrency limits are ignored.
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
    driver: TestDriver,
}

/// An unfinished job, as returned by [`TestMesh::enqueued`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Enqueued<J> {
    /// The job's deserialized arguments.
    pub job: J,
    /// The job's metadata, including its id, routing key, tenant, priority and due time.
    pub summary: JobSummary,
}

/// The results of the attempts that one call of [`TestMesh::drain`] ran.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Drained {
    /// The number of attempts that succeeded.
    pub succeeded: usize,
    /// The error messages of failed attempts whose jobs will be retried, including panics.
    pub retried: Vec<String>,
    /// The reasons given by attempts that [snoozed](crate::JobError::snooze) their jobs.
    pub snoozed: Vec<String>,
    /// The error messages of attempts whose jobs failed permanently.
    pub dead: Vec<String>,
    /// The error messages of attempts whose flows have [halted](crate::flows::FlowContext::compensate).
    pub halted: Vec<String>,
}

impl Drained {
    fn add(&mut self, end: Disposition) {
        match end {
            Disposition::Succeeded(_) => self.succeeded += 1,
            Disposition::RetryAfter { error, .. } => self.retried.push(error),
            Disposition::GivenUp { error, delay: Halted::DELAY, .. } => self.halted.push(error),
            Disposition::GivenUp { error, kind: Some(Postponement::StepBackoff), .. } => {
                self.retried.push(error);
            }
            Disposition::Snoozed { reason, .. } if reason == REPLAYING => {}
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
    pub async fn start(builder: MeshBuilder) -> Result<Self, StartError> {
        Self::start_on(Store::memory(), builder).await
    }

    /// Starts a test node on the test's own database, and creates the store's tables if they are missing.
    ///
    /// The node sees a job as soon as the transaction that [enqueues](crate::sql) it has committed. Give
    /// each test a new database, as `sqlx::test` does.
    ///
    /// On PostgreSQL, handlers that take a `PgTransaction` run too. Time is real there: backoffs and
    /// delays pass by themselves, [`advance`](Self::advance) panics, and tokio's clock must not be paused.
    ///
    /// # Errors
    /// Returns a [`StartError`] as [`start`](Self::start) does, or if the database cannot be opened.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::{MeshBuilder, prelude::*, testing::TestMesh};
    /// # async fn sign_up(_: &str, _: &str) -> anyhow::Result<()> { Ok(()) }
    /// # async fn example(url: &str, node: MeshBuilder) -> anyhow::Result<()> {
    /// let test = TestMesh::start_on(Store::parse(url)?, node).await?;
    /// sign_up(url, "ada").await?; // inserts a user and a job in one transaction
    /// assert_eq!(test.drain().await.succeeded, 1);
    /// # Ok(()) }
    /// ```
    pub async fn start_on(store: Store, mut builder: MeshBuilder) -> Result<Self, StartError> {
        let is_on_database = !store.is_memory();
        builder.config = Config {
            slots: 0,
            // Use a long term, because the test's own lease is never renewed.
            lease_term: Duration::from_secs(86_400),

            ..Config::new(builder.node_id())
        };
        let mut builder = builder.store(store).retention(Retention::indefinite());
        let clock = SimulatedClock::install(&mut builder.config);
        let builder = builder.sandboxed().placement(Placement::default().tenant_arbiters(1));
        let (mesh, mut runners) = builder.launch_on_own_thread().await?;
        runners.extensions = runners.extensions.with(StepStore::of(mesh.store()));
        if let Some(clock) = &clock {
            runners.extensions = runners.extensions.with(clock.for_handlers());
        }
        let node = NodeId::new(TEST_LEASE).expect("a name");
        let register = Register {
            node: node.clone(),
            at_least: Generation(1),
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 1,
            handlers: runners.set.clone(),
            term: None,
        };
        let registered = mesh.store().call(register).await;
        let registered = registered.inspect_err(|_| mesh.request_shutdown(Duration::ZERO))?;
        let owner = Owner { node, generation: registered.generation };
        Ok(Self { driver: TestDriver { mesh, runners, owner, clock, is_on_database } })
    }

    /// Suspends and replays each flow with a [`FlowContext`](crate::flows::FlowContext) after every step.
    ///
    /// In production a flow can be replayed at any step, but a test rarely does that. With this
    /// option, an ordinary test finds code that depends on hash order, the clock or randomness. A
    /// flow [halts](Drained::halted) if its replay skips a stored step, or changes a child's arguments.
    ///
    /// A suspension waits for the running steps, so none of them may wait for a step that begins later.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::{prelude::*, testing::TestMesh};
    /// # async fn example(node: meshwork::MeshBuilder) -> Result<(), StartError> {
    /// let test = TestMesh::start(node).await?.replay_every_step();
    /// assert!(test.drain().await.halted.is_empty());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn replay_every_step(mut self) -> Self {
        self.driver.runners.extensions = self.driver.runners.extensions.with(ReplaysEveryStep);
        self
    }

    /// Returns the node, to pass to the code under test.
    ///
    /// [`Mesh::outcome`](crate::MeshHandle::outcome) does not run the job. It waits until a call of [`drain`](Self::drain) has
    /// run the job. If your code awaits jobs, pass that code to [`run_until`](Self::run_until).
    pub fn mesh(&self) -> &Mesh {
        &self.driver.mesh
    }

    /// Returns a [`Client`] of this node's store, to pass to code under test that only enqueues.
    ///
    /// # Panics
    /// Panics if the node has been shut down.
    pub async fn client(&self) -> Client {
        let store = Store::shared(self.mesh().store().clone());
        let client = Client::of_node(store, self.mesh().live().clone()).await;
        client.expect("the TestMesh's store failed; was its node shut down?")
    }

    /// Returns a builder for a job context that has this node's shared data. Jobs that a handler
    /// enqueues through the context are stored in this node.
    pub fn context(&self) -> ContextBuilder {
        ContextBuilder::new(self.mesh().id(), self.driver.runners.extensions.clone())
    }

    /// Returns the current wall-clock time according to the store's simulated clock. On PostgreSQL,
    /// returns the real time.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.driver.runners.extensions.now_ms())
    }

    /// Advances the store's simulated clock by `by`, rounded down to whole milliseconds.
    ///
    /// This affects job delays, backoffs and expiry. Attempt timeouts,
    /// [`JobError::retry_at`](crate::JobError::retry_at) and any clocks that handlers read still use
    /// real time.
    ///
    /// # Panics
    /// Panics on PostgreSQL, where the server's clock applies.
    pub fn advance(&self, by: Duration) {
        let clock = self.driver.clock.as_ref().expect(
            "a TestMesh cannot advance the clock of a database server; use Mesh::run_now, or test \
             delays with TestMesh::start",
        );
        if self.driver.is_on_database {
            // The delay of a job in SQLite's inbox begins when the job is imported.
            block_on(self.driver.is_settled());
        }
        clock.advance(by);
    }

    /// Runs due jobs one at a time on the current task, until no job is due.
    ///
    /// This includes jobs that become due during the call, such as follow-up jobs that handlers enqueue.
    ///
    /// When a job [calls](crate::MeshHandle::call) a durable actor, all due messages run while the job waits. If
    /// a message of that actor fails, the clock advances past that message's backoff. A job can
    /// call a job of another type in the same way.
    ///
    /// # Panics
    /// Panics after 100,000 attempts, which usually means that a job keeps enqueuing itself.
    pub async fn drain(&self) -> Drained {
        let mut drained = Drained::default();
        for end in like_a_node(self.driver.drain()).await {
            drained.add(end);
        }
        drained
    }

    /// Runs due jobs, as [`drain`](Self::drain) does, until `future` completes. Returns its output.
    ///
    /// Use this for code that awaits [`Mesh::call`](crate::MeshHandle::call) or [`Mesh::outcome`](crate::MeshHandle::outcome), such as a request handler. The
    /// clock advances over up to 15 s of backoffs of a called job or message, but not over delays and sleeps. An
    /// attempt that has begun is finished before this returns. Jobs that `future` did not await may or may
    /// not have run.
    ///
    /// # Panics
    /// Panics after 100,000 attempts.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::{prelude::*, testing::TestMesh};
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Double(u64);
    /// # impl Job for Double { const NAME: &'static str = "double"; type Output = u64; }
    /// # async fn double(Double(n): Double) -> Result<u64, JobError> { Ok(2 * n) }
    /// # #[actix::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let test = TestMesh::start(Mesh::builder("test").job(double)).await?;
    /// let request = test.mesh().call(Double(21));
    /// assert_eq!(test.run_until(request).await?, 42);
    /// # Ok(()) }
    /// ```
    pub async fn run_until<F: Future>(&self, future: F) -> F::Output {
        let calls = self.mesh().stored_calls().subscribe();
        let (running, ended) = oneshot::channel();
        let run = async {
            let output = future.await;
            drop(running);
            output
        };
        tokio::join!(run, like_a_node(self.driver.serve(calls, ended))).0
    }

    /// Returns the unfinished jobs of type `J`, in the order in which they were enqueued.
    /// [Debounced](crate::Enqueue::debounce) jobs that a newer one has replaced are omitted.
    ///
    /// # Panics
    /// Panics if the arguments of one of these jobs cannot be deserialized as `J`.
    pub async fn enqueued<J: Job>(&self) -> Vec<Enqueued<J>> {
        self.driver.enqueue_ticks().await;
        let mut query = JobQuery::default();
        query.statuses = JobStatus::ALL.into_iter().filter(|status| !status.is_final()).collect();
        (query.handler, query.newest_first) = (J::NAME.parse().ok(), true);
        let mut all = Vec::new();
        for summary in self.driver.find(query).await {
            let record =
                self.driver.ask(ReadJob { job: summary.id }).await.expect("none is removed");
            if record.replaced_by.is_some() {
                continue;
            }
            let job = serde_json::from_str(&record.spec.arguments)
                .expect("failed to deserialize the job's arguments");
            all.push(Enqueued { job, summary });
        }
        all.reverse();
        all
    }

    /// Asserts that exactly one unfinished job has the same type and arguments as `job`, and returns its
    /// summary. Arguments are compared as JSON.
    ///
    /// # Panics
    /// Panics unless exactly one job matches. The panic message lists the unfinished jobs of type
    /// `J`.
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
        let recorded = self.driver.ask(Lookup { jobs: vec![ticket.id()] }).await.pop()?.recorded?;
        Some(recorded.try_into().expect("failed to deserialize the job's result"))
    }
}

impl Drop for TestMesh {
    fn drop(&mut self) {
        self.mesh().store().retire.tell(Retire { owner: self.driver.owner.clone() });
        self.mesh().request_shutdown(Duration::ZERO);
    }
}
