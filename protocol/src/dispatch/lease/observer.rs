//! Monitors the leases of other nodes, and reaps those that have not been renewed for longer than a
//! term.
//!
//! The first [`LEASE_WATCHERS`] alive members by id are the *watchers*, and scan the leases every
//! period. The other nodes scan every [`FALLBACK_SCAN_TERMS`] terms, when gossip reports a death,
//! and when the lease of a node that is not a present member may have expired. Each node decides
//! from its own view, so each side of a partition has its own watchers. A suspected watcher is
//! replaced at once. A watcher that is running jobs scans every [`BUSY_SCAN_EVERY`].
//!
//! Two actions do not wait for the lease term to pass. First, the watchers release the unstarted
//! claims of a member as soon as gossip declares it dead. That is safe even if the member is alive,
//! because starting a job is a compare-and-set. Second, a lease is reaped at once if its process is
//! known to have exited. Gossip must also show that member as suspected or dead, because cloned
//! virtual machines can share the identifiers that name a process.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use indexmap::IndexMap;

use super::LeaseConfig;
use crate::bounds::LEASES_MAX;
use crate::id::{NodeId, Owner};
use crate::member::MemberState;
use crate::sort::IntoSorted;
use crate::time::{Instant, micros};

/// The number of members that scan the leases every period. With two, one can fail without delaying
/// the takeover of its jobs.
const LEASE_WATCHERS: usize = 2;

/// The interval between the lease scans of a watcher that is running jobs. A lease term is counted
/// from the scan that first shows the last renewal, so a takeover is late by at most this interval.
const BUSY_SCAN_EVERY: Duration = Duration::from_millis(750);

/// The number of lease terms between the scans of a member that is not a watcher. These scans
/// matter only if the watchers are alive but cannot reach the store.
const FALLBACK_SCAN_TERMS: u32 = 3;

/// The outcome of a reap request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReapOutcome {
    /// The lease was reaped.
    Reaped,
    /// The lease was renewed meanwhile, or ended by another node.
    Moved,
    /// The store did not answer, or failed.
    Failed,
}

/// An action that an [`Observer`] requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObserverEffect {
    /// List the leases, and answer with [`Observer::handle_leases`]. A failed scan needs no answer,
    /// because the next one is already scheduled.
    Scan,
    /// Reap this lease if its renewal count is unchanged, and answer with
    /// [`Observer::handle_reaped`].
    Reap {
        /// The lease's owner.
        owner: Owner,
        /// The observed renewal count.
        renewals: u64,
        /// Whether the lease has not expired, but its process has exited.
        ended: bool,
    },
    /// Release the claims that this dead member has not started.
    ReleaseUnstarted(Owner),
    /// Check whether the process of this lease has exited. If so, call [`Observer::handle_exited`].
    CheckProcess(Owner),
}

/// Monitors all leases except this node's own, and reaps those that expire.
///
/// After each input, call [`Observer::poll_effect`] until it returns `None`.
/// [`Observer::poll_timeout`] then returns when to call [`Observer::handle_timeout`].
///
/// A lease has expired when listings have shown the same renewal count for
/// [`LeaseConfig::unchanged`], measured on this node's clock from the arrival of the first such
/// listing. Gossip alone never causes a reap.
#[derive(Debug)]
pub struct Observer {
    config: LeaseConfig,
    me: Owner,
    rng: fastrand::Rng,
    /// Sorted by key.
    seen: IndexMap<Owner, ObservedLease>,
    /// The present members, each with whether it is alive and not just suspected.
    /// Sorted by key.
    present: IndexMap<NodeId, bool>,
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
    /// The earliest time for the next scan, even an explicitly requested one.
    scan_floor: Instant,
    effects: VecDeque<ObserverEffect>,
}

#[derive(Clone, Copy, Debug)]
struct ObservedLease {
    renewals: u64,
    since: Instant,
    /// How long after `since` the lease expires if its renewal count stays unchanged.
    unchanged: Duration,
    /// The earliest time for the next reap request.
    reap_floor: Instant,
}

