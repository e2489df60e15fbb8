//! Intercepting a node's traffic, and inspecting the connections between its actors.
//!
//! These types serve tools and fault tests. [`Links`] sits between a node and its sockets, and
//! [`testing::LinkTable`](crate::testing::LinkTable) is a ready-made way to disturb that traffic.
//! A [`WiringRecord`] lists a node's actors, each message route as an [`Edge`], and each access to
//! shared state as a [`Share`].
//!
//! A [`StoreHandle`] is the argument of [`Store::shared`](crate::Store::shared). Treat it as opaque:
//! its contents belong to the internal crate `meshwork-actors`.
//!
//! # Examples
//!
//! ```
//! use std::sync::Arc;
//!
//! use meshwork::{Mesh, plumbing::DirectLinks};
//!
//! let node = Mesh::builder("worker-1").links(Arc::new(DirectLinks));
//! ```

#[doc(no_inline)]
pub use meshwork_actors::store::messages::StoreHandle;
pub use meshwork_protocol::wire::datagram::Addressee;

pub use crate::links::{Connecting, Connector, DirectLinks, Links, Stream, TcpConnector, Transmit};
pub use crate::wiring::record::{ActorRecord, Edge, Share, WiringRecord};
