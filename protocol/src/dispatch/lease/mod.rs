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
//! renewal. The holder shortens the term in case its clock is slow, and the observer lengthens the
//! term in case its clock is fast.
//!
//! The reap request also carries the renewal count that the observer saw, so a renewal in between
//! makes the request fail. The holder's term is stored with its lease, so the two nodes need not
//! have the same term.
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

/// The timing of a node's leases. Linked nodes have the same term, but unlinked nodes can differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseConfig {
    term: Duration,
    drift_ppm: u32,
    margin: Duration,
}

/// The error returned for an invalid lease configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseConfigError {
    /// The term is too short for a timer, or so long that time would overflow.
    #[error("the lease term is {0:?}, must be between {TERM_MIN:?} and {TERM_MAX:?}")]
    Term(Duration),
    /// Less than two thirds of the term remain after subtracting drift and margin.
    #[error(
        "the lease term of {term:?} is too short: after subtracting the margins for clock drift \
         and safety, {valid:?} remains, and at least two thirds of the term must remain; use a \
         longer term"
    )]
    TooLittleLeft {
        /// The term.
        term: Duration,
        /// The part of the term that remains.
        valid: Duration,
    },
}

/// The minimum lease term.
const TERM_MIN: Duration = Duration::from_millis(100);
/// The maximum term. It also bounds how long a dead node's jobs wait.
const TERM_MAX: Duration = Duration::from_secs(86_400);

impl LeaseConfig {
    /// Creates a configuration. `term` is the time from a holder's last renewal until its jobs are
    /// requeued. A shorter term recovers faster from a crash, but needs more writes: three per
    /// term.
    ///
    /// `drift_ppm` bounds the difference between the rates of two nodes' clocks, in microseconds
    /// per second. `margin` is how long before expiry the holder stops, and must cover a handler's
    /// longest poll.
    ///
    /// # Errors
    /// Returns [`LeaseConfigError`] if the term is under 100 ms or over a day, or if less than two
    /// thirds of it remain after drift and margin.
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

    /// Creates a configuration with a margin of a twentieth of `term` and a drift of 1,000 ppm. A
    /// quartz clock is accurate to 100 ppm, and slewing can add 500 ppm.
    ///
    /// # Errors
    /// Returns [`LeaseConfigError::Term`] if the term is out of range.
    pub fn with_term(term: Duration) -> Result<Self, LeaseConfigError> {
        Self::new(term, 1_000, term / 20)
    }

    /// Returns the configuration by which to judge another node's lease. `term` is that node's
    /// lease term, if known.
    pub fn of_holder(self, term: Option<Duration>) -> Self {
        Self { term: term.map_or(self.term, |term| term.clamp(TERM_MIN, TERM_MAX)), ..self }
    }

    /// Returns the lease term.
    pub fn term(&self) -> Duration {
        self.term
    }

    /// Returns how much the rates of two clocks may differ, in parts per million.
    pub fn drift_ppm(&self) -> u32 {
        self.drift_ppm
    }

    /// Returns how long before the end of the term the holder stops.
    pub fn margin(&self) -> Duration {
        self.margin
    }

    /// Returns how long the lease is valid after a renewal was sent, by the holder's clock.
    pub fn valid(&self) -> Duration {
        self.term.saturating_sub(self.drift()).saturating_sub(self.margin)
    }

    /// Returns how long a lease must stay unrenewed before it is reaped, by the observer's clock.
    pub fn unchanged(&self) -> Duration {
        self.term + self.drift()
    }

    /// Returns the interval between renewals and between scans, which is a third of the term.
    pub fn period(&self) -> Duration {
        self.term / 3
    }

    /// Returns the minimum interval between two store requests of the same kind.
    fn spacing(&self) -> Duration {
        self.term / 15
    }

    /// Returns the maximum drift between two clocks over one term, rounded up.
    fn drift(&self) -> Duration {
        let drift =
            (u128::from(micros(self.term)) * u128::from(self.drift_ppm)).div_ceil(1_000_000);
        Duration::from_micros(u64::try_from(drift).unwrap_or(u64::MAX))
    }
}

impl Default for LeaseConfig {
    /// Returns a term of 15 s, a drift of 1,000 ppm and a margin of 750 ms.
    fn default() -> Self {
        Self::with_term(crate::bounds::LEASE_TERM_DEFAULT).expect("the default is in range")
    }
}

#[cfg(test)]
mod tests;
