//! Converts between PostgreSQL rows and protocol types.
//!
//! PostgreSQL integers are signed, and text columns may hold anything except NUL bytes, so values
//! need checking.

use std::time::Duration;

use meshwork_protocol::id::{
    FencingToken, Generation, HandlerName, JobId, NodeId, QueueName, Tenant,
};
use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{ClaimedJob, Debounce, Due, JobSpec, Overrides, RetryPolicy, Terms};
use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, Type};
use uuid::Uuid;

/// Why a row cannot be decoded, which happens only if another program has changed it.
pub(super) type RowError = Box<dyn std::error::Error + Send + Sync>;

/// Converts a number for use in a comparison. An out-of-range number becomes -1, which matches no
/// row.
pub(super) fn number(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(-1)
}

/// Reads a number that is never negative.
pub(super) fn unsigned(n: i64) -> Result<u64, RowError> {
    Ok(u64::try_from(n)?)
}

/// Converts a duration to milliseconds.
pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

pub(super) fn uuid(id: &JobId) -> Uuid {
    Uuid::from_bytes(*id.as_bytes())
}

pub(super) fn uuids(jobs: &[JobId]) -> Vec<Uuid> {
    jobs.iter().map(uuid).collect()
}

pub(super) fn job_id(id: Uuid) -> JobId {
    JobId::from_bytes(id.into_bytes())
}

/// Replaces NUL characters, which no column can hold.
pub(super) fn text(text: &str) -> std::borrow::Cow<'_, str> {
    if text.contains('\0') { text.replace('\0', "\u{2400}").into() } else { text.into() }
}

pub(super) fn saturated(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

/// Returns the wall-clock time, if `due` is one.
pub(super) fn at_ms(due: Due) -> Option<i64> {
    match due {
        Due::At { unix_ms } => Some(saturated(unix_ms)),
        _ => None,
    }
}

/// Returns the delay, if `due` is one.
pub(super) fn after_ms(due: Due) -> Option<i64> {
    match due {
        Due::After { ms } => Some(saturated(ms)),
        _ => None,
    }
}

/// Reads an array, which is empty if the column is null.
pub(super) fn list<'a, T: FromSql<'a>>(row: &'a Row, column: &str) -> Result<Vec<T>, RowError> {
    Ok(row.try_get::<_, Option<Vec<T>>>(column)?.unwrap_or_default())
}

/// The fields of a record in PostgreSQL's binary format. Each is a type, a length and a value.
#[derive(Clone, Copy)]
pub(super) struct RecordReader<'a>(&'a [u8]);

impl<'a> RecordReader<'a> {
    pub(super) fn of(record: &'a [u8]) -> Result<Self, RowError> {
        let mut fields = Self(record);
        // Skip the field count.
        fields.word()?;
        Ok(fields)
    }

    fn bytes(&mut self, count: usize) -> Result<&'a [u8], RowError> {
        Ok(self.0.split_off(..count).ok_or("the record is too short")?)
    }

    fn word(&mut self) -> Result<[u8; 4], RowError> {
        Ok(self.bytes(4)?.try_into()?)
    }

    pub(super) fn next<T: FromSql<'a>>(&mut self) -> Result<T, RowError> {
        let of = Type::from_oid(u32::from_be_bytes(self.word()?)).filter(T::accepts);
        // The length of a null is -1.
        let length = usize::try_from(i32::from_be_bytes(self.word()?)).ok();
        let value = length.map(|length| self.bytes(length)).transpose()?;
        T::from_sql_nullable(&of.ok_or("a field has the wrong type")?, value)
    }

    fn number(&mut self) -> Result<Option<u64>, RowError> {
        self.next::<Option<i64>>()?.map(unsigned).transpose()
    }

    pub(super) fn duration(&mut self) -> Result<Option<Duration>, RowError> {
        Ok(self.number()?.map(Duration::from_millis))
    }

    /// Reads a wall-clock time and a delay, of which at most one is set.
    fn due(&mut self) -> Result<Option<Due>, RowError> {
        let at = self.number()?.map(|unix_ms| Due::At { unix_ms });
        Ok(at.or(self.number()?.map(|ms| Due::After { ms })))
    }

    pub(super) fn text(&mut self) -> Result<Option<&'a str>, RowError> {
        self.next()
    }
}

/// A job as `meshwork.whole` encodes it.
pub(super) struct EncodedJob<'a> {
    pub(super) id: Uuid,
    rest: RecordReader<'a>,
}

impl<'a> EncodedJob<'a> {
    pub(super) fn new(record: &'a [u8]) -> Result<Self, RowError> {
        let mut rest = RecordReader::of(record)?;
        Ok(Self { id: rest.next()?, rest })
    }

    /// Decodes the job. If it comes from a claim, pass the claiming node's generation as
    /// `claimed_in`, because the claim may also have started the job.
    pub(super) fn job(&self, claimed_in: Option<Generation>) -> Result<ClaimedJob, RowError> {
        let mut fields = self.rest;
        let token = FencingToken(unsigned(fields.next()?)?);
        let attempts = u32::try_from(fields.next::<i32>()?)?;
        let is_started: bool = fields.next()?;
        let due_for = fields.duration()?.unwrap_or_default();
        let failing_for = fields.duration()?.unwrap_or_default();
        let has_steps = fields.next()?;
        let is_suspect = fields.next()?;
        let due;
        // Keep these fields in the order of the record, because each expression reads the next
        // value.
        let spec = JobSpec {
            id: job_id(self.id),
            handler: HandlerName::new(fields.next::<&str>()?)?,
            arguments: fields.next::<&str>()?.into(),
            key: fields.text()?.map(Into::into),
            tenant: Tenant::new(fields.next::<&str>()?)?,
            priority: fields.next()?,
            due: {
                due = fields.due()?.unwrap_or_default();
                due
            },
            max_attempts: u32::try_from(fields.next::<i64>()?)?,
            pinned: fields.next()?,
            origin: NodeId::new(fields.next::<&str>()?)?,
            enqueued_ms: unsigned(fields.next()?)?,
            overrides: Overrides {
                retry: (fields.duration()?.zip(fields.duration()?))
                    .map(|(backoff, backoff_max)| RetryPolicy { backoff, backoff_max }),
                timeout: fields.duration()?,
            },
            terms: Terms {
                at_most_once: fields.next()?,
                unique: fields.text()?.map(Into::into),
                expires: fields.due()?,
                serial: fields.text()?.map(Into::into),
                trace: fields.text()?.and_then(TraceContext::parse),
                debounce: Debounce::stored(fields.text()?.map(Into::into), due, fields.number()?),
                after: None,
                named_by: None,
                inherits: Default::default(),
                queue: fields.text()?.map(QueueName::new).transpose()?,
                limit: fields.text()?.map(Into::into),
                limit_costs: fields.text()?.map(serde_json::from_str).transpose()?,
                metadata: fields.text()?.and_then(Metadata::from_json),
            },
        };
        Ok(ClaimedJob {
            spec: spec.into(),
            token,
            // If the job has started, `attempts` already includes this attempt.
            attempt: attempts.saturating_add(u32::from(!is_started)),
            due_for,
            failing_for,
            started_in: claimed_in.filter(|_| is_started),
            is_suspect,
            permit: Default::default(),
            has_steps,
        })
    }
}
