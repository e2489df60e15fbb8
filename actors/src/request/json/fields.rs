//! The fields of a job's JSON object, as serde reads and writes them.

use meshwork_protocol::id::{HandlerName, JobId, QueueName, Tenant};
use meshwork_protocol::job::Prerequisite;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Declares a struct of optional fields, of which the absent ones are not written.
macro_rules! fields {
    ($($(#[$attribute:meta])* $name:ident: $type:ty,)*) => {
        /// A job's object. A `null` counts as an absent field.
        #[derive(Serialize, Deserialize)]
        #[serde(deny_unknown_fields, expecting = "an object")]
        pub(super) struct Fields<'a> {
            $(
                $(#[$attribute])*
                #[serde(skip_serializing_if = "Option::is_none")]
                pub(super) $name: Option<$type>,
            )*
        }
    };
}

fields! {
    handler: HandlerName,
    #[serde(borrow)]
    arguments: &'a RawValue,
    id: JobId,
    key: String,
    tenant: Tenant,
    queue: QueueName,
    priority: i16,
    delay: String,
    at: String,
    expires_in: String,
    expires_at: String,
    max_attempts: u32,
    timeout: String,
    backoff: String,
    backoff_max: String,
    at_most_once: bool,
    pinned: bool,
    unique: String,
    serial: String,
    limit: String,
    debounce: String,
    debounce_for: String,
    debounce_max: String,
    after: Vec<After>,
    traceparent: String,
    tracestate: String,
}

/// An item of `after`.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(untagged, expecting = "after: expected a job's id, or {\"end_of\": ID}")]
pub(super) enum After {
    Success(JobId),
    End(End),
}

/// An enum, because serde would also read a struct from an array.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum End {
    #[serde(rename = "end_of")]
    Of(JobId),
}

impl From<After> for Prerequisite {
    fn from(after: After) -> Self {
        match after {
            After::Success(job) => Self { job, must_succeed: true },
            After::End(End::Of(job)) => Self { job, must_succeed: false },
        }
    }
}

impl From<&Prerequisite> for After {
    fn from(&Prerequisite { job, must_succeed }: &Prerequisite) -> Self {
        if must_succeed { Self::Success(job) } else { Self::End(End::Of(job)) }
    }
}
