//! The failure detector: chooses members to probe, interprets replies and timeouts, and piggybacks
//! gossip on its datagrams.
//!
//! Invariants:
//!
//! - A verdict is given only for a round in which this node's own timers fired on time.
//! - A reply counts only if it comes from the process that was probed.
//! - Each part of a datagram is measured before it is added, so no datagram exceeds the size limit.
//! - A datagram to a member that is not considered alive carries that member's record first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use crate::id::{Generation, NodeId, Owner};
use crate::limits::STRANGER_REPLIES_MAX;
use crate::load::LoadReport;
use crate::machine::Machine;
use crate::member::{Member, MemberState};
use crate::membership::dissemination::send_limit;
use crate::membership::health::{Health, LocalHealth, is_late};
use crate::membership::parts::Parts;
use crate::membership::records::Records;
use crate::membership::round_trip::RoundTrips;
use crate::membership::suspicion::{self, Suspicions, Timing};
use crate::membership::{Changed, Heard, SwimConfig, Verdict};
use crate::time::Instant;
use crate::wire::datagram::{Addressee, Body, Datagram, Sender};

mod composer;
mod effect;
mod isolation;
mod others;
mod probes;
mod relay;
mod round;
mod silence;

#[cfg(test)]
mod tests;

pub use effect::{Counters, Effect, Input};

use composer::{Composer, Outgoing, Piggyback};
use isolation::Isolation;
use others::Others;
use probes::{Probe, Probes};
use relay::{Asker, Relays};
use round::Round;
use silence::Silence;

/// Members that are told of a departure at once, and again each period while the node still runs.
const LEAVE_FANOUT: usize = 8;

/// Half of the periods for which a change of this node's record is news, in the smallest mesh.
const KNOWN_PERIODS: u32 = 10;

/// Periods that a member has to answer its first ping while nobody has answered any: it may be far.
const FIRST_ANSWER_PERIODS: u32 = 2;

/// Times in a period that news is told.
const TELLS_PER_PERIOD: u32 = 5;

/// How many others are told each time.
const TOLD_AT_ONCE: usize = 3;

/// Members that passed on an accusation of this node, and are told of its refutation, beside others at random.
const INFORMANTS_MAX: usize = 8;

/// Periods of this node, as long as they are, that a suspicion lasts at least.
const SUSPECT_PERIODS: u32 = 3;

/// Suspects that this node's own probes accused and that it goes on pinging, once a period each: a
/// suspicion must not stand because one datagram was lost.
const ACCUSED_MAX: usize = 8;

/// Members that are asked whether they hear this node, after each probe without a word of anybody.
const PINGED_AT_ONCE: usize = 3;

/// The failure detector of one node.
///
/// [`Input::Start`] comes once, before any other input but [`Input::Load`].
#[derive(Debug)]
pub struct Detector {
    config: SwimConfig,
    composer: Composer,
    rng: fastrand::Rng,
    /// Everybody else, as members last said.
    peers: Others,
    round: Round,
    probes: Probes,
    round_trips: RoundTrips,
    relays: Relays,
    suspicions: Suspicions,
    /// Those that this node's own probes found silent, while the suspicion stands.
    accused: BTreeSet<NodeId>,
    /// Who passed on an accusation of this node that it has not refuted yet.
    informants: BTreeMap<NodeId, SocketAddr>,
    health: Health,
    isolation: Isolation,
    silence: Silence,
    parts: Parts,
    period_at: Option<Instant>,
    /// When news is told that no ping has taken along yet.
    news_at: Option<Instant>,
    stranger_replies: u32,
    seq: u32,
    stream_id: u64,
    counters: Counters,
    effects: VecDeque<Effect>,
}

impl Detector {
    /// A detector for `me`, with its randomness from `seed`. It does nothing before
    /// [`Input::Start`].
    pub fn new(config: SwimConfig, me: Member, seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let seq = rng.u32(..);
        Self {
            config,
            composer: Composer::new(me),
            rng,
            peers: Others::default(),
            round: Round::default(),
            probes: Probes::default(),
            round_trips: RoundTrips::default(),
            relays: Relays::default(),
            suspicions: Suspicions::default(),
            accused: BTreeSet::new(),
            informants: BTreeMap::new(),
            health: Health::default(),
            isolation: Isolation::default(),
            silence: Silence::default(),
            parts: Parts::default(),
            period_at: None,
            news_at: None,
            stranger_replies: 0,
            seq,
            stream_id: 0,
            counters: Counters::default(),
            effects: VecDeque::new(),
        }
    }

