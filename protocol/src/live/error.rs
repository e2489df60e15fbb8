//! The error of publishing and subscribing.

use super::bounds::{BACKLOG_BYTES, SUBJECT_BYTES_MAX, SUBJECTS_MAX, TENANT_SHARES};
use crate::job::encoding::phrases::{AS_JSON, CANNOT_BE_DECODED};
use crate::store::StoreError;

/// The maximum number of subscribers to one subject in one process. It is bounded because each
/// batch of messages wakes them all without yielding.
pub const SUBSCRIBERS_MAX: usize = 65_536;

/// The maximum size of a topic's message. It is small enough for a subject's backlog to hold many
/// messages.
pub const MESSAGE_BYTES_MAX: usize = 256 << 10;

/// The maximum total size of one tenant's messages that wait for the hub. It is a quarter of
/// `BACKLOG_BYTES`, so publishing a full queue at once cannot overflow a subscriber's backlog.
pub const PUBLISH_QUEUE_BYTES: usize = BACKLOG_BYTES / 4;

/// The reason why a message was not published, or a subscription did not begin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LiveError {
    /// The topic's name or the actor's address is invalid. The value is its size in bytes.
    #[error(
        "a topic's name or an actor's address must have 1 to {SUBJECT_BYTES_MAX} bytes and no NUL \
         character; this one has {0} bytes"
    )]
    BadName(usize),
    /// The message is too large. The value is the size of its JSON in bytes.
    #[error(
        "the message has {0} bytes of JSON, but the limit is {MESSAGE_BYTES_MAX}; store the data and \
         publish its id"
    )]
    TooLarge(usize),
    /// The message cannot be serialized. The value is the reason.
    #[error("the message cannot be serialized{AS_JSON}{0}")]
    NotJson(String),
    /// The actor's state does not match this type and format. The value is the reason.
    #[error("the actor's state {CANNOT_BE_DECODED}{0}")]
    NotDecoded(String),
    /// The node's queue has no room for more messages of this tenant.
    #[error(
        "the queue for published messages is full ({PUBLISH_QUEUE_BYTES} bytes per tenant, and \
         {TENANT_SHARES} times that in all); call `publish`, which waits for room"
    )]
    Full,
    /// The node or client subscribes to too many different topics, actors and jobs.
    #[error(
        "this process subscribes to too many topics and actors ({SUBJECTS_MAX} per tenant, and \
         {TENANT_SHARES} times that in all); drop unused subscriptions or add nodes"
    )]
    TooManySubjects,
    /// The topic, actor or job has too many subscribers on this node or client.
    #[error(
        "this topic, actor or job already has {SUBSCRIBERS_MAX} subscribers in this process; drop unused \
         subscriptions or add nodes"
    )]
    TooManySubscribers,
    /// The client's store has no notifications, so the client cannot use topics.
    #[error(
        "a Client can use topics only on a direct connection to PostgreSQL; on SQLite or behind a pooler, \
         start a node with `slots(0)` instead"
    )]
    NoRoute,
    /// No node has confirmed a client's message. The message may still have been published.
    #[error(
        "no node has confirmed the message, which may or may not be published; check that a node of \
         this release is running"
    )]
    Unconfirmed,
    /// The node has stopped, or the client is closed.
    #[error("the node has stopped, or the client is closed")]
    Stopped,
    /// The client's store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}
