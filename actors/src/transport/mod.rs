//! Streams between nodes, for the actors of membership and of jobs: how they are opened, accepted and sealed. The rules
//! are in [`meshwork_protocol::transport`].

pub mod channel;
pub mod entropy;
pub mod links;
pub mod listener;
pub(crate) mod refusals;
