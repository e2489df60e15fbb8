//! The thief's state machine: decides when and from whom to steal, and takes ownership of the
//! offered jobs.
//!
//! Deque space arrives with [`Input::Idle`] and is held only while a request or a transfer is in
//! flight. Unused space is released immediately ([`Effect::Release`]). When the thief later learns
//! of work that is worth stealing, it requests space again ([`Effect::Acquire`]).
//!
//! A thief that is far from its victims requests work before its deque is empty. It sets the
//! deque's low-water mark to the number of jobs that the node completes during one steal.
//!
//! The thief sends no requests while a transfer is in flight. The transfer's result determines
//! whether the deque is still low, and victims rate-limit their peers. Whatever the transfer's
//! outcome, its unused space is released. If a victim is still worth asking, the deque decides
//! whether to grant more space.
//!
//! If no victim is worth asking, the thief registers as a lifeline with a few fixed peers, which
//! will notify it of new work. That takes one request each, after which the thief stays silent. An
//! idle mesh therefore sends no steal traffic.
//!
//! An offered job belongs to this node only once the store has confirmed the transfer. Failures are
//! handled as follows:
//!
//! | what is lost | recovery |
//! |---|---|
//! | the request or its response | the request counts as failed, and the victim retakes the offered jobs |
//! | the response to the transfer | the thief reads its claims from the store and keeps those jobs |
//! | the settlement | the victim's retake finds nothing to take back |
//! | the thief, before the transfer | the victim retakes the jobs, and a late transfer moves nothing |
//! | the thief, after the transfer | the jobs are requeued when the thief's lease expires |
//! | the victim | the transfer is valid until the victim's lease is reaped, which advances the tokens |

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use indexmap::IndexMap;

use super::effect::Effect;
use super::peers::KnownPeers;
use super::transfer::{Concluded, OfferKey, TransferError, Transfers};
use super::victim::{Prospect, better_of_two};
use crate::bounds::STEAL_BATCH_MAX;
use crate::dispatch::bounds::DEQUE_CAPACITY_MAX;
use crate::id::{Generation, NodeId, Owner};
use crate::job::Claim;
use crate::machine::Machine;
use crate::member::load::{Load, LoadReport};
use crate::membership::MembershipEvent;
use crate::store::Transferred;
use crate::time::{Instant, micros};
use crate::wire::stream::Offer;

/// The settings of a thief.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StealConfig {
    /// The maximum number of jobs per request, from 1 to [`STEAL_BATCH_MAX`].
    pub max_steal_batch: usize,
    /// The maximum number of requests in flight, each to a different victim. At least 1.
    pub asks_max: usize,
    /// The capacity of this node's deque. The low-water mark is capped at half of it.
    pub capacity: usize,
}

impl Default for StealConfig {
    fn default() -> Self {
        Self { max_steal_batch: 16, asks_max: 2, capacity: 64 }
    }
}

/// Why a request got no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// The victim could not be reached.
    #[error("failed to connect to the node to steal from")]
    Unreachable,
    /// The victim did not reply in time.
    #[error("the steal request timed out")]
    TimedOut,
    /// The connection was closed, or the reply was invalid.
    #[error("the connection was lost during the steal request")]
    Broken,
}

/// An input to the thief.
#[derive(Clone, Debug)]
pub enum Input {
    /// The deque has space to fill. In answer to [`Effect::Acquire`], the space is 0 if the deque
    /// wants no jobs.
    Idle {
        /// The units of deque space that the thief may fill.
        space: usize,
        /// This node's load.
        own: Load,
    },
    /// The membership has changed. A suspected member gets no new requests.
    Membership(MembershipEvent),
    /// A peer's load report, from gossip.
    Load(LoadReport),
    /// A peer reports that it has jobs to steal.
    Hint {
        /// The peer that sent the hint.
        from: NodeId,
        /// The number of jobs that the peer could offer.
        stealable: u32,
    },
    /// The result of [`Effect::Ask`]. Only the first result for each request counts.
    Offer {
        /// The victim.
        victim: NodeId,
        /// The request's number.
        seq: u32,
        /// The victim's offer, or the reason that none arrived.
        answer: Result<Offer, AskError>,
    },
    /// The answer to [`Effect::Transfer`].
    Transferred {
        /// The victim.
        victim: Owner,
        /// The offer's number.
        offer: u64,
        /// The claims that were transferred to this node.
        moved: Result<Vec<Transferred>, TransferError>,
    },
    /// The answer to [`Effect::ReadBack`]. After an error, the read is retried at the next timeout.
    ReadBack {
        /// The victim of the transfer.
        victim: Owner,
        /// The offer's number.
        offer: u64,
        /// The unstarted claims that this node holds.
        held: Result<Vec<Claim>, TransferError>,
    },
    /// The lease is lost. All requests and transfers are abandoned, and their space is released.
    LeaseLost,
    /// Pauses (`true`) or resumes (`false`) new requests. Transfers in flight still complete.
    Paused(bool),
    /// Stops new requests permanently. Transfers in flight still complete.
    Close,
}

