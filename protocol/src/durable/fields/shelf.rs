//! Reads the *shelf*, a part of an actor's record in which nodes of version 0.1.3 stored unknown
//! fields. The next change of the state moves those fields back into the state.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::tree::{JsonEdits, JsonTree};
use crate::durable::bounds::PROBED_FIELDS_MAX;
use crate::sort::CollectOrdered;

/// The fields on a record's shelf.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShelvedFields {
    fields: Vec<ShelvedField>,
}

/// A field, and the keys and list indexes that lead to its object.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct ShelvedField {
    path: Vec<String>,
    name: String,
    value: Box<RawValue>,
}

impl ShelvedFields {
    pub(in crate::durable) fn names(&self) -> BTreeSet<String> {
        self.fields.iter().map(|it| it.name.clone()).collect_ordered()
    }

    /// Adds the shelved fields to `state`, except those that `decode` rejects, for example because
    /// their type has changed.
    ///
    /// Fails if a shelved field is an alias of a field that the state already has, because either
    /// of the two values may be the right one.
    pub(in crate::durable) fn restore(
        &self,
        mut state: Box<RawValue>,
        decode: &dyn Fn(&str) -> Result<(), String>,
    ) -> Result<Box<RawValue>, String> {
        let whole = add(&state, &mut self.fields.iter());
        if decode(whole.get()).is_ok() {
            return Ok(whole);
        }
        let is_blank = |it: &ShelvedField| {
            ["0", "0.0", "false", "null", "\"\"", "[]", "{}"].contains(&it.value.get())
        };
        for name in self.names().iter().take(PROBED_FIELDS_MAX) {
            let fields = || self.fields.iter().filter(|it| it.name == *name);
            let more = add(&state, &mut fields());
            match decode(more.get()) {
                Ok(()) => state = more,
                Err(error) if error.contains("duplicate field") && !fields().all(is_blank) => {
                    return Err(format!(
                        "the shelved field `{name}` also has a newer value under another name; \
                         declare both names as separate fields and merge them, or replace the state"
                    ));
                }
                Err(_) => {}
            }
        }
        Ok(state)
    }
}

fn add(state: &RawValue, fields: &mut dyn Iterator<Item = &ShelvedField>) -> Box<RawValue> {
    let (root, mut edits) = (JsonTree::new(state, &[]), JsonEdits::default());
    for ShelvedField { path, name, value } in fields {
        let object = path.iter().try_fold(&root, |it, step| match it.is_list() {
            true => it.children.get(step.parse::<usize>().ok()?),
            false => it.field(step),
        });
        if let Some(object) = object {
            edits.add(object, name, value.get());
        }
    }
    edits.apply(state)
}
