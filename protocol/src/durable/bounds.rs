//! The limits and delays of a node's durable actors. The limits that stores use are in
//! `store/actors/bounds.rs`.

use std::time::Duration;

/// The maximum number of actors that have a turn in progress on a node at once. Most of them are
/// only waiting for their commit.
pub const TURNS_MAX: usize = 1_024;

/// How long a call that is sent again is suspected of having crashed its previous node. The period
/// begins when the node starts, a link is lost or the membership changes.
///
/// At other times, repeated calls share turns with other messages.
pub const REPEATS_SUSPECTED_FOR: Duration = Duration::from_secs(60);

/// How long a node stops sending calls to a peer after that peer has lost, refused or ignored a
/// call.
pub const PEER_BACKOFF: Duration = Duration::from_secs(1);

/// The maximum number of entries in each of two caches. One cache records which kinds of message
/// are neither paused nor under a mesh-wide limit. The other records which actor states the peers
/// can read.
pub const VERDICTS_MAX: usize = 4_096;

/// The time, in addition to `affinity_wait`, for which a stored message is reserved for the node
/// that owns its actor key. Waiting out a short delay is cheaper than moving the actor, which costs
/// a read on each of two nodes and a wasted turn.
pub const MESSAGE_WAIT: Duration = Duration::from_millis(250);

/// The maximum number of messages that an actor commits together. More would save little per message.
pub const TURN_MESSAGES_MAX: usize = 256;

/// The time limit for handling a message that is not the first of its turn. When the time is up,
/// the handler is dropped so that the earlier messages can commit. The interrupted message becomes
/// the first of the next turn.
pub const FOLLOWER_TIME_MAX: Duration = Duration::from_secs(1);

/// The maximum size of an actor's state as JSON. Each message decodes it, and each commit writes it.
pub const STATE_BYTES_MAX: usize = 1 << 20;

/// How long an actor stays in the cache without receiving a message. Eviction can take up to about
/// twice this long.
pub const CACHED_IDLE: Duration = Duration::from_secs(300);

/// How long a message is postponed if this node cannot read its actor's state.
pub const UNREADABLE_STATE_DELAY: Duration = Duration::from_secs(2);
