//! The [`Signal`] trait, the request that sends a signal, and its JSON and SQL forms.

use indexmap::IndexMap;
use meshwork_protocol::bounds::KEY_BYTES_MAX;
use meshwork_protocol::envelope::{self, PayloadKind};
use meshwork_protocol::flow::json::check_options;
use meshwork_protocol::id::{HandlerName, JobId, NameError, SignalName, Tenant};
use meshwork_protocol::job::encoding::phrases::AS_JSON;
use meshwork_protocol::payload::PayloadKeys;
use meshwork_protocol::store::flows::signals::{
    PostSignal, Posted, Receiver, SIGNAL_BYTES_MAX, UNREAD_SIGNALS_MAX,
};
use meshwork_protocol::store::{NewJob, StoreError};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::checks::checked_job;
use super::enqueue::{EnqueueError, Job};
use super::json::take_envelope;
use crate::platform::entropy::random_salt;
use crate::runtime::work::current_job;

/// A typed event that a job can wait for, with `FlowContext::receive`.
///
/// The value is stored as JSON, of at most 64 KiB.
pub trait Signal: Serialize + DeserializeOwned + 'static {
    /// The name by which the signal is stored and sent: 1 to 64 bytes of visible text.
    const NAME: &'static str;
}

/// A request to send a [`Signal`] to a job.
///
/// The request gets a random [id](Self::id) when it is created, so sending a clone of it after an error
/// cannot deliver the signal twice. An invalid value is reported when the request is sent.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::request::signal::{SendSignal, Signal};
/// # use meshwork_protocol::id::JobId;
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Paid { cents: u64 }
/// impl Signal for Paid { const NAME: &'static str = "paid"; }
///
/// // With the id of the provider's event, a repeated webhook is delivered once.
/// fn payment(order: JobId, event: &str) -> SendSignal {
///     SendSignal::new(order, &Paid { cents: 500 }).id(event)
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use = "pass the request to Mesh::signal or Client::signal"]
pub struct SendSignal {
    request: Result<PostSignal, SignalError>,
    has_own_id: bool,
    has_own_tenant: bool,
}

/// The reason why a signal was not sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SignalError {
    /// The request is invalid. The value is the explanation.
    #[error("{0}")]
    Invalid(String),
    /// No job has the id, or no unfinished job has the unique key. The value describes the job.
    #[error("the signal was not sent: there is no {0}")]
    NoSuchJob(String),
    /// The job has finished.
    #[error("the signal was not sent: job {0} has finished")]
    Finished(JobId),
    /// The job has 1,024 unread signals.
    #[error(
        "the signal was not sent: job {0} has {UNREAD_SIGNALS_MAX} unread signals; send it again \
         when the job has received some"
    )]
    Full(JobId),
    /// The store failed, and may have kept the signal. It is safe to send the same request again.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The node rejected the job that the signal would start. Contains the enqueue error.
    #[error("the signal was not sent, because its job cannot be started: {0}")]
    Rejected(EnqueueError),
}

impl SignalError {
    /// Returns the id of the receiving job, or the reason why the store refused the signal.
    #[doc(hidden)]
    pub fn check(posted: Posted, to: &Receiver) -> Result<JobId, Self> {
        match posted {
            Posted::Stored(job) => Ok(job),
            Posted::Unknown => Err(Self::NoSuchJob(to.to_string())),
            Posted::Finished(job) => Err(Self::Finished(job)),
            Posted::Full(job) => Err(Self::Full(job)),
        }
    }
}

impl From<EnqueueError> for SignalError {
    fn from(error: EnqueueError) -> Self {
        match error {
            EnqueueError::Store(error) => Self::Store(error),
            error => Self::Invalid(format!("the job to start is invalid: {error}")),
        }
    }
}

fn bad_name(what: &str) -> impl FnOnce(NameError) -> SignalError {
    move |error| SignalError::Invalid(format!("{what}: {error}"))
}

impl SendSignal {
    /// Creates a request for the job with this id or ticket.
    pub fn new<S: Signal>(job: impl Into<JobId>, signal: &S) -> Self {
        Self::typed(Ok(Receiver::Job { job: job.into() }), signal)
    }

    /// Creates a request for the unfinished job of type `J` that has this unique key.
    ///
    /// Inside a handler, the job is looked up in the tenant of that handler's job, and elsewhere in the
    /// tenant `default`, unless you call [`tenant`](Self::tenant).
    pub fn to_unique<J: Job>(key: impl AsRef<str>, signal: &impl Signal) -> Self {
        let tenant = current_job().map_or_else(Tenant::default_tenant, |it| it.spec.tenant.clone());
        let unique = key.as_ref().into();
        let handler = HandlerName::new(J::NAME).map_err(bad_name("handler name"));
        let to = handler.map(|handler| Receiver::Holder { handler, tenant, unique });
        Self::typed(to, signal)
    }

