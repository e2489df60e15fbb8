//! Plans the requests of one census, and adds up their responses.
//!
//! A *range* is one [`CensusPart`] of one lane, and the *depth* is the maximum number of jobs read
//! from a range. All ranges are first read to a small depth. Those that have more jobs are read
//! again, deeper, for as long as the budget lasts. A small queue is therefore counted exactly,
//! however large the others are. The ranges that remain incomplete are estimated from a
//! [sample](super::sample).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::attention::Attention;
use super::blockers::Blockers;
use super::figures::{QueueOverview, Workload};
use super::sample::{Cells, RATE_WINDOW_MS, cells};
use super::sum::{Evidence, JobEstimate};
use crate::history::HandlerTable;
use crate::id::QueueName;
use crate::job::handlers::HandlerSet;
use crate::sort::IntoSorted;
use crate::store::JobStatus;
use crate::store::inspect::census::{CensusBasis, CensusPart, JobTally, LANES_MAX, Lane, ScanJobs};
use crate::store::limits::rules::LimitScope;

/// The maximum number of jobs read from each range in the first round.
const FIRST_DEPTH: usize = 16;

/// The maximum number of [`CensusPart::Fronts`] lookups, both per census and per request.
const FRONTS_MAX: usize = 2 * LANES_MAX;

/// How much a census may read.
#[derive(Clone, Copy, Debug)]
pub struct CensusBudget {
    /// The maximum number of jobs read from one range, and by one request.
    pub range: usize,
    /// The maximum number of jobs read from all ranges, not counting the first few of each.
    pub total: usize,
    /// The size of the sample that estimates larger ranges.
    pub samples: usize,
    /// The size of the sample that estimates the rate of new jobs.
    pub arrivals: usize,
}

impl Default for CensusBudget {
    /// Keeps a request to about 10 ms, and the error of a large queue's estimate to a few percent.
    fn default() -> Self {
        Self { range: 5_000, total: 40_000, samples: 3_000, arrivals: 600 }
    }
}

/// Identifies a range of jobs by its `CensusPart`, and by a lane id if that part is divided into
/// lanes.
type RangeId = (CensusPart, Option<i64>);

fn range_of(part: CensusPart, lane: i64) -> RangeId {
    (part, part.has_lanes().then_some(lane))
}

/// The results of a census.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CensusFindings {
    /// When the count began, by the store's wall clock.
    pub counted_ms: u64,
    /// All queues in the store, sorted by name. Their attempt rates are filled in later.
    pub queues: Vec<QueueOverview>,
    /// The sum of all queues.
    pub totals: Workload,
    /// The due jobs by handler and queue.
    pub due: HandlerTable<u64>,
    /// The halted flows, the jobs that no node can run, and the limits that hold jobs back.
    pub attention: Vec<Attention>,
    /// The number of actors that were found with an unreadable state.
    pub unreadable_actors: u64,
    /// The singletons that run on no node, each with its fencing token and the time when it was
    /// first seen to be absent.
    pub absent: BTreeMap<String, (u64, u64)>,
    /// The size of the store.
    pub size_bytes: Option<u64>,
    /// The age of the oldest open database snapshot.
    pub oldest_snapshot_ms: Option<u64>,
    /// How long the count can plausibly have kept the store busy. Any further time was spent waiting.
    pub cost_max: Duration,
}

/// A census in progress.
#[derive(Debug)]
pub struct Count {
    budget: CensusBudget,
    basis: CensusBasis,
    by_tenant: bool,
    lanes: IndexMap<i64, Lane>,
    /// The job counts from the most recent scan of each range.
    /// Sorted by key.
    read: IndexMap<RangeId, Vec<JobTally>>,
    /// The ranges that have not been read to their end.
    open: IndexSet<RangeId>,
    /// The maximum number of jobs read per range in the current round, or `None` after the last
    /// round.
    depth: Option<usize>,
    round: VecDeque<ScanJobs>,
    fronts: Vec<JobTally>,
    sampled: Vec<JobTally>,
    arrivals: BTreeMap<QueueName, u64>,
    rows: usize,
    lookups: usize,
}

