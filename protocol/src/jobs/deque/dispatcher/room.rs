//! Allocates the deque's capacity to inserts, prefetching and stealing, and evicts jobs that are
//! outranked or cannot start.

use super::{Dispatcher, Effect};
use crate::fair::HeldUp;
use crate::id::Tenant;
use crate::job::{Claim, JobSpec};
use crate::jobs::deque::order::{Deque, Entry};
use crate::jobs::nudge::Nudge;
use crate::time::Instant;

impl Dispatcher {
    /// The places that each tenant has.
    pub fn depths(&self) -> Vec<(Tenant, usize)> {
        self.deque.depths().map(|(tenant, jobs)| (tenant.clone(), jobs)).collect()
    }

    /// Reserves a permit for a job; one that is less urgent, or of a tenant that has more than its share, may
    /// have to give way.
    pub(super) fn reserve(&mut self, spec: &JobSpec) -> bool {
        let gives_way = |deque: &mut Deque| deque.pop_for(&spec.tenant, spec.priority);
        self.capacity.reserve(self.taken())
            || (self.give_way(gives_way) && self.capacity.reserve(self.taken()))
    }

    /// Gives a job back to the store, if there is one that does give way.
    fn give_way(&mut self, pop: impl FnOnce(&mut Deque) -> Option<Entry>) -> bool {
        if !self.capacity.would_free(self.taken()) {
            return false;
        }
        let Some(entry) = pop(&mut self.deque) else { return false };
        let below = entry.job.spec.priority;
        self.spilled.add(&entry.job.spec.tenant, below);
        self.effects.push_back(Effect::Release { claims: vec![entry.job.claim()] });
        if !self.deque.await_opening(&entry.job.spec) {
            self.nudge_self(Nudge::now(below));
        }
        true
    }

    /// Acquires permits. Where none is free, jobs that a limit holds up make room.
    fn acquire_some(&mut self) -> usize {
        let permits = self.capacity.acquire(self.taken());
        if permits > 0 || self.capacity.max() == 0 {
            return permits;
        }
        let held_up = self.deque.pop_held_up(self.capacity.lacking(self.taken()));
        for entry in &held_up {
            self.spilled.add(&entry.job.spec.tenant, entry.job.spec.priority);
            self.deque.await_opening(&entry.job.spec);
        }
        if !held_up.is_empty() {
            let claims = held_up.iter().map(|entry| entry.job.claim()).collect();
            self.effects.push_back(Effect::Release { claims });
        }
        self.capacity.acquire(self.taken())
    }

    /// Acquires permits for one who knows where work is, without waiting for [`Effect::Idle`]. 0 when
    /// the deque is above its mark, or full, or closed; an `Idle` follows when that has changed.
    ///
    /// For a job of priority `above` there is one permit whenever a job here has a lower priority: if
    /// none is free, that job gives way.
    pub fn acquire(&mut self, above: Option<i16>) -> usize {
        self.tell_at_limit();
        if self.is_low() {
            let permits = self.acquire_some();
            self.armed |= permits == 0;
            if permits > 0 {
                return permits;
            }
        }
        let lowest = self.deque.lowest().filter(|_| !self.closed);
        let Some(above) = above.filter(|above| lowest.is_some_and(|lowest| lowest < *above)) else {
            return 0;
        };
        let acquired = self.capacity.acquire_one(self.taken())
            || (self.give_way(|deque| deque.pop_below(above))
                && self.capacity.acquire_one(self.taken()));
        usize::from(acquired)
    }

    /// The same to claim jobs from the store: the permits, and how many of the jobs their claim may start.
    pub fn acquire_to_claim(&mut self, above: Option<i16>) -> (usize, usize) {
        let permits = self.acquire(above);
        (permits, self.reserve_starts(permits))
    }

    /// Of the jobs that are claimed for these permits, this number would begin as soon as they are here: one commit
    /// does for their claim and their start. Half of the credits, rounded up, is reserved for them until the claim is
    /// answered ([`Source::Claimed`](super::Source)); the others stay for what is enqueued here meanwhile.
    pub(super) fn reserve_starts(&mut self, permits: usize) -> usize {
        // What a claim will find is not known: it may be what a limit holds up.
        let may_begin = self.begins_at_once() && !self.deque.has_any_limits();
        // One claim at a time has them: the next one would take half of what the first has left.
        let starts = match may_begin && !self.closed && self.reserved_starts == 0 {
            true => self.credits.div_ceil(2).min(permits),
            false => 0,
        };
        self.credits -= starts;
        self.reserved_starts += starts;
        starts
    }

    /// Whether a job that came now would begin before all others, given a credit.
    pub(super) fn begins_at_once(&self) -> bool {
        self.deque.may_begin() == 0 && self.suspects.is_empty()
    }

    /// Permits that jobs have taken.
    pub(super) fn taken(&self) -> usize {
        self.deque.len() + self.transit.jobs()
    }

    /// Jobs so short that the configured capacity is worked off before a claim could fill it again have more
    /// room: as many as will have run soon anyway.
    pub(super) fn set_ahead(&mut self, jobs: usize) {
        self.ahead = jobs;
        if self.config.capacity > 0 {
            self.capacity.set_max(self.config.capacity.max(jobs));
        }
    }

    pub(super) fn is_low(&self) -> bool {
        let trip = self.low_water.max(self.ahead / 4);
        let mark = self.config.steal_threshold.max(trip.min(self.capacity.max() / 2));
        !self.closed && self.deque.may_begin() <= mark
    }

    pub(super) fn ask_when_low(&mut self) {
        if !self.is_low() {
            self.armed = true;
        } else if self.armed {
            let permits = self.acquire_some();
            if permits > 0 {
                self.armed = false;
                self.tell_at_limit();
                let starts = self.reserve_starts(permits);
                self.effects.push_back(Effect::Idle { permits, starts });
            }
        }
    }

    pub(super) fn is_held_up(&self, job: &JobSpec) -> bool {
        !self.held_up.is_empty()
            && self.held_up.contains(&(job.tenant.clone(), job.handler.clone()))
    }

    /// Executors cannot begin jobs of these kinds now. Those that are here would be in the way of others.
    pub(super) fn hold_up(&mut self, now: Instant, held_up: HeldUp) {
        let some_are_free = !self.held_up.is_subset(&held_up);
        let entries = self
            .deque
            .take_where(|job| held_up.contains(&(job.tenant.clone(), job.handler.clone())));
        self.held_up = held_up;
        self.release_held_up(&entries);
        if some_are_free {
            // Which priorities wait is not known.
            self.nudge_self(Nudge::now(i16::MIN));
        }
        self.advance(now);
    }

    pub(super) fn release_held_up(&mut self, entries: &[Entry]) {
        for entry in entries {
            self.spilled.add(&entry.job.spec.tenant, entry.job.spec.priority);
        }
        let claims: Vec<Claim> = entries.iter().map(|entry| entry.job.claim()).collect();
        if !claims.is_empty() {
            self.effects.push_back(Effect::Release { claims });
        }
    }
}
