//! Adds signals to [mailboxes](meshwork_protocol::store::mailbox).

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::limits::UNREAD_SIGNALS_MAX;
use meshwork_protocol::store::mailbox::{PostSignal, Posted, Source};
use meshwork_protocol::store::rules::insert_units;
use rusqlite::OptionalExtension;

use super::columns::number;
use super::database::Tx;
use super::family::insert;
use super::mailbox::{arrived, find, remove_entry};
use super::operation::{Operation, Precedence, Reply};

/// The entry and receiver of a signal to a unique key, and whether it is undelivered.
pub(super) const SENT: &str = "
    SELECT m.seq, j.id, NOT m.is_read AND s.finished_ms IS NOT NULL
    FROM meshwork_mail m CROSS JOIN jobs j ON j.seq = m.job CROSS JOIN job_states s ON s.seq = m.job WHERE m.address = ?1";
pub(super) const IS_READ: &str = "
    SELECT is_read FROM meshwork_mail INDEXED BY meshwork_signal_ids
    WHERE job = ?1 AND id = ?3 AND +source = ?2 AND source GLOB 'signal *'";
pub(super) const COUNT_UNREAD: &str = "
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

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<Reply<Self>> {
        post_signal(tx, self, UNREAD_SIGNALS_MAX).map(Ok)
    }
}

/// Posts a signal, unless its receiver has `unread_max` unread ones.
pub(super) fn post_signal(
    tx: &Tx<'_>,
    signal: &PostSignal,
    unread_max: usize,
) -> rusqlite::Result<Posted> {
    let mut sent = tx.connection.prepare_cached(SENT)?;
    let undelivered = match sent.query_row([signal.address()], |row| row.try_into()).optional()? {
        Some((_, job, false)) => return Ok(Posted::Stored(JobId::from_bytes(job))),
        Some((entry, _, true)) => Some(entry),
        None => None,
    };
    if let Some(job) = &signal.start
        && find(tx, &signal.to)?.is_none()
    {
        insert(tx, vec![NewJob { claim: false, ..job.clone() }])?;
    }
    let posted = post(tx, signal, unread_max)?;
    if let (Posted::Stored(_), Some(entry)) = (posted, undelivered) {
        remove_entry(tx, entry)?;
    }
    Ok(posted)
}

pub(super) fn count_unread(tx: &Tx<'_>, job: i64) -> rusqlite::Result<usize> {
    let mut count = tx.connection.prepare_cached(COUNT_UNREAD)?;
    count.query_row([job], |row| row.get(0)).map(|unread: u32| unread as usize)
}

fn post(tx: &Tx<'_>, signal: &PostSignal, unread_max: usize) -> rusqlite::Result<Posted> {
    let Some((seq, job, has_finished)) = find(tx, &signal.to)? else {
        return Ok(signal.without_receiver());
    };
    let source = Source::signal(&signal.signal);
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
    let (at_ms, ready_ms) = (number(tx.now.unix_ms), number(tx.now.steady_ms));
    let entry = (seq, &source.0, &signal.id, at_ms, ready_ms, &signal.payload, signal.address());
    tx.connection.prepare_cached(POST)?.execute(entry)?;
    tx.connection.prepare_cached(MARK)?.execute([seq])?;
    arrived(tx, seq, &source)?;
    Ok(Posted::Stored(job))
}
