//! Releases the jobs that wait for a finished job: its dependants, and the next job with its serial
//! key.
//!
//! This is normally the last step of the transaction that finishes or inserts a job. Work that
//! cannot be done immediately, or that comes from a user's transaction, is recorded as unsettled.
//! The next claim or lease renewal on any node processes it in a separate transaction, so a failure
//! cannot cost that node its lease or its claims.

use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::limits::{EXPIRE_MAX, SETTLE_MAX};
use tokio_postgres::Row;
use uuid::Uuid;

use super::session::{Limits, Session, Step, Trouble, Tx, step};
use crate::store::health::log_if_gone;

/// Whether jobs have expired, or are unsettled.
macro_rules! is_untidy {
    () => {
        "(EXISTS (SELECT FROM meshwork.unsettled) OR EXISTS (
            SELECT FROM meshwork.clock() c
            CROSS JOIN LATERAL (VALUES (0, c.unix_ms), (1, c.steady_ms)) k(expires_by, now_ms)
            CROSS JOIN LATERAL (
                SELECT FROM meshwork.job_states s
                WHERE s.expires_by = k.expires_by AND s.expires_ms <= k.now_ms AND s.expires_ms IS NOT NULL
                    AND s.state IN (0, 1, 2) AND s.started IS NULL LIMIT 1
            ) late
        ))"
    };
}
pub(super) use is_untidy;

pub(super) const IS_UNTIDY: &str = concat!("SELECT ", is_untidy!());
/// Ends jobs that nobody has begun in time, up to `$1` by each clock.
pub(super) const EXPIRE: &str = "
    WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock()),
    late AS MATERIALIZED (
        SELECT l.id FROM c
        CROSS JOIN LATERAL (VALUES (0, c.unix_ms), (1, c.steady_ms)) k(expires_by, now_ms)
        CROSS JOIN LATERAL (
            SELECT s.id FROM meshwork.job_states s
            WHERE s.expires_ms IS NOT NULL AND s.state IN (0, 1, 2) AND s.expires_by = k.expires_by
                AND s.expires_ms <= k.now_ms AND s.started IS NULL
            ORDER BY s.expires_ms LIMIT $1 FOR UPDATE SKIP LOCKED
        ) l
    )
    UPDATE meshwork.job_states s SET state = 7, cause = 2, owner = NULL, finished_ms = c.unix_ms
    FROM c, late WHERE s.id = late.id RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited";
const SETTLE: &str = "SELECT 1 FROM meshwork.settle($1::uuid[], $2::int)";
const SETTLE_REST: &str = "SELECT 1 FROM meshwork.settle_rest($1::uuid[], $2::int)";
const LEAVE: &str = "INSERT INTO meshwork.unsettled (job) SELECT unnest($1::uuid[])";

/// Settles what these jobs mean to others, which have ended or come. The last statement of its transaction.
pub(super) fn settle(jobs: Vec<Uuid>) -> Step<'static> {
    step!(SETTLE, jobs, SETTLE_MAX as i32)
}

/// Leaves that to the next claim or renewal.
pub(super) fn leave(jobs: Vec<Uuid>) -> Step<'static> {
    step!(LEAVE, jobs)
}

/// Those jobs that others may wait for, of a statement's answer that has them and whether any may.
pub(super) fn followed(ended: &[Row]) -> Result<Vec<Uuid>, Trouble> {
    let mut followed = Vec::new();
    for row in ended {
        if row.try_get(1)? {
            followed.push(row.try_get(0)?);
        }
    }
    Ok(followed)
}

/// Ends what has expired, and settles what was left. Where that fails, the next claim or renewal does it.
pub(super) async fn tidy(session: &mut Session) {
    tell(session.transact_within(Limits::HASTY, async |tx| tidy_all(tx).await).await);
}

/// The same, for who has not looked whether there is anything to do.
pub(super) async fn tidy_if_needed(session: &mut Session) {
    let tidied = session.transact_within(Limits::HASTY, async |tx| {
        let [asked] = tx.run([step!(IS_UNTIDY)]).await?;
        match asked.first().map_or(Ok(false), |row| row.try_get(0))? {
            true => tidy_all(tx).await,
            false => Ok(()),
        }
    });
    tell(tidied.await);
}

/// Settles what was left.
pub(super) async fn settle_rest(session: &mut Session, limits: Limits) {
    let settled = async |tx: &mut Tx<'_>| settle_all(tx, Vec::new()).await;
    tell(session.transact_within(limits, settled).await);
}

async fn tidy_all(tx: &mut Tx<'_>) -> Result<(), Trouble> {
    let [expired] = tx.run([step!(EXPIRE, EXPIRE_MAX as i64)]).await?;
    settle_all(tx, followed(&expired)?).await
}

async fn settle_all(tx: &mut Tx<'_>, ended: Vec<Uuid>) -> Result<(), Trouble> {
    tx.run([step!(SETTLE_REST, ended, SETTLE_MAX as i32)]).await?;
    Ok(())
}

fn tell(settled: StoreResult<()>) {
    if let Err(error) = settled
        && !log_if_gone(&error)
    {
        tracing::warn!(
            %error,
            runbook = "docs/RUNBOOK.md#store-fails",
            "failed to process expired and dependent jobs; will retry",
        );
    }
}
