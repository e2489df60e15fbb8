//! The writes that operators and background tasks request: cancelling and pruning jobs,
//! pausing queues, and recording progress.

use std::collections::HashMap;

use actix_rt::time::Instant;
use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::store::limits::{PRUNE_MAX, SETTLE_MAX};
use meshwork_protocol::store::retention_rules::PruneListed;
use meshwork_protocol::store::{
    Cancel, Cancelled, NoteProgress, Prune, SetPaused, Shrink, StoreResult,
};
use tokio_postgres::Row;
use uuid::Uuid;

use super::link::{PgConnection, PgError};
use super::rows::{job_id, millis, number, uuid};
use super::session::{AccessMode, PgSession};
use super::step::{Query, query};
use super::task::Task;
use super::upkeep::{catch_up, followed};

/// Cancels jobs that are not running, and marks those that are. Returns the node of each running job.
const CANCEL: &str = "
    UPDATE meshwork.job_states s SET
        cancelled = true, error = CASE WHEN s.state <> {SCHEDULED} THEN s.error END,
        state = CASE WHEN s.state = {CLAIMED} AND s.started IS NOT NULL THEN {CLAIMED} ELSE {CANCELLED} END,
        owner = CASE WHEN s.state = {CLAIMED} AND s.started IS NOT NULL THEN s.owner END,
        finished_ms = CASE WHEN s.state = {CLAIMED} AND s.started IS NOT NULL THEN NULL ELSE c.unix_ms END
    FROM meshwork.clock() c WHERE s.id = ANY ($1) AND s.state + 0 IN ({UNFINISHED})
    RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited, (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner)";
/// Skips locked rows, because the transaction of a handler that has returned may be finishing the job.
const NOTE_PROGRESS: &str = "
    WITH runs AS MATERIALIZED (
        SELECT s.id, u.progress
        FROM unnest($1, $2, $3) u(id, token, progress) JOIN meshwork.job_states s ON s.id = ANY (ARRAY[u.id])
        WHERE s.token = u.token AND s.state + 0 = {CLAIMED} AND s.started IS NOT NULL FOR NO KEY UPDATE OF s SKIP LOCKED
    )
    UPDATE meshwork.job_states s SET progress = r.progress FROM runs r WHERE s.id = ANY (ARRAY[r.id]) RETURNING 1";