    fn typed<S: Signal>(to: Result<Receiver, SignalError>, signal: &S) -> Self {
        let mut it = Self::untyped(to, S::NAME, signal);
        if let Ok(PostSignal { payload, .. }) = &it.request
            && let Err(error) = check_options(signal, payload)
        {
            it.request = Err(not_json(&error));
        }
        it
    }

    /// Creates a request from a name and any payload.
    #[doc(hidden)]
    pub fn untyped(
        to: Result<Receiver, SignalError>,
        name: &str,
        payload: &impl Serialize,
    ) -> Self {
        let request = to.and_then(|to| {
            let signal = SignalName::new(name).map_err(bad_name("signal name"))?;
            let payload = envelope::to_json(payload).map_err(|e| not_json(&e))?;
            Ok(PostSignal {
                to,
                signal,
                id: JobId::new().to_string().into(),
                payload: payload.into(),
                start: None,
                successor: None,
            })
        });
        Self { request, has_own_id: false, has_own_tenant: false }
    }

    /// Sets the tenant in which the unique key is looked up. This has no effect if the request
    /// addresses the job by id.
    pub fn tenant(mut self, name: impl AsRef<str>) -> Self {
        match (Tenant::new(name), &mut self.request) {
            (Err(error), request) => *request = Err(bad_name("tenant")(error)),
            (Ok(new), Ok(PostSignal { to: Receiver::Holder { tenant, .. }, .. })) => *tenant = new,
            _ => {}
        }
        Self { has_own_tenant: true, ..self }
    }

    /// Sets the tenant, unless one was set explicitly.
    #[doc(hidden)]
    pub fn or_tenant(self, tenant: &Tenant) -> Self {
        if self.has_own_tenant { self } else { self.tenant(tenant.as_str()) }
    }

    /// Sets the id of the signal, such as the id of a webhook's event: 1 to 256 bytes without control
    /// characters.
    ///
    /// If several signals have the same job, name and id, only the first is delivered. Sending a
    /// duplicate still succeeds. If the duplicate is addressed by job id, it succeeds even after
    /// the job has finished.
    #[doc(alias = "idempotency_key")]
    pub fn id(self, id: impl AsRef<str>) -> Self {
        let request = self.request.map(|it| PostSignal { id: id.as_ref().into(), ..it });
        Self { request, has_own_id: true, ..self }
    }

    /// Sets the id, unless one was set explicitly.
    #[doc(hidden)]
    pub fn or_id(self, id: &str) -> Self {
        if self.has_own_id { self } else { self.id(id) }
    }

    /// Like [`into_post`](Self::into_post), for a signal that starts `job` if no other job holds
    /// `job`'s unique key.
    pub(crate) fn into_start(self, job: NewJob) -> Result<PostSignal, SignalError> {
        let spec = checked_job((*job.spec).clone())?;
        let (post, terms) = (self.or_tenant(&spec.tenant).into_post()?, &spec.terms);
        let holder =
            |unique| Receiver::Holder { handler: spec.handler, tenant: spec.tenant, unique };
        Err(SignalError::Invalid(match terms.unique.clone().map(holder) {
            None => "the job to start has no unique key; give it the key of the signal".into(),
            Some(holder) if holder != post.to => format!(
                "the signal is for the {}, but would start an {holder}; give both the same \
                 handler, tenant and unique key",
                post.to
            ),
            _ if terms.debounce.is_some() || terms.at_most_once => {
                "a debounced or at-most-once job cannot receive signals; remove that option".into()
            }
            _ if !terms.prerequisites().is_empty() => {
                "a signal cannot start a job with prerequisites; enqueue the job first".into()
            }
            _ => return Ok(PostSignal { start: Some(job.clone()), successor: Some(job), ..post }),
        }))
    }

    /// Validates the request, and returns it in the form that stores take.
    #[doc(hidden)]
    pub fn into_post(self) -> Result<PostSignal, SignalError> {
        let post = self.request?;
        let (bytes, id) = (post.payload.len(), &post.id);
        Err(SignalError::Invalid(match &post.to {
            _ if bytes > SIGNAL_BYTES_MAX => format!(
                "the signal has {bytes} bytes as JSON, at most {SIGNAL_BYTES_MAX} are allowed; store \
                 large data elsewhere and send a reference to it"
            ),
            _ if !(1..=KEY_BYTES_MAX).contains(&id.len()) || id.contains(char::is_control) => {
                format!(
                    "the signal's id is invalid; use 1 to {KEY_BYTES_MAX} bytes without control characters"
                )
            }
            Receiver::Holder { unique, .. }
                if unique.len() > KEY_BYTES_MAX || unique.contains('\0') =>
            {
                format!("the unique key is invalid; use at most {KEY_BYTES_MAX} bytes without NUL")
            }
            _ => return Ok(post),
        }))
    }
}

/// The JSON form of a signal, which the HTTP API and the SQLite inbox read.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct SignalJson {
    signal: String,
    payload: Option<Box<RawValue>>,
    id: Option<String>,
    job: Option<JobId>,
    handler: Option<HandlerName>,
    unique: Option<String>,
    tenant: Option<Tenant>,
}

