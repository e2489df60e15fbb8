//! [`Hub`], the state machine for all subscriptions of one process.

use super::bounds::{FRAME_ITEMS_MAX, TICK};
use super::effect::{Effect, Effects};
use super::forwards::Forwards;
use super::frame::{HubFrame, LivePayload};
use super::interests::Interests;
use super::remote_subscribers::RemoteSubscribers;
use super::states::WatchedActors;
use super::subject::Subject;
use crate::id::{Generation, NodeId};
use crate::machine::Machine;
use crate::sorted::SortedMap;
use crate::store::actors::state::State;
use crate::time::Instant;

/// No message is added to a frame that has reached this size, so the frame always fits into a
/// parcel.
const FRAME_BYTES: usize = 256 << 10;

/// An event for the [`Hub`].
#[derive(Debug)]
pub enum Input {
    /// The subject has got its first subscriber in this process.
    Subscribe(Subject),
    /// The subject has lost its last subscriber in this process.
    Unsubscribe(Subject),
    /// Publish these messages of this node.
    Publish(Subject, Vec<LivePayload>),
    /// Let a node publish this numbered message of a client.
    Forward(u64, Subject, LivePayload),
    /// Another process has sent a frame.
    Frame(NodeId, HubFrame),
    /// Frames to or from that process may be lost.
    Lost(NodeId),
    /// The answer to [`Effect::FindPeers`].
    Peers(SortedMap<NodeId, Generation>),
    /// The answer to [`Effect::Read`]. It is empty if the store has failed.
    Read(Vec<State>),
    /// This node is stopping, and no longer publishes on any topic.
    Close,
}

/// The subscriptions of one node or client, and those that its peers have registered with it.
#[derive(Debug)]
pub struct Hub {
    remote_subscribers: RemoteSubscribers,
    interests: Interests,
    states: WatchedActors,
    forwards: Forwards,
    is_finding_peers: bool,
    tick_at: Option<Instant>,
    effects: Effects,
}

impl Hub {
    /// Creates a hub. `random` distinguishes its registrations from those of an earlier process.
    pub fn new(random: u64) -> Self {
        Self {
            remote_subscribers: RemoteSubscribers::new(random),
            interests: Interests::default(),
            states: WatchedActors::default(),
            forwards: Forwards::new(random),
            is_finding_peers: false,
            tick_at: None,
            effects: Effects::new(),
        }
    }

    /// Returns the number of messages dropped since the last call because a peer's flow-control
    /// window was full.
    pub fn take_dropped(&mut self) -> usize {
        std::mem::take(&mut self.remote_subscribers.dropped)
    }

    fn needs_peers(&self) -> bool {
        !self.interests.is_empty() || !self.forwards.is_empty()
    }

    fn find_peers(&mut self) {
        if self.needs_peers() && !std::mem::replace(&mut self.is_finding_peers, true) {
            self.effects.push_back(Effect::FindPeers);
        }
    }

    fn publish(&mut self, subject: &Subject, mut messages: Vec<LivePayload>) {
        while !messages.is_empty() {
            let (mut count, mut bytes) = (0, 0);
            while count < messages.len().min(FRAME_ITEMS_MAX) && bytes < FRAME_BYTES {
                bytes += messages[count].weight();
                count += 1;
            }
            let rest = messages.split_off(count);
            self.remote_subscribers.publish(subject, &messages, &mut self.effects);
            self.interests.deliver(subject.clone(), messages);
            messages = rest;
        }
    }

    fn receive(&mut self, now: Instant, from: NodeId, frame: HubFrame) {
        let effects = &mut self.effects;
        match frame {
            HubFrame::Subscribe(subjects) => {
                self.remote_subscribers.register(now, &from, subjects, effects);
            }
            HubFrame::Unsubscribe(subject) => {
                self.remote_subscribers.remove(&from, subject, effects);
            }
            HubFrame::Positions(positions) => {
                for (subject, at) in positions {
                    self.interests.receive(now, &from, subject, at, Vec::new());
                }
            }
            HubFrame::LastPositions(positions) => {
                for (subject, at) in positions {
                    self.interests.receive_last(now, &from, &subject, at);
                }
            }
            HubFrame::Messages(subject, at, messages) => {
                self.interests.receive(now, &from, subject, at, messages);
            }
            HubFrame::Probe(bytes) => effects.push_back(Effect::Send(from, HubFrame::Echo(bytes))),
            HubFrame::Echo(bytes) => self.remote_subscribers.confirm(&from, bytes, effects),
            HubFrame::Forward(number, subject @ Subject::Topic(..), message)
                if !self.remote_subscribers.is_closing() =>
            {
                self.publish(&subject, vec![message]);
                self.effects.push_back(Effect::Send(from, HubFrame::Forwarded(number)));
            }
            // Ignore the frame: commits are announced only by the node that made them, and a
            // stopping node publishes nothing.
            HubFrame::Forward(..) => {}
            HubFrame::Forwarded(number) => self.forwards.confirm(number, effects),
        }
    }

    fn settle(&mut self, now: Instant) {
        while let Some((subject, update)) = self.interests.updates.pop_front() {
            match subject.state_key() {
                Some(key) => self.states.update(now, &key, update, &mut self.effects),
                None => self.effects.push_back(Effect::Deliver(subject, update)),
            }
        }
        self.states.begin_read(&mut self.effects);
        let is_active = self.needs_peers() || !self.remote_subscribers.is_empty();
        self.tick_at = is_active.then_some(self.tick_at.unwrap_or(now + TICK));
    }
}

impl Machine for Hub {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Subscribe(subject) => {
                self.interests.add(now, subject);
                self.find_peers();
            }
            Input::Unsubscribe(subject) => {
                self.interests.remove(&subject, &mut self.effects);
                if let Some(key) = subject.state_key() {
                    self.states.remove(&key);
                }
            }
            Input::Publish(subject, messages) => self.publish(&subject, messages),
            Input::Forward(number, subject, message) => {
                self.forwards.push(number, subject, message);
                self.find_peers();
            }
            Input::Frame(from, frame) => self.receive(now, from, frame),
            Input::Lost(node) => {
                self.remote_subscribers.lost(&node, &mut self.effects);
                self.interests.lost(now, &node);
                self.forwards.lost(&node, &mut self.effects);
            }
            Input::Peers(live) => {
                self.is_finding_peers = false;
                self.interests.set_peers(now, &live, &mut self.effects);
                self.forwards.send(now, &live, &mut self.effects);
            }
            Input::Close => self.remote_subscribers.close(&mut self.effects),
            Input::Read(states) => self.states.end_read(now, states, &mut self.effects),
        }
        self.settle(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.tick_at.take_if(|at| *at <= now).is_some() {
            self.remote_subscribers.tick(now, &mut self.effects);
            self.states.tick(now, &mut self.effects);
            self.find_peers();
            self.settle(now);
        }
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.tick_at
    }
}
