//! Executes the requests that delete old jobs and free their space.

use actix_rt::time::Instant;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::bounds::PRUNE_MAX;
use meshwork_protocol::store::jobs::retention::requests::{ListEnded, PruneListed};
use meshwork_protocol::store::jobs::retention::sweeps::PruneCandidate;
use meshwork_protocol::store::{Prune, Shrink, StoreResult};
use tokio_postgres::Row;

use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, job_id, millis, number, unsigned, uuid};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;

/// Builds a query that locks the selected rows of `$table`, unless other jobs still need them.
macro_rules! deletable {
    ($table:literal, $which:expr, $limit:literal) => {
        concat!("SELECT * FROM (
        SELECT s.id, s.has_steps, s.finished_ms, pg_column_size(s.result) AS bytes, '", $table, "' = 'receipts' AS is_receipt
        FROM meshwork.", $table, " s WHERE ", $which, "
            AND NOT (s.awaited AND EXISTS (
                SELECT FROM (SELECT job FROM meshwork.prerequisites WHERE other = s.id OFFSET 0) p
                JOIN ONLY meshwork.job_states w ON w.id = p.job WHERE w.state + 0 NOT IN ({FINISHED}) OFFSET 0
            ))
            AND NOT (s.awaited AND EXISTS (SELECT FROM meshwork.debounced d WHERE d.job = s.id AND d.role <> {DEAD_LEADER} OFFSET 0))
        ", $limit, " FOR UPDATE OF s SKIP LOCKED) s")
    };
}

