//! Nudges, which notify a node that the store has jobs for it, and the notices that a store sends.

use std::sync::Arc;
use std::time::Duration;

use crate::hint::Hint;
use crate::id::{JobId, NodeId, Tenant};
use crate::time::micros;
use crate::wire::datagram::DatagramBody;

/// A wake-up that says the store has jobs for a node, now or after a delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nudge {
    /// The highest priority of these jobs.
    pub priority: i16,
    /// The time until the first job is due.
    pub due_in: Duration,
}

impl Nudge {
    /// The nudge that wakes a node: the store may have due jobs, of unknown priority.
    pub const WAKE: Self = Self { priority: i16::MIN, due_in: Duration::ZERO };

    /// Creates a nudge for a job that is due now.
    pub fn now(priority: i16) -> Self {
        Self { priority, due_in: Duration::ZERO }
    }

    /// Creates a nudge from the fields of a peer's datagram.
    pub fn of_peer(priority: i16, due_in_ms: u32) -> Self {
        Self { priority, due_in: Duration::from_millis(u64::from(due_in_ms)) }
    }

    /// Converts the nudge into a datagram body.
    pub fn to_peer(self) -> DatagramBody {
        let due_in_ms = u32::try_from(micros(self.due_in).div_ceil(1_000)).unwrap_or(u32::MAX);
        DatagramBody::Nudge { priority: self.priority, due_in_ms }
    }

    /// Merges two nudges, keeping the higher priority and the earlier due time.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let (priority, due_in) = (self.priority.max(other.priority), self.due_in.min(other.due_in));
        Self { priority, due_in }
    }
}

/// A notification from a store to its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The store has jobs for this node.
    Nudge(Nudge),
    /// The store has jobs for another node, which has to be nudged by datagram.
    For(NodeId, Nudge),
    /// A job was enqueued by SQL, and more may follow unannounced for
    /// [`ANNOUNCE_EVERY`](super::bounds::ANNOUNCE_EVERY).
    Announced {
        /// The job's affinity, if it has one.
        node: Option<NodeId>,
        /// The job's priority and delay.
        nudge: Nudge,
        /// A number from which the nodes agree on which of them responds. It is the same for all
        /// listeners, and varies between announcements.
        ticket: u64,
    },
    /// Whether the store's announcements reach this node. They do not reach it behind a connection
    /// pooler, or while the connection is down.
    Listening(bool),
    /// Another process has sent a hint through the store.
    Hint(NodeId, Hint),
    /// A process other than a node has stored a due message for this actor, with this node as its
    /// affinity.
    Message {
        /// The actor's tenant.
        tenant: Tenant,
        /// The actor's address.
        address: Arc<str>,
    },
    /// A source in the mailbox of a running job has become ready. This is only a hint, and may be lost.
    Mail {
        /// The job.
        job: JobId,
        /// The [digest](crate::store::flows::mailbox::Source::digest) of the source.
        source: u32,
    },
}
