//! The [`Job`] trait, the [`Enqueue`] message that submits a job, and the [`Ticket`] that it
//! returns.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use actix::prelude::*;
use meshwork_protocol::bounds::{ARGUMENT_BYTES_MAX, KEY_BYTES_MAX};
use meshwork_protocol::envelope;
use meshwork_protocol::flow::json::check_options;
use meshwork_protocol::id::{HandlerName, JobId, NodeId, QueueName, Tenant};
use meshwork_protocol::job::costs::LimitCosts;
use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::job::retries::UNCOUNTED;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{Debounce, Due, JobSpec, Overrides, Prerequisite, RetryPolicy, Terms};
use meshwork_protocol::store::Inserted;
use meshwork_protocol::store::jobs::debounce::DebounceError;
use meshwork_protocol::store::jobs::defaults::Inherits;
use meshwork_protocol::store::limits::rules::{excerpt, is_limit_key};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::given::{GivenId, GivenValues};
pub use crate::request::enqueue_error::EnqueueError;
use crate::runtime::traces;
use crate::runtime::work::current_job;

/// A type of job: its arguments, the name of its handler, and the handler's output.
///
/// Write `#[derive(Job)]` and `#[job(name = "send_email")]` on the type.
///
/// Arguments and results are stored as JSON, so that operators and programs in other languages can
/// read them.
///
/// A job may run more than once, so its handler should be idempotent. Failures are handled as
/// follows:
///
/// | Failure | Result |
/// |---|---|
/// | The arguments exceed 1 MiB. | The job is rejected with [`EnqueueError::ArgumentsTooLarge`]. |
/// | JSON would change the arguments, as it turns `Some(None)` into `None`. | The job is rejected with [`EnqueueError::NotJson`]. |
/// | The handler returns an error or panics. | The job is retried, by default for three days, with a backoff that starts at 1 s and doubles up to one hour. The first 4 KiB of the error are stored. |
/// | An attempt times out (after 15 minutes by default). | The handler is dropped at its next `.await`, and the job is retried. |
/// | The error is permanent, or the result exceeds 1 MiB. | The job is dead until it is retried manually. The node keeps running. |
/// | The arguments cannot be deserialized, or have a field that the type would drop. | The job is left to other nodes for a time, in case they run another release. It is then dead. |
/// | The node crashes. | The job is retried after the node's lease expires (15 s by default). It is dead after 3 crashes (`crash_budget`) during which it was the only running job. |
/// | The node shuts down before the handler returns. | The job runs again, and the interrupted attempt does not count. A job with only one attempt ends as interrupted. |
///
/// # Examples
///
/// ```
/// # use meshwork_actors::request::enqueue::Job;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct SendEmail {
///     to: String,
/// }
///
/// impl Job for SendEmail {
///     const NAME: &'static str = "send_email";
///     type Output = ();
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a job",
    note = "a handler takes its job by value as its first argument; the type must implement \
         `Serialize`, `Deserialize` and `Job`"
)]
pub trait Job: Serialize + DeserializeOwned + 'static {
    /// The name of the handler, 1 to 64 bytes of visible text.
    ///
    /// The name is stored with each job. If you change it, jobs stored under the old name have no
    /// handler.
    const NAME: &'static str;
    /// The default queue for jobs of this type, 1 to 64 bytes of visible text.
    ///
    /// Defaults to `default`. [`Enqueue::queue`] overrides it for one job. Nodes record this queue
    /// in the store, so jobs from SQL and the command line also use it unless they name a queue.
    const QUEUE: &'static str = QueueName::DEFAULT;
    /// The value that a successful attempt returns, at most 1 MiB as JSON.
    type Output: Serialize + DeserializeOwned + 'static;
}

