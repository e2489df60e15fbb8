//! Combines a census with paused queues, node reports and gossip into an [`Overview`].

use std::collections::BTreeMap;
use std::sync::Arc;

use indexmap::IndexMap;
use serde::Serialize;

use super::attention::{self, Attention, ITEMS_MAX};
use super::census::{Census, ForcedCounts};
use super::figures::{NodeOverview, QueueOverview, StoreOverview, Workload};
use super::linking;
use super::stalls::stalled_queues;
use crate::history::Rollup;
use crate::id::{Generation, NodeId, QueueName};
use crate::member::MemberState;
use crate::sort::{CollectOrdered, IntoSorted, OrderBy};
use crate::store::nodes::reports::{NodeState, NodeStatus};

/// The work of the whole mesh, and what needs attention.
///
/// It serializes to the body of `GET /api/v1/overview`. Times are in milliseconds since the Unix
/// epoch, by the store's clock.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::overview::Overview;
/// fn report(overview: &Overview) {
///     for item in &overview.attention {
///         println!("{}", item.message);
///     }
///     for queue in &overview.queues {
///         println!("{}: {} due, {} dead", queue.queue, queue.jobs.due, queue.jobs.dead);
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Overview {
    /// When the overview was made.
    pub now_ms: u64,
    /// When the jobs were counted. If this is `None`, no count has finished yet, and the numbers of
    /// jobs are zero.
    pub counted_ms: Option<u64>,
    /// The node that made the overview.
    pub served_by: Option<NodeId>,
    /// What needs attention, with critical items first and at most 100 of each kind.
    pub attention: Vec<Attention>,
    /// The queues, sorted by name. If there are more than 1,000, those with the fewest jobs are
    /// omitted.
    pub queues: Vec<QueueOverview>,
    /// The number of omitted queues.
    pub queues_omitted: usize,
    /// The sum of all queues, including the omitted ones.
    pub totals: Workload,
    /// The number of durable actors whose messages wait because no node can read their state. The search
    /// for them is bounded, so there may be more.
    pub unreadable_actors: u64,
    /// The nodes that hold a lease or have recently stopped responding, by name.
    pub nodes: Vec<NodeOverview>,
    /// Advice on the benefits of linking, if some nodes share only the store. Its wording may
    /// change.
    pub link_advice: Option<String>,
    /// The health of the store.
    pub store: StoreOverview,
    /// The queues that have a label of their own in metrics, by name.
    #[doc(hidden)]
    #[serde(skip)]
    pub labels: Vec<QueueName>,
    /// The numbers of due jobs, as a delta for the history. `None` unless the census is current.
    #[doc(hidden)]
    #[serde(skip)]
    pub backlog: Option<Arc<Rollup>>,
}

impl Overview {
    /// Returns the queue called `name`, if it is listed.
    pub fn queue(&self, name: &str) -> Option<&QueueOverview> {
        self.queues.iter().find(|row| row.queue.as_str() == name)
    }
}

/// A node and its gossip view of the members.
#[derive(Clone, Debug, Default)]
pub struct Viewpoint {
    /// The node that makes the overview, or `None` if it is not made by a node.
    pub node: Option<NodeId>,
    /// The state of each known member, with its generation if available. Unlinked nodes are
    /// omitted, because gossip is wrong about them.
    pub members: IndexMap<NodeId, (MemberState, Option<Generation>)>,
    /// How long the node's lease renewals have gone unanswered. This gives the start time of a
    /// store outage, even if no overview was requested when the outage began.
    pub unanswered_ms: u64,
}

/// The data that a node most recently read from the store.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The store's wall-clock time.
    pub now_ms: u64,
    /// The newest census.
    pub census: Option<Arc<Census>>,
    /// The rate limiter for counts forced by changes made through this node.
    pub forced: ForcedCounts,
    /// The paused queues, with the times at which they were paused.
    pub paused: Vec<(QueueName, u64)>,
    /// Whether a restore has paused some of them.
    pub is_restored: bool,
    /// The nodes that hold a lease, or `None` if they have never been read.
    pub nodes: Option<Vec<NodeStatus>>,
    /// The nodes whose lease has recently ended without a shutdown.
    pub crashed: Vec<NodeId>,
    /// The kind of the store.
    pub kind: Option<&'static str>,
    /// The duration of the latest small read.
    pub round_trip_ms: Option<f64>,
    /// Why the latest request failed.
    pub error: Option<String>,
    /// The [`onsets`] of the previous overview.
    pub onsets: BTreeMap<String, u64>,
}

fn nodes(facts: &Facts, view: &Viewpoint) -> Vec<NodeOverview> {
    let all = facts.nodes.as_deref().unwrap_or_default();
    let reported = all.iter().map(|it| NodeOverview {
        node: it.node.clone(),
        state: match view.members.get(&it.node) {
            Some((gossip, of)) if of.is_none_or(|of| of == it.generation) => {
                it.state.with_gossip(*gossip)
            }
            _ => it.state,
        },
        version: it.version.clone(),
        slots: it.slots,
        running: it.running,
        succeeded_per_s: it.succeeded_per_s,
        failed_per_s: it.failed_per_s,
        quarantined: it.quarantined.clone(),
        last_error: it.last_error.clone(),
        reported_ms: it.reported_ms,
        links: it.links.filter(|_| it.state != NodeState::Unreachable),
        unlinked: linking::unlinked(it, all),
        drain_limit_ms: it.drain_limit_ms,
    });
    // List crashed nodes too, because their leases vanish before an operator would notice. A node
    // counts as crashed only if neither gossip nor the store saw it shut down: gossip misses a
    // shutdown behind a partition, and the store misses one during an outage.
    let has_left = |node| matches!(view.members.get(node), Some((MemberState::Left, _)));
    let crashed = facts.crashed.iter().filter(|node| !has_left(*node));
    let dead = crashed.map(|node| NodeOverview {
        node: node.clone(),
        state: NodeState::Unreachable,
        version: None,
        slots: 0,
        running: 0,
        succeeded_per_s: 0.0,
        failed_per_s: 0.0,
        quarantined: Vec::new(),
        last_error: None,
        reported_ms: None,
        links: None,
        unlinked: Vec::new(),
        drain_limit_ms: None,
    });
    let by_name: IndexMap<_, _> = dead.chain(reported).map(|it| (it.node.clone(), it)).collect();
    by_name.into_sorted().into_values().collect()
}

