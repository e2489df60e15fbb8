//! The messages of `Courier`, which carries the traffic of applications between nodes.

use actix::prelude::*;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::wire::parcel::ParcelService;

/// Sends payloads to a service on another node.
///
/// A service's payloads arrive at most once, and in order. If a payload may have been lost, the sending
/// service receives [`LinkLost`]. For payloads that were certainly never sent, the service receives
/// [`Unsent`] instead, provided that it handles that message.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Dispatch {
    /// The receiving node.
    pub to: NodeId,
    /// The receiving service.
    pub service: ParcelService,
    /// The payloads, each of at most [`PARCEL_BYTES_MAX`](meshwork_protocol::bounds::PARCEL_BYTES_MAX).
    pub payloads: Vec<Vec<u8>>,
}

/// Payloads that another node has sent to a service.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Parcels {
    /// The sending node.
    pub from: NodeId,
    /// The payloads, in order.
    pub payloads: Vec<Vec<u8>>,
}

/// Reports that payloads to or from the given node may have been lost, or could not be sent.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct LinkLost(pub NodeId);

/// Returns payloads to the sending service when it is certain that they were never sent. This
/// message arrives before any [`LinkLost`] for the same failure.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Unsent {
    /// The destination node.
    pub to: NodeId,
    /// Why the payloads were not sent.
    pub cause: UnsentCause,
    /// The payloads, in order.
    pub payloads: Vec<Vec<u8>>,
}

/// The reason why payloads were not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsentCause {
    /// There is no working stream to the node.
    Unreachable,
    /// The payloads do not fit into the send queue for the destination node. Other payloads are not
    /// affected.
    Full,
}
