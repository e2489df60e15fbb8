//! The census that the nodes share, and the rules for which node counts and when.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::attention::Attention;
use super::count::CensusFindings;
use super::figures::{QueueOverview, Workload};
use crate::history::{HandlerTable, Rollup};
use crate::id::{JobId, QueueName};
use crate::sort::{CollectOrdered, OrderBy};
use crate::store::inspect::census::{CensusRow, ClaimCensus};

/// The maximum number of queues in a census. This keeps the stored census to about 200 KB.
pub const QUEUES_MAX: usize = 1_000;

/// The maximum number of queues that have their own label in metrics.
pub const LABELS_MAX: usize = 64;

/// The metrics label shared by all queues that have no label of their own. A queue with this very
/// name also shares it.
pub const OTHER_LABEL: &str = crate::activity::OTHER;

/// The lifetime of a census, as a multiple of the time that the count took. Counting then uses
/// under 1 % of the store's time.
const LIFETIME_PER_COST: u32 = 150;

/// The minimum lifetime of a census, because even a fast one costs two commits.
const LIFETIME_MIN: Duration = Duration::from_secs(2);

/// The usual cap on a census's lifetime, so that problems show within a minute.
const LIFETIME_PROMPT: Duration = Duration::from_secs(20);

/// The minimum lifetime of a census, as a multiple of the time that the count took. It takes
/// precedence over [`LIFETIME_PROMPT`], so that counting uses at most 4 % of the store's time.
const LIFETIME_PER_COST_MIN: u32 = 25;

/// The maximum lifetime of a census. Older counts are of little use to an alert or an autoscaler.
const LIFETIME_MAX: Duration = Duration::from_secs(120);

/// How long other nodes wait for the counting node before they assume that it has died.
pub const CLAIM_MS: u64 = 10_000;

/// Once a census has been expired for this long, a caller waits for the next one.
const OUTDATED_MS: u64 = 5_000;

/// If a census expired this long ago, the mesh must have been down since then, because even an
/// unmonitored mesh counts once a minute.
pub const ABANDONED_MS: u64 = 120_000;

/// The maximum number of early counts that a node may make in a row. An early count runs before the
/// census expires, to show a change that was made through that node.
pub const FORCED_BURST: u64 = 10;

/// The interval between a node's early counts once it has used up [`FORCED_BURST`], as a multiple
/// of the time for which a census stays valid.
const FORCED_EVERY: u64 = 5;

/// The age at which a database snapshot makes counting costly: a scan may skip far more index
/// entries than it returns jobs.
const SNAPSHOT_COSTLY_MS: u64 = 10_000;

/// The result of counting the store's jobs. It is saved in one database row that all nodes read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Census {
    /// When the count began, by the store's wall clock.
    pub counted_ms: u64,
    /// When the next count is due.
    pub expires_ms: u64,
    /// Up to [`QUEUES_MAX`] queues, by name.
    pub queues: Vec<QueueOverview>,
    /// The number of queues that did not fit in `queues`.
    pub queues_omitted: usize,
    /// The sum of all queues, including the omitted ones.
    pub totals: Workload,
    /// The queues that have their own label in metrics. The list is part of the census so that all
    /// nodes export the same series.
    pub labels: Vec<QueueName>,
    /// The items that need attention and were found by the count.
    pub attention: Vec<Attention>,
    /// The number of actors that were found with an unreadable state.
    #[serde(default)]
    pub unreadable_actors: u64,
    /// The singletons that run on no node, each with its fencing token and the time when it was
    /// first seen to be absent.
    #[serde(default)]
    pub absent: BTreeMap<String, (u64, u64)>,
    /// The jobs that block later jobs of their serial key. Each entry has the time when the
    /// blocking was first seen.
    #[serde(default)]
    pub blockers: Vec<(JobId, u64)>,
    /// For each queue whose due jobs wait for no known reason, the time when this was first seen.
    #[serde(default)]
    pub backlogs: BTreeMap<QueueName, u64>,
    /// The size of the store.
    pub size_bytes: Option<u64>,
    /// The age of the oldest open database snapshot.
    pub oldest_snapshot_ms: Option<u64>,
    /// The number of due jobs by handler and queue.
    #[serde(default)]
    pub due: HandlerTable<u64>,
    /// When each attention item was first seen. Each census inherits these times from the previous
    /// one.
    #[serde(default)]
    pub onsets: BTreeMap<String, u64>,
}

/// Orders queues by their interest to an operator, the most interesting first.
fn rank(row: &QueueOverview) -> Reverse<(bool, u64, u64, bool)> {
    let Workload { due, scheduled, running, retrying, dead, enqueued_per_s, .. } = row.jobs;
    let is_paused = row.paused_ms.is_some();
    let is_used = is_paused || enqueued_per_s > 0.0;
    Reverse((is_paused && due > 0, due, scheduled + running + retrying + dead, is_used))
}

/// Chooses which queues in `ranked` get a metrics label.
///
/// A queue keeps its label, with two exceptions. Paused queues with a backlog take precedence,
/// because alerts and autoscalers must distinguish them. An idle queue loses its label to a busy
/// one.
fn labels(ranked: &[QueueOverview], previous: &[QueueName]) -> Vec<QueueName> {
    let is_idle = |row: &QueueOverview| rank(row) == Reverse(Default::default());
    let mut rows: Vec<_> = ranked.iter().filter(|row| row.queue.as_str() != OTHER_LABEL).collect();
    rows.order_by_cached_key(|row| {
        let is_held = row.paused_ms.is_some() && row.jobs.due > 0;
        (!is_held, is_idle(row), !previous.contains(&row.queue))
    });
    let labels = rows.into_iter().take(LABELS_MAX).map(|row| row.queue.clone());
    labels.collect_ordered::<BTreeSet<_>>().into_iter().collect()
}

