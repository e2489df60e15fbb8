//! The consistent hash ring, which maps each routing key to a node.
//!
//! Each member has `virtual_nodes` points on the ring, at `xxh3_64("{id}-{i}")` for `i` from 0. A
//! key belongs to the first point at or after `xxh3_64(key)`, wrapping around. The same members
//! therefore give the same owners on every node, and a membership change moves only the keys of the
//! member that joined or left.
//!
//! A [`HashRing`] is immutable. Callers route with a snapshot, and each membership change creates a
//! new ring. Rings with the same members and the same number of points are equal, regardless of
//! join order.
//!
//! The points are stored in sorted flat arrays with an index on the high bits of the hash, so a
//! lookup reads only one or two points. A membership change copies the unchanged points and adjusts
//! the offsets in the index. It does not sort the ring again, so it costs about as much as copying
//! the arrays. The index is rebuilt only when its size doubles or halves.
//!
//! Source: Karger et al., *Consistent hashing and random trees* (STOC 1997).

use std::io::Write as _;

use xxhash_rust::xxh3::xxh3_64;

use crate::bounds::MEMBERS_MAX;
use crate::id::NodeId;
use crate::membership::{Change, MembershipEvent};

/// The maximum number of points per member on the hash ring. More would use memory without
/// improving the balance.
pub const VIRTUAL_NODES_MAX: u32 = 4_096;

/// The default number of points per member on the hash ring.
pub const VIRTUAL_NODES: u32 = 150;

/// An index into the list of members. The list is sorted by id, so ordering colliding points by
/// index also orders them by id.
type MemberIndex = u16;

const _: () = assert!(MEMBERS_MAX <= MemberIndex::MAX as usize);
const _: () = assert!(
    (MemberIndex::MAX as u64) * (VIRTUAL_NODES_MAX as u64) < u32::MAX as u64,
    "points are numbered in 32 bits"
);

/// An immutable consistent hash ring that maps keys to nodes.
///
/// Rings with the same members and number of virtual nodes assign every key to the same owner.
/// Adding or removing a member moves only the keys that this member gains or loses.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::{id::NodeId, membership::hash_ring::HashRing};
/// let [a, b] = ["a", "b"].map(|name| NodeId::new(name).unwrap());
/// let ring = HashRing::from_members([a.clone(), b.clone()], 150);
/// assert!(ring.owner_of("customer-42").is_some());
///
/// // When `a` leaves, `b` owns every key.
/// assert_eq!(ring.without_member(&a).owner_of("customer-42"), Some(&b));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HashRing {
    virtual_nodes: u32,
    members: Vec<NodeId>,
    points: Points,
}

/// The ring's points, sorted by hash and then by member.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Points {
    hashes: Vec<u64>,
    owners: Vec<MemberIndex>,
    /// The lookup index: entry `i` is the number of points whose hashes have high bits less than
    /// `i`. A lookup scans forward from that position. The scan is short, because the index has at
    /// least as many entries as there are points.
    first: Vec<u32>,
    /// The right shift that turns a hash into an index into `first`.
    shift: u32,
}

impl HashRing {
    /// Creates an empty ring on which each member will have `virtual_nodes` points.
    ///
    /// The value is clamped to between 1 and 4,096 ([`VIRTUAL_NODES_MAX`]). More points spread keys
    /// more evenly but use more memory.
    pub fn new(virtual_nodes: u32) -> Self {
        Self::from_members([], virtual_nodes)
    }

    /// Creates a ring of the given members, ignoring duplicates. `virtual_nodes` is clamped as in
    /// [`new`](Self::new).
    ///
    /// # Panics
    ///
    /// Panics if there are more than 65,536 members. A node's member table never holds that many.
    #[doc(hidden)]
    pub fn from_members(ids: impl IntoIterator<Item = NodeId>, virtual_nodes: u32) -> Self {
        let virtual_nodes = virtual_nodes.clamp(1, VIRTUAL_NODES_MAX);
        let mut members: Vec<NodeId> = ids.into_iter().collect();
        members.sort_unstable();
        members.dedup();
        let mut all = Vec::with_capacity(members.len() * virtual_nodes as usize);
        for (i, id) in members.iter().enumerate() {
            let owner = member_index(i);
            all.extend(hashes_of(id, virtual_nodes).into_iter().map(|hash| (hash, owner)));
        }
        all.sort_unstable();
        let (hashes, owners) = all.into_iter().unzip();
        Self { virtual_nodes, members, points: Points::new(hashes, owners) }
    }

