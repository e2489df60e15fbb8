//! The queue of gossip updates: chooses which go into the next datagram, and counts how often each
//! is sent.
//!
//! Deaths and departures go first, then the updates that were sent least often, then the newest. A
//! third of each datagram is reserved for updates about living members, so that a mass failure
//! cannot delay a refutation. The reserved space grows if the next such update is larger.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use indexmap::IndexMap;

use crate::id::NodeId;
use crate::member::Member;
use crate::wire::codec;
use crate::wire::datagram::DatagramWriter;

/// A datagram counts as full after this many records have failed to fit.
const SKIPPED_MAX: usize = 4;

/// Returns how many times an update is sent in a mesh of `members`:
/// `multiplier x log2(members + 1)`.
pub fn send_limit(multiplier: u32, members: usize) -> u32 {
    (f64::from(multiplier) * (members as f64 + 1.0).log2()).ceil() as u32
}

/// The updates waiting to be gossiped. Each member has at most one, because a newer record replaces
/// an older one.
#[derive(Debug, Default)]
pub struct GossipQueue {
    items: IndexMap<NodeId, QueuedUpdate>,
    order: BTreeSet<SendOrder>,
    stamp: u64,
}

#[derive(Debug)]
struct QueuedUpdate {
    member: Member,
    rank: SendOrder,
}

/// The sort key that determines the order in which updates are sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SendOrder {
    class: Class,
    sends: u32,
    stamp: Reverse<u64>,
    id: NodeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Gone,
    Present,
}

impl GossipQueue {
    /// Queues an update, replacing any older update about the same member.
    pub fn push(&mut self, member: Member) {
        self.forget(&member.id);
        self.stamp += 1;
        let class = if member.is_present() { Class::Present } else { Class::Gone };
        let id = member.id.clone();
        let rank = SendOrder { class, sends: 0, stamp: Reverse(self.stamp), id: id.clone() };
        self.order.insert(rank.clone());
        self.items.insert(id, QueuedUpdate { member, rank });
    }

    /// Removes the queued update about `id`.
    pub fn forget(&mut self, id: &NodeId) {
        if let Some(old) = self.items.swap_remove(id) {
            self.order.remove(&old.rank);
        }
    }

    /// Counts the update about `id` as sent once, because a peer is known to have that update
    /// already.
    pub fn count_as_sent(&mut self, id: &NodeId, limit: u32) {
        if let Some(item) = self.items.get(id) {
            let rank = item.rank.clone();
            self.count(rank, limit);
        }
    }

    /// Counts one more send of an update, and drops the update after `limit` sends.
    fn count(&mut self, rank: SendOrder, limit: u32) {
        self.order.remove(&rank);
        let rank = SendOrder { sends: rank.sends + 1, ..rank };
        if rank.sends >= limit {
            self.items.swap_remove(&rank.id);
        } else if let Some(item) = self.items.get_mut(&rank.id) {
            item.rank = rank.clone();
            self.order.insert(rank);
        }
    }

    /// Returns the number of queued updates.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns whether no update is queued.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Fills `writer` with updates, skipping any about `receiver`. Each written update counts as
    /// sent once, and is dropped after `limit` sends.
    pub fn fill(&mut self, writer: &mut DatagramWriter, receiver: Option<&NodeId>, limit: u32) {
        let left = writer.left();
        let living = self.order.iter().find(|rank| rank.class == Class::Present);
        let living = living.map_or(0, |rank| gossip_len(&self.items[&rank.id].member));
        // Reserve enough space for the next update about a living member, which may be a
        // refutation. If that update needs more than two thirds of the space, reserve only the
        // usual third.
        let reserved = if living > 2 * left / 3 { left / 3 } else { living.max(left / 3) };
        let mut sent = Vec::new();
        self.pick(writer, receiver, Class::Gone, reserved, &mut sent);
        self.pick(writer, receiver, Class::Present, 0, &mut sent);
        self.pick(writer, receiver, Class::Gone, 0, &mut sent);
        for rank in sent {
            self.count(rank, limit);
        }
    }