impl Observer {
    /// Creates the observer of `me`, with its first scan due at once. `seed` randomizes the timing
    /// of later scans.
    pub fn new(config: LeaseConfig, me: Owner, seed: u64, now: Instant) -> Self {
        Self {
            config,
            me,
            rng: fastrand::Rng::with_seed(seed),
            seen: IndexMap::new(),
            present: IndexMap::new(),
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

    /// Handles a listing of the active leases, each with its owner, renewal count and term.
    ///
    /// Only the first [`LEASES_MAX`] leases, sorted by owner, are tracked.
    pub fn handle_leases(
        &mut self,
        now: Instant,
        leases: impl IntoIterator<Item = (Owner, u64, Option<Duration>)>,
    ) {
        let mut listed = IndexMap::new();
        for (owner, renewals, term) in leases {
            if owner == self.me {
                continue;
            }
            // If the holder's term is shorter than this node's term, use the longer one. The
            // shorter term would need more frequent scans.
            let unchanged = self.config.of_holder(term).unchanged().max(self.config.unchanged());
            let seen = match self.seen.get(&owner) {
                // Renewal counts only grow, so a lower count comes from a stale listing.
                Some(&seen) if seen.renewals >= renewals => {
                    ObservedLease { unchanged: unchanged.max(seen.unchanged), ..seen }
                }
                _ => ObservedLease { renewals, since: now, unchanged, reap_floor: Instant::ZERO },
            };
            listed.insert(owner, seen);
        }
        let mut listed = listed.into_sorted();
        listed.truncate(LEASES_MAX);
        let again = self.config.period();
        for (owner, seen) in &mut listed {
            if now >= seen.since + seen.unchanged && now >= seen.reap_floor {
                seen.reap_floor = now + again;
                let renewals = seen.renewals;
                self.effects.push_back(ObserverEffect::Reap {
                    owner: owner.clone(),
                    renewals,
                    ended: false,
                });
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

    /// Reaps a lease whose process has exited, since none of its handlers can be running.
    pub fn handle_exited(&mut self, now: Instant, owner: &Owner) {
        let Some(seen) = self.seen.get_mut(owner).filter(|seen| now >= seen.reap_floor) else {
            return;
        };
        seen.reap_floor = now + self.config.period();
        self.effects.push_back(ObserverEffect::Reap {
            owner: owner.clone(),
            renewals: seen.renewals,
            ended: true,
        });
    }

    /// Records that this node has held a job, which suggests that other members hold jobs too.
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

    /// Handles the result of an [`ObserverEffect::Reap`].
    pub fn handle_reaped(&mut self, now: Instant, owner: &Owner, outcome: ReapOutcome) {
        match outcome {
            ReapOutcome::Reaped | ReapOutcome::Moved => {
                self.seen.shift_remove(owner);
            }
            ReapOutcome::Failed => {
                if let Some(seen) = self.seen.get_mut(owner) {
                    seen.reap_floor = now + self.config.spacing();
                }
            }
        }
    }

    /// Handles a gossip update about `node`. A death triggers a scan as soon as the rate limit
    /// allows, so that the countdown on the node's lease starts promptly. On a watcher, a suspicion
    /// also triggers a scan.
    pub fn handle_member(&mut self, now: Instant, node: &NodeId, state: MemberState) {
        if *node == self.me.node {
            return;
        }
        if matches!(state, MemberState::Alive | MemberState::Suspect) {
            self.present.insert_sorted(node.clone(), state == MemberState::Alive);
        } else {
            self.present.shift_remove(node);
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

    /// Scans the leases as soon as the minimum interval between scans allows.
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

    /// Records this node's new generation. The old generation's lease is then monitored like any
    /// other.
    pub fn handle_registered(&mut self, me: Owner) {
        self.seen.shift_remove(&me);
        self.me = me;
    }

    /// Returns when to call [`Observer::handle_timeout`] next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let is_watcher = self.is_watcher();
        let next_scan = if is_watcher || self.has_unlinked || self.is_alerted || !self.is_answered {
            self.next_scan
        } else {
            self.next_scan + (self.config.term() * FALLBACK_SCAN_TERMS - self.config.period())
        };
        Some(next_scan.min(self.next_due(is_watcher)).max(self.scan_floor))
    }

    /// Requests a scan, if one is due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_none_or(|due| now < due) {
            return;
        }
        (self.is_answered, self.is_alerted) = (false, false);
        self.scan_floor = now + self.config.spacing();
        self.next_scan = now + self.jittered(self.config.period());
        if now < self.busy_until && self.is_watcher() && !self.present.is_empty() {
            self.next_scan = self.next_scan.min(now + BUSY_SCAN_EVERY);
            // Allow an extra scan for a lease that expires between two regular scans.
            self.scan_floor = self.scan_floor.min(now + BUSY_SCAN_EVERY / 8);
        }
        self.effects.push_back(ObserverEffect::Scan);
    }

    /// Takes the oldest pending effect.
    pub fn poll_effect(&mut self) -> Option<ObserverEffect> {
        self.effects.pop_front()
    }

    fn release_unstarted(&mut self) {
        for owner in self.seen.keys().filter(|owner| self.unreleased.remove(&owner.node)) {
            self.effects.push_back(ObserverEffect::ReleaseUnstarted(owner.clone()));
        }
    }

    fn is_watcher(&self) -> bool {
        let ahead = self
            .present
            .iter()
            .take_while(|(node, _)| **node < self.me.node)
            .filter(|(_, is_alive)| **is_alive);
        ahead.take(LEASE_WATCHERS).count() < LEASE_WATCHERS
    }

    /// Returns the earliest time at which a monitored lease can expire.
    fn next_due(&self, is_watcher: bool) -> Instant {
        let is_followed = |owner: &Owner| is_watcher || !self.present.contains_key(&owner.node);
        let followed = self.seen.iter().filter(|(owner, _)| is_followed(owner));
        let due = followed.map(|(_, seen)| (seen.since + seen.unchanged).max(seen.reap_floor));
        due.min().unwrap_or(Instant::FAR_FUTURE)
    }

    /// Shortens `period` by a random amount of up to a quarter, so that observers do not scan in
    /// lockstep.
    fn jittered(&mut self, period: Duration) -> Duration {
        period - Duration::from_micros(self.rng.u64(..=micros(period) / 4))
    }
}
