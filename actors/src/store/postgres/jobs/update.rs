//! Changes the priority, queue and start time of waiting jobs. Like the other
//! [bulk actions](super::bulk), an update of several jobs skips locked rows.

use std::collections::HashMap;

use actix_rt::time::Instant;
use meshwork_protocol::id::{JobId, QueueName};
use meshwork_protocol::store::clock::{ClockKind, DueTime};
use meshwork_protocol::store::jobs::update::{UpdateCandidate, UpdatePlan, UpdateRefusal};
use meshwork_protocol::store::{CheckUpdate, JobUpdate, StoreResult, StoreTime, UpdateJobs};
use tokio_postgres::Row;
use uuid::Uuid;

use super::bulk::AWAIT_SINGLE;
use super::lookup::state;
use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::maintenance::{catch_up, settle_rest};
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, job_id, number, unsigned, uuid, uuids};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;

/// Locks the unfinished jobs among `$1` that have not started. A job in lane 0 is skipped, because
/// `tidy` may be about to give it the lane of its old queue.
const LOCK: &str = "
    SELECT s.id FROM ONLY meshwork.job_states s
    WHERE s.id = ANY ($1) AND s.state + 0 IN ({UNFINISHED}) AND (s.state + 0 <> {CLAIMED} OR s.started IS NULL) AND s.handler + 0 <> 0
    FOR NO KEY UPDATE SKIP LOCKED";
const CANDIDATES: &str = "
    WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock())
    SELECT s.id, c.unix_ms, c.steady_ms, s.state, s.priority,
        CASE WHEN (s.inherits & 1 = 1) IS NOT TRUE THEN coalesce(j.queue, 'default') END AS queue,
        s.due_by, s.due_ms, s.expires_by, s.expires_ms, s.due_by = {PARKED} AND s.state <> {CLAIMED} AS is_parked,
        s.error IS NOT NULL AS has_error, s.has_steps IS TRUE AND meshwork.has_journal(s.id) AS has_journal,
        s.is_message IS TRUE OR {IS_TIMER(j.origin)} AS is_for_actor, j.debounce_key IS NOT NULL AS is_debounced, s.replaced_by
    FROM c CROSS JOIN ONLY meshwork.job_states s
    CROSS JOIN LATERAL (SELECT j.queue, j.origin, j.debounce_key FROM meshwork.jobs j WHERE j.id = s.id OFFSET 0) j
    WHERE s.id = ANY ($1) AND s.state + 0 IN ({UNFINISHED}) AND (s.state + 0 <> {CLAIMED} OR s.started IS NULL)";
/// Writes the plans. A job that has yet to inherit its attempts stays in the lane of such jobs.
const WRITE: &str = "
    WITH u AS MATERIALIZED (
        SELECT * FROM unnest($1, $2, $3, $4, $5, $6, $7, $8) u(id, priority, queue, start_ms, state, due_ms, clock, is_parked)
    ),
    specs AS (
        UPDATE meshwork.jobs j SET priority = u.priority,
            queue = CASE WHEN u.queue IS NULL THEN j.queue ELSE nullif(u.queue, 'default') END,
            run_at_ms = coalesce(u.start_ms, j.run_at_ms), delay_ms = CASE WHEN u.start_ms IS NULL THEN j.delay_ms END
        FROM u WHERE j.id = ANY (ARRAY[u.id])
    )
    UPDATE ONLY meshwork.job_states s SET priority = u.priority,
        queue = CASE WHEN u.queue IS NULL THEN s.queue ELSE nullif(u.queue, 'default') END,
        handler = CASE WHEN u.queue IS NULL OR s.inherits & 2 = 2 THEN s.handler
            ELSE meshwork.lane((SELECT j.handler FROM meshwork.jobs j WHERE j.id = s.id), u.queue) END,
        inherits = CASE WHEN u.queue IS NULL THEN s.inherits ELSE nullif(s.inherits & 2, 0) END,
        state = u.state, due_ms = u.due_ms,
        due_by = CASE WHEN u.is_parked THEN s.due_by ELSE (s.due_by & ({BEHIND} | {BLOCKED})) | u.clock END,
        owner = NULL, token = s.token + (s.state = {CLAIMED})::integer
    FROM u WHERE s.id = ANY (ARRAY[u.id])";
/// Nudges all nodes with the priority `$1`, so that a node with a full deque makes room for the jobs.
const NUDGE_AT: &str = "SELECT 1 FROM pg_notify('meshwork', format('sql %s 0', $1))";

type Plans = HashMap<JobId, Result<Option<UpdatePlan>, UpdateRefusal>>;

