//! Executes the requests that move claims between nodes, or release them.

use crate::id::Owner;
use crate::job::{Claim, ClaimedJob};
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::transfer::{Readopt, Release, Retake, Transfer, Transferred};
use crate::store::model::tables::jobs::TableRow;
use crate::store::model::{Apply, JobTable};

impl Apply<Transfer> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Transfer) -> StoreResult<Vec<Transferred>> {
        self.check_live(&m.to)?;
        self.gates.rules.end_pauses(now.monotonic_ms);
        let (to, floor) = (Some(m.to.node.clone()), self.token_floor);
        let moved = m.claims.iter().filter_map(|claim| {
            let mut job = self.change_unstarted(&m.from, claim, |row| {
                row.owner.clone_from(&to);
                row.issue_token(floor);
                row.claimed(now)
            })?;
            job.permit = self.gates.rules.kept_permit(&job.spec);
            let claim = job.claim();
            Some(Transferred { claim, job: m.fetch.contains(&claim.job).then_some(job) })
        });
        Ok(moved.collect())
    }
}

impl Apply<Retake> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Retake) -> StoreResult<Vec<Claim>> {
        let retaken = self.renew_claims(now, &m.owner, &m.claims)?;
        Ok(retaken.iter().map(ClaimedJob::claim).collect())
    }
}

impl Apply<Readopt> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Readopt) -> StoreResult<Vec<ClaimedJob>> {
        self.renew_claims(now, &m.owner, &m.claims)
    }
}

impl Apply<Release> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &Release) -> StoreResult<usize> {
        Ok(m.claims
            .iter()
            .filter_map(|c| self.change_unstarted(&m.owner, c, TableRow::release))
            .count())
    }
}

impl JobTable {
    fn renew_claims(
        &mut self,
        now: StoreTime,
        owner: &Owner,
        claims: &[Claim],
    ) -> StoreResult<Vec<ClaimedJob>> {
        self.check_live(owner)?;
        self.gates.rules.end_pauses(now.monotonic_ms);
        let (floor, rules) = (self.token_floor, self.gates.rules.clone());
        let renew = |row: &mut TableRow| {
            row.issue_token(floor);
            ClaimedJob { permit: rules.kept_permit(&row.spec), ..row.claimed(now) }
        };
        Ok(claims.iter().filter_map(|c| self.change_unstarted(owner, c, renew)).collect())
    }
}
