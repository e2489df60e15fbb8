//! Adds signals to [mailboxes](meshwork_protocol::store::flows::mailbox).

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::flows::signals::{
    CHECKED_SIGNALS_MAX, EarlierSignal, PeekSignals, PostSignal, Posted, Receiver, ReceiverRow,
    SignalRows, UNREAD_SIGNALS_MAX, post,
};
use meshwork_protocol::store::jobs::insert::insert_units;
use rusqlite::OptionalExtension;

use super::mailbox::{arrived, encode_job, find, insert, remove_entry};
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::duplicates::stored_id;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// Finds an earlier copy of a signal that is addressed to a unique key. Selects its mailbox entry,
/// its receiving job, and whether it has been read.
pub(crate) const SENT: &str = "
    SELECT m.seq, j.id, m.is_read FROM meshwork_mail m CROSS JOIN jobs j ON j.seq = m.job WHERE m.address = ?1";
const IS_EXPIRED: &str = sql!("
    SELECT 1 FROM job_states
    WHERE seq = ?1 AND state IN (" SCHEDULED ", " QUEUED ", " CLAIMED ") AND expires_ms <= iif(expires_by = 0, ?2, ?3)");
pub(crate) const IS_READ: &str = sql!("
    SELECT is_read FROM meshwork_mail INDEXED BY meshwork_signal_ids
    WHERE job = ?1 AND id = ?3 AND +source = ?2 AND " {IS_SIGNAL("source")});
pub(crate) const COUNT_UNREAD: &str = sql!("
    SELECT count(*) FROM meshwork_mail INDEXED BY meshwork_unread_signals
    WHERE job = ?1 AND " {IS_SIGNAL("source")} " AND is_read = 0");
const POST: &str = "
    INSERT INTO meshwork_mail (job, source, id, at_ms, ready_ms, payload, address) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)";
const SET_SUCCESSOR: &str = sql!("
    UPDATE meshwork_mail INDEXED BY meshwork_signal_ids SET successor = ?4
    WHERE job = ?1 AND id = ?3 AND +source = ?2 AND " {IS_SIGNAL("source")} " AND NOT is_read AND successor IS NULL");
const MARK: &str = "UPDATE job_states SET has_steps = 1 WHERE seq = ?1 AND NOT has_steps";

impl Operation for PostSignal {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        let jobs = self.start.iter().chain(&self.successor);
        1 + self.payload.len() / 1_024 + jobs.map(|job| insert_units(&job.spec)).sum::<usize>()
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
    post(&mut SignalTx(tx), signal, unread_max)
}

pub(crate) fn count_unread(tx: &Tx<'_>, job: i64) -> rusqlite::Result<usize> {
    let mut count = tx.connection.prepare_cached(COUNT_UNREAD)?;
    count.query_row([job], |row| row.get(0)).map(|unread: u32| unread as usize)
}

/// A transaction that posts a signal.
struct SignalTx<'a>(&'a Tx<'a>);

impl SignalRows for SignalTx<'_> {
    type Seq = i64;
    type Entry = i64;
    type Error = rusqlite::Error;

    fn receiver(&self, to: &Receiver) -> rusqlite::Result<Option<ReceiverRow<i64>>> {
        let Some((seq, job, has_finished)) = find(self.0, to)? else { return Ok(None) };
        let holder = (seq, number(self.0.present.unix_ms), number(self.0.present.monotonic_ms));
        let has_lost_key = matches!(to, Receiver::Holder { .. })
            && self.0.connection.prepare_cached(IS_EXPIRED)?.exists(holder)?;
        Ok((!has_lost_key).then_some(ReceiverRow { seq, job, has_finished }))
    }

    fn earlier(&self, address: &str) -> rusqlite::Result<Option<EarlierSignal<i64>>> {
        let found = self.0.connection.prepare_cached(SENT)?.query_row([address], |row| {
            let job = JobId::from_bytes(row.get(1)?);
            Ok(EarlierSignal { entry: row.get(0)?, job, is_read: row.get(2)? })
        });
        found.optional()
    }

    fn is_read(&self, seq: i64, signal: &PostSignal) -> rusqlite::Result<Option<bool>> {
        let source = MailSource::signal(&signal.signal);
        let mut read = self.0.connection.prepare_cached(IS_READ)?;
        read.query_row((seq, &source.0, &signal.id), |row| row.get(0)).optional()
    }

    fn count_unread(&self, seq: i64) -> rusqlite::Result<usize> {
        count_unread(self.0, seq)
    }

    fn insert_receiver(&mut self, _: &Receiver, job: NewJob) -> rusqlite::Result<()> {
        insert(self.0, vec![job])
    }

    fn add(&mut self, seq: i64, signal: &PostSignal) -> rusqlite::Result<()> {
        let (tx, source) = (self.0, MailSource::signal(&signal.signal));
        let (at_ms, ready_ms) = (number(tx.now.unix_ms), number(tx.now.monotonic_ms));
        let entry =
            (seq, &source.0, &signal.id, at_ms, ready_ms, &signal.payload, signal.address());
        tx.connection.prepare_cached(POST)?.execute(entry)?;
        tx.connection.prepare_cached(MARK)?.execute([seq])?;
        arrived(tx, seq, &source)
    }

    fn set_successor(
        &mut self,
        seq: i64,
        signal: &PostSignal,
        job: &NewJob,
    ) -> rusqlite::Result<()> {
        let entry = (seq, MailSource::signal(&signal.signal).0, &signal.id, encode_job(job)?);
        self.0.connection.prepare_cached(SET_SUCCESSOR)?.execute(entry).map(drop)
    }

    fn remove(&mut self, entry: i64) -> rusqlite::Result<()> {
        remove_entry(self.0, entry)
    }
}

const NEWEST_UNREAD: &str = "
    SELECT payload FROM meshwork_mail WHERE seq IN (
        SELECT m.seq FROM jobs j CROSS JOIN meshwork_mail m ON m.job = j.seq
        WHERE j.id = ?1 AND m.source = ?2 AND m.is_read = 0 ORDER BY m.seq DESC LIMIT ?3
    ) AND payload IS NOT NULL ORDER BY seq DESC";

impl Operation for PeekSignals {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let id = stored_id(tx, &self.job)?;
        let mut read = tx.connection.prepare_cached(NEWEST_UNREAD)?;
        let params = (id.as_bytes(), self.source.0.as_str(), CHECKED_SIGNALS_MAX as i64);
        let payloads = read.query_map(params, |row| row.get::<_, String>(0))?;
        payloads.collect::<rusqlite::Result<_>>().map(Ok)
    }
}
