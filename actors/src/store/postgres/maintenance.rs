//! Maintenance that runs after a request in a separate transaction, so that its failure cannot roll
//! back the request.
//!
//! Releasing the jobs that wait for a finished job is called *settling*. It is normally the last
//! step of the transaction that finishes or inserts a job. Work that cannot be done immediately, or
//! that comes from a user's transaction, is recorded as unsettled. The next claim or lease renewal
//! on any node then calls [`tidy`].

use std::time::Duration;

use actix_rt::time::{Instant, sleep};
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::StoreResult;
use tokio_postgres::Row;
use uuid::Uuid;

use super::connection::{PgConnection, PgError};
use super::query::{Query, query};
use super::rows::uuid;
use super::session::{AccessMode, PgSession, RetryState};
use crate::store::health::log_if_gone;

/// The delay before a retry while another transaction is settling the same debounce key.
const LOCKED_KEY_PAUSE: Duration = Duration::from_millis(2);

const SET_ASIDE: &str = "
    UPDATE ONLY meshwork.job_states s SET state = {DEAD}, error = u.error, finished_ms = c.unix_ms
    FROM unnest($1, $2) u(id, error), meshwork.clock() c WHERE s.id = u.id AND s.state + 0 = {CLAIMED}
    RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited";

/// Cancels expired jobs, and settles any jobs that were left unsettled.
pub(super) async fn tidy(session: &mut PgSession) {
    call_tidy(session, true).await;
}

/// Settles the jobs that were left unsettled.
pub(super) async fn settle_rest(session: &mut PgSession) {
    call_tidy(session, false).await;
}

/// Completes all pending settling for the debounce keys of `jobs`, in as many calls as needed, so
/// that the caller's request can treat each burst as a whole. Returns the extended deadline for
/// that request.
pub(super) async fn catch_up(
    session: &mut PgSession,
    jobs: &[JobId],
    mut deadline: Instant,
) -> StoreResult<Instant> {
    let jobs: Vec<Uuid> = jobs.iter().map(uuid).collect();
    let step = async |conn: &PgConnection, _| {
        Ok(conn.call(query!("SELECT meshwork.catch_up($1)", &*jobs)).await?.try_get(0)?)
    };
    loop {
        match session.run(&mut RetryState::new(AccessMode::Idempotent, deadline), &step).await? {
            None => return Ok(deadline),
            Some(true) => deadline = session.deadline(),
            Some(false) => sleep(LOCKED_KEY_PAUSE).await,
        }
    }
}

async fn call_tidy(session: &mut PgSession, expires: bool) {
    let mut tries = RetryState::new(AccessMode::Idempotent, session.deadline());
    tries.fails_on_lock_timeout = true;
    let tidy = async |conn: &PgConnection, _| {
        let (epoch, memory) = (conn.database.epoch(), conn.database.claim_memo());
        conn.call(query!("SELECT meshwork.tidy($1, $2, $3)", epoch, memory, expires))
            .await
            .map(drop)
    };
    report(session.run(&mut tries, tidy).await);
}

/// Marks claimed jobs as dead because their rows cannot be decoded.
pub(super) async fn set_aside(session: &mut PgSession, jobs: Vec<(Uuid, String)>) {
    if jobs.is_empty() {
        return;
    }
    for (id, error) in &jobs {
        tracing::error!(
            %id,
            error,
            runbook = "docs/runbook/stores.md#unreadable-job",
            "a job's row cannot be read; marking the job as dead",
        );
    }
    let (ids, errors): (Vec<Uuid>, Vec<String>) = jobs.into_iter().unzip();
    let set_aside = async |conn: &PgConnection| {
        let [ended] = conn.run([query!(SET_ASIDE, &*ids, &*errors)]).await?;
        conn.commit(&[leave_unsettled(followed(&ended)?)]).await.map(drop)
    };
    report(session.transact(AccessMode::Idempotent, session.deadline(), set_aside).await);
}

/// Returns the statement that marks `jobs` as unsettled, for [`tidy`] to process.
pub(super) fn leave_unsettled(jobs: Vec<Uuid>) -> Query<'static> {
    query!("INSERT INTO meshwork.unsettled (job) SELECT unnest($1)", jobs)
}

/// Returns the jobs that other jobs may be waiting for. In each row, column 0 is the id, and column
/// 1 is true for such a job.
pub(super) fn followed(rows: &[Row]) -> Result<Vec<Uuid>, PgError> {
    let mut followed = Vec::new();
    for row in rows {
        if row.try_get(1)? {
            followed.push(row.try_get(0)?);
        }
    }
    Ok(followed)
}

fn report(outcome: StoreResult<()>) {
    if let Err(error) = outcome
        && !log_if_gone(&error)
    {
        tracing::warn!(
            %error,
            runbook = "docs/runbook/stores.md#store-fails",
            "failed to process expired and dependent jobs; will retry",
        );
    }
}
