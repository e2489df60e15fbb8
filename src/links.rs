//! The interface between a node and the network. Tests and demos implement it to inject latency and
//! packet loss.

use std::sync::Arc;

use actix::prelude::*;
pub use meshwork_actors::membership::messages::Transmit;
pub use meshwork_actors::transport::links::{Connecting, Connector, Stream, TcpConnector};

/// A layer between a node and its sockets that can delay, drop or inspect outgoing traffic.
///
/// Install one with [`MeshBuilder::links`](crate::MeshBuilder::links). The default is [`DirectLinks`].
/// [`LinkTable`](crate::testing::LinkTable) is an implementation that emulates a faulty network.
#[doc(alias = "transport")]
pub trait Links: Send + Sync {
    /// Returns the recipient to which the node sends its outgoing UDP datagrams.
    ///
    /// A datagram reaches the network only if that recipient forwards it to `socket`.
    fn datagrams(&self, socket: Recipient<Transmit>) -> Recipient<Transmit>;
    /// Returns the connector that the node uses to open TCP connections to other nodes.
    fn connector(&self) -> Arc<dyn Connector>;
}

/// The default [`Links`] implementation, which passes all traffic to the network unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub struct DirectLinks;

impl Links for DirectLinks {
    fn datagrams(&self, socket: Recipient<Transmit>) -> Recipient<Transmit> {
        socket
    }

    fn connector(&self) -> Arc<dyn Connector> {
        Arc::new(TcpConnector)
    }
}