/// Returns the queues in `counted`, updated with their current pause status and the rates that the
/// nodes have reported.
pub fn queues(
    counted: &[QueueOverview],
    paused: &[(QueueName, u64)],
    reports: &[NodeStatus],
    adds_queues: bool,
) -> Vec<QueueOverview> {
    let unpaused = |row: &QueueOverview| QueueOverview { paused_ms: None, ..row.clone() };
    let mut rows: IndexMap<_, _> = counted.iter().map(|row| (&row.queue, unpaused(row))).collect();
    let rates = || reports.iter().flat_map(|node| &node.queues);
    let named = paused.iter().map(|(queue, _)| queue).chain(rates().map(|it| &it.queue));
    for queue in named.filter(|_| adds_queues) {
        rows.entry(queue).or_insert_with(|| QueueOverview::empty(queue.clone()));
    }
    for (queue, since_ms) in paused {
        rows.entry(queue).and_modify(|row| row.paused_ms = Some(*since_ms));
    }
    for rates in rates() {
        rows.entry(&rates.queue).and_modify(|row| {
            row.jobs.succeeded_per_s += rates.succeeded_per_s;
            row.jobs.failed_per_s += rates.failed_per_s;
        });
    }
    rows.into_sorted().into_values().collect()
}

/// Makes the overview that a node serves.
pub fn compose(facts: &Facts, view: &Viewpoint) -> Overview {
    let none = Census::default();
    let census = facts.census.as_deref().unwrap_or(&none);
    let counted_ms = facts.census.as_ref().map(|census| census.counted_ms);
    let reports = facts.nodes.as_deref().unwrap_or_default();
    // If the census omitted some queues, an unlisted queue may have jobs. It must not be added as
    // an empty queue.
    let queues = queues(&census.queues, &facts.paused, reports, census.queues_omitted == 0);
    let nodes = nodes(facts, view);
    let totals = Workload {
        succeeded_per_s: nodes.iter().fold(0.0, |sum, node| sum + node.succeeded_per_s),
        failed_per_s: nodes.iter().fold(0.0, |sum, node| sum + node.failed_per_s),
        ..census.totals.clone()
    };
    let store = StoreOverview {
        kind: facts.kind,
        ok: facts.error.is_none(),
        error: facts.error.clone(),
        round_trip_ms: facts.round_trip_ms.filter(|_| facts.error.is_none()),
        size_bytes: census.size_bytes,
        oldest_snapshot_ms: census.oldest_snapshot_ms,
    };

    let mut items =
        attention::of_store(&store, counted_ms.map(|ms| facts.now_ms.saturating_sub(ms)));
    items.extend(attention::no_nodes(&nodes, &totals).filter(|_| facts.nodes.is_some()));
    items.extend(attention::of_nodes(&nodes, reports));
    items.extend(attention::failing_queues(&queues, reports));
    items.extend(facts.is_restored.then(attention::restored));
    items.extend(queues.iter().filter_map(|row| attention::paused_queue(row, facts.now_ms)));
    items.extend(census.attention.iter().cloned());
    items.extend(stalled_queues(census, reports, &items));
    items.order_by_key(|item| (item.severity, item.kind));
    let mut listed = IndexMap::new();
    items.retain(|item| *listed.entry(item.kind).and_modify(|n| *n += 1).or_insert(1) <= ITEMS_MAX);
    for item in &mut items {
        let subject = item.subject();
        let seen =
            [&census.onsets, &facts.onsets].into_iter().filter_map(|it| it.get(&subject).copied());
        let is_outage = item.kind == attention::AttentionKind::Store && facts.error.is_some();
        let age_ms = if is_outage { view.unanswered_ms } else { 0 };
        item.since_ms.get_or_insert(seen.fold(facts.now_ms.saturating_sub(age_ms), u64::min));
    }

    Overview {
        now_ms: facts.now_ms,
        counted_ms,
        served_by: view.node.clone(),
        attention: items,
        queues,
        queues_omitted: census.queues_omitted,
        totals,
        unreadable_actors: census.unreadable_actors,
        nodes,
        link_advice: linking::advice(reports),
        store,
        labels: census.labels.clone(),
        backlog: census.backlog(facts.now_ms).filter(|_| facts.error.is_none()).map(Arc::new),
    }
}

/// Returns when each attention item of `overview` began, keyed by `Attention::subject`.
pub fn onsets(overview: &Overview) -> BTreeMap<String, u64> {
    overview
        .attention
        .iter()
        .filter_map(|item| Some((item.subject(), item.since_ms?)))
        .collect_ordered()
}
