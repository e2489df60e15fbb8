//! Lets flows that resume from a suspension pass rate limits.
//!
//! A rate counts the start and the retries of a flow, so a resuming flow needs only permits. But
//! the usual selection skips every job of a gate without tokens, and would put the flow behind the
//! gate's whole backlog. Stores therefore keep a second index of the due flows that resume, and a
//! claim takes those that are under a rate from there.
//!
//! Every other claim takes them first, unless jobs of a higher priority are queued. All claims give
//! them the room that is left at the end. So neither they nor other tenants' jobs can starve.

use std::sync::Arc;

use super::matching::Names;
use super::rivals::JobSortKey;
use crate::fair::ClaimFilter;
use crate::id::Tenant;
use crate::job::queue::{HandlerQueue, queue_name};

/// A due flow that resumes from a suspension. It is queued or parked.
#[derive(Clone, Debug)]
pub struct ResumingFlow {
    /// The flow's priority, due time and seq.
    pub sort_key: JobSortKey,
    /// The flow's handler and queue.
    pub lane: HandlerQueue,
    /// The flow's tenant.
    pub tenant: Tenant,
    /// The flow's limit key.
    pub key: Option<Arc<str>>,
    /// Whether the flow is a crash suspect.
    pub is_suspect: bool,
}

impl ResumingFlow {
    pub(super) fn names(&self) -> Names<'_> {
        let HandlerQueue { handler, queue } = &self.lane;
        let (tenant, queue) = (self.tenant.as_str(), queue_name(queue.as_ref()));
        Names([self.key.as_deref(), Some(tenant), Some(queue), Some(handler.as_str())])
    }

    pub(super) fn is_skipped_by(&self, filter: &ClaimFilter) -> bool {
        filter.skips_lane(&self.lane)
            || filter.tenants.contains(&self.tenant)
            || filter.kinds.contains(&(self.tenant.clone(), self.lane.handler.clone()))
            || (filter.suspects && self.is_suspect)
    }
}
