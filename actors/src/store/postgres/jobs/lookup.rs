//! Executes the requests that look up the states and outcomes of jobs.

use actix_rt::time::Instant;
use meshwork_protocol::id::{HandlerName, Tenant};
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::job::{FinalCause, JobState};
use meshwork_protocol::store::jobs::lookup::{failure, outcome};
use meshwork_protocol::store::{JobIdentity, JobRow, Lookup, ReadIdentities, StoreResult};
use tokio_postgres::Row;

use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::{Read, server_limit};
use crate::store::postgres::rows::{RowError, job_id, millis, uuid, uuids};
use crate::store::postgres::session::{AccessMode, PgSession, RetryState};
use crate::store::postgres::task::Task;

const LOOKUP: &str = "SELECT * FROM meshwork.look_up($1, $2)";

/// Uses a SQL function for its cached plan: callers wait for this read, and planning it costs more
/// than running it.
impl Task for Lookup {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Vec<JobRow>> {
        let look_up = async |conn: &PgConnection, _: bool| {
            let ids: Vec<_> = self.jobs.iter().map(uuid).collect();
            conn.call_for_rows(query!(LOOKUP, ids, millis(server_limit(deadline)).max(1))).await
        };
        let rows = session.run(&mut RetryState::new(AccessMode::Read, deadline), look_up).await?;
        let jobs: Result<Vec<JobRow>, RowError> = rows.iter().map(job).collect();
        jobs.map_err(|error| session.database.failed(format!("a row cannot be read: {error}")))
    }
}

pub(crate) fn job(row: &Row) -> Result<JobRow, RowError> {
    let state = state(row.try_get(1)?, row.try_get(2)?)?;
    let attempts = u32::try_from(row.try_get::<_, i32>(3)?)?;
    let error: Option<String> = row.try_get(4)?;
    let last_error = failure(state, error.clone()).filter(|_| !state.is_final());
    let result = row.try_get::<_, Option<&str>>(5)?.map(Into::into);
    let cause = u8::try_from(row.try_get::<_, i16>(6)?).ok().and_then(FinalCause::from_number);
    let recorded = outcome(state, cause, attempts, error, result);
    let progress = progress(row, 7)?;
    Ok(JobRow { id: job_id(row.try_get(0)?), state, attempts, recorded, last_error, progress })
}

/// Decodes a job's progress. Returns `None` if it is unset, or if another program wrote an invalid
/// value.
pub(crate) fn progress(row: &Row, at: usize) -> Result<Option<Progress>, RowError> {
    Ok(row.try_get::<_, Option<&str>>(at)?.and_then(Progress::parse))
}

/// Decodes a job's state. A claimed job that has started is `Running`.
pub(crate) fn state(number: i16, has_started: bool) -> Result<JobState, RowError> {
    let state = u8::try_from(number).ok().and_then(JobState::from_number);
    match state.ok_or_else(|| {
        format!("the row's state column holds {number}, which is not a known job state")
    })? {
        JobState::Claimed if has_started => Ok(JobState::Running),
        state => Ok(state),
    }
}

const IDENTITIES: &str = "
    SELECT j.id, j.tenant, j.handler, CASE WHEN s.fresh_run > 1 THEN j.first_arguments ELSE j.arguments END
    FROM unnest($1::uuid[]) WITH ORDINALITY u(id, nth)
    JOIN meshwork.jobs j ON j.id = ANY (ARRAY[u.id]) CROSS JOIN meshwork.state_of(u.id) s
    ORDER BY u.nth";

impl Read for ReadIdentities {
    fn query(&self) -> Query<'_> {
        query!(IDENTITIES, uuids(&self.jobs))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<JobIdentity>, RowError> {
        let identity = |row: &Row| {
            Ok(JobIdentity {
                id: job_id(row.try_get(0)?),
                tenant: Tenant::new(row.try_get::<_, &str>(1)?)?,
                handler: HandlerName::new(row.try_get::<_, &str>(2)?)?,
                arguments: row.try_get::<_, Option<&str>>(3)?.map(Into::into),
            })
        };
        rows.iter().map(identity).collect()
    }
}
