//! The notifications that a store sends to its own node.

use sha2::{Digest, Sha256};

use crate::id::{HandlerName, JobId, NodeId};
use crate::store::actors::state::StateKey;
use crate::wire::hint::Hint;
use crate::wire::nudge::Nudge;

/// A notification from a store to its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The store has jobs for this node.
    Nudge(Nudge),
    /// The store has jobs for another node, which has to be nudged by datagram.
    For(NodeId, Nudge),
    /// A process without a lease has enqueued a job, for example by SQL.
    Announced {
        /// The job's affinity, if it has one.
        node: Option<NodeId>,
        /// The job's priority and delay.
        nudge: Nudge,
        /// A number from which the nodes agree on which of them responds. It is the same for all
        /// listeners, and varies between announcements.
        ticket: u64,
        /// Whether more jobs may follow unannounced for [`ANNOUNCE_EVERY`](super::bounds::ANNOUNCE_EVERY).
        opens_window: bool,
    },
    /// Whether the store's announcements reach this node. Announcements do not arrive behind a
    /// connection pooler, or while the connection is down.
    Listening(bool),
    /// Another process has sent a hint through the store.
    Hint(NodeId, Hint),
    /// A process other than a node has stored a due message for an actor, with this node as its
    /// affinity.
    Message {
        /// The message's handler.
        handler: HandlerName,
        /// The message's receiver.
        actor: StateKey,
    },
    /// A source in the mailbox of a running job has become ready. This is only a hint, and may be lost.
    Mail {
        /// The job.
        job: JobId,
        /// The [digest](crate::store::flows::mailbox::MailSource::digest) of the source.
        source: u32,
    },
}

/// Returns the bits that hide a source's digest in a PostgreSQL notification with this `tag`.
///
/// Every role can listen, and could match a plain digest against likely names. Only the roles that
/// can read the tables know `store_id`.
pub fn digest_mask(store_id: i64, tag: &str) -> u32 {
    let hash = Sha256::digest(format!("{store_id} {tag}"));
    u32::from_be_bytes(std::array::from_fn(|at| hash[at]))
}
