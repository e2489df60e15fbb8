//! Converts between an actor's record and the value that its handlers change.

#[cfg(test)]
mod tests;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::bounds::{PROBED_FIELDS_MAX, STATE_BYTES_MAX};
use super::fields::{self, ShelvedFields, StateField};
use super::record::{StoredActor, Timers};
use crate::encoding::phrases::CANNOT_ROUND_TRIP;
use crate::sorted::SortedSet;

/// How long shelved fields are kept. These are stored fields that were set aside because no node's
/// code knows them. The time is long enough for a rollback that lasts over a weekend.
const SHELVED_FIELDS_TTL: Duration = Duration::from_secs(7 * 86_400);

/// Encodes and decodes the state of one actor type. Methods return the reason for a failure, and
/// never panic.
#[allow(clippy::missing_errors_doc, reason = "described above")]
pub trait Codec: Send + Sync {
    /// Returns the format number with which this actor type writes its states.
    fn format(&self) -> u32;
    /// Returns the state of a new actor.
    fn initial(&self) -> Result<Box<dyn Any>, String>;
    /// Decodes a state of this type's format, or upgrades one of a lower format.
    fn decode(&self, format: u32, json: &str) -> Result<Box<dyn Any>, String>;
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
    unknown: Option<UnknownFields>,
}

/// The stored fields that the actor's type ignores.
#[derive(Debug)]
struct UnknownFields {
    fields: Vec<StateField>,
    /// The state that the fields' paths refer to.
    within: Box<RawValue>,
    /// When the newest field was shelved, or `None` if some are not shelved yet.
    since_ms: Option<u64>,
    has_shelf: bool,
}

impl Decoded {
    /// Decodes a record. If the actor has no record, creates a new state.
    ///
    /// # Errors
    /// Returns the reason why this type cannot read the record.
    pub fn load(codec: &dyn Codec, record: Option<Arc<str>>) -> Result<Self, String> {
        let Some(text) = &record else { return Self::new(codec, None, codec.initial()?) };
        let StoredActor { format, state: stored, timers, shelf, guarded } =
            serde_json::from_str(text).map_err(|error| error.to_string())?;
        if format > codec.format() {
            return Err(format!("its format {format} is newer than {}", codec.format()));
        }
        let restored = shelf.as_ref().map(|it| restore(codec, format, &stored, &it.fields));
        let (state, within) = match restored.transpose()?.flatten() {
            Some(restored) => restored,
            None => (codec.decode(format, stored.get())?, stored),
        };
        let mut decoded = Self { timers, ..Self::new(codec, record, state)? };
        // For an older format, the upgrade function decides which fields to keep.
        if format == codec.format() {
            let recode = |json: &str| codec.encode(&*codec.decode(format, json).ok()?).ok();
            let fields = fields::unknown(&within, &decoded.json, &recode);
            // Exclude shelved fields from the rename check. The node that last wrote the state did
            // not know them, so it cannot have renamed a field to one of them.
            let shelved = shelf.as_ref().map(|it| names(&it.fields)).unwrap_or_default();
            let written: Vec<_> = fields.iter().filter(|it| !shelved.contains(&*it.name)).collect();
            if guarded
                && let Some((found, missing)) =
                    fields::renamed(&within, &decoded.json, &written, &recode)
            {
                return Err(format!(
                    "it has the unknown field `{found}` and lacks `{missing}`; if they are one field, add a \
                     serde alias, and otherwise declare `{found}` with #[serde(default, skip_serializing)]"
                ));
            }
            let has_shelf = shelf.is_some();
            let since_ms =
                shelf.as_ref().filter(|_| written.is_empty()).map(|shelf| shelf.since_ms);
            decoded.unknown = (!fields.is_empty()).then_some(UnknownFields {
                fields,
                within,
                since_ms,
                has_shelf,
            });
        }
        Ok(decoded)
    }

