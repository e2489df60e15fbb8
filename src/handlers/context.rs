//! The job context, shared data, and the extraction of handler arguments.

use std::any::{TypeId, type_name};
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshwork_actors::jobs::runner::{Attempt, Extensions};
use meshwork_actors::request::enqueue::{EnqueueError, Job, Ticket};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::store::costs::check_costs;
use meshwork_protocol::envelope;
use meshwork_protocol::flow::json::check_options;
use meshwork_protocol::id::{JobId, NodeId, QueueName, Tenant};
use meshwork_protocol::job::encoding::phrases::AS_JSON;
use meshwork_protocol::job::fields::decode_whole;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{AttemptEnd, RESULT_BYTES_MAX};
use meshwork_protocol::store::StoreError;

use super::encrypted::without_arguments;
use super::enqueuer::Enqueuer;
use super::error::JobError;
use super::late::LateData;
use super::prerequisites::Prerequisites;

/// A handler argument that gives access to shared application state, such as a connection pool.
///
/// Register the value with [`MeshBuilder::data`](crate::MeshBuilder::data). A node holds one value of
/// each type. `Data<T>` dereferences to `T` and is as cheap to clone as an [`Arc`].
///
/// # Examples
///
/// ```
/// use meshwork::prelude::*;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Greet(String);
/// # impl Job for Greet { const NAME: &'static str = "greet"; type Output = String; }
///
/// struct Greeting(&'static str);
///
/// async fn greet(Greet(name): Greet, greeting: Data<Greeting>) -> Result<String, JobError> {
///     let Greeting(word) = *greeting;
///     Ok(format!("{word}, {name}"))
/// }
///
/// let node = Mesh::builder("worker-1").data(Greeting("Hello")).job(greet);
/// ```
#[doc(alias = "state")]
pub struct Data<T: ?Sized>(Arc<T>);

impl<T> Data<T> {
    /// Wraps a value, so that a test can call a handler directly.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T: Send + Sync + 'static> Data<T> {
    /// Looks the value up in a node's data, including the values that were provided later.
    pub(crate) fn find(extensions: &Extensions) -> Option<Self> {
        let late = || extensions.get::<LateData>()?.0.borrow().get();
        extensions.get().or_else(late).map(Self)
    }
}

impl<T: ?Sized> Data<T> {
    /// Returns the [`Arc`] that holds the shared value.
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

/// A handler argument that describes the current job and attempt.
///
/// A handler also uses the context to [enqueue](Self::enqueue) follow-up jobs, to report
/// [progress](Self::progress), and to detect [cancellation](Self::cancelled) or
/// [shutdown](Self::shutting_down). In tests, create one with
/// [`testing::context`](crate::testing::context()).
///
/// # Examples
///
/// ```
/// use meshwork::prelude::*;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Export;
/// # impl Job for Export { const NAME: &'static str = "export"; type Output = (); }
///
/// async fn export(_: Export, cx: JobContext) -> Result<(), JobError> {
///     println!("job {}: attempt {} of {}", cx.id(), cx.attempt(), cx.max_attempts());
///     for page in 0..10 {
///         if cx.is_cancelled() {
///             return Err(JobError::permanent("cancelled"));
///         }
///         cx.progress(page, 10, "exporting");
///     }
///     Ok(())
/// }
///
/// let node = Mesh::builder("worker-1").job(export);
/// ```
#[derive(Clone)]
pub struct JobContext(pub(crate) Attempt);

impl JobContext {
    /// Returns the shared value of type `T`, or `None` if the node has none.
    ///
    /// Values are registered with [`MeshBuilder::data`](crate::MeshBuilder::data) or
    /// [`Mesh::provide`](crate::Mesh::provide).
    pub fn data<T: Send + Sync + 'static>(&self) -> Option<Data<T>> {
        Data::find(&self.0.extensions)
    }

    /// Returns the job's id, which is the same for every attempt.
    pub fn id(&self) -> JobId {
        self.0.job.spec.id
    }

    /// Returns the name of the job's handler.
    pub fn handler(&self) -> &str {
        self.0.job.spec.handler.as_str()
    }

    /// Returns how long the job waited between becoming due and the start of this attempt.
    ///
    /// If the job was delayed or is being retried, and this node stole it from another node, the
    /// wait is measured from when the job was stolen.
    pub fn waited(&self) -> Duration {
        self.0.waited
    }