/// A request to enqueue one job, and a builder for the job's options.
///
/// Pass it to `Mesh::enqueue`, or send it to the actor address that `Mesh::deque` returns. The
/// reply is a [`Ticket`].
///
/// The job's id is generated when the request is created, so enqueueing is idempotent:
/// if the reply is lost, send a clone of the request, and the job is not stored twice.
///
/// # Ordering
///
/// On each node, jobs with a higher priority start first, and tenants get their weighted shares.
/// Otherwise jobs start in FIFO order. Jobs that arrive together, as in a batch, start in the order
/// in which they were created.
///
/// This order is not strict. Jobs run concurrently when there are several slots or nodes, and a
/// stolen or retried job goes to the back of a queue. A node with room in its local queue puts a
/// newly enqueued job straight into that queue, so the job can start before older jobs that are
/// still waiting in the store. If one job must finish before the next starts, use
/// [`serial`](Self::serial). A [`key`](Self::key) does not guarantee any order.
///
/// # Limits
///
/// The builder methods never fail. An invalid value is reported when the request is sent:
///
/// | Option | Range | Default | [`EnqueueError`] if out of range |
/// |---|---|---|---|
/// | arguments | up to 1 MiB as JSON | | `ArgumentsTooLarge` |
/// | `key`, `unique`, `serial` | up to 256 bytes | none | `KeyTooLong` |
/// | `tenant` | 1 to 64 bytes of visible text | that of the enqueueing handler, or else `default` | `BadName` |
/// | `queue` | 1 to 64 bytes of visible text | `default` | `BadName` |
/// | `priority` | any `i16` | that of the enqueueing handler, or else 0 | |
/// | `max_attempts` | 1 or more | set by the handler's `JobOptions`, or else no count: retries last three days | `NoAttempts` |
/// | `timeout` | 1 ms or more | set by the handler's `JobOptions`, or else 15 minutes | `NoTime` |
/// | `debounce` | a key of 1 to 256 bytes, and 1 ms to 365 days | none | `Debounce` |
/// | jobs per batch | up to 65,536 | | `BatchTooLarge` |
/// | `after`, in total per batch | up to 131,072 jobs | none | `TooManyPrerequisites` |
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # use meshwork_actors::request::enqueue::{Enqueue, Job};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct SendEmail { to: String }
/// # impl Job for SendEmail { const NAME: &'static str = "send_email"; type Output = (); }
/// let request = Enqueue::new(&SendEmail { to: "ops@example.com".into() })
///     .tenant("acme")
///     .unique("weekly-report")
///     .run_after(Duration::from_secs(60))
///     .max_attempts(3);
/// ```
pub struct Enqueue<J: Job> {
    request: Result<UntypedEnqueue, EnqueueError>,
    job: PhantomData<fn() -> J>,
}

/// A request to enqueue a job whose type is known only at run time.
///
/// This is the untyped form of [`Enqueue`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UntypedEnqueue {
    /// The id of the job.
    pub id: JobId,
    /// The name of the handler that runs the job.
    pub handler: HandlerName,
    /// The job's arguments as JSON, at most 1 MiB.
    pub arguments: Arc<str>,
    /// The routing key that selects the job's node on the hash ring, at most 256 bytes.
    pub key: Option<Arc<str>>,
    /// The tenant that the job belongs to.
    pub tenant: Tenant,
    /// The job's priority. Jobs with a higher priority start first.
    pub priority: i16,
    /// The earliest time at which the job may start.
    pub due: Due,
    /// The maximum number of attempts, at least 1. `None` uses the handler's option.
    pub max_attempts: Option<u32>,
    /// The backoff and timeout that override the handler's options for this job.
    pub overrides: Overrides,
    /// Whether other nodes are prevented from stealing the job.
    pub pinned: bool,
    /// The job's queue. `None` uses the queue of the handler.
    pub queue: Option<QueueName>,
    /// Whether the handler starts at most once. See [`Enqueue::at_most_once`].
    pub at_most_once: bool,
    /// The deduplication key, at most 256 bytes. See [`Enqueue::unique`].
    pub unique: Option<Arc<str>>,
    /// The serial key, at most 256 bytes. See [`Enqueue::serial`].
    pub serial: Option<Arc<str>>,
    /// The deadline for starting the job. See [`Enqueue::expires_in`].
    pub expires: Option<Due>,
    /// The jobs that must finish before this job starts. See [`Enqueue::after`].
    pub after: Vec<Prerequisite>,
    /// The distributed trace that the job's attempts belong to.
    pub trace: Option<TraceContext>,
    /// The limit key, 1 to 256 bytes. See [`Enqueue::limit`].
    pub limit: Option<Arc<str>>,
    /// Limit keys with their costs. See [`Enqueue::limit_cost`].
    pub limit_costs: Option<LimitCosts>,
    /// The debounce key, 1 to 256 bytes. See [`Enqueue::debounce`].
    pub debounce: Option<Arc<str>>,
    /// The quiet period, 1 ms to 365 days. A debounced job runs once this much time has passed
    /// without a newer enqueue. Required if the job has a debounce key.
    pub debounce_for: Option<Duration>,
    /// The longest delay of a debounced job. See [`Enqueue::debounce_max`].
    pub debounce_max: Option<Duration>,
    /// See [`Enqueue::metadata`].
    pub metadata: Option<Metadata>,
    pub(super) given: GivenValues,
    pub(super) named_by: Option<(JobId, u32)>,
}

impl<J: Job> Enqueue<J> {
    /// Creates a request for a job with the given arguments and a new id.
    ///
    /// The job is due immediately, and uses its handler's retry options. Inside a handler, it has the
    /// tenant and the priority of that handler's job. Elsewhere it belongs to the default tenant, and
    /// has priority 0.
    pub fn new(job: &J) -> Self {
        let request = UntypedEnqueue::new(J::NAME, job).and_then(|request| {
            let checked = check_options(job, &request.arguments);
            checked.map(|()| request).map_err(|error| EnqueueError::NotJson(error.to_string()))
        });
        let new = Self { request, job: PhantomData };
        if J::QUEUE == QueueName::DEFAULT { new } else { new.queue(J::QUEUE) }
    }

