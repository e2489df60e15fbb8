//! Schedules full state exchanges with seeds, random members, and dead members, which may only have
//! been partitioned.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::SEEDS_MAX;
use crate::id::NodeId;
use crate::membership::SwimConfig;
use crate::membership::suspicion::jittered;
use crate::time::Instant;
use crate::time::backoff::backoff;

/// The delays, in protocol periods, before the first state exchanges of a newly joined node. They
/// are short because, when several nodes join through one seed at once, each learns only of the
/// nodes admitted before it.
const YOUNG_SYNCS: [u32; 4] = [1, 2, 4, 8];

/// The number of periods from a member's death to the first attempt to reconnect.
const FIRST_REDIAL: u32 = 10;

/// The number of state exchanges per protocol period, for as long as each exchange brings many
/// changes.
const SYNCS_PER_PERIOD: u32 = 5;

/// Returns the maximum number of changes from one state exchange that are spread by gossip. Larger
/// batches are spread by further exchanges. The maximum is a 64th of the table, and at least as
/// many records as a few datagrams carry.
pub(crate) fn spread_max(members: usize) -> usize {
    (members / 64).max(8)
}

/// The schedule of state exchanges with random members.
#[derive(Debug)]
pub(crate) struct Syncs {
    period: Duration,
    interval: Duration,
    done: usize,
    /// The number of exchanges since the schedule was last restarted or accelerated.
    since_accelerated: usize,
    at: Option<Instant>,
}

impl Syncs {
    pub(crate) fn new(config: &SwimConfig) -> Self {
        let (period, interval) = (config.protocol_period, config.sync_interval);
        Self { period, interval, done: 0, since_accelerated: 0, at: None }
    }

    /// Restarts the schedule, as for a newly joined node.
    pub(crate) fn restart(&mut self, now: Instant, rng: &mut fastrand::Rng) {
        (self.done, self.since_accelerated) = (0, 0);
        self.schedule(now, rng);
    }

    /// Restarts the schedule after this node has been admitted, and makes the first exchange due
    /// soon. The table that the node received may lack nodes that joined at the same time.
    pub(crate) fn joined(&mut self, now: Instant, rng: &mut fastrand::Rng) {
        self.restart(now, rng);
        self.accelerate(now, rng);
    }

    /// Makes the next state exchange due soon. Called after an exchange that brought many changes,
    /// because other peers may have further changes, or may lack these.
    pub(crate) fn accelerate(&mut self, now: Instant, rng: &mut fastrand::Rng) {
        self.since_accelerated = 0;
        let soon = now + jittered(rng, self.period / SYNCS_PER_PERIOD);
        self.at = Some(self.at.map_or(soon, |at| at.min(soon)));
    }

    fn schedule(&mut self, now: Instant, rng: &mut fastrand::Rng) {
        let pause = match YOUNG_SYNCS.get(self.since_accelerated) {
            Some(periods) => (self.period * *periods).min(self.interval),
            None => self.interval,
        };
        self.at = Some(now + jittered(rng, pause));
    }

    pub(crate) fn is_young(&self) -> bool {
        self.done < YOUNG_SYNCS.len()
    }

    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.at
    }

    /// Returns whether an exchange is due by `now`, and if so schedules the next one.
    pub(crate) fn take_due(&mut self, now: Instant, rng: &mut fastrand::Rng) -> bool {
        if self.at.is_none_or(|at| at > now) {
            return false;
        }
        self.done = self.done.saturating_add(1);
        self.since_accelerated = self.since_accelerated.saturating_add(1);
        self.schedule(now, rng);
        true
    }
}

/// The seeds. Each seed is dialled until a node answers there. Dialling resumes when that node dies
/// or leaves.
#[derive(Debug)]
pub(crate) struct Seeds {
    period: Duration,
    idle: Duration,
    backoff_max: Duration,
    seeds: Vec<SeedState>,
}

#[derive(Debug)]
struct SeedState {
    name: String,
    /// The time of the next dial, or `None` while one is in flight.
    at: Option<Instant>,
    failures: u32,
    /// The number of consecutive dials of this seed that reached this node itself.
    echoes: u32,
    /// Whether this node itself answered the latest dial.
    is_self: bool,
    answered: Option<NodeId>,
}

impl SeedState {
    /// Returns whether the seed is a host name, which may resolve to a changing set of nodes.
    fn is_name(&self) -> bool {
        self.name.parse::<SocketAddr>().is_err()
    }
}

impl Seeds {
    pub(crate) fn new(config: &SwimConfig) -> Self {
        Self {
            period: config.protocol_period,
            idle: config.sync_interval,
            backoff_max: config.redial_interval_max,
            seeds: Vec::new(),
        }
    }

    /// Adds seeds, to be dialled immediately. Returns how many were ignored because of the limit.
    pub(crate) fn add(&mut self, now: Instant, names: Vec<String>) -> usize {
        let mut refused = 0;
        for name in names {
            if self.seeds.iter().any(|seed| seed.name == name) {
                continue;
            }
            if self.seeds.len() == SEEDS_MAX {
                refused += 1;
            } else {
                self.seeds.push(SeedState {
                    name,
                    at: Some(now),
                    failures: 0,
                    echoes: 0,
                    is_self: false,
                    answered: None,
                });
            }
        }
        refused
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.seeds.is_empty()
    }

