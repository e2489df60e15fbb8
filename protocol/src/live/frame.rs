//! The payloads of [`ParcelService::Live`](crate::wire::parcel::ParcelService::Live).

use serde::{Deserialize, Serialize};

use super::bounds::FRAME_ITEMS_MAX;
use super::subject::Subject;
use crate::bounds::PARCEL_BYTES_MAX;
use crate::store::actors::state::State;
use crate::wire::codec;

/// The overhead counted for each queued message, so that the number of empty messages is bounded
/// too.
const MESSAGE_OVERHEAD: usize = 64;

/// An encoded message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LivePayload(#[serde(with = "codec::bytes")] pub Vec<u8>);

impl LivePayload {
    /// Returns the size that the message counts towards a queue's limit, in bytes.
    pub fn weight(&self) -> usize {
        self.0.len() + MESSAGE_OVERHEAD
    }
}

/// A position in the sequence of messages that one node publishes on one subject for one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessagePosition {
    /// Identifies the peer's subscription to the subject. Each process numbers these consecutively,
    /// starting at a random number.
    pub registration: u64,
    /// The number of earlier messages, including those that were not sent. It starts at 1 if the
    /// node might have published on the subject before the peer subscribed. A count of 0 therefore
    /// proves that the peer has missed nothing.
    pub count: u64,
}

/// A message between two hubs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubFrame {
    /// Registers or renews the sender's subscriptions. The answer is [`HubFrame::Positions`].
    Subscribe(#[serde(deserialize_with = "codec::bounded::<FRAME_ITEMS_MAX, _, _>")] Vec<Subject>),
    /// Ends a registration.
    Unsubscribe(Subject),
    /// The positions of the sender's next messages.
    Positions(
        #[serde(deserialize_with = "codec::bounded::<FRAME_ITEMS_MAX, _, _>")]
        Vec<(Subject, MessagePosition)>,
    ),
    /// Messages, with the position of the first.
    Messages(
        Subject,
        MessagePosition,
        #[serde(deserialize_with = "codec::bounded::<FRAME_ITEMS_MAX, _, _>")] Vec<LivePayload>,
    ),
    /// The number of bytes sent so far, which the receiver returns as [`HubFrame::Echo`].
    Probe(u64),
    /// Confirms a probe: this many bytes are no longer in transit.
    Echo(u64),
    /// A client's numbered message, for the receiver to publish.
    Forward(u64, Subject, LivePayload),
    /// The client's message with this number is published.
    Forwarded(u64),
    /// The final positions of a stopping node, which no longer publishes on any topic.
    LastPositions(
        #[serde(deserialize_with = "codec::bounded::<FRAME_ITEMS_MAX, _, _>")]
        Vec<(Subject, MessagePosition)>,
    ),
}

impl HubFrame {
    /// Decodes a frame, unless it is malformed or of a newer version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        codec::decode::<Self, PARCEL_BYTES_MAX>(bytes).ok()
    }
}

/// The message that announces a commit of an actor's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorStateChange {
    /// The version that the commit has replaced.
    pub from: i64,
    /// The committed state.
    pub to: State,
}

impl ActorStateChange {
    pub(super) fn decode(payload: &LivePayload) -> Option<Self> {
        codec::decode::<Self, PARCEL_BYTES_MAX>(&payload.0).ok()
    }
}
