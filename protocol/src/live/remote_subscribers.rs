//! The publisher's side: tracks the peers' subscriptions and each peer's flow-control window.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use indexmap::{IndexMap, IndexSet};

use super::bounds::{
    FRAME_ITEMS_MAX, RENEW_EVERY, SUBJECTS_MAX, TENANT_SHARES, TERM, WINDOW_BYTES,
};
use super::effect::{Effect, Effects};
use super::frame::{HubFrame, LivePayload, MessagePosition, batches};
use super::subject::Subject;
use crate::id::{NodeId, Tenant};
use crate::sort::{CollectOrdered, IntoSorted};
use crate::time::Instant;
use crate::wire::codec;

/// A peer is asked for a confirmation each time this many bytes have been sent, so that a steady
/// stream of messages never fills its window.
const PROBE_BYTES: u64 = WINDOW_BYTES / 16;

/// How many bytes of actor changes a new node buffers for watchers that have not registered yet.
/// This limit is separate, so that the changes of unwatched actors cannot displace topic messages.
const FIRST_STATES_BYTES: u64 = WINDOW_BYTES / 4;

#[derive(Debug)]
struct PeerSubscription {
    next: MessagePosition,
    until: Instant,
}

#[derive(Debug, Default)]
struct PeerWindow {
    registrations: usize,
    sent_bytes: u64,
    probed_bytes: u64,
    confirmed_bytes: u64,
    /// Whether the peer may have missed messages, and has not been notified of the gap.
    is_behind: bool,
    /// For each unconfirmed frame: `sent_bytes` after it, its tenant and its size.
    frames: VecDeque<(u64, Option<Tenant>, u64)>,
    unconfirmed_bytes: IndexMap<Option<Tenant>, u64>,
}

impl PeerWindow {
    /// Counts a frame as sent, and returns `true`. Returns `false` instead if the tenant already
    /// has at least as many unconfirmed bytes as the window has free.
    fn admit(&mut self, tenant: Option<Tenant>, bytes: u64) -> bool {
        let free = (2 * WINDOW_BYTES).saturating_sub(self.sent_bytes - self.confirmed_bytes);
        if self.unconfirmed_bytes.get(&tenant).copied().unwrap_or(0) >= free {
            return false;
        }
        self.sent_bytes += bytes;
        *self.unconfirmed_bytes.entry(tenant.clone()).or_default() += bytes;
        self.frames.push_back((self.sent_bytes, tenant, bytes));
        true
    }

    /// Numbers one frame of messages from `next`, and sends it if there is room. Returns the number
    /// of dropped messages.
    fn send(
        &mut self,
        (node, subject): (&NodeId, &Subject),
        next: &mut MessagePosition,
        messages: &[LivePayload],
        effects: &mut Effects,
    ) -> usize {
        let first = *next;
        next.count += messages.len() as u64;
        if !self.admit(subject.tenant(), weight(subject, messages)) {
            self.is_behind = true;
            return messages.len();
        }
        effects.push_back(Effect::Send(
            node.clone(),
            HubFrame::Messages(subject.clone(), first, messages.to_vec()),
        ));
        if self.sent_bytes - self.probed_bytes >= PROBE_BYTES {
            self.probed_bytes = self.sent_bytes;
            effects.push_back(Effect::Send(node.clone(), HubFrame::Probe(self.sent_bytes)));
        }
        0
    }

    fn confirm(&mut self, bytes: u64) {
        self.confirmed_bytes = bytes.clamp(self.confirmed_bytes, self.sent_bytes);
        let count = self.frames.partition_point(|(end, ..)| *end <= bytes);
        for (_, tenant, size) in self.frames.drain(..count) {
            *self.unconfirmed_bytes.entry(tenant).or_default() -= size;
        }
        self.unconfirmed_bytes.retain(|_, left| *left > 0);
    }
}

fn weight(subject: &Subject, messages: &[LivePayload]) -> u64 {
    (codec::encoded_len(subject) + messages.iter().map(LivePayload::weight).sum::<usize>()) as u64
}

