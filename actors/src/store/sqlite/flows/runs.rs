//! Reads, continues and rewinds [flows](meshwork_protocol::store::flows::runs).

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::flows::compensation::{cancel_family, first_busy};
use meshwork_protocol::store::flows::mailbox::{Arrival, ChildKind, MailSource};
use meshwork_protocol::store::flows::resume::ResumeFlow;
use meshwork_protocol::store::flows::runs::{
    AddNotes, Continue, Continued, ReadFlow, Rewind, Rewound, StoredFlow,
};
use meshwork_protocol::store::flows::signals::UNREAD_SIGNALS_MAX;
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::{CheckRetry, RetryJobs};
use rusqlite::OptionalExtension;

use super::compensation::{CompensationTx, member};
use super::steps::withdraw;
use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::duplicates::stored_id;
use crate::store::sqlite::jobs::expiry::expire;
use crate::store::sqlite::jobs::lookup::state;
use crate::store::sqlite::jobs::settle::rows_may_have_ended;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence, infallible};

const FLOW: &str = sql!("
    SELECT seq, state, token, priority, replaced_by, coalesce(run, 1), coalesce(fresh_run, 1), coalesce(version, 0),
        cancelled AND state = " RUNNING ", EXISTS (
            SELECT 1 FROM meshwork_mail INDEXED BY meshwork_mailboxes
            WHERE job = s.seq AND " {IS_COMPENSATION("source")} " AND ready_ms IS NULL
        ), has_output IS NOT NULL
    FROM job_states s WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)");