    /// Keeps records in common with others. Before the first input.
    pub fn share_records(&mut self, records: Records) {
        self.peers.records = records;
    }

    /// Leaves out parts of Lifeguard, to see what they are worth. Before the first input.
    #[cfg(feature = "sim")]
    pub fn keep_only(&mut self, parts: Parts) {
        self.parts = parts;
        self.composer.has_buddy = parts.buddy;
    }

    /// The last probe that began, while it is in flight: its number, and whom it is of.
    pub fn probing(&self) -> Option<(u32, &NodeId)> {
        self.probes.latest()
    }

    /// The smoothed round trip to a member that has answered.
    pub fn round_trip(&self, id: &NodeId) -> Option<Duration> {
        self.round_trips.of(id)
    }

    /// What was counted.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// How well this node does, by its own judgement.
    pub fn health(&self) -> LocalHealth {
        LocalHealth::new(self.health.score(), self.isolation.is_isolated())
    }

    /// The round trips to the members that have answered.
    pub fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    /// Members that are suspected here.
    pub fn suspects(&self) -> usize {
        self.suspicions.len()
    }

    /// Updates still to be spread.
    pub fn queued_updates(&self) -> usize {
        self.composer.queue.len()
    }

    /// Indirect probes in flight for others.
    pub fn open_relays(&self) -> usize {
        self.relays.len()
    }

    /// Returns the members that leave pings unanswered, if they have changed since the last call.
    pub fn take_silent(&mut self) -> Option<BTreeSet<Owner>> {
        self.silence.take_change()
    }

    // Inputs.

    fn start(&mut self, now: Instant) {
        self.composer.set_me(self.me().clone(), self.known_at(now));
        let phase = self.rng.u64(0..=crate::time::micros(self.config.protocol_period));
        self.period_at = Some(now + Duration::from_micros(phase));
        self.want_to_tell(now);
    }

    fn handle_changed(&mut self, now: Instant, changed: Changed) {
        self.notice_lateness(now);
        for id in &changed.forgotten {
            self.remove(id);
        }
        for member in changed.members {
            if member.id == self.me().id {
                self.adopt_own(now, member);
            } else {
                self.adopt(now, member, !changed.by_exchange);
            }
        }
    }

    fn handle_datagram(&mut self, now: Instant, from: SocketAddr, datagram: Datagram) {
        self.notice_lateness(now);
        let Datagram { from: sender, body, updates, loads } = datagram;
        if sender.node == self.me().id && sender.generation == self.me().generation {
            self.counters.echoes += 1;
            return;
        }
        self.note_informant(&sender, from, &updates);
        self.hear(now, &sender, updates, loads);
        if matches!(body, Body::Ack { .. } | Body::AckRelay { .. } | Body::Nack { .. }) {
            self.note_contact(now);
        }
        match body {
            Body::Ping { seq, to } => self.answer_ping(now, from, &sender, seq, &to),
            Body::Ack { seq } => self.take_ack(now, seq, &sender),
            Body::AckRelay { seq, target } => self.take_answer(seq, &target),
            Body::Nack { seq } => self.take_nack(now, seq),
            Body::PingReq { seq, target, addr } => {
                self.begin_relay(now, from, sender, seq, &target, addr);
            }
            _ => {}
        }
    }

    fn handle_stream_pinged(&mut self, now: Instant, id: u64, by: Option<Sender>) {
        self.notice_lateness(now);
        // A stream that is led back to this node shows nothing of others.
        let Some(by) = by.filter(|by| by.node != self.me().id) else {
            self.probes.stream_failed(now, id);
            return;
        };
        self.note_contact(now);
        if let Some(seq) = self.probes.of_stream(id) {
            let before = self.counters.probes_answered;
            self.take_answer(seq, &by);
            self.counters.probes_answered_by_stream += self.counters.probes_answered - before;
        }
    }

    fn handle_leave(&mut self, now: Instant) {
        let me = Member { state: MemberState::Left, ..self.me().clone() };
        self.composer.set_me(me, self.known_at(now));
        self.announce_leave(now);
    }