/// Builds a statement that deletes selected jobs in the final state `$1`, except those with
/// unfinished dependants. It stops after the job with which they reach `DELETE_BYTES_MAX`, and its
/// third column then says that jobs are left.
///
/// A deleted job may have a serial key whose next job has not been released yet. That next job is
/// added to `unsettled`.
///
/// If a deleted prerequisite had to succeed but did not succeed, its dependency edge is kept with a
/// NULL target. A manual retry of the dependant is then refused. If the prerequisite succeeded only
/// after its dependant had been cancelled, the edge's target becomes a random id instead. The retry
/// is then allowed.
///
/// If a node may still rely on a deleted job as [evidence of its commits](crate::store::postgres::stamps), the time
/// of the deletion is recorded in `store`.
macro_rules! delete {
    ($which:expr, $limit:literal $(, $of_receipts:literal)?) => {
        concat!("
    WITH locked AS MATERIALIZED (
        SELECT * FROM (",
            deletable!("job_states", $which, $limit), " UNION ALL ", deletable!("receipts", concat!($which $(, $of_receipts)?), $limit), "
        ) s ", $limit, "
    ),
    part AS MATERIALIZED (
        SELECT * FROM (
            SELECT l.*, sum(
                coalesce(l.bytes, 0) + (SELECT pg_column_size(j.arguments) FROM meshwork.jobs j WHERE j.id = l.id)
                + CASE WHEN l.has_steps THEN meshwork.journal_bytes(l.id) ELSE 0 END
            ) OVER (ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS earlier FROM locked l
        ) l WHERE coalesce(earlier, 0) < {DELETE_BYTES_MAX}
    ),
    states AS (
        DELETE FROM meshwork.job_states WHERE id = ANY (ARRAY(SELECT id FROM part WHERE NOT is_receipt))
        RETURNING id, has_steps, finished_ms, tenant, serial_key
    ),
    old AS (SELECT id, has_steps, finished_ms FROM states UNION ALL SELECT id, has_steps, finished_ms FROM part WHERE is_receipt),
    next AS (
        INSERT INTO meshwork.unsettled (job)
        SELECT l.id FROM states o
        CROSS JOIN LATERAL (
            SELECT s.id, s.due_by FROM ONLY meshwork.job_states s
            WHERE s.tenant = o.tenant AND s.serial_key = o.serial_key AND s.state IN ({UNFINISHED})
            ORDER BY s.due_by & {BEHIND}, s.seq LIMIT 1
        ) l
        WHERE o.serial_key IS NOT NULL AND l.due_by & {BEHIND} = {BEHIND}
    ),
    waits AS (DELETE FROM meshwork.prerequisites WHERE job = ANY (ARRAY(SELECT id FROM old))),
    awaited AS (
        DELETE FROM meshwork.prerequisites p
        WHERE other = ANY (ARRAY(SELECT id FROM old)) AND has_ended AND (NOT must_succeed OR $1 = {SUCCEEDED}
            AND NOT EXISTS (SELECT FROM ONLY meshwork.job_states w WHERE w.id = p.job AND w.cause = {PREREQUISITE_FAILED} OFFSET 0))
    ),
    missing AS (
        UPDATE meshwork.prerequisites p SET other = CASE WHEN $1 = {SUCCEEDED} THEN gen_random_uuid() END
        WHERE other = ANY (ARRAY(SELECT id FROM old)) AND has_ended AND must_succeed AND ($1 <> {SUCCEEDED}
            OR EXISTS (SELECT FROM ONLY meshwork.job_states w WHERE w.id = p.job AND w.cause = {PREREQUISITE_FAILED} OFFSET 0))
            AND job <> ALL (ARRAY(SELECT id FROM old))
    ),
    errors AS (DELETE FROM meshwork.attempt_errors WHERE job = ANY (ARRAY(SELECT id FROM old))),
    steps AS (DELETE FROM meshwork.steps WHERE job = ANY (ARRAY(SELECT id FROM old WHERE has_steps))),
    leaders AS (DELETE FROM meshwork.debounced WHERE $1 <> {SUCCEEDED} AND job = ANY (ARRAY(SELECT id FROM old))),
    noted AS (
        UPDATE meshwork.store SET deleted_ms = meshwork.server_ms()
        WHERE (SELECT max(finished_ms) FROM old) > (SELECT meshwork.unix_ms() - 45000)
            AND abs(meshwork.server_ms() - deleted_ms) > 1000
    ),
    bodies AS (DELETE FROM meshwork.jobs WHERE id = ANY (ARRAY(SELECT id FROM old)))
    SELECT id, finished_ms, (SELECT count(*) FROM part) < (SELECT count(*) FROM locked) FROM old")
    };
}
/// Extends a SQL condition to exclude the jobs that retention keeps: actor messages that succeeded
/// recently, as `keeps_message` does, and the jobs that a retry may need, as `Prune` describes.
macro_rules! sparing {
    ($which:literal) => {
        concat!($which, " AND (s.is_message IS NOT TRUE OR $1 <> {SUCCEEDED}
            OR s.finished_ms + 0 <= (SELECT unix_ms - {MESSAGE_KEPT_MS} FROM meshwork.clock())
                AND NOT s.finished_ms <@ (SELECT int8range(steady_ms - {MESSAGE_KEPT_MS}, steady_ms, '(]') FROM meshwork.clock()))
            AND NOT (s.named_by IS NOT NULL AND EXISTS (
                SELECT FROM ONLY meshwork.job_states p
                WHERE p.id = s.named_by AND p.state + 0 <> {SUCCEEDED} AND coalesce(p.fresh_run, 1) = s.named_run OFFSET 0
            ))
            AND NOT (s.awaited AND EXISTS (
                SELECT FROM (SELECT job FROM meshwork.mail WHERE child = s.id OFFSET 0) m
                JOIN ONLY meshwork.job_states p ON p.id = ANY (ARRAY[m.job]) WHERE p.state + 0 = {DEAD} OFFSET 0
            ))
            AND NOT (s.cause = {PREREQUISITE_FAILED} AND EXISTS (
                SELECT FROM (SELECT other FROM meshwork.prerequisites WHERE job = s.id AND must_succeed OFFSET 0) e
                JOIN ONLY meshwork.job_states p ON p.id = ANY (ARRAY[e.other])
                WHERE p.state + 0 = {DEAD} OR p.cause = {PREREQUISITE_FAILED} OFFSET 0
            ))
            AND NOT ($1 = {DEAD} AND EXISTS (SELECT FROM meshwork.dead_undos d WHERE d.job = s.id OFFSET 0))")
    };
}

/// Deletes up to `$3` jobs that finished at or after `$4`, and at least `$2` ms ago as defined by
/// `StoreTime::ended_ago`.
const PRUNE: &str = delete!(
    sparing!("s.state = $1 AND s.finished_ms >= $4 AND s.finished_ms <= (SELECT unix_ms - $2 FROM meshwork.clock())
        AND NOT s.finished_ms <@ (SELECT int8range(steady_ms - $2, steady_ms, '(]') FROM meshwork.clock())"),
    "ORDER BY s.finished_ms LIMIT $3",
    // Every receipt is a message, so the index scan can end before those that are kept.
    " AND s.finished_ms <= (SELECT unix_ms - {MESSAGE_KEPT_MS} FROM meshwork.clock())"
);
/// Deletes the jobs listed in `$2` that finished at or before `$3`.
const PRUNE_LISTED: &str = delete!(
    sparing!("s.id = ANY ($2) AND s.state + 0 = $1 AND coalesce(s.finished_ms, 0) <= $3"),
    ""
);
/// Deletes the jobs `$2`, however recently they finished.
pub(crate) const DELETE: &str = delete!("s.id = ANY ($2) AND s.state + 0 = $1", "");

/// Commits the `queries`, which end with deletions, until these are complete. `queries` gets the
/// number of jobs that were deleted so far. Returns the rows of those jobs.
pub(super) async fn delete_in_parts<'a>(
    session: &mut PgSession,
    (mode, deadline): (AccessMode, Instant),
    queries: &dyn Fn(usize) -> Vec<Query<'a>>,
) -> StoreResult<Vec<DeletedJob>> {
    let mut deleted = Vec::new();
    loop {
        let part = async |conn: &PgConnection| {
            let rows = conn.commit(&queries(deleted.len())).await?;
            let job = |row: &Row| {
                let (id, finished_ms) = (job_id(row.try_get(0)?), row.try_get(1)?);
                Ok((DeletedJob { id, finished_ms }, row.try_get(2)?))
            };
            rows.iter().flatten().filter(|row| !row.is_empty()).map(job).collect()
        };
        let part: Vec<(DeletedJob, bool)> = session.transact(mode, deadline, part).await?;
        deleted.extend(part.iter().map(|(job, _)| job));
        if !part.iter().any(|(_, is_partial)| *is_partial) {
            return Ok(deleted);
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct DeletedJob {
    pub(super) id: JobId,
    finished_ms: Option<i64>,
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
            let left = max - deleted;
            let prune =
                |done| vec![query!(PRUNE, state, millis(self.age), (left - done) as i64, from_ms)];
            let jobs = delete_in_parts(session, (AccessMode::Idempotent, deadline), &prune).await?;
            deleted += jobs.len();
            if deleted == max {
                let last = jobs.iter().filter_map(|it| it.finished_ms).max();
                let last = last.filter(|_| max == PRUNE_MAX);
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
        let prune = |_| vec![query!(PRUNE_LISTED, state, &*ids, number(self.until_ms))];
        let jobs = delete_in_parts(session, (AccessMode::Idempotent, deadline), &prune).await?;
        Ok(jobs.iter().map(|it| it.id).collect())
    }
}

/// Builds the part of [`ENDED`] that reads `$table`.
macro_rules! ended {
    ($table:literal) => {
        concat!("(
        SELECT s.id, s.finished_ms FROM meshwork.", $table, " s
        WHERE s.state = $1 AND s.finished_ms <= (SELECT unix_ms - $2 FROM meshwork.clock())
            AND s.finished_ms >= (SELECT CASE WHEN $3 > unix_ms THEN 0 ELSE $3 END FROM meshwork.clock())
            AND NOT s.finished_ms <@ (SELECT int8range(steady_ms - $2, steady_ms, '(]') FROM meshwork.clock())
        ORDER BY s.finished_ms FETCH FIRST $4 ROWS WITH TIES)")
    };
}

/// Lists finished jobs in order of completion time. The start of the listing is chosen as in
/// `StoreTime::ended_from`.
const ENDED: &str = concat!(
    "
    SELECT s.finished_ms, s.id, j.handler, coalesce(j.queue, 'default') FROM (
        ",
    ended!("job_states"),
    " UNION ALL ",
    ended!("receipts"),
    " ORDER BY finished_ms FETCH FIRST $4 ROWS WITH TIES
    ) s JOIN meshwork.jobs j ON j.id = ANY (ARRAY[s.id]) ORDER BY s.finished_ms"
);

impl Read for ListEnded {
    fn query(&self) -> Query<'_> {
        query!(
            ENDED,
            i16::from(self.state.number()),
            millis(self.age),
            number(self.from_ms),
            self.max as i64
        )
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<PruneCandidate>, RowError> {
        let job = |row: &Row| {
            let (handler, queue): (&str, &str) = (row.try_get(2)?, row.try_get(3)?);
            let (finished_ms, id) = (unsigned(row.try_get(0)?)?, job_id(row.try_get(1)?));
            Ok(PruneCandidate { finished_ms, id, handler: handler.parse()?, queue: queue.parse()? })
        };
        rows.iter().map(job).collect()
    }
}
