//! Converts between PostgreSQL rows and protocol types.
//!
//! PostgreSQL integers are signed, and text columns may hold anything except NUL bytes, so values
//! need checking.

use std::time::Duration;

use meshwork_protocol::id::{FencingToken, HandlerName, JobId, NodeId, QueueName, Tenant};
use meshwork_protocol::job::{ClaimedJob, Due, JobSpec, Overrides, RetryPolicy, Terms};
use meshwork_protocol::trace::TraceContext;
use tokio_postgres::Row;
use uuid::Uuid;

/// The columns of a whole job, as [`claimed_job`] reads them; of the tables `j`, `s`, and the clock `c`.
macro_rules! whole_job {
    () => {
        "s.id, s.token, s.attempts, greatest(c.steady_ms - s.due_ms, 0), j.handler, j.arguments, j.key,
         j.tenant, j.priority, j.run_at_ms, j.delay_ms, j.max_attempts, j.pinned, j.origin,
         j.enqueued_ms, j.backoff_ms, j.backoff_max_ms, j.timeout_ms, j.at_most_once, s.unique_key,
         j.expires_at_ms, j.expires_after_ms, s.serial_key, s.suspect, j.queue, j.trace"
    };
}
pub(super) use whole_job;

/// Why a row is none of ours: somebody has written to it.
pub(super) type RowError = Box<dyn std::error::Error + Send + Sync>;

/// A number to be written. One that is too great matches no row.
pub(super) fn number(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(-1)
}

/// A number that is never negative.
pub(super) fn unsigned(n: i64) -> Result<u64, RowError> {
    Ok(u64::try_from(n)?)
}

/// A duration as a column has it.
pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// A job's id, to be written.
pub(super) fn uuid(id: &JobId) -> Uuid {
    Uuid::from_bytes(*id.as_bytes())
}

/// A job's id, as it was read.
pub(super) fn job_id(id: Uuid) -> JobId {
    JobId::from_bytes(id.into_bytes())
}

/// An error's text, without what no column can hold.
pub(super) fn text(text: &str) -> std::borrow::Cow<'_, str> {
    if text.contains('\0') { text.replace('\0', "\u{2400}").into() } else { text.into() }
}

/// The job of a row that has [`whole_job`].
pub(super) fn claimed_job(row: &Row) -> Result<ClaimedJob, RowError> {
    let number = |at: usize| -> Result<Option<u64>, RowError> {
        row.try_get::<_, Option<i64>>(at)?.map(unsigned).transpose()
    };
    let duration = |at| Ok::<_, RowError>(number(at)?.map(Duration::from_millis));
    let due = |at: usize| {
        let after = number(at + 1)?.map(|ms| Due::After { ms });
        Ok::<_, RowError>(number(at)?.map(|unix_ms| Due::At { unix_ms }).or(after))
    };
    let text = |at: usize| Ok::<_, RowError>(row.try_get::<_, Option<&str>>(at)?.map(Into::into));
    let retry = duration(15)?.zip(duration(16)?);
    let retry = retry.map(|(backoff, backoff_max)| RetryPolicy { backoff, backoff_max });
    let spec = JobSpec {
        id: job_id(row.try_get(0)?),
        handler: HandlerName::new(row.try_get::<_, &str>(4)?)?,
        arguments: row.try_get::<_, &str>(5)?.into(),
        key: text(6)?,
        tenant: Tenant::new(row.try_get::<_, &str>(7)?)?,
        priority: row.try_get(8)?,
        due: due(9)?.unwrap_or_default(),
        max_attempts: u32::try_from(row.try_get::<_, i64>(11)?)?,
        pinned: row.try_get(12)?,
        origin: NodeId::new(row.try_get::<_, &str>(13)?)?,
        enqueued_ms: unsigned(row.try_get(14)?)?,
        overrides: Overrides { retry, timeout: duration(17)? },
        terms: Terms {
            at_most_once: row.try_get(18)?,
            unique: text(19)?,
            expires: due(20)?,
            serial: text(22)?,
            trace: row.try_get::<_, Option<&str>>(25)?.and_then(TraceContext::parse),
            after: None,
            queue: row.try_get::<_, Option<&str>>(24)?.map(QueueName::new).transpose()?,
        },
    };
    let attempts = u32::try_from(row.try_get::<_, i32>(2)?)?;
    Ok(ClaimedJob {
        spec: spec.into(),
        token: FencingToken(unsigned(row.try_get(1)?)?),
        attempt: attempts.saturating_add(1),
        due_for: Duration::from_millis(unsigned(row.try_get(3)?)?),
        started_in: None,
        is_suspect: row.try_get(23)?,
    })
}
