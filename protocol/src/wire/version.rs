//! The rule that lets nodes one wire version apart work together.
//!
//! Every node encodes messages in its own version, and states that version in each datagram and
//! handshake. A node accepts its own version and the two adjacent versions. No negotiation is
//! needed, because a new version may change a message only by appending fields. A reader ignores
//! the bytes that a newer writer has appended. `docs/internals/wire.md` explains how to change a
//! message.

use std::fmt;

use serde::de::DeserializeOwned;

use crate::wire::codec::{self, DecodeError};

/// The wire version of this build. A release that cannot work with its predecessor raises it by
/// two, so that each side refuses the other.
pub const VERSION: u8 = 9;

/// The field that a [simulated future version](WireVersion::ahead) appends to its messages.
const FUTURE_FIELD: &[u8] = b"\x04next";

/// The wire version of a node. The default is [`VERSION`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WireVersion(u8);

impl Default for WireVersion {
    fn default() -> Self {
        Self(VERSION)
    }
}

impl fmt::Display for WireVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The error for a peer whose wire version is incompatible with this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the peer uses wire version {theirs}, but this node uses version {ours}: nodes work together \
     only if they are at most one version apart, so stop the nodes of the older release before \
     you start those of the newer one"
)]
pub struct VersionGap {
    /// The version of this node.
    pub ours: u8,
    /// The version of the peer.
    pub theirs: u8,
}

impl WireVersion {
    /// Simulates a future release, for upgrade tests. That release's version is higher by
    /// `versions`. Its messages end with an extra field, which this build does not know.
    pub fn ahead(versions: u8) -> Self {
        Self(VERSION.saturating_add(versions))
    }

    pub(crate) fn byte(self) -> u8 {
        self.0
    }

    /// Returns the version that a peer has stated, if this node can work with it.
    pub(crate) fn accept(self, theirs: u8) -> Result<Self, VersionGap> {
        if theirs.abs_diff(self.0) <= 1 {
            Ok(Self(theirs))
        } else {
            Err(VersionGap { ours: self.0, theirs })
        }
    }

    /// Appends an unknown field to an encoded message, if this is a simulated future version and
    /// the result fits in `limit` bytes.
    pub(crate) fn extend(self, mut message: Vec<u8>, limit: usize) -> Vec<u8> {
        if self.0 > VERSION && message.len() + FUTURE_FIELD.len() <= limit {
            message.extend_from_slice(FUTURE_FIELD);
        }
        message
    }

    /// Decodes a message that a node of this version has written.
    pub(crate) fn decode<T: DeserializeOwned, const LIMIT: usize>(
        self,
        bytes: &[u8],
    ) -> Result<T, DecodeError> {
        if self.0 > VERSION {
            codec::decode_first::<T, LIMIT>(bytes).map(|(message, _)| message)
        } else {
            codec::decode::<T, LIMIT>(bytes)
        }
    }
}
