//! The filter and the cursor for listing actors.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};

use crate::bounds::{KEY_BYTES_MAX, NAME_BYTES_MAX};
use crate::id::{HandlerName, Tenant};
use crate::store::inspect::actors::KeyPosition;

/// Splits an address into the type name and the actor key. Returns `None` if no actor can have that
/// address.
pub(super) fn split(address: &str) -> Option<(&str, &str)> {
    let is_key = address.len() <= KEY_BYTES_MAX && !address.contains('\0');
    address.split_once('/').filter(|(name, _)| is_key && HandlerName::new(name).is_ok())
}

/// Returns `true` if `key` is an actor's address, and not the key of one of meshwork's own states.
pub(crate) fn is_address(key: &str) -> bool {
    split(key).is_some()
}

/// Selects durable actors. The default selects those of all types and tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActorQuery {
    /// The name of the actors' type.
    pub name: Option<String>,
    /// The actors' tenant.
    pub tenant: Option<Tenant>,
    /// The prefix that the actors' keys must have.
    pub key_prefix: String,
}

impl ActorQuery {
    /// Selects all actors.
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects only the actors of the type with this name.
    #[must_use]
    pub fn name(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..self }
    }

    /// Selects only the actors of this tenant.
    #[must_use]
    pub fn tenant(self, tenant: Tenant) -> Self {
        Self { tenant: Some(tenant), ..self }
    }

    /// Selects only the actors whose key starts with `prefix`.
    #[must_use]
    pub fn key_prefix(self, prefix: impl Into<String>) -> Self {
        Self { key_prefix: prefix.into(), ..self }
    }

    pub(super) fn matches(&self, (tenant, address): &KeyPosition) -> bool {
        let Some((name, key)) = split(address) else { return false };
        self.tenant.as_ref().is_none_or(|it| it.as_str() == tenant)
            && self.name.as_ref().is_none_or(|it| it == name)
            && key.starts_with(&self.key_prefix)
    }

    /// Returns the first position at or after the given one that can match, or `None` if there is
    /// none.
    pub(super) fn seek(&self, (tenant, address): KeyPosition) -> Option<KeyPosition> {
        let (tenant, address) = match self.tenant.as_ref().map(Tenant::as_str) {
            Some(own) if own < tenant.as_str() => return None,
            Some(own) if own > tenant.as_str() => (own.into(), String::new()),
            _ => (tenant, address),
        };
        let Some(name) = self.name.as_deref().or_else(|| Some(address.split_once('/')?.0)) else {
            return Some((tenant, address));
        };
        let start = format!("{name}/{}", self.key_prefix);
        let next = match (&self.name, &self.tenant) {
            _ if start.contains('\0') => return None,
            _ if address < start => start,
            _ if address.starts_with(&start) => address,
            // Skip the rest of this type. In ASCII, `0` comes right after `/`.
            (None, _) => format!("{name}0"),
            // Skip the rest of this tenant. This text repeats the highest character and is longer
            // than any type name, so it sorts after all of the tenant's addresses.
            (Some(_), None) => address.max(char::MAX.to_string().repeat(NAME_BYTES_MAX / 4 + 1)),
            (Some(_), Some(_)) => return None,
        };
        Some((tenant, next))
    }
}

/// The position at which a list of actors continues. Its text is safe in URLs, and valid on every
/// node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActorCursor(pub(super) KeyPosition);

/// The error for a text that is not an [`ActorCursor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a cursor of actors; pass the `next` of the previous page unchanged")]
#[non_exhaustive]
pub struct BadActorCursor;

impl fmt::Display for ActorCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (tenant, key) = &self.0;
        tenant.bytes().chain([0]).chain(key.bytes()).try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for ActorCursor {
    type Err = BadActorCursor;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..text.len()).step_by(2).map(byte).collect();
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or(BadActorCursor)?;
        let parts = text.split_once('\0').filter(|(_, key)| !key.contains('\0'));
        parts.map(|(tenant, key)| Self((tenant.into(), key.into()))).ok_or(BadActorCursor)
    }
}

impl Serialize for ActorCursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
