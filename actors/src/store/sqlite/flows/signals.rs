//! Adds signals to [mailboxes](meshwork_protocol::store::flows::mailbox).

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::flows::signals::{
    CHECKED_SIGNALS_MAX, PeekSignals, PostSignal, Posted, Receiver, UNREAD_SIGNALS_MAX,
};
use meshwork_protocol::store::jobs::insert::insert_units;
use rusqlite::OptionalExtension;

use super::mailbox::{arrived, find, insert, remove_entry};
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// Finds an earlier copy of a signal that is addressed to a unique key. Selects its mailbox entry,
/// its receiving job, and whether it has been read.
pub(crate) const SENT: &str = "
    SELECT m.seq, j.id, m.is_read FROM meshwork_mail m CROSS JOIN jobs j ON j.seq = m.job WHERE m.address = ?1";
const IS_EXPIRED: &str = sql!("
    SELECT 1 FROM job_states
    WHERE seq = ?1 AND state IN (" SCHEDULED ", " QUEUED ", " CLAIMED ") AND expires_ms <= iif(expires_by = 0, ?2, ?3)");
pub(crate) const IS_READ: &str = "
    SELECT is_read FROM meshwork_mail INDEXED BY meshwork_signal_ids
    WHERE job = ?1 AND id = ?3 AND +source = ?2 AND source GLOB 'signal *'";
pub(crate) const COUNT_UNREAD: &str = "
    SELECT count(*) FROM meshwork_mail INDEXED BY meshwork_unread_signals
    WHERE job = ?1 AND source GLOB 'signal *' AND is_read = 0";
const POST: &str = "
    INSERT INTO meshwork_mail (job, source, id, at_ms, ready_ms, payload, address) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)";
const MARK: &str = "UPDATE job_states SET has_steps = 1 WHERE seq = ?1 AND NOT has_steps";

impl Operation for PostSignal {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        let start = self.start.as_ref().map_or(0, |job| insert_units(&job.spec));
        1 + self.payload.len() / 1_024 + start
    }

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        post_signal(tx, self, UNREAD_SIGNALS_MAX).map(Ok)
    }
}

/// Posts a signal, unless its receiver already has `unread_max` unread signals.
pub(crate) fn post_signal(
    tx: &Tx<'_>,
    signal: &PostSignal,
    unread_max: usize,
) -> rusqlite::Result<Posted> {
    let mut sent = tx.connection.prepare_cached(SENT)?;
    let earlier: Option<(i64, JobId, bool)> = sent
        .query_row([signal.address()], |row| {
            Ok((row.get(0)?, JobId::from_bytes(row.get(1)?), row.get(2)?))
        })
        .optional()?;
    let mut receiver = live_receiver(tx, &signal.to)?;
    if let Some((_, job, is_read)) = earlier
        && (is_read || receiver.is_some_and(|it| it.1 == job))
    {
        return Ok(Posted::Stored(job));
    }
    if let (Some(job), None) = (&signal.start, receiver) {
        insert(tx, vec![NewJob { claim: false, ..job.clone() }])?;
        receiver = live_receiver(tx, &signal.to)?;
    }
    let Some(receiver) = receiver else { return Ok(signal.without_receiver()) };
    let posted = post(tx, signal, receiver, unread_max)?;
    if let (Posted::Stored(_), Some((entry, ..))) = (posted, earlier) {
        remove_entry(tx, entry)?;
    }
    Ok(posted)
}

pub(crate) fn count_unread(tx: &Tx<'_>, job: i64) -> rusqlite::Result<usize> {
    let mut count = tx.connection.prepare_cached(COUNT_UNREAD)?;
    count.query_row([job], |row| row.get(0)).map(|unread: u32| unread as usize)
}

/// Like [`find`], but a lookup by unique key ignores a job that is past its expiry.
fn live_receiver(tx: &Tx<'_>, to: &Receiver) -> rusqlite::Result<Option<(i64, JobId, bool)>> {
    let found = find(tx, to)?;
    let (Some((seq, ..)), Receiver::Holder { .. }) = (found, to) else { return Ok(found) };
    let holder = (seq, number(tx.present.unix_ms), number(tx.present.monotonic_ms));
    let is_expired = tx.connection.prepare_cached(IS_EXPIRED)?.exists(holder)?;
    Ok(found.filter(|_| !is_expired))
}

fn post(
    tx: &Tx<'_>,
    signal: &PostSignal,
    (seq, job, has_finished): (i64, JobId, bool),
    unread_max: usize,
) -> rusqlite::Result<Posted> {
    let source = MailSource::signal(&signal.signal);
    let mut read = tx.connection.prepare_cached(IS_READ)?;
    let is_read = read.query_row((seq, &source.0, &signal.id), |row| row.get(0)).optional()?;
    if is_read.is_some_and(|is_read: bool| is_read || !has_finished) {
        return Ok(Posted::Stored(job));
    }
    if has_finished {
        return Ok(Posted::Finished(job));
    }
    if count_unread(tx, seq)? >= unread_max {
        return Ok(Posted::Full(job));
    }
    let (at_ms, ready_ms) = (number(tx.now.unix_ms), number(tx.now.monotonic_ms));
    let entry = (seq, &source.0, &signal.id, at_ms, ready_ms, &signal.payload, signal.address());
    tx.connection.prepare_cached(POST)?.execute(entry)?;
    tx.connection.prepare_cached(MARK)?.execute([seq])?;
    arrived(tx, seq, &source)?;
    Ok(Posted::Stored(job))
}

const NEWEST_UNREAD: &str = "
    SELECT payload FROM meshwork_mail WHERE seq IN (
        SELECT m.seq FROM jobs j CROSS JOIN meshwork_mail m ON m.job = j.seq
        WHERE j.id = ?1 AND m.source = ?2 AND m.is_read = 0 ORDER BY m.seq DESC LIMIT ?3
    ) AND payload IS NOT NULL ORDER BY seq DESC";

impl Operation for PeekSignals {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut read = tx.connection.prepare_cached(NEWEST_UNREAD)?;
        let params = (self.job.as_bytes(), self.source.0.as_str(), CHECKED_SIGNALS_MAX as i64);
        let payloads = read.query_map(params, |row| row.get::<_, String>(0))?;
        payloads.collect::<rusqlite::Result<_>>().map(Ok)
    }
}
