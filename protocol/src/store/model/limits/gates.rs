//! Implements mesh-wide limits for the in-memory table.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use crate::fair::{BlockedKinds, ClaimFilter};
use crate::id::{JobId, Tenant};
use crate::job::handlers::HandlerSet;
use crate::job::{ClaimedJob, JobState};
use crate::store::clock::StoreTime;
use crate::store::jobs::affinity::Claimed;
use crate::store::jobs::claims::{ClaimDue, ClaimReport, DueJob, DueSet, InMemory};
use crate::store::jobs::queues::{HandlerQueue, of_handler};
use crate::store::limits::gates::{
    self, Bucket, Gate, GateRows, GatedJobs, JobSortKey, Names, ParkedJob, ResumingFlow,
    ResumingFlows, Rules, Saving, Starts, WaitingJobs, Wake, first_queued,
};
use crate::store::limits::pauses::UNTIL_RESUMED;
use crate::store::limits::rules::LimitScope;
use crate::store::limits::turns::{KeyRound, LowerTurns};
use crate::store::model::JobTable;
use crate::store::model::tables::limits::ParkedEntry;
use crate::time::micros;

impl JobTable {
    fn parked_job(&self, key: &str, (level, tenant, due_ms, seq): &ParkedEntry) -> ParkedJob {
        let cost = Names::of(&self.rows[seq].spec).cost(LimitScope::Key, key);
        ParkedJob { job: (*level, *due_ms, *seq), tenant: tenant.clone(), cost }
    }

    /// Returns the rules of the mesh-wide limits.
    pub fn limit_rules(&self) -> &Rules {
        &self.gates.rules
    }

    /// Claims the jobs that the limits admit.
    pub(crate) fn claim_gated(
        &mut self,
        now: StoreTime,
        request: &ClaimDue,
        handlers: &HandlerSet,
    ) -> (Claimed, ClaimReport) {
        self.gates.forget_full_buckets(now);
        let rules = self.gates.rules.clone();
        let mut claiming = TableClaim { table: self, now, request, handlers };
        let Ok((claimed, report)) = gates::claim(&mut claiming, &rules, request, now.monotonic_ms);
        let started = claimed.jobs.iter().filter(|job| job.started_in.is_some());
        self.debit(now, started.map(|job| job.spec.id), None);
        (claimed, report)
    }

    /// Takes a token from each rate limit of `jobs`, which have just started. A flow that resumes
    /// takes none.
    ///
    /// If `undone` is set, the tokens are refunded instead. `undone` holds how long the jobs had
    /// been due when they started.
    pub(crate) fn debit(
        &mut self,
        now: StoreTime,
        jobs: impl Iterator<Item = JobId>,
        undone: Option<Duration>,
    ) {
        if !self.gates.rules.has_rates() {
            return;
        }
        let (mut starts, mut due_ms) = (Starts::default(), now.monotonic_ms);
        let rows = jobs.filter_map(|job| self.rows.get(self.seqs.get(&job)?));
        for row in rows.filter(|row| !row.resumes()) {
            starts.add(&self.gates.rules, Names::of(&row.spec));
            due_ms = due_ms.min(row.due.ms);
        }
        let since_ms = undone.map(|due_for| due_ms + micros(due_for) / 1_000);
        let Ok(buckets) = starts.buckets(self, now.monotonic_ms, since_ms);
        for (gate, bucket) in buckets {
            if let ((LimitScope::Key, key), Some(_)) = (&gate, undone) {
                self.gates.wakes.move_all(key, now.monotonic_ms);
            }
            self.gates.set_bucket(gate, bucket);
        }
    }

    /// Returns the milliseconds until a limit may admit more jobs of these handlers.
    pub(crate) fn next_wake(&self, now: StoreTime, handlers: &HandlerSet) -> Option<u64> {
        let firsts = self.waking_lanes(handlers).filter_map(|(_, wakes)| wakes.first());
        let at_ms = firsts.map(|(at_ms, _)| *at_ms).min().filter(|at_ms| *at_ms < UNTIL_RESUMED)?;
        Some(at_ms.saturating_sub(now.monotonic_ms))
    }

