//! Reads the attempts of a job, and lists old jobs for the sweeps of retention rules.

use meshwork_protocol::job::JobState;
use meshwork_protocol::store::attempts::{AttemptRecord, ReadAttempts};
use meshwork_protocol::store::retention_rules::{ListEnded, PruneCandidate};
use tokio_postgres::Row;

use super::reads::Read;
use super::rows::{RowError, job_id, millis, number, unsigned, uuid};
use super::step::{Query, query};

const ATTEMPTS: &str = "
    SELECT a.attempt, (SELECT n.id FROM meshwork.nodes n WHERE n.seq = a.node), a.state, a.started_ms, a.ran_ms::bigint, a.at_ms, a.log
    FROM (
        SELECT token, attempt, node, {FAILED} AS state, started_ms, ran_ms, at_ms, log FROM meshwork.attempt_errors WHERE job = $1
        UNION ALL SELECT NULL, attempts, owner, state, started_ms, ran_ms, finished_ms, NULL FROM meshwork.job_states
        WHERE id = $1 AND owner + 0 IS NOT NULL AND replaced_by IS NULL
            AND (state + 0 IN ({SUCCEEDED}, {CANCELLED}) OR state + 0 = {CLAIMED} AND started IS NOT NULL)
    ) a ORDER BY a.token NULLS LAST";
/// Lists finished jobs by completion time, by the rule of `StoreTime::ended_from`.
const ENDED: &str = "
    SELECT s.finished_ms, s.id, j.handler, coalesce(j.queue, 'default') FROM (
        SELECT s.id, s.finished_ms FROM meshwork.job_states s
        WHERE s.state = $1 AND s.finished_ms <= (SELECT unix_ms - $2 FROM meshwork.clock())
            AND s.finished_ms >= (SELECT CASE WHEN $3 > unix_ms THEN 0 ELSE $3 END FROM meshwork.clock())
            AND NOT s.finished_ms <@ (SELECT int8range(steady_ms - $2, steady_ms, '(]') FROM meshwork.clock())
        ORDER BY s.finished_ms FETCH FIRST $4 ROWS WITH TIES
    ) s JOIN meshwork.jobs j ON j.id = ANY (ARRAY[s.id]) ORDER BY s.finished_ms";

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
