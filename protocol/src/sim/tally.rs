//! Aggregate counters for a simulation, because a mesh of thousands of nodes produces too many
//! events to keep.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::membership::{Change, MembershipEvent};
use crate::sim::host::{Host, HostIx};
use crate::time::Instant;

/// Counts the membership events of all hosts.
#[derive(Debug, Default)]
pub(super) struct MembershipTally {
    /// The number of present members that each host knows, including itself.
    known: Vec<usize>,
    /// The sum of `known`.
    pairs: usize,
    crashes: BTreeMap<HostIx, Crash>,
    /// How often any host declared a member dead, although that member had neither crashed nor
    /// stalled.
    pub(super) false_deaths: u64,
    /// The `false_deaths` that were declared by healthy hosts.
    pub(super) false_deaths_healthy: u64,
}

/// A crash, and how long the mesh took to learn of it.
#[derive(Debug)]
pub(super) struct Crash {
    at: Instant,
    /// The time from the crash to the first suspicion.
    pub(super) detected: Option<Duration>,
    /// The time until each healthy member learned of the death, in ascending order.
    pub(super) heard: Vec<Duration>,
    /// For each host, whether it is healthy and has not learned of the crash yet.
    unaware: Vec<bool>,
    pub(super) left: usize,
}

/// Returns `true` if the host is running, is not leaving, and was never paused or partitioned.
pub(super) fn is_healthy(host: &Host) -> bool {
    host.machines.is_some() && !host.disturbed && !host.leaving
}

/// Returns `true` if `event` is about the host's current process.
fn is_of(host: &Host, event: &MembershipEvent) -> bool {
    host.machines.is_some() && host.me().generation_at() == event.member.generation_at()
}

impl MembershipTally {
    pub(super) fn new(hosts: usize) -> Self {
        Self { known: vec![0; hosts], ..Self::default() }
    }

    /// Returns the average fraction of the mesh that a host knows, given that `up` hosts are
    /// running.
    pub(super) fn known_share(&self, up: usize) -> f64 {
        self.pairs as f64 / (up * up).max(1) as f64
    }

    /// Removes a stopped process from the counts, and stops waiting for it to learn of crashes.
    pub(super) fn ended(&mut self, host: HostIx) {
        self.pairs -= std::mem::take(&mut self.known[host]);
        for crash in self.crashes.values_mut() {
            crash.left -= usize::from(std::mem::take(&mut crash.unaware[host]));
        }
    }

    /// Records a crash, and starts timing its detection by the healthy hosts.
    pub(super) fn crashed(&mut self, now: Instant, host: HostIx, hosts: &[Host]) {
        self.ended(host);
        let unaware: Vec<bool> = hosts.iter().map(is_healthy).collect();
        let left = unaware.iter().filter(|unaware| **unaware).count();
        let crash = Crash { at: now, detected: None, heard: Vec::new(), unaware, left };
        self.crashes.insert(host, crash);
    }

    /// Iterates over all recorded crashes.
    pub(super) fn crashes(&self) -> impl Iterator<Item = &Crash> {
        self.crashes.values()
    }

    /// Counts a membership event that `host` observed about the host `of`.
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
