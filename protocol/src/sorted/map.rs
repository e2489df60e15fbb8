//! An ordered map that is a list of small sorted vectors.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::marker::PhantomData;
use std::ops::{Bound, Index, RangeBounds};
use std::{fmt, mem};

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::blocks::Blocks;
use super::iter::{IntoIter, Iter, Keys, Range, Values};

/// The maximum number of entries in a block. An insertion or removal shifts up to this many.
pub(super) const BLOCK_LEN_MAX: usize = 64;

/// The index of a block, and an index within that block.
type Position = (usize, usize);

/// A map that is ordered by key. Its methods work like those of `BTreeMap`.
///
/// A lookup is two binary searches. When a block splits or becomes empty, the list of blocks is
/// shifted. That cost is linear but small, so the map suits up to about a million entries.
///
/// Unlike with `BTreeMap`, keys or values that are references stay borrowed until the map is
/// dropped, and their lifetimes must match exactly. If the compiler objects, use owned keys.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    /// Invariant: keys ascend across all blocks. If there are several blocks, none is empty.
    blocks: Blocks<(K, V)>,
    len: usize,
}

#[allow(missing_docs, reason = "these methods are documented at `BTreeMap`")]
impl<K, V> SortedMap<K, V> {
    pub const fn new() -> Self {
        Self { blocks: Blocks::new(), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter { range: self.all(), len: self.len }
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys { range: self.all(), len: self.len }
    }

    pub fn values(&self) -> Values<'_, K, V> {
        Values { range: self.all(), len: self.len }
    }

    pub fn iter_mut(&mut self) -> impl DoubleEndedIterator<Item = (&K, &mut V)> {
        self.blocks.iter_mut().flatten().map(|(key, value)| (&*key, value))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.blocks.iter_mut().flatten().map(|(_, value)| value)
    }

    pub fn into_keys(self) -> impl Iterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.all().next()
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.all().next_back()
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at((0, 0))) }
    }

    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let at = self.blocks.last()?.len().checked_sub(1)?;
        Some(self.remove_at((self.blocks.len() - 1, at)))
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.remove_each(&mut |key, value| !keep(key, value), &mut drop);
    }

    /// Removes the entries that match, and returns them in order.
    pub fn take_if(&mut self, mut matches: impl FnMut(&K, &mut V) -> bool) -> Vec<(K, V)> {
        let mut taken = Vec::new();
        self.remove_each(&mut matches, &mut |entry| taken.push(entry));
        taken
    }

    fn all(&self) -> Range<'_, K, V> {
        Range { front: &[], middle: &self.blocks, back: &[] }
    }

    fn remove_each(
        &mut self,
        matches: &mut dyn FnMut(&K, &mut V) -> bool,
        removed: &mut dyn FnMut((K, V)),
    ) {
        let (mut block, mut at) = (0, 0);
        for _ in 0..self.len {
            if at == self.blocks[block].len() {
                (block, at) = (block + 1, 0);
            }
            let (key, value) = &mut self.blocks[block][at];
            if matches(key, value) {
                removed(self.remove_at((block, at)));
            } else {
                at += 1;
            }
        }
    }

    #[inline(never)]
    fn insert_at(&mut self, (mut block, mut at): Position, entry: (K, V)) -> &mut V {
        const HALF: usize = BLOCK_LEN_MAX / 2;
        if self.blocks.is_empty() {
            self.blocks.insert(0, Vec::new());
        } else if self.blocks[block].len() == BLOCK_LEN_MAX {
            let upper = self.blocks[block].split_off(HALF);
            self.blocks.insert(block + 1, upper);
            if at > HALF {
                (block, at) = (block + 1, at - HALF);
            }
        }
        self.len += 1;
        let entries = &mut self.blocks[block];
        entries.insert(at, entry);
        &mut entries[at].1
    }

    #[inline(never)]
    fn remove_at(&mut self, (block, at): Position) -> (K, V) {
        let entries = &mut self.blocks[block];
        let entry = entries.remove(at);
        self.len -= 1;
        if entries.is_empty() && self.len > 0 {
            self.blocks.remove(block);
        } else if entries.len() < entries.capacity() / 16 {
            // Blocks are never merged, so a few long-lived entries must not keep full allocations.
            entries.shrink_to(entries.capacity() / 8);
        }
        entry
    }
}