/// The thief's cumulative counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StealCounters {
    /// Requests sent.
    pub steals_initiated: u64,
    /// The offers from which this node took at least one job.
    pub steals_succeeded: u64,
    /// Jobs that this node got.
    pub jobs_stolen_in: u64,
}

#[derive(Clone, Debug)]
struct RequestInFlight {
    seq: u32,
    max: usize,
    generation: Generation,
    sent: Instant,
    expires: Instant,
    lifeline: bool,
}

/// The state machine that chooses victims and drives each steal to completion.
#[derive(Debug)]
pub struct Thief {
    config: StealConfig,
    rng: fastrand::Rng,
    /// When the thief last looked for a victim. Any backoff that ends after this time still needs a
    /// timer.
    now: Instant,
    peers: KnownPeers,
    asks: IndexMap<NodeId, RequestInFlight>,
    transfers: Transfers,
    last_seq: u32,
    own: Load,
    /// The deque space that is not assigned to a request. Always 0 between inputs.
    space: usize,
    wants_work: bool,
    acquiring: bool,
    low_water: usize,
    closed: bool,
    paused: bool,
    counters: StealCounters,
    effects: VecDeque<Effect>,
}

impl Thief {
    /// Creates the thief of node `me`, with no known peers. `seed` determines its random choices.
    /// Values of `config` are clamped to their ranges.
    pub fn new(me: NodeId, config: StealConfig, seed: u64) -> Self {
        let config = StealConfig {
            max_steal_batch: config.max_steal_batch.clamp(1, STEAL_BATCH_MAX),
            asks_max: config.asks_max.max(1),
            capacity: config.capacity.clamp(1, DEQUE_CAPACITY_MAX),
        };
        Self {
            config,
            rng: fastrand::Rng::with_seed(seed),
            now: Instant::ZERO,
            peers: KnownPeers::new(me),
            asks: IndexMap::new(),
            transfers: Transfers::default(),
            last_seq: 0,
            own: Load::default(),
            space: 0,
            wants_work: false,
            acquiring: false,
            low_water: 0,
            closed: false,
            paused: false,
            counters: StealCounters::default(),
            effects: VecDeque::new(),
        }
    }

    /// Returns the cumulative counters.
    pub fn counters(&self) -> StealCounters {
        self.counters
    }

    /// Returns the age of the load report on which the pending request to `victim` was based.
    /// Returns `None` if there is no request, or if it only asks to be notified of new work.
    pub fn load_age(&self, victim: &NodeId) -> Option<Duration> {
        let ask = self.asks.get(victim).filter(|ask| !ask.lifeline)?;
        self.peers.load_age(ask.sent, victim)
    }

    fn idle(&mut self, now: Instant, space: usize, own: Load) {
        self.now = now;
        self.own = own;
        if own.running < own.slots {
            self.peers.slot_freed(now);
        }
        self.peers.set_own(own);
        self.acquiring = false;
        self.wants_work = space > 0;
        self.space += space;
        self.send_requests();
        self.update_low_water();
    }

    fn membership(&mut self, now: Instant, event: &MembershipEvent) {
        self.now = now;
        for ended in self.peers.apply(event) {
            if let Some(ask) = self.asks.swap_remove(&ended) {
                self.space += ask.max;
            }
        }
        self.send_requests();
    }

    fn load(&mut self, now: Instant, report: &LoadReport) {
        if self.peers.observe(now, report) && report.load.stealable > 0 {
            self.now = now;
            self.send_requests();
        }
    }

    fn hint(&mut self, now: Instant, from: &NodeId, stealable: u32) {
        self.now = now;
        self.peers.hinted(now, from, stealable);
        self.send_requests();
    }