    /// Returns a copy of the ring with `id` added.
    ///
    /// # Panics
    ///
    /// Panics if the ring would have more than 65,536 members.
    #[must_use]
    #[doc(hidden)]
    pub fn with_member(&self, id: &NodeId) -> Self {
        let Err(at) = self.members.binary_search(id) else { return self.clone() };
        let mut members = Vec::with_capacity(self.members.len() + 1);
        members.extend_from_slice(&self.members[..at]);
        members.push(id.clone());
        members.extend_from_slice(&self.members[at..]);
        member_index(members.len() - 1);

        let own = hashes_of(id, self.virtual_nodes);
        let points = self.points.with(&own, member_index(at));
        Self { virtual_nodes: self.virtual_nodes, members, points }
    }

    /// Returns a copy of the ring with `id` removed.
    #[must_use]
    #[doc(hidden)]
    pub fn without_member(&self, id: &NodeId) -> Self {
        let Ok(at) = self.members.binary_search(id) else { return self.clone() };
        let mut members = Vec::with_capacity(self.members.len() - 1);
        members.extend_from_slice(&self.members[..at]);
        members.extend_from_slice(&self.members[at + 1..]);

        let own = hashes_of(id, self.virtual_nodes);
        let points = self.points.without(&own, member_index(at));
        Self { virtual_nodes: self.virtual_nodes, members, points }
    }

    /// Returns the ring that results from `event`, or `None` if the set of members is unchanged.
    ///
    /// Keys move only when a member joins, dies or leaves. A suspected member keeps its keys, and
    /// addresses and generations do not affect the ring.
    ///
    /// # Panics
    ///
    /// Panics if the ring would have more than 65,536 members.
    pub fn apply(&self, event: &MembershipEvent) -> Option<Self> {
        let id = &event.member.id;
        match event.change {
            Change::Joined => (!self.contains(id)).then(|| self.with_member(id)),
            Change::Died | Change::Left => self.contains(id).then(|| self.without_member(id)),
            Change::Updated
            | Change::Suspected
            | Change::Recovered
            | Change::Isolated
            | Change::Reconnected => None,
        }
    }

    /// Returns the node that owns `key`, or `None` if the ring is empty.
    #[inline]
    pub fn owner_of(&self, key: &str) -> Option<&NodeId> {
        self.owner_of_hash(Self::hash_of(key))
    }

    /// Returns the node that would own `key` if the ring held only the members for which the
    /// predicate `may` returns `true`. Returns `None` if there are no such members.
    ///
    /// `may` is called at most once per member, in ring order, until it first returns `true`.
    pub(crate) fn owner_among(&self, key: &str, may: impl Fn(&NodeId) -> bool) -> Option<&NodeId> {
        let start = self.points.at_or_after(xxh3_64(key.as_bytes()));
        let (before, after) = self.points.owners.split_at(start);
        // The first owner usually qualifies, so `refused` is allocated lazily.
        let (mut refused, mut left) = (Vec::new(), self.members.len());
        for owner in after.iter().chain(before).map(|owner| usize::from(*owner)) {
            if refused.get(owner).copied().unwrap_or_default() {
                continue;
            }
            if may(&self.members[owner]) {
                return Some(&self.members[owner]);
            }
            refused.resize(self.members.len(), false);
            refused[owner] = true;
            left -= 1;
            if left == 0 {
                break;
            }
        }
        None
    }

