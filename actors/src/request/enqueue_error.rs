//! The error returned when jobs are not accepted, and advice on when to retry.

use std::time::Duration;

use meshwork_protocol::bounds::{ARGUMENT_BYTES_MAX, KEY_BYTES_MAX};
use meshwork_protocol::dispatch::bounds::INSERTS_MAX;
use meshwork_protocol::dispatch::placement::{EnqueueRefusal, PREREQUISITES_MAX};
#[cfg(doc)]
use meshwork_protocol::fair::TenantOptions;
use meshwork_protocol::id::{HandlerName, NameError, Tenant};
use meshwork_protocol::job::encoding::phrases::AS_JSON;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::jobs::debounce::DebounceError;
use meshwork_protocol::store::jobs::identity::IdTaken;
use meshwork_protocol::store::limits::rules::LIMIT_KEY_RULE;

/// The error returned when a job or a batch is not accepted.
///
/// After [`EnqueueError::Store`], the jobs may or may not have been stored. After any other error,
/// nothing was stored. To recover from a store error, send the same
/// [`Enqueue`](super::enqueue::Enqueue) or [`Batch`](super::batch::Batch) again. The job ids stay
/// the same, so no job is stored twice.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EnqueueError {
    /// The handler is neither registered on this node nor declared with `job_elsewhere`.
    #[error(
        "no handler `{0}` on this node: register it with `.job(..)`, or `.job_elsewhere::<..>()` \
         if other nodes run it"
    )]
    UnknownHandler(HandlerName),
    /// The name of the handler, tenant or queue is invalid.
    #[error("{what}: {error}")]
    BadName {
        /// Which name is invalid: `handler name`, `tenant` or `queue`.
        what: &'static str,
        /// The reason why the name is invalid.
        error: NameError,
    },
    /// A routing, unique or serial key is longer than 256 bytes.
    #[error(
        "{what}: the key has {bytes} bytes, at most {KEY_BYTES_MAX} are allowed; use a shorter \
         key or a hash of it"
    )]
    KeyTooLong {
        /// Which key is too long: `key`, `unique` or `serial`.
        what: &'static str,
        /// The length of the key, in bytes.
        bytes: usize,
    },
    /// A flow tried to enqueue a job that has the same handler, tenant and unique key as the flow
    /// itself.
    #[error(
        "the job would be dropped as a duplicate, because the flow that enqueues it holds its unique \
         key; use FlowContext::continue_with to begin a new run under that key"
    )]
    OwnUniqueKey,
    /// A step of a flow has enqueued or called a job without a stable id. The flow halts.
    #[error(
        "each try of a step would enqueue the job `{0}` again; use FlowContext::call or start_child, or \
         give the job a name with step.job().child(name, job)"
    )]
    UnnamedInStep(HandlerName),
    /// The id that the caller chose belongs to a job with another tenant, handler or arguments.
    #[error(transparent)]
    IdTaken(#[from] IdTaken),
    /// The limit key is empty, longer than 256 bytes, or has a control character.
    #[error("the limit key {0:?} is not valid; use {LIMIT_KEY_RULE}")]
    BadLimitKey(String),
    /// The limit keys or their costs are invalid, or a cost exceeds the burst of its key's rate.
    #[error(transparent)]
    Cost(#[from] meshwork_protocol::job::costs::CostError),
    /// The debounce options are invalid, or contradict another option.
    #[error(transparent)]
    Debounce(#[from] DebounceError),
    /// The arguments exceed 1 MiB as JSON. Contains their size in bytes.
    #[error(
        "the arguments have {0} bytes as JSON, at most {ARGUMENT_BYTES_MAX} are allowed; store \
         large data elsewhere and pass a reference to it"
    )]
    ArgumentsTooLarge(usize),
    /// The arguments cannot be serialized as JSON, or JSON would change them. Contains the reason.
    #[error("the arguments cannot be serialized{AS_JSON}{0}")]
    NotJson(String),
    /// `max_attempts` is 0, but a job needs at least one attempt.
    #[error("max_attempts is 0, must be at least 1")]
    NoAttempts,
    /// The job's timeout is less than 1 ms.
    #[error("timeout is less than 1 ms, must be at least 1 ms")]
    NoTime,
    /// The batch has more than 65,536 jobs. Contains the number of jobs.
    #[error(
        "the batch has {0} jobs, at most {INSERTS_MAX} are allowed; split it into smaller batches"
    )]
    BatchTooLarge(usize),
    /// The jobs have more than 131,072 prerequisites in total. Contains the number of
    /// prerequisites.
    #[error(
        "the jobs have {0} prerequisites in total, at most {PREREQUISITES_MAX} are allowed; use \
         fewer prerequisites or smaller batches"
    )]
    TooManyPrerequisites(usize),
    /// Too many jobs are already waiting to be written to the store. Try again later.
    #[error("the node is busy: {waiting} jobs wait to be stored; try again in {retry_after:?}")]
    Busy {
        /// The number of jobs waiting to be written.
        waiting: usize,
        /// The suggested delay before a retry, which is the store's current response time.
        retry_after: Duration,
    },
    /// Too many of this tenant's jobs are already waiting to be written to the store. Try again
    /// later.
    #[error(
        "the node is busy: {waiting} jobs of tenant `{tenant}` wait to be stored; try again in \
         {retry_after:?}"
    )]
    TenantBusy {
        /// The tenant whose jobs were rejected.
        tenant: Tenant,
        /// The number of the tenant's jobs waiting to be written.
        waiting: usize,
        /// The suggested delay before a retry, which is the store's current response time.
        retry_after: Duration,
    },
    /// The node is rejecting this tenant's new jobs, because the tenant's queued jobs are waiting
    /// longer than [`TenantOptions::wait_max`] to start. Try again later.
    #[error(
        "the node is overloaded: jobs of tenant `{tenant}` are queued for {waited:?} before they \
         start; try again in {waited:?}"
    )]
    Overloaded {
        /// The tenant whose jobs were rejected.
        tenant: Tenant,
        /// The queueing delay of the tenant's most recently started job.
        waited: Duration,
    },
    /// The node is shutting down or has stopped.
    ///
    /// Handlers that are still running on the node can enqueue jobs until they return.
    #[error("the node accepts no more jobs: it is stopping")]
    Stopping,
    /// The store failed or rejected the request. The jobs may have been stored anyway.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The metadata is invalid.
    #[error(transparent)]
    Metadata(#[from] meshwork_protocol::job::metadata::MetadataError),
}