/// Makes an unfinished job due, and resets its attempts. A parked job has a negative `due_by`.
const RESTART: &str = sql!("
    UPDATE job_states SET state = " SCHEDULED ", due_ms = ?2, due_by = max(due_by, 0) | " MONOTONIC ", owner = NULL,
        token = token + ?3, attempts = 0, failing_ms = NULL, postponement = NULL, crashes = 0, lapses = 0, suspect = 0, error = NULL, progress = NULL,
        expires_ms = NULL
    WHERE seq = ?1");
const END_QUIET: &str = "UPDATE meshwork_steps SET is_quiet = NULL WHERE job = ?1 AND is_quiet";
const SET_ARGUMENTS: &str = "UPDATE jobs SET arguments = ?2, first_arguments = iif(?3, arguments, first_arguments) WHERE seq = ?1";
const NEXT_RUN: &str = "UPDATE job_states SET run = coalesce(run, 1) + 1 WHERE seq = ?1";
const START_AFRESH: [&str; 5] = [
    NEXT_RUN,
    "UPDATE job_states SET fresh_run = run, has_steps = 1 WHERE seq = ?1",
    "DELETE FROM meshwork_steps WHERE job = ?1",
    sql!("DELETE FROM meshwork_mail WHERE job = ?1 AND " {NOT_SIGNAL("source")}),
    "UPDATE meshwork_mail SET kept_by = NULL, payload = NULL, successor = NULL
    WHERE job = ?1 AND is_read AND (kept_by IS NOT NULL OR successor IS NOT NULL)",
];
const FORGET_SIGNALS: &str = "
    DELETE FROM meshwork_mail WHERE seq IN (
        SELECT seq FROM meshwork_mail INDEXED BY meshwork_mailboxes
        WHERE job = ?1 AND is_read ORDER BY seq DESC LIMIT -1 OFFSET ?2
    )";
const STEP: &str = "SELECT seq FROM meshwork_steps WHERE job = ?1 AND name = ?2";
const LATER_CHILDREN: &str = sql!("
    SELECT m.child, m.id FROM meshwork_steps w CROSS JOIN meshwork_mail m INDEXED BY meshwork_mailboxes
    ON m.job = w.job AND m.source IN (" CHILD_PREFIX " || w.name, " ADOPTED_PREFIX " || w.name)
    WHERE w.job = ?1 AND w.seq + 0 >= ?2 AND m.is_attached");
const DISCARD: &str = "
    DELETE FROM meshwork_steps WHERE job = ?1 AND seq + 0 >= ?2 RETURNING name, received, iif(received, result, NULL)";
const RESTORE: &str = "UPDATE meshwork_mail SET is_read = 0, payload = ?2 WHERE seq = ?1";
const RESTORE_KEPT: &str = "
    UPDATE meshwork_mail SET is_read = 0, kept_by = NULL
    WHERE job = ?1 AND kept_by IN (SELECT w.name FROM meshwork_steps w WHERE w.job = ?1 AND w.seq + 0 >= ?2)";
const DROP_DETACHED: &str =
    "DELETE FROM meshwork_mail WHERE job = ?1 AND source = ?2 AND NOT is_attached";
const ADOPT: &str = sql!("
    UPDATE meshwork_mail SET source = " DISCARDED_SOURCE ", payload = NULL WHERE job = ?1 AND source IN (?2, ?3) RETURNING child, id");

/// The row of a flow.
pub(super) struct FlowColumns {
    pub(super) seq: i64,
    state: JobState,
    token: u64,
    priority: i16,
    replaced_by: Option<JobId>,
    /// The stored flow, without its steps.
    pub(super) stored: StoredFlow,
}

pub(super) fn read(tx: &Tx<'_>, job: JobId) -> rusqlite::Result<Option<FlowColumns>> {
    let flow = tx.connection.prepare_cached(FLOW)?.query_row([job.as_bytes()], |row| {
        Ok(FlowColumns {
            seq: row.get(0)?,
            state: state(row, 1)?,
            token: unsigned(row, 2)?,
            priority: row.get(3)?,
            replaced_by: row.get::<_, Option<_>>(4)?.map(JobId::from_bytes),
            stored: StoredFlow {
                run: row.get(5)?,
                fresh_run: row.get(6)?,
                version: row.get(7)?,
                is_cancelled: row.get(8)?,
                has_compensations: row.get(9)?,
                has_output: row.get(10)?,
                steps: Vec::new(),
            },
        })
    });
    flow.optional()
}

impl Operation for ReadFlow {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let id = stored_id(tx, &self.job)?;
        Ok(ResumeFlow { job: id, known: None }.execute(tx)?.map(|changes| changes.flow))
    }
}

impl Operation for Continue {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        1 + self.arguments.len() / 1_024
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(FlowColumns { seq, state, token, priority, stored, .. }) =
            read(tx, self.claim.job)?
        else {
            return Ok(Ok(Continued::NotOwner));
        };
        let is_owner = state == JobState::Running && token == self.claim.token.0;
        if let Some(refusal) = self.refusal(stored.run, is_owner, stored.is_cancelled) {
            return Ok(Ok(refusal));
        }
        tx.connection.prepare_cached(RESTART)?.execute((seq, number(tx.now.monotonic_ms), 0))?;
        tx.connection.prepare_cached(SET_ARGUMENTS)?.execute((
            seq,
            &self.arguments,
            stored.fresh_run == 1,
        ))?;
        self.unseen.iter().try_for_each(|wait| withdraw(tx, seq, wait, number(token)))?;
        for sql in START_AFRESH {
            tx.connection.prepare_cached(sql)?.execute([seq])?;
        }
        tx.connection.prepare_cached(FORGET_SIGNALS)?.execute((seq, UNREAD_SIGNALS_MAX as i64))?;
        rows_may_have_ended(tx, [seq])?;
        tx.released(priority);
        Ok(Ok(Continued::Done))
    }
}

const ADD_NOTES: &str = sql!("
    INSERT INTO meshwork_steps (job, name, attempt, at_ms, result, token, has_undo)
    SELECT s.seq, ?3, s.attempts, ?5, ?4, s.token, 0 FROM job_states s
    WHERE s.seq = (SELECT seq FROM jobs WHERE id = ?1) AND coalesce(s.run, 1) = ?2
        AND s.state IN (" FAILED ", " DEAD ", " CANCELLED ")
        AND EXISTS (SELECT 1 FROM meshwork_steps WHERE job = s.seq)
        AND NOT EXISTS (SELECT 1 FROM meshwork_steps WHERE job = s.seq AND name = ?3)");

impl Operation for AddNotes {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let batch =
            (self.job.as_bytes(), self.run, &self.name, &self.notes, number(tx.now.unix_ms));
        Ok(Ok(tx.connection.prepare_cached(ADD_NOTES)?.execute(batch)? > 0))
    }
}

impl Operation for Rewind {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        expire(tx)?;
        let Some(flow) = read(tx, self.job)? else { return Ok(Ok(Rewound::Unknown)) };
        if let Some(refusal) = self.refusal(flow.stored.run, flow.state) {
            return Ok(Ok(refusal));
        }
        let mut step = tx.connection.prepare_cached(STEP)?;
        let first = step.query_row((flow.seq, &self.from), |row| row.get(0)).optional()?;
        let Some(first) = first else { return Ok(Ok(Rewound::NoSuchStep)) };
        if let Some(newer) = flow.replaced_by {
            return Ok(Ok(Rewound::Refused(RetryRefusal::Replaced(newer))));
        }
        let mut refusals = infallible(CheckRetry { jobs: vec![self.job] }.execute(tx)?)?;
        if let Some((_, refusal)) = refusals.pop() {
            return Ok(Ok(Rewound::Refused(refusal)));
        }
        if let Some(job) = busy_descendant(tx, flow.seq, first)? {
            return Ok(Ok(Rewound::Refused(RetryRefusal::DescendantBusy(job))));
        }
        if flow.state.is_final() {
            infallible(RetryJobs { jobs: vec![self.job] }.execute(tx)?)?;
        } else {
            let restart = (flow.seq, number(tx.now.monotonic_ms), 1);
            tx.connection.prepare_cached(RESTART)?.execute(restart)?;
        }
        tx.connection.prepare_cached(NEXT_RUN)?.execute([flow.seq])?;
        tx.connection.prepare_cached(END_QUIET)?.execute([flow.seq])?;
        discard(tx, flow.seq, first)?;
        tx.wake_nodes(flow.priority)?;
        Ok(Ok(Rewound::Done))
    }
}

