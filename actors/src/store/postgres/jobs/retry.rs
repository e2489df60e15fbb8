//! Requeues dead and cancelled jobs, and finds the jobs that were cancelled because of them.
//!
//! A manual retry reads prerequisites without locking them. If a dependency edge points to an
//! unfinished prerequisite, the retry resets that edge as if the job were new. `settle` then
//! handles any prerequisite that has finished in the meantime.

use std::collections::HashSet;

use actix_rt::time::Instant;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::bounds::SETTLE_MAX;
use meshwork_protocol::store::jobs::retry::{
    self, DependencyEdge, RetryCandidate, RetryPlan, RetryRefusal,
};
use meshwork_protocol::store::{
    CancelledDependants, CheckRetry, ReadBursts, RetryJobs, StoreResult,
};
use tokio_postgres::Row;
use uuid::Uuid;

use super::lookup::state;
use super::queues::NUDGE;
use crate::store::postgres::connection::{PgConnection, PgError};
use crate::store::postgres::maintenance::{catch_up, followed, tidy};
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, job_id, unsigned, uuid, uuids};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;

const LOCK: &str = "
    SELECT s.id FROM ONLY meshwork.job_states s
    WHERE s.id = ANY ((SELECT meshwork.with_bursts($1))::uuid[]) AND s.state + 0 IN ({DEAD}, {CANCELLED}) FOR NO KEY UPDATE";
/// Reads the candidates for a manual retry, with their prerequisites.
///
/// A prerequisite counts as missing if its dependency edge points to no job. There are two
/// exceptions: the prerequisite had already succeeded when the edge was created, or it had
/// succeeded before it was deleted.
///
/// Older versions keep no edge to a missing prerequisite. So a job also has a missing prerequisite
/// if it was cancelled with the cause `PREREQUISITE_FAILED`, but has no edge to a job that must
/// succeed.
const CANDIDATES: &str = "
    SELECT s.id, s.seq, s.unique_of || ' ' || s.tenant || ' ' || s.unique_key, (
        SELECT o.id FROM ONLY meshwork.job_states o
        WHERE o.unique_of = s.unique_of AND o.tenant = s.tenant AND o.unique_key = s.unique_key
            AND o.state IN ({UNFINISHED})
    ), EXISTS (SELECT FROM meshwork.job_states o WHERE o.id = s.replaced_by AND o.state + 0 = {SUCCEEDED} OFFSET 0), EXISTS (
        SELECT FROM meshwork.prerequisites p WHERE p.other = s.id AND p.is_noted AND NOT p.has_ended OFFSET 0
    ) OR s.deferred_key IS NOT NULL
        OR s.awaited AND EXISTS (SELECT FROM meshwork.debounced d WHERE d.job = s.id AND d.role <> {DEAD_LEADER} OFFSET 0), l.*, s.replaced_by,
    s.awaited AND meshwork.is_compensated(s.id)
    FROM unnest((SELECT meshwork.with_bursts($1))) WITH ORDINALITY u(id, nth)
    CROSS JOIN LATERAL (SELECT * FROM ONLY meshwork.job_states WHERE id = u.id AND state + 0 IN ({DEAD}, {CANCELLED}) OFFSET 0) s
    CROSS JOIN LATERAL (
        SELECT bool_or(p.must_succeed AND o.id IS NULL AND (p.other IS NULL OR NOT p.has_ended)) IS TRUE
                OR s.cause = {PREREQUISITE_FAILED} AND bool_or(p.must_succeed) IS NOT TRUE,
            array_agg(p.nth ORDER BY p.nth) FILTER (WHERE o.id IS NOT NULL),
            array_agg(o.id ORDER BY p.nth) FILTER (WHERE o.id IS NOT NULL),
            array_agg(o.state ORDER BY p.nth) FILTER (WHERE o.id IS NOT NULL),
            array_agg(p.must_succeed ORDER BY p.nth) FILTER (WHERE o.id IS NOT NULL)
        FROM meshwork.prerequisites p LEFT JOIN LATERAL (
            SELECT o.id, o.state FROM meshwork.state_of(p.other) o WHERE o.seq < s.seq
        ) o ON true
        WHERE p.job = s.id
    ) l
    ORDER BY u.nth";
