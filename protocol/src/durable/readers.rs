//! Remembers which peers can read the states that this node cannot, or not in full.
//!
//! During a deployment most states have the same misfit, so one question to each peer settles them all.

use std::collections::{BTreeMap, BTreeSet};

use super::limits::{CALL_PATIENCE, READERS_KEPT, VERDICTS_MAX};
use crate::id::NodeId;
use crate::store::turns::StateKey;
use crate::time::Instant;

#[derive(Debug)]
struct Inquiry {
    asked_at: Instant,
    unanswered: BTreeSet<NodeId>,
    readers: BTreeSet<NodeId>,
    waiting: Vec<StateKey>,
}

impl Inquiry {
    fn is_settled(&self, now: Instant) -> bool {
        !self.readers.is_empty()
            || self.unanswered.is_empty()
            || now >= self.asked_at + CALL_PATIENCE
    }
}

/// The questions that this node has asked, by their number.
#[derive(Debug, Default)]
pub(super) struct Readers(BTreeMap<u64, Inquiry>);

impl Readers {
    /// Returns the peers that have answered a question with yes, unless it is open or has to be asked.
    pub(super) fn of(&self, now: Instant, question: u64) -> Option<&BTreeSet<NodeId>> {
        let is_valid = |it: &&Inquiry| it.is_settled(now) && now < it.asked_at + READERS_KEPT;
        self.0.get(&question).filter(is_valid).map(|it| &it.readers)
    }

    /// Lets an actor wait for the answer. Returns `true` if the question has to be sent to `peers`.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        question: u64,
        key: &StateKey,
        peers: &[NodeId],
    ) -> bool {
        let is_full = self.0.len() >= VERDICTS_MAX;
        self.0.retain(|_, it| {
            !it.waiting.is_empty() || !(is_full || now >= it.asked_at + READERS_KEPT)
        });
        let is_new = !self.0.contains_key(&question);
        let unanswered = peers.iter().cloned().collect();
        let new =
            Inquiry { asked_at: now, unanswered, readers: BTreeSet::new(), waiting: Vec::new() };
        self.0.entry(question).or_insert(new).waiting.push(key.clone());
        is_new
    }

    pub(super) fn answered(&mut self, question: u64, peer: NodeId, can_read: bool) {
        if let Some(inquiry) = self.0.get_mut(&question)
            && inquiry.unanswered.remove(&peer)
            && can_read
        {
            inquiry.readers.insert(peer);
        }
    }

    /// Stops waiting for a peer that cannot be reached.
    pub(super) fn lost(&mut self, peer: &NodeId) {
        self.0.values_mut().for_each(|it| _ = it.unanswered.remove(peer));
    }

    /// Returns the actors whose question is settled.
    pub(super) fn take_settled(&mut self, now: Instant) -> Vec<StateKey> {
        self.0
            .values_mut()
            .filter(|it| it.is_settled(now))
            .flat_map(|it| it.waiting.drain(..))
            .collect()
    }

    /// Forgets all answers, because peers may have restarted with other code. Returns the waiting actors.
    pub(super) fn clear(&mut self) -> Vec<StateKey> {
        std::mem::take(&mut self.0).into_values().flat_map(|it| it.waiting).collect()
    }
}
