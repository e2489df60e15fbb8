//! The payloads of [`ParcelService::Live`](crate::wire::parcel::ParcelService::Live).

use serde::{Deserialize, Serialize};

use super::bounds::FRAME_ITEMS_MAX;
use super::subject::Subject;
use crate::bounds::PARCEL_BYTES_MAX;
use crate::id::Generation;
use crate::store::actors::state::State;
use crate::wire::codec;

/// The overhead counted for each queued message, so that the number of empty messages is bounded
/// too.
const MESSAGE_OVERHEAD: usize = 64;

/// No message is added to a frame that has reached this size, so the frame always fits into a
/// parcel.
const FRAME_BYTES: usize = 256 << 10;

/// An encoded message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LivePayload(#[serde(with = "codec::bytes")] pub Vec<u8>);

impl LivePayload {
    /// Returns the size that the message counts towards a queue's limit, in bytes.
    pub fn weight(&self) -> usize {
        self.0.len() + MESSAGE_OVERHEAD
    }
}

/// Splits messages into the contents of frames.
pub(super) fn batches(messages: Vec<LivePayload>) -> impl Iterator<Item = Vec<LivePayload>> {
    let mut rest = messages.into_iter();
    std::iter::from_fn(move || {
        let (mut batch, mut bytes) = (Vec::with_capacity(rest.len().min(FRAME_ITEMS_MAX)), 0);
        while batch.len() < FRAME_ITEMS_MAX
            && bytes < FRAME_BYTES
            && let Some(message) = rest.next()
        {
            bytes += message.weight();
            batch.push(message);
        }
        (!batch.is_empty()).then_some(batch)
    })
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

/// Acknowledges the first `count` frames of a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameReceipt {
    /// The [sequence](NumberedFrame::sequence).
    pub sequence: u64,
    /// The number of frames that the receiver has handled.
    pub count: u64,
}

/// A frame that is sent again until its receiver confirms it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberedFrame {
    /// Identifies the series of frames that `number` counts. A new channel or a restarted sender
    /// uses a new value.
    pub sequence: u64,
    /// The frame's position in the sequence.
    pub number: u64,
    /// The number of the oldest frame that the sender can still resend. The receiver stops waiting
    /// for earlier frames.
    pub oldest: u64,
    /// A piggybacked receipt for the opposite direction: the frames that the sender had handled
    /// when it created this frame.
    pub handled: Option<FrameReceipt>,
    /// Whether the frame was sent through the store regardless of any direct link. If so, its
    /// receipt goes through the store too.
    pub is_relayed: bool,
    /// The encoded [`HubFrame`].
    pub frame: LivePayload,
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
    /// Wraps another frame, and gives it a number.
    Numbered(NumberedFrame),
    /// Confirms numbered frames. The flag is set if later frames are waiting for a missing one.
    Receipt(FrameReceipt, bool),
    /// This generation of the sender has started, and requests the receiver's subscriptions.
    Hello(Generation),
    /// Answers a `Hello`, and confirms that the sender has now sent all of its subscriptions.
    Registered(Generation),
    /// This generation of the sender no longer publishes or subscribes.
    Goodbye(Generation),
    /// The client's message with this number is not published, because the sender is stopping.
    Refused(u64),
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
