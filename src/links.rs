//! The seam between a node and its network, where tests and demonstrations put a slow one: [`testing`](crate::testing).

use std::sync::Arc;

use actix::prelude::*;
pub use meshwork_actors::membership::messages::Transmit;
pub use meshwork_actors::transport::links::{Connecting, Connector, Stream, TcpConnector};

/// What stands between a node and its network.
pub trait Links: Send + Sync {
    /// Where datagrams are to be sent, given where the socket takes them.
    fn datagrams(&self, socket: Recipient<Transmit>) -> Recipient<Transmit>;
    /// How streams are opened.
    fn connector(&self) -> Arc<dyn Connector>;
}

/// The network as it is.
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