    /// Returns the number of the current attempt, starting at 1.
    pub fn attempt(&self) -> u32 {
        self.0.job.attempt
    }

    /// Returns the job's limit of attempts. The attempt with this number is the last.
    ///
    /// A job that is retried for a time has the limit [`UNCOUNTED`](crate::jobs::UNCOUNTED) until that
    /// time is over.
    pub fn max_attempts(&self) -> u32 {
        self.0.job.spec.max_attempts
    }

    /// Returns this attempt's fencing token, which is greater than the token of every earlier attempt of
    /// the job.
    ///
    /// A node that was declared dead may still be running an old attempt. To guard against its writes,
    /// send the token to the external system, and have that system reject any token lower than the
    /// highest it has seen for this job.
    pub fn fencing_token(&self) -> u64 {
        self.0.job.token.0
    }

    /// Waits until the job is [cancelled](crate::MeshHandle::cancel).
    ///
    /// The handler then has a grace period to clean up and return, after which it is aborted. The period
    /// is set by [`MeshBuilder::cancel_grace`](crate::MeshBuilder::cancel_grace) and defaults to 5 s. If
    /// the job is never cancelled, this future never completes.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn export() -> Result<(), JobError> { Ok(()) }
    /// # async fn remove_file() {}
    /// # async fn example(cx: JobContext) -> Result<(), JobError> {
    /// tokio::select! {
    ///     result = export() => result?,
    ///     () = cx.cancelled() => {
    ///         remove_file().await;
    ///         return Err(JobError::permanent("cancelled"));
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn cancelled(&self) {
        let mut cancelled = self.0.cancelled.clone();
        super::polling::hide_from_probes(async {
            if cancelled.wait_for(|cancelled| *cancelled).await.is_err() {
                // The attempt is over, and nobody can cancel it any more.
                std::future::pending::<()>().await;
            }
        })
        .await;
    }

    /// Returns `true` if the job has been cancelled. Blocking handlers can poll this instead of awaiting
    /// [`cancelled`](Self::cancelled).
    pub fn is_cancelled(&self) -> bool {
        *self.0.cancelled.borrow()
    }

    /// Returns the routing key that was used to place the job on the hash ring, if the job has one.
    pub fn key(&self) -> Option<&str> {
        self.0.job.spec.key.as_deref()
    }

    /// Returns the tenant that the job belongs to.
    pub fn tenant(&self) -> &Tenant {
        &self.0.job.spec.tenant
    }

    /// Returns the name of the job's queue.
    pub fn queue(&self) -> &str {
        self.0.job.spec.terms.queue.as_ref().map_or(QueueName::DEFAULT, QueueName::as_str)
    }

    /// Returns the id of the node that is running this attempt.
    pub fn node(&self) -> &NodeId {
        &self.0.node
    }

    /// Returns the scheduled time, or *tick*, that this job is for. Returns `None` if no schedule
    /// enqueued the job.
    ///
    /// The tick is the same for every attempt, however late the job runs. Use it instead of the current
    /// time to decide which period to process. For a manual trigger, it is the time of the trigger.
    #[doc(alias = "scheduled_at")]
    pub fn tick(&self) -> Option<SystemTime> {
        self.0.job.spec.tick_ms().map(|ms| SystemTime::UNIX_EPOCH + Duration::from_millis(ms))
    }

    /// Returns the id of the node on which the job was enqueued. If no node accepted the job, this
    /// is a placeholder such as `(schedule)`, or the generated name of the client that called it.
    pub fn origin(&self) -> &NodeId {
        &self.0.job.spec.origin
    }

    /// Returns `true` if this node took the job from another node by work stealing.
    pub fn is_stolen(&self) -> bool {
        self.0.stolen
    }

    /// Returns the job's trace context, if it has one. Use it as the parent of the handler's own spans.
    ///
    /// See [`Enqueue::trace_context`](crate::Enqueue::trace_context).
    pub fn trace_context(&self) -> Option<&TraceContext> {
        self.0.job.spec.terms.trace.as_ref()
    }

    /// Returns the value of `key` in the job's [metadata](crate::Enqueue::metadata).
    pub fn metadata(&self, key: &str) -> Option<&str> {
        self.0.job.spec.terms.metadata.as_ref()?.get(key)
    }

