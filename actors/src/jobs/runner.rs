//! The type-erased interface through which the executor looks up and runs job handlers.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use indexmap::IndexMap;
use meshwork_protocol::dispatch::executor::{ChunkPosition, ChunkRule};
use meshwork_protocol::id::{HandlerName, NodeId};
use meshwork_protocol::job::{AttemptEnd, ClaimedJob, HandlerRetries, JobSpec};
use tokio::sync::watch;

use crate::jobs::steps::Steps;
use crate::runtime::clock::unix_ms;

/// Values that handlers share, one of each type.
#[derive(Clone, Default)]
pub struct Extensions(Arc<IndexMap<TypeId, Arc<dyn Any + Send + Sync>>>);

impl Extensions {
    /// Creates the extensions from `values`.
    pub fn new(values: HashMap<TypeId, Arc<dyn Any + Send + Sync>>) -> Self {
        Self(Arc::new(values.into_iter().collect()))
    }

    /// Returns a copy that also contains `value`.
    #[must_use]
    pub fn with<T: Send + Sync + 'static>(&self, value: T) -> Self {
        let mut values = IndexMap::clone(&self.0);
        values.insert(TypeId::of::<T>(), Arc::new(value));
        Self(Arc::new(values))
    }

    /// Returns `true` if there is a value of this type.
    pub fn has(&self, of: TypeId) -> bool {
        self.0.contains_key(&of)
    }

    /// Returns the wall-clock time, read from the [`TestClock`] if the extensions contain one.
    pub fn now_ms(&self) -> u64 {
        self.get::<TestClock>().map_or_else(unix_ms, |clock| clock.0.load(Ordering::SeqCst))
    }

    /// Returns the value of type `T`, if there is one.
    pub fn get<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        self.0.get(&TypeId::of::<T>())?.clone().downcast().ok()
    }
}

/// The simulated wall clock of a test, in milliseconds since the Unix epoch.
pub struct TestClock(pub Arc<AtomicU64>);

/// The context that a handler receives for one attempt.
#[derive(Clone)]
pub struct Attempt {
    /// The job and its claim.
    pub job: Arc<ClaimedJob>,
    /// The node that runs the job.
    pub node: NodeId,
    /// Whether this node stole the job from another node.
    pub stolen: bool,
    /// How long the job was in the deque.
    pub in_deque: Duration,
    /// The total time for which the job was due before it started. See [`ClaimedJob::wait`].
    pub waited: Duration,
    /// The values that handlers share.
    pub extensions: Extensions,
    /// Becomes `true` when the job is cancelled.
    pub cancelled: watch::Receiver<bool>,
    /// The job's steps.
    pub steps: Arc<Steps>,
    /// The job's position in a chunk or a turn, if it runs in one. Such an attempt cannot be
    /// suspended, and has no steps.
    pub chunk_position: Option<ChunkPosition>,
}

/// A registered handler.
pub trait HandlerRunner: Send + Sync {
    /// Runs one attempt. Dropping the future cancels it.
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd>;
    /// Returns the time after which an attempt of `job` is dropped. Returns `None` if there is no
    /// timeout, or if the runner enforces it.
    fn timeout(&self, job: &JobSpec) -> Option<Duration>;
    /// Returns how failed attempts are retried.
    fn retries(&self) -> HandlerRetries;
    /// Returns a custom backoff for the failed attempt number `attempt`. Returns `None` if the
    /// retry policy's backoff applies.
    fn backoff(&self, _attempt: u32) -> Option<Duration> {
        None
    }
    /// Returns the version that new runs of a flow get.
    fn version(&self) -> u32 {
        0
    }
    /// Returns the rule that decides when a chunk stops taking jobs and runs, if this is a batch
    /// handler.
    fn chunk_rule(&self) -> Option<ChunkRule> {
        None
    }
}

/// The handlers of a node, by name.
pub type Handlers = IndexMap<HandlerName, Arc<dyn HandlerRunner>>;
