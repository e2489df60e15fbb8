//! Reads and validates jobs in the JSON form.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::id::{HandlerName, JobId, QueueName, Tenant};
use meshwork_protocol::job::{Due, Overrides, Prerequisite, RetryPolicy};
use meshwork_protocol::limits::{INSERTS_MAX, KEY_BYTES_MAX, PREREQUISITES_MAX};
use meshwork_protocol::released::Terms;
use meshwork_protocol::store::mesh_limits::excerpt;
use meshwork_protocol::trace::TraceContext;
use serde_json::value::RawValue;

use super::fields::Fields;
use super::times::{parse_duration, parse_time};
use crate::request::enqueue::{EnqueueError, UntypedEnqueue, checked_limit_key};

const A_DURATION: &str = "a length of time up to 292 years, such as 500ms, 30s, 5m, 2h or 7d";
const A_TIME: &str =
    "a timestamp with a UTC offset, such as 2030-01-01T06:00:00Z or 2030-01-01T08:00+02:00";

/// The reason why a text is not a valid job.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct JsonError(String);

impl From<EnqueueError> for JsonError {
    fn from(error: EnqueueError) -> Self {
        Self(error.to_string())
    }
}

impl From<serde_json::Error> for JsonError {
    /// Names the position within the job's own text, because only the caller knows where that is.
    fn from(e: serde_json::Error) -> Self {
        let text = e.to_string();
        let place = format!(" at line {} column {}", e.line(), e.column());
        let what = text.strip_suffix(&place).unwrap_or(&text);
        let kind = if e.is_data() { "" } else { "invalid JSON: " };
        Self(match e.line() {
            1 => format!("{kind}{what}, at column {}", e.column()),
            // The end of the line was read too.
            _ if e.is_eof() || e.column() == 0 => format!("{kind}{what}"),
            line => format!("{kind}{what}, in line {line} of the object"),
        })
    }
}

/// Adds the name of the field to serde's error for a value of the wrong type or range.
fn with_field(error: serde_json::Error, text: &[u8]) -> JsonError {
    let JsonError(message) = error.into();
    let Ok(fields) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(text) else {
        return JsonError(message);
    };
    let is_cause = |(name, value): &(&String, &&RawValue)| {
        let alone = format!("{{{name:?}:{value}}}");
        let Err(error) = serde_json::from_str::<Fields<'_>>(&alone) else { return false };
        let error = error.to_string();
        let what = error.rsplit_once(" at line ").map_or(&*error, |(what, _)| what);
        what.starts_with("invalid ") && message.starts_with(what)
    };
    JsonError(match fields.iter().find(is_cause) {
        Some((name, _)) => {
            let message = message.replace("expected i16", "expected -32768 to 32767");
            format!("{message} (the field `{name}`)")
        }
        None => message,
    })
}

fn duration_ms(field: &str, text: Option<&str>) -> Result<Option<u64>, JsonError> {
    parsed(field, A_DURATION, text, parse_duration)
}

/// Reads a pair of fields, a delay and a timestamp, that exclude each other.
fn due([delay, at]: [(&str, Option<String>); 2]) -> Result<Option<Due>, JsonError> {
    let ms = duration_ms(delay.0, delay.1.as_deref())?;
    match (ms, parsed(at.0, A_TIME, at.1.as_deref(), parse_time)?) {
        (Some(_), Some(_)) => {
            Err(JsonError(format!("{} and {} cannot be used together", delay.0, at.0)))
        }
        (Some(ms), None) => Ok(Some(Due::After { ms })),
        (None, unix_ms) => Ok(unix_ms.map(|unix_ms| Due::At { unix_ms })),
    }
}

fn parsed(
    field: &str,
    expected: &str,
    text: Option<&str>,
    parse: impl Fn(&str) -> Option<u64>,
) -> Result<Option<u64>, JsonError> {
    let invalid =
        |text| JsonError(format!("{field}: expected {expected}, not {:?}", excerpt(text)));
    text.map(|text| parse(text).ok_or_else(|| invalid(text))).transpose()
}

