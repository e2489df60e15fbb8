//! Queues the jobs that have become due, and cancels those that have expired, in the in-memory
//! table.

use crate::handlers::HandlerSet;
use crate::job::{FinalCause, JobSpec, JobState};
use crate::store::bounds::{EXPIRE_MAX, PROMOTE_MAX};
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::jobs::queues::of_handler;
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
        for seq in seqs {
            self.change(seq, |row| {
                row.wait(now, JobState::Cancelled);
                row.cause = Some(FinalCause::Expired);
            });
        }
        self.settle(now);
    }

    /// Queues these handlers' jobs that have become due, except in paused queues.
    pub(crate) fn promote(&mut self, now: StoreTime, handlers: &HandlerSet) {
        let later = handlers.names().flat_map(|name| of_handler(&self.later, name));
        let later = later.filter(|(of, _)| self.may_claim(handlers, of));
        let due = later.flat_map(|(_, later)| {
            ClockKind::ALL.into_iter().flat_map(|clock| {
                let at = |ms| DueTime { clock, ms };
                let due = (at(0), 0)..=(at(now.by(clock)), u64::MAX);
                later.range(due).take(PROMOTE_MAX)
            })
        });
        let seqs: Vec<u64> = due.map(|&(_, seq)| seq).collect();
        for seq in seqs {
            self.change(seq, |row| {
                row.error = row.failure();
                row.state = JobState::Queued;
                row.due = now.due_since(row.due);
            });
        }
    }
}