    // The detector's copy of the member table.

    fn adopt_own(&mut self, now: Instant, member: Member) {
        let is_next = member.generation_at() == self.me().generation_at()
            && member.incarnation > self.me().incarnation;
        // Nobody has accused a node that says something else of itself.
        let is_accused = is_next && member.tags == self.me().tags;
        let leaves = member.state == MemberState::Left && self.me().state != MemberState::Left;
        self.composer.set_me(member, self.known_at(now));
        if is_accused && self.parts.local_health {
            self.health.accused();
        }
        if is_next {
            self.announce_own_record(now);
        }
        if leaves {
            self.announce_leave(now);
        }
    }

    fn adopt(&mut self, now: Instant, member: Member, is_to_spread: bool) {
        let id = member.id.clone();
        let was_present = self.peers.is_present(&id);
        match (was_present, member.is_present()) {
            (false, true) => {
                self.round.insert(&mut self.rng, id.clone());
            }
            (true, false) => {
                self.round.remove(&id);
                self.composer.loads.remove(&id);
            }
            _ => {}
        }
        self.probes.forget(&id, Some(&member).filter(|member| member.is_present()));
        self.peers.insert(member.clone());
        if member.state == MemberState::Suspect {
            let timing = self.suspicion_timing();
            self.suspicions.start(&member, now, &timing);
        } else {
            self.suspicions.stop(&id);
            self.accused.remove(&id);
        }
        let is_accused = matches!(member.state, MemberState::Suspect | MemberState::Dead);
        // Who is suspected has to hear of it, however many there are; but not of who hears nobody.
        let is_for_all = is_to_spread || member.state == MemberState::Suspect;
        if is_for_all && !(is_accused && self.isolation.is_isolated()) {
            self.composer.queue.push(member);
            self.want_to_tell(now);
        } else {
            self.composer.queue.forget(&id);
        }
    }

    /// When all know of a change of this node's record: who suspects it hears of its refutation before that ends.
    fn known_at(&self, now: Instant) -> Instant {
        now + 2 * self.suspicion_timing().min.max(KNOWN_PERIODS * self.config.protocol_period)
    }

    fn remove(&mut self, id: &NodeId) {
        if self.peers.remove(id) {
            self.round.remove(id);
        }
        self.probes.forget(id, None);
        self.round_trips.forget(id);
        self.silence.forget(id);
        self.suspicions.stop(id);
        self.accused.remove(id);
        self.composer.queue.forget(id);
        self.composer.loads.remove(id);
    }

    fn me(&self) -> &Member {
        &self.composer.me
    }

    /// Present members, this node included.
    fn members(&self) -> usize {
        self.peers.present() + 1
    }

    // Received datagrams.

    /// Passes on to members what they do not know yet.
    fn hear(
        &mut self,
        now: Instant,
        from: &Sender,
        mut updates: Vec<Member>,
        mut loads: Vec<LoadReport>,
    ) {
        self.note_known(now, &updates);
        // Who is dead here was cut off or stood still, and accuses whom it did not hear. It is told of its death
        // in the answer, and heard again once it has refuted that.
        let believes = !self.parts.own_verdicts;
        let is_dead = self.peers.get(&from.node).is_some_and(|known| {
            known.state == MemberState::Dead && known.generation >= from.generation && !believes
        });
        updates.retain(|update| {
            if update.id == self.me().id {
                return self.me().precedence() < update.precedence();
            }
            let accuses = matches!(update.state, MemberState::Suspect | MemberState::Dead);
            if is_dead && accuses && update.id != from.node {
                return false;
            }
            self.peers.get(&update.id).is_none_or(|known| {
                let is_greater = believes && known.precedence() < update.precedence();
                is_greater || known.after(update).is_some()
            })
        });
        loads.retain(|report| {
            self.peers.is_present(&report.node) && self.composer.loads.observe(now, report)
        });
        if !updates.is_empty() || !loads.is_empty() {
            let from = from.node.clone();
            self.effects.push_back(Effect::Heard(Heard { from, updates, loads }));
        }
    }

