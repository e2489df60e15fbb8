//! The thief's view of the other members: which are alive, how much work they could give, and their
//! round-trip times.

use std::time::Duration;

use indexmap::IndexMap;

use super::victim::Prospect;
use crate::bounds::MEMBERS_MAX;
use crate::dispatch::bounds::{ASK_TIMEOUT, STEAL_BACKOFF_MAX};
use crate::dispatch::deque::lifelines_of;
use crate::id::NodeId;
use crate::member::load::{Load, LoadReport};
use crate::member::{Member, MemberState};
use crate::membership::MembershipEvent;
use crate::membership::round_trip::RoundTrips;
use crate::time::backoff::backoff;
use crate::time::ewma::ewma;
use crate::time::{Instant, micros};

/// The shortest timeout for a steal request, however close the victim is. This is the lower bound
/// in RFC 6298, and gives TCP time to retransmit a lost segment twice.
const ASK_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// How long a thief avoids a victim after a failed request. It doubles with each further failure.
const STEAL_BACKOFF: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
struct StealPeer {
    member: Member,
    /// The peer's latest load report in its current generation.
    load: Option<Load>,
    /// The number of jobs that the peer could offer, according to its load report or a later hint
    /// or reply.
    stealable: u32,
    /// When `stealable` was measured, ignoring network delay.
    as_of: Instant,
    round_trip: Option<Duration>,
    /// Whether the peer's last offer was empty, in which case it will notify this node of new work.
    registered: bool,
    /// Whether this node has asked again after a refusal, although the peer's load has not changed.
    is_retried: bool,
}

#[derive(Clone, Copy, Debug)]
struct Avoided {
    until: Instant,
    failures: u32,
}

/// The present members other than this node. Holds at most [`MEMBERS_MAX`].
#[derive(Clone, Debug)]
pub(super) struct KnownPeers {
    me: NodeId,
    /// Sorted by key.
    known: IndexMap<NodeId, StealPeer>,
    avoided: IndexMap<NodeId, Avoided>,
    /// The round-trip times of the peers that answered their last request.
    answers: RoundTrips,
    lifelines: Vec<NodeId>,
    transfer_time: Duration,
    own: Load,
    /// When this node last got a free slot after being busy.
    freed_at: Instant,
}