    fn waking_lanes<'a>(
        &'a self,
        handlers: &'a HandlerSet,
    ) -> impl Iterator<Item = (&'a HandlerQueue, &'a BTreeSet<(u64, Arc<str>)>)> {
        let lanes = handlers.names().flat_map(|name| of_handler(&self.gates.wakes.by_lane, name));
        lanes.filter(|(lane, _)| self.may_claim(handlers, lane))
    }
}

impl GateRows for JobTable {
    type Error = !;

    fn held(&self, each: &mut dyn FnMut(Names<'_>, bool)) -> Result<(), !> {
        for row in self.held.values().flatten().filter_map(|seq| self.rows.get(seq)) {
            each(Names::of(&row.spec), row.state != JobState::Running && !row.resumes());
        }
        Ok(())
    }

    fn bucket(&self, gate: &Gate) -> Result<Option<Bucket>, !> {
        Ok(self.gates.buckets.get(gate).copied())
    }

    fn has_wakes(&self) -> Result<bool, !> {
        Ok(!self.gates.wakes.is_empty())
    }

    fn bucket_and_savings(&self, gate: &Gate) -> Result<(Option<Bucket>, Vec<Saving>), !> {
        let savings =
            if gate.0 == LimitScope::Key { self.gates.wakes.savings(&gate.1) } else { &[] };
        Ok((self.bucket(gate)?, savings.to_vec()))
    }
}

/// The table and the request of one claim that is subject to limits.
struct TableClaim<'a> {
    table: &'a mut JobTable,
    now: StoreTime,
    request: &'a ClaimDue,
    handlers: &'a HandlerSet,
}

impl GateRows for TableClaim<'_> {
    type Error = !;

    fn held(&self, each: &mut dyn FnMut(Names<'_>, bool)) -> Result<(), !> {
        self.table.held(each)
    }

    fn bucket(&self, gate: &Gate) -> Result<Option<Bucket>, !> {
        self.table.bucket(gate)
    }

    fn has_wakes(&self) -> Result<bool, !> {
        self.table.has_wakes()
    }

    fn bucket_and_savings(&self, gate: &Gate) -> Result<(Option<Bucket>, Vec<Saving>), !> {
        self.table.bucket_and_savings(gate)
    }
}

impl WaitingJobs for TableClaim<'_> {
    fn waiting_lanes(&self, key: Option<&str>) -> Result<Vec<(HandlerQueue, bool)>, !> {
        let lanes: Vec<&HandlerQueue> = match key {
            Some(key) => self.table.gates.wakes.lanes_of(key).collect(),
            None => self.table.due.keys().collect(),
        };
        let open = lanes.into_iter().filter(|lane| !self.table.is_paused(lane.queue.as_ref()));
        Ok(open.map(|lane| (lane.clone(), self.handlers.runs_in(lane))).collect())
    }

    fn parked(
        &self,
        lane: &HandlerQueue,
        key: &str,
        after: Option<(i16, &Tenant)>,
        max: usize,
        tokens: u64,
    ) -> Result<Vec<ParkedJob>, !> {
        let Some(parked) = self.table.gates.parked.get(&(lane.clone(), key.into())) else {
            return Ok(Vec::new());
        };
        let from = after.map(|(priority, of)| (Reverse(priority), of.clone(), u64::MAX, u64::MAX));
        let jobs = parked.range((from.map_or(Unbounded, Excluded), Unbounded)).take(max);
        let jobs = jobs.take_while(|job| after.is_none_or(|(priority, _)| job.0.0 == priority));
        Ok(jobs
            .map(|job| self.table.parked_job(key, job))
            .take_while(ParkedJob::within(tokens))
            .collect())
    }

    fn queued(
        &self,
        lane: &HandlerQueue,
        tenant: Option<&Tenant>,
        max: usize,
    ) -> Result<Vec<JobSortKey>, !> {
        let JobTable { due_of: own, due: any, keyed, .. } = &*self.table;
        let (node, except, skipped) =
            (&self.request.owner.node, &BlockedKinds::new(), &BTreeSet::new());
        let mut due = InMemory { own, any, keyed, node, except, skipped };
        first_queued(&mut due, lane, tenant, max)
    }
}

