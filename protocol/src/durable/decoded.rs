//! Converts between an actor's record and the value that its handlers change.

#[cfg(test)]
mod tests;

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_64;

use super::bounds::STATE_BYTES_MAX;
use super::fields::{Comparison, Observations, UnknownFields};
use super::record::{StoredActor, Timers};
use crate::job::encoding::phrases::CANNOT_ROUND_TRIP;

/// The maximum size of a record with its unknown fields, chosen so that it fits into a parcel.
const RECORD_BYTES_MAX: usize = 3 * STATE_BYTES_MAX;

/// Encodes and decodes the state of one actor type. Methods return the reason for a failure, and
/// never panic.
#[allow(clippy::missing_errors_doc, reason = "described above")]
pub trait Codec: Send + Sync {
    /// Returns the format number with which this actor type writes its states.
    fn format(&self) -> u32;
    /// Returns the state of a new actor.
    fn initial(&self) -> Result<Box<dyn Any>, String>;
    /// Decodes a state of this type's format with [`Observations::decode`], or upgrades one of a
    /// lower format.
    fn decode(&self, format: u32, json: &str, seen: &Observations) -> Result<Box<dyn Any>, String>;
    /// Encodes a state. Fails if a `Some` would be read back from the JSON as `None`.
    fn encode(&self, state: &dyn Any) -> Result<Box<RawValue>, String>;
}

/// An actor's record, decoded so that a turn can work on it.
#[derive(Debug)]
pub struct Decoded {
    /// The record, unless the actor has none.
    pub(super) record: Option<Arc<str>>,
    /// The state, or `None` while it is lent to a handler.
    pub(super) state: Option<Box<dyn Any>>,
    /// The encoding of `state`, used to detect whether a handler has changed it.
    json: Box<RawValue>,
    pub(super) timers: Timers,
    /// The stored fields that the actor's type does not know, located within `json`.
    unknown: UnknownFields,
    mismatch_hash: Option<u64>,
}

impl Decoded {
    /// Decodes a record. If the actor has no record, creates a new state.
    ///
    /// # Errors
    /// Returns the reason why this type cannot read the record.
    pub fn load(codec: &dyn Codec, record: Option<Arc<str>>) -> Result<Self, String> {
        let Some(text) = &record else { return Self::new(codec, codec.initial()?) };
        let mut stored: StoredActor =
            serde_json::from_str(text).map_err(|error| error.to_string())?;
        let format = stored.format;
        if format > codec.format() {
            return Err(format!("its format {format} is newer than {}", codec.format()));
        }
        if let Some(shelf) = &stored.shelf {
            let decode =
                |json: &str| codec.decode(format, json, &Observations::default()).map(drop);
            stored.state = shelf.restore(stored.state, &decode)?;
            stored.unknown = shelf.names();
        }
        let seen = Observations::default();
        let mut actor = Self::new(codec, codec.decode(format, stored.state.get(), &seen)?)?;
        // For an older format, the upgrade function decides which fields to keep.
        if format == codec.format() {
            let mut names = actor.find_unknown(codec, &stored, &seen)?;
            names.retain(|name| !stored.unknown.contains(name));
            actor.mismatch_hash =
                (!names.is_empty()).then(|| xxh3_64(Vec::from_iter(names).join(" ").as_bytes()));
        }
        Ok(Self { record, timers: stored.timers, ..actor })
    }

    fn new(codec: &dyn Codec, state: Box<dyn Any>) -> Result<Self, String> {
        let (json, (timers, unknown)) = (codec.encode(&*state)?, Default::default());
        Ok(Self { record: None, state: Some(state), json, timers, unknown, mismatch_hash: None })
    }

    /// Remembers the unknown fields of the state that was just decoded, and returns their names.
    fn find_unknown(
        &mut self,
        codec: &dyn Codec,
        stored: &StoredActor,
        seen: &Observations,
    ) -> Result<BTreeSet<String>, String> {
        let recode = |json: &str| {
            codec.encode(&*codec.decode(stored.format, json, &Observations::default()).ok()?).ok()
        };
        let comparison = Comparison {
            stored: &stored.state,
            recoded: &self.json,
            seen,
            recode: &recode,
            accepted_by_writer: &stored.accepted,
            unknown_to_writer: &stored.unknown,
        };
        let (fields, names) = comparison.run()?;
        self.unknown = fields;
        Ok(names)
    }

    /// Returns the state.
    pub fn into_state(self) -> Option<Box<dyn Any>> {
        self.state
    }

    /// Returns the size of the state as JSON.
    pub fn bytes(&self) -> usize {
        self.json.get().len().max(self.record.as_deref().map_or(0, str::len))
    }

    /// Returns a hash of the names of the fields that the state's last writer knew and this type
    /// does not. Returns `None` if there are no such fields.
    pub fn unknown_fields(&self) -> Option<u64> {
        self.mismatch_hash
    }

    /// Encodes the `state` that the handlers returned, and returns the updated actor. The record
    /// stays the same if nothing has changed. `new_timers` is set if the handlers changed the
    /// timers.
    ///
    /// A changed state is decoded again. That proves that the next turn can read it, on any node.
    pub(super) fn save(
        self,
        codec: &dyn Codec,
        state: Box<dyn Any>,
        new_timers: Option<Timers>,
    ) -> Result<Self, String> {
        let not_json = |error| format!("{CANNOT_ROUND_TRIP}{error}");
        let json = codec.encode(&*state).map_err(not_json)?;
        if json.get() == self.json.get() && new_timers.is_none() {
            return Ok(Self { state: Some(state), ..self });
        }
        let bytes = json.get().len();
        if bytes > STATE_BYTES_MAX {
            return Err(format!(
                "has {bytes} bytes as JSON, at most {STATE_BYTES_MAX} are allowed; split the actor"
            ));
        }
        let (json, timers) =
            (self.unknown.copy(&self.json, json), new_timers.unwrap_or(self.timers));
        let mut stored = StoredActor::new(codec.format(), json, timers);
        let seen = Observations::default();
        let state = codec.decode(stored.format, stored.state.get(), &seen).map_err(not_json)?;
        let mut saved = Self::new(codec, state).map_err(not_json)?;
        if !self.unknown.is_empty() {
            stored.unknown = saved.find_unknown(codec, &stored, &seen)?;
        }
        stored.accepted = seen.accepted();
        let record = stored.to_json();
        if record.len() > RECORD_BYTES_MAX {
            return Err(format!(
                "has {} bytes with the fields that its type does not know, at most \
                 {RECORD_BYTES_MAX} are allowed; raise FORMAT to drop those fields",
                record.len()
            ));
        }
        Ok(Self { record: Some(record), timers: stored.timers, ..saved })
    }
}
