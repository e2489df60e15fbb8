//! The forms of a job that the public API exposes.
//!
//! These structs were released with public fields and without `#[non_exhaustive]`, so a new field
//! would break the programs that build or destructure them. The rest of meshwork uses the types of
//! the same names in [`job`] and [`crate::store::inspect::jobs`], which can grow, and converts at the API's boundary.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use crate::id::{HandlerName, JobId, NodeId, QueueName, Tenant};
use crate::job::progress::Progress;
use crate::job::trace::TraceContext;
use crate::job::{self, Disposition, Due, Overrides, Prerequisite};
use crate::store::inspect::jobs::{self, AttemptError, JobDetails, JobSummary};
use crate::store::nodes::recovery::Charges;

/// The immutable description of a job, fixed when the job is accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// The unique id of the job.
    pub id: JobId,
    /// The name of the handler that runs the job.
    pub handler: HandlerName,
    /// The arguments of the job, as JSON text.
    pub arguments: Arc<str>,
    /// The routing key, which selects the job's preferred node on the hash ring. A job without a
    /// key prefers the node that accepted it.
    #[serde(default)]
    pub key: Option<Arc<str>>,
    /// The tenant that the job belongs to.
    pub tenant: Tenant,
    /// The priority of the job. Higher values run first.
    pub priority: i16,
    /// The earliest time at which the job may run.
    pub due: Due,
    /// The maximum number of attempts, including the first. At least 1.
    pub max_attempts: u32,
    /// Whether the job is excluded from work stealing.
    pub pinned: bool,
    /// The node that accepted the job. It is notified when the job finishes, because a caller may
    /// be awaiting the outcome there.
    pub origin: NodeId,
    /// The time at which the job was accepted, in milliseconds since the Unix epoch. It is
    /// informational and does not affect scheduling.
    pub enqueued_ms: u64,
    /// Per-job replacements for the handler's options.
    ///
    /// This field is not serialized, so it is not sent to a node that steals the job. If the job
    /// has overrides, that node reads the job from the store instead.
    #[serde(skip)]
    pub overrides: Overrides,
    /// The constraints on how the job runs. Like `overrides`, this field is not serialized.
    #[serde(skip)]
    pub terms: Terms,
}

impl JobSpec {
    /// Returns `true` if `overrides` and `terms` have their default values.
    pub fn travels(&self) -> bool {
        job::JobSpec::from(self.clone()).travels()
    }

    /// Decides what happens to the job if its node's lease expires while the handler is running.
    ///
    /// Normally the job is requeued after `delay`, and the attempt does not count. An at-most-once
    /// job ends as interrupted. `error` is recorded in both cases.
    pub fn cut_off(&self, error: String, delay: Duration) -> Disposition {
        job::JobSpec::from(self.clone()).cut_off(error, delay)
    }
}

/// The constraints on how a job runs, such as uniqueness, ordering, expiry and prerequisites. Every
/// node honours them.
#[doc(alias = "constraints")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// Whether the job must never run again once it may have started, even after a crash, a lease
    /// expiry or a shutdown.
    pub at_most_once: bool,
    /// The deduplication key. The job is not inserted while an unfinished job has the same tenant,
    /// handler and unique key.
    pub unique: Option<Arc<str>>,
    /// The deadline for starting the job. If no handler has started it by then, the job is
    /// cancelled as expired.
    pub expires: Option<Due>,
    /// The ordering key. Jobs with the same tenant and serial key run one at a time, in insertion
    /// order.
    pub serial: Option<Arc<str>>,
    /// The queue that the job belongs to. The [default queue](QueueName::default_queue) is always
    /// represented as `None`, never by its name.
    pub queue: Option<QueueName>,
    /// The distributed trace that the job's attempts belong to.
    pub trace: Option<TraceContext>,
    /// The jobs that must finish before this job becomes due. Each of them must already be in the
    /// store when this job is inserted.
    ///
    /// This field is set only on a job that is about to be inserted. After that, the store tracks
    /// the prerequisites separately.
    pub after: Option<Arc<[Prerequisite]>>,
}

