//! The requests that carry traffic between processes that share only the store.

use crate::id::NodeId;
use crate::store::request::Request;
use crate::wire::hint::Hint;

/// The size at which a batch of parcels is full. Such a batch delays other requests no longer than
/// one large job does.
pub const SWAP_BYTES: usize = 1 << 20;

/// The bytes that each parcel counts towards `SWAP_BYTES` besides its payload, so that a batch has
/// at most 1,024 parcels.
pub const STORED_PARCEL_OVERHEAD: usize = 1 << 10;

/// The age at which an undelivered parcel is returned to its sender. A live receiver would have
/// polled at least twice by then.
pub const PARCEL_RETURN_MS: u64 = 3_000;

/// The age at which any node deletes a parcel, because both its sender and its receiver are gone.
pub const PARCEL_KEPT_MS: u64 = 60_000;

/// Sends hints as notifications. A store without notifications drops them.
///
/// The response is `true` if the sender can also receive notifications. A client sends an empty
/// list just to start listening for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendHints {
    /// The sending node or client.
    pub from: NodeId,
    /// Each hint with its receiver, or with `None` for all nodes.
    pub hints: Vec<(Option<NodeId>, Hint)>,
}

impl Request for SendHints {
    type Response = bool;
}

/// A payload that waits in the store for its receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredParcel {
    /// The sending node.
    pub from: NodeId,
    /// The receiving node.
    pub to: NodeId,
    /// The encoded contents.
    pub payload: Vec<u8>,
}

/// Stores a node's outgoing parcels, then removes and returns one [batch](batch_len) of its
/// incoming parcels.
///
/// The batch is ordered by sender and number. It includes the node's own parcels that have waited
/// for [`PARCEL_RETURN_MS`]. Those parcels can then no longer reach their
/// receivers. Any parcel that has waited for [`PARCEL_KEPT_MS`] is deleted.
///
/// This request must not be repeated, because a parcel is delivered at most once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwapParcels {
    /// The node.
    pub node: NodeId,
    /// The number of the first outgoing parcel. A node never uses a number twice.
    pub first: i64,
    /// Each payload with its receiver.
    pub outgoing: Vec<(NodeId, Vec<u8>)>,
}

impl Request for SwapParcels {
    type Response = Vec<StoredParcel>;
}

/// Returns how many of the leading payloads form one batch. The payload that fills the batch is
/// included.
pub fn batch_len(sizes: impl IntoIterator<Item = usize>) -> usize {
    let mut bytes = 0;
    let has_room = |size: &usize| {
        let before = bytes;
        bytes += size + STORED_PARCEL_OVERHEAD;
        before < SWAP_BYTES
    };
    sizes.into_iter().take_while(has_room).count()
}
