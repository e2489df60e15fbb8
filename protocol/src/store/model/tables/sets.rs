//! A helper for the indexes that map a key to a set.

use std::collections::{BTreeMap, BTreeSet};

/// Removes `item` from the set of `key`, and removes the set if it becomes empty.
pub(crate) fn remove_from<K: Ord, T: Ord>(sets: &mut BTreeMap<K, BTreeSet<T>>, key: &K, item: &T) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(item);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}
