//! Matches the items of two lists, in linear time.

use std::collections::HashMap;

use super::tree::JsonTree;

/// Returns the index in `new` of each item of `old`. An item is recognized if it is unchanged, or
/// if no other item of either list has the same `id` field.
///
/// Equal items are paired in order. If `new` has fewer copies of an item than `old`, no copy is
/// paired, because it is impossible to tell which ones remain.
pub(super) fn after_change(old: &[JsonTree<'_>], new: &[JsonTree<'_>]) -> Vec<Option<usize>> {
    let mut positions = vec![None; old.len()];
    for [before, after] in groups([old, new], |it| Some(it.digest)) {
        if before.len() <= after.len() {
            before.into_iter().zip(after).for_each(|(from, to)| positions[from] = Some(to));
        }
    }
    for [before, after] in groups([old, new], JsonTree::id) {
        if let (&[from], &[to]) = (&*before, &*after) {
            positions[from] = Some(to);
        }
    }
    positions
}

/// Groups the indexes of both lists by `key`.
fn groups<'a>(
    lists: [&[JsonTree<'a>]; 2],
    key: fn(&JsonTree<'a>) -> Option<u64>,
) -> impl Iterator<Item = [Vec<usize>; 2]> {
    let mut groups = HashMap::<u64, [Vec<usize>; 2]>::new();
    for (side, items) in lists.into_iter().enumerate() {
        for (at, item) in items.iter().enumerate() {
            if let Some(key) = key(item) {
                groups.entry(key).or_default()[side].push(at);
            }
        }
    }
    groups.into_values()
}

/// Returns the index that each stored item has after the list is decoded and encoded again.
///
/// This round trip can add default fields and replace aliases, and such an item still counts as
/// unchanged. The items keep their positions, unless the list is decoded as a set.
pub(super) fn after_recoding(old: &[JsonTree<'_>], new: &[JsonTree<'_>]) -> Vec<Option<usize>> {
    if old.len() == new.len() && old.iter().zip(new).all(|(old, new)| agree(old, new)) {
        (0..old.len()).map(Some).collect()
    } else {
        after_change(old, new)
    }
}

/// Returns `true` if the two values are equal in the fields that both have. A nested list may be a
/// set, whose order can change, so only its length and its unordered scalars are compared.
pub(super) fn agree(old: &JsonTree<'_>, new: &JsonTree<'_>) -> bool {
    let scalars = |list: &JsonTree<'_>| {
        let scalars = list.children.iter().filter(|it| !it.is_object() && !it.is_list());
        scalars.fold(0_u64, |sum, it| sum.wrapping_add(it.digest))
    };
    if old.is_object() && new.is_object() {
        let mut known = old.children.iter().filter(|it| !it.is_skipped);
        known.all(|old| new.field(&old.name).is_none_or(|new| agree(old, new)))
    } else if old.is_list() && new.is_list() {
        old.children.len() == new.children.len() && scalars(old) == scalars(new)
    } else {
        old.digest == new.digest
    }
}
