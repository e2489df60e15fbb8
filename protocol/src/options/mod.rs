//! The table of job options.
//!
//! Each row generates a field of [`EnqueueOptions`], a field of the JSON form, a flag of the command
//! line, and an entry in every listing of jobs. `tests/system/api/options.rs` checks the other forms
//! against the table: the builder, the stores, the SQL functions and views, and the OpenAPI file.

mod times;
mod value;

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

pub use self::value::OptionKind;
use self::value::Value;
use crate::id::{HandlerName, JobId, QueueName, Tenant};
use crate::job::costs::LimitCosts;
use crate::job::metadata::Metadata;
use crate::job::{Due, JobSpec, Overrides, Prerequisite, Terms};

/// The description of one job option: a row of the options table.
#[derive(Clone, Copy, Debug)]
pub struct JobOption {
    /// The option's name in JSON. Its command-line flag has hyphens instead of underscores.
    pub name: &'static str,
    /// The documentation, which is also the help text of the flag.
    pub help: &'static str,
    /// The type of the value.
    pub kind: OptionKind,
    /// The option's name in SQL, both as a parameter of `meshwork.enqueue` and as a column of the
    /// jobs view.
    pub sql: &'static str,
    /// The option that cannot be given together with this one.
    pub excludes: Option<&'static str>,
    /// Whether the value identifies a single job. Such an option cannot be applied to all the jobs
    /// that are enqueued from a file.
    pub identifies_job: bool,
    /// Whether the option can be set on a schedule, where it applies to every job.
    pub suits_schedule: bool,
}

impl JobOption {
    const fn new(name: &'static str, help: &'static str, kind: OptionKind) -> Self {
        let (excludes, identifies_job, suits_schedule) = (None, false, true);
        Self { name, help, kind, sql: name, excludes, identifies_job, suits_schedule }
    }
}

