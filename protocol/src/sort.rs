//! Sorts with one instantiation of the standard stable sort. A copy for each element type and
//! comparison would lengthen every user's build.

use std::cmp::Ordering;

use indexmap::map::Entry;
use indexmap::{IndexMap, IndexSet};
use serde::{Deserialize, Deserializer};

/// Sorts a slice through a list of its indexes. Where sorting dominates the run time, prefer the
/// standard methods, which can inline the comparison.
pub trait OrderBy<T> {
    /// Sorts like `sort_by`.
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts like `sort_by_key`.
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }

    /// Sorts like `sort_by_cached_key`.
    fn order_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> OrderBy<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        if self.len() > 1 {
            let sources = sorted_indexes(self.len(), &mut |a, b| compare(&self[a], &self[b]));
            permute(sources, &mut |a, b| self.swap(a, b));
        }
    }

    fn order_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let sources = sorted_indexes(keys.len(), &mut |a, b| keys[a].cmp(&keys[b]));
        permute(sources, &mut |a, b| self.swap(a, b));
    }
}

/// Sorts a hash map or set by its keys. Together they need a fraction of the code of a B-tree.
pub trait IntoSorted {
    /// Returns the collection with its keys in ascending order.
    #[must_use]
    fn into_sorted(self) -> Self;
}

impl<K: Ord, V> IntoSorted for IndexMap<K, V> {
    fn into_sorted(mut self) -> Self {
        if self.len() < 2 {
            return self;
        }
        let key = |at| self.get_index(at).map(|(key, _)| key);
        let sources = sorted_indexes(self.len(), &mut |a, b| key(a).cmp(&key(b)));
        permute(sources, &mut |a, b| self.swap_indices(a, b));
        self
    }
}

impl<K: Ord> IntoSorted for IndexSet<K> {
    fn into_sorted(mut self) -> Self {
        if self.len() < 2 {
            return self;
        }
        let sources = sorted_indexes(self.len(), &mut |a, b| self[a].cmp(&self[b]));
        permute(sources, &mut |a, b| self.swap_indices(a, b));
        self
    }
}

/// Deserializes a hash map or set that is kept sorted, whatever the order of the input.
pub(crate) fn deserialize_sorted<'de, D: Deserializer<'de>, C: Deserialize<'de> + IntoSorted>(
    deserializer: D,
) -> Result<C, D::Error> {
    C::deserialize(deserializer).map(C::into_sorted)
}

/// Extends the entries of a small hash map that is kept sorted.
pub(crate) trait SortedEntry<'a, V> {
    /// Like `or_default`, but inserts a missing key at its place in the order, in linear time.
    fn or_default_sorted(self) -> &'a mut V;
}

impl<'a, K: Ord, V: Default> SortedEntry<'a, V> for Entry<'a, K, V> {
    fn or_default_sorted(self) -> &'a mut V {
        match self {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert_sorted(V::default()).1,
        }
    }
}

/// Fills a `BTreeMap` or `BTreeSet` without the copy of the standard sort that `collect` compiles.
pub trait CollectOrdered: Iterator + Sized {
    /// Inserts the items one by one.
    fn collect_ordered<C: Default + Extend<Self::Item>>(self) -> C {
        let mut all = C::default();
        all.extend(self);
        all
    }
}

impl<I: Iterator> CollectOrdered for I {}

fn sorted_indexes(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes = Vec::from_iter(0..len);
    indexes.sort_by(|a, b| compare(*a, *b));
    indexes
}

/// Moves the element at `sources[n]` to index `n`, by following each cycle of the permutation.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut at = start;
        loop {
            let source = std::mem::replace(&mut sources[at], at);
            if source == start {
                break;
            }
            swap(at, source);
            at = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn order_by_key_matches_a_stable_sort(mut items: Vec<u8>) {
            let (mut expected, mut cached) = (items.clone(), items.clone());
            cached.order_by_cached_key(|it| it % 8);
            expected.sort_by_key(|it| it % 8);
            items.order_by_key(|it| it % 8);
            assert_eq!(items, expected);
            assert_eq!(cached, expected);
        }

        #[test]
        fn sorted_hash_map_matches_a_b_tree(items: Vec<(u8, u8)>) {
            let tree: BTreeMap<_, _> = items.iter().copied().collect_ordered();
            let set = IndexSet::<_>::from_iter(items.iter().map(|it| it.0)).into_sorted();
            let map = IndexMap::<_, _>::from_iter(items).into_sorted();
            assert!(map.iter().eq(&tree) && set.iter().eq(tree.keys()));
            assert!(tree.iter().all(|(key, value)| map[key] == *value && set.contains(key)));
        }
    }
}
