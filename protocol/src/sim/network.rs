//! The virtual network, which decides how datagrams and streams between two hosts are delayed or
//! lost.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::time::micros;

/// How long TCP waits before it sends a lost segment again.
const RETRANSMIT: Duration = Duration::from_millis(200);

/// The delays and faults that apply to all network traffic.
#[derive(Clone, Debug)]
pub struct Faults {
    /// The fraction of datagrams that are lost. On streams, loss causes delay instead.
    pub loss: f64,
    /// The share of datagrams that arrive twice.
    pub duplication: f64,
    /// The range of one-way latencies. The variation can reorder datagrams.
    pub delay: RangeInclusive<Duration>,
    /// The fraction of datagrams that take ten times as long, as if they had hit congestion.
    pub tail: f64,
    /// How long a message between two state machines of one node waits in a mailbox. Messages stay
    /// in order.
    pub mailbox: RangeInclusive<Duration>,
    /// How late a timer fires.
    pub timer: RangeInclusive<Duration>,
}

impl Faults {
    /// Returns a fault-free local network.
    pub fn none() -> Self {
        let us = Duration::from_micros;
        Self {
            loss: 0.0,
            duplication: 0.0,
            delay: us(50)..=us(500),
            tail: 0.0,
            mailbox: us(1)..=us(200),
            timer: us(0)..=us(1_000),
        }
    }

    /// Returns a network that loses the fraction `loss` of datagrams, duplicates some, and reorders
    /// many.
    pub fn lossy(loss: f64) -> Self {
        let ms = Duration::from_millis;
        Self {
            loss,
            duplication: 0.02,
            delay: ms(1)..=ms(20),
            tail: 0.01,
            mailbox: ms(0)..=ms(5),
            ..Self::none()
        }
    }
}

/// The traffic that a firewall between all hosts drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Firewall {
    /// Drops UDP.
    Datagrams,
    /// Drops TCP.
    Streams,
    /// Drops UDP and TCP, as on a hosting platform. This does not count as a fault, so jobs must
    /// still start promptly.
    Everything,
}

/// The simulated network between hosts, which are identified by their indexes.
#[derive(Debug)]
pub struct Network {
    /// Faults of every link.
    pub faults: Faults,
    /// The firewall, which remains when the faults are cleared.
    pub firewall: Option<Firewall>,
    blocked: BTreeSet<(usize, usize)>,
    /// The hosts that are partitioned from all other hosts.
    apart: BTreeSet<usize>,
}

impl Network {
    pub(super) fn new(faults: Faults) -> Self {
        Self { faults, firewall: None, blocked: BTreeSet::new(), apart: BTreeSet::new() }
    }

    /// Blocks all traffic from one host to another, in that direction only.
    pub fn block(&mut self, from: usize, to: usize) {
        self.blocked.insert((from, to));
    }

    /// Partitions `hosts` from all other hosts.
    pub fn partition(&mut self, hosts: impl IntoIterator<Item = usize>) {
        self.apart = hosts.into_iter().collect();
    }

    /// Removes all blocks and partitions.
    pub fn unblock_all(&mut self) {
        self.apart.clear();
        self.blocked.clear();
    }

    pub(super) fn is_cut(&self) -> bool {
        !self.blocked.is_empty()
            || !self.apart.is_empty()
            || self.firewall.is_some_and(|it| it != Firewall::Everything)
    }

    /// Returns `true` if TCP traffic can pass from the host `from` to the host `to`.
    pub(super) fn is_open(&self, from: usize, to: usize) -> bool {
        self.has_route(from, to) && self.firewall.is_none_or(|it| it == Firewall::Datagrams)
    }

    fn has_route(&self, from: usize, to: usize) -> bool {
        !self.blocked.contains(&(from, to))
            && (self.apart.is_empty() || self.apart.contains(&from) == self.apart.contains(&to))
    }

    /// Returns the delay of each copy of a datagram that arrives.
    pub(super) fn datagram(
        &self,
        rng: &mut fastrand::Rng,
        from: usize,
        to: usize,
    ) -> Vec<Duration> {
        let is_dropped = self.firewall.is_some_and(|it| it != Firewall::Streams);
        if is_dropped || !self.has_route(from, to) || rng.f64() < self.faults.loss {
            return Vec::new();
        }
        let copies = if rng.f64() < self.faults.duplication { 2 } else { 1 };
        (0..copies).map(|_| self.one_way_delay(rng)).collect()
    }

    fn one_way_delay(&self, rng: &mut fastrand::Rng) -> Duration {
        let takes = within(rng, &self.faults.delay);
        if self.faults.tail > 0.0 && rng.f64() < self.faults.tail { 10 * takes } else { takes }
    }

    /// Returns the one-way delay of a stream message, including retransmissions.
    pub(super) fn stream(&self, rng: &mut fastrand::Rng) -> Duration {
        let mut takes = within(rng, &self.faults.delay);
        for _ in 0..5 {
            if rng.f64() >= self.faults.loss {
                break;
            }
            takes += RETRANSMIT;
        }
        takes
    }
}

/// Returns a random duration in `range`.
pub(super) fn within(rng: &mut fastrand::Rng, range: &RangeInclusive<Duration>) -> Duration {
    Duration::from_micros(rng.u64(micros(*range.start())..=micros(*range.end())))
}