/// Prints the same text as `Display`, because `unwrap` and `main` show errors with `Debug`.
impl std::fmt::Debug for EnqueueError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
}

impl EnqueueError {
    /// Returns `true` if the same request may succeed later. Repeating a request is always safe.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Busy { .. } | Self::TenantBusy { .. } | Self::Overloaded { .. } => true,
            // A node that lost its lease registers again and keeps running.
            Self::Store(StoreError::LeaseLost(_)) => true,
            Self::Store(error) => error.is_retryable(),
            _ => false,
        }
    }

    /// Returns the suggested delay before the request is sent again.
    ///
    /// For `Busy` and `TenantBusy`, the delay is the store's current response time. For
    /// `Overloaded`, it is how long the tenant's jobs currently wait to start. The delay is an
    /// estimate, and the node may still be busy afterwards. Returns `None` for all other errors,
    /// even retryable ones.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Busy { retry_after, .. } | Self::TenantBusy { retry_after, .. } => {
                Some(*retry_after)
            }
            Self::Overloaded { waited, .. } => Some(*waited),
            _ => None,
        }
    }

    /// Converts a refusal into the public error. `retry_after` is the store's current response
    /// time.
    pub(crate) fn refused(refusal: EnqueueRefusal, retry_after: Duration) -> Self {
        match refusal {
            EnqueueRefusal::BatchTooLarge(n) => Self::BatchTooLarge(n),
            EnqueueRefusal::TooManyPrerequisites(n) => Self::TooManyPrerequisites(n),
            EnqueueRefusal::Busy(waiting) => Self::Busy { waiting, retry_after },
            EnqueueRefusal::TenantBusy { tenant, waiting } => {
                Self::TenantBusy { tenant, waiting, retry_after }
            }
            EnqueueRefusal::Overloaded { tenant, waited } => Self::Overloaded { tenant, waited },
            EnqueueRefusal::UnknownHandler(name) => Self::UnknownHandler(name),
            EnqueueRefusal::ArgumentsTooLarge(bytes) => Self::ArgumentsTooLarge(bytes),
            EnqueueRefusal::KeyTooLong(bytes) => {
                Self::KeyTooLong { what: "key, unique or serial", bytes }
            }
            EnqueueRefusal::NoAttempts => Self::NoAttempts,
            EnqueueRefusal::NoTime => Self::NoTime,
            EnqueueRefusal::Closed => Self::Stopping,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_refusal_includes_retry_delay() {
        let (tenant, ms) = (Tenant::new("loud").unwrap(), Duration::from_millis);
        let told = [
            (
                EnqueueRefusal::Busy(7),
                "the node is busy: 7 jobs wait to be stored; try again in 12ms",
                Some(ms(12)),
            ),
            (
                EnqueueRefusal::TenantBusy { tenant: tenant.clone(), waiting: 5 },
                "the node is busy: 5 jobs of tenant `loud` wait to be stored; try again in 12ms",
                Some(ms(12)),
            ),
            (
                EnqueueRefusal::Overloaded { tenant, waited: ms(900) },
                "the node is overloaded: jobs of tenant `loud` are queued for 900ms before they \
                 start; try again in 900ms",
                Some(ms(900)),
            ),
            (EnqueueRefusal::Closed, "the node accepts no more jobs: it is stopping", None),
        ];
        for (refusal, text, retry_after) in told {
            let error = EnqueueError::refused(refusal, ms(12));
            assert_eq!((error.to_string().as_str(), error.retry_after()), (text, retry_after));
            assert_eq!(error.is_retryable(), retry_after.is_some());
        }
    }
}