    /// Sets the routing key, at most 256 bytes, which selects the job's node on the hash ring.
    ///
    /// Jobs with the same key run on the same node as long as that node has capacity for them.
    /// Otherwise they overflow to the next nodes on the ring, after waiting at most as long as the
    /// setting `affinity_wait`.
    #[doc(alias = "affinity")]
    #[must_use]
    pub fn key(self, key: impl AsRef<str>) -> Self {
        let key = key.as_ref();
        self.change(|request| {
            request.key = Some(checked("key", key)?);
            Ok(())
        })
    }

    /// Sets the tenant that the job belongs to, 1 to 64 bytes of visible text. Defaults to the
    /// tenant of the enqueueing handler, and elsewhere to `default`.
    #[must_use]
    pub fn tenant(self, tenant: impl AsRef<str>) -> Self {
        self.change(|request| {
            request.given.tenant = None;
            request.tenant = Tenant::new(tenant)
                .map_err(|error| EnqueueError::BadName { what: "tenant", error })?;
            Ok(())
        })
    }

    /// Sets the job's queue, 1 to 64 bytes of visible text. Defaults to [`Job::QUEUE`].
    ///
    /// A queue is created by its first job. It can be paused and resumed across the whole mesh.
    #[must_use]
    pub fn queue(self, queue: impl AsRef<str>) -> Self {
        let queue = queue.as_ref();
        self.change(|request| {
            let named = QueueName::new(queue)
                .map_err(|error| EnqueueError::BadName { what: "queue", error })?;
            request.queue = Some(named);
            Ok(())
        })
    }

    /// Sets the job's priority. Jobs with a higher priority start first. Defaults to the priority
    /// of the enqueueing handler, and elsewhere to 0.
    #[must_use]
    pub fn priority(self, priority: i16) -> Self {
        self.set(|request| (request.priority, request.given.priority) = (priority, None))
    }

    /// Schedules the job to start no earlier than the wall-clock time `time`.
    ///
    /// The time is rounded down to milliseconds and compared with the store's clock, so adjusting
    /// that clock changes when the job starts.
    #[must_use]
    pub fn run_at(self, time: SystemTime) -> Self {
        self.set(|request| request.due = at(time))
    }

    /// Delays the job's start by `delay`, measured from when the job is accepted.
    ///
    /// The delay is rounded down to milliseconds. It is measured by the store's monotonic clock.
    /// PostgreSQL has none, so setting its server's clock moves the job's start.
    #[must_use]
    pub fn run_after(self, delay: Duration) -> Self {
        self.set(|request| request.due = after(delay))
    }

    /// Guarantees that the job's handler starts at most once.
    ///
    /// The job gets a single attempt, regardless of [`max_attempts`](Self::max_attempts). It is not
    /// retried if a crash, a lease expiry or a node shutdown aborts that attempt. Its outcome is
    /// then [`Interrupted`](meshwork_protocol::job::Recorded::Interrupted), even if the handler was
    /// only about to start.
    #[must_use]
    pub fn at_most_once(self) -> Self {
        self.set(|request| request.at_most_once = true)
    }

    /// Sets a deduplication key, at most 256 bytes.
    ///
    /// Across the mesh, at most one unfinished job can have the same tenant, handler and unique
    /// key. If such a job exists, the new job is not stored, and the returned ticket refers to the
    /// existing job.
    ///
    /// A job holds its key through delays, retries and crashes, and releases it as soon as its
    /// outcome is persisted.
    #[doc(alias = "deduplicate")]
    #[must_use]
    pub fn unique(self, key: impl AsRef<str>) -> Self {
        let key = key.as_ref();
        self.change(|request| {
            request.unique = Some(checked("unique", key)?);
            Ok(())
        })
    }

    /// Sets a serial key, at most 256 bytes, so that jobs with the same key run one at a time.
    ///
    /// Jobs with the same tenant and serial key run in the order in which they were stored, across
    /// all nodes and job types. A job starts only after every earlier one has a final outcome, so
    /// it also waits while an earlier job is delayed or being retried. For example, a job that is
    /// due in an hour delays all later jobs by an hour.
    #[doc(alias = "fifo", alias = "sequential")]
    #[must_use]
    pub fn serial(self, key: impl AsRef<str>) -> Self {
        let key = key.as_ref();
        self.change(|request| {
            request.serial = Some(checked("serial", key)?);
            Ok(())
        })
    }

