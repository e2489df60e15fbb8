//! Finds the fields of a stored state that a type ignores, and preserves them when the state
//! changes.
//!
//! Such a field was either added by a newer release or removed by this one, and the two cases look
//! the same. The field is therefore *shelved*: moved out of the state to a separate part of the
//! record. A type that knows the field gets it back.
//!
//! A field that disappears when the state is re-encoded is not necessarily unknown: it may have an
//! alias, or be skipped when empty. Restoring such a field would resurrect an old value. A field
//! therefore counts as unknown only if the type also accepts a nonsense value for it.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::bounds::PROBED_FIELDS_MAX;
use crate::sorted::{OrderBy, SortedMap, SortedSet};

/// The maximum size of the shelved fields with their paths, chosen so that a record still fits into
/// a parcel.
const SHELVED_BYTES_MAX: usize = 2 << 20;

/// The nesting depth to which a state is searched for unknown fields. It is bounded because nested
/// JSON is parsed again at each level.
const FIELD_DEPTH_MAX: usize = 24;

/// The value that is put into a field to test whether a type reads that field. A typed field
/// rejects it. An untyped field keeps it, so `MARK` appears in the re-encoded state.
const NONSENSE: &str = r#"[{"meshwork probe":[]},-0.5,true]"#;
const MARK: &str = "meshwork probe";

/// A field identifies a list item if its name ends in one of these words.
const KEY_WORDS: [&str; 5] = ["id", "uuid", "key", "sku", "name"];

/// The fields of a state that were unknown to the node that last wrote it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShelvedFields {
    /// When the newest field was shelved, in milliseconds since the Unix epoch.
    pub(super) since_ms: u64,
    pub(super) fields: Vec<StateField>,
}

/// A field, and the keys and array indexes that lead to its object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StateField {
    path: Vec<String>,
    pub(super) name: String,
    value: Box<RawValue>,
}

impl StateField {
    /// Returns `true` if the value is zero, false, null or empty.
    pub(super) fn is_blank(&self) -> bool {
        ["0", "0.0", "false", "null", "\"\"", "[]", "{}"].contains(&self.value.get())
    }
}

/// A JSON value that keeps the text of its numbers and the order of its keys, unlike `serde_json::Value`.
#[derive(Clone)]
enum JsonTree<'a> {
    /// Each value is paired with its original position in the object.
    Object(SortedMap<String, (usize, JsonTree<'a>)>),
    Array(Vec<JsonTree<'a>>),
    Leaf(&'a RawValue),
}

struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

impl Serialize for JsonTree<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Object(fields) => {
                let by_position: SortedMap<_, _> =
                    fields.iter().map(|(name, (at, value))| ((at, name), (name, value))).collect();
                serializer.collect_map(by_position.into_values())
            }
            Self::Array(items) => serializer.collect_seq(items),
            Self::Leaf(text) => text.serialize(serializer),
        }
    }
}

impl<'a> JsonTree<'a> {
    fn parse(text: &'a RawValue, depth: usize) -> Self {
        let inner = |text| Self::parse(text, depth - 1);
        let parsed = match text.get().as_bytes().first().filter(|_| depth > 0) {
            Some(b'{') => text.deserialize_map(Entries).ok().map(|entries| {
                let entries = entries.into_iter().enumerate();
                Self::Object(
                    entries.map(|(at, (name, value))| (name, (at, inner(value)))).collect(),
                )
            }),
            Some(b'[') => Vec::<&RawValue>::deserialize(text)
                .ok()
                .map(|items| Self::Array(items.into_iter().map(inner).collect())),
            _ => None,
        };
        parsed.unwrap_or(Self::Leaf(text))
    }

    fn to_text(&self) -> Box<RawValue> {
        serde_json::value::to_raw_value(self).expect("all keys are strings")
    }

    fn object_at(&mut self, path: &[String]) -> Option<&mut SortedMap<String, (usize, Self)>> {
        match (self, path) {
            (Self::Object(fields), []) => Some(fields),
            (Self::Object(fields), [name, rest @ ..]) => fields.get_mut(name)?.1.object_at(rest),
            (Self::Array(items), [at, rest @ ..]) => {
                items.get_mut(at.parse::<usize>().ok()?)?.object_at(rest)
            }
            _ => None,
        }
    }

