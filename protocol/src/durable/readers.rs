//! Tracks which peers can read the actor states that this node cannot read in full.
//!
//! During a deployment, most states differ from this node's code in the same way, so one question
//! to each peer covers them all. A peer that does not answer is asked again for a while, because it
//! might be the only one with matching code.

use std::collections::BTreeSet;
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::{PEER_BACKOFF, VERDICTS_MAX};
use crate::id::NodeId;
use crate::sort::CollectOrdered;
use crate::store::actors::state::StateKey;
use crate::time::Instant;

/// How long an actor waits for peers to answer whether they can read its state. It is long enough
/// to survive a lost connection.
const READERS_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node caches which peers can read a state, unless the membership changes.
const READERS_TTL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct Inquiry {
    /// After this time, a peer that has not answered counts as unable to read the state.
    deadline: Instant,
    /// When to ask the silent peers again. After `expires_at`, all peers are asked again.
    repeat_at: Instant,
    expires_at: Instant,
    unanswered: BTreeSet<NodeId>,
    readers: BTreeSet<NodeId>,
    waiting: Vec<StateKey>,
}

impl Inquiry {
    fn is_settled(&self, now: Instant) -> bool {
        !self.readers.is_empty() || self.unanswered.is_empty() || now >= self.deadline
    }
}

/// The questions that this node has asked, by their number.
#[derive(Debug, Default)]
pub(super) struct Readers(IndexMap<u64, Inquiry>);

impl Readers {
    /// Returns the peers that answered yes, or `None` if the question is pending, expired or not
    /// yet asked.
    pub(super) fn of(&self, now: Instant, question: u64) -> Option<&BTreeSet<NodeId>> {
        let is_valid = |it: &&Inquiry| it.is_settled(now) && now < it.expires_at;
        self.0.get(&question).filter(is_valid).map(|it| &it.readers)
    }

    /// Registers an actor as waiting for the answer. Returns the peers to send the question to.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        question: u64,
        key: &StateKey,
        peers: Vec<NodeId>,
    ) -> BTreeSet<NodeId> {
        if self.0.len() >= VERDICTS_MAX {
            self.0.retain(|_, it| !it.waiting.is_empty());
        }
        let deadline = now + READERS_TIMEOUT;
        let inquiry = self.0.entry(question).or_insert(Inquiry { deadline, ..Inquiry::default() });
        inquiry.waiting.push(key.clone());
        if now >= inquiry.expires_at {
            // Extend the deadline only if some peer could read the state last time. That way, a
            // permanently unreachable peer causes a delay only when the question is first asked.
            if !std::mem::take(&mut inquiry.readers).is_empty() {
                inquiry.deadline = deadline;
            }
            (inquiry.unanswered, inquiry.expires_at) =
                (peers.into_iter().collect_ordered::<BTreeSet<_>>(), now + READERS_TTL);
        } else if now < inquiry.repeat_at {
            return BTreeSet::new();
        }
        inquiry.repeat_at = now + PEER_BACKOFF;
        inquiry.unanswered.clone()
    }

    pub(super) fn answered(&mut self, question: u64, peer: NodeId, can_read: bool) {
        if let Some(inquiry) = self.0.get_mut(&question)
            && inquiry.unanswered.remove(&peer)
            && can_read
        {
            inquiry.readers.insert(peer);
        }
    }

    /// Discards a peer's positive answers, so that the peer is asked again whether it can read
    /// those states. Called after a frame to that peer was lost or declined.
    pub(super) fn invalidate_peer(&mut self, now: Instant, peer: &NodeId) {
        for inquiry in self.0.values_mut() {
            if inquiry.readers.remove(peer) {
                inquiry.unanswered.insert(peer.clone());
                inquiry.deadline = now + READERS_TIMEOUT;
            }
        }
    }

    /// Removes and returns the waiting actors whose question is answered, has timed out, or has to
    /// be sent again.
    pub(super) fn take_settled(&mut self, now: Instant) -> Vec<StateKey> {
        let due = self.0.values_mut().filter(|it| it.is_settled(now) || now >= it.repeat_at);
        due.flat_map(|it| it.waiting.drain(..)).collect()
    }

    /// Forgets all answers, because peers may have restarted with other code. Returns the waiting actors.
    pub(super) fn clear(&mut self) -> Vec<StateKey> {
        std::mem::take(&mut self.0).into_values().flat_map(|it| it.waiting).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, node};
    use crate::id::Tenant;

    #[test]
    fn peer_that_does_not_answer_is_asked_again_until_the_timeout() {
        let key = StateKey { tenant: Tenant::default_tenant(), key: "a/b".into() };
        let ask =
            |it: &mut Readers, ms| it.ask(at_ms(ms), 1, &key, vec![node("new"), node("old")]).len();
        let count = |it: &Readers, ms| it.of(at_ms(ms), 1).map(BTreeSet::len);
        let mut it = Readers::default();
        assert_eq!([ask(&mut it, 0), ask(&mut it, 1)], [2, 0]);
        it.answered(1, node("old"), false);
        assert_eq!(
            (it.take_settled(at_ms(1_000)).len(), count(&it, 1_000), ask(&mut it, 1_000)),
            (2, None, 1)
        );
        it.answered(1, node("new"), true);
        assert_eq!(count(&it, 5_000), Some(1));
        it.invalidate_peer(at_ms(5_000), &node("new"));
        assert_eq!(
            [count(&it, 7_999), count(&it, 8_000), count(&it, 10_000)],
            [None, Some(0), None]
        );
        assert_eq!((ask(&mut it, 10_000), count(&it, 10_000)), (2, Some(0)));
    }
}
