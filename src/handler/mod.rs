//! Handlers as a user writes them: async functions of a job, and of what else they take.

pub(crate) mod asynchronous;
pub(crate) mod blocking;
pub(crate) mod enqueuer;
mod error;
pub(crate) mod hook;
pub(crate) mod late;
pub(crate) mod not_begun;
pub(crate) mod options;
pub(crate) mod prerequisites;
pub(crate) mod progress;
pub(crate) mod shutdown;
mod signature;
#[cfg(feature = "postgres")]
pub(crate) mod transaction;

use std::any::{TypeId, type_name};
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::jobs::enqueue::{Enqueue, EnqueueError, Job, Ticket};
use meshwork_actors::jobs::runner::Attempt;
use meshwork_protocol::id::{JobId, NodeId, QueueName, Tenant};
use meshwork_protocol::job::AttemptEnd;
use meshwork_protocol::limits::RESULT_BYTES_MAX;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::trace::TraceContext;

use self::enqueuer::Enqueuer;
pub use self::error::JobError;
use self::late::LateData;
use self::prerequisites::Prerequisites;

/// A value that handlers share, given to the builder with `.data(..)`.
pub struct Data<T: ?Sized>(Arc<T>);

impl<T> Data<T> {
    /// Wraps a value, for tests of a handler.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T: ?Sized> Data<T> {
    /// The shared value.
    pub fn into_inner(self) -> Arc<T> {
        self.0
    }
}

impl<T: ?Sized> Clone for Data<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: ?Sized> Deref for Data<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: ?Sized + fmt::Debug> fmt::Debug for Data<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What a handler may know of its attempt.
#[derive(Clone)]
pub struct JobContext(pub(crate) Attempt);

