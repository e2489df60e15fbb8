//! Read-only requests. Each uses its own pooled connection, so a slow read does not delay writes.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::timeout;
use meshwork_protocol::handlers::HandlerSet;
use meshwork_protocol::id::{FencingToken, HandlerName};
use meshwork_protocol::job::{Cause, Claim, JobState};
use meshwork_protocol::progress::Progress;
use meshwork_protocol::store::limits::PREREQUISITES_PAGE_MAX;
use meshwork_protocol::store::rules::outcome;
use meshwork_protocol::store::{
    ClaimsOf, CountJobs, Counts, HandlersOf, JobRow, Lookup, NextDue, PrerequisitePage,
    ReadPrerequisites, Request, StoreError, StoreResult, Unserved, UnservedHandler, Upcoming,
};
use tokio::sync::{Semaphore, TryAcquireError};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::lane::Pending;
use super::place::{Place, explain};
use super::rows::{RowError, job_id, number, unsigned, uuid};
use crate::store::limits::READS_MAX;

pub(super) const CLAIMS_OF: &str = "
    SELECT s.id, s.token FROM meshwork.job_states s
    WHERE s.owner = (SELECT n.seq FROM meshwork.nodes n WHERE n.id = $1 AND n.generation = $2)
        AND s.state = 2 AND s.started IS NULL ORDER BY s.seq";
pub(super) const LOOKUP: &str = "
    SELECT s.id, s.state, s.started IS NOT NULL, s.attempts, s.error, s.result, s.cause,
        s.progress
    FROM unnest($1::uuid[]) WITH ORDINALITY u(id, nth) JOIN meshwork.job_states s ON s.id = u.id
    ORDER BY u.nth";
pub(super) const PREREQUISITES: &str = "
    SELECT s.id, s.state, s.started IS NOT NULL, s.attempts, s.error, s.result, s.cause, s.progress, p.nth
    FROM meshwork.prerequisites p JOIN meshwork.job_states s ON s.id = p.other
    WHERE p.job = $1 AND p.nth >= $2::bigint ORDER BY p.nth LIMIT $3";
pub(super) const NEXT_DUE: &str = "
    SELECT min((
        SELECT s.due_ms FROM meshwork.job_states s
        WHERE s.state IN (0, 5) AND s.handler = h.handler AND s.due_by = 0 ORDER BY s.due_ms LIMIT 1
    )) - min(c.unix_ms), min((
        SELECT s.due_ms FROM meshwork.job_states s
        WHERE s.state IN (0, 5) AND s.handler = h.handler AND s.due_by = 1 ORDER BY s.due_ms LIMIT 1
    )) - min(c.steady_ms), max((
        SELECT s.priority FROM meshwork.job_states s
        WHERE s.state = 1 AND s.handler + 0 = h.handler ORDER BY s.priority DESC LIMIT 1
    ))
    FROM meshwork.nodes n JOIN meshwork.handlers_of_sets h ON h.digest = n.handlers
    CROSS JOIN meshwork.clock() c
    WHERE n.id = $1 AND h.handler <> ALL (ARRAY(SELECT handler FROM meshwork.paused_handlers))";
pub(super) const UNSERVED: &str = "
    SELECT h.name, sum((
        SELECT count(*) FROM meshwork.job_states s WHERE s.state = 1 AND s.handler + 0 = h.seq
    ) + (
        SELECT count(*) FROM meshwork.job_states s WHERE s.state IN (0, 5) AND s.handler = h.seq
    ))::bigint
    FROM meshwork.handlers h WHERE NOT EXISTS (
        SELECT FROM meshwork.handlers_of_sets s WHERE s.digest = ANY ($1::bigint[]) AND s.handler = h.seq
    ) GROUP BY h.name ORDER BY h.name";

/// A request that changes nothing.
pub(super) trait Read: Request {
    fn sql(&self) -> &'static str;

    fn values(&self) -> Vec<Box<dyn ToSql + Sync + '_>>;

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError>;
}

/// The entrance to the pool.
#[derive(Clone)]
pub(super) struct Reads {
    place: Place,
    in_flight: Arc<Semaphore>,
}

