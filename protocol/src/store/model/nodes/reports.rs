//! Implements node reports and drain requests for the in-memory table.

use crate::id::NodeId;
use crate::sort::OrderBy;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::model::{Apply, JobTable};
use crate::store::nodes::recovery::LeaseEnd;
use crate::store::nodes::reports::{
    CRASH_LISTED_MS, CheckWrites, DEPARTED_KEPT, ForgetNodes, ListCrashed, ListNodes, NodeRow,
    NodeStatus, RequestDrain, WriteReport,
};

impl Apply<WriteReport> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &WriteReport) -> StoreResult<()> {
        if self.live_mut(&m.owner).is_some()
            && let Some(notes) = self.notes.get_mut(&m.owner.node)
        {
            notes.report = Some((now.unix_ms, m.report.clone()));
        }
        Ok(())
    }
}

impl Apply<RequestDrain> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &RequestDrain) -> StoreResult<bool> {
        let Some(notes) = self.notes.get_mut(&m.node) else { return Ok(false) };
        notes.is_drain_requested = true;
        Ok(true)
    }
}

impl Apply<CheckWrites> for JobTable {
    fn apply(&mut self, _: StoreTime, CheckWrites: &CheckWrites) -> StoreResult<()> {
        Ok(())
    }
}

impl Apply<ListNodes> for JobTable {
    fn apply(&mut self, now: StoreTime, ListNodes: &ListNodes) -> StoreResult<Vec<NodeStatus>> {
        let rows = self.notes.iter().filter_map(|(node, notes)| {
            Some(NodeRow {
                owner: self.nodes.get(node)?.owner.clone(),
                slots: *self.slots.get(node)?,
                renewed_ms: notes.renewed_ms,
                is_drain_requested: notes.is_drain_requested,
                declared_end: self.declared_ends.get(node).copied(),
                report: notes.report.as_ref().map(|(at_ms, json)| (*at_ms, json.as_str())),
            })
        });
        Ok(rows.map(|row| row.status(now.unix_ms)).collect())
    }
}

impl Apply<ListCrashed> for JobTable {
    fn apply(&mut self, now: StoreTime, ListCrashed: &ListCrashed) -> StoreResult<Vec<NodeId>> {
        let recent = self.departed.iter().filter(|(_, (ms, end))| {
            *end != LeaseEnd::Stop && ms.abs_diff(now.unix_ms) < CRASH_LISTED_MS
        });
        let mut nodes: Vec<_> = recent.map(|(node, _)| node.clone()).collect();
        nodes.order_by(Ord::cmp);
        Ok(nodes)
    }
}

impl Apply<ForgetNodes> for JobTable {
    fn apply(&mut self, now: StoreTime, ForgetNodes: &ForgetNodes) -> StoreResult<usize> {
        let mut unused = self.departed.clone();
        unused.retain(|_, (ms, _)| {
            now.unix_ms.saturating_sub(*ms) / 1_000 >= DEPARTED_KEPT.as_secs()
        });
        let of_jobs = self.rows.values().flat_map(|row| {
            row.errors.iter().map(|(error, _)| &error.node).chain(&row.owner).chain([&row.affinity])
        });
        for node in of_jobs.chain(self.defaults.values().flatten().map(|(owner, _)| &owner.node)) {
            unused.swap_remove(node);
        }
        self.nodes.retain(|node, _| !unused.contains_key(node));
        for node in unused.keys() {
            self.departed.swap_remove(node);
            self.handlers.swap_remove(node);
            self.slots.swap_remove(node);
        }
        Ok(unused.len())
    }
}