/// Builds a statement that deletes selected jobs in the final state `$1`, except those with
/// unfinished dependants.
///
/// If the next job of a deleted job's serial key has not been released yet, that next job is added
/// to `unsettled`.
///
/// If a deleted prerequisite had to succeed and did not, its dependency edge is kept with a NULL
/// target, so that a manual retry of the dependant is refused. If the prerequisite succeeded only
/// after its dependant had been cancelled, the edge gets an unused id, which allows the retry.
///
/// If a node may still rely on a deleted job as [evidence of its commits](super::history), the time
/// of the deletion is recorded in `store`.
macro_rules! delete {
    ($which:expr, $limit:literal) => {
        concat!("
    WITH locked AS MATERIALIZED (
        SELECT s.ctid FROM meshwork.job_states s
        WHERE ", $which, "
            AND NOT (s.awaited AND EXISTS (
                SELECT FROM (SELECT job FROM meshwork.prerequisites WHERE other = s.id OFFSET 0) p
                JOIN meshwork.job_states w ON w.id = p.job WHERE w.state + 0 NOT IN ({FINISHED}) OFFSET 0
            ))
            AND NOT (s.awaited AND EXISTS (SELECT FROM meshwork.debounced d WHERE d.job = s.id AND d.role <> {DEAD_LEADER} OFFSET 0))
        ", $limit, " FOR UPDATE OF s SKIP LOCKED
    ),
    old AS (
        DELETE FROM meshwork.job_states WHERE ctid = ANY (ARRAY(SELECT ctid FROM locked))
        RETURNING id, has_steps, finished_ms, tenant, serial_key
    ),
    next AS (
        INSERT INTO meshwork.unsettled (job)
        SELECT l.id FROM old o
        CROSS JOIN LATERAL (
            SELECT s.id, s.due_by FROM meshwork.job_states s
            WHERE s.tenant = o.tenant AND s.serial_key = o.serial_key AND s.state IN ({UNFINISHED})
            ORDER BY s.due_by & {BEHIND}, s.seq LIMIT 1
        ) l
        WHERE o.serial_key IS NOT NULL AND l.due_by & {BEHIND} = {BEHIND}
    ),
    waits AS (DELETE FROM meshwork.prerequisites WHERE job = ANY (ARRAY(SELECT id FROM old))),
    awaited AS (
        DELETE FROM meshwork.prerequisites p
        WHERE other = ANY (ARRAY(SELECT id FROM old)) AND has_ended AND (NOT must_succeed OR $1 = {SUCCEEDED}
            AND NOT EXISTS (SELECT FROM meshwork.job_states w WHERE w.id = p.job AND w.cause = {PREREQUISITE_FAILED} OFFSET 0))
    ),
    missing AS (
        UPDATE meshwork.prerequisites p SET other = CASE WHEN $1 = {SUCCEEDED} THEN gen_random_uuid() END
        WHERE other = ANY (ARRAY(SELECT id FROM old)) AND has_ended AND must_succeed AND ($1 <> {SUCCEEDED}
            OR EXISTS (SELECT FROM meshwork.job_states w WHERE w.id = p.job AND w.cause = {PREREQUISITE_FAILED} OFFSET 0))
            AND job <> ALL (ARRAY(SELECT id FROM old))
    ),
    errors AS (DELETE FROM meshwork.attempt_errors WHERE job = ANY (ARRAY(SELECT id FROM old))),
    steps AS (DELETE FROM meshwork.steps WHERE job = ANY (ARRAY(SELECT id FROM old WHERE has_steps))),
    leaders AS (DELETE FROM meshwork.debounced WHERE $1 = {DEAD} AND job = ANY (ARRAY(SELECT id FROM old))),
    noted AS (
        UPDATE meshwork.store SET deleted_ms = meshwork.server_ms()
        WHERE (SELECT max(finished_ms) FROM old) > (SELECT meshwork.unix_ms() - 45000)
            AND abs(meshwork.server_ms() - deleted_ms) > 1000
    ),
    bodies AS (DELETE FROM meshwork.jobs WHERE id = ANY (ARRAY(SELECT id FROM old)))
    SELECT id, finished_ms FROM old")
    };
}
/// Extends a condition to spare recent actor messages, by the rule of `keeps_message`.
macro_rules! sparing_messages {
    ($which:literal) => {
        concat!($which, " AND (s.is_message IS NOT TRUE OR $1 <> {SUCCEEDED}
            OR s.finished_ms + 0 <= (SELECT unix_ms - {MESSAGE_KEPT_MS} FROM meshwork.clock())
                AND NOT s.finished_ms <@ (SELECT int8range(steady_ms - {MESSAGE_KEPT_MS}, steady_ms, '(]') FROM meshwork.clock()))")
    };
}
/// Deletes up to `$3` jobs that finished at or after `$4`, and at least `$2` ms ago as defined by
/// `StoreTime::ended_ago`.
const PRUNE: &str = delete!(
    sparing_messages!("s.state = $1 AND s.finished_ms >= $4 AND s.finished_ms <= (SELECT unix_ms - $2 FROM meshwork.clock())
        AND NOT s.finished_ms <@ (SELECT int8range(steady_ms - $2, steady_ms, '(]') FROM meshwork.clock())"),
    "ORDER BY s.finished_ms LIMIT $3"
);
/// Deletes the jobs listed in `$2` that finished at or before `$3`.
const PRUNE_LISTED: &str = delete!(
    sparing_messages!("s.id = ANY ($2) AND s.state + 0 = $1 AND coalesce(s.finished_ms, 0) <= $3"),
    ""
);
/// Deletes the jobs `$2`, however recently they finished.
pub(super) const DELETE: &str = delete!("s.id = ANY ($2) AND s.state + 0 = $1", "");
/// Locks all leases, to wait for in-flight exchanges that may have missed a new pause or limit.
/// Later exchanges see the change.
pub(super) const LOCK_LEASES: &str = "
    SELECT meshwork.lock_lease(id, true) FROM (SELECT id FROM meshwork.nodes WHERE NOT reaped ORDER BY seq) n";
const PAUSE: &str = "
    INSERT INTO meshwork.paused (queue, since_ms) SELECT $1, unix_ms FROM meshwork.clock()
    ON CONFLICT DO NOTHING RETURNING 1";
const RESUME: &str = "DELETE FROM meshwork.paused WHERE queue = $1 RETURNING 1";
/// Nudges all nodes. The nudge carries the lowest priority, so that no node releases a job before
/// it knows which jobs are waiting.
pub(super) const NUDGE: &str = "SELECT 1 FROM pg_notify('meshwork', 'sql -32768 0')";

/// Runs a statement that finishes `jobs`, settles them, and commits.
pub(super) async fn change(
    conn: &PgConnection,
    sql: &'static str,
    jobs: &[JobId],
) -> Result<Vec<Row>, PgError> {
    let [rows] = conn.run([query!(sql, jobs.iter().map(uuid).collect::<Vec<_>>())]).await?;
    let followed = followed(&rows)?;
    if !followed.is_empty() {
        let settle = query!("SELECT 1 FROM meshwork.settle($1, $2)", followed, SETTLE_MAX as i32);
        conn.commit(&[settle]).await?;
    }
    Ok(rows)
}

/// Commits `steps` in one round trip, and returns the row count of the last query.
async fn count(
    session: &mut PgSession,
    deadline: Instant,
    queries: &[Query<'_>],
) -> StoreResult<usize> {
    let commit =
        async |conn: &PgConnection| Ok(conn.commit(queries).await?.last().map_or(0, Vec::len));
    session.transact(AccessMode::Idempotent, deadline, commit).await
}

impl Task for Cancel {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Cancelled> {
        let deadline = catch_up(session, &self.jobs, deadline).await?;
        let cancel = async |conn: &PgConnection| {
            let mut nodes = HashMap::<Uuid, Option<NodeId>>::new();
            for row in change(conn, CANCEL, &self.jobs).await? {
                let node: Option<&str> = row.try_get(2)?;
                nodes.insert(row.try_get(0)?, node.and_then(|node| NodeId::new(node).ok()));
            }
            Ok(nodes)
        };
        let mut nodes = session.transact(AccessMode::Once, deadline, cancel).await?;
        let mut cancelled = Cancelled::default();
        for job in &self.jobs {
            if let Some(Some(node)) = nodes.get(&uuid(job)) {
                cancelled.running.push((*job, node.clone()));
            } else if nodes.remove(&uuid(job)).is_some() {
                cancelled.ended.push(*job);
            }
        }
        Ok(cancelled)
    }
}

/// Reusing the space of deleted rows is left to autovacuum.
impl Task for Shrink {
    async fn run(&self, _: &mut PgSession, _: Instant) -> StoreResult<bool> {
        Ok(false)
    }
}

impl Task for Prune {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<usize> {
        if !self.state.is_final() {
            return Ok(0);
        }
        let (state, max) = (i16::from(self.state.number()), self.max.min(PRUNE_MAX));
        let mut deleted = 0;
        // Resume at the saved cursor, then rescan from the start for jobs that were locked or still
        // needed when the cursor passed them.
        for from_ms in session.pruned_ms.remove(&state).into_iter().chain([i64::MIN]) {
            let left = (max - deleted) as i64;
            let prune = async |conn: &PgConnection| {
                let rows =
                    conn.commit(&[query!(PRUNE, state, millis(self.age), left, from_ms)]).await?;
                rows.iter().flatten().map(|row| Ok(row.try_get(1)?)).collect()
            };
            let times: Vec<i64> = session.transact(AccessMode::Idempotent, deadline, prune).await?;
            deleted += times.len();
            if deleted == max {
                let last = times.into_iter().max().filter(|_| max == PRUNE_MAX);
                session.pruned_ms.extend(last.map(|ms| (state, ms)));
                break;
            }
        }
        Ok(deleted)
    }
}

impl Task for PruneListed {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Vec<JobId>> {
        let (state, ids) =
            (i16::from(self.state.number()), self.jobs.iter().map(uuid).collect::<Vec<_>>());
        let prune = async |conn: &PgConnection| {
            let rows =
                conn.commit(&[query!(PRUNE_LISTED, state, &*ids, number(self.until_ms))]).await?;
            rows.iter().flatten().map(|row| Ok(job_id(row.try_get(0)?))).collect()
        };
        session.transact(AccessMode::Idempotent, deadline, prune).await
    }
}

impl Task for NoteProgress {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<usize> {
        let all = || self.progress.iter();
        let ids: Vec<Uuid> = all().map(|(claim, _)| uuid(&claim.job)).collect();
        let tokens: Vec<i64> = all().map(|(claim, _)| number(claim.token.0)).collect();
        let texts: Vec<String> = all().map(|(_, progress)| progress.to_string()).collect();
        count(session, deadline, &[query!(NOTE_PROGRESS, ids, tokens, texts)]).await
    }
}

impl Task for SetPaused {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<bool> {
        let (first, change) = if self.is_paused { (LOCK_LEASES, PAUSE) } else { (NUDGE, RESUME) };
        let queries = [query!(first), query!(change, self.queue.as_str())];
        Ok(count(session, deadline, &queries).await? > 0)
    }
}