    fn answered(
        &mut self,
        now: Instant,
        victim: &NodeId,
        seq: u32,
        answer: Result<Offer, AskError>,
    ) {
        if self.asks.get(victim).is_none_or(|ask| ask.seq != seq) {
            return;
        }
        let Some(ask) = self.asks.swap_remove(victim) else { return };
        self.now = now;
        self.space += ask.max;
        match answer {
            Ok(offer) => self.take_offer(victim, &ask, offer),
            Err(_) => self.peers.failed(now, victim, &mut self.rng),
        }
        self.send_requests();
        self.update_low_water();
    }

    fn transferred(
        &mut self,
        now: Instant,
        key: &OfferKey,
        moved: Result<Vec<Transferred>, TransferError>,
    ) {
        self.now = now;
        match self.transfers.answered(now, key, moved) {
            Ok(concluded) => {
                self.peers.transfer_took(now.saturating_since(concluded.sent));
                self.conclude(key, concluded);
            }
            Err(effect) => self.effects.extend(effect),
        }
        self.send_requests();
    }

    fn read_back(&mut self, now: Instant, key: &OfferKey, held: Result<Vec<Claim>, TransferError>) {
        self.now = now;
        let held = held.map(|held| held.into_iter().collect());
        if let Ok(held) = held
            && let Some(concluded) = self.transfers.read(key, &held)
        {
            self.conclude(key, concluded);
        }
        self.send_requests();
    }

    fn time_out(&mut self, now: Instant) {
        self.now = now;
        let overdue: Vec<NodeId> = self
            .asks
            .iter()
            .filter(|(_, ask)| ask.expires <= now)
            .map(|(id, _)| id.clone())
            .collect();
        for id in overdue {
            if let Some(ask) = self.asks.swap_remove(&id) {
                self.space += ask.max;
                self.peers.failed(now, &id, &mut self.rng);
            }
        }
        for next in self.transfers.handle_timeout(now) {
            match next {
                Ok(read_back) => self.effects.push_back(read_back),
                Err(given_up) => {
                    self.space += given_up;
                    self.release();
                }
            }
        }
        self.send_requests();
    }

    fn lease_lost(&mut self) {
        let asked: usize = self.asks.values().map(|ask| ask.max).sum();
        self.asks.clear();
        self.space += asked + self.transfers.clear();
        self.peers.unregister();
        self.release();
        self.send_requests();
    }

    fn may_ask(&self) -> bool {
        self.wants_work && !self.closed && !self.paused && self.transfers.is_empty()
    }

    fn take_offer(&mut self, victim: &NodeId, ask: &RequestInFlight, offer: Offer) {
        let has_load = offer
            .load
            .is_some_and(|load| load.node == *victim && self.peers.observe(self.now, &load));
        let mut jobs = IndexMap::new();
        for job in offer.jobs {
            if jobs.len() < ask.max {
                jobs.entry(job.claim().job).or_insert(job);
            }
        }
        self.peers.answered(victim, (ask.sent, self.now), jobs.len(), has_load);
        let key = (Owner { node: victim.clone(), generation: ask.generation }, offer.offer);
        if jobs.is_empty() || self.transfers.contains(&key) {
            return;
        }
        if self.paused {
            // Decline the offer. The request was sent before stealing was paused, but the offered
            // jobs may have been enqueued since.
            let (victim, offer) = (victim.clone(), offer.offer);
            self.effects.push_back(Effect::Settle { victim, offer, taken: Vec::new() });
            return;
        }
        self.space -= jobs.len();
        let effect = self.transfers.begin(self.now, key, jobs);
        self.effects.push_back(effect);
    }

    fn conclude(&mut self, key: &OfferKey, concluded: Concluded) {
        let Concluded { offered, taken, jobs, .. } = concluded;
        self.counters.steals_succeeded += u64::from(!taken.is_empty());
        self.counters.jobs_stolen_in += taken.len() as u64;
        self.space += offered - jobs.len();
        let from = key.0.node.clone();
        if !jobs.is_empty() {
            self.effects.push_back(Effect::Push { jobs, from: from.clone() });
        }
        self.effects.push_back(Effect::Settle { victim: from, offer: key.1, taken });
        self.release();
    }

