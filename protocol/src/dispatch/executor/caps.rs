//! Enforces the concurrency limits of handlers for jobs that are started ahead.
//!
//! The gate of a handler admits more short jobs than its limit ([`NodeGates`](crate::fair::NodeGates)),
//! so that their starts are committed while others run. A job runs only with one of the limit's
//! *permits*, which it holds until it leaves the executor. The other jobs get their permits in the
//! order in which they passed the gate. They hold no credit meanwhile, because the free slots would
//! otherwise be kept from other handlers.

use std::collections::VecDeque;

use super::{AtCap, Cap, Executor, JobPhase, Serial};
use crate::time::Instant;

impl Executor {
    /// Gives a new job one of its handler's `permits`, or queues it for one.
    pub(super) fn enter_cap(&mut self, serial: Serial, permits: u32) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let entry = self.caps.entry(held.job.spec.handler.clone());
        let at = entry.index();
        let cap = entry.or_insert(Cap { free_permits: permits, queue: VecDeque::new() });
        if cap.free_permits > 0 && cap.queue.is_empty() {
            cap.free_permits -= 1;
            held.at_cap = Some(AtCap::Admitted(at));
        } else {
            cap.queue.push_back(serial);
            (held.at_cap, held.is_repaid) = (Some(AtCap::Queued(at)), true);
            self.take_back_credits(1);
        }
    }

    /// Takes a leaving job's permit, or its place in the queue.
    pub(super) fn leave_cap(&mut self, serial: Serial) {
        match self.jobs.get_mut(&serial).and_then(|held| held.at_cap.take()) {
            Some(AtCap::Admitted(at)) => self.caps[at].free_permits += 1,
            Some(AtCap::Queued(at)) => self.caps[at].queue.retain(|it| *it != serial),
            None => {}
        }
    }

    /// Whether the job waits for a permit.
    pub(super) fn lacks_permit(&self, serial: Serial) -> bool {
        matches!(self.jobs.get(&serial).and_then(|held| held.at_cap), Some(AtCap::Queued(_)))
    }

    /// Whether another job waits for this job's permit.
    pub(super) fn is_permit_awaited(&self, serial: Serial) -> bool {
        let at_cap = self.jobs.get(&serial).and_then(|held| held.at_cap);
        matches!(at_cap, Some(AtCap::Admitted(at)) if !self.caps[at].queue.is_empty())
    }

    /// Returns the number of jobs that wait for a permit.
    pub(super) fn queued_at_caps(&self) -> usize {
        self.caps.values().map(|cap| cap.queue.len()).sum()
    }

    /// Passes the free permits on. Undoes the starts of the jobs that are stuck behind a long job,
    /// and of all queued jobs during a drain.
    pub(super) fn review_caps(&mut self, now: Instant) {
        for at in 0..self.caps.len() {
            while !self.closed
                && self.caps[at].free_permits > 0
                && let Some(serial) = self.caps[at].queue.pop_front()
            {
                self.admit(now, serial, at);
            }
            let cap = &self.caps[at];
            if self.closed || self.stuck_at(cap).is_some_and(|until| until <= now) {
                let queue = cap.queue.iter().copied();
                let started: Vec<_> = queue.filter(|it| self.ready_since(*it).is_some()).collect();
                self.release(started);
            }
        }
    }

    /// Returns when [`review_caps`](Self::review_caps) next has to undo starts.
    pub(super) fn caps_deadline(&self) -> Option<Instant> {
        self.caps.values().filter_map(|cap| self.stuck_at(cap)).min()
    }

    fn admit(&mut self, now: Instant, serial: Serial, at: usize) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        self.caps[at].free_permits -= 1;
        (held.at_cap, held.is_repaid) = (Some(AtCap::Admitted(at)), false);
        self.credits.take_again(1);
        if let JobPhase::Ready { .. } = held.phase {
            self.make_ready(now, serial);
        }
    }

    fn stuck_at(&self, cap: &Cap) -> Option<Instant> {
        Some(self.ready_since(*cap.queue.front()?)? + self.credits.ahead_wait())
    }

    /// Returns when the job's start was confirmed, if the job has not run yet.
    pub(super) fn ready_since(&self, serial: Serial) -> Option<Instant> {
        match self.jobs.get(&serial)?.phase {
            JobPhase::Ready { since } => Some(since),
            _ => None,
        }
    }
}
