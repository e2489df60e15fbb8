//! Sends gossip updates and refutations between probes.
//!
//! Pings and acks carry updates, but they are infrequent. While updates are pending, a node also
//! sends them to a few peers several times per protocol period, so that all members learn of a
//! death within two periods. Each update is sent sooner but no more often, and a mesh without
//! updates sends no extra traffic.

use std::net::SocketAddr;

use super::Detector;
use super::composer::Piggyback;
use crate::member::{Member, MemberState};
use crate::time::Instant;
use crate::wire::datagram::{Body, Sender};

/// Times in a period that news is told.
const TELLS_PER_PERIOD: u32 = 5;

/// How many others are told each time.
const TOLD_AT_ONCE: usize = 3;

/// Members that passed on an accusation of this node, and are told of its refutation, beside others at random.
const INFORMANTS_MAX: usize = 8;

impl Detector {
    /// There is news. It is told while this node takes part.
    pub(super) fn want_to_tell(&mut self, now: Instant) {
        if self.period_at.is_some() && self.me().state != MemberState::Left {
            let pause = self.config.protocol_period / TELLS_PER_PERIOD;
            self.news_at.get_or_insert(now + pause);
        }
    }

    /// Tells news, if it is time to, and there still is some.
    pub(super) fn tell_news(&mut self, now: Instant) {
        // Of two neither has to be told of the other.
        let has_readers = !self.composer.queue.is_empty() && self.members() > 2;
        if self.news_at.take_if(|at| *at <= now).is_none() || !has_readers {
            return;
        }
        for _ in 0..TOLD_AT_ONCE {
            let Some(id) = self.round.any(&mut self.rng) else { return };
            let addr = self.peers[&id].gossip;
            self.transmit(now, addr, &id, None, Body::Updates, Piggyback::All);
        }
        self.want_to_tell(now);
    }

    /// Tells those who passed an accusation on, if any did, and some others what this node says of itself now, without
    /// waiting for a ping: a suspicion may run.
    pub(super) fn announce_own_record(&mut self, now: Instant) {
        let mut told = std::mem::take(&mut self.informants);
        for (id, addr) in self.peers.choose(&mut self.rng, self.config.indirect_ping_count, None) {
            told.entry(id).or_insert(addr);
        }
        for (id, addr) in told {
            let seq = self.next_seq();
            let body = Body::Ping { seq, to: id.clone() };
            self.transmit(now, addr, &id, None, body, Piggyback::All);
        }
    }

    pub(super) fn note_informant(&mut self, sender: &Sender, from: SocketAddr, updates: &[Member]) {
        let accuses = |update: &Member| {
            update.generation_at() == self.me().generation_at()
                && update.precedence() > self.me().precedence()
        };
        if updates.iter().any(|update| update.id == self.me().id && accuses(update))
            && self.informants.len() < INFORMANTS_MAX
        {
            self.informants.insert(sender.node.clone(), from);
        }
    }

    /// What somebody else says needs not be told to them: it counts as if it had been. And who has an older record of
    /// this node gets the newest.
    pub(super) fn note_known(&mut self, now: Instant, updates: &[Member]) {
        let me = self.me();
        if updates.iter().any(|it| it.id == me.id && it.precedence() < me.precedence()) {
            self.composer.set_me(me.clone(), self.known_at(now));
        }
        let limit = self.send_limit();
        let is_known = |update: &&Member| {
            self.peers.get(&update.id).is_some_and(|known| {
                known.precedence() == update.precedence() && !update.accusers.lacks(&known.accusers)
            })
        };
        for update in updates.iter().filter(is_known) {
            self.composer.queue.heard(&update.id, limit);
        }
    }
}
