//! Reads the mailbox of a job.

use meshwork_protocol::store::mailbox::{MailRecord, MailSource, PeekSignals, ReadMailbox};
use meshwork_protocol::store::resume::{FlowEventTimes, ReadEvents};
use tokio_postgres::Row;

use super::reads::Read;
use super::rows::{RowError, unsigned, uuid};
use super::step::{Query, query};

const MAILBOX: &str = "
    SELECT m.source, m.id, m.at_ms, m.is_pending, m.is_pending AND m.source LIKE 'signal %' AND EXISTS (
        SELECT FROM meshwork.job_states s WHERE s.id = $1 AND s.state + 0 IN ({FINISHED})
    ) FROM (
        SELECT DISTINCT ON (source, id) source, id, at_ms, seq, meshwork.is_pending(m) FROM meshwork.mail m
        WHERE job = $1 AND source NOT LIKE '{ADOPTED}%' ORDER BY source, id, is_read DESC, seq
    ) m ORDER BY m.is_pending DESC, m.seq LIMIT {LISTED_MAIL_MAX}";

/// Selects unread signals. Omits duplicates of an already received signal, because they are never
/// delivered.
const UNREAD: &str = "
    SELECT m.payload FROM meshwork.mail m
    WHERE m.job = $1 AND m.source = $2 AND NOT m.is_read AND m.payload IS NOT NULL AND NOT EXISTS (
        SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, m.job, m.source, m.id) AND r.is_read OFFSET 0
    ) ORDER BY m.seq DESC LIMIT {CHECKED_SIGNALS_MAX}";

impl Read for PeekSignals {
    fn query(&self) -> Query<'_> {
        query!(UNREAD, uuid(&self.job), self.source.0.as_str())
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<String>, RowError> {
        rows.iter().map(|row| row.try_get::<_, String>(0).map_err(RowError::from)).collect()
    }
}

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

impl Read for ReadEvents {
    fn query(&self) -> Query<'_> {
        let sources: Vec<&str> = self.sources.iter().map(|it| it.0.as_str()).collect();
        let steps: Vec<&str> = self.steps.iter().map(|it| &**it).collect();
        query!("SELECT * FROM meshwork.read_events($1, $2, $3)", uuid(&self.job), sources, steps)
    }

    fn response(&self, rows: &[Row]) -> Result<FlowEventTimes, RowError> {
        let mut events = FlowEventTimes::default();
        for row in rows {
            let (is_deadline, name): (bool, &str) = (row.try_get(0)?, row.try_get(1)?);
            let at_ms = unsigned(row.try_get(2)?)?;
            if is_deadline {
                events.deadlines.push((name.into(), at_ms));
            } else {
                events.arrivals.push((MailSource(name.into()), at_ms));
            }
        }
        Ok(events)
    }
}
