//! Executes the requests that cancel jobs.

use crate::id::{JobId, NodeId};
use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::cancel::{Cancel, Cancelled};
use crate::store::model::tables::jobs::TableRow;
use crate::store::model::{Apply, JobTable};

impl Apply<Cancel> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Cancel) -> StoreResult<Cancelled> {
        let mut cancelled = Cancelled::default();
        for id in &m.jobs {
            match self.cancel(now, id) {
                Some(Some(node)) => cancelled.running.push((*id, node)),
                Some(None) => cancelled.ended.push(*id),
                None => {}
            }
        }
        self.settle(now);
        Ok(cancelled)
    }
}

impl JobTable {
    /// Cancels an unfinished job, or returns `None` if there is no such job. A running job is only
    /// marked, and its node is returned.
    pub(crate) fn cancel(&mut self, now: StoreTime, id: &JobId) -> Option<Option<NodeId>> {
        let is_live = |row: &TableRow| !row.state.is_final();
        let cancel = |row: &mut TableRow| {
            row.is_cancelled = true;
            if row.state == JobState::Running {
                return row.owner.clone();
            }
            row.error = row.failure();
            row.wait(now, JobState::Cancelled);
            None
        };
        self.change_if(id, is_live, cancel)
    }
}
