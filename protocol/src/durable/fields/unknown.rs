//! Finds the unknown and the renamed fields of a state, and carries the unknown fields over when
//! the state changes.
//!
//! A field that disappears when the state is decoded and encoded is not necessarily unknown: it may
//! have an alias, or be omitted when empty. Keeping such a field would resurrect an old value. A
//! field is therefore unknown only if the type also does not read it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use super::items;
use super::observer::Observations;
use super::tree::{JsonEdits, JsonTree};
use crate::durable::bounds::PROBED_FIELDS_MAX;
use crate::sort::OrderBy;

/// The value that is put into a field to test whether a type reads that field. A typed field
/// rejects it. An untyped field keeps it, so `MARK` appears in the encoded state.
const PROBE: &str = r#"[{"meshwork probe":[]},-0.5,true]"#;
const MARK: &str = "meshwork probe";

/// The unknown fields within one value of a state.
#[derive(Debug, Default)]
pub(in crate::durable) struct UnknownFields {
    /// The value's own unknown fields, each with its JSON.
    own: Vec<(String, String)>,
    /// The nested values that contain unknown fields. Each index refers to the children in the
    /// [`JsonTree`] of the re-encoded state, not of the stored state.
    nested: Vec<(usize, UnknownFields)>,
}

impl UnknownFields {
    pub(in crate::durable) fn is_empty(&self) -> bool {
        self.own.is_empty() && self.nested.is_empty()
    }

    /// Adds these unknown fields, which belong to the state `old`, to the changed state `new`.
    /// `old` and `new` are encoded by the actor's type, so neither contains the fields yet.
    pub(in crate::durable) fn copy(&self, old: &RawValue, new: Box<RawValue>) -> Box<RawValue> {
        if self.is_empty() {
            return new;
        }
        let mut edits = JsonEdits::default();
        self.follow(&JsonTree::new(old, &[]), &JsonTree::new(&new, &[]), &mut edits);
        edits.apply(&new)
    }

    fn follow(&self, old: &JsonTree<'_>, new: &JsonTree<'_>, edits: &mut JsonEdits) {
        self.own.iter().for_each(|(name, value)| edits.add(new, name, value));
        let positions = positions(old, new, items::after_change);
        for (at, fields) in &self.nested {
            let (old, new) = (&old.children[*at], positions[*at].map(|at| &new.children[at]));
            if let Some(new) = new.filter(|new| old.id().is_none() || old.id() == new.id()) {
                fields.follow(old, new, edits);
            }
        }
    }
}

type MatchItems = fn(&[JsonTree<'_>], &[JsonTree<'_>]) -> Vec<Option<usize>>;

/// Returns the index in `new` of each child of `old`.
fn positions(old: &JsonTree<'_>, new: &JsonTree<'_>, of_items: MatchItems) -> Vec<Option<usize>> {
    if old.is_list() && new.is_list() {
        return of_items(&old.children, &new.children);
    }
    old.children.iter().map(|it| new.position(&it.name).filter(|_| old.is_object())).collect()
}

/// Compares a stored state with the result of decoding and encoding it.
pub(in crate::durable) struct Comparison<'a> {
    pub(in crate::durable) stored: &'a RawValue,
    pub(in crate::durable) recoded: &'a RawValue,
    /// The observations from decoding `stored`.
    pub(in crate::durable) seen: &'a Observations,
    /// Decodes a JSON text with the actor's type, and encodes the result again.
    pub(in crate::durable) recode: &'a dyn Fn(&str) -> Option<Box<RawValue>>,
    /// The field names that each struct accepted on the node that wrote the state.
    pub(in crate::durable) accepted_by_writer: &'a [Vec<String>],
    /// The names of the fields that were unknown to the node that wrote the state.
    pub(in crate::durable) unknown_to_writer: &'a BTreeSet<String>,
}

