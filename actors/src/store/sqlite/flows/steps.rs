//! Stores and reads the steps of jobs, and answers their waits.

use std::sync::Arc;

use meshwork_protocol::store::flows::mailbox::{Arrival, MailSource, TIMED_OUT};
use meshwork_protocol::store::{ReadSteps, SaveStep, Saved, StepRecord, StepValue};
use rusqlite::{OptionalExtension, Row};

use super::family::add_child_entries;
use super::holds;
use super::mailbox::{answer_to, take};
use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::duplicates::stored_id;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const RUNNING: &str = sql!("
    SELECT s.seq, s.attempts, s.cancelled, s.has_steps, s.serial_key IS NOT NULL,
        NOT EXISTS (SELECT 1 FROM meshwork_steps WHERE job = s.seq AND name = ?3)
    FROM job_states s WHERE s.seq = (SELECT seq FROM jobs WHERE id = ?1) AND s.state = " RUNNING " AND s.token = ?2");
const MARK: &str = "
    UPDATE job_states SET has_steps = 1, attempts = iif(?2, 1, attempts), version = coalesce(?3, version),
        crashes = iif(?2, 0, crashes), lapses = iif(?2, 0, lapses), strikes = iif(?2, 0, strikes)
    WHERE seq = ?1";
const FORGET: &str = "DELETE FROM meshwork_steps WHERE job = ?1 AND name = ?2 RETURNING received, iif(received, result, NULL)";
const KEEP_SIGNALS: &str = sql!("
    UPDATE meshwork_mail INDEXED BY meshwork_mailboxes SET kept_by = ?3, payload = coalesce(payload, ?5)
    WHERE job = ?1 AND " {IS_SIGNAL("source")} " AND (kept_by = ?2 OR seq = ?4)");
const RETURN_SIGNALS: &str = sql!("
    UPDATE meshwork_mail INDEXED BY meshwork_mailboxes SET is_read = 0, kept_by = NULL, payload = coalesce(payload, ?4)
    WHERE job = ?1 AND " {IS_SIGNAL("source")} " AND (kept_by = ?2 OR seq = ?3)");
const ROUSE_ALL: &str =
    "UPDATE meshwork_steps SET is_quiet = NULL, token = ?2 WHERE job = ?1 AND is_quiet";
const SAVE: &str = "
    INSERT INTO meshwork_steps (job, name, attempt, at_ms, wake_ms, result, token, ran_ms, has_undo)
    VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)";
const POLL: &str = "
    UPDATE meshwork_steps SET awaits = iif(result IS NULL, ?3, NULL), token = iif(result IS NULL, ?4, token),
        is_quiet = result IS NULL AND (is_quiet OR token <> ?4)
    WHERE job = ?1 AND name = ?2 RETURNING seq, result, wake_ms";
const ANSWER: &str = "UPDATE meshwork_steps SET result = ?2, received = ?3, answered_ms = ?4, awaits = NULL, wake_ms = NULL, is_quiet = NULL WHERE seq = ?1";
const END_QUIET: &str = "UPDATE meshwork_steps SET is_quiet = NULL WHERE seq = ?1";
const READ: &str = "
    SELECT name, attempt, at_ms, result, max(wake_ms - ?2, 0), awaits FROM meshwork_steps
    WHERE job = (SELECT seq FROM jobs WHERE id = ?1) AND (?3 IS NULL OR name = ?3) ORDER BY seq";

impl Operation for SaveStep {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.size()
    }

    /// A wait must not time out while its signal is still in the inbox table, waiting to be
    /// imported.
    fn follows_inbox(&self) -> bool {
        matches!(self.value, StepValue::Wait { .. })
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let claim = (self.claim.job.as_bytes(), number(self.claim.token.0), &self.name);
        let columns = |row: &Row<'_>| <(i64, i64, bool, bool, bool, bool)>::try_from(row);
        let running =
            tx.connection.prepare_cached(RUNNING)?.query_row(claim, columns).optional()?;
        let Some((job, attempt, is_cancelled, is_marked, is_serial, is_new)) = running else {
            return Ok(Ok(Saved::NotOwner));
        };
        if is_cancelled && self.is_refused_if_cancelled(is_new) {
            return Ok(Ok(Saved::Cancelled));
        }
        if is_serial && self.takes_hold() {
            holds::take(tx, job, self.claim.job)?;
        }
        let has_new_jobs = is_new && !self.jobs.is_empty();
        let children = if has_new_jobs { add_child_entries(tx, job, self)? } else { Vec::new() };
        if is_new {
            for name in &self.withdraws {
                withdraw(tx, job, name, number(self.claim.token.0))?;
            }
            for name in &self.forgets {
                forget(tx, job, name, &self.name)?;
            }
            let wake_ms = self.value.sleep_ms().map(|ms| number(tx.now.after(ms).ms));
            let (at_ms, result) = (number(tx.now.unix_ms), self.value.result());
            let step = (
                job,
                &self.name,
                attempt,
                at_ms,
                wake_ms,
                result,
                number(self.claim.token.0),
                self.ran_ms.map(number),
                self.has_undo(),
            );
            tx.connection.prepare_cached(SAVE)?.execute(step)?;
        }
        let version = self.version.filter(|_| is_new);
        if !is_marked || self.renews_attempts || version.is_some() {
            tx.connection.prepare_cached(MARK)?.execute((job, self.renews_attempts, version))?;
        }
        Ok(Ok(match &self.value {
            StepValue::Wait { sources, room, .. } => poll(tx, job, self, sources, *room)?,
            _ if is_cancelled => Saved::Last,
            _ => Saved::of_children(children),
        }))
    }
}

/// Deletes the step `name`, whose signals then count as received by the step `heir`.
fn forget(tx: &Tx<'_>, job: i64, name: &str, heir: &str) -> rusqlite::Result<()> {
    let mut delete = tx.connection.prepare_cached(FORGET)?;
    let step: Option<(Option<i64>, Option<String>)> =
        delete.query_row((job, name), |row| row.try_into()).optional()?;
    let Some((received, result)) = step else { return Ok(()) };
    let kept = (job, name, heir, received, result.as_deref().and_then(Arrival::payload));
    tx.connection.prepare_cached(KEEP_SIGNALS)?.execute(kept).map(drop)
}

/// Deletes the step `name`, whose signals become unread again.
pub(super) fn withdraw(tx: &Tx<'_>, job: i64, name: &str, token: i64) -> rusqlite::Result<()> {
    let mut delete = tx.connection.prepare_cached(FORGET)?;
    let step: Option<(Option<i64>, Option<String>)> =
        delete.query_row((job, name), |row| row.try_into()).optional()?;
    let Some((received, result)) = step else { return Ok(()) };
    let returned = (job, name, received, result.as_deref().and_then(Arrival::payload));
    if tx.connection.prepare_cached(RETURN_SIGNALS)?.execute(returned)? > 0 {
        tx.connection.prepare_cached(ROUSE_ALL)?.execute((job, token))?;
    }
    Ok(())
}

fn poll(
    tx: &Tx<'_>,
    job: i64,
    step: &SaveStep,
    sources: &[MailSource],
    room: Option<usize>,
) -> rusqlite::Result<Saved> {
    let sources = MailSource::join(sources);
    let wait = (job, &step.name, &sources, number(step.claim.token.0));
    let (seq, result, deadline_ms): (i64, Option<Arc<str>>, Option<i64>) =
        tx.connection.prepare_cached(POLL)?.query_row(wait, |row| row.try_into())?;
    if let Some(result) = result {
        return Ok(Saved::Answered(result));
    }
    let left_ms = deadline_ms.map(|ms| ms.unsigned_abs().saturating_sub(tx.now.monotonic_ms));
    let result = match (answer_to(tx, job, &sources, deadline_ms)?, room) {
        (None, _) if left_ms != Some(0) => return Ok(Saved::Waiting(left_ms)),
        (_, None) => None,
        (Some(source), Some(room)) => take(tx, job, &source, room)?,
        (None, _) => Some((TIMED_OUT.into(), None)),
    };
    let Some((result, received)) = result else {
        tx.connection.prepare_cached(END_QUIET)?.execute([seq])?;
        return Ok(if room.is_some() { Saved::TooLarge } else { Saved::Ready });
    };
    tx.connection.prepare_cached(ANSWER)?.execute((
        seq,
        &result,
        received,
        number(tx.now.unix_ms),
    ))?;
    Ok(Saved::Answered(result))
}

impl Operation for ReadSteps {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let id = stored_id(tx, &self.job)?;
        let mut read = tx.connection.prepare_cached(READ)?;
        let wanted = (id.as_bytes(), number(tx.now.monotonic_ms), self.only.as_deref());
        let steps = read.query_map(wanted, record)?;
        steps.collect::<rusqlite::Result<_>>().map(Ok)
    }
}

pub(crate) fn record(row: &Row<'_>) -> rusqlite::Result<StepRecord> {
    let wakes_in_ms = row.get::<_, Option<i64>>(4)?.map(i64::unsigned_abs);
    let step =
        StepRecord::new(row.get(0)?, row.get(1)?, unsigned(row, 2)?, row.get(3)?, wakes_in_ms);
    Ok(step.awaiting(row.get_ref(5)?.as_str_or_null()?))
}
