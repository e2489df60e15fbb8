//! Per-sender rate limits, kept in tables of bounded size.
//!
//! Datagrams over the limit are dropped before their updates are decoded, so a flood from one
//! address is cheap to discard and traffic from other senders still gets through. With an
//! encryption key, only authentic datagrams that are not replays count against the limit. If forged
//! ones counted, a spoofed source address could use up a member's quota.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::bounds::SOURCE_RATE_MAX;
use crate::time::Instant;

/// The maximum number of datagrams per second from all ports of one machine, which may host many
/// nodes.
pub const MACHINE_RATE_MAX: u32 = 16 * SOURCE_RATE_MAX;

/// The maximum number of addresses that have their own rate limit, which takes about 300 KB.
/// Further addresses share a single limit.
pub const SOURCES_MAX: usize = 4_096;

/// A sender may use one second's quota in a single burst.
const BURST: Duration = Duration::from_secs(1);

/// Rate limits for datagrams, per socket address and per IP address.
#[derive(Debug)]
pub(super) struct SourceRates {
    by_address: Rates<SocketAddr>,
    by_machine: Rates<IpAddr>,
}

impl Default for SourceRates {
    fn default() -> Self {
        Self { by_address: Rates::new(SOURCE_RATE_MAX), by_machine: Rates::new(MACHINE_RATE_MAX) }
    }
}

impl SourceRates {
    /// Returns whether a datagram from `from` is within the limits, and counts it.
    pub(super) fn admit(&mut self, now: Instant, from: SocketAddr) -> bool {
        self.by_address.admit(now, from) && self.by_machine.admit(now, from.ip())
    }
}

/// A per-sender rate limiter that uses the generic cell rate algorithm (GCRA). It tracks up to
/// [`SOURCES_MAX`] senders that were active in the last second. All further senders share one
/// quota.
#[derive(Clone, Debug)]
pub struct Rates<K> {
    /// The emission interval: how much of the quota one request uses.
    cost: Duration,
    /// The time at which each sender's quota is fully replenished.
    used_until: HashMap<K, Instant>,
    /// When idle senders were last removed.
    swept: Instant,
    others: Instant,
}

impl<K: Eq + Hash> Rates<K> {
    /// Creates a limiter. `per_second` must be at least 1.
    pub fn new(per_second: u32) -> Self {
        let cost = BURST / per_second;
        Self { cost, used_until: HashMap::new(), swept: Instant::ZERO, others: Instant::ZERO }
    }

    /// Returns whether `from` has exhausted its quota, without counting a request.
    pub fn is_spent(&self, now: Instant, from: &K) -> bool {
        *self.used_until.get(from).unwrap_or(&self.others) + self.cost > now + BURST
    }

    /// Returns whether a request from `from` is within its quota, and if so counts it.
    pub fn admit(&mut self, now: Instant, from: K) -> bool {
        // Limit how often idle senders are removed, so that a flood from new addresses does not
        // cause a full scan per request.
        if self.used_until.len() >= SOURCES_MAX && now.saturating_since(self.swept) >= BURST / 10 {
            self.used_until.retain(|_, until| *until > now);
            self.swept = now;
        }
        let has_room = self.used_until.len() < SOURCES_MAX || self.used_until.contains_key(&from);
        let until =
            if has_room { self.used_until.entry(from).or_default() } else { &mut self.others };
        let next = (*until).max(now) + self.cost;
        let is_admitted = next <= now + BURST;
        if is_admitted {
            *until = next;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: usize) -> SocketAddr {
        SocketAddr::from(([10, 0, (port >> 16) as u8, 1], port as u16))
    }

    fn admitted(rates: &mut SourceRates, now: Instant, from: SocketAddr, sent: u32) -> u32 {
        (0..sent).map(|_| u32::from(rates.admit(now, from))).sum()
    }

    #[test]
    fn flood_is_limited_without_affecting_other_senders() {
        let mut rates = SourceRates::default();
        let second = Duration::from_secs(1);
        let now = Instant::ZERO + second;
        assert_eq!(admitted(&mut rates, now, addr(1), 100_000), SOURCE_RATE_MAX);
        assert_eq!(admitted(&mut rates, now, addr(2), 100), 100);
        assert_eq!(admitted(&mut rates, now + second / 2, addr(1), 100_000), SOURCE_RATE_MAX / 2);
        assert_eq!(admitted(&mut rates, now + 2 * second, addr(1), 100_000), SOURCE_RATE_MAX);
    }

    #[test]
    fn number_of_tracked_addresses_is_bounded() {
        let mut rates = SourceRates::default();
        let flood: u32 = (0..3 * SOURCES_MAX)
            .map(|port| admitted(&mut rates, Instant::ZERO, addr(port), 1))
            .sum();
        assert_eq!(flood as usize, SOURCES_MAX + SOURCE_RATE_MAX as usize);
        assert_eq!(rates.by_address.used_until.len(), SOURCES_MAX);
        let later = Instant::ZERO + Duration::from_secs(1);
        assert!(rates.admit(later, addr(70_000)), "who was silent is forgotten");
        assert_eq!(rates.by_address.used_until.len(), 1);
    }
}