impl ResumingFlows for TableClaim<'_> {
    fn resuming_lanes(&self, below: i32) -> Result<Vec<(HandlerQueue, i16)>, !> {
        let highest =
            |due: &DueSet| i16::try_from(below).map_or_else(|_| due.highest(), |it| due.level(it));
        let lanes = self.table.gates.resuming.iter();
        let lanes = lanes.filter(|(lane, _)| self.table.may_claim(self.handlers, lane));
        Ok(lanes.filter_map(|(lane, due)| Some((lane.clone(), highest(due)?))).collect())
    }

    fn resuming(
        &self,
        lane: &HandlerQueue,
        priority: i16,
        after: Option<&Tenant>,
        max: usize,
    ) -> Result<Vec<ResumingFlow>, !> {
        let jobs = self.table.gates.resuming.get(lane).and_then(|due| {
            let tenant = due.heads(priority, after).next()?.tenant;
            Some(due.jobs(priority, &tenant, max, &BTreeSet::new()))
        });
        let flow = |job: DueJob| {
            let row = &self.table.rows[&job.seq];
            let (key, is_suspect) = (row.spec.terms.limit.clone(), row.is_suspect);
            let costs = row.spec.terms.limit_costs.clone();
            ResumingFlow { job, lane: lane.clone(), key, costs, is_suspect }
        };
        Ok(jobs.into_iter().flatten().map(flow).collect())
    }

    fn replace_resumed(&mut self, tenant: Option<Tenant>) -> Option<Tenant> {
        std::mem::replace(&mut self.table.planner.resumed, tenant)
    }
}

