//! Reads the steps and the mailbox of a job.

use meshwork_protocol::store::mailbox::{MailRecord, ReadMailbox, Source};
use meshwork_protocol::store::{ReadSteps, StepRecord};
use tokio_postgres::Row;

use super::reads::Read;
use super::rows::{RowError, unsigned, uuid};
use super::step::{Step, step};

const MAILBOX: &str = "
    SELECT m.source, m.id, m.at_ms, m.ready_ms IS NULL OR m.source LIKE 'signal %' AND NOT m.is_read FROM (
        SELECT DISTINCT ON (source, id) * FROM meshwork.mail WHERE job = $1 ORDER BY source, id, is_read DESC, seq
    ) m ORDER BY 4 DESC, m.seq LIMIT {LISTED_MAIL_MAX}";
const READ: &str = "
    SELECT s.name, s.attempt, s.at_ms, s.result, s.wake_ms - c.steady_ms, s.awaits
    FROM meshwork.steps s, meshwork.clock() c WHERE s.job = $1 AND (s.name = $2) IS NOT FALSE ORDER BY s.seq";

impl Read for ReadMailbox {
    fn query(&self) -> Step<'_> {
        step!(MAILBOX, uuid(&self.job))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<MailRecord>, RowError> {
        let record = |row: &Row| {
            let (source, at_ms) = (Source(row.try_get(0)?), unsigned(row.try_get(2)?)?);
            Ok(MailRecord { source, id: row.try_get(1)?, at_ms, pending: row.try_get(3)? })
        };
        rows.iter().map(record).collect()
    }
}

impl Read for ReadSteps {
    fn query(&self) -> Step<'_> {
        step!(READ, uuid(&self.job), self.only.as_deref())
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<StepRecord>, RowError> {
        let record = |row: &Row| {
            Ok(StepRecord::new(
                row.try_get::<_, &str>(0)?.into(),
                u32::try_from(row.try_get::<_, i32>(1)?)?,
                unsigned(row.try_get(2)?)?,
                row.try_get::<_, Option<&str>>(3)?.map(Into::into),
                row.try_get::<_, Option<i64>>(4)?.map(|ms| u64::try_from(ms).unwrap_or(0)),
            )
            .awaiting(row.try_get(5)?))
        };
        rows.iter().map(record).collect()
    }
}