impl Count {
    /// Begins a census of `lanes`.
    pub fn new(budget: CensusBudget, basis: CensusBasis, lanes: Vec<Lane>) -> Self {
        let mut open = [(CensusPart::Held, None), (CensusPart::Dead, None)]
            .into_iter()
            .collect::<IndexSet<_>>();
        for lane in &lanes {
            let later =
                [CensusPart::Overdue, CensusPart::Parked, CensusPart::Distant, CensusPart::Later];
            let later = later.map(|it| (it, lane.has_later));
            let parts = later.into_iter().chain([(CensusPart::Queued, lane.has_queued)]);
            open.extend(parts.filter(|(_, has)| *has).map(|(part, _)| (part, Some(lane.id))));
        }
        Self {
            budget,
            by_tenant: basis.rules.iter().any(|rule| rule.target.scope == LimitScope::Tenant),
            basis,
            lookups: lanes.len() + open.len(),
            lanes: lanes.into_iter().map(|lane| (lane.id, lane)).collect(),
            read: IndexMap::new(),
            open: open.into_sorted(),
            depth: Some(0),
            round: VecDeque::new(),
            fronts: Vec::new(),
            sampled: Vec::new(),
            arrivals: BTreeMap::new(),
            rows: 0,
        }
    }

    /// Returns the next request. Pass its response to [`scanned`](Self::scanned) before calling again.
    pub fn next_scan(&mut self) -> Option<ScanJobs> {
        if self.round.is_empty() && !self.open.is_empty() {
            self.plan_round(self.depth?);
        }
        self.round.pop_front()
    }

    fn plan_round(&mut self, previous: usize) {
        let CensusBudget { range, total, .. } = self.budget;
        let share = total.saturating_sub(self.rows) / self.open.len();
        // While many ranges share the budget, raise the depth gradually. The small ranges are then
        // completed cheaply, which leaves more for the others.
        let depth = match previous {
            0 => FIRST_DEPTH.min(range),
            _ if share >= range => range,
            _ if share >= 32 * previous => 8 * previous,
            _ => share,
        };
        let is_deeper = depth > previous && (depth == range || depth >= 2 * previous);
        self.depth = is_deeper.then_some(depth);
        if is_deeper {
            for part in [
                CensusPart::Queued,
                CensusPart::Overdue,
                CensusPart::Parked,
                CensusPart::Distant,
                CensusPart::Later,
            ] {
                self.plan(part, &self.open_lanes(part), depth, range);
            }
            // These two ranges span all queues, so read them to the full depth in the first round.
            for part in [CensusPart::Held, CensusPart::Dead].into_iter().filter(|_| previous == 0) {
                let by_tenant = self.by_tenant && part == CensusPart::Held;
                self.round.push_back(ScanJobs { part, lanes: Vec::new(), max: range, by_tenant });
            }
        }
        if self.round.is_empty() {
            // Finally, look up the oldest job of each incompletely read lane. The index is ordered
            // by priority and tenant, so the scans may have missed that job.
            self.depth = None;
            let lanes = self.open_lanes(CensusPart::Queued);
            self.plan(
                CensusPart::Fronts,
                &lanes,
                (FRONTS_MAX / lanes.len().max(1)).max(1),
                FRONTS_MAX,
            );
        }
    }

    fn open_lanes(&self, part: CensusPart) -> Vec<Lane> {
        let ids = self.open.iter().filter(|(of, _)| *of == part).filter_map(|(_, id)| *id);
        ids.map(|id| self.lanes[&id].clone()).collect()
    }

    fn plan(&mut self, part: CensusPart, lanes: &[Lane], max: usize, per_request: usize) {
        let by_tenant = self.by_tenant && !matches!(part, CensusPart::Distant | CensusPart::Later);
        for lanes in lanes.chunks((per_request / max).clamp(1, LANES_MAX)) {
            self.round.push_back(ScanJobs { part, lanes: lanes.to_vec(), max, by_tenant });
        }
    }

