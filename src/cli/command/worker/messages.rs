//! Encodes the lines that a worker reads, and decodes those that it writes.

use std::time::Duration;

use meshwork_protocol::job::fields::decode_whole;
use meshwork_protocol::job::trace::TraceContext;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::cli::command::job;
use crate::prelude::*;

/// How many leading and trailing bytes of a long error are kept. Together with the number of the
/// attempt, they fit the 4 KiB limit of an error.
const ERROR_HEAD_BYTES: usize = 1536;
const ERROR_TAIL_BYTES: usize = 2048;

#[derive(Serialize)]
struct Request<'a> {
    id: &'a str,
    kind: &'a str,
    tenant: &'a str,
    attempt: u32,
    fencing_token: u64,
    tick: Option<String>,
    traceparent: Option<&'a str>,
    arguments: &'a RawValue,
}

/// Returns the line that starts an attempt.
pub(super) fn job_line(id: &str, arguments: &RawValue, cx: &JobContext) -> Vec<u8> {
    let request = Request {
        id,
        kind: cx.handler(),
        tenant: cx.tenant().as_str(),
        attempt: cx.attempt(),
        fencing_token: cx.fencing_token(),
        tick: job::tick(cx),
        traceparent: cx.trace_context().map(TraceContext::traceparent),
        arguments,
    };
    job::line(&serde_json::to_string(&request).expect("a request is JSON"))
}

/// Returns the line that cancels a job.
pub(super) fn cancel_line(id: &str) -> Vec<u8> {
    job::line(&format!(r#"{{"cancel":"{id}"}}"#))
}

/// A worker's first line.
#[derive(Serialize, Deserialize)]
pub(super) struct Ready {
    ready: bool,
    /// Whether the worker understands cancel lines.
    #[serde(default)]
    pub(super) cancellable: bool,
}

impl Ready {
    pub(super) fn decode(line: &str) -> Result<Self, String> {
        let expected = r#"the first line must be {"ready": true}"#;
        match decode_whole::<Self>(line) {
            Ok(ready) if ready.ready => Ok(ready),
            Ok(_) => Err(expected.into()),
            Err(error) => Err(format!("{expected}: {error}")),
        }
    }
}

/// A worker's line about its current job.
pub(super) enum Reply {
    Progress(Progress),
    Output(Box<RawValue>),
    Finished(Result<Box<RawValue>, JobError>),
    /// Pauses a limit key, and snoozes the job for as long.
    Paused(String, Duration),
}

/// A progress report. It accepts fractions and nulls, because a rejected line costs the job an attempt
/// and the worker a restart.
#[derive(Serialize, Deserialize)]
pub(super) struct Progress {
    done: Option<f64>,
    total: Option<f64>,
    note: Option<String>,
}

impl Progress {
    pub(super) fn report(self, cx: &JobContext) {
        let whole = |count: Option<f64>| count.unwrap_or(0.0) as u64;
        cx.progress(whole(self.done), whole(self.total), self.note.unwrap_or_default());
    }
}

/// The fields of all replies. A `RawValue` cannot be part of an untagged enum.
#[derive(Serialize, Deserialize)]
struct ReplyFields {
    id: String,
    progress: Option<Progress>,
    #[serde(default, deserialize_with = "keep_null")]
    output: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "keep_null")]
    result: Option<Box<RawValue>>,
    error: Option<String>,
    permanent: Option<bool>,
    retry_after_ms: Option<f64>,
    snooze_ms: Option<f64>,
    pause_key: Option<String>,
}

fn keep_null<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(value).map(Some)
}

impl Reply {
    /// Decodes a line that must be about the job `id`. An error never quotes a value, because the
    /// value may belong to another job.
    pub(super) fn decode(line: &str, id: &str) -> Result<Self, String> {
        let it: ReplyFields = decode_whole(line).map_err(|error| error.to_string())?;
        if it.id != id {
            return Err(
                "`id` is not that of the current job; send nothing after a job's final reply"
                    .into(),
            );
        }
        let is_permanent = it.permanent == Some(true);
        if it.error.is_none() && (is_permanent || it.retry_after_ms.is_some()) {
            return Err("`permanent` and `retry_after_ms` require `error`".into());
        }
        if it.snooze_ms.is_none() && it.pause_key.is_some() {
            return Err("`pause_key` requires `snooze_ms`".into());
        }
        let failed = |error| Self::Finished(Err(error));
        // A worker that serializes a struct sends `"result": null` with its error.
        let result = it.result.filter(|result| it.error.is_none() || result.get() != "null");
        Ok(match (it.progress, it.output, result, it.error, it.snooze_ms) {
            (Some(progress), None, None, None, None) => Self::Progress(progress),
            (None, Some(item), None, None, None) => Self::Output(item),
            (None, None, Some(result), None, None) => Self::Finished(Ok(result)),
            (None, None, None, Some(error), None) => {
                let error = shorten(error);
                failed(match (is_permanent, it.retry_after_ms) {
                    (false, None) => JobError::retry(error),
                    (false, Some(ms)) => JobError::retry_after(delay("retry_after_ms", ms)?, error),
                    (true, None) => JobError::permanent(error),
                    (true, Some(_)) => {
                        return Err("a permanent error cannot have `retry_after_ms`".into());
                    }
                })
            }
            (None, None, None, None, Some(ms)) => {
                let time = delay("snooze_ms", ms)?;
                match it.pause_key {
                    Some(key) => Self::Paused(key, time),
                    None => failed(JobError::snooze(time, "the worker snoozed the job")),
                }
            }
            _ => {
                return Err("expected exactly one of `result`, `error`, `snooze_ms`, `progress` and `output`".into());
            }
        })
    }
}

/// Removes the middle of a long error. A Python traceback names its exception last, and the stack
/// traces of most other languages name it first.
fn shorten(mut error: String) -> String {
    let tail = error.floor_char_boundary(error.len().saturating_sub(ERROR_TAIL_BYTES));
    if tail > ERROR_HEAD_BYTES {
        error.replace_range(error.floor_char_boundary(ERROR_HEAD_BYTES)..tail, "\n…\n");
    }
    error
}

fn delay(field: &str, ms: f64) -> Result<Duration, String> {
    Duration::try_from_secs_f64(ms / 1e3).map_err(|_| format!("`{field}` is negative or too large"))
}
