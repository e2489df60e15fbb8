//! The publisher's side: which peers subscribe to what, and how much each may be sent.

use std::collections::BTreeMap;

use super::effect::{Effect, Effects};
use super::frame::{Frame, Payload, Position};
use super::limits::{FRAME_ITEMS_MAX, PROBE_BYTES, RENEW_EVERY, SUBJECTS_MAX, TERM, WINDOW_BYTES};
use super::subject::Subject;
use crate::id::NodeId;
use crate::time::Instant;
use crate::wire::codec;

#[derive(Debug)]
struct Registration {
    next: Position,
    until: Instant,
}

#[derive(Debug, Default)]
struct Peer {
    registrations: usize,
    sent_bytes: u64,
    probed_bytes: u64,
    confirmed_bytes: u64,
    /// Whether it may have missed messages that no later frame has revealed.
    is_behind: bool,
}

#[derive(Debug)]
pub(super) struct Audience {
    subjects: BTreeMap<Subject, BTreeMap<NodeId, Registration>>,
    peers: BTreeMap<NodeId, Peer>,
    last_registration: u64,
    sweep_at: Instant,
}

impl Audience {
    pub(super) fn new(random: u64) -> Self {
        Self {
            subjects: BTreeMap::new(),
            peers: BTreeMap::new(),
            last_registration: random,
            sweep_at: Instant::ZERO,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.peers.is_empty()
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
            // The registrations of the peer's previous process may not have expired yet.
            if peer.registrations >= 2 * SUBJECTS_MAX || subject.check().is_err() {
                continue;
            }
            peer.registrations += 1;
            self.last_registration = self.last_registration.wrapping_add(1);
            let next = Position { registration: self.last_registration, count: 0 };
            let registrations = self.subjects.entry(subject.clone()).or_default();
            if registrations.is_empty() {
                effects.push_back(Effect::Wanted(subject.clone(), true));
            }
            registrations.insert(node.clone(), Registration { next, until: now + TERM });
            positions.push((subject, next));
        }
        effects.push_back(Effect::Send(node.clone(), Frame::Positions(positions)));
    }

    pub(super) fn remove(&mut self, node: &NodeId, subject: Subject, effects: &mut Effects) {
        let Some(registrations) = self.subjects.get_mut(&subject) else { return };
        if let (Some(_), Some(peer)) = (registrations.remove(node), self.peers.get_mut(node)) {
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
        messages: &[Payload],
        effects: &mut Effects,
    ) {
        let Some(registrations) = self.subjects.get_mut(subject) else { return };
        let bytes =
            codec::encoded_len(subject) + messages.iter().map(Payload::weight).sum::<usize>();
        for (node, registration) in registrations {
            let Some(peer) = self.peers.get_mut(node) else { continue };
            let first = registration.next;
            registration.next.count += messages.len() as u64;
            if peer.sent_bytes - peer.confirmed_bytes >= WINDOW_BYTES {
                peer.is_behind = true;
                continue;
            }
            let frame = Frame::Messages(subject.clone(), first, messages.to_vec());
            effects.push_back(Effect::Send(node.clone(), frame));
            peer.sent_bytes += bytes as u64;
            if peer.sent_bytes - peer.probed_bytes >= PROBE_BYTES {
                peer.probed_bytes = peer.sent_bytes;
                effects.push_back(Effect::Send(node.clone(), Frame::Probe(peer.sent_bytes)));
            }
        }
    }

    /// Opens the window. A peer that has caught up is shown what it has missed.
    pub(super) fn confirm(&mut self, node: &NodeId, bytes: u64, effects: &mut Effects) {
        let Some(peer) = self.peers.get_mut(node) else { return };
        peer.confirmed_bytes = bytes.clamp(peer.confirmed_bytes, peer.sent_bytes);
        if peer.sent_bytes - peer.confirmed_bytes >= PROBE_BYTES || !peer.is_behind {
            return;
        }
        peer.is_behind = false;
        let subjects = self.subjects.iter();
        let positions: Vec<_> = subjects
            .filter_map(|(subject, it)| Some((subject.clone(), it.get(node)?.next)))
            .collect();
        for chunk in positions.chunks(FRAME_ITEMS_MAX) {
            effects.push_back(Effect::Send(node.clone(), Frame::Positions(chunk.to_vec())));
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
            effects.push_back(Effect::Send(node.clone(), Frame::Probe(peer.sent_bytes)));
        }
    }
}