    /// Collects in `found` the fields that `self` has and `other` lacks.
    fn missing_in(
        &self,
        other: &JsonTree<'_>,
        path: &mut Vec<String>,
        found: &mut Vec<StateField>,
    ) {
        let mut pairs = Vec::new();
        match (self, other) {
            (Self::Object(ours), JsonTree::Object(theirs)) => {
                for (name, (_, value)) in ours {
                    match theirs.get(name) {
                        Some((_, other)) => pairs.push((name.clone(), (value, other))),
                        None => found.push(StateField {
                            path: path.clone(),
                            name: name.clone(),
                            value: value.to_text(),
                        }),
                    }
                }
            }
            (Self::Array(ours), JsonTree::Array(theirs)) => {
                pairs.extend(
                    ours.iter().zip(theirs).enumerate().map(|(at, pair)| (at.to_string(), pair)),
                );
            }
            _ => {}
        }
        for (step, (value, other)) in pairs {
            path.push(step);
            value.missing_in(other, path, found);
            path.pop();
        }
    }

    /// Returns `true` if `other` has the same value, ignoring any extra fields in `other`.
    fn is_within(&self, other: &JsonTree<'_>) -> bool {
        match (self, other) {
            (Self::Object(ours), JsonTree::Object(theirs)) => ours.iter().all(|(name, (_, it))| {
                theirs.get(name).is_some_and(|other| it.is_within(&other.1))
            }),
            (Self::Array(ours), JsonTree::Array(theirs)) => {
                ours.len() == theirs.len()
                    && ours.iter().zip(theirs).all(|(it, other)| it.is_within(other))
            }
            (Self::Leaf(ours), JsonTree::Leaf(theirs)) => ours.get() == theirs.get(),
            _ => false,
        }
    }

    /// Returns the identity by which a list item is tracked across a change. This is its `id` if it
    /// has one. Otherwise it consists of the fields that `is_key` accepts, plus the other string
    /// fields if `with_texts` is set.
    fn identity(&self, with_texts: bool) -> Option<String> {
        let Self::Object(fields) = self else { return None };
        let (mut identity, mut has_key) = (String::new(), false);
        for (name, (_, value)) in fields {
            let Self::Leaf(value) = value else { continue };
            let is_key = is_key(name) && value.get() != "null";
            if is_key && name == "id" {
                return Some(value.get().to_owned());
            }
            if is_key || (with_texts && value.get().starts_with('"')) {
                identity.extend([name.as_str(), ":", value.get(), ","]);
            }
            has_key |= is_key;
        }
        let compound = fields.get("id").filter(|id| !matches!(id.1, Self::Leaf(_)));
        compound.map(|id| id.1.to_text().get().to_owned()).or(has_key.then_some(identity))
    }

    /// Returns `true` if both values are objects whose `id` fields differ.
    fn is_replaced_by(&self, other: &JsonTree<'_>) -> bool {
        let (Self::Object(ours), JsonTree::Object(theirs)) = (self, other) else { return false };
        ours.get("id").zip(theirs.get("id")).is_some_and(|(it, other)| !it.1.is_within(&other.1))
    }

    /// Adds `fields` to `moved`, with the paths that their objects have in `new`. Skips fields
    /// whose object no longer exists.
    fn follow(
        &self,
        new: &JsonTree<'_>,
        fields: &[StateField],
        path: &mut Vec<String>,
        moved: &mut Vec<StateField>,
    ) {
        let depth = path.len();
        let new_positions = match (self, new) {
            (Self::Array(old), JsonTree::Array(new)) => new_positions(old, new),
            _ => Vec::new(),
        };
        for group in fields.chunk_by(|a, b| a.path.get(depth) == b.path.get(depth)) {
            let next = match (self, new, group[0].path.get(depth)) {
                (_, JsonTree::Object(_), None) => {
                    moved.extend(
                        group.iter().map(|it| StateField { path: path.clone(), ..it.clone() }),
                    );
                    None
                }
                (Self::Object(old), JsonTree::Object(new), Some(name)) => old
                    .get(name)
                    .zip(new.get(name))
                    .filter(|(old, new)| !old.1.is_replaced_by(&new.1))
                    .map(|(old, new)| (name.clone(), &old.1, &new.1)),
                (Self::Array(old), JsonTree::Array(new), Some(at)) => {
                    at.parse().ok().and_then(|at: usize| {
                        let position = (*new_positions.get(at)?)?;
                        Some((position.to_string(), &old[at], &new[position]))
                    })
                }
                _ => None,
            };
            if let Some((step, old, new)) = next {
                path.push(step);
                old.follow(new, group, path, moved);
                path.pop();
            }
        }
    }
}

