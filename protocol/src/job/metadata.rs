//! The metadata of a job: a few named strings that travel with it and its children.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{NameError, check_name};
use crate::sort::CollectOrdered;

/// The maximum total size of the keys and values of a job's metadata, in bytes. The metadata is
/// copied to every child job.
pub const METADATA_BYTES_MAX: usize = 2_048;

/// Named strings that travel with a job and its children, such as a request id or a locale.
///
/// A key is 1 to 64 bytes of visible text. Keys and values have at most 2,048 bytes together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct Metadata(Arc<BTreeMap<String, String>>);

/// The reason why [`Metadata`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetadataError {
    /// A key is invalid.
    #[error("metadata: invalid key: {0}")]
    BadKey(NameError),
    /// The value of this key has a NUL character, which PostgreSQL cannot store.
    #[error("metadata: the value of `{0}` contains a NUL character; remove it")]
    Nul(String),
    /// The keys and values are too large. Contains their total size in bytes.
    #[error(
        "metadata: the keys and values have {0} bytes, at most {METADATA_BYTES_MAX} are allowed; \
         put large values in the job's arguments"
    )]
    TooLarge(usize),
}

impl Metadata {
    /// Returns the value of `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Iterates over the keys and values, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (&**key, &**value))
    }

    /// Creates metadata from `entries`. If a key is repeated, its last value wins.
    ///
    /// # Errors
    /// Returns an error if a key or value is invalid, or if they are too large.
    pub fn new<'a>(
        entries: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, MetadataError> {
        let entries = entries.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
        entries.into_iter().collect_ordered::<BTreeMap<_, _>>().try_into()
    }

    /// Serializes the metadata as the JSON object that is stored.
    #[doc(hidden)]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }

    /// Parses a stored JSON object, or returns `None` if it is invalid.
    #[doc(hidden)]
    pub fn from_json(json: &str) -> Option<Self> {
        serde_json::from_str(json).ok()
    }
}

impl TryFrom<BTreeMap<String, String>> for Metadata {
    type Error = MetadataError;

    fn try_from(entries: BTreeMap<String, String>) -> Result<Self, MetadataError> {
        let bytes = entries.iter().map(|(key, value)| key.len() + value.len()).sum();
        if bytes > METADATA_BYTES_MAX {
            return Err(MetadataError::TooLarge(bytes));
        }
        for (key, value) in &entries {
            check_name(key).map_err(MetadataError::BadKey)?;
            if value.contains('\0') {
                return Err(MetadataError::Nul(key.clone()));
            }
        }
        Ok(Self(entries.into()))
    }
}
