//! Reports the queues whose due jobs do not start, if no other item explains that.

use super::attention::{Attention, AttentionKind, Urgency};
use super::figures::QueueOverview;
use super::limits::STUCK_AFTER_MS;
use super::words::{counted, span};
use crate::report::REPORT_QUEUES_MAX;
use crate::store::nodes::{NodeState, NodeStatus};

fn explains(item: &Attention, row: &QueueOverview) -> bool {
    use AttentionKind::{Limit, NoNodes, PausedQueue, Store, Unserved};
    let is_outage = item.kind == Store && item.severity == Urgency::Critical;
    (is_outage || matches!(item.kind, Limit | NoNodes | PausedQueue | Unserved))
        && item.queue.as_ref().is_none_or(|it| *it == row.queue)
}

fn cause(nodes: &[NodeStatus]) -> String {
    let live =
        || nodes.iter().filter(|it| matches!(it.state, NodeState::Alive | NodeState::Suspect));
    let slots: u64 = live().map(|it| u64::from(it.slots)).sum();
    if slots == 0 {
        "No node has a slot. Start one that has".into()
    } else if live().all(|it| it.running >= it.slots) {
        format!(
            "Running jobs fill the mesh's {}. Cancel those that hang, or add slots",
            counted(slots, false, "slot")
        )
    } else {
        "Some slots are free. Open one of the jobs to see which node or limit holds it back".into()
    }
}

pub(super) fn stalled_queues(
    queues: &[QueueOverview],
    nodes: &[NodeStatus],
    others: &[Attention],
) -> Vec<Attention> {
    // A full report omits queues, whose rates are then unknown.
    if nodes.is_empty() || nodes.iter().any(|it| it.queues.len() >= REPORT_QUEUES_MAX) {
        return Vec::new();
    }
    let item = |row: &QueueOverview| {
        let age = span(row.oldest_due_age_ms.filter(|ms| *ms >= STUCK_AFTER_MS)?);
        if row.jobs.succeeded_per_s + row.jobs.failed_per_s > 0.0
            || others.iter().any(|it| explains(it, row))
        {
            return None;
        }
        let (queue, cause) = (&row.queue, cause(nodes));
        let message = format!(
            "Jobs of queue {queue} have been due for {age}, and none has finished in the last minute. \
             {cause}; see docs/RUNBOOK.md#stalled-queue."
        );
        let item = Attention::new(AttentionKind::StalledQueue, Urgency::Warning, message);
        Some(Attention { queue: Some(queue.clone()), ..item })
    };
    queues.iter().filter_map(item).collect()
}