    fn new(
        codec: &dyn Codec,
        record: Option<Arc<str>>,
        state: Box<dyn Any>,
    ) -> Result<Self, String> {
        let (json, timers) = (codec.encode(&*state)?, Timers::default());
        Ok(Self { record, state: Some(state), json, timers, unknown: None })
    }

    /// Returns the state.
    pub fn into_state(self) -> Option<Box<dyn Any>> {
        self.state
    }

    /// Returns the size of the state as JSON.
    pub fn bytes(&self) -> usize {
        self.json.get().len().max(self.record.as_deref().map_or(0, str::len))
    }

    /// Returns a hash of the names of the stored fields that the type ignores. Returns `None` if
    /// there are no such fields.
    ///
    /// The hash also covers whether the state's last writer shelved any fields. A node that shelved
    /// fields does not know all fields either.
    pub fn unknown_fields(&self) -> Option<u64> {
        let UnknownFields { fields, has_shelf, .. } = self.unknown.as_ref()?;
        Some(xxh3_64_with_seed(
            Vec::from_iter(names(fields)).join(" ").as_bytes(),
            u64::from(*has_shelf),
        ))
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
        unix_ms: u64,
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
        let shelf =
            self.unknown.map(|UnknownFields { fields, within, since_ms, .. }| ShelvedFields {
                since_ms: since_ms.unwrap_or(unix_ms),
                fields: fields::relocate(&within, &fields, &json),
            });
        let is_kept = |it: &ShelvedFields| {
            u128::from(unix_ms.saturating_sub(it.since_ms)) < SHELVED_FIELDS_TTL.as_millis()
        };
        let shelf = shelf.filter(|it| is_kept(it) && !it.fields.is_empty());
        let (format, timers) = (codec.format(), new_timers.unwrap_or(self.timers));
        let record = StoredActor { format, state: json, timers, shelf, guarded: true };
        let state = codec.decode(format, record.state.get()).map_err(not_json)?;
        let saved = Self::new(codec, Some(record.to_json()), state).map_err(not_json)?;
        let StoredActor { state: within, timers, shelf, .. } = record;
        let unknown = shelf.map(|ShelvedFields { since_ms, fields }| UnknownFields {
            fields,
            within,
            since_ms: Some(since_ms),
            has_shelf: true,
        });
        Ok(Self { timers, unknown, ..saved })
    }
}

/// A decoded state and its JSON.
type Restored = (Box<dyn Any>, Box<RawValue>);

/// Returns the state with those shelved fields that the type accepts. Skips a field that was
/// reintroduced with another type. Fails if a shelved field is an alias of a field that is set,
/// because either value may matter.
fn restore(
    codec: &dyn Codec,
    format: u32,
    stored: &RawValue,
    shelved: &[StateField],
) -> Result<Option<Restored>, String> {
    let with = |state: &RawValue, fields: &[StateField]| -> Result<Restored, String> {
        let json = fields::restore(state, fields);
        Ok((codec.decode(format, json.get())?, json))
    };
    let mut restored = with(stored, shelved).ok();
    let one_by_one = if restored.is_some() { 0 } else { PROBED_FIELDS_MAX };
    for name in names(shelved).into_iter().take(one_by_one) {
        let fields: Vec<_> = shelved.iter().filter(|it| it.name == name).cloned().collect();
        match with(restored.as_ref().map_or(stored, |it| &*it.1), &fields) {
            Ok(more) => restored = Some(more),
            Err(error)
                if error.contains("duplicate field")
                    && !fields.iter().all(StateField::is_blank) =>
            {
                return Err(format!(
                    "the shelved field `{name}` also has a newer value under another name; declare both \
                     names as separate fields and merge them, or replace the state"
                ));
            }
            Err(_) => {}
        }
    }
    Ok(restored)
}

fn names(fields: &[StateField]) -> SortedSet<&str> {
    fields.iter().map(|field| &*field.name).collect()
}
