//! Ordered collections and sorting that compile quickly.
//!
//! The state machines use hundreds of map types, and each type gets its own copy of the map's code.
//! With `BTreeMap` and the standard sorts, those copies would be half of this crate. A hash map is
//! no substitute wherever a machine iterates, because a seed must replay a simulation.
//!
//! [`SortedMap`] and [`SortedSet`] behave like `BTreeMap` and `BTreeSet`. They hash nothing, so keys
//! that users choose cannot cause collisions. Public signatures use the standard types.

mod blocks;
mod iter;
mod map;
mod set;
mod sort;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::iter::{IntoIter, Iter, Keys, Range, Values};
pub use self::map::{Entry, SortedMap};
pub use self::set::SortedSet;
pub use self::sort::OrderBy;

/// Builds a standard map. Unlike `collect`, this instantiates no sort.
pub fn btree_map<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    map.extend(entries);
    map
}