    /// Sets the job's limit key, 1 to 256 bytes without control characters.
    ///
    /// All jobs with this key share one limit across nodes, tenants and job types. The limit is
    /// the one whose pattern matches the key: see `MeshBuilder::limit` and `Mesh::set_limit`. If no
    /// pattern matches, the job is not limited.
    ///
    /// While the limit is reached, the job waits in the store. It uses no slot and no attempt, and
    /// delays no job with another key.
    #[doc(alias = "throttle", alias = "concurrency_key")]
    #[must_use]
    pub fn limit(self, key: impl AsRef<str>) -> Self {
        let key = key.as_ref();
        self.change(|request| {
            request.limit = Some(checked_limit_key(key)?);
            Ok(())
        })
    }

    /// Adds a [limit key](Self::limit), from whose rate each start of the job takes `cost` tokens.
    ///
    /// A job has up to four limit keys, including the one from [`limit`](Self::limit), whose cost
    /// is 1. It starts only when all of them have room, and then holds one permit of each.
    ///
    /// `cost` must be between 1 and 1,000,000. Enqueueing fails with [`EnqueueError::Cost`] if it
    /// exceeds the burst of the key's rate.
    #[doc(alias = "tokens", alias = "weight")]
    #[must_use]
    pub fn limit_cost(self, key: impl AsRef<str>, cost: u32) -> Self {
        let key = key.as_ref();
        self.change(|request| {
            let known = request.limit_costs.iter().flat_map(LimitCosts::iter);
            request.limit_costs = Some(LimitCosts::new(known.chain([(key, cost)]))?);
            Ok(())
        })
    }

    /// Debounces the job: it runs once no newer job with the same key has been enqueued for `quiet`.
    ///
    /// The key has 1 to 256 bytes without control characters, and is scoped to the job's tenant and
    /// handler. `quiet` is 1 ms to 365 days.
    ///
    /// - If a job with this key is waiting, even for a retry, the new job replaces it. The new job's
    ///   arguments and options apply.
    /// - If a job with this key is running, exactly one more run follows it, with the arguments of
    ///   the last enqueue. Runs of one key never overlap.
    /// - Each enqueue has its own ticket. A replaced job does not run, and finishes with the outcome
    ///   of the job that ran in its place.
    ///
    /// A steady stream of enqueues postpones the run indefinitely, unless you set
    /// [`debounce_max`](Self::debounce_max). A debounced job cannot also have a unique key, a serial
    /// key, a start time, an expiry or prerequisites. Other jobs can depend on it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use meshwork_actors::request::enqueue::{Enqueue, Job};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Reindex { document: u64 }
    /// # impl Job for Reindex { const NAME: &'static str = "reindex"; type Output = (); }
    /// // Reindex 2 s after the last edit, and at most 30 s after the first.
    /// let request = Enqueue::new(&Reindex { document: 42 })
    ///     .debounce("document/42", Duration::from_secs(2))
    ///     .debounce_max(Duration::from_secs(30));
    /// ```
    #[doc(alias = "coalesce")]
    #[must_use]
    pub fn debounce(self, key: impl AsRef<str>, quiet: Duration) -> Self {
        self.change(|request| {
            request.debounce = Some(key.as_ref().into());
            request.debounce_for = Some(quiet);
            Ok(())
        })
    }

    /// Limits how long newer jobs can postpone a [debounced](Self::debounce) job.
    ///
    /// This job, or a newer job that replaces it, is due at most `max` from now. It still waits for
    /// an earlier run with the same debounce key to finish. `max` is at least the quiet period and
    /// at most 365 days. There is no limit by default.
    #[must_use]
    pub fn debounce_max(self, max: Duration) -> Self {
        self.set(|request| request.debounce_max = Some(max))
    }

    /// Makes the job wait until another job, given by its ticket or id, has succeeded.
    ///
    /// Call this several times to depend on several jobs. If a prerequisite finishes without
    /// succeeding, this job never starts, and its outcome is
    /// [`DependencyFailed`](meshwork_protocol::job::Recorded::DependencyFailed). The failure
    /// propagates to jobs that depend on this one.
    ///
    /// If the prerequisite has already finished, its outcome applies immediately. A prerequisite
    /// that is not in the store counts as failed, whether it was never stored or has been deleted.
    /// If this job has a delay, the delay starts when the job is accepted.
    #[doc(alias = "depends_on", alias = "dependency")]
    #[must_use]
    pub fn after(self, job: impl Into<JobId>) -> Self {
        self.wait_for([Prerequisite { job: job.into(), must_succeed: true }])
    }

    /// Makes the job wait until all of `jobs` have finished, whether they succeeded or not.
    ///
    /// The job's handler can read their outcomes, as with
    /// [`Batch::then`](super::batch::Batch::then).
    #[must_use]
    pub fn after_end_of<I: Into<JobId>>(self, jobs: impl IntoIterator<Item = I>) -> Self {
        let end = |job: I| Prerequisite { job: job.into(), must_succeed: false };
        self.wait_for(jobs.into_iter().map(end))
    }

