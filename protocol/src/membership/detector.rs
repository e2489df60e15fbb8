//! The failure detector: chooses members to probe, interprets replies and timeouts, and piggybacks
//! gossip on its datagrams.
//!
//! Invariants:
//!
//! - A member is reported as suspected or dead only after a probe round in which this node's own
//!   timers fired on time.
//! - A reply counts only if it comes from the process that was probed.
//! - Each part of a datagram is measured before it is added, so no datagram exceeds the size limit.
//! - A datagram to a member that is not considered alive carries that member's record first.

mod composer;
mod effect;
mod indirect_probes;
mod isolation;
mod missed_pings;
mod peer_records;
mod probe_order;
mod probes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use indexmap::IndexMap;

use self::composer::{Composer, Outgoing, Piggyback};
pub use self::effect::{DetectorCounters, Effect, Input};
use self::indirect_probes::{IndirectProbes, Requester};
use self::isolation::Isolation;
use self::missed_pings::MissedPings;
use self::peer_records::PeerRecords;
use self::probe_order::ProbeOrder;
use self::probes::{PendingProbe, Probes};
use crate::id::{Generation, NodeId, Owner};
use crate::machine::Machine;
use crate::member::load::LoadReport;
use crate::member::{Member, MemberState};
use crate::membership::dissemination::send_limit;
use crate::membership::health::{Health, LocalHealth, is_late};
use crate::membership::parts::Parts;
use crate::membership::records::Records;
use crate::membership::round_trip::RoundTrips;
use crate::membership::suspicion::{self, Suspicions, Timing};
use crate::membership::{ChangedRecords, ProbeVerdict, ReceivedGossip, SwimConfig};
use crate::time::Instant;
use crate::wire::datagram::{Addressee, Datagram, DatagramBody, Sender};

/// The maximum number of pings per protocol period that this node answers from unknown, dead or
/// departed nodes. The maximum is high enough for a burst of joins, but too low for a reflection
/// attack on a spoofed address.
const UNKNOWN_PEER_REPLIES_MAX: u32 = 64;

/// The number of members that a leaving node notifies. It does so immediately, and again in each
/// protocol period until it stops.
const LEAVE_FANOUT: usize = 8;

/// After this node's member record changes, every datagram includes the record for at least twice
/// this many protocol periods.
const KNOWN_PERIODS: u32 = 10;

/// The ping timeout, in protocol periods, that applies until the first round trip has been
/// measured. It is long enough for a distant member.
const FIRST_ANSWER_PERIODS: u32 = 2;

/// The number of gossip rounds per period while updates are pending.
const GOSSIP_ROUNDS_PER_PERIOD: u32 = 5;

/// The number of members that each gossip round sends to.
const GOSSIP_FANOUT: usize = 3;

/// The maximum number of informants that this node remembers. An informant is a member that has
/// notified this node that this node is suspected or dead. The refutation goes to the informants,
/// and to some random members.
const INFORMANTS_MAX: usize = 8;

/// The minimum duration of a suspicion, in protocol periods. These periods are longer while this
/// node's own health is poor.
const SUSPECT_PERIODS: u32 = 3;

/// The maximum number of members that this node keeps pinging once per period after it has accused
/// them. The repeated pings ensure that a member does not stay suspected because of one lost
/// datagram.
const ACCUSED_MAX: usize = 8;

/// The number of members pinged to test this node's connectivity, after a probe during which no
/// member replied.
const ISOLATION_CHECK_FANOUT: usize = 3;

/// The failure detector of one node.
///
/// [`Input::Start`] must be sent once, before any other input except [`Input::Load`].
#[derive(Debug)]
pub struct Detector {
    config: SwimConfig,
    composer: Composer,
    rng: fastrand::Rng,
    /// The other members, as last reported by the member table.
    peers: PeerRecords,
    round: ProbeOrder,
    probes: Probes,
    round_trips: RoundTrips,
    relays: IndirectProbes,
    suspicions: Suspicions,
    /// The current suspects that failed this node's own probes.
    accused: BTreeSet<NodeId>,
    /// The members that have notified this node of an accusation against this node. They have not
    /// been sent the refutation yet.
    informants: IndexMap<NodeId, SocketAddr>,
    health: Health,
    isolation: Isolation,
    silence: MissedPings,
    parts: Parts,
    period_at: Option<Instant>,
    /// The time of the next gossip round for pending updates.
    gossip_at: Option<Instant>,
    unknown_peer_replies: u32,
    seq: u32,
    stream_id: u64,
    counters: DetectorCounters,
    effects: VecDeque<Effect>,
}

