//! Reads the mailbox of a job.

use meshwork_protocol::store::mailbox::{MailRecord, ReadMailbox, Source};
use tokio_postgres::Row;

use super::reads::Read;
use super::rows::{RowError, unsigned, uuid};
use super::step::{Step, step};

const MAILBOX: &str = "
    SELECT m.source, m.id, m.at_ms, m.ready_ms IS NULL OR m.source LIKE 'signal %' AND NOT m.is_read FROM (
        SELECT DISTINCT ON (source, id) * FROM meshwork.mail WHERE job = $1 ORDER BY source, id, is_read DESC, seq
    ) m ORDER BY 4 DESC, m.seq LIMIT {LISTED_MAIL_MAX}";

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