    fn wait_for(self, jobs: impl IntoIterator<Item = Prerequisite>) -> Self {
        self.set(|request| request.after.extend(jobs))
    }

    /// Makes the job expire if it has not started within `delay` after it was accepted.
    ///
    /// The delay is rounded down to milliseconds. An expired job never runs, and its outcome is
    /// [`Expired`](meshwork_protocol::job::Recorded::Expired). Only the first attempt has to start
    /// in time. Retries may start later.
    #[doc(alias = "ttl")]
    #[must_use]
    pub fn expires_in(self, delay: Duration) -> Self {
        self.set(|request| request.expires = Some(after(delay)))
    }

    /// Makes the job expire if it has not started by the wall-clock time `time`, on the store's
    /// clock.
    ///
    /// See [`expires_in`](Self::expires_in) for what expiry means.
    #[must_use]
    pub fn expires_at(self, time: SystemTime) -> Self {
        self.set(|request| request.expires = Some(at(time)))
    }

    /// Attaches the job to a distributed trace, given by its [W3C Trace
    /// Context](https://www.w3.org/TR/trace-context-2/) headers.
    ///
    /// Pass an empty `tracestate` if there is none. The handler can read both headers, and the jobs
    /// that it enqueues join the same trace. As the standard requires, an invalid header is
    /// ignored. With an invalid `traceparent`, the job has no trace context.
    #[must_use]
    pub fn trace_context(self, traceparent: impl AsRef<str>, tracestate: impl AsRef<str>) -> Self {
        self.set(|request| {
            request.trace = TraceContext::new(traceparent.as_ref(), tracestate.as_ref());
        })
    }

    /// Attaches the job to `trace`, unless the job already has a trace context.
    #[must_use]
    pub fn within(self, trace: &TraceContext) -> Self {
        self.change(|request| {
            request.trace.get_or_insert_with(|| trace.clone());
            Ok(())
        })
    }

    /// Sets the maximum number of attempts, at least 1, overriding the handler's option.
    ///
    /// Attempts that are interrupted by a node crash count towards the limit. With one attempt, only
    /// a manual retry by its id repeats a failed or interrupted job.
    #[must_use]
    pub fn max_attempts(self, attempts: u32) -> Self {
        self.change(|request| {
            request.max_attempts = Some(attempts);
            request.check_attempts()
        })
    }

    /// Sets the exponential backoff between attempts, overriding the handler's option.
    ///
    /// The delay is `first` after the first failed attempt, and doubles after each further one, up
    /// to `max`. Both are rounded down to milliseconds.
    #[must_use]
    pub fn backoff(self, first: Duration, max: Duration) -> Self {
        self.change(|request| {
            let [backoff, backoff_max] = [first, max].map(truncate_to_millis);
            request.overrides.retry = Some(RetryPolicy { backoff, backoff_max });
            Ok(())
        })
    }

    /// Sets the time limit for each attempt, overriding the handler's option.
    ///
    /// The limit is rounded down to milliseconds and must be at least 1 ms.
    #[must_use]
    pub fn timeout(self, limit: Duration) -> Self {
        self.change(|request| {
            request.overrides.timeout = Some(truncate_to_millis(limit));
            if limit.as_millis() == 0 {
                return Err(EnqueueError::NoTime);
            }
            Ok(())
        })
    }

    /// Prevents other nodes from stealing the job.
    #[must_use]
    pub fn pinned(self) -> Self {
        self.set(|request| request.pinned = true)
    }

    /// Sets the job's id, replacing the generated one.
    ///
    /// Enqueueing the same job again with this id stores nothing. If a job with another tenant,
    /// handler or arguments has the id, enqueueing fails with [`EnqueueError::IdTaken`].
    #[must_use]
    pub fn id(self, id: JobId) -> Self {
        self.set(|request| (request.id, request.given.id) = (id, GivenId::None))
    }

