//! Node tags: key-value metadata such as a zone, a role or a version.

use std::fmt;
use std::sync::Arc;

use indexmap::IndexMap;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::bounds::TAGS_BYTES_MAX;
use crate::sort::IntoSorted;

/// Key-value metadata that a node publishes to all members, such as its zone or role. Cheap to
/// clone.
///
/// The encoded tags may take at most 512 bytes ([`TAGS_BYTES_MAX`]). The encoding adds one byte for
/// the whole set, and a length prefix to each key and each value. The prefix is one byte, or three
/// bytes for a string longer than 250 bytes. Tags are sent with gossip updates about their node, so
/// short tags leave more room for other updates.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::member::tags::Tags;
/// let tags = Tags::new([("zone", "eu-1"), ("role", "render")])?;
/// assert_eq!(tags.get("zone"), Some("eu-1"));
/// # Ok::<_, meshwork_protocol::member::tags::TagsError>(())
/// ```
#[doc(alias = "labels")]
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Tags(Option<Arc<SortedTags>>);

/// Keys and values, sorted by key.
type SortedTags = Vec<(Box<str>, Box<str>)>;

/// The error returned for invalid tags. The node keeps the tags that it had.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TagsError {
    /// The encoded tags exceed 512 bytes. The value is their encoded size.
    #[error(
        "the tags are {0} bytes when encoded, but at most {TAGS_BYTES_MAX} are allowed; remove or \
         shorten some"
    )]
    TooLong(usize),
    /// A tag has an empty key.
    #[error("a tag key must not be empty")]
    NoKey,
    /// A key or value contains a control character, which would garble tables and logs. The value
    /// is the tag as `key=value`.
    #[error("the tag {0:?} contains a control character; remove it")]
    Control(String),
}

impl Tags {
    /// Creates tags from key-value pairs. If a key appears more than once, the last value wins.
    ///
    /// # Errors
    ///
    /// Returns [`TagsError`] if a key is empty, a key or value contains a control character, or the
    /// encoded tags exceed 512 bytes.
    pub fn new<K: Into<String>, V: Into<String>>(
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, TagsError> {
        let tags = tags.into_iter().map(|(key, value)| (key.into().into(), value.into().into()));
        Self::of(tags.collect())
    }

    fn of(tags: IndexMap<Box<str>, Box<str>>) -> Result<Self, TagsError> {
        let tags = Vec::from_iter(tags.into_sorted());
        for (key, value) in &tags {
            if key.is_empty() {
                return Err(TagsError::NoKey);
            }
            if key.chars().chain(value.chars()).any(char::is_control) {
                return Err(TagsError::Control(format!("{key}={value}")));
            }
        }
        let tags = Self((!tags.is_empty()).then(|| tags.into()));
        match tags.sent_len() {
            ..=TAGS_BYTES_MAX => Ok(tags),
            bytes => Err(TagsError::TooLong(bytes)),
        }
    }

    /// Returns the encoded size of the tags, in bytes.
    fn sent_len(&self) -> usize {
        let text = |text: &str| text.len() + if text.len() > 250 { 3 } else { 1 };
        1 + self.iter().map(|(key, value)| text(key) + text(value)).sum::<usize>()
    }

    /// Returns the value of `key`, if it is set.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(it, _)| *it == key).map(|(_, value)| value)
    }

    /// Iterates over the key-value pairs, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|tags| tags.iter()).map(|(key, value)| (&**key, &**value))
    }

    /// Returns `true` if there are no tags.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

/// Formats the tags as `role=render, zone=eu-1`, sorted by key.
impl fmt::Display for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tags: Vec<String> = self.iter().map(|(key, value)| format!("{key}={value}")).collect();
        f.pad(&tags.join(", "))
    }
}

impl fmt::Debug for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for Tags {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let mut map = s.serialize_map(Some(self.iter().count()))?;
        self.iter().try_for_each(|(key, value)| map.serialize_entry(key, value))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Tags {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Pairs;

        impl<'de> Visitor<'de> for Pairs {
            type Value = Tags;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "tags of at most {TAGS_BYTES_MAX} bytes")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Tags, A::Error> {
                let mut tags = IndexMap::new();
                while let Some((TagText(key), TagText(value))) = map.next_entry()? {
                    tags.insert(key, value);
                    // Each tag takes at least two bytes.
                    if tags.len() > TAGS_BYTES_MAX / 2 {
                        return Err(A::Error::invalid_length(tags.len(), &self));
                    }
                }
                Tags::of(tags).map_err(A::Error::custom)
            }
        }

        d.deserialize_map(Pairs)
    }
}

/// A string that is deserialized from borrowed input, so that a false length prefix causes no
/// allocation.
struct TagText(Box<str>);

impl<'de> Deserialize<'de> for TagText {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct TextVisitor;

        impl Visitor<'_> for TextVisitor {
            type Value = TagText;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_str<E>(self, text: &str) -> Result<TagText, E> {
                Ok(TagText(text.into()))
            }
        }

        d.deserialize_str(TextVisitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::wire::codec;

    #[test]
    fn encoded_tags_are_limited_to_512_bytes() {
        let of = |bytes: usize| Tags::new([("k", "v".repeat(bytes))]);
        // Six bytes of overhead: the tag count, the key's length, the key, and three for the
        // value's length.
        let fits = of(TAGS_BYTES_MAX - 6).unwrap();
        assert_eq!(codec::encoded_len(&fits), TAGS_BYTES_MAX);
        assert_eq!(of(TAGS_BYTES_MAX - 5), Err(TagsError::TooLong(TAGS_BYTES_MAX + 1)));
        let sent = codec::encode(&fits);
        assert_eq!(codec::decode::<Tags, { 1 << 20 }>(&sent), Ok(fits));
    }

    #[test]
    fn empty_keys_and_control_characters_are_rejected() {
        let error = |key: &str, value: &str| Tags::new([(key, value)]).unwrap_err().to_string();
        assert_eq!(error("", "x"), "a tag key must not be empty");
        assert_eq!(
            error("a", "\u{7}"),
            "the tag \"a=\\u{7}\" contains a control character; remove it"
        );
        let forged = BTreeMap::from([("a", "\n")]);
        assert!(codec::decode::<Tags, { 1 << 20 }>(&codec::encode(&forged)).is_err());
    }

    #[test]
    fn tags_are_displayed_in_key_order_with_the_last_value_of_a_repeated_key() {
        let tags = Tags::new([("zone", "eu"), ("role", "db"), ("zone", "us")]).unwrap();
        assert_eq!((tags.to_string().as_str(), tags.get("zone")), ("role=db, zone=us", Some("us")));
        assert_eq!((Tags::default().is_empty(), tags.is_empty()), (true, false));
    }
}