/// Fields that disappear when a state is recoded, grouped by depth and name.
type Dropped<'t, 'a> = BTreeMap<(usize, &'t str), Vec<&'t JsonTree<'a>>>;

impl Comparison<'_> {
    /// Returns the unknown fields and their names. Fails if one of them seems to be renamed.
    pub(in crate::durable) fn run(&self) -> Result<(UnknownFields, BTreeSet<String>), String> {
        let (mut skipped, has_untyped) = (self.seen.skipped.take(), self.seen.has_untyped.get());
        if (skipped.is_empty() && !has_untyped) || self.stored.get() == self.recoded.get() {
            return Ok(Default::default());
        }
        let (recoded, mut names) = (JsonTree::new(self.recoded, &[]), BTreeSet::new());
        if has_untyped {
            skipped.extend(self.probe(&JsonTree::new(self.stored, &skipped), &recoded));
            skipped.order_by(Ord::cmp);
        }
        let stored = JsonTree::new(self.stored, &skipped);
        Ok((self.collect(&stored, Some(&recoded), &mut names)?, names))
    }

    fn collect(
        &self,
        stored: &JsonTree<'_>,
        recoded: Option<&JsonTree<'_>>,
        names: &mut BTreeSet<String>,
    ) -> Result<UnknownFields, String> {
        let mut found = UnknownFields::default();
        let positions = recoded.map(|it| positions(stored, it, items::after_recoding));
        for (nth, child) in stored.children.iter().enumerate() {
            let at = positions.as_ref().and_then(|it| it[nth]);
            if child.is_skipped && stored.is_object() && at.is_none() {
                recoded.map_or(Ok(()), |it| self.check_rename(stored, it, &child.name))?;
                names.insert(child.name.to_string());
                found.own.push((child.name.to_string(), child.text.into()));
            } else {
                let counterpart = recoded.zip(at).map(|(it, at)| &it.children[at]);
                let nested = self.collect(child, counterpart, names)?;
                found.nested.extend(at.filter(|_| !nested.is_empty()).map(|at| (at, nested)));
            }
        }
        Ok(found)
    }

    /// Fails if the field `unknown` seems to have been renamed. The sign of a rename is a second
    /// field name that the state's writer also accepted, that is missing from `stored`, and that
    /// this node's type fills with a default.
    fn check_rename(
        &self,
        stored: &JsonTree<'_>,
        recoded: &JsonTree<'_>,
        unknown: &str,
    ) -> Result<(), String> {
        for names in self.accepted_by_writer {
            let accepts = |name: &str| names.iter().any(|it| it == name);
            let fits = |it: &JsonTree<'_>| {
                it.is_skipped || accepts(&it.name) || self.unknown_to_writer.contains(&*it.name)
            };
            if accepts(unknown)
                && stored.children.iter().all(fits)
                && let Some(missing) = find_reset(names, stored, recoded)
            {
                return Err(format!(
                    "it has the unknown field `{unknown}` and lacks `{missing}`, which its writer \
                     also accepted; if they are one field, add a serde alias, and otherwise declare \
                     `{unknown}` with #[serde(default)]"
                ));
            }
        }
        Ok(())
    }

    /// Finds the values that the type skips inside serde's buffers, where skipping cannot be
    /// observed, and returns their addresses. A value counts as skipped if the type ignores
    /// [`PROBE`] in that value's place.
    fn probe(&self, stored: &JsonTree<'_>, recoded: &JsonTree<'_>) -> Vec<usize> {
        let mut dropped = Dropped::new();
        find_dropped(stored, recoded, 0, &mut dropped);
        let are_skipped = |fields: &[&JsonTree<'_>]| {
            let mut edits = JsonEdits::default();
            fields.iter().for_each(|it| edits.replace(it, PROBE));
            let marks = |json: &RawValue| json.get().matches(MARK).count();
            let probed = (self.recode)(edits.apply(self.stored).get());
            probed.is_some_and(|it| marks(&it) == marks(self.recoded))
        };
        let mut fields: Vec<_> = dropped.values().flatten().copied().collect();
        if !fields.is_empty() && !are_skipped(&fields) {
            let groups = dropped.into_values().take(PROBED_FIELDS_MAX);
            fields = groups.filter(|it| are_skipped(it)).flatten().collect();
        }
        fields.iter().map(|it| it.text.as_ptr().addr()).collect()
    }
}

/// Returns one of `names` that is missing from `stored` and has got a default value in `recoded`. A
/// field that got its value through an alias does not count.
fn find_reset<'n>(
    names: &'n [String],
    stored: &JsonTree<'_>,
    recoded: &JsonTree<'_>,
) -> Option<&'n String> {
    let read = stored.children.iter().filter(|it| !it.is_skipped);
    let mut aliases: Vec<_> = read.filter(|it| recoded.field(&it.name).is_none()).collect();
    for name in names.iter().filter(|it| stored.field(it).is_none()) {
        let Some(value) = recoded.field(name) else { continue };
        let Some(at) = aliases.iter().position(|it| items::agree(it, value)) else {
            return Some(name);
        };
        aliases.swap_remove(at);
    }
    None
}

fn find_dropped<'t, 'a>(
    stored: &'t JsonTree<'a>,
    recoded: &JsonTree<'_>,
    depth: usize,
    dropped: &mut Dropped<'t, 'a>,
) {
    let positions = positions(stored, recoded, items::after_recoding);
    for (child, at) in stored.children.iter().zip(positions).filter(|it| !it.0.is_skipped) {
        match at {
            Some(at) => find_dropped(child, &recoded.children[at], depth + 1, dropped),
            None if stored.is_list() => {}
            None => dropped.entry((depth, &child.name)).or_default().push(child),
        }
    }
}
