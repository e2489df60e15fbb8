//! The frames of the streams that carry the traffic of applications between nodes.

use serde::{Deserialize, Serialize};

use super::bounds::PARCEL_PIECES_MAX;
use crate::wire::codec;

/// The part of a node that a payload is for. Each service has its own encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ParcelService {
    /// The host of durable actors.
    Actors,
    /// The singletons.
    Singletons,
    /// The hub of subscriptions.
    Live,
}

/// A frame from the node that has opened the stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParcelFrame {
    /// Payloads, or parts of them.
    Pieces(
        #[serde(deserialize_with = "codec::bounded::<PARCEL_PIECES_MAX, _, _>")] Vec<ParcelPiece>,
    ),
    /// Ends the stream cleanly, with no payload lost. The receiver acknowledges this frame at once.
    Close,
}

/// A payload, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParcelPiece {
    /// The receiving service.
    pub service: ParcelService,
    /// Whether this piece completes its payload. Otherwise the next piece continues it.
    pub is_last: bool,
    /// The contents.
    #[serde(with = "codec::bytes")]
    pub bytes: Vec<u8>,
}

/// An acknowledgement, which the node that accepted the stream sends at regular intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParcelReceipt {
    /// The number of [`ParcelFrame`]s that the accepting node has read.
    pub frames: u64,
    /// Whether payloads may have been lost in the opposite direction (from the accepting node to
    /// its peer) since the previous receipt.
    pub has_lost: bool,
}
