//! Decodes users' JSON, and refuses a value with a field that its type would drop.
//!
//! Such an *unknown field* was added by a newer release, removed by this one, or misspelled. The
//! cases look the same, so only the type can say that dropping the field is harmless.
//!
//! | file | job |
//! |---|---|
//! | `observer.rs` | decodes a value, and notes what its type skips |
//! | `unknown.rs` | finds an unknown field, if the observations leave room for one |
//! | `markers.rs` | the types that declare a field removed, or all unknown fields ignored |
//! | `tree.rs` | indexes and edits JSON text |

mod markers;
mod observer;
#[cfg(test)]
mod tests;
pub(crate) mod tree;
mod unknown;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Error;

pub use self::markers::{IgnoreUnknown, Removed};
use self::observer::Observations;
use crate::envelope::Locked;
use crate::job::decode::without_value;

/// A value that was decoded without losing an unknown field.
#[derive(Debug)]
pub struct Whole<T> {
    /// The value.
    pub value: T,
    /// Whether the JSON has a value in a [`Removed`] field, which encoding `value` erases.
    pub has_removed: bool,
}

impl<T: Serialize + DeserializeOwned> Whole<T> {
    /// Decodes `json`.
    ///
    /// # Errors
    /// Fails like [`decode_whole`].
    pub fn decode(json: &str) -> Result<Self, Error> {
        Locked::check(json)?;
        let seen = Observations::default();
        let value: T = seen.decode(json).map_err(|error| without_value::<T>(json, &error))?;
        let has_removed = seen.may_have_dropped() && {
            let recoded = serde_json::to_string(&value).ok();
            let recode = |json: &str| serde_json::to_string(&decode_leniently::<T>(json)?).ok();
            unknown::check(json, recoded.as_deref(), seen, &recode)?
        };
        Ok(Self { value, has_removed })
    }
}

/// Decodes `json`, unless `T` would drop a field that is not null.
///
/// # Errors
/// Returns an error that gives the path to the unknown field or the rejected value. It never quotes
/// a value.
pub fn decode_whole<T: Serialize + DeserializeOwned>(json: &str) -> Result<T, Error> {
    Whole::decode(json).map(|whole| whole.value)
}

/// Decodes like `serde_json::from_str`, but shares the machine code of [`decode_whole`].
pub(crate) fn decode_leniently<T: DeserializeOwned>(json: &str) -> Option<T> {
    Observations::default().decode(json).ok()
}
