//! A helper for the indexes that map a key to a set.

use std::collections::{BTreeMap, BTreeSet};

/// Removes an item, and its key with the last one.
pub(super) fn remove_from<K: Ord, T: Ord>(sets: &mut BTreeMap<K, BTreeSet<T>>, key: &K, item: &T) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(item);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}
