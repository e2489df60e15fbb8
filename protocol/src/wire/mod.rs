//! The wire protocol: the messages between nodes and their encoding.
//!
//! Golden tests pin the bytes of every message, so the codec can be replaced without upgrading all
//! nodes at once. Only [`codec`] depends on the codec in use.

pub mod bounds;
pub mod codec;
pub mod datagram;
#[cfg(test)]
mod golden;
pub mod hint;
pub mod mesh_identity;
pub mod nudge;
pub mod parcel;
pub mod stream;
pub mod survey;
pub mod version;
