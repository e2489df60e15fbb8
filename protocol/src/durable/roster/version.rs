//! The version of an actor's state, as operators see it.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};

use crate::store::actors::state::State;

/// Identifies one write of a durable actor's state.
///
/// Versions are random, so they have no order. They have 64 bits, and are therefore strings in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ActorVersion(u64);

impl ActorVersion {
    /// The version of an actor that has no state. Its text is `0`.
    pub const NONE: Self = Self(0);

    /// Returns the version of a stored state.
    #[doc(hidden)]
    pub fn of(state: &State) -> Self {
        Self(state.version.cast_unsigned())
    }
}

/// The error for a text that is not an [`ActorVersion`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the version that was read with the actor, or 0 for an actor without a state")]
#[non_exhaustive]
pub struct BadActorVersion;

impl FromStr for ActorVersion {
    type Err = BadActorVersion;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self).map_err(|_| BadActorVersion)
    }
}

impl fmt::Display for ActorVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Serialize for ActorVersion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
