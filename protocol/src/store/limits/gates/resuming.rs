//! Lets flows that resume from a suspension pass rate limits.
//!
//! A rate counts the start and the retries of a flow, so a resuming flow needs only permits. But
//! the usual selection skips every job of a gate without tokens, and would put the flow behind the
//! gate's whole backlog. Stores therefore keep a second index of the due flows that resume, and a
//! claim takes from it those that are *held*: a gate of theirs lacks the tokens for a start, and all have a permit.
//!
//! At a priority with resuming flows, the usual selection gets half of the claim's room first. Held
//! flows come next, tenant by tenant, and whichever has more jobs gets the rest.

use std::sync::Arc;

use super::matching::Names;
use crate::fair::ClaimFilter;
use crate::id::Tenant;
use crate::job::costs::LimitCosts;
use crate::job::queue::{HandlerQueue, queue_name};
use crate::store::jobs::claims::DueJob;

/// A due flow that resumes from a suspension. It is queued or parked.
#[derive(Clone, Debug)]
pub struct ResumingFlow {
    /// The flow's due time, seq and tenant.
    pub job: DueJob,
    /// The flow's handler and queue.
    pub lane: HandlerQueue,
    /// The flow's limit key.
    pub key: Option<Arc<str>>,
    /// The flow's limit keys with costs. If this is set, `key` is not.
    pub costs: Option<LimitCosts>,
    /// Whether the flow is a crash suspect.
    pub is_suspect: bool,
}

impl ResumingFlow {
    pub(super) fn names(&self) -> Names<'_> {
        let HandlerQueue { handler, queue } = &self.lane;
        let (tenant, queue) = (self.job.tenant.as_str(), queue_name(queue.as_ref()));
        Names(
            [self.key.as_deref(), Some(tenant), Some(queue), Some(handler.as_str())],
            self.costs.as_ref(),
        )
    }

    pub(super) fn is_skipped_by(&self, filter: &ClaimFilter) -> bool {
        let tenant = &self.job.tenant;
        filter.tenants.contains(tenant)
            || filter.kinds.contains(&(tenant.clone(), self.lane.handler.clone()))
            || (filter.suspects && self.is_suspect)
    }
}

/// The index of resuming flows, in the lanes that the claiming node serves and that are not paused.
#[allow(clippy::missing_errors_doc, reason = "every error is the store's")]
pub trait ResumingFlows: super::meter::GateRows {
    /// Lists the lanes with resuming flows of a priority less than `below`, each with the highest
    /// such priority.
    fn resuming_lanes(&self, below: i32) -> Result<Vec<(HandlerQueue, i16)>, Self::Error>;

    /// Finds the next tenant after `after` with resuming flows of this lane and priority, and lists
    /// its oldest `max`.
    fn resuming(
        &self,
        lane: &HandlerQueue,
        priority: i16,
        after: Option<&Tenant>,
        max: usize,
    ) -> Result<Vec<ResumingFlow>, Self::Error>;

    /// Stores the tenant whose held flows were visited last, and returns the previous one.
    fn replace_resumed(&mut self, tenant: Option<Tenant>) -> Option<Tenant>;
}