    /// Makes every seed due immediately, to announce this node's new generation.
    pub(crate) fn restart(&mut self, now: Instant) {
        for seed in &mut self.seeds {
            seed.at = Some(now);
            seed.answered = None;
        }
    }

    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.seeds.iter().filter_map(|seed| seed.at).min()
    }

    /// Returns the index and name of a seed that is due by `now`.
    ///
    /// A seed that is an IP address is not dialled while `present` returns `true` for the node that
    /// last answered there. A host name is always dialled again, because it can resolve to several
    /// nodes, and so can reunite a mesh that has split.
    pub(crate) fn take_due(
        &mut self,
        now: Instant,
        present: impl Fn(&NodeId) -> bool,
    ) -> Option<(usize, String)> {
        for (index, seed) in self.seeds.iter_mut().enumerate() {
            if seed.at.is_none_or(|at| at > now) {
                continue;
            }
            if !seed.is_name() && seed.answered.as_ref().is_some_and(&present) {
                seed.at = Some(now + self.idle);
            } else {
                seed.at = None;
                return Some((index, seed.name.clone()));
            }
        }
        None
    }

    /// Records that the node `by` answered for a seed.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        rng: &mut fastrand::Rng,
        index: usize,
        by: NodeId,
    ) {
        let seed = &mut self.seeds[index];
        (seed.failures, seed.echoes, seed.is_self) = (0, 0, false);
        seed.answered = Some(by);
        seed.at = Some(now + jittered(rng, self.idle));
    }

    /// Records that a seed led to this node itself. The seed is retried, because it may resolve to
    /// another node next time.
    pub(crate) fn echoed(&mut self, now: Instant, rng: &mut fastrand::Rng, index: usize) {
        let seed = &mut self.seeds[index];
        seed.at = Some(now + jittered(rng, backoff(self.period, seed.echoes, self.idle)));
        seed.echoes = seed.echoes.saturating_add(1);
        seed.is_self = true;
    }

    /// Returns `true` if every seed led to this node itself when it was last dialled.
    pub(crate) fn are_all_self(&self) -> bool {
        self.seeds.iter().all(|seed| seed.is_self)
    }

    /// Records a failed dial. Returns the seed's name on the first failure of an outage.
    pub(crate) fn failed(
        &mut self,
        now: Instant,
        rng: &mut fastrand::Rng,
        index: usize,
    ) -> Option<String> {
        let seed = &mut self.seeds[index];
        let pause = backoff(self.period, seed.failures, self.backoff_max);
        seed.at = Some(now + jittered(rng, pause));
        (seed.answered, seed.is_self) = (None, false);
        seed.failures = seed.failures.saturating_add(1);
        (seed.failures == 1).then(|| seed.name.clone())
    }

    /// Schedules an early redial of each seed at which the node `id` last answered. Called when
    /// that node has died or left.
    pub(crate) fn gone(&mut self, now: Instant, rng: &mut fastrand::Rng, id: &NodeId) {
        for seed in &mut self.seeds {
            if seed.answered.as_ref() == Some(id) && seed.at.is_some() {
                seed.at = Some(now + jittered(rng, self.period * FIRST_REDIAL));
            }
        }
    }
}

/// The schedule for redialling dead members, so that the sides of a healed partition find each
/// other. Each is retried with backoff until its tombstone is dropped. Members that left are never
/// redialled.
#[derive(Debug)]
pub(crate) struct Redials {
    period: Duration,
    backoff_max: Duration,
    by_id: IndexMap<NodeId, (Option<Instant>, u32)>,
    by_time: BTreeSet<(Instant, NodeId)>,
    /// The earliest time of the next redial. There is at most one per period, however many members
    /// are dead.
    free_at: Instant,
}

impl Redials {
    pub(crate) fn new(config: &SwimConfig) -> Self {
        Self {
            period: config.protocol_period,
            backoff_max: config.redial_interval_max,
            by_id: IndexMap::new(),
            by_time: BTreeSet::new(),
            free_at: Instant::ZERO,
        }
    }

    /// Schedules redials of the dead member `id`. If its death is old (`stale`), the first redial
    /// waits for the maximum backoff.
    pub(crate) fn add(&mut self, now: Instant, rng: &mut fastrand::Rng, id: &NodeId, stale: bool) {
        if self.by_id.contains_key(id) {
            return;
        }
        let pause = (self.period * FIRST_REDIAL).min(self.backoff_max);
        let pause = if stale { self.backoff_max } else { pause };
        self.set(id.clone(), Some(now + jittered(rng, pause)), 0);
    }

    pub(crate) fn remove(&mut self, id: &NodeId) {
        if let Some((Some(at), _)) = self.by_id.swap_remove(id) {
            self.by_time.remove(&(at, id.clone()));
        }
    }

    fn set(&mut self, id: NodeId, at: Option<Instant>, failures: u32) {
        self.remove(&id);
        if let Some(at) = at {
            self.by_time.insert((at, id.clone()));
        }
        self.by_id.insert(id, (at, failures));
    }

    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| (*at).max(self.free_at))
    }

    /// Returns a dead member whose redial is due by `now`.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<NodeId> {
        if self.next_at().is_none_or(|at| at > now) {
            return None;
        }
        let (_, id) = self.by_time.first().cloned()?;
        let failures = self.by_id.get(&id).map_or(0, |(_, failures)| *failures);
        self.set(id.clone(), None, failures);
        self.free_at = now + self.period;
        Some(id)
    }

    /// Schedules the next attempt after a redial that failed or did not revive the member.
    pub(crate) fn failed(&mut self, now: Instant, rng: &mut fastrand::Rng, id: &NodeId) {
        if let Some((None, failures)) = self.by_id.get(id).copied() {
            let pause = backoff(self.period * FIRST_REDIAL, failures + 1, self.backoff_max);
            let at = now + jittered(rng, pause);
            self.set(id.clone(), Some(at), failures.saturating_add(1));
        }
    }
}
