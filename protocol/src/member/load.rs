//! Load reports: each node's summary of its own backlog, which peers use to choose whom to steal
//! from.
//!
//! The report with the newest version wins, and each report carries its age. Reports are
//! piggybacked on pings and acks. They are separate from membership updates and do not depend on a
//! member's incarnation.

use std::collections::HashMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bounds::MEMBERS_MAX;
use crate::id::{Generation, NodeId};
use crate::time::Instant;

/// A node's backlog and capacity, as reported to its peers for work stealing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The version of this load report. It increases whenever the load changes. Compare two
    /// versions only if the node had the same generation for both, because the generation changes
    /// when the node restarts.
    pub version: u64,
    /// The number of jobs in the node's local run queue that other nodes may steal.
    pub stealable: u32,
    /// The number of jobs in the node's local run queue.
    pub queued: u32,
    /// The number of jobs that are running, or have been handed to an executor to run next.
    pub running: u32,
    /// The number of jobs that the node can run concurrently.
    pub slots: u32,
    /// The moving average of how long a job occupies a slot, in microseconds. It is 0 until a job
    /// has run.
    pub service_us: u32,
}

impl Load {
    /// Returns how many jobs this node would have to give to another node, whose load is `thief`,
    /// to make both equally busy. Nodes are equally busy if they have the same number of queued and
    /// running jobs per slot.
    ///
    /// Returns 0 if `thief` is at least as busy. The result is rounded down, which prevents two
    /// nodes from stealing the same job back and forth.
    pub(crate) fn surplus_over(&self, thief: &Self) -> u32 {
        let (mine, theirs) = (i128::from(self.slots.max(1)), i128::from(thief.slots));
        let excess = |load: &Self| {
            i128::from(load.queued) + i128::from(load.running) - i128::from(load.slots)
        };
        let surplus = (excess(self) * theirs - excess(thief) * mine) / (mine + theirs);
        u32::try_from(surplus.max(0)).unwrap_or(u32::MAX)
    }
}

/// A node's load, as gossiped to its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    /// The node that has this load.
    pub node: NodeId,
    /// The node's generation when it measured the load.
    pub generation: Generation,
    /// The reported load.
    pub load: Load,
    /// The age of the measurement when this report was sent, in milliseconds.
    pub age_ms: u32,
}

/// The newest known load of each node.
#[derive(Clone, Debug, Default)]
pub struct LoadTable {
    rows: HashMap<NodeId, LoadEntry>,
}

#[derive(Clone, Debug)]
struct LoadEntry {
    generation: Generation,
    load: Load,
    measured: Instant,
}

impl LoadTable {
    /// Stores a report if it is newer than the known one. Returns `true` if it was stored.
    pub fn observe(&mut self, now: Instant, report: &LoadReport) -> bool {
        let measured = now - Duration::from_millis(u64::from(report.age_ms));
        let newest = (report.generation, report.load.version);
        let known = self.rows.get(&report.node).map(|r| (r.generation, r.load.version));
        if known.is_some_and(|known| known >= newest)
            || (known.is_none() && self.rows.len() >= MEMBERS_MAX)
        {
            return false;
        }
        let row = LoadEntry { generation: report.generation, load: report.load, measured };
        self.rows.insert(report.node.clone(), row);
        true
    }

    /// Forgets a node.
    pub fn remove(&mut self, node: &NodeId) {
        self.rows.remove(node);
    }

    /// Returns `true` if no load is known.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the newest load of `node`, and its age.
    pub fn load_of(&self, now: Instant, node: &NodeId) -> Option<(Load, Duration)> {
        self.rows.get(node).map(|r| (r.load, now.saturating_since(r.measured)))
    }

    /// Returns the newest report of each node.
    pub fn reports(&self, now: Instant) -> Vec<LoadReport> {
        self.rows.keys().filter_map(|node| self.report_of(now, node)).collect()
    }

    /// Returns the report to gossip about `node`.
    pub fn report_of(&self, now: Instant, node: &NodeId) -> Option<LoadReport> {
        self.rows.get(node).map(|r| LoadReport {
            node: node.clone(),
            generation: r.generation,
            load: r.load,
            age_ms: u32::try_from(now.saturating_since(r.measured).as_millis()).unwrap_or(u32::MAX),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(generation: u64, version: u64, queued: u32) -> LoadReport {
        let load = Load { version, queued, ..Load::default() };
        let node = NodeId::new("a").unwrap();
        LoadReport { node, generation: Generation(generation), load, age_ms: 100 }
    }

    fn busy(queued: u32, running: u32, slots: u32) -> Load {
        Load { queued, running, slots, ..Load::default() }
    }

    #[test]
    fn giving_the_surplus_to_a_thief_equalizes_the_jobs_per_slot() {
        let idle = busy(0, 0, 4);
        assert_eq!(busy(60, 4, 4).surplus_over(&idle), 32, "the thief's free slots count");
        assert_eq!(
            busy(1, 4, 4).surplus_over(&idle),
            2,
            "more than it has: the deque knows better"
        );
        assert_eq!(busy(0, 4, 4).surplus_over(&busy(0, 4, 4)), 0);
        assert_eq!(busy(3, 2, 2).surplus_over(&busy(2, 2, 2)), 0, "a job less is no reason");
        assert_eq!(busy(4, 2, 2).surplus_over(&busy(2, 2, 2)), 1);
        assert_eq!(busy(2, 2, 2).surplus_over(&busy(4, 2, 2)), 0, "never from the poorer");
        assert_eq!(
            busy(30, 1, 1).surplus_over(&busy(0, 0, 3)),
            23,
            "three slots take three shares"
        );
        assert_eq!(busy(30, 1, 1).surplus_over(&busy(0, 0, 0)), 0, "no slot, no share");
        assert_eq!(busy(u32::MAX, u32::MAX, 0).surplus_over(&busy(0, 0, u32::MAX)), u32::MAX);
    }

    #[test]
    fn table_keeps_the_newest_report_and_tracks_its_age() {
        let a = NodeId::new("a").unwrap();
        let now = Instant::from_micros(1_000_000);
        let mut table = LoadTable::default();
        assert!(table.observe(now, &report(1, 5, 50)));
        assert!(!table.observe(now, &report(1, 5, 51)), "the same version is no news");
        assert!(!table.observe(now, &report(1, 4, 40)), "an older version is no news");
        assert!(table.observe(now, &report(2, 0, 7)), "a new generation starts its versions again");
        let (load, age) = table.load_of(now + Duration::from_millis(20), &a).unwrap();
        assert_eq!((load.queued, age), (7, Duration::from_millis(120)));
        table.remove(&a);
        assert_eq!(table.load_of(now, &a), None);
    }
}