/// Returns `true` if the last word of a field's name is one of [`KEY_WORDS`].
fn is_key(name: &str) -> bool {
    let snake = name.rsplit(['_', '-']).next().unwrap_or(name);
    let camel = &name[name.rfind(char::is_uppercase).unwrap_or(0)..];
    KEY_WORDS.iter().any(|it| it.eq_ignore_ascii_case(snake) || it.eq_ignore_ascii_case(camel))
}

/// Maps each identity to the index of its item, or to `None` if several items share it.
fn identities(items: &[JsonTree<'_>], with_texts: bool) -> SortedMap<String, Option<usize>> {
    let mut found = SortedMap::<String, Option<usize>>::new();
    for (at, item) in items.iter().enumerate() {
        if let Some(identity) = item.identity(with_texts) {
            found.entry(identity).and_modify(|it| *it = None).or_insert(Some(at));
        }
    }
    found
}

/// Returns the new index of each old item. An item matches an equal item, or else the only item
/// with the same identity.
fn new_positions(old: &[JsonTree<'_>], new: &[JsonTree<'_>]) -> Vec<Option<usize>> {
    let (mut new_positions, mut is_taken, mut next) = (Vec::new(), vec![false; new.len()], 0);
    let mut gone = SortedSet::<String>::new();
    for item in old {
        let position =
            (next..new.len()).chain(0..next).find(|at| !is_taken[*at] && item.is_within(&new[*at]));
        match position {
            Some(at) => (is_taken[at], next) = (true, at + 1),
            None => _ = gone.insert(item.to_text().get().to_owned()),
        }
        new_positions.push(position);
    }
    if gone.is_empty() {
        return new_positions;
    }
    let indexes = [true, false].map(|it| (it, identities(old, it), identities(new, it)));
    for (item, position) in old.iter().zip(&mut new_positions) {
        // If one of several equal items was removed, it is impossible to tell which ones remain.
        if gone.contains(item.to_text().get()) {
            *position = indexes.iter().find_map(|(with_texts, before, after)| {
                let identity = item.identity(*with_texts).filter(|it| before[it].is_some())?;
                after.get(&identity).copied().flatten().filter(|at| !is_taken[*at])
            });
        }
    }
    new_positions
}

/// Returns `state` with any missing `fields` added.
pub(super) fn restore(state: &RawValue, fields: &[StateField]) -> Box<RawValue> {
    let mut state = JsonTree::parse(state, depth_of(fields));
    for StateField { path, name, value } in fields {
        if let Some(object) = state.object_at(path) {
            object.entry(name.clone()).or_insert((usize::MAX, JsonTree::Leaf(value)));
        }
    }
    state.to_text()
}

fn depth_of(fields: &[StateField]) -> usize {
    fields.iter().map(|it| it.path.len() + 1).max().unwrap_or(0).min(FIELD_DEPTH_MAX)
}

/// Returns the fields of `stored` that a type ignores. `recode` decodes JSON as that type and
/// encodes it again, and `recoded` is the result of `recode(stored)`.
pub(super) fn unknown(
    stored: &RawValue,
    recoded: &RawValue,
    recode: &dyn Fn(&str) -> Option<Box<RawValue>>,
) -> Vec<StateField> {
    // Compare how often each byte value occurs, because re-encoding a hash map can reorder its
    // entries without changing them.
    let byte_counts = |text: &RawValue| {
        let mut counts = [0_u32; 256];
        text.get().bytes().for_each(|byte| counts[usize::from(byte)] += 1);
        counts
    };
    if stored.get() == recoded.get() || byte_counts(stored) == byte_counts(recoded) {
        return Vec::new();
    }
    let (stored, mut missing) = (JsonTree::parse(stored, FIELD_DEPTH_MAX), Vec::new());
    stored.missing_in(&JsonTree::parse(recoded, FIELD_DEPTH_MAX), &mut Vec::new(), &mut missing);
    let nonsense: &RawValue = serde_json::from_str(NONSENSE).expect("it is JSON");
    let are_ignored = |fields: &mut dyn Iterator<Item = &StateField>| {
        let mut probe = stored.clone();
        for StateField { path, name, .. } in fields {
            if let Some(field) = probe.object_at(path).and_then(|it| it.get_mut(name)) {
                field.1 = JsonTree::Leaf(nonsense);
            }
        }
        recode(probe.to_text().get()).is_some_and(|text| !text.get().contains(MARK))
    };
    if missing.is_empty() || are_ignored(&mut missing.iter()) {
        return missing;
    }
    let mut verdicts = SortedMap::new();
    let mut is_ignored = |field: &StateField| {
        let may_probe = verdicts.len() < PROBED_FIELDS_MAX;
        let is_alike =
            |it: &&StateField| (it.path.len(), &it.name) == (field.path.len(), &field.name);
        let probe = || may_probe && are_ignored(&mut missing.iter().filter(is_alike));
        *verdicts.entry((field.path.len(), field.name.clone())).or_insert_with(probe)
    };
    missing.iter().filter(|field| is_ignored(field)).cloned().collect()
}

/// Finds a field that might have been renamed. The type would reset such a field to its default.
///
/// Returns the old name and the possible new name. The old name belongs to an `ignored` field of
/// `stored`. The new name belongs to a field that is missing from the same object and would accept
/// the old field's value.
pub(super) fn renamed(
    stored: &RawValue,
    recoded: &RawValue,
    ignored: &[&StateField],
    recode: &dyn Fn(&str) -> Option<Box<RawValue>>,
) -> Option<(String, String)> {
    if ignored.is_empty() {
        return None;
    }
    let (mut defaults, mut probed) = (Vec::new(), SortedSet::new());
    let parsed = JsonTree::parse(stored, FIELD_DEPTH_MAX);
    JsonTree::parse(recoded, FIELD_DEPTH_MAX).missing_in(&parsed, &mut Vec::new(), &mut defaults);
    defaults.order_by(|a, b| a.path.cmp(&b.path));
    let nonsense: &RawValue = serde_json::from_str(NONSENSE).expect("it is JSON");
    let with = |field: &StateField, value: &RawValue| {
        recode(restore(stored, &[StateField { value: value.to_owned(), ..field.clone() }]).get())
    };
    for field in ignored {
        let first = defaults.partition_point(|it| it.path < field.path);
        for missing in defaults[first..].iter().take_while(|it| it.path == field.path) {
            let is_harmless = field.is_blank() && field.value.get() == missing.value.get();
            if !is_harmless
                && probed.len() < PROBED_FIELDS_MAX
                && probed.insert((field.path.len(), field.name.clone(), missing.name.clone()))
                && with(missing, &field.value).is_some()
                && with(missing, nonsense).is_none_or(|text| text.get().contains(MARK))
            {
                return Some((field.name.clone(), missing.name.clone()));
            }
        }
    }
    None
}

/// Returns the unknown `fields` of the state `old`, with their paths adjusted to the state `new`.
pub(super) fn relocate(old: &RawValue, fields: &[StateField], new: &RawValue) -> Vec<StateField> {
    let depth = if depth_of(fields) > 1 { FIELD_DEPTH_MAX } else { 1 };
    let (mut old, mut moved) = (JsonTree::parse(old, depth), Vec::new());
    for StateField { path, name, .. } in fields {
        old.object_at(path).map(|object| object.remove(name));
    }
    old.follow(&JsonTree::parse(new, depth), fields, &mut Vec::new(), &mut moved);
    let mut bytes = 0;
    moved.retain(|field| {
        bytes += serde_json::to_string(field).map_or(0, |json| json.len());
        bytes <= SHELVED_BYTES_MAX
    });
    moved
}