macro_rules! options {
    ($($(#[doc = $doc:literal])+ $name:ident: $type:ty { $($field:ident: $value:expr),* })*) => {
        /// All options, in the order of the JSON form.
        pub const OPTIONS: &[JobOption] = &[$(JobOption {
            $($field: $value,)*
            ..JobOption::new(stringify!($name), concat!($($doc),+), <$type>::KIND)
        }),*];

        /// The options that a job was enqueued with.
        ///
        /// An option that was not set is `None`. For a stored job, the id, tenant, queue and
        /// maximum number of attempts are always set, and `after` lists the prerequisites that are
        /// still in the store (in a listing of jobs, only the first 100). The value serializes to
        /// the fields that `meshwork enqueue --from` reads.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct EnqueueOptions {
            $($(#[doc = $doc])+ pub $name: Option<$type>,)*
        }

        /// A job's JSON object. A `null` counts as an absent field.
        #[derive(Debug, Serialize, Deserialize)]
        #[serde(deny_unknown_fields, expecting = "an object")]
        pub struct Fields<'a> {
            /// The name of the handler.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub handler: Option<HandlerName>,
            /// The job's arguments, as unparsed JSON.
            #[serde(borrow, skip_serializing_if = "Option::is_none")]
            pub arguments: Option<&'a RawValue>,
            $(#[serde(skip_serializing_if = "Option::is_none")]
            $name: Option<<$type as Value>::Json>,)*
        }

        impl Fields<'_> {
            /// Converts `options` to their JSON form, leaving the handler and the arguments unset.
            pub fn of(options: &EnqueueOptions) -> Self {
                let (handler, arguments) = (None, None);
                Self { handler, arguments, $($name: options.$name.as_ref().map(Value::write),)* }
            }

            /// Parses the options, or returns an error that starts with the name of an invalid one.
            pub fn into_options(self) -> Result<EnqueueOptions, String> {
                Ok(EnqueueOptions {
                    $($name: self.$name.map(Value::read).transpose()
                        .map_err(|error| format!("{}: {error}", stringify!($name)))?,)*
                })
            }
        }

        impl EnqueueOptions {
            /// Returns `true` if the option called `name` is set.
            #[doc(hidden)]
            pub fn has(&self, name: &str) -> bool {
                $(self.$name.is_some() && name == stringify!($name))||*
            }

            /// Fills unset options from `defaults`, except those that conflict with an option that
            /// is set.
            #[doc(hidden)]
            #[must_use]
            pub fn or(mut self, defaults: &Self) -> Self {
                $(if self.$name.is_none() && defaults.$name.is_some() && !self.excludes(stringify!($name)) {
                    self.$name = Clone::clone(&defaults.$name);
                })*
                self
            }
        }
    };
}

options! {
    /// Id of the job. Enqueueing the same job again has no effect, and a different job is refused.
    id: JobId { identifies_job: true, suits_schedule: false }
    /// Routing key: jobs with the same key run on the same node, as long as that node has capacity.
    key: String {}
    /// Tenant that owns the job. Defaults to `default`.
    tenant: Tenant {}
    /// Queue to put the job in. Defaults to the handler's queue.
    queue: QueueName {}
    /// Priority of the job; higher values run first. Defaults to 0.
    priority: i16 {}
    /// Wait at least this long before running the job, such as 30s, 5m, 2h or 7d.
    delay: Duration { excludes: Some("at"), suits_schedule: false }
    /// Do not run the job before this time, such as 2030-01-01T06:00:00Z.
    at: SystemTime { sql: "run_at", excludes: Some("delay"), suits_schedule: false }
    /// Expire the job if it has not started this long after it was enqueued.
    expires_in: Duration { excludes: Some("expires_at") }
    /// Expire the job if it has not started by this time.
    expires_at: SystemTime { excludes: Some("expires_in"), suits_schedule: false }
    /// Maximum number of attempts before the job fails permanently. Defaults to the handler's limit.
    max_attempts: u32 { kind: OptionKind::Integer { min: 1, max: u32::MAX as i64 } }
    /// Timeout for each attempt. Defaults to the handler's timeout.
    timeout: Duration { sql: "timeout_ms" }
    /// Delay after the first failed attempt, which doubles after each further one. Requires a maximum
    /// backoff. Defaults to the handler's backoff.
    backoff: Duration { sql: "backoff_ms" }
    /// Maximum backoff: the longest delay between two attempts.
    backoff_max: Duration { sql: "backoff_max_ms" }
    /// Never rerun the job once it may have started, even after a crash.
    at_most_once: bool {}
    /// Prevent other nodes from stealing the job.
    pinned: bool {}
    /// Uniqueness key: the job is not stored while an unfinished job has the same tenant, handler and
    /// key. The id of that job is returned instead.
    unique: String { sql: "unique_key", identifies_job: true }
    /// Serial key: jobs with the same tenant and key run one at a time, in the order they were enqueued.
    serial: String { sql: "serial_key" }
    /// Limit key: jobs with the same key share the mesh-wide limit whose pattern matches it.
    limit: String { sql: "limit_key" }
    /// Up to four limit keys, each with the number of tokens that a start takes from its rate. The job
    /// starts when all of them have room.
    limit_costs: LimitCosts {}
    /// Debounce key: the job replaces a waiting job with the same tenant, handler and key, or runs once
    /// after a running one.
    debounce: String { sql: "debounce_key" }
    /// Quiet period: run a debounced job once no newer one has been enqueued for this long.
    debounce_for: Duration {}
    /// Longest time for which newer jobs can postpone a debounced job. Defaults to no limit.
    debounce_max: Duration {}
    /// Run the job only after all of these jobs have succeeded. If one of them does not succeed, the job
    /// is cancelled.
    after: Vec<Prerequisite> { suits_schedule: false }
    /// Named strings that travel with the job and its children, such as a request id or a locale.
    metadata: Metadata {}
    /// W3C Trace Context header that attaches the job to a trace. An invalid header is ignored.
    traceparent: String { suits_schedule: false }
    /// W3C Trace Context header with the vendor data of that trace.
    tracestate: String { suits_schedule: false }
}

impl EnqueueOptions {
    /// Returns `true` if the option called `name` conflicts with an option that is set.
    #[doc(hidden)]
    pub fn excludes(&self, name: &str) -> bool {
        OPTIONS.iter().any(|option| option.excludes == Some(name) && self.has(option.name))
    }

    /// Returns placeholder options for a job whose database row cannot be decoded, so that a
    /// listing can still show the job.
    #[doc(hidden)]
    pub fn unreadable(id: JobId) -> Self {
        Self { id: Some(id), ..Self::default() }
    }

    /// Adds the prerequisites, which stores keep apart from the other options.
    #[doc(hidden)]
    #[must_use]
    pub fn with_after(self, after: Vec<Prerequisite>) -> Self {
        Self { after: Some(after).filter(|after| !after.is_empty()), ..self }
    }

    /// Returns `true` if no option is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl From<&JobSpec> for EnqueueOptions {
    fn from(job: &JobSpec) -> Self {
        let JobSpec { id, key, tenant, priority, due, max_attempts, pinned, .. } = job;
        // These patterns omit `..`, so that adding an option without handling it here fails to
        // compile.
        let Overrides { retry, timeout } = &job.overrides;
        let Terms {
            at_most_once,
            unique,
            expires,
            serial,
            limit,
            limit_costs,
            debounce,
            named_by: _,
            queue,
            inherits: _,
            trace,
            metadata,
            after,
        } = &job.terms;
        // The delay of a debounced job is its quiet period.
        let (delay, at) = split(Some(*due).filter(|due| *due != Due::AtOnce && debounce.is_none()));
        let (expires_in, expires_at) = split(*expires);
        Self {
            id: Some(*id),
            key: key.as_deref().map(Into::into),
            tenant: Some(tenant.clone()),
            queue: Some(queue.clone().unwrap_or_else(QueueName::default_queue)),
            priority: Some(*priority).filter(|priority| *priority != 0),
            delay,
            at,
            expires_in,
            expires_at,
            max_attempts: Some(*max_attempts),
            timeout: *timeout,
            backoff: retry.map(|retry| retry.backoff),
            backoff_max: retry.map(|retry| retry.backoff_max),
            at_most_once: at_most_once.then_some(true),
            pinned: pinned.then_some(true),
            unique: unique.as_deref().map(Into::into),
            serial: serial.as_deref().map(Into::into),
            limit: limit.as_deref().map(Into::into),
            limit_costs: limit_costs.clone(),
            debounce: debounce.as_ref().map(|it| it.key.to_string()),
            debounce_for: debounce.as_ref().map(|it| Duration::from_millis(it.quiet_ms)),
            debounce_max: debounce.as_ref().and_then(|it| it.max_ms).map(Duration::from_millis),
            after: after.as_deref().map(Into::into),
            metadata: metadata.clone(),
            traceparent: trace.as_ref().map(|it| it.traceparent().into()),
            tracestate: trace.iter().map(|it| it.tracestate().to_owned()).find(|it| !it.is_empty()),
        }
    }
}

/// Parses a duration as the option `delay` does.
///
/// # Errors
/// Returns a message that names the expected format.
pub fn parse_delay(text: &str) -> Result<Duration, String> {
    Value::read(text.to_owned())
}

/// Parses a timestamp as the option `at` does.
///
/// # Errors
/// Returns a message that names the expected format.
pub fn parse_start(text: &str) -> Result<SystemTime, String> {
    Value::read(text.to_owned())
}

fn split(due: Option<Due>) -> (Option<Duration>, Option<SystemTime>) {
    match due {
        None => (None, None),
        Some(Due::AtOnce) => (Some(Duration::ZERO), None),
        Some(Due::After { ms }) => (Some(Duration::from_millis(ms)), None),
        Some(Due::At { unix_ms }) => (None, Some(value::time(unix_ms))),
    }
}

impl Serialize for EnqueueOptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Fields::of(self).serialize(serializer)
    }
}
