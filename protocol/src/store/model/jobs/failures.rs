//! Enqueues the jobs of [failure handlers](crate::store::jobs::failures) in the in-memory table.

use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::jobs::failures::Death;
use crate::store::jobs::insert::Insert;
use crate::store::model::JobTable;

impl JobTable {
    /// Reports the jobs `seqs`, which have just died or expired.
    pub(crate) fn report_deaths(&mut self, now: StoreTime, mut seqs: Vec<u64>) {
        seqs.sort_unstable();
        for seq in seqs {
            let row = &self.rows[&seq];
            if !self.has_failure_handler(&row.spec.handler) {
                continue;
            }
            let error = row.error.as_deref().filter(|_| row.state == JobState::Dead);
            let death = Death { job: &row.spec, token: row.token, error, affinity: &row.affinity };
            let report = death.report(now.unix_ms);
            self.insert_all(now, &Insert::by_store(report.into_iter().collect()));
            self.nudge_for(Some(seq));
        }
    }
}