fn due_time(row: &Row, clock: &str, ms: &str) -> Result<Option<DueTime>, RowError> {
    let Some(ms) = row.try_get::<_, Option<i64>>(ms)? else { return Ok(None) };
    let is_monotonic = row.try_get::<_, i16>(clock)? & ClockKind::Monotonic as i16 != 0;
    let clock = if is_monotonic { ClockKind::Monotonic } else { ClockKind::Wall };
    // SQL can enqueue a job with an expiry before 1970.
    Ok(Some(DueTime { clock, ms: ms.max(0).unsigned_abs() }))
}

/// Plans `update` for each row of [`CANDIDATES`].
fn plans(update: &JobUpdate, rows: &[Row]) -> Result<Plans, RowError> {
    let plan = |row: &Row| {
        let job = UpdateCandidate {
            state: state(row.try_get("state")?, false)?,
            priority: row.try_get("priority")?,
            queue: row.try_get::<_, Option<&str>>("queue")?.map(QueueName::new).transpose()?,
            due: due_time(row, "due_by", "due_ms")?.ok_or("a job has no due time")?,
            expires: due_time(row, "expires_by", "expires_ms")?,
            is_parked: row.try_get("is_parked")?,
            has_error: row.try_get("has_error")?,
            has_journal: row.try_get("has_journal")?,
            is_for_actor: row.try_get("is_for_actor")?,
            is_debounced: row.try_get("is_debounced")?,
            replaced_by: row.try_get::<_, Option<Uuid>>("replaced_by")?.map(job_id),
        };
        let now = StoreTime {
            unix_ms: unsigned(row.try_get("unix_ms")?)?,
            monotonic_ms: unsigned(row.try_get("steady_ms")?)?,
        };
        Ok((job_id(row.try_get("id")?), update.plan(&job, now)))
    };
    rows.iter().map(plan).collect()
}

/// Returns the statements that write `plans` and nudge the nodes. The nudge is sent even if no job
/// changes, because a claim may have skipped the locked rows.
fn write(plans: &Plans) -> [Query<'_>; 2] {
    let (ids, plans): (Vec<Uuid>, Vec<&UpdatePlan>) = plans
        .iter()
        .filter_map(|(job, plan)| Some((uuid(job), plan.as_ref().ok()?.as_ref()?)))
        .unzip();
    let each = || plans.iter().copied();
    let write = query!(
        WRITE,
        ids,
        each().map(|it| it.priority).collect::<Vec<_>>(),
        each().map(|it| it.queue.as_ref().map(QueueName::as_str)).collect::<Vec<_>>(),
        each().map(|it| it.start_ms.map(number)).collect::<Vec<_>>(),
        each().map(|it| i16::from(it.state.number())).collect::<Vec<_>>(),
        each().map(|it| number(it.due.ms)).collect::<Vec<_>>(),
        each().map(|it| it.due.clock as i16).collect::<Vec<_>>(),
        each().map(|it| it.is_parked).collect::<Vec<_>>(),
    );
    [write, query!(NUDGE_AT, each().map(|it| it.priority).max().unwrap_or(i16::MIN))]
}

impl Task for UpdateJobs {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Vec<JobId>> {
        // Settle first, which gives a job enqueued through SQL its lane.
        settle_rest(session).await;
        let deadline = catch_up(session, &self.jobs, deadline).await?;
        let ids = uuids(&self.jobs);
        let update = async |conn: &PgConnection| {
            let [_, locked] = conn.run([query!(AWAIT_SINGLE, &*ids), query!(LOCK, &*ids)]).await?;
            if locked.is_empty() {
                return Ok(Vec::new());
            }
            let locked = locked.iter().map(|row| row.try_get(0));
            let locked = locked.collect::<Result<Vec<Uuid>, _>>()?;
            let [candidates] = conn.run([query!(CANDIDATES, locked)]).await?;
            let plans = plans(&self.update, &candidates)?;
            conn.commit(&write(&plans)).await?;
            let is_updated = |job: &JobId| plans.get(job).is_some_and(Result::is_ok);
            Ok(self.jobs.iter().copied().filter(is_updated).collect())
        };
        session.transact(AccessMode::Once, deadline, update).await
    }
}

impl Read for CheckUpdate {
    fn query(&self) -> Query<'_> {
        query!(CANDIDATES, uuids(&self.0.jobs))
    }

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError> {
        let plans = plans(&self.0.update, rows)?;
        let check = |job: &JobId| Some((*job, plans.get(job)?.clone().map(|it| it.is_some())));
        Ok(self.0.jobs.iter().filter_map(check).collect())
    }
}