const CLOSE_EDGES: &str =
    "UPDATE meshwork.prerequisites SET has_ended = true WHERE job = ANY ($1) AND NOT has_ended";
const OPEN_EDGES: &str = "
    UPDATE meshwork.prerequisites p SET has_ended = false, is_noted = false
    FROM unnest($1, $2) u(job, nth) WHERE p.job = ANY (ARRAY[u.job]) AND p.nth = ANY (ARRAY[u.nth])";
/// Requeues jobs. A job with a serial key is flagged `BEHIND` until it is settled. A job that was
/// cancelled because of a prerequisite keeps its start time if that is still in the future, and so
/// does a timer.
const REVIVE: &str = "
    UPDATE ONLY meshwork.job_states s SET
        (state, due_by, due_ms) = (
            SELECT CASE WHEN s.serial_key IS NULL AND u.open = 0 AND NOT e.is_early THEN {QUEUED} ELSE {SCHEDULED} END,
                CASE WHEN e.is_early THEN s.due_by & {CLOCK_BIT} ELSE {MONOTONIC_CLOCK} END
                    + {BEHIND} * (s.serial_key IS NOT NULL)::integer + {BLOCKED} * (u.open > 0)::integer,
                CASE WHEN e.is_early THEN s.due_ms ELSE c.steady_ms END
            FROM (
                SELECT (s.cause = {PREREQUISITE_FAILED} OR (SELECT {IS_TIMER(j.origin)} FROM meshwork.jobs j WHERE j.id = s.id))
                    AND s.due_ms > CASE s.due_by & {CLOCK_BIT} WHEN {WALL_CLOCK} THEN c.unix_ms ELSE c.steady_ms END
            ) e(is_early)
        ),
        {START_OVER}, token = s.token + 1, waits_for = u.open, finished_ms = NULL, cause = 0, cancelled = false
    FROM unnest($1, $2) u(id, open), meshwork.clock() c WHERE s.id = ANY (ARRAY[u.id])
    RETURNING s.id, s.state = {SCHEDULED} OR s.awaited";
const COVER: &str = "
    UPDATE ONLY meshwork.job_states s
    SET state = {SUCCEEDED}, result = l.result, finished_ms = l.finished_ms, replaced_by = l.id
    FROM unnest($1, $2) u(id, newer)
    CROSS JOIN LATERAL (SELECT id, result, finished_ms FROM meshwork.job_states WHERE id = u.newer OFFSET 0) l
    WHERE s.id = ANY (ARRAY[u.id])";
const SETTLE: &str = "SELECT 1 FROM meshwork.settle(meshwork.debounce($1, 'replay'), $2)";
const DEPENDANTS: &str = "
    SELECT s.seq, s.id FROM (
        SELECT s.seq, s.id FROM (
            SELECT DISTINCT p.job FROM meshwork.prerequisites p
            WHERE p.other = ANY ((SELECT meshwork.with_bursts($1))::uuid[]) AND p.must_succeed
        ) p
        CROSS JOIN LATERAL (
            SELECT s.seq, s.id FROM ONLY meshwork.job_states s WHERE s.id = p.job AND s.state + 0 = {CANCELLED} AND s.cause = {PREREQUISITE_FAILED} OFFSET 0
        ) s LIMIT $2
    ) s ORDER BY s.seq";

fn candidate(row: &Row) -> Result<RetryCandidate, RowError> {
    let nths = row.try_get::<_, Option<Vec<i32>>>(7)?.unwrap_or_default();
    let jobs = row.try_get::<_, Option<Vec<Uuid>>>(8)?.unwrap_or_default();
    let states = row.try_get::<_, Option<Vec<i16>>>(9)?.unwrap_or_default();
    let musts = row.try_get::<_, Option<Vec<bool>>>(10)?.unwrap_or_default();
    let edges = nths.into_iter().zip(jobs).zip(states.into_iter().zip(musts));
    let link = |((nth, job), (number, must_succeed))| {
        let (nth, job, state) = (u32::try_from(nth)?, job_id(job), state(number, false)?);
        Ok(DependencyEdge { nth, job, state, must_succeed })
    };
    Ok(RetryCandidate {
        id: job_id(row.try_get(0)?),
        seq: unsigned(row.try_get(1)?)?,
        unique: row.try_get(2)?,
        holder: row.try_get::<_, Option<Uuid>>(3)?.map(job_id),
        is_covered: row.try_get(4)?,
        is_compensated: row.try_get(12)?,
        is_settling: row.try_get(5)?,
        has_missing_prerequisite: row.try_get(6)?,
        replaced_by: row.try_get::<_, Option<Uuid>>(11)?.map(job_id),
        after: edges.map(link).collect::<Result<_, RowError>>()?,
    })
}

