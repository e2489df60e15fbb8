//! Builds the dashboard's state from successive observations of the mesh. This module reads no clock and
//! does no I/O.

use std::collections::{BTreeMap, VecDeque};

use meshwork_protocol::activity::{Activity, Flow};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::membership::Change;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::sort::CollectOrdered;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::web::history::{Readings, RecentSeries, counter_deltas, earlier};
use crate::web::source::Observation;

/// The maximum number of membership changes that are shown.
const LOG_MAX: usize = 50;
/// The maximum number of links on which the dashboard animates gossip traffic per observation. If
/// there are more, a random sample is shown.
const PULSES_MAX: usize = 48;
/// The number of positions at which the hash ring is sampled for drawing.
const RING_POSITIONS: u64 = 720;

/// A source node, a destination node and a count.
type Traffic = (NodeId, NodeId, u64);

/// The traffic between two observations.
#[derive(Debug, Default, Serialize)]
pub(super) struct Movement {
    /// The number of gossip datagrams on each link.
    gossip: Vec<Traffic>,
    /// The number of stolen jobs, from victim to thief.
    steals: Vec<Traffic>,
}

#[derive(Default)]
pub(super) struct DashboardModel {
    seen: Observation,
    /// The latest reading of each node, including nodes that are not currently reporting.
    last: Readings,
    totals: Flow,
    /// The total number of stolen jobs, by victim and thief.
    stolen: BTreeMap<NodeId, BTreeMap<NodeId, u64>>,
    /// Recent membership changes, newest first.
    log: VecDeque<Value>,
    pub(super) history: RecentSeries,
}

impl DashboardModel {
    pub(super) fn observe(
        &mut self,
        at_ms: u64,
        mut seen: Observation,
        rng: &mut fastrand::Rng,
    ) -> Movement {
        let (mut moved, nothing) = (Movement::default(), Activity::default());
        for (node, reading) in &seen.readings {
            let (sample, now) = (&reading.sample, &reading.sample.activity);
            let earlier = earlier(&self.last, sample);
            counter_deltas(earlier, sample).for_each(|(_, flow)| self.totals.merge(&flow));
            let before = earlier.map_or(&nothing, |it| &it.activity);
            let inward = |(peer, n): (&NodeId, u64)| (peer.clone(), node.clone(), n);
            moved.gossip.extend(now.gossip.heard_from.since(&before.gossip.heard_from).map(inward));
            moved.steals.extend(now.jobs.stolen_from.since(&before.jobs.stolen_from).map(inward));
            // Use the victim's count of stolen jobs only if the thief has reported no metrics, so
            // that no steal is counted twice.
            let is_silent =
                |thief| !seen.readings.contains_key(thief) && !self.last.contains_key(thief);
            let given =
                now.jobs.stolen_by.since(&before.jobs.stolen_by).filter(|(it, _)| is_silent(*it));
            moved.steals.extend(given.map(|(thief, jobs)| (node.clone(), thief.clone(), jobs)));
            if let Some(member) = seen.members.get_mut(node) {
                member.load = Some(sample.load);
            }
        }
        moved.gossip = rng.choose_multiple(moved.gossip, PULSES_MAX);
        self.last.extend(seen.readings.clone());

        for (victim, thief, jobs) in &moved.steals {
            *self.stolen.entry(victim.clone()).or_default().entry(thief.clone()).or_default() +=
                jobs;
        }
        let is_known =
            |node: &NodeId| seen.members.contains_key(node) || self.last.contains_key(node);
        self.stolen.retain(|victim, thieves| {
            thieves.retain(|thief, _| is_known(thief));
            is_known(victim)
        });
        for (node, change) in seen.changes.iter().filter(|(_, it)| *it != Change::Updated) {
            self.log.push_front(json!({ "at_ms": at_ms, "node": node, "change": change }));
        }
        self.log.truncate(LOG_MAX);
        self.seen = seen;
        moved
    }

    /// Adds the current second's points to the history.
    pub(super) fn record(&mut self, at_ms: u64) {
        self.history.record(at_ms, &self.seen.readings);
    }

    pub(super) fn ring(&self) -> Option<&HashRing> {
        self.seen.ring.as_deref()
    }

    pub(super) fn state(&self) -> Value {
        let (seen, totals) = (&self.seen, &self.totals);
        json!({
            "observer": seen.observer,
            "members": seen.members,
            "stolen": self.stolen,
            "log": self.log,
            "ring": self.ring().map(drawn),
            "totals": {
                "enqueued": totals.enqueued,
                "started": totals.waits.count(),
                "done": totals.succeeded,
                "stolen": totals.stolen,
                "failed": totals.failed,
                "shed": totals.shed,
            },
            "flow": self.history.newest(),
            "passes": seen.passes,
            "demo": seen.demo,
        })
    }
}

fn drawn(ring: &HashRing) -> Value {
    let owner = |position| ring.owner_of_hash(u64::MAX / RING_POSITIONS * position);
    let owners = (0..RING_POSITIONS)
        .filter_map(|position| ring.members().binary_search(owner(position)?).ok());
    json!({ "members": ring.members(), "shares": ring.shares(), "owners": owners.collect::<Vec<_>>() })
}

/// Returns the JSON Merge Patch (RFC 7396) that turns `before` into `now`. A `null` in the state is
/// equivalent to an absent value.
pub(super) fn merge_patch(before: &Value, now: &Value) -> Value {
    let (Value::Object(before), Value::Object(now)) = (before, now) else { return now.clone() };
    let removed = before.keys().filter(|key| !now.contains_key(*key));
    let mut patch: Map<_, _> = removed.map(|key| (key.clone(), Value::Null)).collect_ordered();
    for (key, value) in now {
        let was = before.get(key).unwrap_or(&Value::Null);
        if was != value {
            patch.insert(key.clone(), merge_patch(was, value));
        }
    }
    patch.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web::history::tests::{reading, readings};

    #[test]
    fn merge_patch_contains_only_changes() {
        let before = json!({ "a": { "x": 1, "y": 2 }, "b": [1], "c": 3, "d": null });
        let now = json!({ "a": { "x": 1, "y": 5 }, "b": [1, 2], "d": { "z": 0 } });
        let patch = json!({ "a": { "y": 5 }, "b": [1, 2], "c": null, "d": { "z": 0 } });
        assert_eq!(merge_patch(&before, &now), patch);
        assert_eq!(merge_patch(&now, &now), json!({}));
    }

    #[test]
    fn steal_is_counted_once_whether_one_or_both_nodes_report_it() {
        let [a, b, c] = ["a", "b", "c"].map(|id| NodeId::new(id).unwrap());
        let (mut victim, mut thief) = (reading("a", [0, 1], 0, 0), reading("b", [0, 1], 0, 0));
        victim.sample.activity.jobs.stolen_by.add(&b, 5);
        victim.sample.activity.jobs.stolen_by.add(&c, 2);
        thief.sample.activity.jobs.stolen_from.add(&a, 5);
        let seen = Observation { readings: readings([victim, thief]), ..Observation::default() };
        let (mut model, rng) = (DashboardModel::default(), &mut fastrand::Rng::with_seed(1));
        assert_eq!(model.observe(0, seen.clone(), rng).steals, [(a.clone(), c, 2), (a, b, 5)]);
        assert_eq!(model.observe(1, seen, rng).steals, []);
    }
}
