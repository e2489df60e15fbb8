//! The member table, which holds the highest-precedence record of each node and turns changes into
//! membership events.
//!
//! Invariants:
//!
//! - A record is replaced only by one of greater precedence.
//! - Each event's epoch is one greater than the previous event's.
//! - Applying all events in order gives the snapshot.
//! - The table holds at most [`MEMBERS_MAX`] records. When it is full, only tombstones are evicted,
//!   oldest first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use crate::bounds::MEMBERS_MAX;
use crate::id::NodeId;
use crate::member::{Member, MemberState};
use crate::membership::records::Records;
use crate::membership::{Change, MembershipEvent, MembershipSnapshot};
use crate::time::Instant;
use crate::wire::codec;

#[derive(Debug, Default)]
pub(crate) struct RecordTable {
    pub(crate) records: Records,
    rows: BTreeMap<NodeId, MemberRow>,
    /// Dead and departed members, ordered by when they died or left.
    tombstones: BTreeSet<(Instant, NodeId)>,
    epoch: u64,
    /// The sum of the hashes of all alive or suspected members' records.
    digest: u64,
    is_isolated: bool,
}

#[derive(Debug)]
struct MemberRow {
    member: Arc<Member>,
    since: Instant,
}

/// The result of storing a record.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Put {
    /// The event for subscribers, if the change is visible to them.
    pub(crate) event: Option<MembershipEvent>,
    /// The tombstone that was evicted to make room.
    pub(crate) evicted: Option<NodeId>,
}

/// The error returned when the table is full and has no tombstone to evict.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl RecordTable {
    pub(crate) fn get(&self, id: &NodeId) -> Option<&Member> {
        self.rows.get(id).map(|row| &*row.member)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.rows.values().map(|row| &*row.member)
    }

    /// Returns the number of records, including tombstones.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn present(&self) -> impl Iterator<Item = &Member> {
        self.iter().filter(|member| member.is_present())
    }

    pub(crate) fn snapshot(&self) -> MembershipSnapshot {
        let members = self.present().cloned().collect();
        MembershipSnapshot { epoch: self.epoch, members, is_isolated: self.is_isolated }
    }

    /// Records a change in the isolation of this node, `me`, and returns the event for subscribers.
    pub(crate) fn set_isolated(&mut self, is_isolated: bool, me: &Member) -> MembershipEvent {
        self.is_isolated = is_isolated;
        self.epoch += 1;
        let change = if is_isolated { Change::Isolated } else { Change::Reconnected };
        MembershipEvent { epoch: self.epoch, change, member: me.clone() }
    }

    /// Returns the sequence number of the latest event.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns a hash that is equal for tables with the same living members and incarnations.
    /// Whether a member is alive or suspected does not affect it.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns this table's records that supersede those in `theirs`, and the alive or suspected
    /// members that `theirs` lacks. `theirs` must be sorted by id.
    pub(crate) fn newer_than(&self, theirs: &[Member]) -> Vec<Member> {
        let mut theirs = theirs.iter().peekable();
        let is_newer = |mine: &&Member| {
            while theirs.next_if(|other| other.id < mine.id).is_some() {}
            match theirs.peek().filter(|other| other.id == mine.id) {
                Some(other) => other.precedence() < mine.precedence(),
                None => mine.is_present(),
            }
        };
        self.iter().filter(is_newer).cloned().collect()
    }

    /// Inserts or replaces a record. The caller must have checked its precedence.
    pub(crate) fn put(&mut self, now: Instant, member: Member) -> Result<Put, Full> {
        let old = self.rows.get(&member.id);
        let evicted = if old.is_none() && self.rows.len() >= MEMBERS_MAX {
            Some(self.evict_oldest().ok_or(Full)?)
        } else {
            None
        };
        let old = self.rows.get(&member.id).map(|row| (row.member.clone(), row.since));
        let was_tombstone = old.as_ref().filter(|(m, _)| !m.is_present()).map(|(_, since)| *since);
        let since = match was_tombstone {
            Some(since) if !member.is_present() => since,
            _ => now,
        };
        if let Some(since) = was_tombstone {
            self.tombstones.remove(&(since, member.id.clone()));
        }
        if !member.is_present() {
            self.tombstones.insert((since, member.id.clone()));
        }
        let before = old.as_ref().map_or(0, |(known, _)| hash(known));
        self.digest = self.digest.wrapping_sub(before).wrapping_add(hash(&member));
        let event = self.event(old.as_ref().map(|(known, _)| &**known), &member);
        self.rows
            .insert(member.id.clone(), MemberRow { member: self.records.intern(member), since });
        Ok(Put { event, evicted })
    }

    /// Classifies a change and assigns its epoch. Returns `None` if the change is not visible to
    /// subscribers.
    fn event(&mut self, old: Option<&Member>, new: &Member) -> Option<MembershipEvent> {
        use MemberState::{Alive, Dead, Left, Suspect};
        let location = |member: &Member| (member.generation_at(), member.steal);
        let old = old.filter(|old| old.is_present());
        let change = match (old, new.state) {
            (None, Alive | Suspect) => Change::Joined,
            (None, Dead | Left) => return None,
            (Some(_), Dead) => Change::Died,
            (Some(_), Left) => Change::Left,
            (Some(old), _) if location(old) != location(new) => Change::Updated,
            (Some(old), Suspect) if old.state == Alive => Change::Suspected,
            (Some(old), Alive) if old.state == Suspect => Change::Recovered,
            (Some(old), _) if old.tags != new.tags => Change::Updated,
            (Some(_), Alive | Suspect) => return None,
        };
        self.epoch += 1;
        Some(MembershipEvent { epoch: self.epoch, change, member: new.clone() })
    }

    fn evict_oldest(&mut self) -> Option<NodeId> {
        let (_, id) = self.tombstones.pop_first()?;
        self.rows.remove(&id);
        Some(id)
    }

    /// Drops a tombstone that is older than `retention`.
    pub(crate) fn pop_expired(&mut self, now: Instant, retention: Duration) -> Option<NodeId> {
        let oldest = self.tombstones.first().map(|(since, _)| *since)?;
        if now.saturating_since(oldest) < retention { None } else { self.evict_oldest() }
    }

    /// Returns when the oldest tombstone expires.
    pub(crate) fn next_expiry(&self, retention: Duration) -> Option<Instant> {
        self.tombstones.first().map(|(since, _)| *since + retention)
    }
}

