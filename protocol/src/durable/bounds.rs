//! The limits and delays of a node's durable actors. The limits that stores use are in
//! `store/actors/bounds.rs`.

use std::time::Duration;

/// The maximum number of actors that have a turn on a node at once. Most only wait for a commit.
pub const TURNS_MAX: usize = 1_024;

/// How long repeated calls are treated as possible causes of a crash after a node's start, a lost
/// link or a membership change. At other times they share turns, because most look like repeats
/// only because the caller chose their id.
pub const REPEATS_SUSPECTED_FOR: Duration = Duration::from_secs(60);

/// How long a node sends no calls to a peer that has lost, refused or ignored one.
pub const PEER_BACKOFF: Duration = Duration::from_secs(1);

/// The maximum size of two caches: the clearances of messages, and the peers' answers about which
/// states they can read.
pub const VERDICTS_MAX: usize = 4_096;

/// How long a stored message is reserved for its key's owner beyond `affinity_wait`. Waiting out a short
/// delay is cheaper than moving the actor, which costs a read on each of two nodes and a wasted turn.
pub const MESSAGE_WAIT: Duration = Duration::from_millis(250);

/// The maximum number of missing fields that are probed individually. Each probe decodes the state.
pub const PROBED_FIELDS_MAX: usize = 32;

/// The maximum number of messages that an actor commits together. More would save little per message.
pub const TURN_MESSAGES_MAX: usize = 256;

/// The time after which a follower's handler is dropped, so that the earlier messages can commit.
/// That follower then leads the next turn.
pub const FOLLOWER_TIME_MAX: Duration = Duration::from_secs(1);

/// The maximum size of an actor's state as JSON. Each message decodes it, and each commit writes it.
pub const STATE_BYTES_MAX: usize = 1 << 20;

/// An actor is evicted after one to about two of these periods without a message.
pub const CACHED_IDLE: Duration = Duration::from_secs(300);

/// The delay of a message whose actor's state this node cannot read.
pub const UNREADABLE_STATE_DELAY: Duration = Duration::from_secs(2);
