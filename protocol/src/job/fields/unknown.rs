//! Finds a field that a type neither reads nor writes.
//!
//! The suspects are the fields that disappear when the JSON is *recoded*: decoded and encoded again.
//! A suspect may still be known, because it has an alias or is omitted when empty. If serde has
//! buffered it, the only test is a *probe*: recode the JSON with nonsense in the suspect's place, and
//! see whether that has an effect.

use std::collections::HashMap;

use serde::de::Error as _;
use serde_json::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::markers::MARKER_PROBE;
use super::observer::Observations;
use super::tree::{JsonEdits, JsonTree};
use crate::sort::OrderBy;

/// A typed field rejects this value. An untyped field keeps it, so `MARK` appears in the result.
const NONSENSE: &str = r#"[{"meshwork probe":[]},-0.5,true]"#;
const MARK: &str = "meshwork probe";

/// Each probe decodes the whole JSON. After this many bytes, objects of the same shape share their
/// probes, so that a long list does not take quadratic time.
const SEPARATELY_PROBED_BYTES_MAX: usize = 128 << 10;

/// The number of bytes that one check may decode, which takes a few seconds. A value that needs more
/// is refused.
const PROBED_BYTES_MAX: usize = 256 << 20;

/// Recodes a JSON text with the user's type, or returns `None` if the type rejects it.
type Recode<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Fails if `json` has an unknown field, and otherwise returns whether it has a value in a removed
/// field. `seen` and `recoded` come from decoding and recoding `json`.
pub(super) fn check(
    json: &str,
    recoded: Option<&str>,
    seen: Observations,
    recode: Recode<'_>,
) -> Result<bool, Error> {
    if recoded == Some(json) {
        return Ok(false);
    }
    let stored = JsonTree::new(json, &seen.skipped.into_inner());
    let recoded = recoded.map(|it| JsonTree::new(it, &[]));
    let mut search = Search {
        json,
        recode,
        has_buffered: seen.has_buffered.get(),
        digest: recoded.as_ref().map(|it| it.digest),
        is_deterministic: None,
        usages: HashMap::new(),
        probed_bytes: 0,
        has_removed: false,
    };
    match search.find(&stored, recoded.as_ref(), 0) {
        Ok(None) => Ok(search.has_removed),
        Ok(Some(path)) => Err(Error::custom(format_args!(
            "unknown field `{}`, which this code would drop; run a release that has the field, or \
             declare it with the type meshwork::fields::Removed",
            path.trim_prefix('.')
        ))),
        Err(TooManyProbes) => Err(Error::custom(
            "too many different objects have fields that this code does not write, so they cannot \
             be checked for unknown fields; split the value",
        )),
    }
}

/// What a type does with a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Read,
    /// A marker discards the field.
    Declared,
    Skipped,
}

struct TooManyProbes;

struct Search<'a> {
    json: &'a str,
    recode: Recode<'a>,
    has_buffered: bool,
    /// The digest of the recoded JSON.
    digest: Option<u64>,
    /// Whether recoding has the same result each time, which a random default prevents.
    is_deterministic: Option<bool>,
    /// The results of earlier probes, by a hash of the object's shape and the field's name.
    usages: HashMap<u64, Usage>,
    probed_bytes: usize,
    has_removed: bool,
}