impl Terms {
    /// Returns `true` if the job can be inserted and started in a single write to the store. This
    /// requires that the job has no unique key, serial key, expiry or prerequisites, and is not an
    /// at-most-once job.
    pub fn may_start_at_once(&self) -> bool {
        self.serial.is_none() && job::Terms::from(self.clone()).may_start_at_once()
    }

    /// Returns the jobs that this job waits for.
    pub fn prerequisites(&self) -> &[Prerequisite] {
        self.after.as_deref().unwrap_or_default()
    }

    /// Returns how many attempts the job may make. This is the configured limit `max`, except that
    /// an at-most-once job gets no more than one attempt.
    pub fn attempts(&self, max: u32) -> u32 {
        job::Terms::from(self.clone()).attempts(max)
    }
}

/// The record of a job in the store, including its arguments, result and error history.
///
/// It has no fields for the limit key or for debouncing. [`JobDetails`] has every option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRecord {
    /// The job's state, attempt count and timestamps.
    pub summary: JobSummary,
    /// The job as it was accepted, including its arguments.
    pub spec: Arc<JobSpec>,
    /// The preferred node for running the job.
    pub affinity: NodeId,
    /// The number of node crashes and lease expiries counted against the job.
    pub charges: Charges,
    /// The latest progress that the handler reported. It remains available after the handler stops.
    pub progress: Option<Progress>,
    /// The result of the job as JSON text, if it succeeded.
    pub result: Option<Arc<str>>,
    /// The last 10 ([`ATTEMPT_ERRORS_MAX`](crate::store::jobs::attempts::ATTEMPT_ERRORS_MAX)) attempts that
    /// failed, were aborted or were interrupted, oldest first. This includes attempts from before
    /// an operator retried the job.
    pub errors: Vec<AttemptError>,
}

/// Serializes the record as one flat object, with the arguments and the result embedded as JSON
/// values. Intended for `serde_json`.
impl Serialize for JobRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { summary, spec, affinity, charges, progress, result, errors } = self.clone();
        let spec = Arc::new(Arc::unwrap_or_clone(spec).into());
        let record = jobs::JobRecord {
            summary,
            spec,
            affinity,
            charges,
            progress,
            result,
            errors,
            attempts: Vec::new(),
            replaced_by: None,
        };
        JobDetails::from(record).json(false).serialize(serializer)
    }
}

impl From<jobs::JobRecord> for JobRecord {
    fn from(record: jobs::JobRecord) -> Self {
        Self {
            summary: record.summary,
            spec: Arc::new(Arc::unwrap_or_clone(record.spec).into()),
            affinity: record.affinity,
            charges: record.charges,
            progress: record.progress,
            result: record.result,
            errors: record.errors,
        }
    }
}

impl From<job::Terms> for Terms {
    fn from(terms: job::Terms) -> Self {
        let job::Terms { at_most_once, unique, expires, serial, queue, trace, after, .. } = terms;
        Self { at_most_once, unique, expires, serial, queue, trace, after }
    }
}

impl From<Terms> for job::Terms {
    fn from(terms: Terms) -> Self {
        let Terms { at_most_once, unique, expires, serial, queue, trace, after } = terms;
        Self { at_most_once, unique, expires, serial, queue, trace, after, ..Self::default() }
    }
}

macro_rules! convert_spec {
    ($from:ty => $to:ty) => {
        impl From<$from> for $to {
            fn from(spec: $from) -> Self {
                Self {
                    id: spec.id,
                    handler: spec.handler,
                    arguments: spec.arguments,
                    key: spec.key,
                    tenant: spec.tenant,
                    priority: spec.priority,
                    due: spec.due,
                    max_attempts: spec.max_attempts,
                    pinned: spec.pinned,
                    origin: spec.origin,
                    enqueued_ms: spec.enqueued_ms,
                    overrides: spec.overrides,
                    terms: spec.terms.into(),
                }
            }
        }
    };
}

convert_spec!(job::JobSpec => JobSpec);
convert_spec!(JobSpec => job::JobSpec);