/// Hashes a present member's record, or returns 0 for a tombstone. Tags are omitted, because
/// changing them also changes the incarnation.
fn hash(member: &Member) -> u64 {
    let Member { id, generation, incarnation, gossip, steal, handlers, .. } = member;
    let is = (id, generation, incarnation, gossip, steal, handlers);
    if member.is_present() { xxh3_64(&codec::encode(&is)) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Generation, Incarnation};
    use crate::job::handlers::HandlersDigest;

    fn member(name: &str, generation: u64, incarnation: u64, state: MemberState) -> Member {
        Member {
            id: NodeId::new(name).unwrap(),
            generation: Generation(generation),
            incarnation: Incarnation(incarnation),
            state,
            gossip: "127.0.0.1:1".parse().unwrap(),
            steal: "127.0.0.1:2".parse().unwrap(),
            handlers: HandlersDigest::default(),
            accusers: Default::default(),
            tags: Default::default(),
        }
    }

    #[test]
    fn each_visible_change_produces_the_matching_event_with_the_next_epoch() {
        use MemberState::{Alive, Dead, Left, Suspect};
        let mut table = RecordTable::default();
        let steps = [
            (member("a", 1, 0, Alive), "joined"),
            (member("a", 1, 0, Suspect), "suspected"),
            (member("a", 1, 1, Alive), "recovered"),
            (member("a", 1, 2, Alive), ""),
            (member("a", 2, 0, Suspect), "updated"),
            (member("a", 2, 0, Dead), "died"),
            (member("a", 2, 0, Left), ""),
            (member("a", 3, 0, Alive), "joined"),
            (member("a", 3, 0, Left), "left"),
            (member("b", 1, 0, Dead), ""),
            (member("b", 1, 1, Suspect), "joined"),
        ];
        let mut epochs = Vec::new();
        for (record, name) in steps {
            let event = table.put(Instant::ZERO, record.clone()).unwrap().event;
            let seen = event.as_ref().map_or("", |event| event.change.name());
            assert_eq!(seen, name, "{record:?}");
            assert!(event.as_ref().is_none_or(|e| e.member == record));
            epochs.extend(event.map(|e| e.epoch));
        }
        assert_eq!(epochs, (1..=8).collect::<Vec<_>>());
        let members = [member("b", 1, 1, Suspect)].into();
        let is_isolated = false;
        assert_eq!(table.snapshot(), MembershipSnapshot { epoch: 8, members, is_isolated });
    }

    #[test]
    fn full_table_evicts_its_oldest_tombstone_but_never_a_living_member() {
        let mut table = RecordTable::default();
        for i in 0..MEMBERS_MAX as u64 {
            let state = if i % 2 == 0 { MemberState::Dead } else { MemberState::Alive };
            let now = Instant::from_micros(MEMBERS_MAX as u64 - i);
            table.put(now, member(&format!("n{i}"), 1, 0, state)).unwrap();
        }
        let now = Instant::from_micros(1_000_000);
        let put = table.put(now, member("new", 1, 0, MemberState::Alive)).unwrap();
        let oldest = NodeId::new(format!("n{}", MEMBERS_MAX - 2)).unwrap();
        assert_eq!(put.evicted, Some(oldest));
        while table.pop_expired(now, Duration::ZERO).is_some() {}
        for i in 0..MEMBERS_MAX / 2 - 1 {
            table.put(now, member(&format!("m{i}"), 1, 0, MemberState::Alive)).unwrap();
        }
        assert_eq!(table.put(now, member("late", 1, 0, MemberState::Alive)), Err(Full));
    }

    #[test]
    fn tombstone_keeps_its_age_when_updated() {
        let mut table = RecordTable::default();
        let hour = Duration::from_secs(3_600);
        table.put(Instant::ZERO, member("a", 1, 0, MemberState::Dead)).unwrap();
        table.put(Instant::ZERO + hour, member("a", 2, 0, MemberState::Dead)).unwrap();
        assert_eq!(table.next_expiry(6 * hour), Some(Instant::ZERO + 6 * hour));
        assert_eq!(table.pop_expired(Instant::ZERO + 6 * hour - hour, 6 * hour), None);
        assert_eq!(
            table.pop_expired(Instant::ZERO + 6 * hour, 6 * hour),
            Some(NodeId::new("a").unwrap())
        );
        assert_eq!(table.next_expiry(hour), None);
    }
}