    /// Records the response to a request from [`next_scan`](Self::next_scan).
    pub fn scanned(&mut self, scan: &ScanJobs, tallies: Vec<JobTally>) {
        if scan.part == CensusPart::Fronts {
            self.lookups += tallies.len();
            self.fronts.extend(tallies);
            return;
        }
        let lanes = scan.lanes.iter().map(|lane| Some(lane.id));
        let lanes = lanes.chain((!scan.part.has_lanes()).then_some(None));
        let mut read: IndexMap<_, _> = lanes.map(|id| ((scan.part, id), Vec::new())).collect();
        for tally in tallies {
            read.entry(range_of(scan.part, tally.lane)).or_default().push(tally);
        }
        for (range, tallies) in read {
            let jobs = tallies.iter().map(|tally| tally.jobs as usize).sum::<usize>();
            self.rows += jobs;
            if jobs < scan.max {
                self.open.shift_remove(&range);
            }
            self.read.insert_sorted(range, tallies);
        }
    }

    /// Returns the sequence numbers of the jobs to sample once the scans are done. The result is
    /// empty if the count is exact.
    pub fn cells(&self) -> Cells {
        let Some(all) = self.basis.seqs.as_ref().filter(|_| !self.open.is_empty()) else {
            return Cells::new();
        };
        let span = |range| {
            let seqs = self.read.get(range)?.iter().filter_map(|tally| tally.seqs.clone());
            seqs.reduce(|a, b| *a.start().min(b.start())..=*a.end().max(b.end()))
        };
        cells(all, &self.open.iter().filter_map(span).collect::<Vec<_>>(), self.budget.samples)
    }

    /// Records the jobs that were found in `cells`.
    pub fn sampled(&mut self, cells: &Cells, found: Vec<(u64, JobTally)>) {
        self.lookups += cells.len();
        for (seq, tally) in found {
            if self.open.contains(&range_of(tally.part, tally.lane)) {
                self.sampled.extend(cells.get(&seq).map(|&jobs| JobTally { jobs, ..tally }));
            }
        }
    }

    /// Returns `true` if a job that was accepted at this time counts towards the rate of new jobs.
    pub fn is_recent(&self, accepted_ms: u64) -> bool {
        accepted_ms.abs_diff(self.basis.now_ms) < RATE_WINDOW_MS
    }

    /// Records the queues and acceptance times of the recent jobs sampled from `cells`.
    pub fn arrived(&mut self, cells: &Cells, found: Vec<(u64, (QueueName, u64))>) {
        self.lookups += cells.len() / 4;
        for (seq, (queue, accepted_ms)) in found {
            if self.is_recent(accepted_ms) {
                *self.arrivals.entry(queue).or_default() += cells.get(&seq).unwrap_or(&0);
            }
        }
    }

    fn evidence(&self) -> impl Iterator<Item = (Evidence, &JobTally)> {
        let read = self.read.iter().flat_map(|(range, tallies)| {
            let is_open = self.open.contains(range);
            let evidence = if is_open { Evidence::Partial } else { Evidence::Exact };
            tallies.iter().map(move |tally| (evidence, tally))
        });
        read.chain(self.sampled.iter().map(|tally| (Evidence::Sampled, tally)))
    }

    /// Marks a count as an estimate if an incompletely read range may contribute to it. This
    /// applies even if no job with the count's status was seen.
    fn mark_estimates(&self, queues: &mut IndexMap<QueueName, QueueOverview>) {
        for (part, lane) in &self.open {
            let statuses: &[JobStatus] = match part {
                CensusPart::Distant | CensusPart::Later => {
                    &[JobStatus::Scheduled, JobStatus::Retrying]
                }
                CensusPart::Held => &[JobStatus::Due, JobStatus::Running],
                CensusPart::Dead => &[JobStatus::Dead],
                _ => &[JobStatus::Due],
            };
            let mark = |row: &mut QueueOverview| {
                statuses.iter().for_each(|status| row.jobs.add(*status, 0, true));
            };
            match lane.and_then(|id| self.lanes[&id].queue.as_ref()) {
                Some(queue) => queues.get_mut(queue).into_iter().for_each(mark),
                None => queues.values_mut().for_each(mark),
            }
        }
    }