    /// Writes as many updates of one class as fit, leaving `reserved` bytes free.
    fn pick(
        &self,
        writer: &mut DatagramWriter,
        receiver: Option<&NodeId>,
        class: Class,
        reserved: usize,
        sent: &mut Vec<SendOrder>,
    ) {
        let mut skipped = 0;
        for rank in self.order.iter().filter(|r| r.class == class) {
            if Some(&rank.id) == receiver || sent.contains(rank) {
                continue;
            }
            let member = &self.items[&rank.id].member;
            let fits = gossip_len(member) + reserved <= writer.left();
            if fits && writer.update(member) {
                sent.push(rank.clone());
            } else {
                skipped += 1;
                if skipped == SKIPPED_MAX {
                    return;
                }
            }
        }
    }
}

/// Returns the encoded size of a record in a datagram.
fn gossip_len(member: &Member) -> usize {
    codec::encoded_len(&*member.for_datagram())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::bounds::{DATAGRAM_BODY_BYTES_MAX, NAME_BYTES_MAX, PLAIN_MEMBER_BYTES_MAX};
    use crate::id::{Generation, Incarnation};
    use crate::job::handlers::HandlersDigest;
    use crate::member::MemberState;
    use crate::member::load::{Load, LoadReport};
    use crate::member::tags::Tags;
    use crate::wire::datagram::DATAGRAM_DECODE_BYTES_MAX;
    use crate::wire::datagram::{Datagram, DatagramBody, Sender};

    fn member(name: &str, state: MemberState) -> Member {
        Member {
            id: NodeId::new(name).unwrap(),
            generation: Generation(1),
            incarnation: Incarnation(0),
            state,
            gossip: "127.0.0.1:1".parse().unwrap(),
            steal: "127.0.0.1:2".parse().unwrap(),
            handlers: HandlersDigest::default(),
            accusers: Default::default(),
            tags: Default::default(),
        }
    }

    fn datagram(
        queue: &mut GossipQueue,
        receiver: Option<&str>,
        limit: u32,
    ) -> (usize, Vec<String>) {
        let node = NodeId::new("me").unwrap();
        let mut writer = DatagramWriter::new(
            Sender { node, generation: Generation(1) },
            DatagramBody::Ack { seq: 1 },
        );
        let receiver = receiver.map(|r| NodeId::new(r).unwrap());
        queue.fill(&mut writer, receiver.as_ref(), limit);
        let bytes = writer.finish();
        let datagram: Datagram = codec::decode::<_, DATAGRAM_DECODE_BYTES_MAX>(&bytes).unwrap();
        (bytes.len(), datagram.updates.iter().map(|m| m.id.to_string()).collect())
    }

    #[test]
    fn gossip_queue_sends_deaths_first_and_new_updates_before_repeats() {
        let mut queue = GossipQueue::default();
        queue.push(member("alive-1", MemberState::Alive));
        assert_eq!(datagram(&mut queue, None, 9).1, ["alive-1"]);
        queue.push(member("alive-2", MemberState::Alive));
        queue.push(member("suspect", MemberState::Suspect));
        queue.push(member("dead", MemberState::Dead));
        queue.push(member("left", MemberState::Left));
        assert_eq!(
            datagram(&mut queue, None, 9).1,
            ["left", "dead", "suspect", "alive-2", "alive-1"]
        );
    }

    #[test]
    fn member_update_is_gossiped_to_other_members_a_limited_number_of_times() {
        let mut queue = GossipQueue::default();
        queue.push(member("a", MemberState::Alive));
        assert_eq!(datagram(&mut queue, Some("a"), 3).1, [""; 0]);
        assert_eq!(datagram(&mut queue, Some("b"), 3).1, ["a"]);
        assert_eq!(datagram(&mut queue, Some("b"), 3).1, ["a"]);
        assert_eq!(datagram(&mut queue, Some("b"), 3).1, ["a"]);
        assert_eq!(datagram(&mut queue, Some("b"), 3).1, [""; 0]);
        assert!(queue.is_empty());
        assert_eq!([send_limit(4, 1), send_limit(4, 7), send_limit(4, 64)], [4, 12, 25]);
    }

    #[test]
    fn newer_record_replaces_queued_one() {
        let mut queue = GossipQueue::default();
        queue.push(member("a", MemberState::Alive));
        queue.push(member("a", MemberState::Dead));
        assert_eq!(queue.len(), 1);
        assert_eq!(datagram(&mut queue, None, 1).1, ["a"]);
        assert!(queue.is_empty());
    }

    #[test]
    fn mass_failure_leaves_datagram_space_for_refutations() {
        let mut queue = GossipQueue::default();
        let long = |i: usize| format!("{i:0>width$}", width = NAME_BYTES_MAX);
        for i in 0..100 {
            queue.push(member(&long(i), MemberState::Dead));
        }
        queue.push(member("refuter", MemberState::Alive));
        let (bytes, names) = datagram(&mut queue, None, 9);
        assert!(names.contains(&"refuter".to_string()));
        assert!(bytes <= DATAGRAM_BODY_BYTES_MAX);
        assert!(bytes + PLAIN_MEMBER_BYTES_MAX > DATAGRAM_BODY_BYTES_MAX, "and is full");
    }

    /// Generates records of varying size, by varying the lengths of the name and a tag.
    fn any_member() -> impl Strategy<Value = Member> {
        use MemberState::{Alive, Dead, Left, Suspect};
        let state = prop::sample::select(vec![Alive, Suspect, Dead, Left]);
        (state, 1..=NAME_BYTES_MAX, 0..500_usize).prop_map(|(state, name, tag)| Member {
            tags: Tags::new([("k", "v".repeat(tag))]).unwrap(),
            ..member(&"n".repeat(name), state)
        })
    }

    proptest! {
        /// For any queued updates, the datagram stays within its size limit, deaths come first, and
        /// updates about living members get their share of the space. The load report, which is
        /// written earlier, is kept.
        #[test]
        fn every_datagram_has_space_for_updates_about_both_dead_and_living_members(
            members in prop::collection::vec(any_member(), 0..40)
        ) {
            let mut queue = GossipQueue::default();
            members.iter().for_each(|member| queue.push(member.clone()));
            let queued: Vec<Member> = queue.items.values().map(|item| item.member.clone()).collect();
            let node = NodeId::new("me").unwrap();
            let mut writer =
                DatagramWriter::new(Sender { node, generation: Generation(1) }, DatagramBody::Ack { seq: 1 });
            let (node, load) = (NodeId::new("me").unwrap(), Load::default());
            let report = LoadReport { node, generation: Generation(1), load, age_ms: 0 };
            prop_assert!(writer.load(&report));
            let room = writer.left();
            queue.fill(&mut writer, None, 9);
            let bytes = writer.finish();
            prop_assert!(bytes.len() <= DATAGRAM_BODY_BYTES_MAX);
            let told: Datagram = codec::decode::<_, DATAGRAM_DECODE_BYTES_MAX>(&bytes).unwrap();
            let of = |members: &[Member], is_present| {
                members.iter().filter(|m| m.is_present() == is_present).cloned().collect::<Vec<_>>()
            };
            let first_is_gone = told.updates.first().is_some_and(|first| !first.is_present());
            prop_assert_eq!(first_is_gone, !of(&queued, false).is_empty());
            // At most two thirds of the space is reserved for living members, and every generated
            // record fits into that.
            prop_assert!(PLAIN_MEMBER_BYTES_MAX + 506 < 2 * room / 3);
            prop_assert_eq!(of(&queued, true).is_empty(), of(&told.updates, true).is_empty());
            prop_assert_eq!(told.loads.len(), 1);
        }
    }
}
