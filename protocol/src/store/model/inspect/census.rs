//! Implements the requests of a [census](crate::store::inspect::census) for the in-memory table.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use crate::id::QueueName;
use crate::job::encoding::Halted;
use crate::sort::IntoSorted;
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::inspect::census::*;
use crate::store::inspect::census::{CountJobs, Counts, ReadClock};
use crate::store::inspect::status::Readiness;
use crate::store::jobs::claims::DueSet;
use crate::store::jobs::queues::{HandlerQueue, unless_default};
use crate::store::limits::rules::{LimitStatus, SetLimit};
use crate::store::model::{Apply, JobTable, TableRow};

/// Derives a lane's id from its handler and queue, because the table does not number its lanes.
pub(crate) fn lane_id(of: &HandlerQueue) -> i64 {
    (BuildHasherDefault::<DefaultHasher>::default().hash_one(of) >> 1) as i64
}

fn queue(row: &TableRow) -> QueueName {
    row.spec.terms.queue.clone().unwrap_or_else(QueueName::default_queue)
}

type SeqIter<'a> = Box<dyn Iterator<Item = u64> + 'a>;

impl JobTable {
    fn tally(&self, now: StoreTime, seq: u64, by_tenant: bool) -> Option<JobTally> {
        let row = self.rows.get(&seq)?;
        let readiness = match now.until(row.due) {
            _ if row.waits_for_others() => Readiness::Blocked,
            0 => Readiness::Ready,
            _ => Readiness::Early,
        };
        let is_distant = row.due.clock == ClockKind::Monotonic
            && Halted::is_distant(row.due.ms, now.monotonic_ms);
        let (part, status) = CensusPart::of(row.state, readiness, row.is_parked, is_distant)?;
        let limit_key = match part {
            CensusPart::Parked => row.parking_key().cloned(),
            CensusPart::Held => row.spec.terms.limit.clone(),
            _ => None,
        };
        let costs = row.spec.terms.limit_costs.as_ref();
        let cost = costs.zip(limit_key.as_ref()).and_then(|(costs, key)| costs.get(key));
        Some(JobTally {
            lane: lane_id(&HandlerQueue::of(&row.spec)),
            part,
            status,
            handler: Some(row.spec.handler.clone()),
            queue: queue(row),
            tenant: by_tenant.then(|| row.spec.tenant.as_str().into()),
            limit_key,
            limit_costs: costs.filter(|_| part == CensusPart::Held).cloned(),
            cost: cost.unwrap_or(1).into(),
            jobs: 1,
            due_for: Duration::from_millis(now.by(row.due.clock).saturating_sub(row.due.ms)),
            seqs: Some(seq..=seq),
        })
    }

    fn in_lane<'a>(
        &'a self,
        now: StoreTime,
        part: CensusPart,
        of: &'a HandlerQueue,
    ) -> SeqIter<'a> {
        let timed = move || {
            let clocks = ClockKind::ALL.into_iter().rev().filter_map(move |clock| {
                let at = |ms, seq| (DueTime { clock, ms }, seq);
                let later_ms = if clock == ClockKind::Monotonic {
                    Halted::horizon_ms(now.monotonic_ms)
                } else {
                    u64::MAX
                };
                let (from_ms, to_ms) = match part {
                    CensusPart::Overdue => (0, now.by(clock)),
                    CensusPart::Distant => (later_ms.checked_add(1)?, u64::MAX),
                    _ => (now.by(clock).saturating_add(1), later_ms),
                };
                Some(self.later.get(of)?.range(at(from_ms, 0)..=at(to_ms, u64::MAX)))
            });
            clocks.flatten().map(|(_, seq)| *seq)
        };
        let lots = self.gates.parked.range((of.clone(), "".into())..);
        let lots = lots.take_while(move |((lane, _), _)| lane == of).map(|(_, jobs)| jobs);
        let lines = self.due.get(of).into_iter().flat_map(DueSet::lines);
        match part {
            CensusPart::Queued => Box::new(lines.flatten().map(|(_, seq)| *seq)),
            CensusPart::Fronts => Box::new(lines.filter_map(BTreeSet::first).map(|(_, seq)| *seq)),
            CensusPart::Overdue | CensusPart::Distant => Box::new(timed()),
            CensusPart::Parked => Box::new(lots.flatten().map(|(.., seq)| *seq)),
            CensusPart::Later => {
                let parked: usize = lots.map(BTreeSet::len).sum();
                let behind = self.behind.get(of).into_iter().flat_map(move |behind| {
                    let is_blocked = move |seq: &&u64| !self.rows[*seq].is_parked;
                    behind.iter().filter(is_blocked).take(behind.len().saturating_sub(parked))
                });
                Box::new(timed().chain(behind.copied()))
            }
            CensusPart::Held | CensusPart::Dead => Box::new(std::iter::empty()),
        }
    }
}