    fn answer_ping(
        &mut self,
        now: Instant,
        from: SocketAddr,
        sender: &Sender,
        seq: u32,
        to: &NodeId,
    ) {
        if *to != self.me().id {
            self.counters.pings_misaddressed += 1;
            return;
        }
        let stranger = !self.peers.is_present(&sender.node);
        if stranger {
            if self.stranger_replies == STRANGER_REPLIES_MAX {
                self.counters.stranger_replies_withheld += 1;
                return;
            }
            self.stranger_replies += 1;
        }
        let news = if stranger { Piggyback::None } else { Piggyback::All };
        self.transmit(now, from, &sender.node, Some(sender.generation), Body::Ack { seq }, news);
    }

    fn take_ack(&mut self, now: Instant, seq: u32, sender: &Sender) {
        self.silence.forget(&sender.node);
        if let Some(asker) = self.relays.answered(seq, &sender.node) {
            let body = Body::AckRelay { seq: asker.seq, target: sender.clone() };
            self.transmit(now, asker.addr, &asker.id, None, body, Piggyback::All);
            return;
        }
        if let Some(took) = self.probes.round_trip(now, seq, &sender.node)
            && self.peers.get(&sender.node).is_some()
        {
            self.round_trips.observe(&sender.node, took);
        }
        self.take_answer(seq, sender);
    }

    fn take_answer(&mut self, seq: u32, by: &Sender) {
        if self.probes.answered(seq, by) {
            self.counters.probes_answered += 1;
            self.health.probe_answered();
        } else {
            self.counters.answers_unexpected += 1;
        }
    }

    fn take_nack(&mut self, now: Instant, seq: u32) {
        match self.probes.get_mut(seq) {
            Some(probe) if probe.nacks < probe.helpers => {
                probe.nacks += 1;
                probe.end_if_decided(now);
            }
            _ => self.counters.answers_unexpected += 1,
        }
    }

    /// Pings `target` for a member that got no answer. Only members may ask: a stranger could make
    /// this node send datagrams to anyone.
    fn begin_relay(
        &mut self,
        now: Instant,
        from: SocketAddr,
        asker: Sender,
        seq: u32,
        target: &NodeId,
        addr: SocketAddr,
    ) {
        let is_member = self.peers.is_present(&asker.node);
        let own_seq = self.next_seq();
        let asker = Asker { id: asker.node, addr: from, seq };
        let answers = self.round_trips.timeout(target).unwrap_or_default();
        let times = [self.config.protocol_period, answers];
        if !is_member
            || *target == self.me().id
            || !self.relays.begin(now, times, own_seq, target.clone(), asker)
        {
            self.counters.relays_refused += 1;
            return;
        }
        let body = Body::Ping { seq: own_seq, to: target.clone() };
        self.transmit(now, addr, target, None, body, Piggyback::All);
    }

    // Timers and probes.

    /// When something is due of which the lateness counts.
    fn next_duty(&self) -> Option<Instant> {
        let (relays, suspicions) = (self.relays.next_at(), self.suspicions.next_deadline());
        [self.period_at, self.probes.next_at(), relays, suspicions].into_iter().flatten().min()
    }

    /// A node that was stalled has heard nobody: the probes in flight prove nothing, and no
    /// suspicion may end for the time in which its refutation could not be heard, and a period more
    /// to hear what waits in the socket.
    fn notice_lateness(&mut self, now: Instant) {
        let Some(due) = self.next_duty().filter(|_| self.parts.local_health) else { return };
        let lateness = now.saturating_since(due);
        if !is_late(lateness, self.config.protocol_period) {
            return;
        }
        self.health.late();
        self.counters.rounds_voided += 1;
        self.probes.clear();
        self.relays.clear();
        self.isolation.void();
        // Lateness that is shorter than a period loses nothing that was sent: a node that always is late would else
        // never come to an end.
        let period = self.config.protocol_period;
        self.suspicions.postpone(if lateness < period { lateness } else { lateness + period });
        if let Some(at) = self.period_at {
            self.period_at = Some(at.max(now));
        }
    }

    fn send_nacks(&mut self, now: Instant) {
        for asker in self.relays.silent(now) {
            let body = Body::Nack { seq: asker.seq };
            self.transmit(now, asker.addr, &asker.id, None, body, Piggyback::All);
        }
    }

