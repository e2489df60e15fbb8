//! Reads complete job records, as returned by a claim.

use std::time::Duration;

use meshwork_protocol::id::{FencingToken, HandlerName, JobId, NodeId, QueueName, Tenant};
use meshwork_protocol::job::costs::LimitCosts;
use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{
    ClaimedJob, Debounce, Due, JobSpec, Overrides, Permit, RetryPolicy, Terms,
};
use meshwork_protocol::store::bounds::NUMBER_MAX;
use rusqlite::Row;

use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::Tx;

/// Selects the columns that [`claimed_job`] reads.
macro_rules! claimed_job {
    ($arguments:literal, $from:literal) => {
        concat!(
            "SELECT s.token, s.attempts, j.id, j.handler, ",
            $arguments,
            ", j.key, j.tenant, j.priority,
                j.run_at_ms, j.delay_ms, j.max_attempts, j.pinned, j.origin, j.enqueued_ms,
                j.backoff_ms, j.backoff_max_ms, j.timeout_ms, s.due_ms,
                j.at_most_once, s.unique_key, j.expires_at_ms, j.expires_after_ms,
                coalesce(s.serial_key, s.deferred_key),
                s.suspect, j.queue, j.trace, s.limit_key, s.has_steps,
                s.debounce_key, s.debounce_max_ms, j.metadata, s.failing_ms, s.limit_costs ",
            $from
        )
    };
}

pub(crate) const BY_SEQ: &str = claimed_job!(
    "j.arguments",
    "FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq WHERE s.seq = ?1"
);
pub(crate) const BY_ID: &str = claimed_job!(
    "j.arguments",
    "FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1"
);
pub(crate) const WITHOUT_ARGUMENTS: &str =
    claimed_job!("''", "FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1");

/// Reads a row of one of the statements above.
pub(crate) fn claimed_job(tx: &Tx<'_>, row: &Row<'_>) -> rusqlite::Result<ClaimedJob> {
    let spec = JobSpec {
        id: JobId::from_bytes(row.get(2)?),
        handler: name(row, 3, HandlerName::new)?,
        arguments: row.get(4)?,
        key: row.get(5)?,
        tenant: name(row, 6, Tenant::new)?,
        priority: row.get(7)?,
        due: due(row, 8)?.filter(|due| *due != Due::At { unix_ms: 0 }).unwrap_or_default(),
        max_attempts: row.get(10)?,
        pinned: row.get(11)?,
        origin: name(row, 12, NodeId::new)?,
        enqueued_ms: unsigned(row, 13)?,
        overrides: overrides(row)?,
        terms: terms(row)?,
    };
    let attempts: u32 = row.get(1)?;
    let due_ms = unsigned(row, 17)?;
    let failing_ms: Option<i64> = row.get(31)?;
    Ok(ClaimedJob {
        spec: spec.into(),
        token: FencingToken(unsigned(row, 0)?),
        attempt: attempts.saturating_add(1),
        due_for: Duration::from_millis(tx.now.monotonic_ms.saturating_sub(due_ms)),
        failing_for: Duration::from_millis(
            failing_ms.map_or(0, |ms| tx.now.monotonic_ms.saturating_sub(ms.unsigned_abs())),
        ),
        started_in: None,
        is_suspect: row.get(23)?,
        permit: Permit::None,
        has_steps: row.get(27)?,
    })
}

/// Reads a wall-clock time from column `at`, or a delay from the next column.
fn due(row: &Row<'_>, at: usize) -> rusqlite::Result<Option<Due>> {
    let ms = |at| -> rusqlite::Result<Option<u64>> {
        Ok(row.get::<_, Option<i64>>(at)?.map(i64::unsigned_abs))
    };
    let delay = ms(at + 1)?.map(|ms| Due::After { ms });
    Ok(delay.or(ms(at)?.map(|unix_ms| Due::At { unix_ms })))
}

/// Converts `due` to its two columns: a wall-clock time and a delay.
pub(crate) fn due_columns(due: Due) -> (i64, Option<i64>) {
    match due {
        Due::AtOnce => (0, None),
        Due::At { unix_ms } => (number(unix_ms.min(NUMBER_MAX)), None),
        Due::After { ms } => (0, Some(number(ms.min(NUMBER_MAX)))),
    }
}

fn terms(row: &Row<'_>) -> rusqlite::Result<Terms> {
    let limit_costs = limit_costs(row, 32)?;
    Ok(Terms {
        at_most_once: row.get(18)?,
        unique: row.get(19)?,
        expires: due(row, 20)?,
        serial: row.get(22)?,
        limit: if limit_costs.is_none() { row.get(26)? } else { None },
        limit_costs,
        trace: row.get_ref(25)?.as_str_or_null()?.and_then(TraceContext::parse),
        debounce: debounce(row, 28)?,
        metadata: row.get_ref(30)?.as_str_or_null()?.and_then(Metadata::from_json),
        after: None,
        named_by: None,
        inherits: Default::default(),
        queue: row
            .get_ref(24)?
            .as_str_or_null()?
            .map(|_| name(row, 24, QueueName::new))
            .transpose()?,
    })
}

/// Reads a job's limit keys with costs from column `at`.
pub(crate) fn limit_costs(row: &Row<'_>, at: usize) -> rusqlite::Result<Option<LimitCosts>> {
    let costs = row.get_ref(at)?.as_str_or_null()?.map(serde_json::from_str).transpose();
    costs.map_err(|e| {
        rusqlite::Error::FromSqlConversionFailure(at, rusqlite::types::Type::Text, e.into())
    })
}

/// Reads the debounce key from column `at`, where it is prefixed with the tenant and handler, and
/// the maximum delay from the next column.
fn debounce(row: &Row<'_>, at: usize) -> rusqlite::Result<Option<Debounce>> {
    let Some(scoped) = row.get_ref(at)?.as_str_or_null()? else { return Ok(None) };
    let key = scoped.splitn(3, ' ').nth(2).map(Into::into);
    let max_ms = row.get::<_, Option<i64>>(at + 1)?.map(i64::unsigned_abs);
    Ok(Debounce::stored(key, due(row, 8)?.unwrap_or_default(), max_ms))
}

fn overrides(row: &Row<'_>) -> rusqlite::Result<Overrides> {
    let at = |column| -> rusqlite::Result<Option<Duration>> {
        let ms: Option<i64> = row.get(column)?;
        Ok(ms.map(|ms| Duration::from_millis(ms.unsigned_abs())))
    };
    let retry = at(14)?.zip(at(15)?);
    let retry = retry.map(|(backoff, backoff_max)| RetryPolicy { backoff, backoff_max });
    Ok(Overrides { retry, timeout: at(16)? })
}

/// Converts a duration to a column value in milliseconds.
pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
