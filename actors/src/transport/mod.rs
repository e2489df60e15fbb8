//! Opens, accepts and encrypts the connections between nodes, for the membership and job actors.
//!
//! The rules are in [`meshwork_protocol::transport`].

pub mod channel;
pub mod entropy;
pub mod links;
pub mod messages;
pub mod listener;
pub(crate) mod refusals;
