//! The field types with which a struct allows stored fields to be dropped.
//!
//! They work through serde alone, so they apply to any struct at any depth. Both read the values
//! that they discard, which distinguishes those values from skipped ones.

use serde::de::Error as _;
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

/// The only string that the markers reject. A field that discards everything else is therefore
/// known to belong to a marker.
pub(super) const MARKER_PROBE: &str = "meshwork probe for a marker";

fn is_probe(value: &Value) -> bool {
    value.as_str() == Some(MARKER_PROBE)
}

/// Declares that a field was removed, so that its stored values may be dropped.
///
/// Give the field this type instead of deleting it. It accepts any value or none, and is written as
/// `null`. An actor's stored value is erased when the actor next handles a message.
///
/// A null never counts as an unknown field, so you can delete the declaration once no stored value
/// is left.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::job::fields::Removed;
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Customer {
///     email: String,
///     phone: Removed,
/// }
///
/// let customer: Customer = serde_json::from_str(r#"{"email":"a@example.org","phone":"555"}"#)?;
/// assert_eq!(serde_json::to_string(&customer)?, r#"{"email":"a@example.org","phone":null}"#);
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Removed;

impl Serialize for Removed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_none()
    }
}

impl<'de> Deserialize<'de> for Removed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // serde lets a field be missing if it is read as an `Option`.
        match Option::<Value>::deserialize(deserializer)? {
            Some(value) if is_probe(&value) => Err(D::Error::custom(MARKER_PROBE)),
            _ => Ok(Self),
        }
    }
}

/// Declares that a struct ignores unknown fields, which suits data that another system defines.
///
/// Add a field of this type with `#[serde(flatten)]`. It writes nothing. The declaration covers only
/// this struct, so a struct inside it needs its own.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::job::fields::IgnoreUnknown;
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Webhook {
///     event: String,
///     #[serde(flatten)]
///     rest: IgnoreUnknown,
/// }
///
/// let webhook: Webhook = serde_json::from_str(r#"{"event":"paid","livemode":true}"#)?;
/// assert_eq!(serde_json::to_string(&webhook)?, r#"{"event":"paid"}"#);
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IgnoreUnknown;

impl Serialize for IgnoreUnknown {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_map(Some(0))?.end()
    }
}

impl<'de> Deserialize<'de> for IgnoreUnknown {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let has_probe = Map::deserialize(deserializer)?.values().any(is_probe);
        if has_probe { Err(D::Error::custom(MARKER_PROBE)) } else { Ok(Self) }
    }
}