impl GatedJobs for TableClaim<'_> {
    fn wakes(&self, max: usize) -> Result<Vec<Wake>, !> {
        let (lanes, wakes) = (self.table.waking_lanes(self.handlers), &self.table.gates.wakes);
        Ok(lanes.flat_map(|(lane, _)| wakes.due(lane, self.now.monotonic_ms, max)).collect())
    }

    fn set_wake(&mut self, wake: &Wake) -> Result<(), !> {
        self.table.gates.wakes.set(wake);
        Ok(())
    }

    fn remove_wake(&mut self, wake: &Wake) -> Result<(), !> {
        self.table.gates.wakes.remove(wake);
        Ok(())
    }

    fn move_wakes(&mut self, key: &str, at_ms: u64) -> Result<bool, !> {
        Ok(self.table.gates.wakes.move_all(key, at_ms))
    }

    fn save(&mut self, key: &str, lane: &HandlerQueue, saving: Option<&Saving>) -> Result<(), !> {
        self.table.gates.wakes.save(key, lane, saving);
        Ok(())
    }

    fn waiting_at(&self, lane: &HandlerQueue, seq: u64) -> Result<Option<(Tenant, Arc<str>)>, !> {
        let row = self.table.rows.get(&seq).filter(|row| HandlerQueue::of(&row.spec) == *lane);
        let row = row.filter(|row| row.is_parked || row.state == JobState::Queued);
        Ok(row.and_then(|row| Some((row.spec.tenant.clone(), row.parked_at.clone()?))))
    }

    fn park(&mut self, seq: u64, key: &Arc<str>) -> Result<(), !> {
        self.table.change(seq, |row| {
            // A job with an error is parked as failed, because the `error` of a scheduled job would
            // be read as a snooze reason.
            row.state = if row.error.is_some() { JobState::Failed } else { JobState::Scheduled };
            row.is_parked = true;
            row.parked_at = row.spec.terms.limit_costs.is_some().then(|| key.clone());
        });
        Ok(())
    }

    fn unpark(&mut self, seq: u64) -> Result<(), !> {
        self.table.change(seq, |row| {
            row.state = JobState::Queued;
            row.affinity = self.request.owner.node.clone();
        });
        Ok(())
    }

    fn last_parked(&self, wake: &Wake, priority: i16) -> Result<Option<Tenant>, !> {
        let parked = self.table.gates.parked.get(&(wake.lane.clone(), wake.key.clone()));
        let last = parked.and_then(|jobs| jobs.iter().rfind(|job| job.0.0 == priority));
        Ok(last.map(|job| job.1.clone()))
    }

    fn parked_below(&self, wake: &Wake, below: i16) -> Result<Option<ParkedJob>, !> {
        let parked = self.table.gates.parked.get(&(wake.lane.clone(), wake.key.clone()));
        let job = parked.and_then(|jobs| {
            // Each step skips the jobs of one tenant and priority.
            let next = |(level, tenant, ..): &&ParkedEntry| {
                jobs.range((*level, tenant.clone(), u64::MAX, u64::MAX)..).next()
            };
            jobs.last().filter(|job| job.0.0 < below)?;
            std::iter::successors(jobs.first(), next).find(|job| job.0.0 < below)
        });
        Ok(job.map(|job| self.table.parked_job(&wake.key, job)))
    }

    fn replace_lower(&mut self, wake: &Wake, turns: Option<LowerTurns>) -> Option<LowerTurns> {
        self.table.planner.key_rounds.replace_lower(&wake.lane, &wake.key, turns)
    }

    fn replace_round(
        &mut self,
        wake: &Wake,
        priority: i16,
        round: Option<KeyRound>,
    ) -> Option<KeyRound> {
        self.table.planner.key_rounds.replace(&wake.lane, &wake.key, priority, round)
    }

    fn lanes(&self) -> Result<Vec<HandlerQueue>, !> {
        Ok(self.table.levels(self.handlers).into_iter().map(|(lane, _)| lane.clone()).collect())
    }

    fn select(
        &mut self,
        except: &ClaimFilter,
        closed: &BTreeSet<HandlerQueue>,
        max: usize,
    ) -> Result<Vec<u64>, !> {
        let request = ClaimDue { max, except: except.clone().into(), ..self.request.clone() };
        Ok(self.table.select(self.now, &request, self.handlers, closed))
    }

    fn read(&mut self, seq: u64) -> Result<Option<ClaimedJob>, !> {
        Ok(self.table.rows.get(&seq).map(|row| row.claimed(self.now)))
    }

    fn take(&mut self, seq: u64, job: &mut ClaimedJob) -> Result<(), !> {
        if let Some(claimed) = self.table.claim_rows(self.now, self.request, vec![seq], 0).pop() {
            *job = claimed;
        }
        Ok(())
    }

    fn start(&mut self, seq: u64) -> Result<(), !> {
        self.table.starts += 1;
        let (nth, now) = (self.table.starts, self.now);
        self.table.change(seq, |row| {
            (row.state, row.started_ms) = (JobState::Running, Some(now.unix_ms));
            row.attempts += 1;
            row.started = nth;
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::id::{Generation, Owner};
    use crate::store::Apply;
    use crate::store::limits::bounds::BUCKETS_FORGOTTEN_MAX;
    use crate::store::limits::gates::InsertAdmission;
    use crate::store::limits::rules::Limit;
    use crate::store::limits::rules::SetLimit;

    #[test]
    fn refilled_token_buckets_are_deleted_in_batches_of_bounded_size() {
        let mut table = JobTable::default();
        let limit = Some(Limit::new().rate(1, Duration::from_secs(1)));
        table
            .apply(StoreTime::at(0), &SetLimit { target: "*".into(), limit, is_default: false })
            .unwrap();
        for n in 0..=BUCKETS_FORGOTTEN_MAX as u64 {
            let mut job = crate::store::model::tests::job(n);
            Arc::make_mut(&mut job.spec).terms.limit = Some(n.to_string().into());
            let owner = Owner { node: job.affinity.clone(), generation: Generation(1) };
            table.insert_one(StoreTime::at(0), &owner, &job, InsertAdmission::ByClaim);
            table.debit(StoreTime::at(0), [job.spec.id].into_iter(), None);
        }
        let left = [999, 1_000, 1_000].map(|ms| {
            table.gates.forget_full_buckets(StoreTime::at(ms));
            table.gates.buckets.len()
        });
        assert_eq!(left, [BUCKETS_FORGOTTEN_MAX + 1, 1, 0]);
        assert!(table.gates.filling.is_empty() && table.gates.wakes.is_empty());
    }
}
