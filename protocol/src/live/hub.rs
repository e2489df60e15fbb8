//! [`Hub`], the state machine for all subscriptions of one process.

use std::collections::BTreeMap;

use indexmap::IndexMap;

use super::bounds::TICK;
use super::closing::Closing;
use super::directory::{Directory, PeerListing};
use super::effect::{Effect, Effects};
use super::forwards::{CLIENT_LAG, Forwards};
use super::frame::{HubFrame, LivePayload, batches};
use super::greeting::Greeting;
use super::interests::Interests;
use super::remote_subscribers::RemoteSubscribers;
use super::states::WatchedActors;
use super::subject::Subject;
use crate::id::{Generation, NodeId};
use crate::machine::Machine;
use crate::store::actors::state::State;
use crate::time::Instant;

/// An event for the [`Hub`].
#[derive(Debug)]
pub enum Input {
    /// This process is a node, and has taken its lease. No other input may precede this one.
    Open(Generation),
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
    /// Frames to or from the named process may be lost.
    Lost(NodeId),
    /// The named process has certainly not received this frame.
    Returned(NodeId, HubFrame),
    /// The answer to [`Effect::List`], or `None` if the store has failed.
    Listed(Option<PeerListing>),
    /// The answer to [`Effect::ReadVersions`]. It is empty if the store has failed.
    Versions(Vec<i64>),
    /// The answer to [`Effect::FindPeers`].
    Peers(BTreeMap<NodeId, Generation>),
    /// The answer to [`Effect::Read`]. It is empty if the store has failed.
    Read(Vec<State>),
    /// This process is stopping, and no longer subscribes or publishes on any topic.
    Close,
}

/// The subscriptions of one node or client, and those that its peers have registered with it.
#[derive(Debug)]
pub struct Hub {
    remote_subscribers: RemoteSubscribers,
    interests: Interests,
    states: WatchedActors,
    forwards: Forwards,
    directory: Directory,
    /// The generation with which this node has started, or 0 for a client.
    generation: Generation,
    greeting: Option<Greeting>,
    closing: Option<Closing>,
    /// When each client has last published through this node.
    clients: IndexMap<NodeId, Instant>,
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
            directory: Directory::default(),
            generation: Generation(0),
            greeting: None,
            closing: None,
            clients: IndexMap::new(),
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

    /// Returns whether this node has just started and still buffers the changes of all its actors,
    /// for watchers that have not registered yet.
    pub fn keeps_states(&self) -> bool {
        self.remote_subscribers.keeps_states()
    }

    fn needs_peers(&self) -> bool {
        !self.interests.is_empty() || !self.forwards.is_empty()
    }

    fn find_peers(&mut self) {
        if self.needs_peers() && !std::mem::replace(&mut self.is_finding_peers, true) {
            self.effects.push_back(Effect::FindPeers);
        }
    }

    fn update_peers(&mut self, now: Instant) {
        let nodes = self.directory.nodes();
        self.interests.knows_all_nodes = self.directory.is_complete();
        self.interests.set_peers(now, &nodes, &mut self.effects);
        self.forwards.send(now, &nodes, &mut self.effects);
    }

    fn publish(&mut self, subject: &Subject, messages: Vec<LivePayload>) {
        for batch in batches(messages) {
            self.remote_subscribers.publish(subject, &batch, &mut self.effects);
            self.interests.deliver(subject.clone(), batch);
        }
    }

    fn listed(&mut self, now: Instant, listing: Option<PeerListing>) {
        if let (Some(greeting), Some(listing)) = (&mut self.greeting, &listing) {
            greeting.listed(listing, self.generation, &mut self.effects);
        }
        self.flush();
        if let (Some(closing), Some(listing)) = (&mut self.closing, &listing) {
            closing.listed(listing);
        }
        self.directory.listed(listing);
        if self.directory.is_complete() {
            self.update_peers(now);
        }
    }

    /// Handles a report that frames to or from `peer` may be lost. `returned` is a frame that
    /// certainly did not arrive, if any. `is_resent` is set if the channel to the peer resends lost
    /// frames.
    pub(super) fn lost(
        &mut self,
        now: Instant,
        peer: &NodeId,
        returned: Option<&HubFrame>,
        is_resent: bool,
    ) {
        match returned {
            Some(HubFrame::Forward(number, ..)) => {
                self.forwards.retry(now, *number, &mut self.effects);
            }
            Some(_) => {}
            None => self.forwards.lost(peer, &mut self.effects),
        }
        self.interests.delayed(now, peer);
        if !is_resent {
            self.remote_subscribers.lost(peer);
            self.interests.lost(now, peer);
            if let Some(closing) = &mut self.closing {
                closing.give_up(peer);
            }
        }
        self.settle(now);
    }

    fn close(&mut self, now: Instant) {
        self.clients.retain(|_, at| now < *at + CLIENT_LAG);
        self.closing =
            Some(Closing::new(now, self.generation, self.clients.keys().cloned().collect()));
        (self.remote_subscribers.is_closing, self.states) = (true, WatchedActors::default());
        let subscribers = self.remote_subscribers.transient_subscribers();
        for node in self.interests.clear() {
            // Skip the nodes that subscribe here, or still may. They get their `Goodbye` later,
            // after this node's last messages.
            if !subscribers.contains(&node)
                && self.greeting.as_ref().is_none_or(|it| !it.awaits(&node))
            {
                self.effects.push_back(Effect::Send(node, HubFrame::Goodbye(self.generation)));
            }
        }
        self.flush();
    }