    /// Gives the job a new id, unless it has an explicit one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_fresh_id(self) -> Self {
        self.set(|request| {
            if request.given.id == GivenId::Generated(request.id) {
                request.id = JobId::new();
                request.given.id = GivenId::Generated(request.id);
            }
        })
    }

    /// Sets an id that was derived from a name. A repeat is a duplicate, whatever its arguments.
    #[doc(hidden)]
    #[must_use]
    pub fn with_derived_id(self, id: JobId) -> Self {
        self.set(|request| (request.id, request.given.id) = (id, GivenId::Derived(id)))
    }

    /// Makes the job a named child of `parent`, whose `run` enqueues it.
    #[doc(hidden)]
    #[must_use]
    pub fn named_by(self, parent: JobId, run: u32) -> Self {
        self.set(|request| request.named_by = Some((parent, run)))
    }

    /// Adds a named string to the job's [`Metadata`], such as a request id or a locale.
    ///
    /// Handlers and middleware read the entry with `JobContext::metadata`. A job that a handler
    /// enqueues or starts inherits each entry, unless that job sets the entry itself.
    #[doc(alias = "header", alias = "baggage")]
    #[must_use]
    pub fn metadata(self, key: impl AsRef<str>, value: impl AsRef<str>) -> Self {
        self.change(|request| {
            let known = request.metadata.iter().flat_map(Metadata::iter);
            request.metadata = Some(Metadata::new(known.chain([(key.as_ref(), value.as_ref())]))?);
            Ok(())
        })
    }

    /// Makes the job inherit the tenant, priority, trace context and metadata of `parent`, the job
    /// whose handler enqueues it.
    #[doc(hidden)]
    #[must_use]
    pub fn descend_from(self, parent: &JobSpec) -> Self {
        self.change(|request| request.descend_from(parent))
    }

    /// Returns the request, unless it is invalid.
    #[doc(hidden)]
    pub fn request(&self) -> Option<&UntypedEnqueue> {
        self.request.as_ref().ok()
    }

    /// Returns `true` if the job has an explicit id or a unique key, so that other producers could
    /// enqueue the same job.
    #[doc(hidden)]
    pub fn is_shared(&self) -> bool {
        self.request()
            .is_some_and(|it| it.given.id != GivenId::Generated(it.id) || it.unique.is_some())
    }

    fn set(mut self, f: impl FnOnce(&mut UntypedEnqueue)) -> Self {
        if let Ok(request) = &mut self.request {
            f(request);
        }
        self
    }

    fn change(mut self, f: impl FnOnce(&mut UntypedEnqueue) -> Result<(), EnqueueError>) -> Self {
        if let Ok(request) = &mut self.request
            && let Err(error) = f(request)
        {
            self.request = Err(error);
        }
        self
    }

    /// Converts the request into its untyped form.
    ///
    /// # Errors
    ///
    /// Returns the first [`EnqueueError`] caused by the job's arguments or by a builder method.
    pub fn into_untyped(self) -> Result<UntypedEnqueue, EnqueueError> {
        let request = self.request?;
        request.check_combinations()?;
        Ok(request)
    }
}

pub(super) fn checked(what: &'static str, key: &str) -> Result<Arc<str>, EnqueueError> {
    if key.len() > KEY_BYTES_MAX {
        Err(EnqueueError::KeyTooLong { what, bytes: key.len() })
    } else {
        Ok(key.into())
    }
}

/// Validates a limit key.
///
/// # Errors
///
/// Returns [`EnqueueError::BadLimitKey`] if the key is empty, too long or has a control character.
pub fn checked_limit_key(key: &str) -> Result<Arc<str>, EnqueueError> {
    if is_limit_key(key) { Ok(key.into()) } else { Err(EnqueueError::BadLimitKey(excerpt(key))) }
}

pub(super) fn at(time: SystemTime) -> Due {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Due::At { unix_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX) }
}

pub(super) fn after(delay: Duration) -> Due {
    Due::After { ms: u64::try_from(delay.as_millis()).unwrap_or(u64::MAX) }
}

/// Rounds down to milliseconds, the precision of every store.
fn truncate_to_millis(duration: Duration) -> Duration {
    Duration::from_millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

impl<J: Job> Clone for Enqueue<J> {
    fn clone(&self) -> Self {
        Self { request: self.request.clone(), job: PhantomData }
    }
}

impl<J: Job> fmt::Debug for Enqueue<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Enqueue").field(&self.request).finish()
    }
}

impl<J: Job> Message for Enqueue<J> {
    type Result = Result<Ticket<J>, EnqueueError>;
}

/// A job enqueued by a handler on this node. The node accepts it even while shutting down, so that
/// other nodes can run the job.
pub struct OfHandler<J: Job>(pub Enqueue<J>);

impl<J: Job> Message for OfHandler<J> {
    type Result = Result<Ticket<J>, EnqueueError>;
}

impl UntypedEnqueue {
    /// Creates a request for the handler called `name`, with the same defaults as [`Enqueue::new`].
    ///
    /// # Errors
    ///
    /// Returns an [`EnqueueError`] if the name is invalid, or if the arguments cannot be serialized
    /// or exceed 1 MiB.
    pub fn new<T: Serialize + ?Sized>(name: &str, arguments: &T) -> Result<Self, EnqueueError> {
        let handler = HandlerName::new(name)
            .map_err(|error| EnqueueError::BadName { what: "handler name", error })?;
        let arguments =
            envelope::to_json(arguments).map_err(|e| EnqueueError::NotJson(e.to_string()))?;
        if arguments.len() > ARGUMENT_BYTES_MAX {
            return Err(EnqueueError::ArgumentsTooLarge(arguments.len()));
        }
        let (id, parent) = (JobId::new(), current_job());
        let (tenant, priority) = parent.map_or_else(
            || (Tenant::default_tenant(), 0),
            |it| (it.spec.tenant.clone(), it.spec.priority),
        );
        Ok(Self {
            given: GivenValues {
                id: GivenId::Generated(id),
                tenant: Some(tenant.clone()),
                priority: Some(priority),
            },
            id,
            handler,
            arguments: Arc::from(arguments),
            key: None,
            tenant,
            priority,
            due: Due::AtOnce,
            max_attempts: None,
            overrides: Overrides::default(),
            pinned: false,
            queue: None,
            at_most_once: false,
            unique: None,
            serial: None,
            expires: None,
            after: Vec::new(),
            trace: traces::current(),
            limit: None,
            limit_costs: None,
            debounce: None,
            debounce_for: None,
            debounce_max: None,
            metadata: None,
            named_by: None,
        })
    }