impl Reads {
    pub(super) fn new(place: Place) -> Self {
        Self { place, in_flight: Arc::new(Semaphore::new(READS_MAX)) }
    }

    /// Answers a read, when the future is done; or refuses it.
    pub(super) fn start<R: Read>(&self, asked: Pending<R>) -> impl Future<Output = ()> + use<R> {
        let Self { place, in_flight } = self.clone();
        async move {
            let answer = match in_flight.try_acquire() {
                Ok(_permit) => {
                    let limit = place.options().busy_wait;
                    let read = timeout(limit, read(&place, &asked.request)).await;
                    read.unwrap_or_else(|_| {
                        Err(failed(&place, &format!("no response within {limit:?}")))
                    })
                }
                Err(TryAcquireError::NoPermits) => Err(StoreError::Busy(format!(
                    "{READS_MAX} reads are already waiting for the database, which is the \
                         limit; try again later"
                ))),
                Err(TryAcquireError::Closed) => Err(StoreError::Stopped),
            };
            asked.answer(answer);
        }
    }

    /// Lets nothing more in, and returns when all is answered.
    pub(super) async fn close(&self) {
        let all = self.in_flight.acquire_many(READS_MAX as u32).await;
        self.in_flight.close();
        drop(all);
        self.place.pool().close();
    }
}

async fn read<R: Read>(place: &Place, request: &R) -> StoreResult<R::Response> {
    let client = place.pool().get().await.map_err(|e| failed(place, &e.to_string()))?;
    let rows = async {
        let statement = client.prepare_cached(request.sql()).await?;
        let values = request.values();
        let values: Vec<&(dyn ToSql + Sync)> = values.iter().map(|value| &**value).collect();
        client.query(&statement, &values).await
    };
    let rows = rows.await.map_err(|e| failed(place, &explain(&e)))?;
    request.response(&rows).map_err(|e| failed(place, &format!("a row cannot be read: {e}")))
}

fn failed(place: &Place, reason: &str) -> StoreError {
    StoreError::Failed(format!("{}: {reason}", place.options()))
}

impl Read for ClaimsOf {
    fn sql(&self) -> &'static str {
        CLAIMS_OF
    }

    fn values(&self) -> Vec<Box<dyn ToSql + Sync + '_>> {
        vec![Box::new(self.owner.node.as_str()), Box::new(number(self.owner.generation.0))]
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<Claim>, RowError> {
        let claim = |row: &Row| {
            Ok(Claim {
                job: job_id(row.try_get(0)?),
                token: FencingToken(unsigned(row.try_get(1)?)?),
            })
        };
        rows.iter().map(claim).collect()
    }
}

impl Read for Lookup {
    fn sql(&self) -> &'static str {
        LOOKUP
    }

    fn values(&self) -> Vec<Box<dyn ToSql + Sync + '_>> {
        vec![Box::new(self.jobs.iter().map(uuid).collect::<Vec<_>>())]
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<JobRow>, RowError> {
        rows.iter().map(job).collect()
    }
}

fn job(row: &Row) -> Result<JobRow, RowError> {
    let state = state(row.try_get(1)?, row.try_get(2)?)?;
    let attempts = u32::try_from(row.try_get::<_, i32>(3)?)?;
    let error: Option<String> = row.try_get(4)?;
    let last_error = error.clone().filter(|_| !state.is_final());
    let result = row.try_get::<_, Option<&str>>(5)?.map(Into::into);
    let cause = u8::try_from(row.try_get::<_, i16>(6)?).ok().and_then(Cause::from_number);
    let recorded = outcome(state, cause, attempts, error, result);
    let progress = progress(row, 7)?;
    Ok(JobRow { id: job_id(row.try_get(0)?), state, attempts, recorded, last_error, progress })
}

/// How far a job is; nothing, where somebody else has written there.
pub(super) fn progress(row: &Row, at: usize) -> Result<Option<Progress>, RowError> {
    Ok(row.try_get::<_, Option<&str>>(at)?.and_then(Progress::parse))
}