/// The topic messages and actor changes that a new node buffers for subscribers that have not
/// registered yet.
#[derive(Debug, Default)]
struct FirstMessages {
    /// For each subject, the buffered messages and the peers that were already sent them.
    by_subject: IndexMap<Subject, (Vec<LivePayload>, BTreeSet<NodeId>)>,
    topic_bytes: u64,
    state_bytes: u64,
}

#[derive(Debug)]
pub(super) struct RemoteSubscribers {
    /// The subscribers of a subject are sorted by name.
    subjects: BTreeMap<Subject, IndexMap<NodeId, PeerSubscription>>,
    peers: IndexMap<NodeId, PeerWindow>,
    last_registration: u64,
    sweep_at: Instant,
    /// The hashes of the topics with published messages that are not buffered. A peer that
    /// subscribes to such a topic may have missed messages.
    used: IndexSet<u16>,
    first_messages: Option<FirstMessages>,
    /// Whether the node is stopping, so that all positions are final.
    pub(super) is_closing: bool,
    pub(super) dropped: usize,
}

impl RemoteSubscribers {
    pub(super) fn new(random: u64) -> Self {
        Self {
            subjects: BTreeMap::new(),
            peers: IndexMap::new(),
            last_registration: random,
            sweep_at: Instant::ZERO,
            used: IndexSet::new(),
            first_messages: None,
            is_closing: false,
            dropped: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    pub(super) fn keep_first_messages(&mut self) {
        self.first_messages = Some(FirstMessages::default());
    }

    pub(super) fn keeps_states(&self) -> bool {
        self.first_messages.as_ref().is_some_and(|it| it.state_bytes <= FIRST_STATES_BYTES)
    }

    pub(super) fn drop_first_messages(&mut self, effects: &mut Effects) {
        let first = self.first_messages.take().unwrap_or_default();
        for (subject, _) in
            first.by_subject.into_sorted().iter().filter(|(_, (messages, _))| !messages.is_empty())
        {
            self.note_published(subject, &[], effects);
        }
    }

    fn note_published(
        &mut self,
        subject: &Subject,
        messages: &[LivePayload],
        effects: &mut Effects,
    ) {
        let Some(first) = &mut self.first_messages else {
            let hash = subject.topic_hash().filter(|hash| self.used.insert(*hash));
            return effects.extend(hash.map(Effect::Used));
        };
        match subject {
            Subject::Topic(..) => first.topic_bytes += weight(subject, messages),
            Subject::Actor(..) => first.state_bytes += weight(subject, messages),
            Subject::Output(_) => return,
        }
        if subject.is_topic() || first.state_bytes <= FIRST_STATES_BYTES {
            first.by_subject.entry(subject.clone()).or_default().0.extend_from_slice(messages);
        }
        if first.topic_bytes > WINDOW_BYTES {
            self.drop_first_messages(effects);
        }
    }

    pub(super) fn register(
        &mut self,
        now: Instant,
        node: &NodeId,
        subjects: Vec<Subject>,
        effects: &mut Effects,
    ) {
        let peer = self.peers.entry(node.clone()).or_default();
        let mut positions = Vec::new();
        for subject in subjects {
            if let Some(known) = self.subjects.get_mut(&subject).and_then(|it| it.get_mut(node)) {
                known.until = now + TERM;
                positions.push((subject, known.next));
                continue;
            }
            // Allow twice the limit, because the registrations of the peer's previous process may
            // not have expired yet.
            if peer.registrations >= 2 * TENANT_SHARES * SUBJECTS_MAX || subject.check().is_err() {
                continue;
            }
            peer.registrations += 1;
            self.last_registration = self.last_registration.wrapping_add(1);
            let is_used = subject.topic_hash().is_none_or(|hash| self.used.contains(&hash));
            let mut next =
                MessagePosition { registration: self.last_registration, count: u64::from(is_used) };
            if let Some(first) = self.first_messages.as_mut().filter(|_| subject.is_transient()) {
                let (messages, served) = first.by_subject.entry(subject.clone()).or_default();
                if served.insert(node.clone()) {
                    // Send the buffered messages before the confirmation. A subscription that is
                    // already running receives them, and one that is only now starting skips them.
                    for batch in batches(messages.clone()) {
                        self.dropped += peer.send((node, &subject), &mut next, &batch, effects);
                    }
                } else {
                    next.count = u64::from(is_used || !messages.is_empty());
                }
            }
            let registrations = self.subjects.entry(subject.clone()).or_default();
            if registrations.is_empty() {
                effects.push_back(Effect::Wanted(subject.clone(), true));
            }
            registrations.insert_sorted(node.clone(), PeerSubscription { next, until: now + TERM });
            positions.push((subject, next));
        }
        effects.push_back(Effect::Send(node.clone(), self.frame_of(positions)));
    }

    fn frame_of(&self, positions: Vec<(Subject, MessagePosition)>) -> HubFrame {
        if self.is_closing {
            HubFrame::LastPositions(positions)
        } else {
            HubFrame::Positions(positions)
        }
    }

    pub(super) fn transient_subscribers(&self) -> BTreeSet<NodeId> {
        let subjects = self.subjects.iter().take_while(|(it, _)| it.is_transient());
        subjects.flat_map(|(_, it)| it.keys().cloned()).collect_ordered()
    }

    pub(super) fn remove_all(&mut self, node: &NodeId, effects: &mut Effects) {
        let subjects = self.subjects.iter().filter(|(_, it)| it.contains_key(node));
        for subject in subjects.map(|(it, _)| it.clone()).collect::<Vec<_>>() {
            self.remove(node, subject, effects);
        }
    }

    pub(super) fn remove(&mut self, node: &NodeId, subject: Subject, effects: &mut Effects) {
        let Some(registrations) = self.subjects.get_mut(&subject) else { return };
        if let (Some(_), Some(peer)) = (registrations.shift_remove(node), self.peers.get_mut(node))
        {
            peer.registrations -= 1;
        }
        if registrations.is_empty() {
            self.subjects.remove(&subject);
            effects.push_back(Effect::Wanted(subject, false));
        }
    }

    /// Sends one frame of messages to each subscribing peer whose window has room.
    pub(super) fn publish(
        &mut self,
        subject: &Subject,
        messages: &[LivePayload],
        effects: &mut Effects,
    ) {
        self.note_published(subject, messages, effects);
        let Some(registrations) = self.subjects.get_mut(subject) else { return };
        for (node, registration) in registrations.iter_mut() {
            let Some(peer) = self.peers.get_mut(node) else { continue };
            self.dropped += peer.send((node, subject), &mut registration.next, messages, effects);
        }
    }

    /// Frees the confirmed part of a peer's window. A peer that has caught up is sent the current
    /// positions, which reveal any gaps.
    pub(super) fn confirm(&mut self, node: &NodeId, bytes: u64, effects: &mut Effects) {
        let Some(peer) = self.peers.get_mut(node) else { return };
        peer.confirm(bytes);
        if peer.sent_bytes - peer.confirmed_bytes >= PROBE_BYTES || !peer.is_behind {
            return;
        }
        peer.is_behind = false;
        self.send_positions(node, effects);
    }

    pub(super) fn send_positions(&self, node: &NodeId, effects: &mut Effects) {
        let subjects = self.subjects.iter();
        let positions: Vec<_> = subjects
            .filter_map(|(subject, it)| Some((subject.clone(), it.get(node)?.next)))
            .collect();
        for chunk in positions.chunks(FRAME_ITEMS_MAX) {
            effects.push_back(Effect::Send(node.clone(), self.frame_of(chunk.to_vec())));
        }
    }

    pub(super) fn lost(&mut self, node: &NodeId) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.is_behind = true;
        }
    }

    pub(super) fn tick(&mut self, now: Instant, effects: &mut Effects) {
        if self.sweep_at <= now {
            self.sweep_at = now + RENEW_EVERY;
            let mut expired = Vec::new();
            for (subject, registrations) in &self.subjects {
                let nodes = registrations.iter().filter(|(_, it)| it.until <= now);
                expired.extend(nodes.map(|(node, _)| (node.clone(), subject.clone())));
            }
            for (node, subject) in expired {
                self.remove(&node, subject, effects);
            }
        }
        self.peers.retain(|_, peer| peer.registrations > 0);
        for (node, peer) in self.peers.iter().filter(|(_, peer)| peer.is_behind) {
            effects.push_back(Effect::Send(node.clone(), HubFrame::Probe(peer.sent_bytes)));
        }
    }
}
