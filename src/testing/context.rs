//! Builds a `JobContext` and calls a handler with it, for unit tests that need no node.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use meshwork_actors::jobs::runner::{Attempt, Extensions};
use meshwork_actors::request::enqueue::{Enqueue, Job, UntypedEnqueue};
use meshwork_protocol::id::{FencingToken, JobId, NodeId, Tenant};
use meshwork_protocol::job::fields::decode_whole;
use meshwork_protocol::job::{ClaimedJob, JobSpec, RetryPolicy, schedule_origin};
use meshwork_protocol::store::StepRecord;
use meshwork_protocol::store::flows::runs::StoredFlow;
use meshwork_protocol::time::Instant;
use serde::Serialize;
use tokio::sync::watch;

use crate::flows::engine::attempt::conclude;
use crate::handlers::asynchronous::JobHandler;
use crate::handlers::blocking::BlockingHandler;
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::shutdown::ShutdownRequested;
use crate::handlers::store::{StepStore, UnderTest};

/// Returns a builder for a [`JobContext`] with which to unit-test a handler.
///
/// By default, the context describes the first attempt of a job with a new id. The context has no
/// node, so a handler cannot enqueue jobs through it. For a handler that enqueues jobs, use
/// [`TestMesh::context`](super::TestMesh::context).
///
/// # Examples
///
/// ```
/// let cx = meshwork::testing::context().attempt(3).tenant("acme").data(7_u32).build();
/// assert_eq!((cx.attempt(), cx.data::<u32>().as_deref()), (3, Some(&7)));
/// ```
pub fn context() -> ContextBuilder {
    ContextBuilder::new(&NodeId::new("test").expect("a name"), Extensions::default())
}

/// A builder for a test [`JobContext`], created by [`context`] or
/// [`TestMesh::context`](super::TestMesh::context).
///
/// # Examples
///
/// ```
/// use meshwork::{prelude::*, testing};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Fetch;
/// # impl Job for Fetch { const NAME: &'static str = "fetch"; type Output = bool; }
///
/// async fn is_last_attempt(_: Fetch, cx: JobContext) -> Result<bool, JobError> {
///     Ok(cx.attempt() == cx.max_attempts())
/// }
///
/// # #[actix::main] async fn main() {
/// let cx = testing::context().attempt(3).max_attempts(3).build();
/// assert_eq!(testing::run(is_last_attempt, &Fetch, &cx).await, Ok(true));
/// # }
/// ```
#[must_use = "call build() to create the context"]
pub struct ContextBuilder {
    spec: JobSpec,
    attempt: u32,
    extensions: Extensions,
    is_cancelled: bool,
    flow: StoredFlow,
    tick: Option<SystemTime>,
}

impl ContextBuilder {
    pub(super) fn new(node: &NodeId, extensions: Extensions) -> Self {
        let spec =
            UntypedEnqueue::new("test", &()).expect("a job").into_job(node, 0, &Default::default());
        Self {
            spec,
            attempt: 1,
            extensions,
            is_cancelled: false,
            flow: StoredFlow::default(),
            tick: None,
        }
    }

    /// Adds a shared value that the handler can take as [`Data`](crate::Data).
    pub fn data<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.extensions = self.extensions.with(value);
        self
    }

    /// Sets the job's id. Defaults to a newly generated id.
    pub fn id(mut self, id: JobId) -> Self {
        self.spec.id = id;
        self
    }

    /// Sets the attempt number, which is also used as the fencing token. Defaults to 1, the first
    /// attempt.
    pub fn attempt(mut self, attempt: u32) -> Self {
        self.attempt = attempt;
        self
    }

    /// Sets the [version](crate::flows::FlowContext::version) with which the flow began. Defaults to 0.
    pub fn version(mut self, version: u32) -> Self {
        self.flow.version = version;
        self
    }

    /// Sets the job's maximum number of attempts. Defaults to [`UNCOUNTED`](crate::jobs::UNCOUNTED).
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.spec.max_attempts = attempts;
        self
    }

    /// Sets the job's routing key. By default the job has none.
    pub fn key(mut self, key: &str) -> Self {
        self.spec.key = Some(key.into());
        self
    }

    /// Marks the job as enqueued for this [tick](JobContext::tick) of a schedule. The tick also
    /// becomes the timestamp of the job's id.
    pub fn tick(mut self, tick: SystemTime) -> Self {
        self.tick = Some(tick);
        self
    }

    /// Sets the tenant that the job belongs to.
    ///
    /// # Panics
    /// Panics if `tenant` is not 1 to 64 bytes of printable text.
    #[track_caller]
    pub fn tenant(mut self, tenant: &str) -> Self {
        self.spec.tenant = Tenant::new(tenant).expect("invalid tenant name");
        self
    }

    /// Adds a [step](crate::flows::FlowContext::step) that an earlier attempt has finished with `result`.
    ///
    /// # Panics
    /// Panics if `result` cannot be serialized as JSON.
    #[track_caller]
    pub fn step(mut self, name: &str, result: &impl Serialize) -> Self {
        let json = serde_json::to_string(result).expect("failed to serialize the step's result");
        self.flow.steps.push(StepRecord::new(name.into(), 1, 0, Some(json.into()), None));
        self
    }

    /// Adds a [sleep](crate::flows::FlowContext::sleep) that is already over.
    pub fn slept(mut self, name: &str) -> Self {
        self.flow.steps.push(StepRecord::new(name.into(), 1, 0, None, Some(0)));
        self
    }

    /// Marks the job as cancelled, so that [`JobContext::is_cancelled`] returns `true`.
    pub fn cancelled(mut self) -> Self {
        self.is_cancelled = true;
        self
    }

    /// Marks the node as shutting down, so that [`JobContext::is_shutting_down`] returns `true`.
    pub fn shutting_down(self) -> Self {
        self.data(ShutdownRequested(watch::channel(Some(Instant::ZERO)).1))
    }

    /// Builds the context.
    pub fn build(mut self) -> JobContext {
        let node = self.spec.origin.clone();
        if let Some(tick) = self.tick {
            let since = tick.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            let random = std::array::from_fn(|at| self.spec.id.as_bytes()[6 + at]);
            self.spec.id = JobId::from_parts(since.as_millis() as u64, random);
            self.spec.origin = schedule_origin();
        }
        let job = ClaimedJob {
            spec: Arc::new(self.spec),
            token: FencingToken(self.attempt.into()),
            attempt: self.attempt,
            due_for: Duration::ZERO,
            failing_for: Duration::ZERO,
            started_in: None,
            is_suspect: false,
            permit: Default::default(),
            has_steps: false,
        };
        let extensions = self.extensions.with(StepStore::Test(Mutex::new(self.flow)));
        JobContext(attempt(job, node, &extensions, self.is_cancelled))
    }
}

