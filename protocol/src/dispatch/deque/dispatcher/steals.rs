//! Offers queued jobs to thieves, and reserves deque space for this node's own steals.

use super::{Dispatcher, Effect, OfferPlan};
use crate::bounds::STEAL_BATCH_MAX;
use crate::dispatch::deque::keyed::{KeyedSteals, need_of};
use crate::dispatch::deque::offers::Settled;
use crate::id::{NodeId, Owner};
use crate::job::queue::HandlerQueue;
use crate::member::load::Load;
use crate::time::Instant;
use crate::wire::datagram::DatagramBody;

impl Dispatcher {
    /// Acquires space for a steal. Returns 0 if the deque is not low, if the deque has no room, or
    /// if this node is leaving jobs to its peers.
    pub fn acquire_to_steal(&mut self, now: Instant) -> usize {
        let may_steal = self.is_low() && !self.exclusions.leaves_jobs();
        let space = if may_steal { self.acquire(now, usize::MAX) } else { 0 };
        self.may_steal |= may_steal && space == 0;
        space
    }

    /// Offers a thief half of the stealable jobs that it can run, up to `max` and
    /// `max_steal_batch`. The offer is also capped at the number that evens out the loads `mine`
    /// and `theirs`. Otherwise two lightly loaded nodes would steal the same jobs back and forth.
    ///
    /// The half is rounded up, so that even a single queued job can be stolen: it is waiting for a
    /// credit here, and the thief has judged the steal worthwhile. A thief that gets an empty offer
    /// is notified when new work arrives. To refuse a thief, pass a `max` of 0.
    pub fn surrender(
        &mut self,
        now: Instant,
        thief: &Owner,
        max: usize,
        mine: &Load,
        theirs: &Load,
    ) -> OfferPlan {
        let even = usize::try_from(mine.surplus_over(theirs)).unwrap_or(usize::MAX);
        let plan = self.offer_up_to(now, thief, max.min(even), need_of(theirs));
        self.advance(now);
        plan
    }

    /// Offers up to `max` jobs, of which up to `keyed_max` have a routing key.
    pub(super) fn offer_up_to(
        &mut self,
        now: Instant,
        thief: &Owner,
        max: usize,
        keyed_max: usize,
    ) -> OfferPlan {
        let expires_after = self.config.offer_expiry;
        let empty = OfferPlan { offer: 0, jobs: Vec::new(), expires_after };
        if self.closed || thief.node == self.owner.node {
            return empty;
        }
        let runners = self.placement.runners();
        let runs = |of: &HandlerQueue| runners.runs_in(&thief.node, of);
        let half = self.deque.stealable_where(runs).div_ceil(2);
        let max = half.min(max).min(self.config.max_steal_batch);
        // Offer nothing during an exclusive run. A thief would release a crash suspect, and the two
        // nodes would keep passing it around.
        let entries = if self.exclusions.suspect_routing.is_active {
            Vec::new()
        } else if self.keeps_keyed() {
            let keyed = KeyedSteals { router: &self.router, wait: self.config.affinity_wait, now };
            keyed.steal(&mut self.deque, &thief.node, max, keyed_max)
        } else {
            self.deque.steal_where(max, runs)
        };
        if entries.is_empty() {
            self.lifelines.remember(&thief.node);
            return empty;
        }
        self.lifelines.forget(&thief.node);
        let jobs = entries.iter().map(|entry| entry.job.clone()).collect();
        let offer = self.transit.offer(thief.clone(), entries, now + expires_after);
        OfferPlan { offer, jobs, expires_after }
    }

    /// Requeues the jobs that return from an offer. `ended` is `None` if the offer had already
    /// ended.
    pub(super) fn end_offer(&mut self, now: Instant, ended: Option<Settled>) {
        if let Some(Settled { returned, gone }) = ended {
            self.counters.jobs_stolen_out += gone as u64;
            self.add(now, returned);
        }
    }

    /// Notifies the thieves that wait for work. Each hint has the number of jobs that its thief
    /// could steal.
    pub(super) fn hint(&mut self, now: Instant) {
        if self.exclusions.suspect_routing.is_active {
            return;
        }
        let count = |jobs| u32::try_from(jobs).unwrap_or(u32::MAX);
        let (deque, runners) = (&self.deque, self.placement.runners());
        let kept = if self.keeps_keyed() { deque.keyed() } else { 0 };
        if kept > 0 {
            self.hint_keyed_at.get_or_insert(now + self.config.affinity_wait / 2);
        }
        let stealable = |thief: &NodeId| {
            count(deque.stealable_where(|of| runners.runs_in(thief, of)).saturating_sub(kept))
        };
        for (thief, stealable) in self.lifelines.hints(now, count(deque.stealable()), stealable) {
            self.effects.push_back(Effect::Send(thief, DatagramBody::SurplusHint { stealable }));
        }
    }

    /// Returns `true` if the deque has jobs with a routing key, which thieves are allowed to take
    /// only after a delay.
    pub(super) fn keeps_keyed(&self) -> bool {
        self.deque.keyed() > 0
            && !self.config.affinity_wait.is_zero()
            && !self.router.peers().is_empty()
    }

    /// Announces the jobs with a routing key that have become stealable, both to the next nodes on
    /// the hash ring and to the thieves that wait for work.
    pub(super) fn hint_keyed(&mut self, now: Instant) {
        self.overdue_keyed = 0;
        if !self.keeps_keyed() || self.exclusions.suspect_routing.is_active {
            return;
        }
        let (deque, wait) = (&self.deque, self.config.affinity_wait);
        let keyed = KeyedSteals { router: &self.router, wait, now };
        self.overdue_keyed = keyed.overdue(deque);
        let runners = self.placement.runners();
        let available = |thief: &NodeId| {
            let jobs = deque.stealable_entries().filter(|entry| {
                // Count jobs without a routing key too. `hint` subtracts all keyed jobs, so it
                // undercounts for a thief that cannot run those.
                runners.runs(thief, &entry.job.spec)
                    && (entry.job.spec.key.is_none() || keyed.rank(entry, thief).is_some())
            });
            jobs.take(STEAL_BATCH_MAX).count() as u32
        };
        let mut hints = keyed.newly_available(deque);
        hints.extend(self.lifelines.hints(now, deque.keyed() as u32, available));
        let hint =
            |(thief, stealable)| Effect::Send(thief, DatagramBody::SurplusHint { stealable });
        self.effects.extend(hints.into_iter().map(hint));
        self.hint_keyed_at = Some(now + wait / 2);
    }
}
