//! The effects of the [`Hub`](super::hub::Hub).

use std::collections::VecDeque;

use super::frame::{HubFrame, LivePayload};
use super::subject::Subject;
use crate::id::NodeId;
use crate::store::actors::state::StateKey;

/// The next deliveries for the subscribers of a subject. `L` is a list of messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubjectUpdate<L = Vec<LivePayload>> {
    /// The start of the subscription, or a gap of at least this many events. The last element of
    /// the list is the snapshot. An actor's snapshot is its stored record. The snapshot of any
    /// other subject is empty.
    Reset(u64, L),
    /// The next events, at least one.
    Events(L),
}

/// A request of the hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a frame to another process.
    Send(NodeId, HubFrame),
    /// Send a frame through the store, even if the process is linked.
    Relay(NodeId, HubFrame),
    /// Append to the backlog of this process's subscribers.
    Deliver(Subject, SubjectUpdate),
    /// Record whether other processes now subscribe to the subject.
    Wanted(Subject, bool),
    /// From now on, publishers may discard a message if its topic has this
    /// [hash](Subject::topic_hash) and no subscribers. Before this effect, they must pass every
    /// such message to the hub.
    Used(u16),
    /// The peers have received this node's last messages, or cannot be reached.
    Closed,
    /// List the other nodes that this process believes to be live.
    FindPeers,
    /// Record in the store whether this process subscribes to topics or actors, and then read a
    /// [`PeerListing`](super::directory::PeerListing).
    List(bool),
    /// Read the versions of these actors' states.
    ReadVersions(Vec<StateKey>),
    /// Read the states of these actors. The response may cover only a prefix of them.
    Read(Vec<StateKey>),
    /// Report whether a node has confirmed the forwarded message with this number.
    Forwarded(u64, bool),
}

pub(super) type Effects = VecDeque<Effect>;
