//! Counts the jobs that a node may still hand to its executor.
//!
//! The executor grants *credits*. Each job or chunk that goes to the executor spends one credit. If
//! an insert or a claim starts jobs, their credits stay reserved until the request is answered.
//!
//! An *urgent* job does not queue behind the jobs whose starts the executor has committed in
//! advance. An urgent job goes to the executor even if there is no credit for it. In that case, the
//! executor later grants one credit fewer. The next job of a [contended](super::lines) gate needs no credit
//! either.

use std::collections::BTreeMap;

use crate::dispatch::executor::DepartedJob;
use crate::job::ClaimedJob;
use crate::time::Instant;

/// The credits that are set aside for one store request in flight, because it may start jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CreditReservation {
    at: Instant,
    credits: usize,
    /// Whether the reservation is for a single urgent job.
    pub(super) is_urgent: bool,
}

/// The credits that a node has for starting jobs, and counts of the jobs in its executor.
#[derive(Debug, Default)]
pub(super) struct StartBudget {
    credits: usize,
    /// The number of reservations, by the time at which they were made.
    reservations: BTreeMap<Instant, usize>,
    /// The credits that the reservations hold.
    reserved: usize,
    in_executor: usize,
    /// The number of urgent jobs that are in the executor or have a reservation.
    urgent: usize,
    /// The number of crash suspects in the executor, each of which runs alone.
    suspects: usize,
}

impl StartBudget {
    pub(super) fn credits(&self) -> usize {
        self.credits
    }

    pub(super) fn reserved(&self) -> usize {
        self.reserved
    }

    pub(super) fn in_executor(&self) -> usize {
        self.in_executor
    }

    pub(super) fn urgent(&self) -> usize {
        self.urgent
    }

    pub(super) fn has_suspect(&self) -> bool {
        self.suspects > 0
    }

    /// Returns the time of the oldest unanswered request that may have started jobs.
    pub(super) fn starting_since(&self) -> Option<Instant> {
        self.reservations.keys().next().copied()
    }

    pub(super) fn grant(&mut self, credits: usize) {
        self.credits = self.credits.saturating_add(credits);
    }

    pub(super) fn take_credits(&mut self) -> usize {
        std::mem::take(&mut self.credits)
    }

    /// Reserves up to `jobs` of the available credits.
    pub(super) fn reserve(
        &mut self,
        at: Instant,
        jobs: usize,
        is_urgent: bool,
    ) -> CreditReservation {
        let credits = jobs.min(self.credits);
        self.credits -= credits;
        self.reserved += credits;
        self.urgent += usize::from(is_urgent);
        *self.reservations.entry(at).or_default() += 1;
        CreditReservation { at, credits, is_urgent }
    }

    /// Ends a reservation. The jobs that its request has started then [enter](Self::enter) as usual.
    pub(super) fn settle(
        &mut self,
        CreditReservation { at, credits, is_urgent }: CreditReservation,
    ) {
        self.credits += credits;
        self.reserved -= credits;
        self.urgent -= usize::from(is_urgent);
        match self.reservations.get_mut(&at) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.reservations.remove(&at)),
        }
    }

    /// Counts a job that goes to the executor. Returns whether there was a credit for it.
    pub(super) fn enter(&mut self, job: &ClaimedJob, is_urgent: bool) -> bool {
        self.in_executor += 1;
        self.urgent += usize::from(is_urgent);
        self.suspects += usize::from(job.is_suspect);
        let has_credit = self.credits > 0;
        self.credits -= usize::from(has_credit);
        has_credit
    }

    /// Counts a job that has left the executor.
    pub(super) fn leave(&mut self, left: &DepartedJob) {
        self.in_executor = self.in_executor.saturating_sub(usize::from(left.charged_to.is_some()));
        self.urgent = self.urgent.saturating_sub(usize::from(left.is_urgent));
        self.suspects = self.suspects.saturating_sub(usize::from(left.job.is_suspect));
    }
}
