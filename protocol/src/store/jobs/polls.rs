//! The requests that find the next due job, and unserved handlers.

use std::time::Duration;

use crate::id::{HandlerName, NodeId, Tenant};
use crate::job::handlers::HandlersDigest;
use crate::store::request::Request;

/// Summarizes the waiting jobs of the handlers that a node last registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextDue {
    /// The node.
    pub node: NodeId,
    /// Whether to include work that the store has deferred, such as jobs enqueued through SQL. If
    /// the store does not know yet which nodes can run those jobs, it reports them as due now.
    pub is_thorough: bool,
}

impl NextDue {
    /// Returns the request of a regular poll.
    pub fn of(node: NodeId) -> Self {
        Self { node, is_thorough: false }
    }
}

impl Request for NextDue {
    type Response = Upcoming;
}

/// A summary of the jobs that wait in the store for a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upcoming {
    /// The time until the next scheduled or failed job becomes due, or until a mesh-wide rate limit
    /// admits more jobs. `None` if neither event is pending.
    pub due_in: Option<Duration>,
    /// The highest priority among the queued jobs.
    pub highest: Option<i16>,
    /// The tenants with queued jobs of that priority: the first
    /// [`LISTED_TENANTS_MAX`](super::claims::LISTED_TENANTS_MAX) by name.
    pub tenants: Vec<Tenant>,
}

/// Counts the waiting jobs that no live node can run.
#[derive(Clone, Debug)]
pub struct Unserved {
    /// The handler sets of the live nodes.
    pub by: Vec<HandlersDigest>,
    /// Handlers whose jobs are not counted, so that polling stays cheap however many there are.
    /// Such a handler is reported with one waiting job if it has any.
    pub known: Vec<HandlerName>,
}

impl Unserved {
    /// Returns the response entry for a handler with `found` waiting jobs, or `None` if it has
    /// none.
    pub fn entry(&self, handler: HandlerName, found: u64) -> Option<UnservedHandler> {
        let waiting = if self.known.contains(&handler) { found.min(1) } else { found };
        (waiting > 0).then_some(UnservedHandler { handler, waiting })
    }
}

impl Request for Unserved {
    /// The handlers with scheduled, queued or failed jobs that no set in `by` can run, sorted by
    /// name.
    type Response = Vec<UnservedHandler>;
}

/// A handler whose waiting jobs no node can run. Either no node has registered the handler, or the
/// nodes with the handler do not serve the jobs' queue.
#[doc(alias = "missing_handler")]
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct UnservedHandler {
    /// The name of the handler.
    pub handler: HandlerName,
    /// The number of the handler's jobs that are waiting to be claimed.
    pub waiting: u64,
}