impl KnownPeers {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            me,
            known: IndexMap::new(),
            avoided: IndexMap::new(),
            answers: RoundTrips::default(),
            lifelines: Vec::new(),
            transfer_time: Duration::ZERO,
            own: Load::default(),
            freed_at: Instant::ZERO,
        }
    }

    /// Sets this node's load.
    pub(super) fn set_own(&mut self, own: Load) {
        self.own = own;
    }

    /// Forgets earlier refusals when a slot is free, because victims may have refused only while
    /// this node was as busy as they were. Nothing else would prompt a retry: a victim whose slots
    /// are taken by long jobs sends no new load report.
    ///
    /// If a victim refuses a second time, it may have only jobs that this node cannot take. That
    /// refusal is kept until this node has been busy again.
    pub(super) fn slot_freed(&mut self, now: Instant) {
        let was_busy = self.own.running >= self.own.slots;
        self.freed_at = if was_busy { now } else { self.freed_at };
        for peer in self.known.values_mut().filter(|peer| peer.registered && peer.stealable == 0) {
            if !std::mem::replace(&mut peer.is_retried, true) || was_busy {
                peer.stealable = peer.load.map_or(0, |load| load.stealable);
            }
        }
    }

    /// Applies a membership event, and returns the members whose generation has ended.
    pub(super) fn apply(&mut self, event: &MembershipEvent) -> Vec<NodeId> {
        let mut ended = Vec::new();
        self.upsert(&event.member, &mut ended);
        let alive = self.known.values().filter(|p| p.member.state == MemberState::Alive);
        let mut ids: Vec<NodeId> = alive.map(|peer| peer.member.id.clone()).collect();
        let here = ids.partition_point(|id| *id < self.me);
        ids.insert(here, self.me.clone());
        self.lifelines = lifelines_of(here, &ids);
        ended
    }

    fn upsert(&mut self, member: &Member, ended: &mut Vec<NodeId>) {
        if member.id == self.me {
            return;
        }
        if let Some(peer) = self.known.get_mut(&member.id) {
            if member.is_present() && peer.member.generation == member.generation {
                peer.member = member.clone();
                return;
            }
            self.remove(&member.id);
            ended.push(member.id.clone());
        }
        if member.is_present() && self.known.len() < MEMBERS_MAX {
            let peer = StealPeer {
                member: member.clone(),
                load: None,
                stealable: 0,
                as_of: Instant::ZERO,
                round_trip: None,
                registered: false,
                is_retried: false,
            };
            self.known.insert_sorted(member.id.clone(), peer);
        }
    }

    fn remove(&mut self, id: &NodeId) {
        self.known.shift_remove(id);
        self.answers.forget(id);
        self.avoided.swap_remove(id);
    }

    pub(super) fn member(&self, id: &NodeId) -> Option<&Member> {
        self.known.get(id).map(|peer| &peer.member)
    }

    /// Records a load report. Returns `false` if it is stale or from an unknown generation.
    pub(super) fn observe(&mut self, now: Instant, report: &LoadReport) -> bool {
        let Some(peer) = self.known.get_mut(&report.node) else { return false };
        if peer.member.generation != report.generation
            || peer.load.is_some_and(|known| known.version >= report.load.version)
        {
            return false;
        }
        (peer.load, peer.is_retried) = (Some(report.load), false);
        peer.stealable = report.load.stealable;
        peer.as_of = now - Duration::from_millis(report.age_ms.into());
        true
    }

    /// Records a hint that `from` could offer `stealable` jobs.
    pub(super) fn hinted(&mut self, now: Instant, from: &NodeId, stealable: u32) {
        if let Some(peer) = self.known.get_mut(from) {
            peer.stealable = stealable;
            peer.as_of = now;
        }
    }

    /// Records that `id` has offered `jobs` jobs for the request sent at `sent`. `has_load` is
    /// whether the offer included a new load report.
    pub(super) fn answered(
        &mut self,
        id: &NodeId,
        (sent, now): (Instant, Instant),
        jobs: usize,
        has_load: bool,
    ) {
        let took = now.saturating_since(sent);
        self.avoided.swap_remove(id);
        let Some(peer) = self.known.get_mut(id) else { return };
        peer.round_trip = Some(smooth(peer.round_trip, took));
        self.answers.observe(id, took);
        peer.registered = jobs == 0;
        if jobs == 0 && sent < self.freed_at {
            peer.stealable = peer.load.map_or(0, |load| load.stealable);
        } else if jobs == 0 {
            // Regardless of its load, the peer has no jobs for this node now.
            peer.stealable = 0;
        } else if !has_load {
            let jobs = u32::try_from(jobs).unwrap_or(u32::MAX);
            peer.stealable = peer.stealable.saturating_sub(jobs);
        }
    }

    /// Records that `id` did not answer, and avoids it with exponential backoff.
    pub(super) fn failed(&mut self, now: Instant, id: &NodeId, rng: &mut fastrand::Rng) {
        if !self.known.contains_key(id) {
            return;
        }
        // Forget the measured round-trip time, because the peer's latency may have increased.
        self.answers.forget(id);
        let failures = self.avoided.get(id).map_or(0, |avoided| avoided.failures);
        let backoff = backoff(STEAL_BACKOFF, failures, STEAL_BACKOFF_MAX);
        // Add up to a quarter as jitter, so that peers that failed together are not retried
        // together.
        let jitter = Duration::from_micros(rng.u64(0..=micros(backoff) / 4));
        let avoided =
            Avoided { until: now + backoff + jitter, failures: failures.saturating_add(1) };
        self.avoided.insert(id.clone(), avoided);
    }

    /// Returns the timeout for a request to `id`. It is three times the RFC 6298 timeout, to allow
    /// for connecting and a handshake. If no round trip has been measured, returns the maximum
    /// timeout.
    pub(super) fn ask_timeout(&self, id: &NodeId) -> Duration {
        let measured = self.answers.of(id).and(self.answers.timeout(id));
        measured.map_or(ASK_TIMEOUT, |one| (3 * one).clamp(ASK_TIMEOUT_MIN, ASK_TIMEOUT))
    }

    /// Records how long a transfer took in the store.
    pub(super) fn transfer_took(&mut self, took: Duration) {
        self.transfer_time = smooth(Some(self.transfer_time), took);
    }

    pub(super) fn load_age(&self, now: Instant, id: &NodeId) -> Option<Duration> {
        self.known.get(id).map(|peer| now.saturating_since(peer.as_of))
    }

    /// Forgets which peers will notify this node of new work, so that it registers with them again.
    pub(super) fn unregister(&mut self) {
        for peer in self.known.values_mut() {
            peer.registered = false;
        }
    }

    /// Returns the peers that are worth stealing from, sorted by id.
    pub(super) fn candidates(&self, now: Instant) -> Vec<(NodeId, Prospect)> {
        self.known
            .iter()
            .filter(|(id, peer)| self.is_candidate(peer) && !self.is_avoided(now, id))
            .map(|(id, peer)| (id.clone(), self.prospect(peer)))
            .collect()
    }

    /// Iterates over the peers with which this node has yet to register as a lifeline. Registering
    /// requests a notification of new work.
    pub(super) fn lifelines(&self, now: Instant) -> impl Iterator<Item = &NodeId> {
        self.lifelines.iter().filter(move |id| self.is_missing(id) && !self.is_avoided(now, id))
    }

    /// Returns the earliest end of a backoff among the peers that would otherwise get a request.
    pub(super) fn next_return(&self, now: Instant) -> Option<Instant> {
        let missed = |id: &NodeId| {
            self.known.get(id).is_some_and(|p| self.is_candidate(p))
                || (self.lifelines.contains(id) && self.is_missing(id))
        };
        self.avoided
            .iter()
            .filter(|(id, avoided)| avoided.until > now && missed(id))
            .map(|(_, avoided)| avoided.until)
            .min()
    }

    /// Returns the longest measured steal time among the peers that have jobs.
    pub(super) fn longest_trip(&self) -> Option<Duration> {
        self.known
            .values()
            .filter(|peer| peer.stealable > 0 && peer.member.state == MemberState::Alive)
            .filter_map(|peer| peer.round_trip)
            .max()
            .map(|trip| trip + self.transfer_time)
    }

    fn is_candidate(&self, peer: &StealPeer) -> bool {
        peer.member.state == MemberState::Alive && self.prospect(peer).is_worth_a_trip()
    }

    fn is_missing(&self, lifeline: &NodeId) -> bool {
        self.known.get(lifeline).is_some_and(|peer| !peer.registered)
    }

    fn is_avoided(&self, now: Instant, id: &NodeId) -> bool {
        self.avoided.get(id).is_some_and(|avoided| avoided.until > now)
    }

    fn prospect(&self, peer: &StealPeer) -> Prospect {
        let load = peer.load.unwrap_or_default();
        let surplus = peer.load.map_or(u32::MAX, |load| {
            // A hint may report more jobs than the last load report did. The peer would not offer
            // them if it had free slots, so assume that all its slots are busy.
            let queued = load.queued.max(peer.stealable);
            let running = load.running.max(if queued > load.queued { load.slots } else { 0 });
            Load { queued, running, ..load }.surplus_over(&self.own)
        });
        Prospect {
            surplus,
            stealable: peer.stealable,
            service_us: load.service_us,
            slots: load.slots,
            cost: peer.round_trip.map_or(Duration::ZERO, |trip| trip + self.transfer_time),
        }
    }
}

/// Updates a smoothed duration that falls fast and rises slowly, because the first sample includes
/// connecting, and a stall does not reflect network latency.
fn smooth(known: Option<Duration>, sample: Duration) -> Duration {
    match known {
        None => sample,
        Some(known) if sample < known => (known + sample) / 2,
        Some(known) => ewma(known, sample),
    }
}