    fn turn_period(&mut self, now: Instant) {
        self.stranger_replies = 0;
        let period = self.own_period();
        self.period_at = Some(now + period);
        if self.me().state == MemberState::Left {
            self.announce_leave(now);
            return;
        }
        if let Some(target) = self.round.advance(&mut self.rng) {
            self.begin_probe(now, &target, period);
        }
        for id in self.accused.clone() {
            let seq = self.next_seq();
            let addr = self.peers[&id].gossip;
            self.transmit(now, addr, &id, None, Body::Ping { seq, to: id.clone() }, Piggyback::All);
        }
    }

    /// A period as long as this node's health asks for. Who hears nobody is to know soon whether it is cut off, and when
    /// it is so no longer: it does not ask less often.
    fn own_period(&self) -> Duration {
        let period = self.config.protocol_period;
        if self.isolation.is_doubtful() { period } else { self.health.stretched(period) }
    }

    fn begin_probe(&mut self, now: Instant, target: &NodeId, period: Duration) {
        let seq = self.next_seq();
        let member = &self.peers[target];
        let addr = member.gossip;
        let answers = self.round_trips.timeout(target).unwrap_or(FIRST_ANSWER_PERIODS * period);
        self.probes.begin(now, seq, member, period, answers);
        self.counters.probes += 1;
        let body = Body::Ping { seq, to: target.clone() };
        self.transmit(now, addr, target, None, body, Piggyback::All);
    }

    fn probe_indirectly(&mut self, now: Instant, seq: u32, probe: &Probe) {
        let (target, addr) = (&probe.target, probe.process.gossip);
        self.silence.missed(target, probe.process.generation);
        let helpers =
            self.peers.choose(&mut self.rng, self.config.indirect_ping_count, Some(target));
        self.stream_id += 1;
        let stream = self.stream_id;
        if let Some(probe) = self.probes.get_mut(seq) {
            probe.helpers = helpers.len();
            probe.stream = Some(stream);
        }
        for (id, helper) in helpers {
            let body = Body::PingReq { seq, target: target.clone(), addr };
            self.transmit(now, helper, &id, None, body, Piggyback::All);
        }
        let target = target.clone();
        self.effects.push_back(Effect::StreamPing { id: stream, to: addr, target });
    }

    // Suspicions: which members this node suspects, and when each suspicion times out.

    fn end_probes(&mut self, now: Instant) {
        while let Some(probe) = self.probes.take_failed(now) {
            self.counters.probes_failed += 1;
            if self.parts.local_health {
                self.health.probe_failed(probe.helpers - probe.nacks);
            }
            if !self.testifies(now, &probe) {
                self.counters.accusations_withheld += 1;
                continue;
            }
            self.counters.accusations += 1;
            if self.accused.len() < ACCUSED_MAX {
                self.accused.insert(probe.target.clone());
            }
            self.effects.push_back(Effect::Verdict(Verdict {
                id: probe.target,
                generation: probe.process.generation,
                incarnation: probe.incarnation,
                state: MemberState::Suspect,
            }));
        }
    }

    /// Whether a probe that failed says something of its target, and not of this node alone.
    fn testifies(&mut self, now: Instant, probe: &Probe) -> bool {
        if !self.isolation.is_silent_since(probe.began) || !self.parts.own_verdicts {
            return true;
        }
        if self.isolation.unanswered(now) {
            self.effects.push_back(Effect::Isolated(true));
        }
        // They may be dead, and others live.
        for (id, addr) in self.peers.choose(&mut self.rng, PINGED_AT_ONCE, Some(&probe.target)) {
            let seq = self.next_seq();
            let body = Body::Ping { seq, to: id.clone() };
            self.transmit(now, addr, &id, None, body, Piggyback::All);
        }
        // Where there is nobody else to ask, its silence is all that there is to go by.
        self.isolation.is_isolated() || probe.helpers == 0
    }

    /// Somebody has answered: it heard this node, and is heard.
    fn note_contact(&mut self, now: Instant) {
        let Some(since) = self.isolation.answered(now) else { return };
        self.effects.push_back(Effect::Isolated(false));
        // What this node believes of them it has told nobody yet, them neither.
        self.suspicions.postpone(now.saturating_since(since));
        for suspect in self.peers.suspects().cloned().collect::<Vec<_>>() {
            self.composer.queue.push(suspect);
        }
        self.want_to_tell(now);
    }