impl Search<'_> {
    /// Returns the path to an unknown field within `stored`.
    fn find(
        &mut self,
        stored: &JsonTree<'_>,
        recoded: Option<&JsonTree<'_>>,
        depth: u64,
    ) -> Result<Option<String>, TooManyProbes> {
        if stored.children.is_empty() || recoded.is_some_and(|it| it.digest == stored.digest) {
            return Ok(None);
        }
        if stored.is_object() {
            return self.find_in_object(stored, recoded.filter(|it| it.is_object()), depth);
        }
        let written = recoded.filter(|it| it.is_list()).map_or(&[][..], |it| &it.children);
        for (at, (item, written)) in stored.children.iter().zip(pair(stored, written)).enumerate() {
            if !item.is_skipped
                && !self.is_erased(item, written)
                && let Some(path) = self.find(item, written, depth + 1)?
            {
                return Ok(Some(format!("[{at}]{path}")));
            }
        }
        Ok(None)
    }

    fn find_in_object(
        &mut self,
        stored: &JsonTree<'_>,
        recoded: Option<&JsonTree<'_>>,
        depth: u64,
    ) -> Result<Option<String>, TooManyProbes> {
        let names = recoded.unwrap_or(stored).children.iter();
        let shape = names.fold(depth, |hash, it| xxh3_64_with_seed(it.name.as_bytes(), hash));
        let mut of_extra_field = None;
        for field in stored.children.iter().filter(|it| !it.is_null()) {
            let written = recoded.and_then(|it| it.field(&field.name));
            if written.is_none() {
                // One probe with an extra field settles all keys of a map, and all fields of a
                // struct that ignores unknown ones.
                if of_extra_field.is_none() {
                    let edit = |edits: &mut JsonEdits, value: &str| edits.add(stored, MARK, value);
                    of_extra_field = Some(self.probe(shape, &edit)?);
                }
                let usage = match of_extra_field {
                    Some(Usage::Declared) => continue,
                    Some(Usage::Read) if !field.is_skipped => Usage::Read,
                    _ => self.usage(shape, field)?,
                };
                self.has_removed |= usage == Usage::Declared;
                match usage {
                    Usage::Read => {}
                    Usage::Declared => continue,
                    Usage::Skipped => return Ok(Some(format!(".{}", field.name))),
                }
            } else if field.is_skipped || self.is_erased(field, written) {
                continue;
            }
            // The content of a field that the type only writes is not unknown.
            if let Some(path) = self.find(field, written, depth + 1)?
                && (written.is_none() || self.usage(shape, field)? == Usage::Read)
            {
                return Ok(Some(format!(".{}{path}", field.name)));
            }
        }
        Ok(None)
    }

    fn is_erased(&mut self, stored: &JsonTree<'_>, written: Option<&JsonTree<'_>>) -> bool {
        let is_erased = !stored.is_null() && written.is_some_and(JsonTree::is_null);
        self.has_removed |= is_erased;
        is_erased
    }

    fn usage(&mut self, shape: u64, field: &JsonTree<'_>) -> Result<Usage, TooManyProbes> {
        if field.is_skipped {
            return Ok(Usage::Skipped);
        }
        let key = xxh3_64_with_seed(field.name.as_bytes(), !shape);
        self.probe(key, &|edits, value| edits.replace(field, value))
    }

    /// Tests what the type does with the value that `edit` puts into the JSON.
    fn probe(
        &mut self,
        key: u64,
        edit: &dyn Fn(&mut JsonEdits, &str),
    ) -> Result<Usage, TooManyProbes> {
        if !self.has_buffered {
            return Ok(Usage::Read);
        }
        match (self.usages.get(&key), self.probed_bytes) {
            (Some(usage), SEPARATELY_PROBED_BYTES_MAX..) => return Ok(*usage),
            (None, PROBED_BYTES_MAX..) => return Err(TooManyProbes),
            _ => {}
        }
        let mut has_effect = |value: &str| {
            let mut edits = JsonEdits::default();
            edit(&mut edits, value);
            self.has_effect(&edits.apply(self.json))
        };
        let usage = if has_effect(NONSENSE) {
            Usage::Read
        } else if has_effect(&format!("{MARKER_PROBE:?}")) {
            Usage::Declared
        } else {
            Usage::Skipped
        };
        self.usages.insert(key, usage);
        Ok(usage)
    }

    /// Returns `true` if the type treats the `edited` JSON differently from the original.
    fn has_effect(&mut self, edited: &str) -> bool {
        self.probed_bytes += edited.len();
        let Some(result) = (self.recode)(edited) else { return true };
        let is_original = |json: &str| Some(JsonTree::new(json, &[]).digest) == self.digest;
        let test = || (self.recode)(self.json).is_some_and(|it| is_original(&it));
        !is_original(&result)
            && (result.contains(MARK) || *self.is_deterministic.get_or_insert_with(test))
    }
}

/// Returns the recoded form of each item of `list`, if it is known.
///
/// The items keep their positions, unless the list is decoded as a set. A set's changed items stay
/// unpaired, so all of their fields are suspects.
fn pair<'t, 'a>(list: &JsonTree<'_>, written: &'t [JsonTree<'a>]) -> Vec<Option<&'t JsonTree<'a>>> {
    let mut sorted: Vec<_> = written.iter().collect();
    sorted.order_by_key(|it| it.digest);
    let equal = |item: &JsonTree<'_>| {
        sorted.binary_search_by_key(&item.digest, |it| it.digest).ok().map(|at| sorted[at])
    };
    let has_moved = |(item, there): (&JsonTree<'_>, &JsonTree<'_>)| {
        item.digest != there.digest && equal(item).is_some()
    };
    if list.children.len() == written.len() && !list.children.iter().zip(written).any(has_moved) {
        written.iter().map(Some).collect()
    } else {
        list.children.iter().map(equal).collect()
    }
}
