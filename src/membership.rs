//! The nodes of a mesh, and the events when they join, fail or leave.
//!
//! | To | Use |
//! |---|---|
//! | Read the members that this node knows by gossip | [`Mesh::members`](crate::Mesh::members) |
//! | React to changes | [`Mesh::events`](crate::Mesh::events) |
//! | List the nodes in the store, with their work | [`Mesh::nodes`](crate::MeshHandle::nodes) |
//! | Find the node that owns a routing key | [`Mesh::hash_ring`](crate::Mesh::hash_ring) |
//! | Publish a node's zone or role | [`Tags`] |
//!
//! Gossip takes time to spread, so two nodes can briefly disagree about a member.
//!
//! # Examples
//!
//! ```
//! fn print_members(mesh: &meshwork::Mesh) {
//!     for member in mesh.members().present() {
//!         println!("{member:?}");
//!     }
//! }
//! ```

pub use meshwork_actors::membership::member_table::MemberTable;
pub use meshwork_actors::membership::messages::MembershipDelivery;
pub use meshwork_actors::runtime::overseer::Joining;
pub use meshwork_protocol::id::{Generation, Incarnation, Owner};
pub use meshwork_protocol::job::handlers::HandlersDigest;
pub use meshwork_protocol::member::tags::{Tags, TagsError};
pub use meshwork_protocol::member::{Accusers, Member, MemberState};
pub use meshwork_protocol::membership::config::SwimConfig;
pub use meshwork_protocol::membership::hash_ring::HashRing;
pub use meshwork_protocol::membership::{Change, LocalHealth, MembershipEvent, MembershipSnapshot};
pub use meshwork_protocol::store::nodes::reports::{NodeState, NodeStatus, QueueRates};

#[doc(no_inline)]
pub use crate::NodeId;
