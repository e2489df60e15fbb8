//! Why jobs are not accepted, and when to try again.

use std::time::Duration;

#[cfg(doc)]
use meshwork_protocol::fair::TenantOptions;
use meshwork_protocol::id::{HandlerName, NameError, Tenant};
use meshwork_protocol::jobs::placement::Refusal;
use meshwork_protocol::limits::{
    ARGUMENT_BYTES_MAX, INSERTS_MAX, KEY_BYTES_MAX, PREREQUISITES_MAX,
};
use meshwork_protocol::store::StoreError;

/// Why jobs were not accepted. Nothing was stored, except after [`EnqueueError::Store`], when it
/// may have been: send the same [`Enqueue`](super::enqueue::Enqueue) or [`Batch`](super::batch::Batch),
/// with the same ids, again.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EnqueueError {
    /// This node has no such handler, and was not told that another has.
    #[error(
        "no handler `{0}` on this node: register it with `.job(..)`, or `.job_elsewhere::<..>()` \
         if other nodes run it"
    )]
    UnknownHandler(HandlerName),
    /// The handler's name, the tenant or the queue is not a name.
    #[error("{what}: {error}")]
    BadName {
        /// `handler name`, `tenant` or `queue`.
        what: &'static str,
        /// What is wrong with it.
        error: NameError,
    },
    /// A key has more than 256 bytes.
    #[error(
        "{what}: the key has {bytes} bytes, at most {KEY_BYTES_MAX} are allowed; use a shorter \
         key or a hash of it"
    )]
    KeyTooLong {
        /// `key`, `unique` or `serial`.
        what: &'static str,
        /// Its length.
        bytes: usize,
    },
    /// The arguments have this number of bytes as JSON, more than 1 MiB.
    #[error(
        "the arguments have {0} bytes as JSON, at most {ARGUMENT_BYTES_MAX} are allowed; store \
         large data elsewhere and pass a reference to it"
    )]
    ArgumentsTooLarge(usize),
    /// The arguments cannot be written as JSON, for this reason.
    #[error("the arguments cannot be serialized as JSON: {0}")]
    NotJson(String),
    /// The job is to have no attempt: `max_attempts(0)`.
    #[error("max_attempts is 0, must be at least 1")]
    NoAttempts,
    /// An attempt is to have this time, less than a millisecond.
    #[error("timeout is less than 1 ms, must be at least 1 ms")]
    NoTime,
    /// A batch of this number of jobs, more than 65,536.
    #[error(
        "the batch has {0} jobs, at most {INSERTS_MAX} are allowed; split it into smaller batches"
    )]
    BatchTooLarge(usize),
    /// The jobs wait for this number of others, all together, more than 131,072.
    #[error(
        "the jobs have {0} prerequisites in total, at most {PREREQUISITES_MAX} are allowed; use \
         fewer prerequisites or smaller batches"
    )]
    TooManyPrerequisites(usize),
    /// Too many jobs wait for the store already. Try again.
    #[error("the node is busy: {waiting} jobs wait to be stored; try again in {retry_after:?}")]
    Busy {
        /// How many.
        waiting: usize,
        /// How long the store takes now to answer.
        retry_after: Duration,
    },
    /// One tenant's share of the jobs that wait for the store would leave too little room for others. Try
    /// again.
    #[error(
        "the node is busy: {waiting} jobs of tenant `{tenant}` wait to be stored; try again in \
         {retry_after:?}"
    )]
    TenantBusy {
        /// The tenant.
        tenant: Tenant,
        /// How many of its jobs wait for the store.
        waiting: usize,
        /// How long the store takes now to answer.
        retry_after: Duration,
    },
    /// Jobs of this tenant wait for longer than [`TenantOptions::wait_max`] before they begin. Try again later.
    #[error(
        "the node is overloaded: jobs of tenant `{tenant}` are queued for {waited:?} before they \
         start; try again in {waited:?}"
    )]
    Overloaded {
        /// The tenant.
        tenant: Tenant,
        /// How long the last one that began had waited.
        waited: Duration,
    },
    /// The node shuts down, or has stopped. What its handlers enqueue is accepted until they have returned.
    #[error("the node accepts no more jobs: it is stopping")]
    Stopping,
    /// The store did not take it.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Its text, for that is what `unwrap` and a `main` that returns it print.
impl std::fmt::Debug for EnqueueError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
}

impl EnqueueError {
    /// Whether the same request may succeed later. It is safe to repeat.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Busy { .. } | Self::TenantBusy { .. } | Self::Overloaded { .. } => true,
            // A node that lost its lease registers again, and goes on.
            Self::Store(StoreError::LeaseLost(_)) => true,
            Self::Store(error) => error.is_retryable(),
            _ => false,
        }
    }

    /// How long to wait before the same request is sent again, where the node can say: as long as its store takes
    /// now to answer, or as the jobs of the tenant wait. That is measured, and no promise: the node may be as busy
    /// then. `None` for all other errors, also where they are retryable.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Busy { retry_after, .. } | Self::TenantBusy { retry_after, .. } => {
                Some(*retry_after)
            }
            Self::Overloaded { waited, .. } => Some(*waited),
            _ => None,
        }
    }

    /// A refusal as its caller reads it. `retry_after` is how long the store takes now to answer.
    pub(super) fn refused(refusal: Refusal, retry_after: Duration) -> Self {
        match refusal {
            Refusal::BatchTooLarge(n) => Self::BatchTooLarge(n),
            Refusal::TooManyPrerequisites(n) => Self::TooManyPrerequisites(n),
            Refusal::Busy(waiting) => Self::Busy { waiting, retry_after },
            Refusal::TenantBusy { tenant, waiting } => {
                Self::TenantBusy { tenant, waiting, retry_after }
            }
            Refusal::Overloaded { tenant, waited } => Self::Overloaded { tenant, waited },
            Refusal::UnknownHandler(name) => Self::UnknownHandler(name),
            Refusal::ArgumentsTooLarge(bytes) => Self::ArgumentsTooLarge(bytes),
            Refusal::KeyTooLong(bytes) => Self::KeyTooLong { what: "key, unique or serial", bytes },
            Refusal::NoAttempts => Self::NoAttempts,
            Refusal::NoTime => Self::NoTime,
            Refusal::Closed => Self::Stopping,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_refused_for_now_is_told_when_to_try_again() {
        let (tenant, ms) = (Tenant::new("loud").unwrap(), Duration::from_millis);
        let told = [
            (
                Refusal::Busy(7),
                "the node is busy: 7 jobs wait to be stored; try again in 12ms",
                Some(ms(12)),
            ),
            (
                Refusal::TenantBusy { tenant: tenant.clone(), waiting: 5 },
                "the node is busy: 5 jobs of tenant `loud` wait to be stored; try again in 12ms",
                Some(ms(12)),
            ),
            (
                Refusal::Overloaded { tenant, waited: ms(900) },
                "the node is overloaded: jobs of tenant `loud` are queued for 900ms before they \
                 start; try again in 900ms",
                Some(ms(900)),
            ),
            (Refusal::Closed, "the node accepts no more jobs: it is stopping", None),
        ];
        for (refusal, text, retry_after) in told {
            let error = EnqueueError::refused(refusal, ms(12));
            assert_eq!((error.to_string().as_str(), error.retry_after()), (text, retry_after));
            assert_eq!(error.is_retryable(), retry_after.is_some());
        }
    }
}