    /// How long suspicions stand now. While this node does not trust itself, and asks less often, a suspect is asked
    /// some times all the same.
    fn suspicion_timing(&self) -> Timing {
        let (period, members) = (self.config.protocol_period, self.members());
        let min = suspicion::timeout(self.config.suspicion_multiplier, members, period);
        let min = min.max(SUSPECT_PERIODS * self.own_period());
        let others = u32::try_from(members.saturating_sub(2)).unwrap_or(u32::MAX);
        Timing {
            min,
            max: suspicion::MAX_FACTOR * min,
            expected: if self.parts.confirmations {
                others.min(suspicion::CONFIRMATIONS)
            } else {
                0
            },
            pause: period / suspicion::starts_max(members),
            period,
        }
    }

    fn end_suspicions(&mut self, now: Instant) {
        let timing = self.suspicion_timing();
        while let Some((id, suspicion)) = self.suspicions.pop_ended(now, &timing) {
            self.effects.push_back(Effect::Verdict(Verdict {
                id,
                generation: suspicion.generation,
                incarnation: suspicion.incarnation,
                state: MemberState::Dead,
            }));
        }
    }

    // Gossip updates and refutations between probes.
    //
    // Pings and acks carry updates, but they are infrequent. While updates are pending, a node also
    // sends them to a few peers several times per protocol period, so that all members learn of a
    // death within two periods. Each update is sent sooner but no more often, and a mesh without
    // updates sends no extra traffic.

    /// There is news. It is told while this node takes part.
    fn want_to_tell(&mut self, now: Instant) {
        if self.period_at.is_some() && self.me().state != MemberState::Left {
            let pause = self.config.protocol_period / TELLS_PER_PERIOD;
            self.news_at.get_or_insert(now + pause);
        }
    }

    /// Tells news, if it is time to, and there still is some.
    fn tell_news(&mut self, now: Instant) {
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
    fn announce_own_record(&mut self, now: Instant) {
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

    fn announce_leave(&mut self, now: Instant) {
        self.probes.clear();
        for (id, addr) in self.peers.choose(&mut self.rng, LEAVE_FANOUT, None) {
            self.transmit(now, addr, &id, None, Body::Leave, Piggyback::All);
        }
    }

    fn note_informant(&mut self, sender: &Sender, from: SocketAddr, updates: &[Member]) {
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
    fn note_known(&mut self, now: Instant, updates: &[Member]) {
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

    // Sending datagrams.

    /// How often an update is sent.
    fn send_limit(&self) -> u32 {
        send_limit(self.config.retransmit_multiplier, self.members())
    }

    fn next_seq(&mut self) -> u32 {
        self.seq = self.seq.wrapping_add(1);
        self.seq
    }

    fn transmit(
        &mut self,
        now: Instant,
        to: SocketAddr,
        receiver: &NodeId,
        receiver_generation: Option<Generation>,
        body: Body,
        news: Piggyback,
    ) {
        let outgoing = Outgoing { receiver, receiver_generation, body, news };
        let message = self.composer.compose(now, outgoing, self.send_limit(), &self.peers);
        let generation = receiver_generation.max(self.peers.get(receiver).map(|it| it.generation));
        let addressee =
            Addressee { node: receiver.clone(), generation: generation.unwrap_or_default() };
        self.effects.push_back(Effect::Transmit { to, addressee, message });
    }
}

impl Machine for Detector {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Start => self.start(now),
            Input::Load(load) => self.composer.load = Some(load),
            Input::Changed(changed) => self.handle_changed(now, changed),
            Input::Datagram { from, datagram } => self.handle_datagram(now, from, datagram),
            Input::StreamPinged { id, by } => self.handle_stream_pinged(now, id, by),
            Input::Leave => self.handle_leave(now),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.notice_lateness(now);
        self.send_nacks(now);
        self.end_suspicions(now);
        self.end_probes(now);
        if self.period_at.is_some_and(|at| at <= now) {
            self.turn_period(now);
        }
        while let Some((seq, probe)) = self.probes.take_indirect(now) {
            self.probe_indirectly(now, seq, &probe);
        }
        self.tell_news(now);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        [self.next_duty(), self.news_at].into_iter().flatten().min()
    }
}
