//! The JSON representation of job records and counts, shared by the library, the command line and
//! the live dashboard.

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::id::{JobId, NodeId, QueueName};
use crate::job::JobState;
use crate::progress::Progress;
use crate::store::operator::{AttemptError, JobRecord, JobSummary};
use crate::store::requests::Counts;
use crate::store::steps::StepRecord;
use crate::time::micros;
use crate::trace::TraceContext;

#[derive(Serialize)]
struct Record<'a> {
    #[serde(flatten)]
    summary: &'a JobSummary,
    unique: Option<&'a str>,
    serial: Option<&'a str>,
    limit: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    debounce: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replaced_by: Option<JobId>,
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
}

/// Serializes the record as one flat object, with the arguments and the result embedded as JSON
/// values. Intended for `serde_json`.
impl Serialize for JobRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let terms = &self.spec.terms;
        let record = Record {
            summary: &self.summary,
            unique: terms.unique.as_deref(),
            serial: terms.serial.as_deref(),
            limit: terms.limit.as_deref(),
            debounce: terms.debounce.as_ref().map(|debounce| &*debounce.key),
            replaced_by: self.replaced_by,
            queue: terms.queue.as_ref().map_or(QueueName::DEFAULT, QueueName::as_str),
            origin: &self.spec.origin,
            affinity: &self.affinity,
            crashes: self.charges.crashes,
            lapses: self.charges.lapses,
            traceparent: terms.trace.as_ref().map(TraceContext::traceparent),
            progress: self.progress.as_ref(),
            arguments: in_a_line(&self.spec.arguments),
            result: self.result.as_deref().and_then(in_a_line),
            errors: &self.errors,
        };
        record.serialize(serializer)
    }
}

/// Serializes the step as an object with `name`, `attempt` and `at_ms`, and either `result` as an
/// embedded JSON value or `wakes_in_ms`. Intended for `serde_json`.
impl Serialize for StepRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(4))?;
        map.serialize_entry("name", &*self.name)?;
        map.serialize_entry("attempt", &self.attempt)?;
        map.serialize_entry("at_ms", &self.at_ms)?;
        match self.wakes_in {
            Some(left) => map.serialize_entry("wakes_in_ms", &(micros(left) / 1_000))?,
            None => map.serialize_entry("result", &self.result.as_deref().and_then(in_a_line))?,
        }
        map.end()
    }
}

/// JSON as it stands in the store, but for breaks of lines, which are between its values alone. What somebody
/// else has written there may be none.
fn in_a_line(json: &str) -> Option<Box<RawValue>> {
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