impl Detector {
    /// Creates a detector for `me`, with `seed` as its random seed. It is idle until
    /// [`Input::Start`].
    pub fn new(config: SwimConfig, me: Member, seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let seq = rng.u32(..);
        Self {
            config,
            composer: Composer::new(me),
            rng,
            peers: PeerRecords::default(),
            round: ProbeOrder::default(),
            probes: Probes::default(),
            round_trips: RoundTrips::default(),
            relays: IndirectProbes::default(),
            suspicions: Suspicions::default(),
            accused: BTreeSet::new(),
            informants: IndexMap::new(),
            health: Health::default(),
            isolation: Isolation::default(),
            silence: MissedPings::default(),
            parts: Parts::default(),
            period_at: None,
            gossip_at: None,
            unknown_peer_replies: 0,
            seq,
            stream_id: 0,
            counters: DetectorCounters::default(),
            effects: VecDeque::new(),
        }
    }

    /// Shares interned member records with other tables. Call this before the first input.
    pub fn share_records(&mut self, records: Records) {
        self.peers.records = records;
    }

    /// Enables only the given parts of Lifeguard (a set of extensions to SWIM), to measure their
    /// effect. Call this before the first input.
    #[cfg(feature = "sim")]
    pub fn keep_only(&mut self, parts: Parts) {
        self.parts = parts;
        self.composer.has_buddy = parts.buddy;
    }

    /// Returns the sequence number and target of the latest probe, if it is still in flight.
    pub fn probing(&self) -> Option<(u32, &NodeId)> {
        self.probes.latest()
    }

    /// Returns the smoothed round-trip time to a member, if it has answered.
    pub fn round_trip(&self, id: &NodeId) -> Option<Duration> {
        self.round_trips.of(id)
    }

    /// Returns the detector's counters.
    pub fn counters(&self) -> &DetectorCounters {
        &self.counters
    }

    /// Returns this node's assessment of its own health.
    pub fn health(&self) -> LocalHealth {
        LocalHealth::new(self.health.score(), self.isolation.is_isolated())
    }

    /// Returns the round-trip times to the members that have answered.
    pub fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    /// Returns the number of suspected members.
    pub fn suspects(&self) -> usize {
        self.suspicions.len()
    }

    /// Returns the number of updates waiting to be gossiped.
    pub fn queued_updates(&self) -> usize {
        self.composer.queue.len()
    }

    /// Returns the number of indirect probes in flight on behalf of other members.
    pub fn open_relays(&self) -> usize {
        self.relays.len()
    }

    /// Returns the set of members that leave pings unanswered, if the set has changed since the
    /// last call.
    pub fn take_silent(&mut self) -> Option<BTreeSet<Owner>> {
        self.silence.take_change()
    }

    // Inputs.

    fn start(&mut self, now: Instant) {
        self.composer.set_me(self.me().clone(), self.known_at(now));
        let phase = self.rng.u64(0..=crate::time::micros(self.config.protocol_period));
        self.period_at = Some(now + Duration::from_micros(phase));
        self.schedule_gossip(now);
    }