    /// Ends the census. `sets` are the handlers of the live nodes, and `known` are further queues
    /// to list even if they have no jobs.
    pub fn finish(
        self,
        sets: &[HandlerSet],
        paused: &[(QueueName, u64)],
        known: &[QueueName],
    ) -> CensusFindings {
        let mut blockers = Blockers::new(&self.basis.rules, sets, paused);
        let mut sums = IndexMap::<(QueueName, JobStatus), JobEstimate>::new();
        let mut halted = IndexMap::<QueueName, JobEstimate>::new();
        for (evidence, tally) in self.evidence() {
            if tally.is_halted() {
                halted.entry(tally.queue.clone()).or_default().add(evidence, tally.jobs);
            }
            sums.entry((tally.queue.clone(), tally.status)).or_default().add(evidence, tally.jobs);
            blockers.add(evidence, tally);
        }

        let default = QueueName::default_queue();
        let names = self.lanes.values().filter_map(|lane| lane.queue.as_ref());
        let names = names.chain(known).chain([&default]).chain(self.arrivals.keys());
        let names = names.chain(paused.iter().map(|(queue, _)| queue));
        let names = names.chain(sums.keys().map(|(queue, _)| queue));
        let mut queues: IndexMap<_, _> = names
            .map(|name| (name.clone(), QueueOverview::empty(name.clone())))
            .collect::<IndexMap<_, _>>()
            .into_sorted();
        self.mark_estimates(&mut queues);
        for tally in self.evidence().map(|(_, tally)| tally).chain(&self.fronts) {
            if let (JobStatus::Due, Some(row)) = (tally.status, queues.get_mut(&tally.queue)) {
                let age_ms = u64::try_from(tally.due_for.as_millis()).ok();
                row.oldest_due_age_ms = row.oldest_due_age_ms.max(age_ms);
            }
        }
        let paused: IndexMap<_, _> = paused.iter().cloned().collect();
        let per_s = |jobs: u64| jobs as f64 * 1_000.0 / RATE_WINDOW_MS as f64;
        let mut totals = Workload::default();
        for (name, row) in &mut queues {
            for status in Workload::STATUSES {
                let jobs = sums.get(&(name.clone(), status)).map_or(0, |sum| sum.jobs());
                row.jobs.add(status, jobs, false);
                totals.add(status, jobs, row.jobs.estimated.contains(&status));
            }
            row.jobs.halted = halted.get(name).map_or(0, |sum| sum.jobs());
            totals.halted += row.jobs.halted;
            row.jobs.enqueued_per_s = per_s(self.arrivals.get(name).copied().unwrap_or(0));
            row.paused_ms = paused.get(name).copied();
        }
        totals.enqueued_per_s = per_s(self.arrivals.values().sum());
        CensusFindings {
            counted_ms: self.basis.now_ms,
            queues: queues.into_values().collect(),
            totals,
            due: self.due_by_handler(),
            attention: blockers.attention(),
            unreadable_actors: 0,
            absent: BTreeMap::new(),
            size_bytes: self.basis.size_bytes,
            oldest_snapshot_ms: self.basis.oldest_snapshot_ms,
            cost_max: Duration::from_micros(4 * self.rows as u64 + 100 * self.lookups as u64),
        }
    }

    fn due_by_handler(&self) -> HandlerTable<u64> {
        let (mut sums, mut table) = (IndexMap::<_, JobEstimate>::new(), HandlerTable::default());
        for (evidence, it) in self.evidence().filter(|(_, it)| it.status == JobStatus::Due) {
            let handler = it.handler.as_ref().map_or(crate::activity::OTHER, |name| name.as_str());
            sums.entry((handler, it.queue.as_str())).or_default().add(evidence, it.jobs);
        }
        for ((handler, queue), sum) in sums.into_sorted() {
            table.update(handler, queue, |jobs| *jobs += sum.jobs());
        }
        table
    }
}
