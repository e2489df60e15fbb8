//! The keys that encrypt and authenticate the traffic between nodes, and the payloads in the store.
//!
//! Give each node the same [`Key`] with [`MeshBuilder::key_file`](crate::MeshBuilder::key_file). A
//! [`Keyring`] encrypts with its first key, and accepts traffic encrypted with any of its keys. To
//! rotate a key without downtime, add the new key on every node, then move it to the front, and
//! then remove the old one.
//!
//! [`PayloadKeys`] are separate. Give them to nodes and clients with
//! [`Store::encrypted`](crate::Store::encrypted).
//!
//! # Examples
//!
//! ```
//! use meshwork::Mesh;
//! use meshwork::encryption::{Key, Keyring};
//!
//! async fn accept_both(mesh: &Mesh, old: Key, new: Key) -> Result<(), Box<dyn std::error::Error>> {
//!     Ok(mesh.set_keyring(Keyring::new([old, new])?).await?)
//! }
//! ```

pub use meshwork_protocol::id::KeyId;
pub use meshwork_protocol::payload::PayloadKeys;
pub use meshwork_protocol::transport::keyring::{Encryption, Key, KeyError, Keyring, KeyringError};

pub use crate::setup::config::keys::{read_key_file, read_payload_key_file};
