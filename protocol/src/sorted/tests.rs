//! Compares the sorted collections with those of the standard library.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};
use std::rc::Rc;

use fastrand::Rng;
use proptest::prelude::*;

use super::map::BLOCK_LEN_MAX;
use super::{OrderBy, SortedMap, SortedSet};
use crate::wire::codec;

const KEYS: usize = 8 * BLOCK_LEN_MAX;

fn bound(rng: &mut Rng) -> Bound<usize> {
    let key = rng.usize(..KEYS);
    [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][rng.usize(..3)]
}

/// Collects the items, taking each from an end that `seed` chooses.
fn from_both_ends<T>(mut items: impl DoubleEndedIterator<Item = T>, seed: u64) -> Vec<T> {
    let mut rng = Rng::with_seed(seed);
    std::iter::from_fn(|| if rng.bool() { items.next() } else { items.next_back() }).collect()
}

fn assert_same_reads(ours: &SortedMap<usize, u64>, std: &BTreeMap<usize, u64>, rng: &mut Rng) {
    let (seed, range) = (rng.u64(..), (bound(rng), bound(rng)));
    let expected = std.iter().filter(|(key, _)| range.contains(*key));
    assert_eq!(from_both_ends(ours.range(range), seed), from_both_ends(expected, seed));
    assert_eq!(from_both_ends(ours.iter(), seed), from_both_ends(std.iter(), seed));
    assert!(ours.clone().into_iter().eq(std.clone()));
    assert_eq!(*ours, SortedMap::from_iter(std.clone()), "equality ignores the block boundaries");
}

#[test]
fn every_entry_is_dropped() {
    let value = Rc::new(());
    type Map = SortedMap<usize, Rc<()>>;
    let ways: [fn(Map); 4] =
        [drop, |map| drop(map.clone()), |mut map| map.clear(), |map| drop(map.into_iter().next())];
    for len in [0, 1, KEYS] {
        for consume in ways {
            consume((0..len).map(|key| (key, value.clone())).collect());
            assert_eq!(Rc::strong_count(&value), 1, "a map of {len} entries has leaked some");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn map_matches_btree_map_while_it_grows_and_empties(seed: u64) {
        let (mut ours, mut std, mut rng) = (SortedMap::new(), BTreeMap::new(), Rng::with_seed(seed));
        for n in 0..4_000_u64 {
            if n % 25 == 0 {
                assert_same_reads(&ours, &std, &mut rng);
            }
            let (key, is_growing) = (rng.usize(..KEYS), n % 2_000 < 1_400);
            match rng.u32(if is_growing { 0..300 } else { 240..300 }) {
                0..200 => assert_eq!(ours.insert(key, n), std.insert(key, n)),
                200..245 => assert_eq!(
                    ours.entry(key).and_modify(|it| *it += 1).or_insert(n),
                    std.entry(key).and_modify(|it| *it += 1).or_insert(n)
                ),
                245..269 => assert_eq!(ours.remove(&key), std.remove(&key)),
                269..284 => assert_eq!(ours.pop_first(), std.pop_first()),
                284..299 => assert_eq!(ours.pop_last(), std.pop_last()),
                _ => {
                    let matches = |it: &usize, _: &mut u64| it.abs_diff(key) < 70 || it.is_multiple_of(7);
                    assert_eq!(ours.take_if(matches), Vec::from_iter(std.extract_if(.., matches)));
                }
            }
            let key = rng.usize(..KEYS);
            assert_eq!((ours.len(), ours.get(&key)), (std.len(), std.get(&key)));
        }
    }

    #[test]
    fn encodings_match_those_of_the_standard_collections(map: BTreeMap<u16, u8>, set: BTreeSet<u16>) {
        let ours = (SortedMap::from_iter(map.clone()), SortedSet::from_iter(set.clone()));
        let std = (map, set);
        let json = serde_json::to_string(&std).unwrap();
        assert_eq!(serde_json::to_string(&ours).unwrap(), json);
        assert_eq!(ours, serde_json::from_str(&json).unwrap());
        assert_eq!(codec::encode(&ours), codec::encode(&std));
        assert_eq!(format!("{ours:?}"), format!("{std:?}"));
    }

    #[test]
    fn order_by_key_matches_a_stable_sort(mut items: Vec<u8>) {
        let (mut expected, mut cached) = (items.clone(), items.clone());
        cached.order_by_cached_key(|it| it % 8);
        expected.sort_by_key(|it| it % 8);
        items.order_by_key(|it| it % 8);
        assert_eq!(items, expected);
        assert_eq!(cached, expected);
    }
}
