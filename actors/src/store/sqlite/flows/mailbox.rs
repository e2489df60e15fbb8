//! Reads [mailboxes](meshwork_protocol::store::flows::mailbox), and wakes their jobs.

use std::sync::Arc;

use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::store::flows::mailbox::{
    Arrival, LISTED_MAIL_MAX, MailRecord, MailSource, ReadMailbox, answer_values, first_ready,
};
use meshwork_protocol::store::flows::signals::Receiver;
use meshwork_protocol::store::{Insert, NewJob};
use rusqlite::{OptionalExtension, Row};

use crate::request::json::{JobJson, write_spec};
use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::duplicates::{or_holder, stored_id};
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence, infallible};

const BY_ID: &str = "
    SELECT s.seq, j.id, s.finished_ms IS NOT NULL
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1";
const BY_KEY: &str = sql!("
    SELECT s.seq, j.id, 0 FROM job_states s INDEXED BY unique_keys CROSS JOIN jobs j ON j.seq = s.seq
    WHERE s.unique_of = (SELECT seq FROM handlers WHERE name = ?1 AND queue = 'default')
        AND s.tenant = ?2 AND s.unique_key = ?3 AND s.state IN " UNFINISHED);
/// Selects the earliest and latest ready times of a mailbox source's unread entries. The earliest
/// is null if a child is unfinished.
pub(crate) const READY: &str = "
    SELECT (SELECT ready_ms FROM meshwork_mail WHERE job = ?1 AND source = ?2 AND is_read = 0 ORDER BY ready_ms LIMIT 1),
        (SELECT max(ready_ms) FROM meshwork_mail WHERE job = ?1 AND source = ?2 AND is_read = 0)";
const UNREAD: &str = "
    SELECT seq FROM meshwork_mail INDEXED BY meshwork_mailboxes
    WHERE job = ?1 AND source = ?2 AND is_read = 0 ORDER BY seq LIMIT ?3 + 0";
const PAYLOAD: &str = "SELECT payload FROM meshwork_mail WHERE seq = ?1";
const REMOVE: &str = "DELETE FROM meshwork_mail WHERE seq = ?1";
const RUNNING: &str = sql!("SELECT j.id FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq WHERE s.seq = ?1 AND s.state = " RUNNING);
const MARK_READ: &str = "UPDATE meshwork_mail SET is_read = 1, payload = NULL WHERE seq = ?1";
pub(crate) const OPEN_WAITS: &str = sql!("
    SELECT w.awaits, w.wake_ms, s.priority
    FROM job_states s CROSS JOIN meshwork_steps w INDEXED BY meshwork_open_waits ON w.job = s.seq
    WHERE s.seq = ?1 AND s.due_ms > ?2 AND w.token = s.token AND w.awaits IS NOT NULL
        AND (s.state = " SCHEDULED " OR s.state = " FAILED " AND NOT " {IS_DISTANT("s.due_ms", "?2")} ")");
const ROUSE: &str = "
    UPDATE meshwork_steps INDEXED BY meshwork_quiet_waits SET is_quiet = NULL, token = (SELECT s.token FROM job_states s WHERE s.seq = ?1)
    WHERE job = ?1 AND is_quiet AND instr(char(10) || awaits || char(10), char(10) || ?2 || char(10))";
const WAKE: &str = "UPDATE job_states SET due_ms = ?2 WHERE seq = ?1";
const LIST: &str = sql!("
    SELECT m.source, m.id, m.at_ms, m.ready_ms IS NULL OR " {IS_SIGNAL("m.source")} " AND NOT m.is_read,
        " {IS_SIGNAL("m.source")} " AND NOT m.is_read AND s.finished_ms IS NOT NULL
    FROM job_states s CROSS JOIN meshwork_mail m ON m.job = s.seq
    WHERE s.seq = (SELECT seq FROM jobs WHERE id = ?1) AND " {NOT_ADOPTED("m.source")} " ORDER BY 4 DESC, m.seq LIMIT ?2");

/// Returns the mailbox source that answers a wait of `job`, if any of the wait's `sources` is
/// ready.
pub(crate) fn answer_to(
    tx: &Tx<'_>,
    job: i64,
    sources: &str,
    deadline_ms: Option<i64>,
) -> rusqlite::Result<Option<MailSource>> {
    let (mut read, mut ready) = (tx.connection.prepare_cached(READY)?, Vec::new());
    for source in sources.lines().map(|line| MailSource(line.into())) {
        let (first, last): (Option<i64>, Option<i64>) =
            read.query_row((job, &source.0), |row| row.try_into())?;
        let at_ms = if source.signal_name().is_some() { first } else { first.and(last) };
        ready.push((source, at_ms.map(i64::unsigned_abs)));
    }
    Ok(first_ready(ready, deadline_ms.map(i64::unsigned_abs)))
}

/// Builds the result of a wait from a ready mailbox source. Returns `None` if the source's values
/// exceed `room` bytes. If a signal is consumed, also returns the seq of the signal's entry.
pub(crate) fn take(
    tx: &Tx<'_>,
    job: i64,
    source: &MailSource,
    room: usize,
) -> rusqlite::Result<Option<(Arc<str>, Option<i64>)>> {
    let is_signal = source.signal_name().is_some();
    let mut unread = tx.connection.prepare_cached(UNREAD)?;
    let wanted = (job, &source.0, if is_signal { 1 } else { i64::MAX });
    let entries: Vec<i64> =
        unread.query_map(wanted, |row| row.get(0))?.collect::<Result<_, _>>()?;
    let mut read = tx.connection.prepare_cached(PAYLOAD)?;
    let payloads = entries.iter().map(|entry| read.query_row([entry], |row| row.get(0)));
    let Some(values) = answer_values(source, payloads, entries.len(), room)? else {
        return Ok(None);
    };
    let received = entries.first().copied().filter(|_| is_signal);
    if let Some(entry) = received {
        tx.connection.prepare_cached(MARK_READ)?.execute([entry])?;
    }
    Ok(Some((Arrival::json(source, &values), received)))
}

/// Wakes or notifies a job, if a signal or an outcome has made `source` ready.
pub(crate) fn arrived(tx: &Tx<'_>, job: i64, source: &MailSource) -> rusqlite::Result<()> {
    if source.is_adopted() || answer_to(tx, job, &source.0, None)?.is_none() {
        return Ok(());
    }
    tx.connection.prepare_cached(ROUSE)?.execute((job, &source.0))?;
    let running = tx.connection.prepare_cached(RUNNING)?.query_row([job], |row| row.get(0));
    let Some(id) = running.optional()? else { return wake(tx, job, Some(source)) };
    tx.mail_arrived(JobId::from_bytes(id), source.digest());
    Ok(())
}

/// Makes a suspended job due if one of its waits can be answered. If `only` is set, checks just the
/// waits that list that mailbox source.
pub(crate) fn wake(tx: &Tx<'_>, job: i64, only: Option<&MailSource>) -> rusqlite::Result<()> {
    let now = (job, number(tx.now.monotonic_ms));
    let mut read = tx.connection.prepare_cached(OPEN_WAITS)?;
    for wait in read.query_map(now, |row| <(String, Option<i64>, i16)>::try_from(row))? {
        let (sources, deadline_ms, priority) = wait?;
        let is_tested = only.is_none_or(|only| sources.lines().any(|it| it == only.0));
        if is_tested && answer_to(tx, job, &sources, deadline_ms)?.is_some() {
            tx.connection.prepare_cached(WAKE)?.execute(now)?;
            return tx.wake_nodes(priority);
        }
    }
    Ok(())
}

/// Returns the seq and id of a job, and whether it has finished.
pub(crate) fn find(tx: &Tx<'_>, job: &Receiver) -> rusqlite::Result<Option<(i64, JobId, bool)>> {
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

/// Inserts jobs on behalf of the store itself rather than a node, and notifies this node.
pub(crate) fn insert(tx: &Tx<'_>, jobs: Vec<NewJob>) -> rusqlite::Result<()> {
    let Some(priority) = jobs.iter().map(|job| job.spec.priority).max() else { return Ok(()) };
    tx.released(priority);
    infallible(Insert::by_store(jobs).execute(tx)?).map(drop)
}

/// Returns the form in which a mailbox keeps a job for later: a JSON array of the job's origin, its
/// affinity and the text of its JSON form.
pub(super) fn encode_job(NewJob { spec, affinity, .. }: &NewJob) -> rusqlite::Result<String> {
    let json = infallible(write_spec(spec))?;
    Ok(serde_json::json!([spec.origin, affinity, json]).to_string())
}

/// Reads the result of [`encode_job`] from column `at`.
pub(super) fn decode_job(row: &Row<'_>, at: usize) -> rusqlite::Result<NewJob> {
    let (origin, affinity, json): (NodeId, NodeId, String) = name(row, at, serde_json::from_str)?;
    let request =
        infallible(JobJson::parse(json.as_bytes()).and_then(JobJson::into_stored_request))?;
    let spec = request.into_detached_job(&origin, 0).into();
    Ok(NewJob { spec, affinity, claim: false, start: false })
}

pub(crate) fn remove_entry(tx: &Tx<'_>, entry: i64) -> rusqlite::Result<()> {
    tx.connection.prepare_cached(REMOVE)?.execute([entry]).map(drop)
}

impl Operation for ReadMailbox {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let id = stored_id(tx, &self.job)?;
        let mut read = tx.connection.prepare_cached(LIST)?;
        let records = read.query_map((id.as_bytes(), LISTED_MAIL_MAX as i64), |row| {
            let (source, at_ms) = (MailSource(row.get(0)?), unsigned(row, 2)?);
            let (pending, undelivered) = (row.get(3)?, row.get(4)?);
            Ok(MailRecord { source, id: row.get(1)?, at_ms, pending, undelivered })
        })?;
        records.collect::<rusqlite::Result<_>>().map(Ok)
    }
}
