//! The type-erased interface through which the executor looks up and runs job handlers.

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_protocol::id::{HandlerName, NodeId};
use meshwork_protocol::job::{AttemptEnd, ClaimedJob, JobSpec, RetryPolicy};
use meshwork_protocol::jobs::executor::{ChunkRule, Seat};
use tokio::sync::watch;

use crate::jobs::steps::Steps;
use crate::runtime::clock::unix_ms;

/// Values that handlers share, one of each type.
#[derive(Clone, Default)]
pub struct Extensions(Arc<HashMap<TypeId, Arc<dyn Any + Send + Sync>>>);

impl Extensions {
    /// The given values.
    pub fn new(values: HashMap<TypeId, Arc<dyn Any + Send + Sync>>) -> Self {
        Self(Arc::new(values))
    }

    /// The same, and one more.
    #[must_use]
    pub fn with<T: Send + Sync + 'static>(&self, value: T) -> Self {
        let mut values = HashMap::clone(&self.0);
        values.insert(TypeId::of::<T>(), Arc::new(value));
        Self::new(values)
    }

    /// Whether there is a value of this type.
    pub fn has(&self, of: TypeId) -> bool {
        self.0.contains_key(&of)
    }

    /// Returns the wall-clock time, by the [`TestClock`] if there is one.
    pub fn now_ms(&self) -> u64 {
        self.get::<TestClock>().map_or_else(unix_ms, |clock| clock.0.load(Ordering::SeqCst))
    }

    /// The value of type `T`.
    pub fn get<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        self.0.get(&TypeId::of::<T>())?.clone().downcast().ok()
    }
}

/// The simulated wall clock of a test, in milliseconds since the Unix epoch.
pub struct TestClock(pub Arc<AtomicU64>);

/// What a handler is told of its attempt.
#[derive(Clone)]
pub struct Attempt {
    /// The job and the claim it runs by.
    pub job: Arc<ClaimedJob>,
    /// The node that runs it.
    pub node: NodeId,
    /// Whether this node stole it from another.
    pub stolen: bool,
    /// How long the job was in the deque.
    pub in_deque: Duration,
    /// How long it was due in all, by [`ClaimedJob::wait`].
    pub waited: Duration,
    /// What handlers share.
    pub extensions: Extensions,
    /// Turns true when somebody cancels the job.
    pub cancelled: watch::Receiver<bool>,
    /// The job's steps.
    pub steps: Arc<Steps>,
    /// Its place in a chunk or a turn. Such an attempt cannot be suspended, and has no steps.
    pub seat: Option<Seat>,
}

/// A registered handler.
pub trait Runner: Send + Sync {
    /// Runs one attempt. Dropping the future cancels it.
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd>;
    /// How long an attempt of `job` may take; it is dropped then. `None` also where the runner sees to it.
    fn timeout(&self, job: &JobSpec) -> Option<Duration>;
    /// How failed attempts are repeated.
    fn retry_policy(&self) -> RetryPolicy;
    /// The pause after attempt number `attempt` failed, in place of that of the policy.
    fn backoff(&self, _attempt: u32) -> Option<Duration> {
        None
    }
    /// The version that new runs of a flow get.
    fn version(&self) -> u32 {
        0
    }
    /// When the node closes the chunks of a batch handler.
    fn chunk_rule(&self) -> Option<ChunkRule> {
        None
    }
}

/// The handlers of a node, by name.
pub type Handlers = BTreeMap<HandlerName, Arc<dyn Runner>>;