impl JobContext {
    /// The value of this type that the builder was given with `.data(..)`, or the node with `.provide(..)`.
    pub fn data<T: Send + Sync + 'static>(&self) -> Option<Data<T>> {
        let late = || self.0.extensions.get::<LateData>()?.0.borrow().get();
        self.0.extensions.get().or_else(late).map(Data)
    }

    /// The job's id.
    pub fn id(&self) -> JobId {
        self.0.job.spec.id
    }

    /// The name of its handler.
    pub fn handler(&self) -> &str {
        self.0.job.spec.handler.as_str()
    }

    /// How long it was due before this attempt, as far as this node knows: of a stolen job that had a delay, or
    /// an earlier attempt, the time before the steal is missing.
    pub fn waited(&self) -> Duration {
        self.0.waited
    }

    /// Which attempt this is; 1 is the first.
    pub fn attempt(&self) -> u32 {
        self.0.job.attempt
    }

    /// How many attempts the job has, at least 1.
    pub fn max_attempts(&self) -> u32 {
        self.0.job.spec.max_attempts
    }

    /// Greater than that of every earlier attempt of the job: a system outside that remembers the greatest
    /// which it has seen for the job can refuse what a node does that was taken for dead.
    pub fn fencing_token(&self) -> u64 {
        self.0.job.token.0
    }

    /// Waits until somebody [cancels](crate::Mesh::cancel) the job. The handler has a few seconds from then on
    /// ([`MeshBuilder::cancel_grace`](crate::MeshBuilder::cancel_grace)) to leave things in order and return.
    pub async fn cancelled(&self) {
        let mut cancelled = self.0.cancelled.clone();
        if cancelled.wait_for(|cancelled| *cancelled).await.is_err() {
            // The attempt is over, and nobody can cancel it any more.
            std::future::pending::<()>().await;
        }
    }

    /// Whether somebody has cancelled the job: for handlers that do not await.
    pub fn is_cancelled(&self) -> bool {
        *self.0.cancelled.borrow()
    }

    /// The key that placed it, if it has one.
    pub fn key(&self) -> Option<&str> {
        self.0.job.spec.key.as_deref()
    }

    /// The tenant whose job it is.
    pub fn tenant(&self) -> &Tenant {
        &self.0.job.spec.tenant
    }

    /// The queue that it waited in.
    pub fn queue(&self) -> &str {
        self.0.job.spec.terms.queue.as_ref().map_or(QueueName::DEFAULT, QueueName::as_str)
    }

    /// The node that runs it.
    pub fn node(&self) -> &NodeId {
        &self.0.node
    }

    /// The node that accepted it.
    pub fn origin(&self) -> &NodeId {
        &self.0.job.spec.origin
    }

    /// Whether the node stole it from another.
    pub fn is_stolen(&self) -> bool {
        self.0.stolen
    }

    /// What the job is part of, as [`Enqueue::trace_context`](crate::Enqueue::trace_context) said it: the parent of
    /// the handler's own spans.
    pub fn trace_context(&self) -> Option<&TraceContext> {
        self.0.job.spec.terms.trace.as_ref()
    }

    /// Accepts another job, as [`Mesh::enqueue`](crate::Mesh::enqueue) does. It is part of the same trace, unless
    /// it has one of its own.
    ///
    /// It is stored at once, and a further attempt of this job stores another one: unless it has an
    /// [`id`](crate::Enqueue::id) that follows from this job's, or has not ended by then and has such a
    /// [`unique`](crate::Enqueue::unique) key. But where the handler takes a `PgTransaction`, the job is part of that:
    /// there is one if this one succeeds.
    ///
    /// While the node [shuts down](Self::shutting_down), and `Mesh::enqueue` refuses jobs, those of its handlers are
    /// stored all the same, and other nodes run them.
    ///
    /// # Errors
    /// [`EnqueueError`].
    pub async fn enqueue<J: Job>(&self, job: Enqueue<J>) -> Result<Ticket<J>, EnqueueError> {
        let job = match self.trace_context() {
            Some(trace) => job.within(trace),
            None => job,
        };
        let enqueuer = self.enqueuer()?;
        #[cfg(feature = "postgres")]
        if let Some(transaction) = self.transaction() {
            return enqueuer.enqueue_in(&*transaction, job).await;
        }
        enqueuer.enqueue_of_handler(job).await
    }

    /// What became of the jobs that this one has waited for: those that it [depends
    /// on](crate::Enqueue::after), or whose [callback](crate::Batch::then) it is.
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # struct Summarise;
    /// # impl Job for Summarise { const NAME: &'static str = "summarise"; type Output = u64; }
    /// /// After jobs that return their bytes.
    /// async fn summarise(_: Summarise, cx: JobContext) -> Result<u64, JobError> {
    ///     let (mut bytes, mut jobs) = (0, cx.prerequisites()?);
    ///     while let Some(job) = jobs.next().await? {
    ///         bytes += job.outcome::<u64>()?.succeeded().unwrap_or(0);
    ///     }
    ///     Ok(bytes)
    /// }
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Unusable`], where no node runs the attempt.
    pub fn prerequisites(&self) -> Result<Prerequisites, StoreError> {
        Ok(Prerequisites::new(self.enqueuer()?.prerequisites.clone(), self.id()))
    }

    fn enqueuer(&self) -> Result<Arc<Enqueuer>, StoreError> {
        self.0.extensions.get().ok_or_else(|| {
            StoreError::Unusable("this JobContext has no node: use TestMesh::context".into())
        })
    }

    #[cfg(feature = "postgres")]
    fn transaction(&self) -> Option<transaction::PgTransaction> {
        self.0.extensions.get::<transaction::PgTransaction>().map(|open| (*open).clone())
    }
}

impl fmt::Debug for JobContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id();
        f.debug_struct("JobContext").field("id", &id).field("attempt", &self.attempt()).finish()
    }
}

/// A value that a handler can take beside its job, made for each attempt of what is known of it.
///
/// ```
/// use meshwork::{DataType, FromAttempt, prelude::*};
///
/// struct Pool;
/// struct Connection(Data<Pool>);
///
/// impl FromAttempt for Connection {
///     fn needs() -> Vec<DataType> {
///         vec![DataType::of::<Pool>()]
///     }
///
///     fn from_attempt(cx: &JobContext) -> Result<Self, JobError> {
///         cx.data().map(Self).ok_or_else(|| JobError::permanent("no pool"))
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "a handler cannot take `{Self}` after its job",
    label = "this handler has an argument of the type `{Self}`",
    note = "take `Data<{Self}>`, and give the builder the value by `.data(..)`; or make it a field of the job",
    note = "a handler takes its job first, then `meshwork::Data<T>`, `JobContext`, `PgTransaction`, or what implements `FromAttempt`"
)]
pub trait FromAttempt: Sized + 'static {
    /// The types of the values that it takes from the builder's `.data(..)`: the start of a node
    /// fails where one was not given.
    fn needs() -> Vec<DataType> {
        Vec::new()
    }

    /// The value for one attempt.
    ///
    /// # Errors
    /// [`JobError`], which ends the attempt before its handler runs.
    fn from_attempt(cx: &JobContext) -> Result<Self, JobError>;
}

