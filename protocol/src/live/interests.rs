//! The subscriber's side: registers subjects with every node, renews them and detects gaps.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::{FRAME_ITEMS_MAX, RENEW_EVERY, TERM, TICK};
use super::effect::{Effect, Effects, SubjectUpdate};
use super::frame::{HubFrame, LivePayload, MessagePosition};
use super::subject::Subject;
use crate::id::{Generation, NodeId};
use crate::sort::CollectOrdered;
use crate::time::Instant;

/// How long a new subscription waits for every node to confirm it. It is long enough for a poll
/// of the store at each end, even if a frame has to be sent again.
pub(super) const CONFIRM_WAIT: Duration = Duration::from_secs(5);

/// The receive state for one node and one subject.
#[derive(Debug)]
struct ReceiveState {
    next: MessagePosition,
    heard_at: Instant,
    /// Whether the node has declared that no message follows.
    is_last: bool,
}

/// A subscription that has no snapshot yet.
#[derive(Debug)]
struct Starting {
    since: Instant,
    /// The nodes that have not confirmed the subscription, or `None` until it is sent.
    awaited: Option<BTreeSet<NodeId>>,
}

#[derive(Debug, Default)]
pub(super) struct Interests {
    subjects: BTreeMap<Subject, IndexMap<NodeId, ReceiveState>>,
    starting: IndexMap<Subject, Starting>,
    /// The generation of each live node, and when to renew the subscriptions with it.
    peers: IndexMap<NodeId, (Generation, Instant)>,
    /// The nodes that failed to confirm a subscription in time, and have sent nothing since. New
    /// subscriptions do not wait for these nodes.
    unresponsive: BTreeSet<NodeId>,
    /// Whether `peers` has been checked against the leases in the store. Subscriptions to topics
    /// and actors wait for this check before they start.
    pub(super) knows_all_nodes: bool,
    pub(super) updates: VecDeque<(Subject, SubjectUpdate)>,
}

fn reset(subject: &Subject, missed: u64) -> (Subject, SubjectUpdate) {
    (subject.clone(), SubjectUpdate::Reset(missed, vec![LivePayload::default()]))
}

/// Returns whether the frame at position `at` has arrived after a later frame. That can happen when
/// the route between the processes changes.
fn is_overtaken(at: MessagePosition, next: MessagePosition) -> bool {
    match next.registration.wrapping_sub(at.registration) {
        0 => at.count < next.count,
        // Each process starts its registration numbers at a random value, so a slightly lower
        // number is an older registration of the same process.
        age => age < u64::from(u32::MAX),
    }
}

impl Interests {
    pub(super) fn is_empty(&self) -> bool {
        self.subjects.is_empty()
    }

    pub(super) fn has_transient(&self) -> bool {
        self.subjects.keys().next().is_some_and(Subject::is_transient)
    }

    /// Returns whether a subscription to a topic or an actor has been waiting to start for at least
    /// one `TICK`.
    pub(super) fn is_waiting(&self, now: Instant) -> bool {
        self.starting.iter().any(|(subject, it)| subject.is_transient() && it.since + TICK <= now)
    }

    /// Drops all subscriptions, and returns the nodes with which they were registered.
    pub(super) fn clear(&mut self) -> Vec<NodeId> {
        let Self { peers, subjects, .. } = std::mem::take(self);
        if subjects.is_empty() { Vec::new() } else { peers.into_keys().collect() }
    }

    /// Adds a subject, which the next call of [`set_peers`](Self::set_peers) registers.
    pub(super) fn add(&mut self, now: Instant, subject: Subject) {
        self.starting.insert(subject.clone(), Starting { since: now, awaited: None });
        self.subjects.insert(subject, IndexMap::new());
    }

    pub(super) fn remove(&mut self, subject: &Subject, effects: &mut Effects) {
        self.subjects.remove(subject);
        if self.starting.swap_remove(subject).is_none_or(|it| it.awaited.is_some()) {
            for node in self.peers.keys() {
                effects
                    .push_back(Effect::Send(node.clone(), HubFrame::Unsubscribe(subject.clone())));
            }
        }
    }

    /// Updates the set of live nodes, and sends them the registrations and renewals that are due.
    pub(super) fn set_peers(
        &mut self,
        now: Instant,
        live: &BTreeMap<NodeId, Generation>,
        effects: &mut Effects,
    ) {
        let ended = self.peers.iter().filter(|(node, it)| live.get(*node) != Some(&it.0));
        let ended: Vec<_> = ended.map(|(node, _)| node.clone()).collect();
        for node in ended {
            self.peers.swap_remove(&node);
            let is_gone = !live.contains_key(&node);
            self.end_generation(&node, is_gone);
            self.unresponsive.remove(&node);
            self.stop_awaiting(&node, |_| true);
        }
        let mut new = Vec::new();
        for (subject, starting) in self.starting.iter_mut().filter(|(_, it)| it.awaited.is_none()) {
            starting.awaited = Some(
                live.keys()
                    .filter(|it| !self.unresponsive.contains(*it))
                    .cloned()
                    .collect_ordered(),
            );
            new.push(subject.clone());
        }
        for (node, generation) in live {
            if !self.peers.contains_key(node) {
                for awaited in self.starting.values_mut().filter_map(|it| it.awaited.as_mut()) {
                    awaited.insert(node.clone());
                }
            }
            let subjects: Vec<Subject> = if self.peers.get(node).is_none_or(|(_, at)| *at <= now) {
                self.peers.insert(node.clone(), (*generation, now + RENEW_EVERY));
                self.forget_if_silent(now, node);
                self.subjects.keys().cloned().collect()
            } else {
                new.clone()
            };
            for chunk in subjects.chunks(FRAME_ITEMS_MAX) {
                effects.push_back(Effect::Send(node.clone(), HubFrame::Subscribe(chunk.to_vec())));
            }
        }
        self.begin(now);
    }