    /// Returns the owner of the key with this [hash](Self::hash_of), or `None` if the ring is
    /// empty.
    #[inline]
    #[doc(hidden)]
    pub fn owner_of_hash(&self, hash: u64) -> Option<&NodeId> {
        let owners = &self.points.owners;
        let owner = owners.get(self.points.at_or_after(hash)).or(owners.first())?;
        Some(&self.members[usize::from(*owner)])
    }

    /// Returns up to `n` distinct members in failover order for `key`. The first is the key's
    /// owner, the second is the member that would own the key if the first were removed, and so on.
    pub fn successors(&self, key: &str, n: usize) -> Vec<&NodeId> {
        let n = n.min(self.members.len());
        let mut seen = vec![false; self.members.len()];
        let mut found = Vec::with_capacity(n);
        let start = self.points.at_or_after(xxh3_64(key.as_bytes()));
        let (before, after) = self.points.owners.split_at(start);
        for &owner in after.iter().chain(before) {
            if found.len() == n {
                break;
            }
            let owner = usize::from(owner);
            if !std::mem::replace(&mut seen[owner], true) {
                found.push(&self.members[owner]);
            }
        }
        found
    }

    /// Returns the fraction of the key space (0 to 1) that each member owns, in the order of
    /// [`members`](Self::members).
    pub fn shares(&self) -> Vec<f64> {
        let mut shares = vec![0.0; self.members.len()];
        let position = |hash: &u64| *hash as f64 / u64::MAX as f64;
        let mut before = self.points.hashes.last().map_or(0.0, position) - 1.0;
        for (hash, owner) in self.points.hashes.iter().zip(&self.points.owners) {
            shares[usize::from(*owner)] += position(hash) - before;
            before = position(hash);
        }
        shares
    }

    /// Returns the position of `key` on the ring, which is its 64-bit XXH3 hash.
    #[inline]
    #[doc(hidden)]
    pub fn hash_of(key: &str) -> u64 {
        xxh3_64(key.as_bytes())
    }

    /// Returns the members, sorted by id.
    pub fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// Returns `true` if `id` is a member of the ring.
    pub fn contains(&self, id: &NodeId) -> bool {
        self.members.binary_search(id).is_ok()
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns `true` if the ring has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the number of points that each member has on the ring.
    pub fn virtual_nodes(&self) -> u32 {
        self.virtual_nodes
    }
}

impl Points {
    fn new(hashes: Vec<u64>, owners: Vec<MemberIndex>) -> Self {
        let shift = index_shift(hashes.len());
        let first = index(&hashes, shift);
        Self { hashes, owners, first, shift }
    }

    /// Returns the position of the first point at or after `hash`, or the number of points if there
    /// is none.
    #[inline]
    fn at_or_after(&self, hash: u64) -> usize {
        let mut at = self.first[(hash >> self.shift) as usize] as usize;
        while self.hashes.get(at).is_some_and(|&point| point < hash) {
            at += 1;
        }
        at
    }

    /// Returns the position at which the point (`hash`, `owner`) is or would be inserted.
    fn position_of(&self, hash: u64, owner: MemberIndex) -> usize {
        let mut at = self.at_or_after(hash);
        while self.hashes.get(at) == Some(&hash) && self.owners[at] < owner {
            at += 1;
        }
        at
    }

    /// Returns a copy that adds the points `own` of a new member with the index `owner`.
    fn with(&self, own: &[u64], owner: MemberIndex) -> Self {
        let total = self.hashes.len() + own.len();
        let mut hashes = Vec::with_capacity(total);
        let mut owners = Vec::with_capacity(total);
        let renumber = |&o: &MemberIndex| o + MemberIndex::from(o >= owner);
        let mut copied = 0;
        for &hash in own {
            let end = self.position_of(hash, owner);
            hashes.extend_from_slice(&self.hashes[copied..end]);
            hashes.push(hash);
            owners.extend(self.owners[copied..end].iter().map(renumber));
            owners.push(owner);
            copied = end;
        }
        hashes.extend_from_slice(&self.hashes[copied..]);
        owners.extend(self.owners[copied..].iter().map(renumber));
        self.indexed(hashes, owners, own, |before, own_before| before + own_before)
    }

