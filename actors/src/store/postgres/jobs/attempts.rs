//! Executes the requests that record the progress of running attempts and read a job's attempts.

use actix_rt::time::Instant;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::jobs::attempts::{AttemptRecord, ReadAttempts};
use meshwork_protocol::store::{NoteProgress, StoreResult};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, number, unsigned, uuid};
use crate::store::postgres::session::PgSession;
use crate::store::postgres::task::{Task, count};

/// Records the progress of running jobs. It skips locked rows, because a handler's own transaction
/// may be finishing the job.
const NOTE_PROGRESS: &str = "
    WITH runs AS MATERIALIZED (
        SELECT s.id, u.progress
        FROM unnest($1, $2, $3) u(id, token, progress) JOIN meshwork.job_states s ON s.id = ANY (ARRAY[u.id])
        WHERE s.token = u.token AND s.state + 0 = {CLAIMED} AND s.started IS NOT NULL FOR NO KEY UPDATE OF s SKIP LOCKED
    )
    UPDATE meshwork.job_states s SET progress = r.progress FROM runs r WHERE s.id = ANY (ARRAY[r.id]) RETURNING 1";

impl Task for NoteProgress {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<usize> {
        let all = || self.progress.iter();
        let ids: Vec<Uuid> = all().map(|(claim, _)| uuid(&claim.job)).collect();
        let tokens: Vec<i64> = all().map(|(claim, _)| number(claim.token.0)).collect();
        let texts: Vec<String> = all().map(|(_, progress)| progress.to_string()).collect();
        count(session, deadline, &[query!(NOTE_PROGRESS, ids, tokens, texts)]).await
    }
}

const ATTEMPTS: &str = "
    SELECT a.attempt, (SELECT n.id FROM meshwork.nodes n WHERE n.seq = a.node), a.state, a.started_ms, a.ran_ms::bigint, a.at_ms, a.log
    FROM (
        SELECT token, attempt, node, {FAILED} AS state, started_ms, ran_ms, at_ms, log FROM meshwork.attempt_errors WHERE job = $1
        UNION ALL SELECT NULL, attempts, owner, state, started_ms, ran_ms, finished_ms, NULL FROM meshwork.job_states
        WHERE id = $1 AND owner + 0 IS NOT NULL AND replaced_by IS NULL
            AND (state + 0 IN ({SUCCEEDED}, {CANCELLED}) OR state + 0 = {CLAIMED} AND started IS NOT NULL)
    ) a ORDER BY a.token NULLS LAST";

impl Read for ReadAttempts {
    fn query(&self) -> Query<'_> {
        query!(ATTEMPTS, uuid(&self.job))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<AttemptRecord>, RowError> {
        let record = |row: &Row| {
            let (attempt, state): (i32, i32) = (row.try_get(0)?, row.try_get(2)?);
            let mut ends = [JobState::Failed, JobState::Succeeded, JobState::Cancelled].into_iter();
            let outcome =
                ends.find(|it| i32::from(it.number()) == state).unwrap_or(JobState::Running);
            let times = [3, 4, 5].map(|column| unsigned(row.try_get(column).ok()?).ok());
            let (node, log): (&str, Option<&str>) = (row.try_get(1)?, row.try_get(6)?);
            Ok(AttemptRecord::new(
                attempt.try_into()?,
                node.parse()?,
                outcome,
                times,
                log.map(Into::into),
            ))
        };
        rows.iter().map(record).collect()
    }
}
