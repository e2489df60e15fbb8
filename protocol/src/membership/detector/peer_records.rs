//! The failure detector's copy of the other members, kept up to date from the member table.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::{Bound, Index};
use std::sync::Arc;

use crate::id::NodeId;
use crate::member::{Member, MemberState};
use crate::membership::records::Records;

/// The records of all other members, by id.
#[derive(Debug, Default)]
pub(super) struct PeerRecords {
    pub(super) records: Records,
    by_id: BTreeMap<NodeId, Arc<Member>>,
    present: usize,
}

impl PeerRecords {
    pub(super) fn get(&self, id: &NodeId) -> Option<&Member> {
        self.by_id.get(id).map(|member| &**member)
    }

    /// Returns whether `id` is an alive or suspected member.
    pub(super) fn is_present(&self, id: &NodeId) -> bool {
        self.get(id).is_some_and(Member::is_present)
    }

    /// Returns the number of alive or suspected members.
    pub(super) fn present(&self) -> usize {
        self.present
    }

    pub(super) fn insert(&mut self, member: Member) {
        self.remove(&member.id);
        self.present += usize::from(member.is_present());
        self.by_id.insert(member.id.clone(), self.records.intern(member));
    }

    /// Removes a member, and returns whether it was alive or suspected.
    pub(super) fn remove(&mut self, id: &NodeId) -> bool {
        let was_present = self.by_id.remove(id).is_some_and(|member| member.is_present());
        self.present -= usize::from(was_present);
        was_present
    }

    /// Returns the suspected members.
    pub(super) fn suspects(&self) -> impl Iterator<Item = &Member> {
        let members = self.by_id.values().map(|member| &**member);
        members.filter(|member| member.state == MemberState::Suspect)
    }

    /// Iterates over all ids, beginning after `start` and wrapping around.
    pub(super) fn round_from(&self, start: Option<&NodeId>) -> impl Iterator<Item = &NodeId> {
        let after = start.map_or(Bound::Unbounded, Bound::Excluded);
        let late = self.by_id.range::<NodeId, _>((after, Bound::Unbounded));
        let early = start.map(|start| self.by_id.range::<NodeId, _>(..=start));
        late.chain(early.into_iter().flatten()).map(|(id, _)| id)
    }

    /// Chooses up to `count` random alive members, excluding `but`.
    pub(super) fn choose(
        &self,
        rng: &mut fastrand::Rng,
        count: usize,
        but: Option<&NodeId>,
    ) -> Vec<(NodeId, SocketAddr)> {
        let alive = self.by_id.values().filter(|member| member.state == MemberState::Alive);
        let others = alive.filter(|member| Some(&member.id) != but);
        let chosen = rng.choose_multiple(others, count);
        chosen.into_iter().map(|member| (member.id.clone(), member.gossip)).collect()
    }
}

impl Index<&NodeId> for PeerRecords {
    type Output = Member;

    fn index(&self, id: &NodeId) -> &Member {
        &self.by_id[id]
    }
}
