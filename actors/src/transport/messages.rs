//! The messages of `Courier`, which carries the traffic of applications between nodes.

use actix::prelude::*;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::wire::parcel::Service;

/// Sends payloads to a service on another node.
///
/// They arrive at most once, and in the order of sending. If any may have been lost, every service of
/// this node gets a [`LinkLost`].
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Dispatch {
    /// The receiving node.
    pub to: NodeId,
    /// The receiving service.
    pub service: Service,
    /// The payloads, each of at most [`PARCEL_BYTES_MAX`](meshwork_protocol::limits::PARCEL_BYTES_MAX).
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

/// Payloads to or from this node may have been lost, or could not be sent.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct LinkLost(pub NodeId);
