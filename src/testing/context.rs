//! One attempt, made up.

use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::jobs::enqueue::{Job, UntypedEnqueue};
use meshwork_actors::jobs::runner::{Attempt, Extensions};
use meshwork_protocol::id::{FencingToken, JobId, NodeId, Tenant};
use meshwork_protocol::job::{ClaimedJob, JobSpec};
use meshwork_protocol::time::Instant;
use tokio::sync::watch;

use crate::handler::asynchronous::JobHandler;
use crate::handler::blocking::BlockingHandler;
use crate::handler::shutdown::ShutdownRequested;
use crate::handler::{JobContext, JobError};

/// The first of 5 attempts of a job with a fresh id, on no node. For a handler that enqueues, begin with
/// [`TestMesh::context`](super::TestMesh::context) instead.
///
/// ```
/// let cx = meshwork::testing::context().attempt(3).tenant("acme").data(7_u32).build();
/// assert_eq!((cx.attempt(), cx.data::<u32>().as_deref()), (3, Some(&7)));
/// ```
pub fn context() -> ContextBuilder {
    ContextBuilder::new(&NodeId::new("test").expect("a name"), Extensions::default())
}

/// A [`JobContext`] that is being made up.
#[must_use = "build() gives the context"]
pub struct ContextBuilder {
    spec: JobSpec,
    attempt: u32,
    extensions: Extensions,
    is_cancelled: bool,
}

impl ContextBuilder {
    pub(super) fn new(node: &NodeId, extensions: Extensions) -> Self {
        let spec = UntypedEnqueue::new("test", &()).expect("a job").into_spec(
            node,
            0,
            &Default::default(),
        );
        Self { spec, attempt: 1, extensions, is_cancelled: false }
    }

    /// A value that the handler takes as [`Data`](crate::Data).
    pub fn data<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.extensions = self.extensions.with(value);
        self
    }

    /// The job's id.
    pub fn id(mut self, id: JobId) -> Self {
        self.spec.id = id;
        self
    }

    /// Which attempt it is, from 1; also its fencing token.
    pub fn attempt(mut self, attempt: u32) -> Self {
        self.attempt = attempt;
        self
    }

    /// How many attempts the job has.
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.spec.max_attempts = attempts;
        self
    }

    /// The job's key.
    pub fn key(mut self, key: &str) -> Self {
        self.spec.key = Some(key.into());
        self
    }

    /// Whose job it is.
    ///
    /// # Panics
    /// Where that is not 1 to 64 bytes of visible text.
    #[track_caller]
    pub fn tenant(mut self, tenant: &str) -> Self {
        self.spec.tenant = Tenant::new(tenant).expect("the name of a tenant");
        self
    }

    /// Somebody has cancelled the job.
    pub fn cancelled(mut self) -> Self {
        self.is_cancelled = true;
        self
    }

    /// The node shuts down.
    pub fn shutting_down(self) -> Self {
        self.data(ShutdownRequested(watch::channel(Some(Instant::ZERO)).1))
    }

    /// The context.
    pub fn build(self) -> JobContext {
        let node = self.spec.origin.clone();
        let job = ClaimedJob {
            spec: Arc::new(self.spec),
            token: FencingToken(self.attempt.into()),
            attempt: self.attempt,
            due_for: Duration::ZERO,
            started_in: None,
            is_suspect: false,
        };
        JobContext(attempt(job, node, self.extensions, self.is_cancelled))
    }
}

pub(super) fn attempt(
    job: ClaimedJob,
    node: NodeId,
    extensions: Extensions,
    is_cancelled: bool,
) -> Attempt {
    let (waited, cancelled) = (job.due_for, watch::channel(is_cancelled).1);
    let job = Arc::new(job);
    Attempt { job, node, stolen: false, in_deque: Duration::ZERO, waited, extensions, cancelled }
}

/// Calls a handler as a node would: the job goes through JSON, and the other arguments are taken from `cx`. It has no
/// time limit, and a panic is the test's.
///
/// # Errors
/// That of the handler or of an argument; a permanent one where the job does not come back from JSON.
pub async fn run<J: Job, Args>(
    handler: impl JobHandler<J, Args>,
    job: &J,
    cx: &JobContext,
) -> Result<J::Output, JobError> {
    handler.call(as_stored(job)?, cx).await
}

/// The same for a handler of [`job_blocking`](crate::MeshBuilder::job_blocking), on this thread.
///
/// # Errors
/// As [`run`].
#[expect(
    clippy::needless_pass_by_value,
    reason = "a function is given by its name, as to the builder"
)]
pub fn run_blocking<J: Job, Args>(
    handler: impl BlockingHandler<J, Args>,
    job: &J,
    cx: &JobContext,
) -> Result<J::Output, JobError> {
    handler.call(as_stored(job)?, cx)
}

fn as_stored<J: Job>(job: &J) -> Result<J, JobError> {
    let stored = UntypedEnqueue::new(J::NAME, job).map_err(JobError::permanent)?;
    serde_json::from_str(&stored.arguments)
        .map_err(|e| JobError::permanent(format!("arguments do not decode: {e}")))
}
