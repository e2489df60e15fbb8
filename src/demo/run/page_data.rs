//! Collects the data that the demo's web page shows.
//!
//! Each node reports its own metrics. Membership is shown as one observer node sees it, so a killed
//! node appears dead only after the gossip protocol has detected the failure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::membership::hash_ring::VIRTUAL_NODES;
use meshwork_protocol::sort::CollectOrdered;
use serde_json::json;

use super::{DemoRun, ProcessStatus};
use crate::NodeId;
use crate::demo::regions;
use crate::membership::{HashRing, MemberState};
use crate::node::control::protocol::{Change, ControlRequest};
use crate::web::source::{MemberView, Reading};

/// The interval at which metrics are requested from up to [`NODES_READ`] nodes. In a larger mesh,
/// the nodes take turns.
const READ_EVERY: Duration = Duration::from_millis(200);
const NODES_READ: usize = 16;

impl DemoRun {
    /// Requests the nodes' metrics, with at most one such request in flight per node.
    pub(super) fn ask_readings(&mut self) {
        if self.parts.page.is_none() || self.read.elapsed() < READ_EVERY {
            return;
        }
        self.read = Instant::now();
        self.show_scene();
        let mut due = self.up();
        due.retain(|node| !self.nodes[*node].is_read);
        due.sort_by_key(|node| self.nodes[*node].last_read);
        for node in due.into_iter().take(NODES_READ) {
            let request = self.ask(node, ControlRequest::Read { members: node == self.observer });
            (self.nodes[node].is_read, self.nodes[node].last_read) = (true, request);
        }
    }

    pub(super) fn show_scene(&mut self) {
        if self.up().iter().all(|node| self.nodes[*node].arranging.is_none()) {
            self.switches = (self.parts.stealing, self.parts.latency);
        }
        let Some(page) = &self.parts.page else { return };
        let statuses = self
            .parts
            .names
            .iter()
            .map(String::as_str)
            .zip(self.nodes.iter().map(|it| it.process_status));
        let statuses: BTreeMap<_, _> = statuses.collect_ordered();
        let node = |(name, status): (&&str, &ProcessStatus)| {
            (
                (*name).to_owned(),
                json!({ "life": status.name(), "region": regions::region_of(name) }),
            )
        };
        // Take the totals from the ledger and not from the nodes' metrics. The metrics lack a
        // killed node's last counts, so some jobs would appear to be lost.
        let ledger = &self.parts.ledger;
        let mut seen = page.seen();
        seen.readings.retain(|name, _| statuses.get(name.as_str()) == Some(&ProcessStatus::Up));
        seen.demo = Some(json!({
            "nodes": statuses.iter().map(node).collect_ordered::<BTreeMap<_, _>>(),
            "totals": {
                "enqueued": ledger.nodes.iter().map(|node| node.enqueued).sum::<u64>(),
                "started": ledger.starts,
                "done": ledger.succeeded,
                "stolen": ledger.stolen,
            },
            "regions": regions::REGIONS,
            "places": regions::POSITIONS,
            "one_way_ms": regions::ONE_WAY_MS,
            "stealing": self.switches.0,
            "latency": self.switches.1,
        }));
    }

    pub(super) fn show_reading(
        &mut self,
        node: usize,
        reading: Reading,
        members: BTreeMap<NodeId, MemberView>,
    ) {
        self.nodes[node].is_read = false;
        let Some(page) = &self.parts.page else { return };
        let (mut seen, id) = (page.seen(), reading.sample.node.clone());
        if node == self.observer && !members.is_empty() {
            let is_present =
                |it: &MemberView| matches!(it.state, MemberState::Alive | MemberState::Suspect);
            let present = members.iter().filter(|(_, it)| is_present(it)).map(|(id, _)| id.clone());
            let present: Vec<_> = present.collect();
            if seen.ring.as_ref().is_none_or(|ring| ring.members() != present) {
                seen.ring = Some(Arc::new(HashRing::from_members(present, VIRTUAL_NODES)));
            }
            (seen.observer, seen.members) = (Some(id.clone()), members);
        }
        seen.readings.insert(id, Arc::new(reading));
    }

    pub(super) fn show_change(&self, node: usize, member: &NodeId, change: Change) {
        if let Some(page) = self.parts.page.as_ref().filter(|_| node == self.observer) {
            page.seen().changes.push((member.clone(), change.into()));
        }
    }
}
