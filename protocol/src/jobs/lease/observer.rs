//! Monitors the leases of other nodes, and reaps those that have not been renewed for longer than a
//! term.
//!
//! The first [`LEASE_WATCHERS`] alive members by id are the *watchers*, and scan the leases every
//! period. The other nodes scan every [`FALLBACK_SCAN_TERMS`] terms, when gossip reports a death,
//! and when the lease of a node that is not a present member may have expired. Each node decides
//! from its own view, so each side of a partition has its own watchers. A suspected watcher is
//! replaced at once. A watcher that is running jobs scans every [`BUSY_SCAN_EVERY`].
//!
//! Two things need not wait for the term. A start is a compare-and-set, so the watchers release the
//! unstarted claims of a member as soon as gossip declares it dead, even if it is in fact alive. And a
//! lease is reaped at once if its process is known to have exited. That requires gossip to doubt the
//! member too, because cloned virtual machines can share the identifiers that name a process.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::LeaseConfig;
use crate::id::{NodeId, Owner};
use crate::limits::{BUSY_SCAN_EVERY, FALLBACK_SCAN_TERMS, LEASE_WATCHERS, LEASES_MAX};
use crate::member::MemberState;
use crate::time::{Instant, micros};

/// The outcome of a reaping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReapOutcome {
    /// The lease is ended.
    Reaped,
    /// It was renewed meanwhile, or ended by another node.
    Moved,
    /// The store did not answer, or failed.
    Failed,
}

/// What an observer asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObserverEffect {
    /// List the leases, and answer with [`Observer::handle_leases`]. A scan that fails needs no
    /// answer: the next comes by itself.
    Scan,
    /// End this lease if it still has these renewals, and answer with [`Observer::handle_reaped`].
    Reap {
        /// The lease's owner.
        owner: Owner,
        /// As observed.
        renewals: u64,
    },
    /// Release the claims that this dead member has not started.
    ReleaseUnstarted(Owner),
    /// Check whether the process of this lease has exited. If so, call [`Observer::handle_exited`].
    CheckProcess(Owner),
}

/// The reaper's side: watches all leases but its own.
///
/// After each input: [`Observer::poll_effect`] until `None`, then [`Observer::poll_timeout`] says
/// when to call [`Observer::handle_timeout`].
///
/// It trusts only what it saw: a lease is due when its renewals were the same in every listing for
/// [`LeaseConfig::unchanged`], counted by this clock from the moment when the first of them had
/// arrived. Gossip alone never makes it reap.
#[derive(Debug)]
pub struct Observer {
    config: LeaseConfig,
    me: Owner,
    rng: fastrand::Rng,
    seen: BTreeMap<Owner, Seen>,
    /// The present members, each with whether it is alive and not just suspected.
    present: BTreeMap<NodeId, bool>,
    /// The members that gossip has declared dead and that may still have a lease.
    dead: BTreeSet<NodeId>,
    /// The dead members whose unstarted claims are to be released once their lease is listed.
    unreleased: BTreeSet<NodeId>,
    /// Until when this node counts as running jobs.
    busy_until: Instant,
    /// When a watcher scans next.
    next_scan: Instant,
    /// Whether the last scan was answered.
    is_answered: bool,
    /// Whether gossip has given a reason to scan since the last scan.
    is_alerted: bool,
    /// Whether some node is unlinked. Only a scan shows that such a node has left.
    has_unlinked: bool,
    /// The earliest time for the next scan, also when it is asked for.
    scan_floor: Instant,
    effects: VecDeque<ObserverEffect>,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    renewals: u64,
    since: Instant,
    /// For how long after `since` the lease has to stay unchanged.
    unchanged: Duration,
    /// No other reaping is sent before this.
    reap_floor: Instant,
}