    /// Returns the next peer to request jobs from, the number of candidates, and whether the
    /// request only registers this node as a lifeline. The node registers only if no victim is
    /// available and no steal request is pending.
    fn choose(&mut self) -> Option<(NodeId, usize, bool)> {
        let mut candidates = self.peers.candidates(self.now);
        candidates.retain(|(id, _)| !self.asks.contains_key(id));
        let prospects: Vec<Prospect> = candidates.iter().map(|(_, prospect)| *prospect).collect();
        if let Some(i) = better_of_two(&mut self.rng, &prospects) {
            return Some((candidates.swap_remove(i).0, prospects.len(), false));
        }
        if self.asks.values().any(|ask| !ask.lifeline) {
            return None;
        }
        let lifelines = self.peers.lifelines(self.now);
        let open: Vec<&NodeId> = lifelines.filter(|id| !self.asks.contains_key(*id)).collect();
        open.first().map(|id| ((*id).clone(), open.len(), true))
    }

    /// Sends steal requests for the available deque space, and releases the space that is left. If
    /// the space runs out while a victim is still worth asking, requests more space.
    fn send_requests(&mut self) {
        while self.may_ask() && self.asks.len() < self.config.asks_max {
            if self.space == 0 && self.acquiring {
                break;
            }
            let Some((victim, choices, lifeline)) = self.choose() else { break };
            if self.space == 0 {
                self.acquiring = true;
                self.effects.push_back(Effect::Acquire);
                break;
            }
            let asks_left = self.config.asks_max - self.asks.len();
            let share = self.space.div_ceil(asks_left.min(choices));
            self.ask(victim, share.min(self.config.max_steal_batch), lifeline);
        }
        self.release();
    }

    fn ask(&mut self, id: NodeId, max: usize, lifeline: bool) {
        let member = self.peers.member(&id).expect("only known peers are chosen").clone();
        self.last_seq = self.last_seq.wrapping_add(1);
        self.space -= max;
        self.counters.steals_initiated += 1;
        let expires = self.now + self.peers.ask_timeout(&id);
        let (seq, generation) = (self.last_seq, member.generation);
        self.asks.insert(
            id,
            RequestInFlight { seq, max, generation, sent: self.now, expires, lifeline },
        );
        let max = u32::try_from(max).expect("a batch is at most STEAL_BATCH_MAX");
        self.effects.push_back(Effect::Ask { victim: member.into(), seq, max });
    }

    fn release(&mut self) {
        if self.space > 0 {
            let space = std::mem::take(&mut self.space);
            self.effects.push_back(Effect::Release { space });
        }
    }

    /// Sets the low-water mark to the number of jobs that this node finishes during the slowest
    /// likely steal.
    fn update_low_water(&mut self) {
        let jobs = match self.peers.longest_trip() {
            Some(trip) if self.own.service_us > 0 => {
                let jobs = u64::from(self.own.slots).saturating_mul(micros(trip))
                    / u64::from(self.own.service_us);
                usize::try_from(jobs).unwrap_or(usize::MAX).min(self.config.capacity / 2)
            }
            _ => 0,
        };
        // Raise the mark at once, but lower it only when it has halved, so that jitter does not
        // cause constant updates.
        if jobs > self.low_water || jobs < self.low_water.div_ceil(2) {
            self.low_water = jobs;
            self.effects.push_back(Effect::LowWater { jobs });
        }
    }
}

impl Machine for Thief {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Idle { space, own } => self.idle(now, space, own),
            Input::Membership(event) => self.membership(now, &event),
            Input::Load(report) => self.load(now, &report),
            Input::Hint { from, stealable } => self.hint(now, &from, stealable),
            Input::Offer { victim, seq, answer } => self.answered(now, &victim, seq, answer),
            Input::Transferred { victim, offer, moved } => {
                self.transferred(now, &(victim, offer), moved);
            }
            Input::ReadBack { victim, offer, held } => self.read_back(now, &(victim, offer), held),
            Input::LeaseLost => self.lease_lost(),
            Input::Paused(paused) => {
                (self.now, self.paused) = (now, paused);
                self.send_requests();
            }
            Input::Close => self.closed = true,
        }
    }

    /// Treats overdue replies as lost, and retries the peers whose backoff has ended.
    fn handle_timeout(&mut self, now: Instant) {
        self.time_out(now);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Returns when the next reply is overdue, or the next backoff ends.
    fn poll_timeout(&self) -> Option<Instant> {
        let asks = self.asks.values().map(|ask| ask.expires);
        let returns = self.may_ask().then(|| self.peers.next_return(self.now)).flatten();
        asks.chain(self.transfers.next_deadline()).chain(returns).min()
    }
}
