//! Claims due jobs for a node, as `ClaimPlanner` directs.

use std::collections::BTreeSet;

use meshwork_protocol::job::ClaimedJob;
use meshwork_protocol::store::ClaimDue;
use meshwork_protocol::store::bounds::{CLAIM_BYTES_MAX, CLAIM_MAX, PROMOTE_MAX};
use meshwork_protocol::store::clock::ClockKind;
use meshwork_protocol::store::jobs::affinity::Claimed;
use meshwork_protocol::store::jobs::claims::{ClaimAndReport, ClaimReport, FinishAndClaim};
use rusqlite::Params;

use super::due::{is_invalid_row, select, set_aside};
use super::expiry::expire;
use super::rows::{BY_SEQ, claimed_job};
use super::settle::rows_may_have_ended;
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::limits::gates::claim_gated;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence, lost};

// A claim runs in one exclusive write transaction. It finds the node's handlers that have due jobs,
// merges the first sort keys of each handler, and then reads and updates the rows by primary key.
//
// Reading the rows with `RETURNING` would fill a second ephemeral table. That was measured at 2.7 times
// the cost for a claim of one job, and at no gain for 256.
pub(crate) const HANDLERS_LATER: &str = sql!("
    SELECT h.handler FROM handler_sets h WHERE h.digest = ?1 AND (EXISTS (
        SELECT 1 FROM job_states s INDEXED BY later
        WHERE s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = h.handler AND s.due_by = 0 AND s.due_ms <= ?2
    ) OR EXISTS (
        SELECT 1 FROM job_states s INDEXED BY later
        WHERE s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = h.handler AND s.due_by = 1 AND s.due_ms <= ?3
    ))");
pub(crate) const PROMOTE: &str = sql!("
    UPDATE job_states SET state = " QUEUED ", due_by = 1, due_ms = max(due_ms + ?5, 0),
        error = iif(state = " SCHEDULED ", NULL, error) WHERE seq IN (
        SELECT seq FROM job_states INDEXED BY later
        WHERE state IN (" SCHEDULED ", " FAILED ") AND handler = ?1 AND due_by = ?2 AND due_ms <= ?3
        ORDER BY due_ms, seq LIMIT ?4
    )");
/// Claims the jobs in the JSON array `?1` without starting them. The `+` keeps the query planner
/// from using an index of queued jobs.
pub(crate) const CLAIM: &str = sql!("
    UPDATE job_states SET state = " CLAIMED ", owner = ?2, token = token + 1
    WHERE seq IN (SELECT value FROM json_each(?1)) AND +state = " QUEUED);
pub(crate) const CLAIM_STARTED: &str = sql!("
    UPDATE job_states SET state = " RUNNING ", owner = ?2, token = token + 1, attempts = attempts + 1, started = ?3, started_ms = ?4
    WHERE seq = ?1 AND state = " QUEUED);

impl Operation for ClaimDue {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        1 + self.max.min(CLAIM_MAX)
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        Ok(claim_due(tx, self)?.map(|claimed| claimed.jobs))
    }
}

impl Operation for ClaimAndReport {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.0.units()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        claim_due(tx, &self.0)
    }
}

impl Operation for FinishAndClaim {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.0.units() + self.1.units()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        Ok(Ok((self.0.execute(tx)?, self.1.execute(tx)?)))
    }
}

fn claim_due(tx: &Tx<'_>, request: &ClaimDue) -> rusqlite::Result<OperationResult<ClaimAndReport>> {
    let Some((owner, set)) = tx.live_with_handlers(&request.owner)? else {
        return Ok(lost(&request.owner));
    };
    expire(tx)?;
    promote(tx, set)?;
    let (claimed, report) = if let Some(rules) = tx.limits() {
        claim_gated(tx, &rules, request, (owner, set))?
    } else {
        let seqs = select(tx, request, (owner, set), &BTreeSet::new())?;
        (
            Claimed { jobs: claim(tx, seqs, owner, request)?, ..Claimed::default() },
            ClaimReport::default(),
        )
    };
    let unreadable = tx.unreadable.take();
    if !unreadable.is_empty() {
        rows_may_have_ended(tx, unreadable)?;
    }
    // The planner is in memory, so it advances even if the transaction fails.
    let mut planner = tx.planner.borrow_mut();
    let left = planner.end_claim(request, &claimed.jobs, &report, tx.now.monotonic_ms);
    Ok(Ok(Claimed { left, ..claimed }))
}

/// Queues the scheduled and failed jobs of the handler set that are now due, except in paused
/// queues.
fn promote(tx: &Tx<'_>, set: i64) -> rusqlite::Result<()> {
    let now = ClockKind::ALL.map(|clock| number(tx.now.by(clock)));
    let [unix_ms, monotonic_ms] = now;
    let may_be_claimed = tx.set(set)?;
    for handler in column(tx, HANDLERS_LATER, [set, unix_ms, monotonic_ms])? {
        if may_be_claimed.binary_search_by_key(&handler, |of| of.seq).is_err() {
            continue;
        }
        let mut promote = tx.connection.prepare_cached(PROMOTE)?;
        for (clock, now_ms) in ClockKind::ALL.into_iter().zip(now) {
            let limit = PROMOTE_MAX as i64;
            promote.execute((handler, clock as u8, now_ms, limit, monotonic_ms - now_ms))?;
        }
    }
    Ok(())
}

/// Returns the first column of each row.
fn column(tx: &Tx<'_>, sql: &str, of: impl Params) -> rusqlite::Result<Vec<i64>> {
    tx.connection.prepare_cached(sql)?.query_map(of, |row| row.get(0))?.collect()
}

/// Claims `seqs`, which must be distinct queued jobs.
fn claim(
    tx: &Tx<'_>,
    seqs: Vec<u64>,
    owner: i64,
    request: &ClaimDue,
) -> rusqlite::Result<Vec<ClaimedJob>> {
    let mut whole = tx.connection.prepare_cached(BY_SEQ)?;
    let mut claim_started = tx.connection.prepare_cached(CLAIM_STARTED)?;
    let (mut claimed, mut unstarted) = (Vec::with_capacity(seqs.len()), Vec::new());
    let (mut bytes, mut changed) = (0, 0);
    for (at, seq) in seqs.into_iter().enumerate() {
        let seq = number(seq);
        match whole.query_row([seq], |row| claimed_job(tx, row)) {
            Ok(mut job) => {
                if at < request.start && request.except.may_start(&job) {
                    let now_ms = number(tx.now.unix_ms);
                    changed += claim_started.execute((seq, owner, tx.next_start(), now_ms))?;
                    job.started_in = Some(request.owner.generation);
                } else {
                    unstarted.push(seq);
                }
                job.token = job.token.next();
                bytes += job.spec.arguments.len();
                claimed.push(job);
            }
            Err(e) if is_invalid_row(&e) => set_aside(tx, seq, &e)?,
            Err(e) => return Err(e),
        }
        if bytes >= CLAIM_BYTES_MAX {
            break;
        }
    }
    if !unstarted.is_empty() {
        let seqs = serde_json::json!(unstarted).to_string();
        changed += tx.connection.prepare_cached(CLAIM)?.execute((seqs, owner))?;
    }
    if changed != claimed.len() {
        return Err(rusqlite::Error::StatementChangedRows(changed));
    }
    Ok(claimed)
}
