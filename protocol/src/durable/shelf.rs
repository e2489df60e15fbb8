//! Reads the *shelf*, a part of an actor's record in which nodes of version 0.1.3 stored unknown
//! fields. The next change of the state moves those fields back into the state.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::job::fields::tree::{JsonEdits, JsonTree};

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
    pub(super) fn names(&self) -> BTreeSet<String> {
        self.fields.iter().map(|it| it.name.clone()).collect()
    }

    /// Returns `state` with the shelved fields. Fails if one of their values would be lost.
    pub(super) fn restore(&self, state: &RawValue) -> Result<String, String> {
        let (root, mut edits) = (JsonTree::new(state.get(), &[]), JsonEdits::default());
        for ShelvedField { path, name, value } in &self.fields {
            let object = path.iter().try_fold(&root, |it, step| match it.is_list() {
                true => it.children.get(step.parse::<usize>().ok()?),
                false => it.field(step),
            });
            match object.filter(|it| it.is_object()).map(|it| (it, it.field(name))) {
                Some((object, None)) => edits.add(object, name, value.get()),
                Some((_, Some(field))) if field.text == value.get() => {}
                _ if value.get() == "null" => {}
                _ => {
                    return Err(format!(
                        "the shelved field `{name}` has no free place in the state; replace the \
                         state, which drops the shelved fields"
                    ));
                }
            }
        }
        Ok(edits.apply(state.get()))
    }
}