    /// Enqueues a follow-up job, like [`Mesh::enqueue`](crate::MeshHandle::enqueue).
    ///
    /// The new job inherits this job's tenant, priority, trace context and metadata, unless it names
    /// its own.
    ///
    /// The new job is stored immediately, so a retry of the current job enqueues a duplicate. There are
    /// three ways to avoid that:
    ///
    /// - Use [`enqueue_detached`](Self::enqueue_detached), which derives the new job's id from the current
    ///   job's id.
    /// - Give the new job a [`unique`](crate::Enqueue::unique) key derived from the current job's
    ///   id. This prevents duplicates only until the new job has finished.
    /// - Take a `PgTransaction` argument. The new job is then inserted in that transaction, and exists
    ///   only if the current job succeeds.
    ///
    /// Unlike `Mesh::enqueue`, this method still accepts jobs while the node is
    /// [shutting down](Self::shutting_down). Other nodes run them.
    ///
    /// # Errors
    /// Returns an [`EnqueueError`] if the job is invalid or rejected, or if the store fails. A flow
    /// cannot enqueue a job that has the flow's own unique key. Use
    /// [`continue_with`](crate::flows::FlowContext::continue_with) for that.
    pub async fn enqueue<J: Job>(
        &self,
        job: impl IntoEnqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        let job = job.into_enqueue();
        let job = job.descend_from(&self.0.job.spec);
        let enqueuer = self.enqueuer()?;
        self.check_successors(job.request())?;
        self.check_names(job.request())?;
        #[cfg(feature = "postgres-no-provider")]
        if let Some(transaction) = self.transaction() {
            return enqueuer.enqueue_in(&*transaction, job).await;
        }
        let jobs = job.request().map_or_default(std::slice::from_ref);
        check_costs(&enqueuer.costs, jobs).await?;
        enqueuer.enqueue_of_handler(job).await
    }

    /// Returns a reader for the outcomes of the jobs that this job waited for.
    ///
    /// These are the dependencies given to [`Enqueue::after`](crate::Enqueue::after) or, if this job is
    /// a [batch callback](crate::Batch::then), the jobs of the batch.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # struct Summarise;
    /// # impl Job for Summarise { const NAME: &'static str = "summarise"; type Output = u64; }
    /// /// Adds up the byte counts that the dependencies returned.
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
    /// Returns [`StoreError::Unusable`] if this is a test context that has no node.
    #[doc(alias = "dependencies")]
    pub fn prerequisites(&self) -> Result<Prerequisites, StoreError> {
        let store = self.placer()?.prerequisites.clone();
        Ok(Prerequisites::new(store, self.id(), self.0.steps.clone()))
    }

    pub(crate) fn enqueuer(&self) -> Result<Arc<Enqueuer>, StoreError> {
        crate::jobs::effects::may_send()?;
        self.placer()
    }

    /// Returns the enqueuer without checking that sending is allowed. The caller must not store a
    /// job with it.
    pub(crate) fn placer(&self) -> Result<Arc<Enqueuer>, StoreError> {
        self.0.extensions.get().ok_or_else(|| {
            StoreError::Unusable(
                "this JobContext is not attached to a node; create it with TestMesh::context"
                    .into(),
            )
        })
    }

    #[cfg(feature = "postgres-no-provider")]
    pub(crate) fn transaction(&self) -> Option<super::transaction::PgTransaction> {
        self.0.extensions.get::<super::transaction::PgTransaction>().map(|open| (*open).clone())
    }
}

impl fmt::Debug for JobContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id();
        f.debug_struct("JobContext").field("id", &id).field("attempt", &self.attempt()).finish()
    }
}