    /// Reports a gap in the messages of a node that has left or restarted, unless that node has
    /// sent its final position.
    fn end_generation(&mut self, node: &NodeId, is_gone: bool) {
        for (subject, nodes) in &mut self.subjects {
            let is_whole = nodes.get_mut(node).is_some_and(|it| std::mem::take(&mut it.is_last));
            // Keep the position of a restarted node, because that position might already come from
            // the new process.
            if is_gone {
                nodes.swap_remove(node);
            }
            if !is_whole && !self.starting.contains_key(subject) {
                self.updates.push_back(reset(subject, 0));
            }
        }
    }

    /// Handles the final position of a stopping node.
    pub(super) fn receive_last(
        &mut self,
        now: Instant,
        node: &NodeId,
        subject: &Subject,
        at: MessagePosition,
    ) {
        self.receive(now, node, subject.clone(), at, Vec::new());
        if let Some(progress) = self.subjects.get_mut(subject).and_then(|it| it.get_mut(node)) {
            progress.is_last = progress.next == at;
        }
    }

    /// Forgets the positions of a node that has been silent for too long, and reports a gap,
    /// because its last messages may be lost.
    fn forget_if_silent(&mut self, now: Instant, node: &NodeId) {
        for (subject, nodes) in &mut self.subjects {
            if nodes.get(node).is_some_and(|it| it.heard_at + TERM <= now) {
                nodes.swap_remove(node);
                if !self.starting.contains_key(subject) {
                    self.updates.push_back(reset(subject, 0));
                }
            }
        }
    }

    /// Starts the subscriptions that every node has confirmed, or whose wait has timed out.
    fn begin(&mut self, now: Instant) {
        self.starting.retain(|subject, starting| {
            let Some(awaited) = &starting.awaited else { return true };
            let is_confirmed =
                awaited.is_empty() && (self.knows_all_nodes || !subject.is_transient());
            let is_ready = is_confirmed || starting.since + CONFIRM_WAIT <= now;
            if is_ready {
                self.unresponsive.extend(awaited.iter().cloned());
                self.updates.push_back(reset(subject, 0));
            }
            !is_ready
        });
    }

    /// Handles a possible loss of frames by renewing the subscriptions early. The node's reply
    /// shows whether messages were lost.
    pub(super) fn lost(&mut self, now: Instant, node: &NodeId) {
        if let Some((_, renew_at)) = self.peers.get_mut(node) {
            *renew_at = (*renew_at).min(now + TICK);
        }
    }

    /// Stops waiting for `node` to confirm new subscriptions to actors and job output, whose data
    /// can also be read from the store. Subscriptions to topics keep waiting.
    pub(super) fn delayed(&mut self, now: Instant, node: &NodeId) {
        self.stop_awaiting(node, |subject| !subject.is_topic());
        self.begin(now);
    }

    fn stop_awaiting(&mut self, node: &NodeId, is_affected: fn(&Subject) -> bool) {
        let affected = self.starting.iter_mut().filter(|(subject, _)| is_affected(subject));
        for awaited in affected.filter_map(|(_, it)| it.awaited.as_mut()) {
            awaited.remove(node);
        }
    }

    /// Handles a node's position, and any messages that start at it.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        node: &NodeId,
        subject: Subject,
        at: MessagePosition,
        messages: Vec<LivePayload>,
    ) {
        self.unresponsive.remove(node);
        let Some(nodes) = self.subjects.get_mut(&subject) else { return };
        let expected = nodes.get(node).map(|it| it.next);
        if !self.peers.contains_key(node) || expected.is_some_and(|next| is_overtaken(at, next)) {
            return;
        }
        let next = MessagePosition { count: at.count.saturating_add(messages.len() as u64), ..at };
        nodes.insert(node.clone(), ReceiveState { next, heard_at: now, is_last: false });
        if let Some(starting) = self.starting.get_mut(&subject) {
            // A frame with messages does not confirm the new subscription, because the frame might
            // belong to an earlier subscription.
            let awaited = starting.awaited.as_mut().filter(|_| messages.is_empty());
            if awaited.is_some_and(|it| it.remove(node) && it.is_empty())
                && (self.knows_all_nodes || !subject.is_transient())
            {
                self.starting.swap_remove(&subject);
                self.updates.push_back(reset(&subject, 0));
            }
            return;
        }
        if expected != Some(at) && at.count > 0 {
            let comparable = expected.filter(|it| it.registration == at.registration);
            self.updates.push_back(reset(&subject, comparable.map_or(0, |it| at.count - it.count)));
        }
        self.deliver(subject, messages);
    }

    /// Returns whether the subscription to `subject` has started, but would discard messages from
    /// `node` because that node is not known to be live.
    pub(super) fn is_from_unlisted(&self, node: &NodeId, subject: &Subject) -> bool {
        !self.peers.contains_key(node) && self.has_begun(subject)
    }

    fn has_begun(&self, subject: &Subject) -> bool {
        self.subjects.contains_key(subject) && !self.starting.contains_key(subject)
    }

    /// Delivers messages, if the subject has subscribers and they have received their snapshot.
    pub(super) fn deliver(&mut self, subject: Subject, messages: Vec<LivePayload>) {
        if self.has_begun(&subject) && !messages.is_empty() {
            self.updates.push_back((subject, SubjectUpdate::Events(messages)));
        }
    }
}