pub(super) fn attempt(
    job: ClaimedJob,
    node: NodeId,
    extensions: &Extensions,
    is_cancelled: bool,
) -> Attempt {
    let (waited, cancelled) = (job.due_for, watch::channel(is_cancelled).1);
    let (job, extensions, steps) = (Arc::new(job), extensions.with(UnderTest), Arc::default());
    Attempt {
        job,
        node,
        stolen: false,
        in_deque: Duration::ZERO,
        waited,
        extensions,
        cancelled,
        steps,
        chunk_position: None,
    }
}

/// Calls an async handler once, in the way that a node would.
///
/// The job is serialized to JSON and back, and the other arguments are extracted from `cx`. No timeout
/// applies, and a panic in the handler propagates to the test. See [`ContextBuilder`] for an example.
///
/// The context keeps a flow's [steps](crate::flows::FlowContext::step), so another call with the same context
/// resumes after them. A [sleep](crate::flows::FlowContext::sleep) snoozes the first call, and is over in the next.
///
/// # Errors
/// Returns the handler's error, or the error of an argument that could not be extracted. Returns a
/// permanent error if the job cannot be serialized to JSON and back.
///
/// # Examples
///
/// ```
/// # use meshwork::prelude::*;
/// use meshwork::testing;
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Double(u64);
/// # impl Job for Double { const NAME: &'static str = "double"; type Output = u64; }
///
/// async fn double(Double(number): Double) -> Result<u64, JobError> {
///     Ok(2 * number)
/// }
///
/// # #[actix::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cx = testing::context().build();
/// assert_eq!(testing::run(double, &Double(21), &cx).await, Ok(42));
/// # Ok(()) }
/// ```
pub async fn run<J: Job, Args>(
    handler: impl JobHandler<J, Args>,
    job: &J,
    cx: &JobContext,
) -> Result<J::Output, JobError> {
    let cx = next_run(cx);
    let returned = handler.call(as_stored(job)?, &cx).await;
    if let Err(error) = &returned
        && cx.is_flow()
    {
        conclude(&cx, error.clone().into_end(), RetryPolicy::default()).await;
    }
    returned
}

/// Calls a [blocking handler](crate::MeshBuilder::job_blocking) once on the current thread. This is the
/// synchronous counterpart of [`run`].
///
/// # Errors
/// Fails for the same reasons as [`run`].
#[expect(
    clippy::needless_pass_by_value,
    reason = "a function is given by its name, as to the builder"
)]
pub fn run_blocking<J: Job, Args>(
    handler: impl BlockingHandler<J, Args>,
    job: &J,
    cx: &JobContext,
) -> Result<J::Output, JobError> {
    handler.call(as_stored(job)?, &next_run(cx))
}

/// Returns the context for another run of the handler, which has not reached any step yet.
fn next_run(cx: &JobContext) -> JobContext {
    JobContext(Attempt { steps: Arc::default(), ..cx.0.clone() })
}

fn as_stored<J: Job>(job: &J) -> Result<J, JobError> {
    let stored = Enqueue::new(job).into_untyped().map_err(JobError::permanent)?;
    decode_whole(&stored.arguments)
        .map_err(|e| JobError::permanent(format!("failed to deserialize the job's arguments: {e}")))
}
