//! Executes the requests that look up the states and outcomes of jobs.

use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::lookup::{JobRow, Lookup};
use crate::store::model::{Apply, JobTable};

impl Apply<Lookup> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &Lookup) -> StoreResult<Vec<JobRow>> {
        let rows = m.jobs.iter().filter_map(|id| self.rows.get(self.seqs.get(id)?));
        Ok(rows.map(|row| row.report()).collect())
    }
}