impl Apply<ReadCensus> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadCensus) -> StoreResult<CensusRow> {
        let CensusRow { version, claimed_until_ms, ref record, .. } = self.census;
        let paused = self.paused.iter().take(PAUSED_MAX);
        Ok(CensusRow {
            kind: "memory",
            now_ms: now.unix_ms,
            version,
            claimed_until_ms,
            record: record.as_ref().filter(|_| version != m.known).cloned(),
            paused: paused.map(|(queue, since_ms)| (queue.clone(), *since_ms)).collect(),
        })
    }
}

impl Apply<ClaimCensus> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ClaimCensus) -> StoreResult<bool> {
        let row = &mut self.census;
        let is_unchanged = (row.version, row.claimed_until_ms) == (m.version, m.claimed_until_ms);
        if is_unchanged {
            row.claimed_until_ms = m.until_ms;
        }
        Ok(is_unchanged)
    }
}

impl Apply<WriteCensus> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &WriteCensus) -> StoreResult<()> {
        let record = Some(m.record.clone());
        self.census = CensusRow { version: m.version, record, ..CensusRow::default() };
        Ok(())
    }
}

impl Apply<ReadBasis> for JobTable {
    fn apply(&mut self, now: StoreTime, ReadBasis: &ReadBasis) -> StoreResult<CensusBasis> {
        let live = self.nodes.iter().filter(|(_, lease)| !lease.reaped);
        let sets: IndexSet<_> =
            live.filter_map(|(node, _)| Some(self.handlers.get(node)?.digest())).collect();
        let rules = self.gates.rules.statuses().into_iter().rev().take(RULES_MAX);
        let rule = |LimitStatus { target, limit, is_default, .. }| SetLimit {
            target,
            limit: Some(limit),
            is_default,
        };
        Ok(CensusBasis {
            now_ms: now.unix_ms,
            seqs: (!self.rows.is_empty()).then(|| 0..=self.next_seq - 1),
            sets: sets.into_sorted().into_iter().collect(),
            rules: rules.map(rule).collect(),
            size_bytes: None,
            oldest_snapshot_ms: None,
        })
    }
}

impl Apply<ListLanes> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ListLanes) -> StoreResult<Vec<Lane>> {
        let all = self.due.keys().chain(self.later.keys()).chain(self.behind.keys());
        let all = all.map(|of| (lane_id(of), of)).filter(|(id, _)| Some(*id) > m.after);
        let lane = |(id, of): (i64, &HandlerQueue)| Lane {
            id,
            handler: Some(of.handler.clone()),
            queue: Some(of.queue.clone().unwrap_or_else(QueueName::default_queue)),
            has_queued: self.due.contains_key(of),
            has_later: self.later.contains_key(of) || self.behind.contains_key(of),
        };
        let all = all.collect::<IndexMap<_, _>>().into_sorted();
        Ok(all.into_iter().take(LANES_MAX).map(lane).collect())
    }
}

impl Apply<ScanJobs> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ScanJobs) -> StoreResult<Vec<JobTally>> {
        let lanes = m.lanes.iter().filter_map(|lane| {
            let queue = unless_default(lane.queue.clone()?);
            Some(HandlerQueue { handler: lane.handler.clone()?, queue })
        });
        let lanes: Vec<_> = lanes.collect();
        let seqs: SeqIter<'_> = match m.part {
            CensusPart::Held => Box::new(self.held.values().flatten().copied().take(m.max)),
            CensusPart::Dead => Box::new(self.dead.iter().rev().map(|(_, seq)| *seq).take(m.max)),
            part => Box::new(
                lanes
                    .iter()
                    .flat_map(|of| self.in_lane(now, part, of).take(m.max))
                    .collect::<Vec<_>>()
                    .into_iter(),
            ),
        };
        Ok(seqs.filter_map(|seq| self.tally(now, seq, m.by_tenant)).collect())
    }
}

impl Apply<SampleJobs> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &SampleJobs) -> StoreResult<Sampled<JobTally>> {
        let found = m.0.iter().filter_map(|seq| Some((*seq, self.tally(now, *seq, true)?)));
        Ok(Sampled { tried: m.0.len(), found: found.collect() })
    }
}

impl Apply<SampleArrivals> for JobTable {
    fn apply(
        &mut self,
        _: StoreTime,
        m: &SampleArrivals,
    ) -> StoreResult<Sampled<(QueueName, u64)>> {
        let rows = m.0.iter().filter_map(|seq| Some((*seq, self.rows.get(seq)?)));
        let found = rows.map(|(seq, row)| (seq, (queue(row), row.spec.enqueued_ms)));
        Ok(Sampled { tried: m.0.len(), found: found.collect() })
    }
}

impl Apply<ReadClock> for JobTable {
    fn apply(&mut self, now: StoreTime, ReadClock: &ReadClock) -> StoreResult<u64> {
        Ok(now.unix_ms)
    }
}

/// The counts include finished jobs that were evicted.
impl Apply<CountJobs> for JobTable {
    fn apply(&mut self, _: StoreTime, CountJobs: &CountJobs) -> StoreResult<Counts> {
        Ok(self.counts)
    }
}
