//! The JSON representation of job records and counts, shared by the library, the command line and
//! the live dashboard.

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use super::census::Counts;
use super::jobs::{AttemptError, JobDetails, JobSummary};
use crate::id::{JobId, NodeId, QueueName};
use crate::job::JobState;
use crate::job::progress::Progress;
use crate::options::EnqueueOptions;
use crate::store::flows::steps::StepRecord;
use crate::time::micros;

/// The JSON form of a job. `options` can be enqueued again as it is. The keys and the queue also
/// stand at the top level, as in a listing.
#[derive(Serialize)]
struct JobDetailsJson<'a> {
    #[serde(flatten)]
    summary: &'a JobSummary,
    unique: Option<&'a str>,
    serial: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<Option<&'a str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    debounce: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replaced_by: Option<JobId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tick_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u32>,
    queue: &'a str,
    origin: &'a NodeId,
    affinity: &'a NodeId,
    crashes: u32,
    lapses: u32,
    traceparent: Option<&'a str>,
    progress: Option<&'a Progress>,
    arguments: Option<Box<RawValue>>,
    result: Option<Box<RawValue>>,
    errors: &'a [AttemptError],
    #[serde(skip_serializing_if = "Option::is_none")]
    options: Option<&'a EnqueueOptions>,
}

impl JobDetails {
    /// Returns the JSON form. If `has_all_options` is false, `limit` and `options` are omitted,
    /// because their values could be wrong.
    pub(crate) fn json(&self, has_all_options: bool) -> impl Serialize {
        let options = &self.options;
        JobDetailsJson {
            summary: &self.summary,
            unique: options.unique.as_deref(),
            serial: options.serial.as_deref(),
            limit: has_all_options.then_some(options.limit.as_deref()),
            debounce: options.debounce.as_deref(),
            replaced_by: self.replaced_by,
            tick_ms: self.tick_ms,
            run: (self.run > 1 || self.version.is_some()).then_some(self.run),
            version: self.version,
            queue: options.queue.as_ref().map_or(QueueName::DEFAULT, QueueName::as_str),
            origin: &self.origin,
            affinity: &self.affinity,
            crashes: self.charges.crashes,
            lapses: self.charges.lapses,
            traceparent: options.traceparent.as_deref(),
            progress: self.progress.as_ref(),
            arguments: single_line(&self.arguments),
            result: self.result.as_deref().and_then(single_line),
            errors: &self.errors,
            options: has_all_options.then_some(options),
        }
    }
}

impl Serialize for JobDetails {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json(true).serialize(serializer)
    }
}

/// Serializes the step as an object with `name`, `attempt` and `at_ms`, and either `result` as an
/// embedded JSON value, `error` or `wakes_in_ms`. Intended for `serde_json`.
impl Serialize for StepRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", &*self.name)?;
        map.serialize_entry("attempt", &self.attempt)?;
        map.serialize_entry("at_ms", &self.at_ms)?;
        if !self.awaits.is_empty() {
            map.serialize_entry("awaits", &self.awaits)?;
        }
        match self.wakes_in {
            None if !self.awaits.is_empty() => {}
            None if self.error.is_some() => map.serialize_entry("error", &self.error)?,
            Some(left) => map.serialize_entry("wakes_in_ms", &(micros(left) / 1_000))?,
            None => map.serialize_entry("result", &self.result.as_deref().and_then(single_line))?,
        }
        map.end()
    }
}

/// Returns stored JSON on a single line. This is lossless, because raw line breaks occur only
/// between tokens. Returns `None` if another program has stored invalid JSON.
fn single_line(json: &str) -> Option<Box<RawValue>> {
    RawValue::from_string(json.replace(['\n', '\r'], " ")).ok()
}

/// Serializes the counts as a map from state name to count.
impl Serialize for Counts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(JobState::ALL.len()))?;
        for state in JobState::ALL {
            map.serialize_entry(state.name(), &self.of(state))?;
        }
        map.end()
    }
}

impl std::fmt::Debug for Counts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(JobState::ALL.map(|state| (state.name(), self.of(state)))).finish()
    }
}