    /// Converts the request into the job that node `origin` accepts at the wall-clock time
    /// `now_ms`. If the request sets no attempt limit, its handler's entry in `attempts` is used,
    /// or else the default.
    #[doc(hidden)]
    pub fn into_job(
        self,
        origin: &NodeId,
        now_ms: u64,
        attempts: &BTreeMap<HandlerName, u32>,
    ) -> JobSpec {
        // Invalid options were rejected when the request was sent.
        let debounce = self.checked_debounce().unwrap_or_default();
        let limit_costs = self.checked_costs().unwrap_or_default();
        let due = debounce.as_ref().map_or(self.due, Debounce::due);
        let terms = Terms {
            at_most_once: self.at_most_once,
            unique: self.unique,
            expires: self.expires,
            serial: self.serial,
            limit: self.limit.filter(|_| limit_costs.is_none()),
            limit_costs,
            debounce,
            queue: self.queue.filter(|queue| queue.as_str() != QueueName::DEFAULT),
            inherits: Inherits::default(),
            trace: self.trace,
            metadata: self.metadata,
            after: (!self.after.is_empty()).then(|| self.after.into()),
            named_by: self.named_by.map(Box::new),
        };
        let attempts = self.max_attempts.or(attempts.get(&self.handler).copied());
        JobSpec {
            id: self.id,
            handler: self.handler,
            arguments: self.arguments,
            key: self.key,
            tenant: self.tenant,
            priority: self.priority,
            due,
            pinned: self.pinned,
            overrides: self.overrides,
            max_attempts: terms.attempts(attempts.unwrap_or(UNCOUNTED)),
            origin: origin.clone(),
            enqueued_ms: now_ms,
            terms,
        }
    }

    /// Converts the request into a job. If the request sets no queue or attempt limit, the job is
    /// marked to inherit its handler's default. A node that has the handler fills in those
    /// defaults, or else the store does. Every producer uses this conversion.
    #[doc(hidden)]
    pub fn into_detached_job(self, origin: &NodeId, now_ms: u64) -> JobSpec {
        let inherits = self.inherits();
        let mut job = self.into_job(origin, now_ms, &BTreeMap::new());
        job.terms.inherits = inherits;
        job
    }

    /// Returns which options the job inherits from its handler.
    #[doc(hidden)]
    pub fn inherits(&self) -> Inherits {
        Inherits {
            queue: self.queue.is_none(),
            attempts: self.max_attempts.is_none() && !self.at_most_once,
        }
    }

    /// Validates the debounce options, alone and against the request's other options.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError::Debounce`] if they are invalid.
    #[doc(hidden)]
    pub fn checked_debounce(&self) -> Result<Option<Debounce>, EnqueueError> {
        let debounce =
            Debounce::new(self.debounce.as_deref(), self.debounce_for, self.debounce_max)?;
        let (option, reason) = match debounce {
            None => return Ok(None),
            _ if self.unique.is_some() => ("a unique key", "that would drop the newer arguments"),
            _ if self.serial.is_some() => ("a serial key", "that runs every job of its key"),
            _ if self.due != Due::AtOnce => {
                ("a delay or a start time", "the quiet period decides when the job runs")
            }
            _ if self.expires.is_some() => ("an expiry", "that could drop the last arguments"),
            _ if !self.after.is_empty() => ("prerequisites", "a newer job would not wait for them"),
            _ => return Ok(debounce),
        };
        Err(DebounceError::Conflict { option, reason }.into())
    }

    /// Returns all limit keys of a job that has costs.
    fn checked_costs(&self) -> Result<Option<LimitCosts>, EnqueueError> {
        Ok(match (&self.limit, &self.limit_costs) {
            (Some(key), Some(costs)) => {
                Some(LimitCosts::new([(&**key, 1)].into_iter().chain(costs.iter()))?)
            }
            (_, costs) => costs.clone(),
        })
    }

    /// Checks the options that depend on each other.
    pub(super) fn check_combinations(&self) -> Result<(), EnqueueError> {
        self.checked_debounce().and(self.checked_costs()).map(drop)
    }

