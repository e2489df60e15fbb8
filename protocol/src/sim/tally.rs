//! Aggregate counters for a simulation, because a mesh of thousands of nodes produces too many
//! events to keep.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::membership::{Change, MembershipEvent};
use crate::sim::host::{Host, HostIx};
use crate::time::Instant;

/// Counts the membership events of all hosts.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The present members that each host knows, itself among them.
    known: Vec<usize>,
    /// Their sum.
    pairs: usize,
    crashes: BTreeMap<HostIx, Crash>,
    /// Deaths of members that had neither crashed nor stood still, in anybody's eyes.
    pub(super) false_deaths: u64,
    /// The same in the eyes of those that had not stood still either.
    pub(super) false_deaths_healthy: u64,
}

/// A crash, and how it becomes known.
#[derive(Debug)]
pub(super) struct Crash {
    at: Instant,
    /// From the crash to the first suspicion.
    pub(super) detected: Option<Duration>,
    /// From the crash to each healthy member's knowledge of the death, in order.
    pub(super) heard: Vec<Duration>,
    /// Healthy members that do not know yet.
    unaware: Vec<bool>,
    pub(super) left: usize,
}

/// Whether it runs, and has neither stood still nor been cut off.
pub(super) fn is_healthy(host: &Host) -> bool {
    host.machines.is_some() && !host.disturbed && !host.leaving
}

/// Whether it is of the process that runs now.
fn is_of(host: &Host, event: &MembershipEvent) -> bool {
    host.machines.is_some() && host.me().generation_at() == event.member.generation_at()
}

impl Tally {
    pub(super) fn new(hosts: usize) -> Self {
        Self { known: vec![0; hosts], ..Self::default() }
    }

    /// Of all that `up` hosts could know of each other, the share that they do.
    pub(super) fn known_share(&self, up: usize) -> f64 {
        self.pairs as f64 / (up * up).max(1) as f64
    }

    /// A process has ended: it knows nothing any more, and nobody waits for it to hear of a crash.
    pub(super) fn ended(&mut self, host: HostIx) {
        self.pairs -= std::mem::take(&mut self.known[host]);
        for crash in self.crashes.values_mut() {
            crash.left -= usize::from(std::mem::take(&mut crash.unaware[host]));
        }
    }

    /// A process has crashed, and the others are to notice.
    pub(super) fn crashed(&mut self, now: Instant, host: HostIx, hosts: &[Host]) {
        self.ended(host);
        let unaware: Vec<bool> = hosts.iter().map(is_healthy).collect();
        let left = unaware.iter().filter(|unaware| **unaware).count();
        let crash = Crash { at: now, detected: None, heard: Vec::new(), unaware, left };
        self.crashes.insert(host, crash);
    }

    /// All that were crashed.
    pub(super) fn crashes(&self) -> impl Iterator<Item = &Crash> {
        self.crashes.values()
    }

    /// Something in `host`'s eyes, about the host `of`.
    pub(super) fn event(
        &mut self,
        now: Instant,
        host: HostIx,
        of: Option<HostIx>,
        hosts: &[Host],
        event: &MembershipEvent,
    ) {
        match event.change {
            Change::Joined => {
                self.known[host] += 1;
                self.pairs += 1;
            }
            Change::Died | Change::Left => {
                self.known[host] -= 1;
                self.pairs -= 1;
            }
            _ => {}
        }
        let Some(of) = of else { return };
        if !matches!(event.change, Change::Suspected | Change::Died) {
            return;
        }
        if let Some(crash) = self.crashes.get_mut(&of) {
            let since = now.saturating_since(crash.at);
            crash.detected.get_or_insert(since);
            if event.change == Change::Died && std::mem::take(&mut crash.unaware[host]) {
                crash.heard.push(since);
                crash.left -= 1;
            }
        } else if event.change == Change::Died && is_healthy(&hosts[of]) && is_of(&hosts[of], event)
        {
            self.false_deaths += 1;
            self.false_deaths_healthy += u64::from(is_healthy(&hosts[host]));
        }
    }
}
