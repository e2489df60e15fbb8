//! What stands between the network and the machines of a node: keys, sealed datagrams, the handshake of streams, and
//! the bounds on what a sender can cost.
//!
//! Invariant: where a [keyring](keyring::Keyring) requires encryption, no byte of a peer is decoded before it was
//! authenticated, and no message reaches a machine twice. Nonces and ephemeral keys are passed in.

pub mod connections;
pub mod datagrams;
pub mod handshake;
pub mod keyring;
pub mod rates;
mod replay;
pub mod seal;