    fn check_attempts(&self) -> Result<(), EnqueueError> {
        if self.max_attempts == Some(0) { Err(EnqueueError::NoAttempts) } else { Ok(()) }
    }
}

/// Confirmation that a job is stored. This is the untyped form of a [`Ticket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// The id of the stored job. If the request was not stored because an unfinished job has the
    /// same [unique key](Enqueue::unique), this is the id of that existing job.
    pub id: JobId,
    /// Whether the job already existed, in which case nothing new was stored.
    pub duplicate: bool,
    /// The job id in the request. It is used to check that a `Place` belongs to this job's batch.
    pub(crate) requested: JobId,
}

impl Accepted {
    /// Converts the outcome of inserting the job `requested`.
    pub(crate) fn of(requested: JobId, inserted: Inserted) -> Self {
        let (id, duplicate) = match inserted {
            Inserted::Duplicate => (requested, true),
            Inserted::Another(id) => (id, true),
            _ => (requested, false),
        };
        Self { id, duplicate, requested }
    }
}

/// A typed handle to a stored job.
///
/// Pass it to `Mesh::outcome` to wait for the job's outcome, or to `Mesh::cancel` to cancel the
/// job. Dropping a ticket does not affect the job.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::request::enqueue::{Job, Ticket};
/// # fn example<SendEmail: Job>(ticket: Ticket<SendEmail>) {
/// // Keep only the id, for example in your own database, and rebuild the ticket later.
/// let id = ticket.id();
/// let ticket = Ticket::<SendEmail>::of(id);
/// # }
/// ```
#[doc(alias = "JobHandle")]
pub struct Ticket<J: Job> {
    id: JobId,
    duplicate: bool,
    job: PhantomData<fn() -> J>,
}

impl<J: Job> Ticket<J> {
    /// Creates a ticket from a job id.
    ///
    /// This does not check that the job exists or that it has type `J`.
    pub fn of(id: JobId) -> Self {
        Self { id, duplicate: false, job: PhantomData }
    }

    /// Creates a ticket from the result of the SQL function `meshwork.enqueue`.
    ///
    /// `requested` is the job id that was passed to the SQL function, and `id` is the job id that
    /// the function returned. The two differ if an existing job has the same
    /// [unique key](Enqueue::unique). The ticket then refers to that job and is marked as a
    /// duplicate.
    pub fn of_request(requested: JobId, id: JobId) -> Self {
        Self { id, duplicate: id != requested, job: PhantomData }
    }

    pub(crate) fn accepted(accepted: Accepted) -> Self {
        Self { id: accepted.id, duplicate: accepted.duplicate, job: PhantomData }
    }

    /// Returns the id of the job.
    ///
    /// This is the id of the [`Enqueue`] request, unless an existing job held the request's [unique
    /// key](Enqueue::unique). In that case it is the id of the existing job.
    pub fn id(&self) -> JobId {
        self.id
    }

    /// Returns `true` if a job with the same id or unique key already existed, so nothing new was
    /// stored.
    ///
    /// For a job enqueued inside your own database transaction (`Mesh::enqueue_in`), this returns
    /// `true` only if a different job has the same unique key. Enqueueing the same id again is not
    /// reported as a duplicate.
    pub fn is_duplicate(&self) -> bool {
        self.duplicate
    }
}

impl<J: Job> From<&Ticket<J>> for JobId {
    fn from(ticket: &Ticket<J>) -> Self {
        ticket.id
    }
}

impl<J: Job> Clone for Ticket<J> {
    fn clone(&self) -> Self {
        Self { id: self.id, duplicate: self.duplicate, job: PhantomData }
    }
}

impl<J: Job> fmt::Debug for Ticket<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ticket({} {})", J::NAME, self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Big(String);

    impl Job for Big {
        const NAME: &'static str = "big";
        type Output = ();
    }

    #[test]
    fn invalid_request_returns_typed_error() {
        let over = Enqueue::new(&Big("x".repeat(ARGUMENT_BYTES_MAX))).into_untyped();
        assert!(matches!(over, Err(EnqueueError::ArgumentsTooLarge(n)) if n > ARGUMENT_BYTES_MAX));
        let key = Enqueue::new(&Big(String::new())).key("k".repeat(KEY_BYTES_MAX + 1));
        assert!(matches!(
            key.into_untyped(),
            Err(EnqueueError::KeyTooLong { what: "key", bytes: 257 })
        ));
        let tenant = Enqueue::new(&Big(String::new())).tenant("two words").into_untyped();
        assert!(matches!(tenant, Err(EnqueueError::BadName { what: "tenant", .. })));
        let never = Enqueue::new(&Big(String::new())).max_attempts(0).into_untyped();
        assert!(matches!(never, Err(EnqueueError::NoAttempts)));
        let largest = Big("x".repeat(ARGUMENT_BYTES_MAX - 2));
        assert!(Enqueue::new(&largest).into_untyped().is_ok());
    }
}
