//! Enqueues a job for the *failure handler* of a job that has died or expired.
//!
//! The failure handler of the handler `NAME` is called `NAME#failure`. A node records with the
//! handler's [defaults](super::defaults) whether there is one. Deaths are reported while any live
//! node has recorded one. If no node with the handler is live, the last registration decides.
//!
//! The store inserts the new job in the commit that ends the failed one, so each death is reported
//! exactly once, whichever node or request causes it. If one request ends several jobs, they are
//! reported in the order of their inserts.
//!
//! A debounced job that was replaced shares the outcome of the job that ran, and is not reported.

use serde_json::Value;

use super::defaults::Inherits;
use super::insert::NewJob;
use crate::id::{FencingToken, HandlerName, JobId, NodeId};
use crate::job::retries::UNCOUNTED;
use crate::job::{Due, JobSpec, Overrides, Terms};

/// Follows a handler's name in the name of its failure handler.
pub const FAILURE_SUFFIX: &str = "#failure";

/// The error that a failure handler gets for a job that has expired.
pub const EXPIRED_ERROR: &str = "the job expired before it started";

/// The [origin](JobSpec::origin) of the jobs of failure handlers.
pub const FAILURE_ORIGIN: &str = "(store)";

/// Returns the handler whose failures the handler `name` gets, if it is a failure handler.
pub fn failed_handler(name: &str) -> Option<&str> {
    name.strip_suffix(FAILURE_SUFFIX)
}

/// Returns the id of the job that reports a death. A retry changes the dead job's token, so each
/// of its deaths gets another id.
pub fn failure_id(job: JobId, token: FencingToken, now_ms: u64) -> JobId {
    let [_, _, _, _, _, _, hash @ ..] = *job.child(&format!("\nfailure {}", token.0)).as_bytes();
    JobId::from_parts(now_ms, hash)
}

/// A job that has just died or expired.
#[derive(Clone, Copy, Debug)]
pub struct Death<'a> {
    /// The job, with the arguments of its last run.
    pub job: &'a JobSpec,
    /// The job's token after its death.
    pub token: FencingToken,
    /// The job's error, or `None` if it has expired.
    pub error: Option<&'a str>,
    /// The node that the job preferred.
    pub affinity: &'a NodeId,
}

impl Death<'_> {
    /// Returns the job for the failure handler. It has the dead job's queue, tenant, priority, trace
    /// and metadata, but none of its keys, which could make it wait.
    pub fn report(self, now_ms: u64) -> Option<NewJob> {
        let Self { job, token, error, affinity } = self;
        let arguments = format!(
            r#"{{"id":"{}","error":{},"job":{}}}"#,
            job.id,
            Value::from(error.unwrap_or(EXPIRED_ERROR)),
            job.arguments
        );
        let spec = JobSpec {
            id: failure_id(job.id, token, now_ms),
            handler: HandlerName::new(format!("{}{FAILURE_SUFFIX}", job.handler)).ok()?,
            arguments: arguments.into(),
            key: None,
            tenant: job.tenant.clone(),
            priority: job.priority,
            due: Due::AtOnce,
            max_attempts: UNCOUNTED,
            pinned: false,
            origin: NodeId::new(FAILURE_ORIGIN).ok()?,
            enqueued_ms: now_ms,
            overrides: Overrides::default(),
            terms: Terms {
                queue: job.terms.queue.clone(),
                inherits: Inherits { queue: false, attempts: true },
                trace: job.terms.trace.clone(),
                metadata: job.terms.metadata.clone(),
                ..Terms::default()
            },
        };
        Some(NewJob { spec: spec.into(), affinity: affinity.clone(), claim: false, start: false })
    }
}
