//! The requests that cancel jobs.

use crate::id::{JobId, NodeId};
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;

/// A request to cancel jobs.
///
/// A job that is not running (scheduled, queued, failed or claimed) is cancelled immediately. A
/// node that had claimed such a job can no longer start it.
///
/// A running job is only marked for cancellation, and its node learns of this at its next
/// [`Renew`](crate::store::nodes::leases::Renew). If the job would later be requeued, by [`Finish`](super::attempts::Finish), by [`Unstart`](super::attempts::Unstart) or because the
/// node's lease ends, it is cancelled instead.
#[derive(Clone, Debug)]
pub struct Cancel {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
}

impl Request for Cancel {
    type Response = Cancelled;
    const CLASS: TrafficClass = TrafficClass::Control;
}

/// The outcome of a [`Cancel`]. Unknown and already finished jobs are in neither list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cancelled {
    /// The jobs that this request has cancelled, in request order.
    pub ended: Vec<JobId>,
    /// The jobs that are still running, each with its node, in request order. Includes jobs that
    /// were already marked for cancellation.
    pub running: Vec<(JobId, NodeId)>,
}
