//! Executes the requests that look up the states and outcomes of jobs.

use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::identity::JobIdentity;
use crate::store::jobs::lookup::{JobRow, Lookup, ReadIdentities};
use crate::store::model::{Apply, JobTable};

impl Apply<Lookup> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &Lookup) -> StoreResult<Vec<JobRow>> {
        let rows = m.jobs.iter().filter_map(|id| self.rows.get(self.seqs.get(id)?));
        Ok(rows.map(|row| row.report()).collect())
    }
}

impl Apply<ReadIdentities> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ReadIdentities) -> StoreResult<Vec<JobIdentity>> {
        let rows = m.jobs.iter().filter_map(|id| self.rows.get(self.seqs.get(id)?));
        let identities = rows.map(|row| {
            let arguments = row.first_arguments.as_ref().unwrap_or(&row.spec.arguments);
            JobIdentity { arguments: Some(arguments.clone()), ..JobIdentity::of(&row.spec) }
        });
        Ok(identities.collect())
    }
}
