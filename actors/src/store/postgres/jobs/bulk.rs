//! Runs jobs early and deletes them.
//!
//! These statements skip locked rows. Waiting for a row could deadlock with a node's exchange, and
//! so delay that node's jobs. A request for a single job does wait, because the request holds no
//! lock yet.

use std::collections::HashSet;

use actix_rt::time::Instant;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::jobs::bulk::SUSPENSION_LAG_MAX_MS;
use meshwork_protocol::store::{CancelUnstarted, Delete, RunNow, StoreResult};
use tokio_postgres::Row;
use uuid::Uuid;

use super::queues::NUDGE;
use super::retention::{DELETE, delete_in_parts};
use crate::store::postgres::connection::{PgConnection, PgError};
use crate::store::postgres::maintenance::{catch_up, settle_rest};
use crate::store::postgres::query::query;
use crate::store::postgres::rows::{number, uuid};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::{Task, change};

/// Waits for the job's row lock if `$1` contains exactly one job.
pub(super) const AWAIT_SINGLE: &str = "
    SELECT 1 FROM ONLY meshwork.job_states WHERE id = ($1::uuid[])[1] AND cardinality($1) = 1 FOR NO KEY UPDATE";
/// Like [`AWAIT_SINGLE`], for a finished job and with the stronger lock that a deletion needs.
const AWAIT_SINGLE_FINISHED: &str = "
    SELECT FROM meshwork.job_states
    WHERE id = ($1::uuid[])[1] AND cardinality($1) = 1 AND state + 0 IN ({FINISHED}) FOR UPDATE";
const AWAIT_SINGLE_RECEIPT: &str =
    "SELECT FROM meshwork.receipts WHERE id = ($1::uuid[])[1] AND cardinality($1) = 1 FOR UPDATE";
/// Makes the jobs `$1` due now. If `$2` is true, only halted flows are changed. For a flow, this
/// also ends all step backoffs and the next sleeps, which are chosen as in `skipped_ms`.
const RUN_NOW: &str = "
    WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock()),
    early AS MATERIALIZED (
        SELECT s.id, s.has_steps, s.state = {SCHEDULED} AS may_sleep,
            s.due_ms - (SELECT CASE s.due_by WHEN {WALL_CLOCK} THEN c.unix_ms ELSE c.steady_ms END FROM c) AS snooze_ms
        FROM ONLY meshwork.job_states s
        WHERE s.id = ANY ($1) AND s.state + 0 IN ({SCHEDULED}, {FAILED}) AND s.due_by < {BEHIND}
            AND (NOT $2 OR ({IS_HALTED(s, (SELECT steady_ms FROM c))}) IS TRUE)
            AND s.due_ms > (SELECT CASE s.due_by WHEN {WALL_CLOCK} THEN c.unix_ms ELSE c.steady_ms END FROM c)
        FOR NO KEY UPDATE OF s SKIP LOCKED
    ),
    woken AS (
        UPDATE meshwork.steps w SET wake_ms = (SELECT steady_ms FROM c) FROM early e CROSS JOIN LATERAL (
            SELECT coalesce(min(greatest(n.ms, e.snooze_ms)) FILTER (WHERE n.ms >= e.snooze_ms - $3), min(n.ms)) AS ms FROM (
                SELECT n.wake_ms - (SELECT steady_ms FROM c) AS ms FROM meshwork.steps n WHERE n.job = e.id AND n.awaits IS NULL
            ) n WHERE n.ms > 0
        ) skipped
        WHERE e.has_steps AND w.job = ANY (ARRAY[e.id]) AND w.awaits IS NULL AND w.wake_ms > (SELECT steady_ms FROM c)
            AND (w.result IS NOT NULL OR e.may_sleep AND w.wake_ms - (SELECT steady_ms FROM c) <= skipped.ms)
    )
    UPDATE ONLY meshwork.job_states SET due_by = {MONOTONIC_CLOCK}, due_ms = (SELECT steady_ms FROM c)
    WHERE id = ANY (ARRAY(SELECT id FROM early)) RETURNING id";
const CANCEL_UNSTARTED: &str = "
    UPDATE ONLY meshwork.job_states s SET {CANCEL(false, (SELECT unix_ms FROM meshwork.clock()))}, {END_SNOOZE}
    WHERE s.id = ANY (ARRAY(
        SELECT u.id FROM ONLY meshwork.job_states u
        WHERE u.id = ANY ($1) AND (u.state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED}) OR u.state + 0 = {CLAIMED} AND u.started IS NULL)
        FOR NO KEY UPDATE SKIP LOCKED
    ))
    RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited";

/// Returns the subset of `jobs` whose ids are in the first column of `rows`, without duplicates.
fn changed(jobs: &[JobId], rows: &[Vec<Row>]) -> Result<Vec<JobId>, PgError> {
    let ids = rows.iter().flatten().map(|row| row.try_get(0));
    let mut ids = ids.collect::<Result<HashSet<Uuid>, _>>()?;
    Ok(jobs.iter().copied().filter(|job| ids.remove(&uuid(job))).collect())
}

impl Task for RunNow {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Vec<JobId>> {
        // Settle first, because a job enqueued through SQL may be invisible until then.
        settle_rest(session).await;
        let deadline = catch_up(session, &self.jobs, deadline).await?;
        let ids: Vec<Uuid> = self.jobs.iter().map(uuid).collect();
        let run_now = async |conn: &PgConnection| {
            let queries = [
                query!(AWAIT_SINGLE, &*ids),
                query!(NUDGE),
                query!(RUN_NOW, &*ids, self.only_halted, number(SUSPENSION_LAG_MAX_MS)),
            ];
            let rows = conn.commit(&queries).await?;
            changed(&self.jobs, &rows[2..])
        };
        session.transact(AccessMode::Once, deadline, run_now).await
    }
}

impl Task for CancelUnstarted {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<()> {
        let deadline = catch_up(session, &self.jobs, deadline).await?;
        let cancel = async |conn: &PgConnection| {
            if let [job] = &self.jobs[..] {
                conn.run([query!(AWAIT_SINGLE, vec![uuid(job)])]).await?;
            }
            change(conn, CANCEL_UNSTARTED, &self.jobs).await.map(drop)
        };
        session.transact(AccessMode::Idempotent, deadline, cancel).await
    }
}

impl Task for Delete {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Vec<JobId>> {
        // Settle first. Until then, a dependant enqueued through SQL does not protect its
        // prerequisites from deletion.
        settle_rest(session).await;
        let ids: Vec<Uuid> = self.jobs.iter().map(uuid).collect();
        let delete = |_| {
            let states = [JobState::Succeeded, JobState::Dead, JobState::Cancelled];
            let mut queries =
                vec![query!(AWAIT_SINGLE_RECEIPT, &*ids), query!(AWAIT_SINGLE_FINISHED, &*ids)];
            queries.extend(states.map(|state| query!(DELETE, i16::from(state.number()), &*ids)));
            queries
        };
        let deleted = delete_in_parts(session, (AccessMode::Once, deadline), &delete).await?;
        let mut deleted: HashSet<Uuid> = deleted.iter().map(|it| uuid(&it.id)).collect();
        Ok(self.jobs.iter().copied().filter(|job| deleted.remove(&uuid(job))).collect())
    }
}
