//! Reads the mailbox of a job.

use meshwork_protocol::store::flows::mailbox::{MailRecord, MailSource, ReadMailbox};
use tokio_postgres::Row;

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, unsigned, uuid};

const MAILBOX: &str = "
    SELECT m.source, m.id, m.at_ms, m.is_pending, m.is_pending AND {IS_SIGNAL(m.source)} AND EXISTS (
        SELECT FROM meshwork.job_states s WHERE s.id = $1 AND s.state + 0 IN ({FINISHED})
    ) FROM (
        SELECT DISTINCT ON (source, id) source, id, at_ms, seq, meshwork.is_pending(m) FROM meshwork.mail m
        WHERE job = $1 AND {NOT_ADOPTED(source)} ORDER BY source, id, is_read DESC, seq
    ) m ORDER BY m.is_pending DESC, m.seq LIMIT {LISTED_MAIL_MAX}";

impl Read for ReadMailbox {
    fn query(&self) -> Query<'_> {
        query!(MAILBOX, uuid(&self.job))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<MailRecord>, RowError> {
        let record = |row: &Row| {
            let (source, at_ms) = (MailSource(row.try_get(0)?), unsigned(row.try_get(2)?)?);
            let (pending, undelivered) = (row.try_get(3)?, row.try_get(4)?);
            Ok(MailRecord { source, id: row.try_get(1)?, at_ms, pending, undelivered })
        };
        rows.iter().map(record).collect()
    }
}
