//! The job that is stored with a schedule, in the JSON form of jobs.

use meshwork_actors::request::enqueue::UntypedEnqueue;
use meshwork_actors::request::json::{JobJson, write_job};
use meshwork_protocol::id::{HandlerName, JobId, Tenant};
use meshwork_protocol::job::Due;
use meshwork_protocol::options::EnqueueOptions;

/// The maximum JSON size of a job that is stored with a schedule. It is kept small because each
/// tick rewrites it.
const STORED_JOB_BYTES_MAX: usize = 16 << 10;

/// A validated job that can be enqueued repeatedly.
#[derive(Clone, Debug)]
pub(crate) struct Template {
    pub(crate) tenant: Tenant,
    pub(super) handler: HandlerName,
    pub(super) json: String,
}

impl Template {
    /// Parses a job in the JSON form, or returns the reason why it cannot be scheduled.
    #[cfg(any(feature = "settings", feature = "web"))]
    pub(crate) fn parse(json: &str) -> Result<Self, String> {
        let job = read(json)?;
        if ["id", "delay", "at"].iter().any(|name| job.options.has(name)) {
            return Err("the schedule gives each job its id and its time; remove the option".into());
        }
        Self::of(job.into_request().map_err(|error| error.to_string())?)
    }

    pub(crate) fn of(mut job: UntypedEnqueue) -> Result<Self, String> {
        if !job.after.is_empty() {
            return Err("a job that repeats cannot wait for other jobs; remove `after`".into());
        }
        if matches!(job.expires, Some(Due::At { .. })) {
            return Err("a job that repeats cannot expire at a fixed time; use `expires_in`".into());
        }
        // Clear the fields that vary. Equal jobs must serialize to equal JSON, so that a node
        // recognizes its own declaration in the store.
        (job.id, job.due, job.trace) = (JobId::from_parts(0, [0; 10]), Due::AtOnce, None);
        let json = write_job(&job).map_err(|error| error.to_string())?;
        if json.len() > STORED_JOB_BYTES_MAX {
            return Err(format!(
                "the job is {} bytes as JSON, and the limit is {STORED_JOB_BYTES_MAX}; pass a \
                 reference to the data instead",
                json.len()
            ));
        }
        let tenant = options(&json).tenant.unwrap_or_else(Tenant::default_tenant);
        Ok(Self { tenant, handler: job.handler, json })
    }
}

/// Returns the job of a stored template.
pub(super) fn decode(json: &str) -> Result<UntypedEnqueue, String> {
    read(json)?.into_stored_request().map_err(|error| error.to_string())
}

/// Returns the job options of a stored template, or empty options if it is unreadable.
pub(super) fn options(json: &str) -> EnqueueOptions {
    let mut options = read(json).map_or_default(|job| job.options);
    options.id = None;
    options
}

fn read(json: &str) -> Result<JobJson, String> {
    JobJson::parse(json.as_bytes()).map_err(|error| {
        // Remove the JSON column from the error, because the user wrote flags or TOML.
        let text = error.to_string();
        text.rsplit_once(", at column ").map_or(text.as_str(), |(reason, _)| reason).to_owned()
    })
}

#[cfg(all(test, feature = "settings"))]
mod tests {
    use meshwork_protocol::options::OPTIONS;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn options_unsuitable_for_schedules_are_never_stored() {
        let (id, time) = (JobId::from_parts(1, [1; 10]), "2030-01-01T00:00:00Z");
        let samples = json!({
            "id": id, "delay": "1s", "at": time, "expires_at": time, "after": [id], "tracestate": "a=b",
            "traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        });
        let plain = Template::parse(r#"{"handler": "h"}"#).unwrap().json;
        for name in OPTIONS.iter().filter(|it| !it.suits_schedule).map(|it| it.name) {
            assert_ne!(samples[name], Value::Null, "{name} needs a sample");
            let parsed =
                Template::parse(&json!({ "handler": "h", name: samples[name] }).to_string());
            assert!(parsed.ok().is_none_or(|it| it.json == plain), "{name}");
        }
    }
}