#[allow(missing_docs, reason = "these methods are documented at `BTreeMap`")]
impl<K: Ord, V> SortedMap<K, V> {
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (block, at) = self.find(key).ok()?;
        Some(&self.blocks[block][at].1)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (block, at) = self.find(key).ok()?;
        let (key, value) = &self.blocks[block][at];
        Some((key, value))
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (block, at) = self.find(key).ok()?;
        Some(&mut self.blocks[block][at].1)
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok((block, at)) => Some(mem::replace(&mut self.blocks[block][at].1, value)),
            Err(position) => {
                self.insert_at(position, (key, value));
                None
            }
        }
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { found: self.find(&key), map: self, key }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_at(self.find(key).ok()?).1)
    }

    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_at(self.find(key).ok()?))
    }

    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let Some(last_block) = self.blocks.last() else { return self.all() };
        let before = |key| self.find(key).unwrap_or_else(|gap| gap);
        let after = |key| self.find(key).map_or_else(|gap| gap, |(block, at)| (block, at + 1));
        let (first, from) = match range.start_bound() {
            Bound::Included(key) => before(key),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => (0, 0),
        };
        let end = match range.end_bound() {
            Bound::Included(key) => after(key),
            Bound::Excluded(key) => before(key),
            Bound::Unbounded => (self.blocks.len() - 1, last_block.len()),
        };
        let (last, to) = end.max((first, from));
        if first == last {
            return Range { front: &self.blocks[first][from..to], middle: &[], back: &[] };
        }
        Range {
            front: &self.blocks[first][from..],
            middle: &self.blocks[first + 1..last],
            back: &self.blocks[last][..to],
        }
    }

    /// Returns the position of `key`. If `key` is absent, returns `Err` with the position at which
    /// it would be inserted.
    // `binary_search_by` would instantiate several more functions for each type of map.
    #[inline(never)]
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let blocks @ [_, ..] = &*self.blocks else { return Err((0, 0)) };
        let (mut block, mut end) = (0, blocks.len());
        while end - block > 1 {
            let middle = (block + end) / 2;
            if key.cmp(blocks[middle][0].0.borrow()).is_lt() {
                end = middle;
            } else {
                block = middle;
            }
        }
        let entries = &*blocks[block];
        let (mut at, mut end) = (0, entries.len());
        while at < end {
            let middle = (at + end) / 2;
            match key.cmp(entries[middle].0.borrow()) {
                Ordering::Less => end = middle,
                Ordering::Equal => return Ok((block, middle)),
                Ordering::Greater => at = middle + 1,
            }
        }
        Err((block, at))
    }
}

/// The entry of one key, which may be vacant.
pub struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    key: K,
    found: Result<Position, Position>,
}

#[allow(missing_docs, reason = "these methods are documented at `btree_map::Entry`")]
impl<'a, K, V> Entry<'a, K, V> {
    pub fn or_insert_with_key(self, default: impl FnOnce(&K) -> V) -> &'a mut V {
        match self.found {
            Ok((block, at)) => &mut self.map.blocks[block][at].1,
            Err(position) => {
                let value = default(&self.key);
                self.map.insert_at(position, (self.key, value))
            }
        }
    }

    pub fn or_insert_with(self, default: impl FnOnce() -> V) -> &'a mut V {
        self.or_insert_with_key(|_| default())
    }

    pub fn or_insert(self, default: V) -> &'a mut V {
        self.or_insert_with_key(|_| default)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with_key(|_| V::default())
    }

    pub fn and_modify(self, modify: impl FnOnce(&mut V)) -> Self {
        if let Ok((block, at)) = self.found {
            modify(&mut self.map.blocks[block][at].1);
        }
        self
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map contains the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> IntoIter<K, V> {
        IntoIter { front: Vec::new().into_iter(), rest: self.blocks.into_list().into_iter() }
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SortedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<'de, K: Ord + Deserialize<'de>, V: Deserialize<'de>> Deserialize<'de> for SortedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor(PhantomData))
    }
}

struct MapVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K: Ord + Deserialize<'de>, V: Deserialize<'de>> Visitor<'de> for MapVisitor<K, V> {
    type Value = SortedMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = SortedMap::new();
        while let Some((key, value)) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(map)
    }
}
