//! Reads and writes the SQLite rows that the
//! [turns of actors](meshwork_protocol::store::actors::turns) use.

use std::sync::Arc;

use meshwork_protocol::id::{FencingToken, JobId, Owner};
use meshwork_protocol::job::{ClaimedJob, FinalCause, JobSpec, JobState};
use meshwork_protocol::store::actors::state::{State, StateKey};
use meshwork_protocol::store::actors::turns::{
    ActorRows, ClaimHolder, CloseTurns, MessageOutcome, OpenTurns, StoredMessage, StoredTimer,
    close_turns, open_turns, timer_address,
};
use meshwork_protocol::store::clock::{DueTime, StoreTime};
use meshwork_protocol::store::flows::signals::{PostSignal, Posted, Receiver};
use meshwork_protocol::store::{AttemptDetails, Insert, NewJob};
use rusqlite::{OptionalExtension, Params, Row};

use super::{state, timers};
use crate::store::sqlite::columns::{due_time, number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::flows::{holds, mailbox, signals};
use crate::store::sqlite::jobs::claims::CLAIM_STARTED;
use crate::store::sqlite::jobs::due::is_invalid_row;
use crate::store::sqlite::jobs::insert::{INSERT_JOB, insert_spec};
use crate::store::sqlite::jobs::lookup;
use crate::store::sqlite::jobs::prerequisites::AFTER;
use crate::store::sqlite::jobs::retention::remove;
use crate::store::sqlite::jobs::rows::{BY_SEQ, claimed_job};
use crate::store::sqlite::jobs::serial_keys::BEHIND;
use crate::store::sqlite::jobs::settle::rows_may_have_ended;
use crate::store::sqlite::limits::gates::PARKED;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence, infallible, lost};