    /// Returns a copy without the points `own` of the member with the index `owner`.
    fn without(&self, own: &[u64], owner: MemberIndex) -> Self {
        let total = self.hashes.len() - own.len();
        let mut hashes = Vec::with_capacity(total);
        let mut owners = Vec::with_capacity(total);
        let renumber = |&o: &MemberIndex| o - MemberIndex::from(o > owner);
        let mut copied = 0;
        for &hash in own {
            // If the member's own points collide, remove each of them once.
            let end = self.position_of(hash, owner).max(copied);
            hashes.extend_from_slice(&self.hashes[copied..end]);
            owners.extend(self.owners[copied..end].iter().map(renumber));
            copied = end + 1;
        }
        hashes.extend_from_slice(&self.hashes[copied..]);
        owners.extend(self.owners[copied..].iter().map(renumber));
        self.indexed(hashes, owners, own, |before, own_before| before - own_before)
    }

    /// Builds the points and the lookup index for `hashes`. The caller has derived `hashes` from
    /// the current points by adding or removing the points in `own`.
    ///
    /// Each index entry is adjusted by `correct`, which receives the old entry and the number of
    /// `own` points before it. If the index must change size, it is rebuilt instead.
    fn indexed(
        &self,
        hashes: Vec<u64>,
        owners: Vec<MemberIndex>,
        own: &[u64],
        correct: impl Fn(u32, u32) -> u32,
    ) -> Self {
        if index_shift(hashes.len()) != self.shift {
            return Self::new(hashes, owners);
        }
        let mut first = Vec::with_capacity(self.first.len());
        let ends = own.iter().map(|hash| (hash >> self.shift) as usize + 1);
        for (own_before, end) in (0..).zip(ends.chain([self.first.len()])) {
            let run = &self.first[first.len()..end];
            first.extend(run.iter().map(|&before| correct(before, own_before)));
        }
        Self { hashes, owners, first, shift: self.shift }
    }
}

/// Returns the right shift that extracts a hash's index bits, for a ring with this many points.
fn index_shift(points: usize) -> u32 {
    u64::BITS - points.next_power_of_two().ilog2().max(1)
}

/// Builds the lookup index of the sorted `hashes`: entry `i` is the number of hashes whose high
/// bits are less than `i`.
fn index(hashes: &[u64], shift: u32) -> Vec<u32> {
    let values = 1 << (u64::BITS - shift);
    let mut first = Vec::with_capacity(values);
    let mut points = 0;
    for hash in hashes {
        let end = (hash >> shift) as usize + 1;
        if first.len() < end {
            first.resize(end, points);
        }
        points += 1;
    }
    first.resize(values, points);
    first
}

/// Returns the sorted hashes of a member's points.
fn hashes_of(id: &NodeId, virtual_nodes: u32) -> Vec<u64> {
    let mut name = Vec::with_capacity(id.as_str().len() + 11);
    let mut hashes: Vec<u64> = (0..virtual_nodes)
        .map(|i| {
            name.clear();
            write!(name, "{id}-{i}").expect("a vector takes every byte");
            xxh3_64(&name)
        })
        .collect();
    hashes.sort_unstable();
    hashes
}

fn member_index(i: usize) -> MemberIndex {
    MemberIndex::try_from(i).expect("a member table holds fewer than 65,536")
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::net::SocketAddr;

    use proptest::prelude::*;

    use super::*;
    use crate::id::{Generation, Incarnation};
    use crate::job::handlers::HandlersDigest;
    use crate::member::{Member, MemberState};

    fn id(text: &str) -> NodeId {
        NodeId::new(text).unwrap()
    }

    fn workers(n: usize) -> Vec<NodeId> {
        (0..n).map(|i| id(&format!("worker-{i}"))).collect()
    }

    fn keys(n: usize) -> Vec<String> {
        (0..n).map(|i| format!("key-{i}")).collect()
    }

    fn shares(ring: &HashRing, keys: &[String]) -> BTreeMap<NodeId, usize> {
        let mut shares = BTreeMap::new();
        for key in keys {
            *shares.entry(ring.owner_of(key).unwrap().clone()).or_default() += 1;
        }
        shares
    }

    /// Looks up an owner with a reference implementation, which walks a sorted set of points
    /// clockwise.
    fn reference_owner(ids: &[NodeId], virtual_nodes: u32, hash: u64) -> Option<NodeId> {
        let points: BTreeSet<(u64, &NodeId)> = ids
            .iter()
            .flat_map(|id| {
                (0..virtual_nodes).map(move |i| (xxh3_64(format!("{id}-{i}").as_bytes()), id))
            })
            .collect();
        let clockwise = points.iter().find(|(point, _)| *point >= hash);
        clockwise.or(points.first()).map(|(_, id)| (*id).clone())
    }

    fn node_ids(sizes: std::ops::Range<usize>) -> impl Strategy<Value = Vec<NodeId>> {
        prop::collection::btree_set("[a-z]{1,8}(-[a-z]{1,6})?(-[0-9]{1,3})?", sizes)
            .prop_map(|ids| ids.iter().map(|text| id(text)).collect())
    }

    #[test]
    fn reported_share_of_each_member_matches_the_fraction_of_keys_it_owns() {
        let ring = HashRing::from_members(["a", "b", "c"].map(|id| NodeId::new(id).unwrap()), 2);
        for (member, share) in ring.members().iter().zip(ring.shares()) {
            let owned =
                (0..10_000).filter(|n| ring.owner_of_hash(u64::MAX / 10_000 * n) == Some(member));
            assert!((owned.count() as f64 / 10_000.0 - share).abs() < 0.001, "{member}: {share}");
        }
    }

    #[test]
    fn three_members_each_own_between_700_and_1300_of_3000_keys() {
        let ring = HashRing::from_members(workers(3), VIRTUAL_NODES);
        let shares: Vec<usize> = shares(&ring, &keys(3_000)).into_values().collect();
        assert_eq!(shares.len(), 3);
        assert!(shares.iter().all(|share| (700..=1_300).contains(share)), "{shares:?}");
    }

    #[test]
    fn routing_key_has_the_same_owner_on_every_node_and_in_every_version() {
        let ring = HashRing::from_members(workers(3), VIRTUAL_NODES);
        let owners: Vec<&str> =
            ["a", "b", "c", "user:42", ""].map(|key| ring.owner_of(key).unwrap().as_str()).into();
        assert_eq!(owners, ["worker-2", "worker-0", "worker-2", "worker-1", "worker-1"]);
        assert_eq!(
            ring.successors("a", 9).into_iter().map(NodeId::as_str).collect::<Vec<_>>(),
            ["worker-2", "worker-1", "worker-0"]
        );
    }

    #[test]
    fn a_hash_ring_without_members_has_no_owner() {
        let ring = HashRing::new(VIRTUAL_NODES);
        assert_eq!((ring.owner_of("a"), ring.len(), ring.is_empty()), (None, 0, true));
        assert!(ring.successors("a", 3).is_empty());
        assert_eq!(ring, HashRing::from_members([], VIRTUAL_NODES));
        let one = ring.with_member(&id("a"));
        assert_eq!(one.owner_of_hash(u64::MAX), Some(&id("a")));
        assert_eq!(one.owner_of_hash(0), Some(&id("a")));
        assert_eq!(one.without_member(&id("a")), ring);
        assert_eq!(one.without_member(&id("b")), one);
        assert_eq!(one.with_member(&id("a")), one);
    }

    fn member(text: &str) -> Member {
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        Member {
            id: id(text),
            generation: Generation(1),
            incarnation: Incarnation::default(),
            state: MemberState::Alive,
            gossip: addr,
            steal: addr,
            handlers: HandlersDigest::default(),
            accusers: Default::default(),
            tags: Default::default(),
        }
    }

    fn event(change: Change, of: &str) -> MembershipEvent {
        MembershipEvent { epoch: 1, change, member: member(of) }
    }

    #[test]
    fn join_death_and_departure_change_the_ring() {
        let ring = |ids: &[&str]| HashRing::from_members(ids.iter().map(|text| id(text)), 7);
        let ab = ring(&["a", "b"]);
        assert_eq!(ab.apply(&event(Change::Joined, "c")), Some(ring(&["a", "b", "c"])));
        assert_eq!(ab.apply(&event(Change::Died, "b")), Some(ring(&["a"])));
        assert_eq!(ab.apply(&event(Change::Left, "a")), Some(ring(&["b"])));
        assert_eq!(ring(&[]).apply(&event(Change::Joined, "a")), Some(ring(&["a"])));
        assert_eq!(ring(&["a"]).apply(&event(Change::Died, "a")), Some(ring(&[])));
    }

    #[test]
    fn events_that_keep_the_member_set_do_not_change_the_ring() {
        let ab = HashRing::from_members([id("a"), id("b")], 7);
        for (change, of) in [
            (Change::Joined, "a"),
            (Change::Updated, "a"),
            (Change::Suspected, "a"),
            (Change::Recovered, "a"),
            (Change::Died, "c"),
            (Change::Left, "c"),
        ] {
            assert_eq!(ab.apply(&event(change, of)), None, "{change:?} {of}");
        }
    }

    #[test]
    fn number_of_virtual_nodes_is_clamped_to_the_allowed_range() {
        assert_eq!(HashRing::new(0).virtual_nodes(), 1);
        assert_eq!(HashRing::new(u32::MAX).virtual_nodes(), VIRTUAL_NODES_MAX);
    }

    /// The points are built by hand, because real 64-bit hashes would not collide in a test.
    #[test]
    fn member_with_the_smaller_id_wins_when_ring_points_collide() {
        let points = |points: &[(u64, MemberIndex)]| {
            let (hashes, owners) = points.iter().copied().unzip();
            Points::new(hashes, owners)
        };
        let (a, b) = (0, 1);
        let only_a = [5, 5, 9];
        let only_b = [5, 7];
        let both = points(&[(5, a), (5, a), (5, b), (7, b), (9, a)]);
        let alone = |own: &[u64]| points(&own.iter().map(|&hash| (hash, 0)).collect::<Vec<_>>());
        assert_eq!(alone(&only_a).with(&only_b, b), both, "b joins after a");
        assert_eq!(alone(&only_b).with(&only_a, a), both, "a joins after b");
        assert_eq!(both.without(&only_b, b), alone(&only_a));
        assert_eq!(both.without(&only_a, a), alone(&only_b));
        assert_eq!([5, 6, 10].map(|hash| both.at_or_after(hash)), [0, 3, 5]);
    }

    #[test]
    fn lookup_distinguishes_ring_points_whose_hashes_have_the_same_high_bits() {
        let hashes: Vec<u64> = (0..1_000).map(|i| i << 32).collect();
        let points = Points::new(hashes.clone(), vec![0; 1_000]);
        assert_eq!(points.first[..2], [0, 1_000]);
        for (at, hash) in hashes.into_iter().enumerate() {
            assert_eq!(points.at_or_after(hash), at);
            assert_eq!(points.at_or_after(hash + 1), at + 1);
        }
    }

    #[test]
    fn incrementally_updated_index_equals_rebuilt_index() {
        let ids = workers(20);
        let rings: Vec<HashRing> =
            (0..=ids.len()).map(|n| HashRing::from_members(ids[..n].to_vec(), 50)).collect();
        for (n, id) in ids.iter().enumerate() {
            assert_eq!(rings[n].with_member(id), rings[n + 1]);
            assert_eq!(rings[n + 1].without_member(id), rings[n]);
        }
        let kept = rings.windows(2).filter(|pair| pair[0].points.shift == pair[1].points.shift);
        assert_eq!(kept.count(), 15, "the others change the size of the index");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn lookups_match_reference_implementation(
            ids in node_ids(0..8),
            virtual_nodes in 1_u32..20,
            hashes in prop::collection::vec(any::<u64>(), 50),
        ) {
            let ring = HashRing::from_members(ids.clone(), virtual_nodes);
            let edges = ring.points.hashes.iter().flat_map(|&p| [p.wrapping_sub(1), p, p.wrapping_add(1)]);
            for hash in hashes.into_iter().chain(edges).chain([0, u64::MAX]) {
                let expected = reference_owner(&ids, virtual_nodes, hash);
                prop_assert_eq!(ring.owner_of_hash(hash), expected.as_ref());
            }
        }

        /// With 150 points, a share's standard deviation is about 1/sqrt(150) = 8 % of the mean.
        /// The tolerance of 50 % is six standard deviations.
        #[test]
        fn every_set_of_nodes_shares_the_keys_evenly(ids in node_ids(2..12)) {
            let keys = keys(2_000);
            let ring = HashRing::from_members(ids.clone(), VIRTUAL_NODES);
            let shares = shares(&ring, &keys);
            let mean = keys.len() / ids.len();
            for id in &ids {
                let share = shares.get(id).copied().unwrap_or(0);
                prop_assert!(
                    (mean / 2..=mean + mean / 2).contains(&share),
                    "{id} has {share}, the mean is {mean}"
                );
            }
        }

        #[test]
        fn removal_moves_only_keys_of_removed_member(ids in node_ids(2..12), at: prop::sample::Index) {
            let gone = at.get(&ids).clone();
            let before = HashRing::from_members(ids.clone(), VIRTUAL_NODES);
            let after = before.without_member(&gone);
            let keys = keys(1_000);
            let mut moved = 0;
            for key in &keys {
                let owner = before.owner_of(key).unwrap();
                if *owner == gone {
                    moved += 1;
                    prop_assert_eq!(
                        after.owner_of(key).unwrap(), before.successors(key, 2)[1],
                        "a key goes to the next on the hash ring"
                    );
                } else {
                    prop_assert_eq!(after.owner_of(key).unwrap(), owner);
                }
            }
            if ids.len() == 3 {
                prop_assert!(moved < 600, "{moved} of 1,000 keys moved");
            }
        }

        #[test]
        fn a_join_moves_keys_only_to_the_newcomer(ids in node_ids(2..12), at: prop::sample::Index) {
            let new = at.get(&ids).clone();
            let after = HashRing::from_members(ids, VIRTUAL_NODES);
            let before = after.without_member(&new);
            let joined = before.with_member(&new);
            for key in keys(1_000) {
                let (old, now) = (before.owner_of(&key).unwrap(), joined.owner_of(&key).unwrap());
                prop_assert!(old == now || *now == new);
            }
            prop_assert_eq!(joined, after);
        }

        #[test]
        fn rings_with_the_same_members_are_equal_regardless_of_join_order(
            (ids, order) in node_ids(1..10).prop_flat_map(|ids| (Just(ids.clone()), Just(ids).prop_shuffle())),
            churn in prop::collection::vec((any::<prop::sample::Index>(), any::<bool>()), 0..20),
            virtual_nodes in 1_u32..40,
        ) {
            let mut ring = HashRing::new(virtual_nodes);
            let mut present = BTreeSet::new();
            for (at, joins) in churn {
                let id = at.get(&ids);
                ring = if joins { ring.with_member(id) } else { ring.without_member(id) };
                if joins { present.insert(id.clone()); } else { present.remove(id); }
                prop_assert_eq!(&ring, &HashRing::from_members(present.clone(), virtual_nodes));
            }
            for id in &order {
                ring = ring.with_member(id);
            }
            prop_assert_eq!(&ring, &HashRing::from_members(ids.clone(), virtual_nodes));
            prop_assert_eq!(&ring, &HashRing::from_members(order.iter().chain(&ids).cloned(), virtual_nodes));
            prop_assert_eq!(ring.members(), ids);
        }
    }
}
