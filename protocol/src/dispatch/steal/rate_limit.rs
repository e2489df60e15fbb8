//! Limits the rate of steal requests from each peer.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use indexmap::IndexMap;

use crate::bounds::MACHINE_NODES_MAX;
use crate::dispatch::bounds::STEAL_RATE_MAX;
use crate::id::NodeId;
use crate::time::Instant;
use crate::transport::rates::Rates;

/// The maximum number of peers that the steal rate limiter tracks. The oldest is forgotten first.
const RATE_LIMIT_PEERS_MAX: usize = 1_024;

const WINDOW: Duration = Duration::from_secs(1);

/// A per-peer rate limiter with a sliding window of one second.
///
/// Only allowed requests count, so a peer that ignores refusals still gets its quota. A peer is
/// forgotten after a second of silence. With more than `RATE_LIMIT_PEERS_MAX` peers, the least
/// recently active one is evicted. Each IP address is also limited to the quota of
/// [`MACHINE_NODES_MAX`] peers, so a peer cannot bypass the limit by using new node names.
#[derive(Clone, Debug)]
pub struct RateLimit {
    per_second: usize,
    windows: IndexMap<NodeId, VecDeque<Instant>>,
    by_last: BTreeSet<(Instant, NodeId)>,
    by_machine: Rates<IpAddr>,
}

impl RateLimit {
    /// Creates a limit of `per_second` requests per peer, capped at [`STEAL_RATE_MAX`]. 0 disables
    /// the limit.
    pub fn new(per_second: u32) -> Self {
        Self {
            per_second: per_second.min(STEAL_RATE_MAX) as usize,
            windows: IndexMap::new(),
            by_last: BTreeSet::new(),
            by_machine: Rates::new(per_second.clamp(1, STEAL_RATE_MAX) * MACHINE_NODES_MAX),
        }
    }

    /// Whether a request of `peer`, which has connected from `source`, may be served now.
    pub fn allow_from(&mut self, now: Instant, peer: &NodeId, source: IpAddr) -> bool {
        self.per_second == 0 || self.allow(now, peer) && self.by_machine.admit(now, source)
    }

    /// Like `allow_from`, without the limit per address.
    pub(crate) fn allow(&mut self, now: Instant, peer: &NodeId) -> bool {
        if self.per_second == 0 {
            return true;
        }
        while self.by_last.first().is_some_and(|(last, _)| is_past(now, *last)) {
            self.forget_oldest();
        }
        if !self.windows.contains_key(peer) && self.windows.len() >= RATE_LIMIT_PEERS_MAX {
            self.forget_oldest();
        }
        let window = self.windows.entry(peer.clone()).or_default();
        while window.front().is_some_and(|&at| is_past(now, at)) {
            window.pop_front();
        }
        if window.len() >= self.per_second {
            return false;
        }
        if let Some(&last) = window.back() {
            self.by_last.remove(&(last, peer.clone()));
        }
        window.push_back(now);
        self.by_last.insert((now, peer.clone()));
        true
    }

    /// Returns the number of tracked peers.
    pub fn peers(&self) -> usize {
        self.windows.len()
    }

    fn forget_oldest(&mut self) {
        if let Some((_, peer)) = self.by_last.pop_first() {
            self.windows.swap_remove(&peer);
        }
    }
}

fn is_past(now: Instant, at: Instant) -> bool {
    now.saturating_since(at) >= WINDOW
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, node};

    #[test]
    fn steal_requests_are_limited_per_peer_over_a_sliding_window() {
        let mut limit = RateLimit::new(2);
        let (a, b) = (node("a"), node("b"));
        let asked = [(0, &a), (600, &a), (700, &a), (700, &b), (999, &a), (1_000, &a), (1_100, &a)];
        let allowed = asked.map(|(ms, peer)| limit.allow(at_ms(ms), peer));
        assert_eq!(allowed, [true, true, false, true, false, true, false]);
        assert!(limit.allow(at_ms(1_600), &a), "refused requests do not count");
    }

    #[test]
    fn peer_cannot_exceed_the_limit_of_its_address_by_using_new_node_names() {
        let mut limit = RateLimit::new(10);
        let mut ask = |n: u32, source: u8| {
            limit.allow_from(at_ms(0), &node(&format!("n{n}")), [10, 0, 0, source].into())
        };
        assert_eq!((0..10_000).filter(|n| ask(*n, 1)).count(), 10 * MACHINE_NODES_MAX as usize);
        assert!(ask(0, 2));
    }

    #[test]
    fn rate_of_zero_disables_the_steal_rate_limit() {
        let mut limit = RateLimit::new(0);
        assert!((0..1_000).all(|_| limit.allow(at_ms(0), &node("a"))));
        assert_eq!(limit.peers(), 0);
    }

    #[test]
    fn peer_table_is_bounded_and_drops_silent_peers() {
        let mut limit = RateLimit::new(10);
        for n in 0..2 * RATE_LIMIT_PEERS_MAX {
            assert!(limit.allow(at_ms(0), &node(&format!("n{n}"))));
        }
        assert_eq!(limit.peers(), RATE_LIMIT_PEERS_MAX);
        limit.allow(at_ms(1_000), &node("a"));
        assert_eq!(limit.peers(), 1);
    }
}