/// Selects the columns of a [`StoredMessage`] from the jobs of the tenant `?1` and the serial key `?2`.
macro_rules! stored {
    ($index:literal, $($where:tt)+) => {
        sql!("
            SELECT seq, state, token, owner, due_by, due_ms, expires_by, expires_ms, error IS NOT NULL, cause
            FROM job_states " $index " WHERE tenant = ?1 AND serial_key = ?2 AND " $($where)+)
    };
}

pub(crate) const LINE: &str =
    stored!("INDEXED BY serial_keys", "finished_ms IS NULL ORDER BY due_by & " BEHIND ", seq");
pub(crate) const FIND: &str = stored!("", "seq = (SELECT seq FROM jobs WHERE id = ?3)");
const EXISTS: &str = "SELECT 1 FROM jobs WHERE id = ?1";
const ANY_HOLD: &str = "SELECT 1 FROM meshwork_holds";
/// Claims job `?1` for node `?2`. Also starts the job, unless `?4` is null.
const CLAIM: &str = sql!("
    UPDATE job_states SET state = iif(?4 IS NULL, " CLAIMED ", " RUNNING "), owner = ?2, token = token + 1,
        due_by = " MONOTONIC ", due_ms = ?3, error = iif(state = " SCHEDULED ", NULL, error),
        attempts = attempts + (?4 IS NOT NULL), started = coalesce(?4, started),
        started_ms = iif(?4 IS NULL, started_ms, ?5)
    WHERE seq = ?1");
const SUCCEED: &str = sql!("
    UPDATE job_states SET state = " SUCCEEDED ", owner = ?2, result = ?3, error = NULL, finished_ms = ?4, ran_ms = ?5,
        attempts = attempts + (state <> " RUNNING "), started_ms = iif(state = " RUNNING ", started_ms, max(?4 - ?5, 0))
    WHERE seq = ?1");
const RECORD: &str = sql!("
    INSERT INTO job_states (
        seq, state, affinity, owner, token, attempts, result, finished_ms, ran_ms, started_ms,
        priority, due_ms, handler, tenant, serial_key, is_message
    ) VALUES (?1, " SUCCEEDED ", ?2, ?2, 1, 1, ?3, ?4, ?5, max(?4 - ?5, 0), ?6, ?7, ?8, ?9, ?10, ?11)");
const TO_FRONT: &str = sql!("
    UPDATE job_states SET state = " QUEUED ", due_by = " MONOTONIC ", due_ms = ?2
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)");
/// Moves a job from the front of its serial key back into the line. Of its `due_by` flags, only the
/// clock and the wait for prerequisites are kept, so the job is no longer parked.
const STEP_BACK: &str = sql!("
    UPDATE job_states SET state = iif(cancelled, " CANCELLED ", " SCHEDULED "), finished_ms = iif(cancelled, ?2, NULL),
        due_by = due_by & (" MONOTONIC " | " BLOCKED ") | " BEHIND ", owner = NULL, token = token + ?3,
        attempts = attempts - (state = " RUNNING "), started = iif(state = " RUNNING ", 0, started)
    WHERE seq = ?1");
const CANCEL_IF_AWAITED: &str = sql!("
    UPDATE job_states SET state = " CANCELLED ", owner = NULL, error = NULL, finished_ms = ?2 WHERE seq = ?1 AND EXISTS (
        SELECT 1 FROM prerequisites p CROSS JOIN job_states w ON w.seq = p.job
        WHERE p.awaited = ?1 AND w.finished_ms IS NULL
    )");

impl Operation for OpenTurns {
    // Running as a write is cheap even if nothing changes, because a transaction that changes no
    // page needs no fsync.
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.turns.len().max(1)
    }

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(mut rows) = TurnTx::new(tx, &self.owner)? else { return Ok(lost(&self.owner)) };
        open_turns(&mut rows, self).map(Ok)
    }
}

impl Operation for CloseTurns {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.turns.iter().map(|turn| turn.units()).sum::<usize>().max(1)
    }

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(mut rows) = TurnTx::new(tx, &self.owner)? else { return Ok(lost(&self.owner)) };
        close_turns(&mut rows, self).map(Ok)
    }
}

/// The transaction and cached facts with which one `OpenTurns` or `CloseTurns` request is executed.
struct TurnTx<'a> {
    tx: &'a Tx<'a>,
    owner: &'a Owner,
    /// The seq of the owner's row in `nodes`.
    node: i64,
    /// Whether any actor has a timer. If there are no timers, each turn skips a query.
    has_timers: bool,
    /// Whether a flow has a hold on any serial key.
    has_holds: bool,
    /// The jobs that may have finished.
    ended: Vec<i64>,
}

impl<'a> TurnTx<'a> {
    /// Returns `None` if the owner's lease is gone.
    fn new(tx: &'a Tx<'a>, owner: &'a Owner) -> rusqlite::Result<Option<Self>> {
        let Some(node) = tx.live(owner)? else { return Ok(None) };
        let has_timers = timers::is_in_use(tx)?;
        let has_holds = tx.connection.prepare_cached(ANY_HOLD)?.exists([])?;
        Ok(Some(Self { tx, owner, node, has_timers, has_holds, ended: Vec::new() }))
    }

    fn write(&self, sql: &str, of: impl Params) -> rusqlite::Result<()> {
        self.tx.connection.prepare_cached(sql)?.execute(of).map(drop)
    }

    fn unix_ms(&self) -> i64 {
        number(self.tx.now.unix_ms)
    }

    fn stored(&self, row: &Row<'_>) -> rusqlite::Result<StoredMessage> {
        let (state, due_by): (_, i8) = (lookup::state(row, 1)?, row.get(4)?);
        let may_expire = row.get::<_, Option<i64>>(7)?.is_some();
        Ok(StoredMessage {
            seq: unsigned(row, 0)?,
            state,
            token: FencingToken(unsigned(row, 2)?),
            holder: ClaimHolder::of(state, row.get::<_, Option<i64>>(3)? == Some(self.node)),
            due: due_time(row, 4)?,
            is_behind: due_by.cast_unsigned() & BEHIND != 0,
            is_blocked: due_by.cast_unsigned() & AFTER != 0 || due_by == PARKED,
            is_expired: may_expire && self.tx.now.until(due_time(row, 6)?) == 0,
            has_error: row.get(8)?,
            is_interrupted: row.get::<_, Option<i64>>(9)? == Some(FinalCause::Interrupted as i64),
        })
    }
}

impl ActorRows for TurnTx<'_> {
    type Error = rusqlite::Error;

    fn now(&self) -> StoreTime {
        self.tx.now
    }

    fn is_paused(&self, job: &JobSpec) -> bool {
        self.tx.is_paused(job.terms.queue.as_ref())
    }

    fn is_limited(&self, job: &JobSpec) -> bool {
        self.tx.limits().is_some_and(|rules| rules.restricts(job))
    }

    fn state(&self, key: &StateKey, known: i64) -> rusqlite::Result<State> {
        state::read(self.tx, key, known)
    }

    fn timers(&self, key: &StateKey) -> rusqlite::Result<Vec<StoredTimer>> {
        if self.has_timers { timers::timers_of(self.tx, key) } else { Ok(Vec::new()) }
    }

    fn line(&self, key: &StateKey, max: usize) -> rusqlite::Result<Vec<StoredMessage>> {
        let mut read = self.tx.connection.prepare_cached(LINE)?;
        read.query_map((key.tenant.as_str(), &key.key), |row| self.stored(row))?.take(max).collect()
    }

    fn find(&self, key: &StateKey, job: &JobId) -> rusqlite::Result<Option<StoredMessage>> {
        let of = (key.tenant.as_str(), &key.key, job.as_bytes());
        self.tx.connection.prepare_cached(FIND)?.query_row(of, |row| self.stored(row)).optional()
    }

    fn exists(&self, job: &JobId) -> rusqlite::Result<bool> {
        self.tx.connection.prepare_cached(EXISTS)?.exists([job.as_bytes()])
    }

    fn has_hold(&self, key: &StateKey) -> rusqlite::Result<bool> {
        Ok(self.has_holds && holds::is_held(self.tx, key.tenant.as_str(), &key.key)?)
    }

    fn job(&self, seq: u64) -> rusqlite::Result<Option<ClaimedJob>> {
        let mut read = self.tx.connection.prepare_cached(BY_SEQ)?;
        let job = match read.query_row([number(seq)], |row| claimed_job(self.tx, row)) {
            Err(e) if is_invalid_row(&e) => return Ok(None),
            job => job?,
        };
        let permit = self.tx.limits().map(|rules| rules.kept_permit(&job.spec));
        Ok(Some(ClaimedJob { permit: permit.unwrap_or_default(), ..job }))
    }

    fn unread_signals(&self, to: &Receiver) -> rusqlite::Result<Option<(JobId, usize)>> {
        let Some((seq, job, false)) = mailbox::find(self.tx, to)? else { return Ok(None) };
        Ok(Some((job, signals::count_unread(self.tx, seq)?)))
    }

    fn claim(
        &mut self,
        job: &StoredMessage,
        since: DueTime,
        starts: bool,
    ) -> rusqlite::Result<FencingToken> {
        let nth = starts.then(|| self.tx.next_start());
        let seq = number(job.seq);
        if starts && job.state == JobState::Queued {
            // This statement does not change `due_by`, which saves updating the index of serial
            // keys.
            self.write(CLAIM_STARTED, (seq, self.node, nth, self.unix_ms()))?;
        } else {
            self.write(CLAIM, (seq, self.node, number(since.ms), nth, self.unix_ms()))?;
        }
        Ok(job.token.next())
    }

    fn postpone(
        &mut self,
        key: &StateKey,
        timer: &StoredTimer,
        to: DueTime,
    ) -> rusqlite::Result<()> {
        timers::postpone(self.tx, self.node, key, timer, to)
    }

    fn write_state(&mut self, key: &StateKey, state: &State) -> rusqlite::Result<()> {
        state::write(self.tx, key, state)
    }

    fn succeed(
        &mut self,
        job: &StoredMessage,
        MessageOutcome { result, ran }: &MessageOutcome,
    ) -> rusqlite::Result<()> {
        self.ended.push(number(job.seq));
        self.write(
            SUCCEED,
            (number(job.seq), self.node, result, self.unix_ms(), AttemptDetails::millis(*ran)),
        )
    }

    fn record(&mut self, call: &Arc<JobSpec>, answer: &MessageOutcome) -> rusqlite::Result<()> {
        let lane = match &call.terms.queue {
            Some(queue) => self.tx.row_in(&call.handler, queue)?,
            None => self.tx.handler(&call.handler)?,
        };
        let mut insert_job = self.tx.connection.prepare_cached(INSERT_JOB)?;
        let seq = insert_spec(self.tx, &mut insert_job, call)?
            .ok_or(rusqlite::Error::StatementChangedRows(0))?;
        let row = (
            seq,
            self.node,
            &answer.result,
            self.unix_ms(),
            AttemptDetails::millis(answer.ran),
            call.priority,
            number(self.tx.now.monotonic_ms),
            lane,
            call.tenant.as_str(),
            &call.terms.serial,
            call.is_message(),
        );
        self.write(RECORD, row)
    }

    fn insert(&mut self, jobs: Vec<NewJob>) -> rusqlite::Result<()> {
        self.has_timers |= jobs.iter().any(|job| timer_address(&job.spec).is_some());
        infallible(Insert { owner: self.owner.clone(), jobs }.execute(self.tx)?).map(drop)
    }

    fn overtake(&mut self, job: &JobId, front: &StoredMessage) -> rusqlite::Result<()> {
        self.ended.extend((front.state == JobState::Running).then_some(number(front.seq)));
        self.write(TO_FRONT, (job.as_bytes(), number(self.tx.now.monotonic_ms)))?;
        self.write(
            STEP_BACK,
            (number(front.seq), self.unix_ms(), front.holder != ClaimHolder::Nobody),
        )
    }

    fn delete_timers(&mut self, timers: &[StoredTimer]) -> rusqlite::Result<()> {
        let mut cancel = self.tx.connection.prepare_cached(CANCEL_IF_AWAITED)?;
        let mut unneeded = Vec::new();
        for seq in timers.iter().map(|timer| number(timer.seq)) {
            match cancel.execute((seq, self.unix_ms()))? {
                0 => unneeded.push(seq),
                _ => self.ended.push(seq),
            }
        }
        remove(self.tx, &mut unneeded, JobState::Cancelled)
    }

    fn post(&mut self, signal: &PostSignal) -> rusqlite::Result<Posted> {
        signals::post_signal(self.tx, signal, usize::MAX)
    }

    fn settle(&mut self) -> rusqlite::Result<()> {
        if self.ended.is_empty() {
            return Ok(());
        }
        rows_may_have_ended(self.tx, self.ended.drain(..))
    }
}