    fn handle_changed(&mut self, now: Instant, changed: ChangedRecords) {
        self.check_for_stall(now);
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
        self.check_for_stall(now);
        let Datagram { from: sender, body, updates, loads } = datagram;
        if sender.node == self.me().id && sender.generation == self.me().generation {
            self.counters.echoes += 1;
            return;
        }
        self.note_informant(&sender, from, &updates);
        self.forward_gossip(now, &sender, updates, loads);
        if matches!(
            body,
            DatagramBody::Ack { .. } | DatagramBody::AckRelay { .. } | DatagramBody::Nack { .. }
        ) {
            self.note_contact(now);
        }
        match body {
            DatagramBody::Ping { seq, to } => self.answer_ping(now, from, &sender, seq, &to),
            DatagramBody::Ack { seq } => self.take_ack(now, seq, &sender),
            DatagramBody::AckRelay { seq, target } => self.take_answer(seq, &target),
            DatagramBody::Nack { seq } => self.take_nack(now, seq),
            DatagramBody::PingReq { seq, target, addr } => {
                self.begin_relay(now, from, sender, seq, &target, addr);
            }
            _ => {}
        }
    }

    fn handle_stream_pinged(&mut self, now: Instant, id: u64, by: Option<Sender>) {
        self.check_for_stall(now);
        // Count the ping as failed if this node answered it itself, because that proves nothing
        // about the peer.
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
        // If the tags changed, the new incarnation is not the result of an accusation.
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
        // Gossip a suspicion even if it arrived in a full table exchange, because the suspect must
        // learn of it. An isolated node, however, gossips neither suspicions nor deaths.
        let is_for_all = is_to_spread || member.state == MemberState::Suspect;
        if is_for_all && !(is_accused && self.isolation.is_isolated()) {
            self.composer.queue.push(member);
            self.schedule_gossip(now);
        } else {
            self.composer.queue.forget(&id);
        }
    }

    /// Returns the time by which all members should know of a change to this node's record. It is
    /// late enough for a refutation to reach every accuser before the suspicion times out.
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

    /// Returns the number of alive or suspected members, including this node.
    fn members(&self) -> usize {
        self.peers.present() + 1
    }

    // Received datagrams.

    /// Forwards new records and load reports to the member table.
    fn forward_gossip(
        &mut self,
        now: Instant,
        from: &Sender,
        mut updates: Vec<Member>,
        mut loads: Vec<LoadReport>,
    ) {
        self.note_known(now, &updates);
        // Ignore accusations from a sender that is considered dead. That sender was partitioned or
        // stalled, and is accusing the members that it could not reach. The sender learns of its
        // own reported death from this node's reply. Once the sender has refuted its death, it is
        // trusted again.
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
            self.effects.push_back(Effect::Heard(ReceivedGossip { from, updates, loads }));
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
        let is_unknown = !self.peers.is_present(&sender.node);
        if is_unknown {
            if self.unknown_peer_replies == UNKNOWN_PEER_REPLIES_MAX {
                self.counters.stranger_replies_withheld += 1;
                return;
            }
            self.unknown_peer_replies += 1;
        }
        let piggyback = if is_unknown { Piggyback::None } else { Piggyback::All };
        self.transmit(
            now,
            from,
            &sender.node,
            Some(sender.generation),
            DatagramBody::Ack { seq },
            piggyback,
        );
    }

