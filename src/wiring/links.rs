//! The interface between a node and the network. Tests and demos implement it to inject latency and
//! packet loss.

use std::sync::Arc;

use actix::prelude::*;
pub(crate) use meshwork_actors::membership::messages::Transmit;
pub(crate) use meshwork_actors::transport::links::{Connecting, Connector, Stream, TcpConnector};

/// A layer between a node and its sockets that can delay, drop or inspect outgoing traffic.
///
/// Pass a [`LinkTable`](crate::testing::LinkTable), which emulates a faulty network, to
/// [`MeshBuilder::links`](crate::MeshBuilder::links). The trait's methods are internal to meshwork.
#[doc(alias = "transport")]
pub trait Links: Send + Sync {
    /// Returns the recipient to which the node sends its outgoing UDP datagrams.
    ///
    /// A datagram reaches the network only if that recipient forwards it to `socket`.
    #[doc(hidden)]
    fn datagrams(&self, socket: Recipient<Transmit>) -> Recipient<Transmit>;
    /// Returns the connector that the node uses to open TCP connections to other nodes.
    #[doc(hidden)]
    fn connector(&self) -> Arc<dyn Connector>;
}

/// The default [`Links`] implementation, which passes all traffic to the network unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DirectLinks;

impl Links for DirectLinks {
    fn datagrams(&self, socket: Recipient<Transmit>) -> Recipient<Transmit> {
        socket
    }

    fn connector(&self) -> Arc<dyn Connector> {
        Arc::new(TcpConnector)
    }
}