impl Census {
    /// Creates a census from the findings of a count. `took` is the duration of the count.
    pub fn new(findings: CensusFindings, took: Duration, previous_labels: &[QueueName]) -> Self {
        let CensusFindings { counted_ms, mut queues, totals, attention, cost_max, .. } = findings;
        let has_old_snapshot = findings.oldest_snapshot_ms >= Some(SNAPSHOT_COSTLY_MS);
        let cost = if has_old_snapshot { took } else { took.min(cost_max) };
        let prompt = if has_old_snapshot {
            LIFETIME_MAX
        } else {
            LIFETIME_PROMPT.max(cost * LIFETIME_PER_COST_MIN)
        };
        let lifetime = (cost * LIFETIME_PER_COST).min(prompt).clamp(LIFETIME_MIN, LIFETIME_MAX);
        queues.order_by_key(rank);
        let labels = labels(&queues, previous_labels);
        queues.order_by_cached_key(|row| labels.binary_search(&row.queue).is_err());
        let queues_omitted = queues.len().saturating_sub(QUEUES_MAX);
        queues.truncate(QUEUES_MAX);
        queues.order_by(|a, b| a.queue.cmp(&b.queue));
        Self {
            counted_ms,
            expires_ms: counted_ms.saturating_add((took + lifetime).as_millis() as u64),
            queues,
            queues_omitted,
            totals,
            labels,
            attention,
            unreadable_actors: findings.unreadable_actors,
            absent: findings.absent,
            blockers: Vec::new(),
            backlogs: BTreeMap::new(),
            size_bytes: findings.size_bytes,
            oldest_snapshot_ms: findings.oldest_snapshot_ms,
            due: findings.due,
            onsets: BTreeMap::new(),
        }
    }

    /// Returns the backlog as a delta for the history, unless the census is outdated.
    pub(super) fn backlog(&self, now_ms: u64) -> Option<Rollup> {
        if self.is_outdated(now_ms) {
            return None;
        }
        let mut rollup = Rollup::default();
        (rollup.at_ms, rollup.is_counted) = (now_ms, true);
        for (handler, queue, jobs) in self.due.iter() {
            rollup.queues.update(handler, queue, |it| it.due += jobs);
        }
        Some(rollup)
    }

    /// Returns `true` if the census is too old to show without first trying for a newer one.
    pub fn is_outdated(&self, now_ms: u64) -> bool {
        now_ms >= self.expires_ms.saturating_add(OUTDATED_MS)
    }

    /// Returns `true` if this census should replace `held`, the census that the node currently has.
    ///
    /// An earlier census is ignored, because a slow node may have written it over a newer one. The
    /// exception is if `held` is dated in the future, which means that the clock was set back.
    pub fn replaces(&self, held: &Self, now_ms: u64) -> bool {
        self.counted_ms >= held.counted_ms || held.counted_ms > now_ms
    }
}

/// Returns a request to claim the right to count, if `census` has to be replaced and no other node
/// is counting.
pub fn claim(row: &CensusRow, census: Option<&Census>) -> Option<ClaimCensus> {
    let CensusRow { now_ms, version, claimed_until_ms, .. } = *row;
    let until_ms = now_ms + CLAIM_MS;
    let is_valid = census.is_some_and(|it| (it.counted_ms..it.expires_ms).contains(&now_ms));
    // Ignore an existing claim that would expire later than a new claim. The existing claim must
    // have been made before the clock was set back.
    let is_claimed = now_ms < claimed_until_ms && claimed_until_ms <= until_ms;
    (!is_valid && !is_claimed).then_some(ClaimCensus { version, claimed_until_ms, until_ms })
}

/// Limits how often a change, such as cancelling a job or setting a limit, forces a new count
/// before the census expires. A program may make such changes continually.
#[derive(Clone, Copy, Debug, Default)]
pub struct ForcedCounts {
    /// How many of the `FORCED_BURST` early counts are used up. This is a number of counts rather
    /// than a time, because every census has a different lifetime.
    spent: u64,
    /// The start of the current refill interval.
    since_ms: u64,
}

impl ForcedCounts {
    /// Returns `true` if a change may force a count now, although `census` has not expired.
    pub fn admit(&mut self, census: Option<&Census>, now_ms: u64) -> bool {
        let lifetime_ms = census.map_or(0, |it| it.expires_ms.saturating_sub(it.counted_ms));
        let (min, max) = (LIFETIME_MIN.as_millis() as u64, LIFETIME_MAX.as_millis() as u64);
        let every_ms = FORCED_EVERY * lifetime_ms.clamp(min, max);
        // The difference saturates if the clock was set back.
        let waited_ms = now_ms.saturating_sub(self.since_ms);
        self.spent = self.spent.saturating_sub(waited_ms / every_ms);
        self.since_ms = if self.spent == 0 { now_ms } else { now_ms - waited_ms % every_ms };
        let is_admitted = self.spent < FORCED_BURST;
        self.spent += u64::from(is_admitted);
        is_admitted
    }
}