/// Finds the descendants that stem from step `first` or a later step. Returns the lowest id among
/// those that are still running or unwinding.
fn busy_descendant(tx: &Tx<'_>, flow: i64, first: i64) -> rusqlite::Result<Option<JobId>> {
    let mut read = tx.connection.prepare_cached(LATER_CHILDREN)?;
    let children = read.query_map((flow, first), member)?.collect::<Result<_, _>>()?;
    first_busy(&CompensationTx(tx), children)
}

/// Deletes step `first` and all later steps, and restores the signals that they had received.
/// Cancels the steps' attached children, and forgets their detached children.
fn discard(tx: &Tx<'_>, flow: i64, first: i64) -> rusqlite::Result<()> {
    tx.connection.prepare_cached(RESTORE_KEPT)?.execute((flow, first))?;
    let mut discard = tx.connection.prepare_cached(DISCARD)?;
    let steps = discard.query_map((flow, first), |row| row.try_into())?;
    let steps: Vec<(String, Option<i64>, Option<String>)> = steps.collect::<Result<_, _>>()?;
    let mut attached = Vec::new();
    for (name, received, result) in steps {
        if let Some(payload) = result.as_deref().and_then(Arrival::payload) {
            tx.connection.prepare_cached(RESTORE)?.execute((received, payload))?;
        }
        let children = MailSource::of_step(&name, ChildKind::Attached);
        tx.connection.prepare_cached(DROP_DETACHED)?.execute((flow, &children.0))?;
        let sources = (flow, children.adopted().0, children.0);
        for child in tx.connection.prepare_cached(ADOPT)?.query_map(sources, member)? {
            attached.push(child?);
        }
    }
    rows_may_have_ended(tx, cancel_family(&mut CompensationTx(tx), attached, true)?.finished)
}
