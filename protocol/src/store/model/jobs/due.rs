//! Queues the jobs that have become due.

use crate::job::JobState;
use crate::job::handlers::HandlerSet;
use crate::store::bounds::PROMOTE_MAX;
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::jobs::queues::of_handler;
use crate::store::model::JobTable;

impl JobTable {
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
