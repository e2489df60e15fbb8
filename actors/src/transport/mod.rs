//! Opens, accepts and encrypts the connections between nodes.
//!
//! The rules are in [`meshwork_protocol::transport`].

pub mod channel;
pub mod linker;
pub mod links;
pub mod listener;
pub mod messages;
pub(crate) mod refusals;