fn plan(candidates: &[Row]) -> Result<RetryPlan, RowError> {
    candidates.iter().map(candidate).collect::<Result<_, _>>().map(retry::plan)
}

/// Locks the dead and cancelled jobs among `jobs`, and plans their manual retry.
pub(crate) async fn lock_and_plan(
    link: &PgConnection,
    jobs: &[Uuid],
) -> Result<RetryPlan, PgError> {
    let [locked, mut candidates] = link.run([query!(LOCK, jobs), query!(CANDIDATES, jobs)]).await?;
    // Skip jobs that died after the lock statement, since they are not locked.
    let locked = locked.iter().map(|row| row.try_get(0));
    let locked = locked.collect::<Result<HashSet<Uuid>, _>>()?;
    candidates.retain(|row| row.try_get(0).is_ok_and(|job: Uuid| locked.contains(&job)));
    Ok(plan(&candidates)?)
}

/// Returns the statements that requeue the jobs of `plan`.
pub(crate) fn revive(plan: &RetryPlan) -> [Query<'static>; 5] {
    let jobs = || plan.requeued.iter();
    let ids: Vec<Uuid> = jobs().map(|job| uuid(&job.id)).collect();
    let counts: Vec<i32> = jobs().map(|job| job.open.len() as i32).collect();
    let edges =
        jobs().flat_map(|job| job.open.iter().map(|nth| (uuid(&job.id), nth.cast_signed())));
    let (waiting, nths): (Vec<Uuid>, Vec<i32>) = edges.unzip();
    let covered = plan.covered.iter().map(|(job, newer)| (uuid(job), uuid(newer)));
    let (covered, newer): (Vec<Uuid>, Vec<Uuid>) = covered.unzip();
    [
        query!(COVER, covered.clone(), newer),
        query!("SELECT FROM meshwork.move_successes($1)", covered),
        query!(CLOSE_EDGES, ids.clone()),
        query!(OPEN_EDGES, waiting, nths),
        query!(REVIVE, ids, counts),
    ]
}

impl Task for RetryJobs {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Vec<JobId>> {
        tidy(session).await;
        let deadline = catch_up(session, &self.jobs, deadline).await?;
        let jobs = uuids(&self.jobs);
        let replay = async |link: &PgConnection| {
            let plan = lock_and_plan(link, &jobs).await?;
            let [.., revived] = link.run(revive(&plan)).await?;
            let mut queries = vec![query!(SETTLE, followed(&revived)?, SETTLE_MAX as i32)];
            queries.extend((!revived.is_empty()).then(|| query!(NUDGE)));
            link.commit(&queries).await?;
            Ok(plan.response(self))
        };
        session.transact(AccessMode::Once, deadline, replay).await
    }
}

impl Read for CheckRetry {
    fn query(&self) -> Query<'_> {
        query!(CANDIDATES, uuids(&self.jobs))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<(JobId, RetryRefusal)>, RowError> {
        Ok(plan(rows)?.refusals(self))
    }
}

impl Read for CancelledDependants {
    fn query(&self) -> Query<'_> {
        query!(DEPENDANTS, uuids(&self.jobs), i64::try_from(self.max).unwrap_or(i64::MAX))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<(u64, JobId)>, RowError> {
        rows.iter().map(|row| Ok((unsigned(row.try_get(0)?)?, job_id(row.try_get(1)?)))).collect()
    }
}

impl Read for ReadBursts {
    fn query(&self) -> Query<'_> {
        query!("SELECT unnest(meshwork.with_bursts($1))", uuids(&self.jobs))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<JobId>, RowError> {
        rows.iter().map(|row| Ok(job_id(row.try_get(0)?))).collect()
    }
}
