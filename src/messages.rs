//! The actix messages that a node's actors accept.
//!
//! Use these from your own actix actors. Elsewhere, the methods of [`Mesh`](crate::Mesh) are simpler.
//!
//! | Send | To |
//! |---|---|
//! | [`Enqueue`] | [`Mesh::deque`](crate::Mesh::deque) |
//! | [`Await`] | [`Mesh::outcomes`](crate::Mesh::outcomes) |
//! | [`SubscribeMembership`] | [`Mesh::membership`](crate::Mesh::membership) |
//! | [`OwnerOf`] | [`Mesh::ring_keeper`](crate::Mesh::ring_keeper) |
//!
//! A subscriber receives each event as a [`Delivery`], which also reports missed events.
//!
//! # Examples
//!
//! ```
//! use actix::Addr;
//! use meshwork::{Mesh, messages::DequeOwner};
//!
//! struct Producer {
//!     jobs: Addr<DequeOwner>,
//! }
//!
//! fn producer(mesh: &Mesh) -> Producer {
//!     Producer { jobs: mesh.deque() }
//! }
//! ```

pub use meshwork_actors::jobs::deque_owner::DequeOwner;
pub use meshwork_actors::jobs::messages::Await;
pub use meshwork_actors::membership::membership_store::MembershipStore;
pub use meshwork_actors::membership::messages::{OwnerOf, SubscribeMembership};
pub use meshwork_actors::membership::ring_keeper::RingKeeper;
pub use meshwork_actors::runtime::subscribers::Sink;

#[doc(no_inline)]
pub use crate::{Delivery, Enqueue, Subscribe};
