//! Executes the requests that read the prerequisites of jobs.

use meshwork_protocol::store::jobs::prerequisites::PREREQUISITES_PAGE_MAX;
use meshwork_protocol::store::{PrerequisitePage, ReadPrerequisites};
use tokio_postgres::Row;

use super::lookup::job;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, uuid};

const PREREQUISITES: &str = "
    SELECT s.id, s.state, s.started IS NOT NULL, s.attempts, s.error, s.result, s.cause, s.progress, p.nth
    FROM meshwork.prerequisites p CROSS JOIN meshwork.state_of(p.other) s
    WHERE p.job = $1 AND p.nth >= $2::bigint ORDER BY p.nth LIMIT $3";

impl Read for ReadPrerequisites {
    fn query(&self) -> Query<'_> {
        let max = self.max.clamp(1, PREREQUISITES_PAGE_MAX) as i64;
        query!(PREREQUISITES, uuid(&self.job), i64::from(self.from), max)
    }

    fn response(&self, rows: &[Row]) -> Result<PrerequisitePage, RowError> {
        let jobs = rows.iter().map(job).collect::<Result<_, _>>()?;
        let last = rows.last().filter(|_| rows.len() == self.max.clamp(1, PREREQUISITES_PAGE_MAX));
        let nth = |row: &Row| Ok::<_, RowError>(u32::try_from(row.try_get::<_, i32>(8)?)?);
        Ok(PrerequisitePage { jobs, next: last.map(nth).transpose()?.map(|nth| nth + 1) })
    }
}
