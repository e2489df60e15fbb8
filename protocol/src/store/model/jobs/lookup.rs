//! Executes the requests that look up the states and outcomes of jobs.

use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::flows::compensation::IsKeyUnwinding;
use crate::store::jobs::identity::{JobIdentity, ReadIdentities};
use crate::store::jobs::lookup::{JobRow, Lookup};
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

impl Apply<IsKeyUnwinding> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &IsKeyUnwinding) -> StoreResult<bool> {
        let mut rows = self.unwindings.flows().filter_map(|id| self.rows.get(self.seqs.get(id)?));
        Ok(rows.any(|row| {
            let spec = &row.spec;
            matches!(row.state, JobState::Dead | JobState::Cancelled)
                && (&spec.handler, &spec.tenant) == (&m.handler, &m.tenant)
                && spec.terms.unique.as_ref() == Some(&m.key)
        }))
    }
}