/// A type of which the builder may be given a value with `.data(..)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataType {
    pub(crate) id: TypeId,
    pub(crate) name: &'static str,
}

impl DataType {
    /// The type `T`.
    pub fn of<T: 'static>() -> Self {
        Self { id: TypeId::of::<T>(), name: type_name::<T>() }
    }
}

impl FromAttempt for JobContext {
    fn from_attempt(cx: &JobContext) -> Result<Self, JobError> {
        Ok(cx.clone())
    }
}

/// What a node must have for handlers that take a transaction.
#[cfg(feature = "postgres")]
pub(crate) const TRANSACTIONS: DataType = DataType {
    id: TypeId::of::<meshwork_actors::store::postgres::Transactions>(),
    name: "PgTransaction",
};

#[cfg(feature = "postgres")]
impl FromAttempt for transaction::PgTransaction {
    fn needs() -> Vec<DataType> {
        vec![TRANSACTIONS]
    }

    fn from_attempt(cx: &JobContext) -> Result<Self, JobError> {
        let missing = || JobError::permanent("only async handlers can take a PgTransaction");
        cx.transaction().ok_or_else(missing)
    }
}

impl<T: Send + Sync + 'static> FromAttempt for Data<T> {
    fn needs() -> Vec<DataType> {
        vec![DataType::of::<T>()]
    }

    fn from_attempt(cx: &JobContext) -> Result<Self, JobError> {
        let missing = || JobError::permanent(format!("no Data<{}> was given", type_name::<T>()));
        cx.data().ok_or_else(missing)
    }
}

/// The job of an attempt.
///
/// # Errors
/// The end of the attempt: its arguments are not the job's.
pub(crate) fn arguments<J: Job>(attempt: &Attempt) -> Result<J, AttemptEnd> {
    serde_json::from_str(&attempt.job.spec.arguments)
        .map_err(|e| AttemptEnd::BadArguments(e.to_string()))
}

/// How an attempt ended whose handler returned this.
pub(crate) fn end_of<J: Job>(returned: Result<J::Output, JobError>) -> AttemptEnd {
    let output = match returned {
        Ok(output) => output,
        Err(error) => return error.into_end(),
    };
    match serde_json::to_string(&output) {
        Ok(json) if json.len() <= RESULT_BYTES_MAX => AttemptEnd::Succeeded(Arc::from(json)),
        Ok(json) => AttemptEnd::Permanent(format!(
            "the result has {} bytes as JSON, at most {RESULT_BYTES_MAX} are allowed",
            json.len()
        )),
        Err(e) => AttemptEnd::Permanent(format!("the result cannot be written as JSON: {e}")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_time_to_try_again_at_is_a_pause_from_now() {
        let hour = Duration::from_secs(3_600);
        let pause = |time| match JobError::retry_at(time, "closed").into_end() {
            AttemptEnd::Retry { after, .. } => after,
            other => panic!("{other:?}"),
        };
        let before = SystemTime::now();
        let left = pause(before + hour).unwrap();
        let taken = before.elapsed().unwrap();
        assert!(left <= hour && left + taken >= hour, "{left:?}");
        assert_eq!(pause(before - hour), Some(Duration::ZERO));
    }
}
