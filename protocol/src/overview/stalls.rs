//! Reports the queues whose due jobs do not start, unless another attention item already explains
//! why.

use std::collections::BTreeMap;

use super::attention::{Attention, AttentionKind, Urgency};
use super::census::Census;
use super::figures::QueueOverview;
use super::format::{counted, span};
use crate::id::QueueName;
use crate::report::MOVING_WINDOW;
use crate::sort::CollectOrdered;
use crate::store::nodes::reports::{NodeState, NodeStatus};

/// How long a job must be stalled to count as stuck. The next census then reports it within a
/// minute of the stall's start.
pub const STUCK_AFTER_MS: u64 = 30_000;

/// How long an unexplained backlog must be observed before it is reported. This gives nodes time to
/// report progress after a queue is resumed.
const BACKLOG_SEEN_MS: u64 = 15_000;

/// How long a job may stay due despite free slots before it is reported. The delay is needed
/// because a chunk may take a minute to fill.
const FILLING_MS: u64 = 65_000;

fn explains(item: &Attention, row: &QueueOverview) -> bool {
    use AttentionKind::{Limit, NoNodes, PausedQueue, Store, Unserved};
    let is_outage = item.kind == Store && item.severity == Urgency::Critical;
    (is_outage || matches!(item.kind, Limit | NoNodes | PausedQueue | Unserved))
        && item.queue.as_ref().is_none_or(|it| *it == row.queue)
}

/// Computes the [`Census::backlogs`] field for a census taken at `counted_ms`. `queues` and `items`
/// are the queues and attention items of its overview.
pub fn backlogs(
    queues: &[QueueOverview],
    items: &[Attention],
    counted_ms: u64,
    previous: &Census,
) -> BTreeMap<QueueName, u64> {
    let backlog = |row: &QueueOverview| {
        let since_ms = seen_since(previous, row).unwrap_or(counted_ms).min(counted_ms);
        (row.queue.clone(), since_ms)
    };
    let due = queues.iter().filter(|row| row.oldest_due_age_ms.is_some());
    due.filter(|row| !items.iter().any(|it| explains(it, row))).map(backlog).collect_ordered()
}

fn seen_since(census: &Census, row: &QueueOverview) -> Option<u64> {
    census.backlogs.get(&row.queue).copied()
}

/// Describes why jobs that have been due for `age_ms` do not start. Returns `None` if they may just
/// be waiting for a batch handler's chunk to fill.
fn cause(nodes: &[NodeStatus], age_ms: u64) -> Option<String> {
    let live =
        || nodes.iter().filter(|it| matches!(it.state, NodeState::Alive | NodeState::Suspect));
    let slots: u64 = live().map(|it| u64::from(it.slots)).sum();
    if slots == 0 {
        Some("No node has a slot. Start one that has".into())
    } else if live().all(|it| it.running >= it.slots) {
        let slots = counted(slots, false, "slot");
        Some(format!("Running jobs fill the mesh's {slots}. Cancel those that hang, or add slots"))
    } else if age_ms >= FILLING_MS || live().any(|it| !it.exclusions.is_empty()) {
        Some(
            "Some slots are free. Open one of the jobs to see which node or limit holds it back"
                .into(),
        )
    } else {
        None
    }
}

pub(super) fn stalled_queues(
    census: &Census,
    nodes: &[NodeStatus],
    others: &[Attention],
) -> Vec<Attention> {
    let item = |row: &QueueOverview| {
        let age_ms = row.oldest_due_age_ms.filter(|ms| *ms >= STUCK_AFTER_MS)?;
        let may_move = |node: &NodeStatus| {
            node.state != NodeState::Unreachable
                && node.moving.as_ref().is_none_or(|it| it.contains(&row.queue))
        };
        if census.counted_ms < seen_since(census, row)? + BACKLOG_SEEN_MS
            || nodes.is_empty()
            || nodes.iter().any(may_move)
            || others.iter().any(|it| explains(it, row))
        {
            return None;
        }
        let (queue, age, cause) = (&row.queue, span(age_ms), cause(nodes, age_ms)?);
        let message = format!(
            "Jobs of queue {queue} have been due for {age}, and none has finished for about {} seconds or \
             more.",
            MOVING_WINDOW.as_secs(),
        );
        let item = Attention::new(AttentionKind::StalledQueue, Urgency::Warning, message)
            .with_runbook(&cause, "docs/runbook/jobs.md#stalled-queue");
        Some(Attention { queue: Some(queue.clone()), ..item })
    };
    census.queues.iter().filter_map(item).collect()
}
