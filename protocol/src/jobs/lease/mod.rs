//! Leases, which limit how long a node's claims stay valid without comparing the clocks of two
//! nodes.
//!
//! [`LeaseHolder`] manages a node's lease across generations, and has four parts. [`HeldLease`]
//! renews one lease and gives it up when renewals stop succeeding. [`Observer`] reaps (revokes) the
//! leases of other nodes that have stopped renewing. [`Orphans`] repairs differences between
//! the claims that the store records for this node and the jobs that the node holds.
//! `LinkWatch` finds the nodes that have a lease but cannot be reached.
//!
//! Invariant: a lease is reaped only after its holder's own deadline has passed. The holder
//! measures the term from when it sent a renewal, which is before any observer can see that
//! renewal. The holder shortens the term in case its clock is slow, and the observer lengthens it
//! in case its clock is fast. The reap request also carries the renewal count that the observer
//! saw, so a renewal in between makes it fail. The holder's term is stored with its lease, so the
//! two nodes need not have the same one.
//!
//! The invariant holds as long as the rates of any two clocks differ by at most
//! [`LeaseConfig::drift_ppm`] and the clocks keep counting while a machine is suspended. Anything
//! that the holder starts just before its deadline must finish within [`LeaseConfig::margin`].
//!
//! Source: Gray, Cheriton, *Leases* (SOSP 1989).

mod held;
mod holder;
mod link_watch;
mod observer;
mod orphans;
mod succession;

use std::time::Duration;

pub use held::{HeldLease, HeldLeaseEffect, LossReason, RenewOutcome};
pub use holder::{Effect, Input, LeaseHolder};
pub use observer::{Observer, ObserverEffect, ReapOutcome};
pub use orphans::{Orphans, OrphansEffect, STRANDED};
pub use succession::{Predecessor, Succession};

use crate::time::micros;

/// How long a node's leases hold. Linked nodes have the same term, but unlinked ones may not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseConfig {
    term: Duration,
    drift_ppm: u32,
    margin: Duration,
}

/// Why a lease cannot be configured so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseConfigError {
    /// The term is too short for a timer, or so long that time would overflow.
    #[error("the lease term is {0:?}, must be between {TERM_MIN:?} and {TERM_MAX:?}")]
    Term(Duration),
    /// Too little of the term is left to the holder.
    #[error(
        "the lease term of {term:?} is too short: after subtracting the margins for clock drift \
         and safety, {valid:?} remains, and at least two thirds of the term must remain; use a \
         longer term"
    )]
    TooLittleLeft {
        /// The term.
        term: Duration,
        /// What is left of it.
        valid: Duration,
    },
}

/// Shortest term.
const TERM_MIN: Duration = Duration::from_millis(100);
/// Longest term: a day. Nobody waits longer for a dead node's jobs.
const TERM_MAX: Duration = Duration::from_secs(86_400);

impl LeaseConfig {
    /// Leases of `term`: from a holder's last sign of life until its jobs are given to others.
    /// Shorter is faster after a crash, and costs a write each third of it.
    ///
    /// `drift_ppm` bounds how much the rates of two nodes' clocks differ, in microseconds a second.
    /// `margin` is how long before the end the holder stops: at least the longest poll of a handler.
    ///
    /// # Errors
    /// [`LeaseConfigError`] when the term is under 100 ms or over a day, or when less than two thirds
    /// of it are left after drift and margin.
    pub fn new(term: Duration, drift_ppm: u32, margin: Duration) -> Result<Self, LeaseConfigError> {
        let config = Self { term, drift_ppm, margin };
        if !(TERM_MIN..=TERM_MAX).contains(&term) {
            return Err(LeaseConfigError::Term(term));
        }
        let valid = config.valid();
        if valid.saturating_mul(3) < term * 2 {
            return Err(LeaseConfigError::TooLittleLeft { term, valid });
        }
        Ok(config)
    }

    /// Leases of `term` with 1,000 ppm for drift (a quartz is good to 100, and a clock being
    /// corrected may run 500 off) and a twentieth of the term as margin.
    ///
    /// # Errors
    /// [`LeaseConfigError::Term`].
    pub fn with_term(term: Duration) -> Result<Self, LeaseConfigError> {
        Self::new(term, 1_000, term / 20)
    }

    /// Returns the configuration by which to judge a lease whose holder has `term`, if that is known.
    pub fn of_holder(self, term: Option<Duration>) -> Self {
        Self { term: term.map_or(self.term, |term| term.clamp(TERM_MIN, TERM_MAX)), ..self }
    }

    /// The term.
    pub fn term(&self) -> Duration {
        self.term
    }

    /// How much the rates of two clocks may differ, in parts per million.
    pub fn drift_ppm(&self) -> u32 {
        self.drift_ppm
    }

    /// How long before the end of its term the holder stops.
    pub fn margin(&self) -> Duration {
        self.margin
    }

    /// How long the holder's lease is valid after a renewal was sent, by its clock.
    pub fn valid(&self) -> Duration {
        self.term.saturating_sub(self.drift()).saturating_sub(self.margin)
    }

    /// How long an observer must have seen a lease unchanged, by its clock.
    pub fn unchanged(&self) -> Duration {
        self.term + self.drift()
    }

    /// Time between renewals, scans and the like: three in a term.
    pub fn period(&self) -> Duration {
        self.term / 3
    }

    /// Shortest time between two requests to the store for one purpose.
    fn spacing(&self) -> Duration {
        self.term / 15
    }

    /// What a clock may gain or lose on another in a term, rounded up.
    fn drift(&self) -> Duration {
        let drift =
            (u128::from(micros(self.term)) * u128::from(self.drift_ppm)).div_ceil(1_000_000);
        Duration::from_micros(u64::try_from(drift).unwrap_or(u64::MAX))
    }
}

impl Default for LeaseConfig {
    /// 15 s, 1,000 ppm, 750 ms.
    fn default() -> Self {
        Self::with_term(crate::limits::LEASE_TERM_DEFAULT).expect("the default is in range")
    }
}

#[cfg(test)]
mod tests;