/// A job as its JSON object gives it. An option that the object does not name is `None`, so that the
/// caller can supply a default.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "the fields of `UntypedEnqueue` and `Terms`")]
pub struct JobJson {
    pub handler: Option<HandlerName>,
    pub arguments: Option<Box<RawValue>>,
    pub id: Option<JobId>,
    pub key: Option<String>,
    pub tenant: Option<Tenant>,
    pub queue: Option<QueueName>,
    pub priority: Option<i16>,
    pub due: Option<Due>,
    pub expires: Option<Due>,
    pub max_attempts: Option<u32>,
    pub timeout: Option<Duration>,
    pub retry: Option<RetryPolicy>,
    pub at_most_once: Option<bool>,
    pub pinned: Option<bool>,
    pub unique: Option<String>,
    pub serial: Option<String>,
    pub limit: Option<String>,
    pub debounce: Option<String>,
    pub debounce_for: Option<Duration>,
    pub debounce_max: Option<Duration>,
    pub after: Option<Vec<Prerequisite>>,
    pub trace: Option<TraceContext>,
}

impl JobJson {
    /// Parses one object.
    ///
    /// # Errors
    ///
    /// Returns an error if `text` is not a JSON object, or a field is unknown or malformed.
    pub fn parse(text: &[u8]) -> Result<Self, JsonError> {
        // serde would read an array as the fields in their order.
        if text.trim_ascii_start().starts_with(b"[") {
            return Err(JsonError("invalid type: array, expected an object".into()));
        }
        let it: Fields<'_> = serde_json::from_slice(text).map_err(|e| with_field(e, text))?;
        let duration = |field, text: Option<String>| {
            duration_ms(field, text.as_deref()).map(|ms| ms.map(Duration::from_millis))
        };
        let retry =
            match (duration("backoff", it.backoff)?, duration("backoff_max", it.backoff_max)?) {
                (Some(backoff), Some(backoff_max)) => Some(RetryPolicy { backoff, backoff_max }),
                (None, None) => None,
                _ => return Err(JsonError("give both backoff and backoff_max, or neither".into())),
            };
        refuse_nul("traceparent", it.traceparent.as_deref())?;
        refuse_nul("tracestate", it.tracestate.as_deref())?;
        let tracestate = it.tracestate.unwrap_or_default();
        Ok(Self {
            handler: it.handler,
            arguments: it.arguments.map(ToOwned::to_owned),
            id: it.id,
            key: it.key,
            tenant: it.tenant,
            queue: it.queue,
            priority: it.priority,
            due: due([("delay", it.delay), ("at", it.at)])?,
            expires: due([("expires_in", it.expires_in), ("expires_at", it.expires_at)])?,
            max_attempts: it.max_attempts,
            timeout: duration("timeout", it.timeout)?,
            retry,
            at_most_once: it.at_most_once,
            pinned: it.pinned,
            unique: it.unique,
            serial: it.serial,
            limit: it.limit,
            debounce: it.debounce,
            debounce_for: duration("debounce_for", it.debounce_for)?,
            debounce_max: duration("debounce_max", it.debounce_max)?,
            after: it.after.map(|after| after.into_iter().map(Into::into).collect()),
            trace: it.traceparent.and_then(|parent| TraceContext::new(&parent, &tracestate)),
        })
    }

    /// Takes the options that this job does not name from `defaults`, except those that identify a
    /// single job: its id, its arguments and its unique key.
    #[must_use]
    pub fn or(self, defaults: &Self) -> Self {
        let defaults = defaults.clone();
        Self {
            id: self.id,
            arguments: self.arguments,
            unique: self.unique,
            handler: self.handler.or(defaults.handler),
            key: self.key.or(defaults.key),
            tenant: self.tenant.or(defaults.tenant),
            queue: self.queue.or(defaults.queue),
            priority: self.priority.or(defaults.priority),
            due: self.due.or(defaults.due),
            expires: self.expires.or(defaults.expires),
            max_attempts: self.max_attempts.or(defaults.max_attempts),
            timeout: self.timeout.or(defaults.timeout),
            retry: self.retry.or(defaults.retry),
            at_most_once: self.at_most_once.or(defaults.at_most_once),
            pinned: self.pinned.or(defaults.pinned),
            serial: self.serial.or(defaults.serial),
            limit: self.limit.or(defaults.limit),
            debounce: self.debounce.or(defaults.debounce),
            debounce_for: self.debounce_for.or(defaults.debounce_for),
            debounce_max: self.debounce_max.or(defaults.debounce_max),
            after: self.after.or(defaults.after),
            trace: self.trace.or(defaults.trace),
        }
    }

