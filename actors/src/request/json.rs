//! The JSON form of a job, which `meshwork enqueue --from`, the HTTP API and the SQLite inbox read.
//!
//! The fields come from the [table of options](meshwork_protocol::options). The SQL function
//! `meshwork.enqueue_json` parses the same format, and both parsers are tested against the same
//! cases.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshwork_protocol::bounds::ARGUMENT_BYTES_MAX;
use meshwork_protocol::dispatch::bounds::INSERTS_MAX;
use meshwork_protocol::dispatch::placement::PREREQUISITES_MAX;
use meshwork_protocol::envelope::is_envelope;
use meshwork_protocol::id::{HandlerName, NodeId};
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{Overrides, RetryPolicy};
use meshwork_protocol::options::{EnqueueOptions, Fields, OPTIONS};
use serde_json::value::RawValue;

use super::enqueue::{self, EnqueueError, UntypedEnqueue, checked_limit_key};
use super::given::GivenValues;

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
    /// Reports the error's position relative to the job's text. Only the caller knows where that
    /// text is in the whole input.
    fn from(e: serde_json::Error) -> Self {
        let text = e.to_string();
        let position = format!(" at line {} column {}", e.line(), e.column());
        let what = text.trim_suffix(&position);
        let kind = if e.is_data() { "" } else { "invalid JSON: " };
        Self(match e.line() {
            1 => format!("{kind}{what}, at column {}", e.column()),
            // The parser has read past the trailing newline, so omit the position.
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
        let Err(error) = serde_json::from_slice::<Fields<'_>>(alone.as_bytes()) else {
            return false;
        };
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

/// A job parsed from a JSON object. An omitted option is `None`, so that the caller can supply a
/// default.
#[derive(Clone, Debug, Default)]
pub struct JobJson {
    /// The name of the handler.
    pub handler: Option<HandlerName>,
    /// The arguments, as they were written.
    pub arguments: Option<Box<RawValue>>,
    /// All other fields.
    pub options: EnqueueOptions,
}

impl JobJson {
    /// Parses one object.
    ///
    /// # Errors
    ///
    /// Returns an error if `text` is not a JSON object, or a field is unknown or malformed.
    pub fn parse(text: &[u8]) -> Result<Self, JsonError> {
        // Reject arrays, which serde would accept as positional fields.
        if text.trim_ascii_start().starts_with(b"[") {
            return Err(JsonError("invalid type: array, expected an object".into()));
        }
        let mut it: Fields<'_> = serde_json::from_slice(text).map_err(|e| with_field(e, text))?;
        let (handler, arguments) = (it.handler.take(), it.arguments.map(ToOwned::to_owned));
        Ok(Self { handler, arguments, options: it.into_options().map_err(JsonError)? })
    }

    /// Validates the job, and converts it into a request.
    ///
    /// # Errors
    ///
    /// Returns an error if the job has no handler, or a value is out of range.
    pub fn into_request(self) -> Result<UntypedEnqueue, JsonError> {
        let Self { handler, arguments, options: it } = self;
        let handler = handler.ok_or_else(|| JsonError("no handler: set `handler`".into()))?;
        let arguments = arguments.as_deref().unwrap_or(RawValue::NULL);
        let new = UntypedEnqueue::new(handler.as_str(), arguments)?;
        let mut pairs = OPTIONS.iter().filter_map(|option| Some((option.name, option.excludes?)));
        if let Some((one, other)) = pairs.find(|(one, other)| it.has(one) && it.has(other)) {
            return Err(JsonError(format!("{one} and {other} cannot be used together")));
        }
        let retry = match (it.backoff, it.backoff_max) {
            (Some(backoff), Some(backoff_max)) => Some(RetryPolicy { backoff, backoff_max }),
            (None, None) => None,
            _ => return Err(JsonError("give both backoff and backoff_max, or neither".into())),
        };
        if it.max_attempts == Some(0) {
            return Err(EnqueueError::NoAttempts.into());
        }
        if it.timeout.is_some_and(|limit| limit.as_millis() == 0) {
            return Err(EnqueueError::NoTime.into());
        }
        refuse_nul("traceparent", it.traceparent.as_deref())?;
        refuse_nul("tracestate", it.tracestate.as_deref())?;
        let tracestate = it.tracestate.unwrap_or_default();
        let given = GivenValues {
            id: new.given.id,
            tenant: new.given.tenant.clone().filter(|_| it.tenant.is_none()),
            priority: new.given.priority.filter(|_| it.priority.is_none()),
        };
        let request = UntypedEnqueue {
            given,
            id: it.id.unwrap_or(new.id),
            key: key("key", it.key.as_deref())?,
            tenant: it.tenant.unwrap_or(new.tenant),
            priority: it.priority.unwrap_or(new.priority),
            due: it.delay.map(enqueue::after).or(it.at.map(enqueue::at)).unwrap_or_default(),
            max_attempts: it.max_attempts,
            overrides: Overrides { retry, timeout: it.timeout },
            pinned: it.pinned.unwrap_or_default(),
            at_most_once: it.at_most_once.unwrap_or_default(),
            unique: key("unique", it.unique.as_deref())?,
            expires: it.expires_in.map(enqueue::after).or(it.expires_at.map(enqueue::at)),
            serial: key("serial", it.serial.as_deref())?,
            queue: it.queue,
            trace: it.traceparent.and_then(|parent| TraceContext::new(&parent, &tracestate)),
            after: it.after.unwrap_or_default(),
            limit: it.limit.as_deref().map(checked_limit_key).transpose()?,
            limit_costs: it.limit_costs,
            debounce: it.debounce.map(Into::into),
            debounce_for: it.debounce_for,
            debounce_max: it.debounce_max,
            metadata: it.metadata,
            ..new
        };
        request.check_combinations()?;
        Ok(request)
    }

    /// Like [`into_request`](Self::into_request), for a job from the database, whose arguments may
    /// be encrypted.
    ///
    /// # Errors
    ///
    /// Fails like `into_request`.
    pub fn into_stored_request(mut self) -> Result<UntypedEnqueue, JsonError> {
        let envelope = take_envelope(&mut self.arguments, ARGUMENT_BYTES_MAX);
        let request = self.into_request()?;
        Ok(UntypedEnqueue { arguments: envelope.unwrap_or(request.arguments), ..request })
    }
}

/// Takes `payload` if it is the envelope of at most about `bytes_max` bytes. The checks of a new
/// request would count its encrypted size, and respell it as a plain value.
pub(super) fn take_envelope(
    payload: &mut Option<Box<RawValue>>,
    bytes_max: usize,
) -> Option<Arc<str>> {
    let envelope = payload.take_if(|it| is_envelope(it.get()) && it.get().len() <= 2 * bytes_max);
    envelope.map(|it| it.get().into())
}

fn key(what: &'static str, key: Option<&str>) -> Result<Option<Arc<str>>, JsonError> {
    let checked = key.map(|key| enqueue::checked(what, key)).transpose()?;
    refuse_nul(what, key).map(|()| checked)
}

/// Rejects NUL characters. SQLite could store them, but the same JSON must produce the same jobs on
/// PostgreSQL.
fn refuse_nul(field: &str, text: Option<&str>) -> Result<(), JsonError> {
    if text.is_some_and(|text| text.contains('\0')) {
        return Err(JsonError(format!("{field}: the key contains a NUL character; remove it")));
    }
    Ok(())
}

/// Reads one job from the database, or an array of jobs that are stored together.
///
/// # Errors
///
/// Returns the first validation error. For an array, the error includes the item's number.
pub fn read_jobs(text: &[u8]) -> Result<Vec<UntypedEnqueue>, JsonError> {
    let read = |text| JobJson::parse(text)?.into_stored_request();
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

/// Returns the JSON object of a request.
///
/// # Errors
///
/// Returns an error if the request's arguments are not JSON, or its options contradict each other.
pub fn write_job(request: &UntypedEnqueue) -> Result<String, EnqueueError> {
    request.check_combinations()?;
    // The JSON form omits the origin and the time of acceptance, so use placeholders.
    let origin = NodeId::new("json").expect("visible text");
    let mut options = EnqueueOptions::from(&request.clone().into_job(&origin, 0, &BTreeMap::new()));
    // Omit inherited options. The handler's defaults are applied when the JSON is enqueued.
    options.max_attempts = request.max_attempts;
    options.queue.take_if(|_| request.inherits().queue);
    write(&request.handler, &request.arguments, &options)
}

/// Returns the JSON form of a job that has been accepted.
///
/// # Errors
/// Returns an error if its arguments are not JSON.
pub fn write_spec(job: &meshwork_protocol::job::JobSpec) -> Result<String, EnqueueError> {
    let mut options = EnqueueOptions::from(job);
    options.queue.take_if(|_| job.terms.inherits.queue);
    options.max_attempts.take_if(|_| job.terms.inherits.attempts);
    write(&job.handler, &job.arguments, &options)
}

fn write(
    handler: &HandlerName,
    arguments: &str,
    options: &EnqueueOptions,
) -> Result<String, EnqueueError> {
    let not_json = |error: serde_json::Error| EnqueueError::NotJson(error.to_string());
    let mut fields = Fields::of(options);
    fields.handler = Some(handler.clone());
    fields.arguments = Some(serde_json::from_str(arguments).map_err(not_json)?);
    serde_json::to_string(&fields).map_err(not_json)
}

/// Checks that a batch of jobs does not exceed the size limits.
///
/// # Errors
///
/// Returns an error if there are too many jobs or prerequisites.
pub fn check_batch(jobs: &[UntypedEnqueue]) -> Result<(), EnqueueError> {
    let prerequisites = jobs.iter().map(|job| job.after.len()).sum();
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
    fn type_or_range_error_names_the_field() {
        for (field, value) in [("priority", "99999"), ("delay", "5"), ("pinned", "\"yes\"")] {
            let text = format!(r#"{{"handler":"a","{field}":{value},"arguments":5}}"#);
            let error = JobJson::parse(text.as_bytes()).expect_err("invalid").to_string();
            assert!(error.ends_with(&format!("(the field `{field}`)")), "{error}");
        }
    }
}
