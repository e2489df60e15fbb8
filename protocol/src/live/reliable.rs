//! [`ReliableHub`], which passes a hub's frames through a channel for each peer.

use indexmap::IndexMap;

use super::bounds::TICK;
use super::channel::PeerChannel;
use super::effect::{Effect, Effects};
use super::frame::HubFrame;
use super::hub::{Hub, Input};
use crate::id::NodeId;
use crate::machine::Machine;
use crate::time::Instant;

#[derive(Debug)]
struct PeerChannels {
    by_peer: IndexMap<NodeId, PeerChannel>,
    last_sequence: u64,
}

impl PeerChannels {
    fn of(&mut self, now: Instant, peer: &NodeId) -> &mut PeerChannel {
        self.by_peer.entry(peer.clone()).or_insert_with(|| {
            self.last_sequence = self.last_sequence.wrapping_add(1);
            PeerChannel::new(now, peer.clone(), self.last_sequence)
        })
    }
}

/// A [`Hub`] whose frames survive a change of route and a short outage.
#[derive(Debug)]
pub struct ReliableHub {
    hub: Hub,
    channels: PeerChannels,
    tick_at: Option<Instant>,
    effects: Effects,
}

impl ReliableHub {
    /// Creates a hub. `random` distinguishes its frames from those of an earlier process.
    pub fn new(random: u64) -> Self {
        let channels = PeerChannels { by_peer: IndexMap::new(), last_sequence: random };
        Self { hub: Hub::new(random), channels, tick_at: None, effects: Effects::new() }
    }

    /// See [`Hub::take_dropped`].
    pub fn take_dropped(&mut self) -> usize {
        self.hub.take_dropped()
    }

    /// See [`Hub::keeps_states`].
    pub fn keeps_states(&self) -> bool {
        self.hub.keeps_states()
    }

    fn receive(&mut self, now: Instant, from: &NodeId, frame: HubFrame) {
        let mut plain = self.channels.of(now, from).receive(now, frame);
        while let Some(frame) = plain.take().or_else(|| self.channels.of(now, from).next_frame()) {
            self.hub.handle(now, Input::Frame(from.clone(), frame));
            // Send the hub's replies before taking the next frame, because each reply carries a
            // receipt for exactly the frames handled before it.
            self.settle(now);
        }
    }

    fn lost(&mut self, now: Instant, peer: &NodeId, returned: Option<&HubFrame>) {
        let mut is_resent = false;
        if let Some(channel) = self.channels.by_peer.get_mut(peer) {
            channel.lost(now, &mut self.effects);
            // A peer that has never answered is probably gone, so the hub does not wait for it.
            is_resent = channel.has_answered();
        }
        self.hub.lost(now, peer, returned, is_resent);
    }

    fn settle(&mut self, now: Instant) {
        while let Some(effect) = self.hub.poll_effect() {
            match effect {
                Effect::Send(to, frame) => {
                    self.channels.of(now, &to).send(now, frame, &mut self.effects);
                }
                other => self.effects.push_back(other),
            }
        }
        self.tick_at =
            (!self.channels.by_peer.is_empty()).then_some(self.tick_at.unwrap_or(now + TICK));
    }
}

impl Machine for ReliableHub {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Frame(from, frame) => self.receive(now, &from, frame),
            Input::Lost(peer) => self.lost(now, &peer, None),
            Input::Returned(peer, frame) => self.lost(now, &peer, Some(&frame)),
            other => self.hub.handle(now, other),
        }
        self.settle(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.tick_at.take_if(|at| *at <= now).is_some() {
            self.channels.by_peer.retain(|peer, channel| {
                if channel.tick(now, &mut self.effects) {
                    self.hub.handle(now, Input::Lost(peer.clone()));
                }
                !channel.is_idle(now)
            });
        }
        self.hub.handle_timeout(now);
        self.settle(now);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.tick_at.into_iter().chain(self.hub.poll_timeout()).min()
    }
}