impl Observer {
    /// An observer on the node and generation `me`, whose first scan is due at once. `seed` spreads the
    /// scans of many observers.
    pub fn new(config: LeaseConfig, me: Owner, seed: u64, now: Instant) -> Self {
        Self {
            config,
            me,
            rng: fastrand::Rng::with_seed(seed),
            seen: BTreeMap::new(),
            present: BTreeMap::new(),
            dead: BTreeSet::new(),
            unreleased: BTreeSet::new(),
            busy_until: Instant::ZERO,
            next_scan: now,
            is_answered: false,
            is_alerted: false,
            has_unlinked: false,
            scan_floor: now,
            effects: VecDeque::new(),
        }
    }

    /// A listing of all leases that are not ended: owner, renewals and term. It arrived at `now`.
    ///
    /// Of more than [`LEASES_MAX`] the first by owner are followed.
    pub fn handle_leases(
        &mut self,
        now: Instant,
        leases: impl IntoIterator<Item = (Owner, u64, Option<Duration>)>,
    ) {
        let mut listed: BTreeMap<Owner, Seen> = BTreeMap::new();
        for (owner, renewals, term) in leases {
            if owner == self.me {
                continue;
            }
            // A shorter term is ignored, because following it would take more scans.
            let unchanged = self.config.of_holder(term).unchanged().max(self.config.unchanged());
            let seen = match self.seen.get(&owner) {
                // Renewals only grow: a listing with fewer was overtaken by a newer one.
                Some(&seen) if seen.renewals >= renewals => {
                    Seen { unchanged: unchanged.max(seen.unchanged), ..seen }
                }
                _ => Seen { renewals, since: now, unchanged, reap_floor: Instant::ZERO },
            };
            listed.insert(owner, seen);
            if listed.len() > LEASES_MAX {
                listed.pop_last();
            }
        }
        let again = self.config.period();
        for (owner, seen) in &mut listed {
            if now >= seen.since + seen.unchanged && now >= seen.reap_floor {
                seen.reap_floor = now + again;
                let renewals = seen.renewals;
                self.effects.push_back(ObserverEffect::Reap { owner: owner.clone(), renewals });
            } else if now >= seen.reap_floor
                && (self.dead.contains(&owner.node)
                    || self.present.get(&owner.node) == Some(&false))
            {
                self.effects.push_back(ObserverEffect::CheckProcess(owner.clone()));
            }
        }
        (self.seen, self.is_answered) = (listed, true);
        self.dead.retain(|node| self.seen.keys().any(|owner| owner.node == *node));
        self.release_unstarted();
        self.unreleased.clear();
    }

    /// The process of a lease has exited, so none of its handlers can be running.
    pub fn handle_exited(&mut self, now: Instant, owner: &Owner) {
        let Some(seen) = self.seen.get_mut(owner).filter(|seen| now >= seen.reap_floor) else {
            return;
        };
        seen.reap_floor = now + self.config.period();
        self.effects
            .push_back(ObserverEffect::Reap { owner: owner.clone(), renewals: seen.renewals });
    }

    /// This node has held a job, so other members probably hold some too.
    pub fn handle_activity(&mut self, now: Instant) {
        if now >= self.busy_until && self.is_watcher() && !self.present.is_empty() {
            self.next_scan = self.next_scan.min(now + BUSY_SCAN_EVERY);
        }
        self.busy_until = now + self.config.term();
    }

    /// Returns the other members that are alive or suspected.
    pub fn present(&self) -> impl Iterator<Item = &NodeId> {
        self.present.keys()
    }

    /// The answer to an [`ObserverEffect::Reap`].
    pub fn handle_reaped(&mut self, now: Instant, owner: &Owner, outcome: ReapOutcome) {
        match outcome {
            ReapOutcome::Reaped | ReapOutcome::Moved => {
                self.seen.remove(owner);
            }
            ReapOutcome::Failed => {
                if let Some(seen) = self.seen.get_mut(owner) {
                    seen.reap_floor = now + self.config.spacing();
                }
            }
        }
    }