/// A type that a handler can take as an argument after the job.
///
/// The node calls [`from_attempt`](Self::from_attempt) before each attempt, in the way that a web
/// framework runs an extractor for each request. [`JobContext`], [`Data`] and `PgTransaction` implement
/// this trait.
///
/// # Examples
///
/// ```
/// use meshwork::handlers::{DataType, FromAttempt};
/// use meshwork::prelude::*;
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
#[doc(alias = "extractor")]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a valid handler argument",
    label = "this handler has an argument of type `{Self}`",
    note = "take `Data<{Self}>` and register the value with `.data(..)` on the builder, or make it a field of the job",
    note = "a handler takes its job first, followed by any of `meshwork::Data<T>`, `JobContext`, `PgTransaction`, or another type that implements `FromAttempt`; `JobContext::mesh` returns the node"
)]
pub trait FromAttempt: Sized + 'static {
    /// Returns the types of shared data that this argument requires. The default is an empty list.
    ///
    /// The node fails to start if one of these types was neither registered with
    /// [`MeshBuilder::data`](crate::MeshBuilder::data) nor announced with
    /// [`MeshBuilder::data_later`](crate::MeshBuilder::data_later).
    fn needs() -> Vec<DataType> {
        Vec::new()
    }

    /// Creates the argument for one attempt.
    ///
    /// # Errors
    /// If this returns an error, the handler is not called and the attempt finishes with that error.
    fn from_attempt(cx: &JobContext) -> Result<Self, JobError>;
}

/// Identifies a type of shared [`Data`] that a handler requires. See [`FromAttempt::needs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataType {
    pub(crate) id: TypeId,
    pub(crate) name: &'static str,
}

impl DataType {
    /// Returns the `DataType` that identifies `T`.
    pub fn of<T: 'static>() -> Self {
        Self { id: TypeId::of::<T>(), name: type_name::<T>() }
    }
}

impl FromAttempt for JobContext {
    fn from_attempt(cx: &JobContext) -> Result<Self, JobError> {
        Ok(cx.clone())
    }
}

/// The shared data that a handler with a `PgTransaction` argument requires.
#[cfg(feature = "postgres-no-provider")]
pub(crate) const TRANSACTIONS: DataType = DataType {
    id: TypeId::of::<meshwork_actors::store::postgres::Transactions>(),
    name: "PgTransaction",
};

#[cfg(feature = "postgres-no-provider")]
impl FromAttempt for super::transaction::PgTransaction {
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
        let missing = || {
            JobError::permanent(format!(
                "the handler takes Data<{}>, but no value of that type is registered; add one with .data(..)",
                type_name::<T>()
            ))
        };
        cx.data().ok_or_else(missing)
    }
}

/// Deserializes the arguments of an attempt's job.
///
/// # Errors
/// Returns [`AttemptEnd::BadArguments`] if they cannot be deserialized as `J`, unless they are
/// encrypted.
pub(crate) fn arguments<J: Job>(attempt: &Attempt) -> Result<J, AttemptEnd> {
    decode_whole(&attempt.job.spec.arguments).map_err(|error| undecoded(attempt, &error))
}

fn undecoded(attempt: &Attempt, error: &serde_json::Error) -> AttemptEnd {
    without_arguments(attempt).unwrap_or_else(|| AttemptEnd::BadArguments(error.to_string()))
}

/// Converts a handler's return value into the attempt's outcome.
pub(crate) fn end_of<J: Job>(returned: Result<J::Output, JobError>) -> AttemptEnd {
    returned.map_or_else(JobError::into_end, |output| encode(&output))
}

/// Like [`end_of`], but also records whether a round trip through JSON would change the result.
/// That is an error if the job is a child of a flow.
pub(crate) fn checked_end_of<J: Job>(
    cx: &JobContext,
    returned: Result<J::Output, JobError>,
) -> AttemptEnd {
    let Ok(output) = &returned else { return end_of::<J>(returned) };
    let end = encode(output);
    if let AttemptEnd::Succeeded(json) = &end
        && let Err(problem) = check_options(output, json)
    {
        cx.0.steps.lossy_result.get_or_init(|| problem);
    }
    end
}

fn encode(output: &impl serde::Serialize) -> AttemptEnd {
    match envelope::to_json(output) {
        Ok(json) if json.len() <= RESULT_BYTES_MAX => AttemptEnd::Succeeded(Arc::from(json)),
        Ok(json) => AttemptEnd::Permanent(format!(
            "the job's result is {} bytes as JSON, but the limit is {RESULT_BYTES_MAX}; store large results elsewhere and return a reference",
            json.len()
        )),
        Err(e) => {
            AttemptEnd::Permanent(format!("failed to serialize the job's result{AS_JSON}{e}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn retry_at_is_converted_to_a_delay_from_now() {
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