    /// Validates the job, and converts it into a request.
    ///
    /// # Errors
    ///
    /// Returns an error if the job has no handler, or a value is out of range.
    pub fn into_request(self) -> Result<UntypedEnqueue, JsonError> {
        let handler = self.handler.ok_or_else(|| JsonError("no handler: set `handler`".into()))?;
        let arguments = self.arguments.as_deref().unwrap_or(RawValue::NULL);
        let new = UntypedEnqueue::new(handler.as_str(), arguments)?;
        if self.max_attempts == Some(0) {
            return Err(EnqueueError::NoAttempts.into());
        }
        if self.timeout.is_some_and(|limit| limit.as_millis() == 0) {
            return Err(EnqueueError::NoTime.into());
        }
        let request = UntypedEnqueue {
            id: self.id.unwrap_or(new.id),
            key: key("key", self.key)?,
            tenant: self.tenant.unwrap_or(new.tenant),
            priority: self.priority.unwrap_or_default(),
            due: self.due.unwrap_or_default(),
            max_attempts: self.max_attempts,
            overrides: Overrides { retry: self.retry, timeout: self.timeout },
            pinned: self.pinned.unwrap_or_default(),
            names_queue: self.queue.is_some(),
            terms: Terms {
                at_most_once: self.at_most_once.unwrap_or_default(),
                unique: key("unique", self.unique)?,
                expires: self.expires,
                serial: key("serial", self.serial)?,
                queue: self.queue.filter(|queue| queue.as_str() != QueueName::DEFAULT),
                trace: self.trace,
                after: self.after.filter(|after| !after.is_empty()).map(Into::into),
            },
            limit: self.limit.as_deref().map(checked_limit_key).transpose()?,
            debounce: self.debounce.map(Into::into),
            debounce_for: self.debounce_for,
            debounce_max: self.debounce_max,
            ..new
        };
        request.checked_debounce()?;
        Ok(request)
    }
}

fn key(what: &'static str, key: Option<String>) -> Result<Option<Arc<str>>, JsonError> {
    if let Some(bytes) = key.as_ref().map(String::len).filter(|bytes| *bytes > KEY_BYTES_MAX) {
        return Err(EnqueueError::KeyTooLong { what, bytes }.into());
    }
    refuse_nul(what, key.as_deref())?;
    Ok(key.map(Into::into))
}

/// SQLite could store a NUL, but a text must give the same jobs in both databases.
fn refuse_nul(field: &str, text: Option<&str>) -> Result<(), JsonError> {
    if text.is_some_and(|text| text.contains('\0')) {
        return Err(JsonError(format!("{field}: the key contains a NUL character; remove it")));
    }
    Ok(())
}

/// Reads one job, or an array of jobs that are stored together.
///
/// # Errors
///
/// Returns the first reason why the jobs cannot be stored, with the number of its item in an array.
pub fn read_jobs(text: &[u8]) -> Result<Vec<UntypedEnqueue>, JsonError> {
    let read = |text| JobJson::parse(text)?.into_request();
    let jobs = if text.trim_ascii_start().starts_with(b"[") {
        let items: Vec<&RawValue> = serde_json::from_slice(text)?;
        if items.len() > INSERTS_MAX {
            return Err(EnqueueError::BatchTooLarge(items.len()).into());
        }
        let jobs = items.into_iter().zip(1..).map(|(item, nth)| {
            read(item.get().as_bytes()).map_err(|e| JsonError(format!("item {nth}: {e}")))
        });
        jobs.collect::<Result<_, _>>()?
    } else {
        vec![read(text)?]
    };
    check_batch(&jobs)?;
    Ok(jobs)
}

/// Checks the bounds of jobs that are stored together.
///
/// # Errors
///
/// Returns an error if there are too many jobs or prerequisites.
pub fn check_batch(jobs: &[UntypedEnqueue]) -> Result<(), EnqueueError> {
    let prerequisites = jobs.iter().map(|job| job.terms.prerequisites().len()).sum();
    if jobs.len() > INSERTS_MAX {
        Err(EnqueueError::BatchTooLarge(jobs.len()))
    } else if prerequisites > PREREQUISITES_MAX {
        Err(EnqueueError::TooManyPrerequisites(prerequisites))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::JobJson;

    #[test]
    fn a_value_of_the_wrong_type_or_range_names_its_field() {
        for (field, value) in [("priority", "99999"), ("delay", "5"), ("pinned", "\"yes\"")] {
            let text = format!(r#"{{"handler":"a","{field}":{value},"arguments":5}}"#);
            let error = JobJson::parse(text.as_bytes()).expect_err("invalid").to_string();
            assert!(error.ends_with(&format!("(the field `{field}`)")), "{error}");
        }
    }
}
