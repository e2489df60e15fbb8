//! Decides whether a starting node may replace the lease that the store has under its id.
//!
//! The lease's holder may be alive but out of reach. The node therefore watches the lease as any
//! [`Observer`](super::Observer) would, and never replaces a lease that is being renewed.

use std::time::Duration;

use super::LeaseConfig;
use crate::id::Generation;
use crate::time::Instant;

/// The status of the lease's previous holder, as determined by a [`Succession`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Predecessor {
    /// The holder has renewed its lease or registered again, so it keeps the id.
    Alive,
    /// The lease has ended.
    Gone,
    /// The lease has expired. Reap it with the observed renewal count.
    Expired,
    /// Read the lease again after this delay.
    Undecided(Duration),
}

/// Watches one lease, which is given as its generation and its number of renewals.
#[derive(Clone, Copy, Debug)]
pub struct Succession {
    config: LeaseConfig,
    first: (Generation, u64),
    expires: Instant,
}

impl Succession {
    /// Starts monitoring a lease that was read before `now`. `config` is the holder's
    /// configuration.
    pub fn new(config: LeaseConfig, lease: (Generation, u64), now: Instant) -> Self {
        Self { config, first: lease, expires: now + config.unchanged() }
    }

    /// Determines the holder's status from a later reading of its lease. `lease` is `None` if the
    /// lease has ended.
    pub fn judge(&self, now: Instant, lease: Option<(Generation, u64)>) -> Predecessor {
        match lease {
            None => Predecessor::Gone,
            Some(lease) if lease != self.first => Predecessor::Alive,
            Some(_) if now >= self.expires => Predecessor::Expired,
            Some(_) => Predecessor::Undecided(
                self.expires.saturating_since(now).min(self.config.spacing()),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lease_that_is_unchanged_for_a_whole_term_expires() {
        let (ms, lease) = (Duration::from_millis, (Generation(3), 7));
        let succession = Succession::new(LeaseConfig::default(), lease, Instant::ZERO);
        for (at_ms, read, expected) in [
            (0, Some(lease), Predecessor::Undecided(ms(1_000))),
            (15_000, Some(lease), Predecessor::Undecided(ms(15))),
            (15_015, Some(lease), Predecessor::Expired),
            (99_000, Some((Generation(3), 8)), Predecessor::Alive),
            (99_000, Some((Generation(4), 7)), Predecessor::Alive),
            (1, None, Predecessor::Gone),
        ] {
            assert_eq!(succession.judge(Instant::ZERO + ms(at_ms), read), expected);
        }
    }
}