    /// Sends a stopping node's final message positions to each subscriber of topics or actors, once
    /// that subscriber has finished registering.
    fn flush(&mut self) {
        let Some(closing) = &mut self.closing else { return };
        for peer in self.remote_subscribers.transient_subscribers() {
            if !closing.has_flushed(&peer)
                && self.greeting.as_ref().is_none_or(|it| !it.awaits(&peer))
            {
                self.remote_subscribers.send_positions(&peer, &mut self.effects);
                closing.flush(peer, &mut self.effects);
            }
        }
    }

    fn receive(&mut self, now: Instant, from: NodeId, frame: HubFrame) {
        let effects = &mut self.effects;
        match frame {
            HubFrame::Subscribe(subjects) => {
                // Send the `Hello` first, so that the subscriber knows which generation answers.
                // Its frame may have been meant for this node's previous process.
                if self.greeting.as_ref().is_some_and(|it| !it.is_sent()) {
                    effects.push_back(Effect::Send(from.clone(), HubFrame::Hello(self.generation)));
                }
                self.remote_subscribers.register(now, &from, subjects, effects);
            }
            HubFrame::Unsubscribe(subject) => {
                // Ignore the frame until the peer has answered the `Hello`, because it may be meant
                // for this node's previous process. At worst, the subscription stays until it
                // expires.
                if self.greeting.as_ref().is_none_or(|it| !it.awaits(&from)) {
                    self.remote_subscribers.remove(&from, subject, effects);
                }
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
                if subject.is_topic() && self.interests.is_from_unlisted(&from, &subject) {
                    self.directory.heard_unlisted(&from);
                    self.update_peers(now);
                }
                self.interests.receive(now, &from, subject, at, messages);
            }
            HubFrame::Probe(bytes) => effects.push_back(Effect::Send(from, HubFrame::Echo(bytes))),
            HubFrame::Echo(bytes) => {
                self.remote_subscribers.confirm(&from, bytes, effects);
                if let Some(closing) = &mut self.closing {
                    closing.confirm(&from, bytes);
                }
            }
            HubFrame::Forward(number, subject @ Subject::Topic(..), message) => {
                if let Some(closing) = &mut self.closing {
                    return closing.refuse(from, number);
                }
                if self.clients.insert(from.clone(), now).is_none() {
                    self.clients.retain(|_, at| now < *at + CLIENT_LAG);
                }
                self.publish(&subject, vec![message]);
                self.effects.push_back(Effect::Send(from, HubFrame::Forwarded(number)));
            }
            HubFrame::Forwarded(number) => self.forwards.confirm(now, number, effects),
            HubFrame::Refused(number) => self.forwards.retry(now, number, effects),
            HubFrame::Hello(generation) => {
                self.directory.greeted(&from, generation);
                self.update_peers(now);
                self.effects.push_back(Effect::Send(from, HubFrame::Registered(generation)));
            }
            HubFrame::Registered(generation) => {
                if let Some(greeting) =
                    self.greeting.as_mut().filter(|_| generation == self.generation)
                {
                    greeting.answered(&from);
                    self.flush();
                }
            }
            HubFrame::Goodbye(generation) => {
                self.remote_subscribers.remove_all(&from, effects);
                if let Some(closing) = &mut self.closing {
                    closing.give_up(&from);
                }
                self.forwards.departed(&from);
                self.directory.departed(now, &from, generation);
                self.update_peers(now);
            }
            // A client can publish only on topics, so ignore any other `Forward`. `PeerChannel`
            // handles numbered frames and receipts.
            HubFrame::Forward(..) | HubFrame::Numbered(_) | HubFrame::Receipt(..) => {}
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
        self.states.begin_check(&mut self.effects);
        if self.greeting.take_if(|it| it.is_over(now)).is_some() {
            self.remote_subscribers.drop_first_messages(&mut self.effects);
        }
        if let Some(closing) = &mut self.closing {
            self.directory.set_entered(now, false, &mut self.effects);
            closing.advance(
                now,
                self.greeting.is_some() || self.directory.is_active(),
                &mut self.effects,
            );
        } else if self.interests.has_transient() {
            self.directory.set_entered(now, true, &mut self.effects);
        }
        let is_active = self.needs_peers()
            || !self.remote_subscribers.is_empty()
            || self.directory.is_active()
            || self.greeting.is_some()
            || self.closing.is_some();
        self.tick_at = is_active.then_some(self.tick_at.unwrap_or(now + TICK));
    }
}

impl Machine for Hub {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Open(generation) => {
                (self.generation, self.greeting) = (generation, Some(Greeting::new(now)));
                self.remote_subscribers.keep_first_messages();
                self.directory.list(now, false, &mut self.effects);
            }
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
                self.forwards.push(now, number, subject, message);
                self.find_peers();
            }
            Input::Frame(from, frame) => self.receive(now, from, frame),
            Input::Lost(peer) => self.lost(now, &peer, None, false),
            Input::Returned(peer, frame) => self.lost(now, &peer, Some(&frame), false),
            Input::Peers(view) => {
                (self.is_finding_peers, self.directory.view) = (false, view);
                self.update_peers(now);
            }
            Input::Listed(listing) => self.listed(now, listing),
            Input::Close => self.close(now),
            Input::Versions(versions) => self.states.end_check(now, &versions, &mut self.effects),
            Input::Read(states) => self.states.end_read(now, states, &mut self.effects),
        }
        self.settle(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.tick_at.take_if(|at| *at <= now).is_some() {
            self.remote_subscribers.tick(now, &mut self.effects);
            self.states.tick(now, &mut self.effects);
            let is_waiting = self.greeting.is_some()
                || self.closing.as_ref().is_some_and(Closing::is_flushing)
                || self.interests.is_waiting(now);
            self.directory.tick(now, self.interests.has_transient(), is_waiting, &mut self.effects);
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