    fn take_ack(&mut self, now: Instant, seq: u32, sender: &Sender) {
        self.silence.forget(&sender.node);
        if let Some(asker) = self.relays.answered(seq, &sender.node) {
            let body = DatagramBody::AckRelay { seq: asker.seq, target: sender.clone() };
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

    /// Pings `target` on behalf of a member whose direct ping failed. Only members may request
    /// this, because an unknown peer could otherwise make this node send datagrams to any address.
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
        let asker = Requester { id: asker.node, addr: from, seq };
        let answers = self.round_trips.timeout(target).unwrap_or_default();
        let times = [self.config.protocol_period, answers];
        if !is_member
            || *target == self.me().id
            || !self.relays.begin(now, times, own_seq, target.clone(), asker)
        {
            self.counters.relays_refused += 1;
            return;
        }
        let body = DatagramBody::Ping { seq: own_seq, to: target.clone() };
        self.transmit(now, addr, target, None, body, Piggyback::All);
    }

    // Timers and probes.

    /// Returns the next deadline among the timers that are checked for lateness.
    fn next_probe_deadline(&self) -> Option<Instant> {
        let (relays, suspicions) = (self.relays.next_at(), self.suspicions.next_deadline());
        [self.period_at, self.probes.next_at(), relays, suspicions].into_iter().flatten().min()
    }

    /// Detects and compensates for a stall of this node.
    ///
    /// A stalled node receives nothing, so its probes in flight are discarded. Suspicion timeouts
    /// are extended by the duration of the stall, plus one period in which to read any refutations
    /// that are waiting in the socket.
    fn check_for_stall(&mut self, now: Instant) {
        let Some(due) = self.next_probe_deadline().filter(|_| self.parts.local_health) else {
            return;
        };
        let lateness = now.saturating_since(due);
        if !is_late(lateness, self.config.protocol_period) {
            return;
        }
        self.health.late();
        self.counters.rounds_voided += 1;
        self.probes.clear();
        self.relays.clear();
        self.isolation.void();
        // A stall shorter than a period loses no datagrams, so add no extra period. Otherwise
        // suspicions would never time out on a node whose timers always fire late.
        let period = self.config.protocol_period;
        self.suspicions.postpone(if lateness < period { lateness } else { lateness + period });
        if let Some(at) = self.period_at {
            self.period_at = Some(at.max(now));
        }
    }

    fn send_nacks(&mut self, now: Instant) {
        for asker in self.relays.take_due_nacks(now) {
            let body = DatagramBody::Nack { seq: asker.seq };
            self.transmit(now, asker.addr, &asker.id, None, body, Piggyback::All);
        }
    }

    fn start_period(&mut self, now: Instant) {
        self.unknown_peer_replies = 0;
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
            self.transmit(
                now,
                addr,
                &id,
                None,
                DatagramBody::Ping { seq, to: id.clone() },
                Piggyback::All,
            );
        }
    }

    /// Returns the protocol period, lengthened if this node's own health is poor.
    ///
    /// The period is not lengthened while this node might be isolated, so that both isolation and
    /// reconnection are detected quickly.
    fn own_period(&self) -> Duration {
        let period = self.config.protocol_period;
        if self.isolation.may_be_isolated() { period } else { self.health.stretched(period) }
    }

    fn begin_probe(&mut self, now: Instant, target: &NodeId, period: Duration) {
        let seq = self.next_seq();
        let member = &self.peers[target];
        let addr = member.gossip;
        let answers = self.round_trips.timeout(target).unwrap_or(FIRST_ANSWER_PERIODS * period);
        self.probes.begin(now, seq, member, period, answers);
        self.counters.probes += 1;
        let body = DatagramBody::Ping { seq, to: target.clone() };
        self.transmit(now, addr, target, None, body, Piggyback::All);
    }

