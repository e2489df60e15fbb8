//! Executes the requests that look up the states and outcomes of jobs.

use meshwork_protocol::id::{HandlerName, JobId, Tenant};
use meshwork_protocol::job::Postponement;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::job::{FinalCause, JobState};
use meshwork_protocol::store::jobs::lookup::{failure, outcome};
use meshwork_protocol::store::{JobIdentity, JobRow, Lookup, ReadIdentities};
use rusqlite::{OptionalExtension, Row, RowIndex};

use super::duplicates::or_holder;
use crate::store::sqlite::columns::name;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

pub(crate) const LOOKUP: &str = "
    SELECT j.id, s.state, s.attempts, s.error, s.result, s.cause, s.progress
    FROM jobs j JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1";

impl Operation for Lookup {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut lookup = tx.connection.prepare_cached(LOOKUP)?;
        let mut found = Vec::with_capacity(self.jobs.len());
        for id in &self.jobs {
            let row = or_holder(tx, id, |id| lookup.query_row([id.as_bytes()], job).optional())?;
            found.extend(row.map(|mut row| {
                row.id = *id;
                row
            }));
        }
        Ok(Ok(found))
    }
}

pub(crate) fn job(row: &Row<'_>) -> rusqlite::Result<JobRow> {
    let state = state(row, 1)?;
    let attempts = row.get(2)?;
    let error: Option<String> = row.get(3)?;
    let last_error = failure(state, error.clone()).filter(|_| !state.is_final());
    let recorded =
        outcome(state, FinalCause::from_number(row.get(5)?), attempts, error, row.get(4)?);
    let (id, progress) = (JobId::from_bytes(row.get(0)?), progress(row, 6)?);
    Ok(JobRow { id, state, attempts, recorded, last_error, progress })
}

/// Reads a job's progress from column `at`. Returns `None` if it is missing or malformed.
pub(crate) fn progress(row: &Row<'_>, at: usize) -> rusqlite::Result<Option<Progress>> {
    Ok(row.get_ref(at)?.as_str_or_null()?.and_then(Progress::parse))
}

pub(crate) fn postponement(
    row: &Row<'_>,
    at: impl RowIndex,
) -> rusqlite::Result<Option<Postponement>> {
    Ok(row.get::<_, Option<i16>>(at)?.and_then(Postponement::from_number))
}

pub(crate) fn state(row: &Row<'_>, at: usize) -> rusqlite::Result<JobState> {
    let n: u8 = row.get(at)?;
    JobState::from_number(n).ok_or(rusqlite::Error::IntegralValueOutOfRange(at, n.into()))
}

const IDENTITY: &str = "
    SELECT j.tenant, j.handler, iif(s.fresh_run > 1, j.first_arguments, j.arguments)
    FROM jobs j JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1";

/// Returns the identities of those of `jobs` that exist.
pub(super) fn identities(tx: &Tx<'_>, jobs: &[JobId]) -> rusqlite::Result<Vec<JobIdentity>> {
    let (mut statement, mut found) = (tx.connection.prepare_cached(IDENTITY)?, Vec::new());
    for &id in jobs {
        let identity = statement.query_row([id.as_bytes()], |row| {
            let (tenant, handler) = (name(row, 0, Tenant::new)?, name(row, 1, HandlerName::new)?);
            Ok(JobIdentity { id, tenant, handler, arguments: row.get(2)? })
        });
        found.extend(identity.optional()?);
    }
    Ok(found)
}

impl Operation for ReadIdentities {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        identities(tx, &self.jobs).map(Ok)
    }
}
