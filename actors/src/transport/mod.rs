//! Opens, accepts and encrypts the connections between nodes, and carries application traffic.
//!
//! The rules are in [`meshwork_protocol::transport`].

pub mod channel;
pub mod courier;
pub mod entropy;
pub mod links;
pub mod listener;
pub mod messages;
pub(crate) mod refusals;
