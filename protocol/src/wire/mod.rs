//! The wire protocol: the messages between nodes and their encoding.
//!
//! Golden tests pin the bytes of every message, so the codec can be replaced without upgrading all
//! nodes at once. Only [`codec`] depends on the codec in use.

pub mod bounds;
pub mod codec;
pub mod datagram;
#[cfg(test)]
mod golden;
pub mod mesh_identity;
pub mod parcel;
pub mod stream;
pub mod version;