    /// Gossip reports the state of `node`. A death causes a scan as soon as the spacing of scans
    /// allows, so that the term of the node's last renewal is counted from now at the latest. On a
    /// watcher, a suspicion does so too.
    pub fn handle_member(&mut self, now: Instant, node: &NodeId, state: MemberState) {
        if *node == self.me.node {
            return;
        }
        if matches!(state, MemberState::Alive | MemberState::Suspect) {
            self.present.insert(node.clone(), state == MemberState::Alive);
        } else {
            self.present.remove(node);
        }
        if state != MemberState::Dead {
            self.dead.remove(node);
            self.unreleased.remove(node);
        } else if self.dead.insert(node.clone()) && self.is_watcher() {
            self.unreleased.insert(node.clone());
            self.release_unstarted();
        }
        if state == MemberState::Dead || (state == MemberState::Suspect && self.is_watcher()) {
            self.scan_soon(now);
        }
    }

    /// Scans as soon as the spacing of scans allows.
    pub(super) fn scan_soon(&mut self, now: Instant) {
        (self.next_scan, self.is_alerted) = (self.next_scan.min(now), true);
        self.handle_timeout(now);
    }

    /// Sets whether some node is unlinked, in which case this node scans every period.
    pub(super) fn set_unlinked(&mut self, now: Instant, has_unlinked: bool) {
        if std::mem::replace(&mut self.has_unlinked, has_unlinked) != has_unlinked {
            self.handle_timeout(now);
        }
    }

    /// This node has a new generation: the old one's lease is watched like any other.
    pub fn handle_registered(&mut self, me: Owner) {
        self.seen.remove(&me);
        self.me = me;
    }

    /// When [`Observer::handle_timeout`] is due at the latest.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let is_watcher = self.is_watcher();
        let next_scan = if is_watcher || self.has_unlinked || self.is_alerted || !self.is_answered {
            self.next_scan
        } else {
            self.next_scan + (self.config.term() * FALLBACK_SCAN_TERMS - self.config.period())
        };
        Some(next_scan.min(self.next_due(is_watcher)).max(self.scan_floor))
    }

    /// Time has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_none_or(|due| now < due) {
            return;
        }
        (self.is_answered, self.is_alerted) = (false, false);
        self.scan_floor = now + self.config.spacing();
        self.next_scan = now + self.jittered(self.config.period());
        if now < self.busy_until && self.is_watcher() && !self.present.is_empty() {
            self.next_scan = self.next_scan.min(now + BUSY_SCAN_EVERY);
            // A lease that falls due between two scans does not wait for the second.
            self.scan_floor = self.scan_floor.min(now + BUSY_SCAN_EVERY / 8);
        }
        self.effects.push_back(ObserverEffect::Scan);
    }

    /// The next thing to do, oldest first.
    pub fn poll_effect(&mut self) -> Option<ObserverEffect> {
        self.effects.pop_front()
    }

    fn release_unstarted(&mut self) {
        for owner in self.seen.keys().filter(|owner| self.unreleased.remove(&owner.node)) {
            self.effects.push_back(ObserverEffect::ReleaseUnstarted(owner.clone()));
        }
    }

    fn is_watcher(&self) -> bool {
        let ahead = self.present.range(..&self.me.node).filter(|(_, is_alive)| **is_alive);
        ahead.take(LEASE_WATCHERS).count() < LEASE_WATCHERS
    }

    /// When the first lease that this node follows will have expired, unless it is renewed.
    fn next_due(&self, is_watcher: bool) -> Instant {
        let is_followed = |owner: &Owner| is_watcher || !self.present.contains_key(&owner.node);
        let followed = self.seen.iter().filter(|(owner, _)| is_followed(owner));
        let due = followed.map(|(_, seen)| (seen.since + seen.unchanged).max(seen.reap_floor));
        due.min().unwrap_or(Instant::FAR_FUTURE)
    }

    /// `period` less up to a quarter: the scans of two observers that started together drift apart.
    fn jittered(&mut self, period: Duration) -> Duration {
        period - Duration::from_micros(self.rng.u64(..=micros(period) / 4))
    }
}
