//! The requests that send signals, and read the unread ones.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::mailbox::MailSource;
use super::steps::STEPS_MAX;
use crate::id::{HandlerName, JobId, SignalName, Tenant};
use crate::store::jobs::insert::NewJob;
use crate::store::request::Request;

/// The maximum size of a signal's payload, as JSON. This holds the body of a typical webhook.
pub const SIGNAL_BYTES_MAX: usize = 64 << 10;

/// The maximum number of unread signals of one job. Each needs a step to be read.
pub const UNREAD_SIGNALS_MAX: usize = STEPS_MAX;

/// If a signal cannot be decoded, this many unread signals are searched for a corrected version of
/// it. Their payloads total at most 1 MiB.
pub const CHECKED_SIGNALS_MAX: usize = 16;

/// The job that a signal is sent to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
#[allow(missing_docs, reason = "the fields are named like the job's options")]
pub enum Receiver {
    /// The job with this id.
    Job { job: JobId },
    /// The unfinished job that holds this unique key. A job that is past its expiry no longer holds
    /// its key.
    Holder { handler: HandlerName, tenant: Tenant, unique: Arc<str> },
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Job { job } => write!(f, "job {job}"),
            Self::Holder { handler, tenant, unique } => write!(
                f,
                "unfinished `{handler}` job of tenant `{tenant}` with the unique key {unique:?}"
            ),
        }
    }
}

/// Adds a signal to the mailbox of an unfinished job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PostSignal {
    /// The job.
    #[serde(flatten)]
    pub to: Receiver,
    /// The name of the signal.
    pub signal: SignalName,
    /// Identifies the signal among those of its name and job, which makes the request idempotent.
    pub id: Arc<str>,
    /// The payload, as JSON text.
    pub payload: Arc<str>,
    /// A job to insert, unclaimed, as the receiver if the signal is new and no job holds the
    /// [unique key](Receiver::Holder). The job has that key, and no debounce key or prerequisites.
    #[serde(skip)]
    pub start: Option<NewJob>,
}

impl PostSignal {
    /// Returns the response for a signal whose receiver was not found. If `start` is set, inserting
    /// it produced no receiver, so it must have been stored earlier. It is then reported as
    /// finished.
    pub fn without_receiver(&self) -> Posted {
        self.start.as_ref().map_or(Posted::Unknown, |job| Posted::Finished(job.spec.id))
    }

    /// If the signal is addressed to a unique key, returns a text that identifies the signal.
    /// Stores use it to keep a repeated signal from reaching the next job with that key.
    pub fn address(&self) -> Option<String> {
        let Receiver::Holder { handler, tenant, unique } = &self.to else { return None };
        Some(format!("{handler} {tenant} {} {}\n{unique}", self.signal, self.id))
    }
}

impl Request for PostSignal {
    type Response = Posted;
}

/// The outcome of posting a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Posted {
    /// The signal is in this job's mailbox. The job may already have received it and finished.
    Stored(JobId),
    /// The store has no such job.
    Unknown,
    /// This job has finished.
    Finished(JobId),
    /// This job has [too many](UNREAD_SIGNALS_MAX) unread signals.
    Full(JobId),
}

/// Reads up to [`CHECKED_SIGNALS_MAX`](CHECKED_SIGNALS_MAX) unread signals, which stay unread.
#[derive(Clone, Debug)]
pub struct PeekSignals {
    /// The job.
    pub job: JobId,
    /// The mailbox source from which to read the signals.
    pub source: MailSource,
}

impl Request for PeekSignals {
    /// The payloads, newest first.
    type Response = Vec<String>;
}
