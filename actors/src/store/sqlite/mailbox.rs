//! Adds signals to [mailboxes](meshwork_protocol::store::mailbox), reads them, and wakes their jobs.

use std::sync::Arc;

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::limits::{LISTED_MAIL_MAX, UNREAD_SIGNALS_MAX};
use meshwork_protocol::store::mailbox::{
    Arrival, MailRecord, PostSignal, Posted, ReadMailbox, Receiver, Source, first_ready,
};
use rusqlite::{OptionalExtension, Row};

use super::columns::{number, unsigned};
use super::database::Tx;
use super::duplicates::or_holder;
use super::operation::{Operation, Precedence, Reply};

const BY_ID: &str = "
    SELECT s.seq, j.id, s.finished_ms IS NOT NULL
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1";
const BY_KEY: &str = "
    SELECT s.seq, j.id, 0 FROM job_states s INDEXED BY unique_keys CROSS JOIN jobs j ON j.seq = s.seq
    WHERE s.unique_of = (SELECT seq FROM handlers WHERE name = ?1 AND queue = 'default')
        AND s.tenant = ?2 AND s.unique_key = ?3 AND s.state IN (0, 1, 2, 3, 5)";
const SIGNALS: &str = "
    SELECT count(*) FILTER (WHERE source = ?2 AND id = ?3) > 0, count(*) FILTER (WHERE NOT is_read)
    FROM meshwork_mail WHERE job = ?1 AND source GLOB 'signal *'";
const POST: &str = "
    INSERT INTO meshwork_mail (job, source, id, at_ms, ready_ms, payload, address) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)";
const SENT: &str =
    "SELECT j.id FROM meshwork_mail m CROSS JOIN jobs j ON j.seq = m.job WHERE m.address = ?1";
const MARK: &str = "UPDATE job_states SET has_steps = 1 WHERE seq = ?1 AND NOT has_steps";
/// The first and the last time. The null of an unfinished child comes first.
const READY: &str = "
    SELECT (SELECT ready_ms FROM meshwork_mail WHERE job = ?1 AND source = ?2 AND is_read = 0 ORDER BY ready_ms LIMIT 1),
        (SELECT max(ready_ms) FROM meshwork_mail WHERE job = ?1 AND source = ?2 AND is_read = 0)";
const UNREAD: &str = "
    SELECT seq, payload FROM meshwork_mail WHERE seq IN (
        SELECT seq FROM meshwork_mail WHERE job = ?1 AND source = ?2 AND is_read = 0
    ) ORDER BY seq";
const MARK_READ: &str = "UPDATE meshwork_mail SET is_read = 1, payload = NULL WHERE seq = ?1";
const OPEN_WAITS: &str = "
    SELECT w.awaits, w.wake_ms, s.priority FROM job_states s CROSS JOIN meshwork_steps w ON w.job = s.seq
    WHERE s.seq = ?1 AND s.state = 0 AND s.due_ms > ?2 AND w.token = s.token AND w.awaits IS NOT NULL";
const WAKE: &str = "UPDATE job_states SET due_ms = ?2 WHERE seq = ?1";
const LIST: &str = "
    SELECT source, id, at_ms, ready_ms IS NULL OR source GLOB 'signal *' AND NOT is_read FROM meshwork_mail
    WHERE job = (SELECT seq FROM jobs WHERE id = ?1) ORDER BY 4 DESC, seq LIMIT ?2";

/// Returns the source that answers a wait of the job `job`, if one is ready.
pub(super) fn answer_to(
    tx: &Tx<'_>,
    job: i64,
    sources: &str,
    deadline_ms: Option<i64>,
) -> rusqlite::Result<Option<Source>> {
    let (mut read, mut ready) = (tx.connection.prepare_cached(READY)?, Vec::new());
    for source in sources.lines().map(|line| Source(line.into())) {
        let (first, last): (Option<i64>, Option<i64>) =
            read.query_row((job, &source.0), |row| row.try_into())?;
        let at_ms = if source.signal_name().is_some() { first } else { first.and(last) };
        ready.push((source, at_ms.map(i64::unsigned_abs)));
    }
    Ok(first_ready(ready, deadline_ms.map(i64::unsigned_abs)))
}

