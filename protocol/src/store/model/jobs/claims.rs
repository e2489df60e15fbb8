//! Implements claims of due jobs for the in-memory table.

use std::collections::BTreeSet;

use crate::job::handlers::HandlerSet;
use crate::job::{ClaimedJob, JobState};
use crate::store::bounds::{CLAIM_BYTES_MAX, CLAIM_MAX};
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::affinity::Claimed;
use crate::store::jobs::claims::{ClaimAndReport, ClaimDue, ClaimReport, FinishAndClaim, InMemory};
use crate::store::jobs::queues::HandlerQueue;
use crate::store::model::{Apply, JobTable};
use crate::store::request::Request;

impl Apply<ClaimDue> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ClaimDue) -> StoreResult<Vec<ClaimedJob>> {
        Ok(self.claim(now, m)?.jobs)
    }
}

impl Apply<ClaimAndReport> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ClaimAndReport) -> StoreResult<Claimed> {
        self.claim(now, &m.0)
    }
}

impl Apply<FinishAndClaim> for JobTable {
    fn apply(
        &mut self,
        now: StoreTime,
        FinishAndClaim(finish, claim): &FinishAndClaim,
    ) -> StoreResult<<FinishAndClaim as Request>::Response> {
        Ok((self.apply(now, finish), self.apply(now, claim)))
    }
}

impl JobTable {
    fn claim(&mut self, now: StoreTime, m: &ClaimDue) -> StoreResult<Claimed> {
        self.check_live(&m.owner)?;
        self.expire(now);
        self.gates.rules.end_pauses(now.monotonic_ms);
        let handlers = self.handlers.get(&m.owner.node).cloned().unwrap_or_default();
        self.promote(now, &handlers);
        let (claimed, report) = if self.gates.are_in_use() {
            self.claim_gated(now, m, &handlers)
        } else {
            let (mut seqs, mut bytes) = (self.select(now, m, &handlers, &BTreeSet::new()), 0);
            let is_last = |seq: &u64| {
                bytes += self.rows[seq].spec.arguments.len();
                bytes >= CLAIM_BYTES_MAX
            };
            if let Some(last) = seqs.iter().position(is_last) {
                seqs.truncate(last + 1);
            }
            let jobs = self.claim_rows(now, m, seqs, m.start);
            (Claimed { jobs, ..Claimed::default() }, ClaimReport::default())
        };
        let left = self.planner.end_claim(m, &claimed.jobs, &report, now.monotonic_ms);
        Ok(Claimed { left, ..claimed })
    }

    /// Selects the jobs that a claim takes, skipping the `closed` lanes.
    pub(crate) fn select(
        &mut self,
        now: StoreTime,
        m: &ClaimDue,
        handlers: &HandlerSet,
        closed: &BTreeSet<HandlerQueue>,
    ) -> Vec<u64> {
        let node = &m.owner.node;
        let max = m.max.min(CLAIM_MAX);
        let except = &m.except.kinds;
        let mut planner = std::mem::take(&mut self.planner);
        let none = BTreeSet::new();
        let skipped = if m.except.suspects { &self.suspects } else { &none };
        let mut due = InMemory {
            own: &self.due_of,
            any: &self.due,
            keyed: &self.keyed,
            node,
            except,
            skipped,
        };
        let mut levels = self.levels(handlers);
        levels.retain(|(of, _)| !m.except.skips_lane(of) && !closed.contains(of));
        let Ok(seqs) = planner.select(&mut due, levels, &m.except, max, now.monotonic_ms);
        self.planner = planner;
        seqs
    }

    /// Claims the jobs `seqs`, and also starts the first `start` of them if they may start.
    pub(crate) fn claim_rows(
        &mut self,
        now: StoreTime,
        ClaimDue { owner, except, .. }: &ClaimDue,
        seqs: Vec<u64>,
        start: usize,
    ) -> Vec<ClaimedJob> {
        let claim = |(at, seq)| {
            self.starts += u64::from(at < start);
            let (nth, floor) = (self.starts, self.token_floor);
            self.change(seq, |row| {
                row.state = JobState::Claimed;
                row.owner = Some(owner.node.clone());
                row.issue_token(floor);
                let mut job = row.claimed(now);
                if at < start && except.may_start(&job) {
                    (row.state, row.started_ms) = (JobState::Running, Some(now.unix_ms));
                    row.attempts += 1;
                    row.started = nth;
                    job.started_in = Some(owner.generation);
                }
                job
            })
        };
        seqs.into_iter().enumerate().filter_map(claim).collect()
    }
}