    fn probe_indirectly(&mut self, now: Instant, seq: u32, probe: &PendingProbe) {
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
            let body = DatagramBody::PingReq { seq, target: target.clone(), addr };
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
            if !self.implicates_target(now, &probe) {
                self.counters.accusations_withheld += 1;
                continue;
            }
            self.counters.accusations += 1;
            if self.accused.len() < ACCUSED_MAX {
                self.accused.insert(probe.target.clone());
            }
            self.effects.push_back(Effect::Verdict(ProbeVerdict {
                id: probe.target,
                generation: probe.process.generation,
                incarnation: probe.incarnation,
                state: MemberState::Suspect,
            }));
        }
    }

    /// Returns whether a failed probe is evidence against its target, and not just a sign that this
    /// node is isolated.
    fn implicates_target(&mut self, now: Instant, probe: &PendingProbe) -> bool {
        if !self.isolation.is_silent_since(probe.began) || !self.parts.own_verdicts {
            return true;
        }
        if self.isolation.unanswered(now) {
            self.effects.push_back(Effect::Isolated(true));
        }
        // Ping more members, because the ones tried so far may really be dead.
        for (id, addr) in
            self.peers.choose(&mut self.rng, ISOLATION_CHECK_FANOUT, Some(&probe.target))
        {
            let seq = self.next_seq();
            let body = DatagramBody::Ping { seq, to: id.clone() };
            self.transmit(now, addr, &id, None, body, Piggyback::All);
        }
        // Without indirect probers, the target's silence is the only available evidence.
        self.isolation.is_isolated() || probe.helpers == 0
    }

    /// Records that a peer has replied, which proves connectivity in both directions.
    fn note_contact(&mut self, now: Instant) {
        let Some(since) = self.isolation.answered(now) else { return };
        self.effects.push_back(Effect::Isolated(false));
        // Suspicions were not gossiped during the isolation, so the suspects had no chance to
        // refute them.
        self.suspicions.postpone(now.saturating_since(since));
        for suspect in self.peers.suspects().cloned().collect::<Vec<_>>() {
            self.composer.queue.push(suspect);
        }
        self.schedule_gossip(now);
    }

    /// Returns the current suspicion timeouts. They leave time for several pings to a suspect, even
    /// if this node's poor health has slowed its probing.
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
            self.effects.push_back(Effect::Verdict(ProbeVerdict {
                id,
                generation: suspicion.generation,
                incarnation: suspicion.incarnation,
                state: MemberState::Dead,
            }));
        }
    }

    // Gossip updates and refutations between probes.
    //
    // Pings and acks carry updates, but are infrequent. While updates are pending, a node also
    // sends them to a few peers several times per protocol period, so that all members learn of a
    // death within two periods. This does not increase the number of times that each update is
    // sent, and a mesh without updates sends no extra traffic.

    /// Schedules a gossip round, unless this node has not started or has left.
    fn schedule_gossip(&mut self, now: Instant) {
        if self.period_at.is_some() && self.me().state != MemberState::Left {
            let pause = self.config.protocol_period / GOSSIP_ROUNDS_PER_PERIOD;
            self.gossip_at.get_or_insert(now + pause);
        }
    }

    /// Sends a gossip round, if one is due and updates are pending.
    fn send_gossip(&mut self, now: Instant) {
        // Skip the round in a mesh of two, where there is no third member to gossip about.
        let has_readers = !self.composer.queue.is_empty() && self.members() > 2;
        if self.gossip_at.take_if(|at| *at <= now).is_none() || !has_readers {
            return;
        }
        for _ in 0..GOSSIP_FANOUT {
            let Some(id) = self.round.any(&mut self.rng) else { return };
            let addr = self.peers[&id].gossip;
            self.transmit(now, addr, &id, None, DatagramBody::Updates, Piggyback::All);
        }
        self.schedule_gossip(now);
    }

    /// Sends this node's current record to the informants (the members that reported an accusation
    /// against this node), and to some random members. The record is sent immediately, because a
    /// suspicion timer may be running.
    fn announce_own_record(&mut self, now: Instant) {
        let mut told = std::mem::take(&mut self.informants);
        for (id, addr) in self.peers.choose(&mut self.rng, self.config.indirect_ping_count, None) {
            told.entry(id).or_insert(addr);
        }
        for (id, addr) in told {
            let seq = self.next_seq();
            let body = DatagramBody::Ping { seq, to: id.clone() };
            self.transmit(now, addr, &id, None, body, Piggyback::All);
        }
    }

    fn announce_leave(&mut self, now: Instant) {
        self.probes.clear();
        for (id, addr) in self.peers.choose(&mut self.rng, LEAVE_FANOUT, None) {
            self.transmit(now, addr, &id, None, DatagramBody::Leave, Piggyback::All);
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

    /// Increments the send count of each received update that this node already knows, because the
    /// sender no longer needs that update. If the sender has an outdated record of this node, this
    /// node starts sending its current record again.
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
            self.composer.queue.count_as_sent(&update.id, limit);
        }
    }

    // Sending datagrams.

    /// Returns how many times each update is sent.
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
        body: DatagramBody,
        piggyback: Piggyback,
    ) {
        let outgoing = Outgoing { receiver, receiver_generation, body, piggyback };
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
        self.check_for_stall(now);
        self.send_nacks(now);
        self.end_suspicions(now);
        self.end_probes(now);
        if self.period_at.is_some_and(|at| at <= now) {
            self.start_period(now);
        }
        while let Some((seq, probe)) = self.probes.take_indirect(now) {
            self.probe_indirectly(now, seq, &probe);
        }
        self.send_gossip(now);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        [self.next_probe_deadline(), self.gossip_at].into_iter().flatten().min()
    }
}