/// Reads a ready source as the result of a wait, unless its values exceed `room`.
pub(super) fn take(
    tx: &Tx<'_>,
    job: i64,
    source: &Source,
    room: usize,
) -> rusqlite::Result<Option<Arc<str>>> {
    let (mut read, mut values, mut bytes) = (tx.connection.prepare_cached(UNREAD)?, Vec::new(), 0);
    for entry in read.query_map((job, &source.0), |row| <(i64, Arc<str>)>::try_from(row))? {
        let (seq, value) = entry?;
        bytes += value.len();
        if bytes > room {
            return Ok(None);
        }
        values.push(value);
        if source.signal_name().is_some() {
            tx.connection.prepare_cached(MARK_READ)?.execute([seq])?;
            break;
        }
    }
    Ok(Some(Arrival::json(source, &values)))
}

/// Makes a snoozed job due if one of its waits has a ready source.
pub(super) fn wake(tx: &Tx<'_>, job: i64) -> rusqlite::Result<()> {
    let now = (job, number(tx.now.steady_ms));
    let mut read = tx.connection.prepare_cached(OPEN_WAITS)?;
    for wait in read.query_map(now, |row| <(String, Option<i64>, i16)>::try_from(row))? {
        let (sources, deadline_ms, priority) = wait?;
        if answer_to(tx, job, &sources, deadline_ms)?.is_some() {
            tx.connection.prepare_cached(WAKE)?.execute(now)?;
            return tx.wake_nodes(priority);
        }
    }
    Ok(())
}

/// Returns the seq and id of a job, and whether it has finished.
pub(super) fn find(tx: &Tx<'_>, job: &Receiver) -> rusqlite::Result<Option<(i64, JobId, bool)>> {
    let columns = |row: &Row<'_>| Ok((row.get(0)?, JobId::from_bytes(row.get(1)?), row.get(2)?));
    match job {
        Receiver::Job { job } => or_holder(tx, job, |id| {
            tx.connection.prepare_cached(BY_ID)?.query_row([id.as_bytes()], columns).optional()
        }),
        Receiver::Holder { handler, tenant, unique } => {
            let key = (handler.as_str(), tenant.as_str(), unique);
            tx.connection.prepare_cached(BY_KEY)?.query_row(key, columns).optional()
        }
    }
}

impl Operation for PostSignal {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        1 + self.payload.len() / 1_024
    }

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<Reply<Self>> {
        let address = self.address();
        let sent = tx.connection.prepare_cached(SENT)?.query_row([&address], |row| row.get(0));
        if let Some(job) = sent.optional()? {
            return Ok(Ok(Posted::Stored(JobId::from_bytes(job))));
        }
        let Some((seq, job, has_finished)) = find(tx, &self.to)? else {
            return Ok(Ok(Posted::Unknown));
        };
        let Source(source) = Source::signal(&self.signal);
        let mut signals = tx.connection.prepare_cached(SIGNALS)?;
        let (is_known, unread): (bool, u32) =
            signals.query_row((seq, &source, &self.id), |row| row.try_into())?;
        Ok(Ok(if is_known {
            Posted::Stored(job)
        } else if has_finished {
            Posted::Finished(job)
        } else if unread as usize >= UNREAD_SIGNALS_MAX {
            Posted::Full(job)
        } else {
            let (at_ms, ready_ms) = (number(tx.now.unix_ms), number(tx.now.steady_ms));
            let entry = (seq, source, &self.id, at_ms, ready_ms, &self.payload, address);
            tx.connection.prepare_cached(POST)?.execute(entry)?;
            tx.connection.prepare_cached(MARK)?.execute([seq])?;
            wake(tx, seq)?;
            Posted::Stored(job)
        }))
    }
}

impl Operation for ReadMailbox {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<Reply<Self>> {
        let mut read = tx.connection.prepare_cached(LIST)?;
        let records = read.query_map((self.job.as_bytes(), LISTED_MAIL_MAX as i64), |row| {
            let (source, at_ms) = (Source(row.get(0)?), unsigned(row, 2)?);
            Ok(MailRecord { source, id: row.get(1)?, at_ms, pending: row.get(3)? })
        })?;
        records.collect::<rusqlite::Result<_>>().map(Ok)
    }
}
