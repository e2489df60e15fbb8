//! The datagrams by which nodes compare their failure rates. `jobs/quarantine.rs` has the rules.

use serde::{Deserialize, Serialize};

use crate::id::{HandlerName, Tenant};
use crate::job::JobSpec;

/// A node's failure rate counts as far above a peer's if it exceeds the peer's rate multiplied by
/// this factor.
const TRIAL_RATE_FACTOR: u32 = 3;

/// The jobs of one handler, for one tenant or for all.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobScope {
    /// The name of the handler.
    pub handler: HandlerName,
    /// The tenant, or `None` for all tenants.
    pub tenant: Option<Tenant>,
}

impl JobScope {
    /// Creates the scope of a handler's jobs for `tenant`, or for all tenants.
    pub fn new(handler: HandlerName, tenant: Option<Tenant>) -> Self {
        Self { handler, tenant }
    }

    pub(crate) fn has_tenant(&self, tenant: &Tenant) -> bool {
        self.tenant.as_ref().is_none_or(|own| own == tenant)
    }

    pub(crate) fn contains(&self, job: &JobSpec) -> bool {
        self.handler == job.handler && self.has_tenant(&job.tenant)
    }
}

/// A count of finished attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptTally {
    /// The attempts that succeeded.
    pub succeeded: u32,
    /// The attempts that failed.
    pub failed: u32,
}

impl AttemptTally {
    pub(crate) fn add(&mut self, has_failed: bool) {
        let count = if has_failed { &mut self.failed } else { &mut self.succeeded };
        *count = count.saturating_add(1);
    }

    fn total(self) -> u128 {
        u128::from(self.succeeded) + u128::from(self.failed)
    }

    /// Returns `true` if this tally shows that the peer fails too. That is the case if the peer has
    /// failures, and the node's `own` failure rate is at most `TRIAL_RATE_FACTOR` times the peer's
    /// rate.
    pub(crate) fn is_comparable_to(self, own: Self) -> bool {
        let scaled = u128::from(self.failed) * u128::from(TRIAL_RATE_FACTOR) * own.total();
        self.failed > 0 && scaled >= u128::from(own.failed) * self.total()
    }
}

/// A request or report about failure rates, sent in a datagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Survey {
    /// Requests the receiver's counts of recent successes and failures.
    Request {
        /// The jobs to count.
        scope: JobScope,
        /// How far back to count, in milliseconds.
        within_ms: u32,
    },
    /// Answers a request.
    Report {
        /// The jobs that were counted.
        scope: JobScope,
        /// The sender's attempts.
        tally: AttemptTally,
    },
}
