//! Records the progress reports of handlers in the in-memory table.

use super::{Apply, JobTable, TableRow};
use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::requests::NoteProgress;

impl Apply<NoteProgress> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &NoteProgress) -> StoreResult<usize> {
        let noted = m.progress.iter().filter(|(claim, progress)| {
            let runs = |row: &TableRow| row.state == JobState::Running && row.token == claim.token;
            let note = |row: &mut TableRow| row.progress = Some(progress.clone());
            self.change_if(&claim.job, runs, note).is_some()
        });
        Ok(noted.count())
    }
}
