//! A helper for the indexes that map a key to a set.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;

use indexmap::IndexMap;

/// Removes `item` from the set of `key`, and removes the set if it becomes empty.
pub(crate) fn remove_from<K: Ord, T: Ord>(sets: &mut BTreeMap<K, BTreeSet<T>>, key: &K, item: &T) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(item);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}

/// Like [`remove_from`], for an index whose keys need no order.
pub(crate) fn remove_from_hashed<K: Hash + Eq, T: Ord>(
    sets: &mut IndexMap<K, BTreeSet<T>>,
    key: &K,
    item: &T,
) {
    if sets.get_mut(key).is_some_and(|set| set.remove(item) && set.is_empty()) {
        sets.swap_remove(key);
    }
}

/// Like [`remove_from`], for an index with few keys that is kept sorted.
pub(crate) fn remove_from_sorted<K: Hash + Eq, T: Ord>(
    sets: &mut IndexMap<K, BTreeSet<T>>,
    key: &K,
    item: &T,
) {
    if sets.get_mut(key).is_some_and(|set| set.remove(item) && set.is_empty()) {
        sets.shift_remove(key);
    }
}
