//! [`Admin`], the actions and queries of operators.
//!
//! `Mesh`, `Client`, the command line and the HTTP API only translate to and from these methods. A
//! method that fails returns the error of its first failed store request. It is safe to repeat any
//! failed method except a rewind.

mod actors;
mod changes;
mod controls;
mod erasure;
mod flows;
mod prune;
mod reads;
mod restore;
mod retention;
mod retries;
mod rewinds;
mod search;
mod singletons;
mod traces;
mod weights;

use actix::Recipient;
use meshwork_protocol::store::flows::signals::PostSignal;
use meshwork_protocol::wire::nudge::Nudge;

pub use self::changes::Skipped;
pub use self::controls::{LimitError, QueueError};
pub use self::prune::{PruneOptions, Pruned};
pub use self::reads::{Inspection, Listed};
pub use self::retries::{Retried, RetrySelection};
pub use self::rewinds::{Rerun, RewindError};
pub use self::search::Pages;
pub use self::traces::TracedJob;
pub use self::weights::WeightError;
use crate::jobs::messages::CancelJobs;
use crate::store::messages::{StoreHandle, StoreRecipient};

/// Acts on a store for an operator, with or without a node.
#[derive(Clone, Copy)]
pub struct Admin<'a> {
    store: &'a StoreHandle,
    node: Option<&'a LocalNode>,
}

/// Access to the node in this process, which propagates an operator's change faster than the store
/// does.
pub struct LocalNode {
    /// Cancels jobs, and notifies the nodes that run them and the callers that await them.
    pub cancel: Recipient<CancelJobs>,
    /// Sends signals, and lets the node claim a flow that a signal wakes in the same commit.
    pub signal: StoreRecipient<PostSignal>,
    /// Nudges all nodes after jobs have become due. Set only if the store cannot notify the nodes
    /// itself.
    pub wake: Option<Box<dyn Fn(Nudge) + Send + Sync>>,
}

impl<'a> Admin<'a> {
    /// Creates an `Admin` for `store`. Pass `node` if this process runs one.
    pub fn new(store: &'a StoreHandle, node: Option<&'a LocalNode>) -> Self {
        Self { store, node }
    }

    /// Returns the store, for enqueueing and for schedules.
    pub fn store(self) -> &'a StoreHandle {
        self.store
    }

    fn wake(self) {
        self.nudge_all(Nudge::WAKE);
    }

    fn nudge_all(self, nudge: Nudge) {
        if let Some(wake) = self.node.and_then(|node| node.wake.as_ref()) {
            wake(nudge);
        }
    }
}