impl From<SignalJson> for SendSignal {
    fn from(it: SignalJson) -> Self {
        let has_own_tenant = it.tenant.is_some();
        let to = match (it.job, it.handler, it.unique, it.tenant) {
            (Some(job), None, None, None) => Ok(Receiver::Job { job }),
            (None, Some(handler), Some(unique), tenant) => {
                let tenant = tenant.unwrap_or_else(Tenant::default_tenant);
                Ok(Receiver::Holder { handler, tenant, unique: unique.into() })
            }
            _ => Err(SignalError::Invalid("give either `job`, or `handler` and `unique`".into())),
        };
        let signal = Self { has_own_tenant, ..Self::untyped(to, &it.signal, &it.payload) };
        it.id.iter().fold(signal, Self::id)
    }
}

/// Parses a row of the SQLite inbox as a signal. Returns `None` unless the row is a JSON object
/// with the field `signal`.
pub fn read_signal(text: &[u8]) -> Option<Result<PostSignal, String>> {
    let fields: IndexMap<String, IgnoredAny> = serde_json::from_slice(text).ok()?;
    fields.contains_key("signal").then(|| {
        let mut json: SignalJson = serde_json::from_slice(text).map_err(|e| e.to_string())?;
        let envelope = take_envelope(&mut json.payload, SIGNAL_BYTES_MAX);
        let post = SendSignal::from(json).into_post().map_err(|e| e.to_string())?;
        Ok(PostSignal { payload: envelope.unwrap_or(post.payload), ..post })
    })
}

/// A SQL statement with one text parameter, which sends a signal in the transaction that executes it.
///
/// If the job is unknown or has finished, PostgreSQL fails the statement. With SQLite, the job is
/// checked only after the commit, and an undeliverable signal is kept as a dead job of the handler
/// `(invalid)`.
#[derive(Clone, Debug)]
pub struct SignalStatement {
    sql: String,
    parameter: String,
    post: PostSignal,
    /// Returns the parameter for a signal.
    write: fn(&PostSignal) -> serde_json::Result<String>,
}

impl SignalStatement {
    /// Creates the statement for the SQLite file of the nodes.
    ///
    /// # Errors
    /// Returns [`SignalError::Invalid`] if the request is invalid.
    pub fn sqlite(signal: SendSignal) -> Result<Self, SignalError> {
        #[derive(Serialize)]
        struct InboxSignal<'a> {
            #[serde(flatten)]
            to: &'a Receiver,
            signal: &'a SignalName,
            id: &'a str,
            payload: &'a RawValue,
        }

        Self::new("INSERT INTO meshwork_inbox (job) VALUES (?1)".into(), signal, |post| {
            let PostSignal { to, signal, id, payload, .. } = post;
            let payload = serde_json::from_str(payload)?;
            serde_json::to_string(&InboxSignal { to, signal, id, payload })
        })
    }

    /// Creates the statement for the PostgreSQL database of the nodes, whose schema is usually `meshwork`.
    ///
    /// # Errors
    /// Returns [`SignalError::Invalid`] if the request is invalid.
    pub fn postgres(signal: SendSignal, schema: &str) -> Result<Self, SignalError> {
        let sql = format!(
            r#"SELECT "{}".signal(job, signal, payload, id, handler, "unique", tenant)::text AS job
            FROM json_to_record($1::text::json)
                u(job uuid, signal text, payload text, id text, handler text, "unique" text, tenant text)"#,
            schema.replace('"', "\"\"")
        );
        Self::new(sql, signal, serde_json::to_string)
    }

    fn new(
        sql: String,
        signal: SendSignal,
        write: fn(&PostSignal) -> serde_json::Result<String>,
    ) -> Result<Self, SignalError> {
        let post = signal.into_post()?;
        Ok(Self { sql, parameter: write(&post).map_err(|e| not_json(&e))?, post, write })
    }

    /// Encrypts the signal's payload with the [keys of the nodes](PayloadKeys).
    #[must_use]
    #[allow(clippy::missing_panics_doc, reason = "the statement has been written once")]
    pub fn encrypted(self, keys: &PayloadKeys) -> Self {
        let (tenant, plain) = (self.post.to.tenant(), self.post.payload.as_bytes());
        let payload = keys.encrypt(PayloadKind::Signal, tenant, &random_salt(), plain).into();
        let parameter = (self.write)(&PostSignal { payload, ..self.post.clone() });
        Self { parameter: parameter.expect("an envelope is JSON"), ..self }
    }

    /// Returns the text of the statement, which contains no user data.
    pub fn sql(&self) -> String {
        self.sql.clone()
    }

    /// Returns the value to bind to the statement's parameter, as text.
    pub fn parameter(&self) -> &str {
        &self.parameter
    }
}

fn not_json(error: &serde_json::Error) -> SignalError {
    SignalError::Invalid(format!("the signal cannot be serialized{AS_JSON}{error}"))
}
