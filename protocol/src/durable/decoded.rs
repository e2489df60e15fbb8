//! Converts between an actor's record and the value that its handlers change.

#[cfg(test)]
mod tests;

use std::any::Any;
use std::sync::Arc;

use serde_json::value::RawValue;

use super::bounds::STATE_BYTES_MAX;
use super::record::{StoredActor, Timers};
use crate::envelope::Locked;
use crate::job::encoding::phrases::CANNOT_ROUND_TRIP;
use crate::job::fields::Whole;

/// Encodes and decodes the state of one actor type. Methods return the reason for a failure, and
/// never panic.
#[allow(clippy::missing_errors_doc, reason = "described above")]
pub trait Codec: Send + Sync {
    /// Returns the format number with which this actor type writes its states.
    fn format(&self) -> u32;
    /// Returns the state of a new actor.
    fn initial(&self) -> Result<Box<dyn Any>, String>;
    /// Decodes a state of this type's format with [`Whole::decode`], or upgrades one of a
    /// lower format.
    fn decode(&self, format: u32, json: &str) -> Result<Whole<Box<dyn Any>>, String>;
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
    /// Whether `record` has a value in a removed field, which the next turn must erase.
    has_removed: bool,
}

impl Decoded {
    /// Decodes a record. If the actor has no record, creates a new state.
    ///
    /// # Errors
    /// Returns the reason why this type cannot read the record.
    pub fn load(codec: &dyn Codec, record: Option<Arc<str>>) -> Result<Self, String> {
        let Some(text) = &record else { return Self::new(codec, codec.initial()?) };
        Locked::check(text).map_err(|locked| locked.to_string())?;
        let stored: StoredActor = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let format = stored.format;
        if format > codec.format() {
            return Err(format!("its format {format} is newer than {}", codec.format()));
        }
        let restored = stored.shelf.map(|shelf| shelf.restore(&stored.state)).transpose()?;
        let Whole { value, has_removed } =
            codec.decode(format, restored.as_deref().unwrap_or(stored.state.get()))?;
        Ok(Self { record, timers: stored.timers, has_removed, ..Self::new(codec, value)? })
    }

    fn new(codec: &dyn Codec, state: Box<dyn Any>) -> Result<Self, String> {
        let (json, timers) = (codec.encode(&*state)?, Timers::default());
        Ok(Self { record: None, state: Some(state), json, timers, has_removed: false })
    }

    /// Returns the state.
    pub fn into_state(self) -> Option<Box<dyn Any>> {
        self.state
    }

    /// Returns the size of the state as JSON.
    pub fn bytes(&self) -> usize {
        self.json.get().len().max(self.record.as_deref().map_or(0, str::len))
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
        if json.get() == self.json.get() && new_timers.is_none() && !self.has_removed {
            return Ok(Self { state: Some(state), ..self });
        }
        let bytes = json.get().len();
        if bytes > STATE_BYTES_MAX {
            return Err(format!(
                "has {bytes} bytes as JSON, at most {STATE_BYTES_MAX} are allowed; split the actor"
            ));
        }
        let stored = StoredActor::new(codec.format(), json, new_timers.unwrap_or(self.timers));
        let state = codec.decode(stored.format, stored.state.get()).map_err(not_json)?.value;
        let saved = Self::new(codec, state).map_err(not_json)?;
        Ok(Self { record: Some(stored.to_json()), timers: stored.timers, ..saved })
    }
}
