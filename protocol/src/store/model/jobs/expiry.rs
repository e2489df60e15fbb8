//! Cancels the jobs that have not started before their expiry.

use crate::job::{FinalCause, JobSpec, JobState};
use crate::store::bounds::EXPIRE_MAX;
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::model::JobTable;

impl JobTable {
    /// Cancels the jobs that have expired.
    pub(crate) fn expire(&mut self, now: StoreTime) {
        let expired = ClockKind::ALL.into_iter().flat_map(|clock| {
            let at = |ms| DueTime { clock, ms };
            let expired = (at(0), 0)..=(at(now.by(clock)), u64::MAX);
            self.expiring.range(expired).take(EXPIRE_MAX)
        });
        let expired = expired.map(|(_, seq)| *seq).collect();
        self.cancel_expired(now, expired);
    }

    /// Frees the unique key of `spec` if the job that holds it is past its expiry.
    pub(crate) fn expire_holder(&mut self, now: StoreTime, spec: &JobSpec) {
        if let Some(holder) = self.holder(spec)
            && holder.expires().is_some_and(|expires| now.until(expires) == 0)
        {
            self.cancel_expired(now, vec![self.seqs[&holder.spec.id]]);
        }
    }

    fn cancel_expired(&mut self, now: StoreTime, seqs: Vec<u64>) {
        for &seq in &seqs {
            self.change(seq, |row| {
                row.wait(now, JobState::Cancelled);
                row.cause = Some(FinalCause::Expired);
            });
        }
        self.report_deaths(now, seqs);
        self.settle(now);
    }
}