/// The state of a row: what is claimed and has started runs.
pub(super) fn state(number: i16, has_started: bool) -> Result<JobState, RowError> {
    let state = u8::try_from(number).ok().and_then(JobState::from_number);
    match state.ok_or_else(|| {
        format!("the row's state column holds {number}, which is not a known job state")
    })? {
        JobState::Claimed if has_started => Ok(JobState::Running),
        state => Ok(state),
    }
}

impl Read for ReadPrerequisites {
    fn sql(&self) -> &'static str {
        PREREQUISITES
    }

    fn values(&self) -> Vec<Box<dyn ToSql + Sync + '_>> {
        let max = self.max.clamp(1, PREREQUISITES_PAGE_MAX) as i64;
        vec![Box::new(uuid(&self.job)), Box::new(i64::from(self.from)), Box::new(max)]
    }

    fn response(&self, rows: &[Row]) -> Result<PrerequisitePage, RowError> {
        let jobs = rows.iter().map(job).collect::<Result<_, _>>()?;
        let last = rows.last().filter(|_| rows.len() == self.max.clamp(1, PREREQUISITES_PAGE_MAX));
        let nth = |row: &Row| Ok::<_, RowError>(u32::try_from(row.try_get::<_, i32>(8)?)?);
        Ok(PrerequisitePage { jobs, next: last.map(nth).transpose()?.map(|nth| nth + 1) })
    }
}

impl Read for CountJobs {
    fn sql(&self) -> &'static str {
        "
        SELECT state, state = 2 AND started IS NOT NULL AS runs, count(*) FROM meshwork.job_states
        GROUP BY state, runs"
    }

    fn values(&self) -> Vec<Box<dyn ToSql + Sync + '_>> {
        Vec::new()
    }

    fn response(&self, rows: &[Row]) -> Result<Counts, RowError> {
        let mut counts = Counts::default();
        for row in rows {
            counts.set(state(row.try_get(0)?, row.try_get(1)?)?, unsigned(row.try_get(2)?)?);
        }
        Ok(counts)
    }
}

impl Read for NextDue {
    fn sql(&self) -> &'static str {
        NEXT_DUE
    }

    fn values(&self) -> Vec<Box<dyn ToSql + Sync + '_>> {
        vec![Box::new(self.node.as_str())]
    }

    fn response(&self, rows: &[Row]) -> Result<Upcoming, RowError> {
        let Some(row) = rows.first() else { return Ok(Upcoming::default()) };
        let waits: [Option<i64>; 2] = [row.try_get(0)?, row.try_get(1)?];
        let due_in = waits.into_iter().flatten().min();
        let due_in = due_in.map(|ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0)));
        Ok(Upcoming { due_in, highest: row.try_get(2)? })
    }
}

impl Read for HandlersOf {
    fn sql(&self) -> &'static str {
        "
        SELECT h.name FROM meshwork.handler_sets s JOIN meshwork.handlers h ON h.seq = s.handler
        WHERE s.digest = $1"
    }

    fn values(&self) -> Vec<Box<dyn ToSql + Sync + '_>> {
        vec![Box::new(number(self.digest.0))]
    }

    fn response(&self, rows: &[Row]) -> Result<Option<HandlerSet>, RowError> {
        let name = |row: &Row| Ok::<_, RowError>(HandlerName::new(row.try_get::<_, &str>(0)?)?);
        let names = rows.iter().map(name).collect::<Result<Vec<_>, _>>()?;
        // What another program made of the rows is no set that a node registered.
        Ok(HandlerSet::new(names).ok().filter(|set| set.digest() == self.digest))
    }
}

impl Read for Unserved {
    fn sql(&self) -> &'static str {
        UNSERVED
    }

    fn values(&self) -> Vec<Box<dyn ToSql + Sync + '_>> {
        vec![Box::new(self.by.iter().map(|digest| number(digest.0)).collect::<Vec<_>>())]
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<UnservedHandler>, RowError> {
        let read = |row: &Row| {
            let handler = HandlerName::new(row.try_get::<_, &str>(0)?)?;
            Ok(UnservedHandler { handler, waiting: unsigned(row.try_get(1)?)? })
        };
        let rows =
            rows.iter().map(read).filter(|row| row.as_ref().map_or(true, |row| row.waiting > 0));
        rows.collect()
    }
}
