//! The mailbox of a job: its signals, its children and its compensations.
//!
//! Each entry belongs to a [`MailSource`]. A *wait* is a [step](super::steps) that lists the
//! sources it waits for. A source of signals is *ready* once it has an unread signal. A source of
//! children is ready once all those children have finished.
//!
//! - Only the job's owner answers a wait, by *polling* it with a write that checks the fencing
//!   token. That write stores the values of the source that was ready [first](first_ready), or a
//!   timeout if the deadline has passed. Nothing else reads a signal, so a wait that the handler no
//!   longer reaches consumes no signal.
//! - A snoozed job becomes due when one of its waits has a ready source, provided that the job's
//!   last attempt polled that wait. A [quiet](super::resume) wait counts even without such a poll.
//!   Stores check for a ready source when an entry arrives and when the job snoozes, so no arrival
//!   is missed. The same applies to a flow that is failed, as during a step's backoff,
//!   unless it is halted.
//! - A child's outcome is copied to its entry, so the child can be deleted at any time. Retrying the
//!   child makes the entry pending again.
//! - A signal that is unread when its job finishes is *undelivered*, and sending it again counts as
//!   a new signal. If it then reaches another job, the first entry is deleted. Some signals pass
//!   to a [successor](super::successors) instead.
//! - When a job finishes, a [`CloseAction`](super::family::CloseAction) is applied to its children and compensations.
//!
//! A mailbox is deleted with its job.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::id::{JobId, SignalName};
use crate::job::Recorded;
use crate::job::encoding::MailKind;
use crate::store::request::Request;

/// The maximum number of children of one job. One transaction cancels them, in about a second.
pub const CHILDREN_MAX: usize = 10_000;

/// The maximum number of entries of a mailbox that an operator is shown.
pub const LISTED_MAIL_MAX: usize = 100;

/// The total number of characters for all children's errors in the result of one wait.
pub const CHILD_ERRORS_CHARS: usize = 32_768;

/// The minimum length to which a child's error is truncated, however many children there are.
pub const CHILD_ERROR_CHARS_MIN: usize = 256;

/// The result of a wait whose deadline has passed.
pub const TIMED_OUT: &str = "null";

/// A part of a mailbox, in its stored form: a [`MailKind`] and the name of a signal or step.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MailSource(pub String);

impl MailSource {
    /// Returns the source that keeps the attached children of steps that a rewind has discarded.
    pub fn discarded() -> Self {
        Self(MailKind::Adopted.word().into())
    }

    /// Returns the kind of this source's entries, or `None` if this release does not know it.
    pub fn kind(&self) -> Option<MailKind> {
        MailKind::decode(&self.0).map(|(kind, _)| kind)
    }

    /// Returns the name of the signal or step, if this source is of the given kind.
    pub fn name_if(&self, kind: MailKind) -> Option<&str> {
        MailKind::decode(&self.0).and_then(|(found, name)| (found == kind).then_some(name))
    }

    /// When a child in this source is deleted, its own children move to an adopted source. Returns
    /// that source.
    #[must_use]
    pub fn adopted(&self) -> Self {
        let step = self.name_if(MailKind::Child);
        step.map_or_else(|| self.clone(), |step| Self(MailKind::Adopted.encode(step)))
    }

    /// Returns `true` for an adopted source, which no wait lists and [`ReadMailbox`] omits.
    pub fn is_adopted(&self) -> bool {
        self.kind() == Some(MailKind::Adopted)
    }

    /// Returns the source of the signals called `name`.
    pub fn signal(name: &SignalName) -> Self {
        Self(MailKind::Signal.encode(name.as_str()))
    }

    /// Returns the source for the children or the compensation of `step`.
    pub fn of_step(step: &str, kind: ChildKind) -> Self {
        let kind = if kind == ChildKind::Undo { MailKind::Compensation } else { MailKind::Child };
        Self(kind.encode(step))
    }

    /// Returns the signal's name, if this is a source of signals.
    pub fn signal_name(&self) -> Option<&str> {
        self.name_if(MailKind::Signal)
    }

    /// Returns the hash (FNV-1a) that stands for this source in a notice.
    pub fn digest(&self) -> u32 {
        let mix = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        self.0.bytes().fold(0x811c_9dc5, mix)
    }

    /// Returns the stored form of a list, which has one source per line.
    pub fn join(sources: &[Self]) -> String {
        sources.iter().map(|source| &*source.0).collect::<Vec<_>>().join("\n")
    }
}

impl fmt::Display for MailSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match MailKind::decode(&self.0) {
            Some((kind, name)) => f.write_str(&kind.describe(name)),
            None => f.write_str(&self.0),
        }
    }
}

/// The relation of a step's jobs to their parent flow. These jobs have no unique key, debounce key
/// or prerequisites.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ChildKind {
    /// The jobs are inserted with the step, and are cancelled with their parent.
    #[default]
    Attached,
    /// The jobs are inserted with the step, and outlive their parent.
    Detached,
    /// The step's only job is a compensation, which is inserted if the parent dies or is cancelled.
    Undo,
}

/// Returns the source that answers a wait: the one that became ready first, at or before the
/// deadline. If several did so at once, the first in the list wins.
pub fn first_ready<S>(
    sources: impl IntoIterator<Item = (S, Option<u64>)>,
    deadline_ms: Option<u64>,
) -> Option<S> {
    let ready = sources.into_iter().filter_map(|(source, at_ms)| Some((source, at_ms?)));
    let in_time = ready.filter(|(_, at_ms)| deadline_ms.is_none_or(|deadline| *at_ms <= deadline));
    in_time.min_by_key(|(_, at_ms)| *at_ms).map(|(source, _)| source)
}

/// The result of a wait that has not timed out.
#[derive(Debug, Deserialize)]
pub struct Arrival<'a> {
    /// The source that was ready first.
    pub source: MailSource,
    /// The payload of one signal, or the [outcomes](outcome_json) of the children in their order.
    #[serde(borrow)]
    pub values: Vec<&'a RawValue>,
}

impl Arrival<'_> {
    /// Builds the JSON text of an arrival from the JSON texts of its values.
    pub fn json(source: &MailSource, values: &[Arc<str>]) -> Arc<str> {
        format!(r#"{{"source":{},"values":[{}]}}"#, quoted(&source.0), values.join(",")).into()
    }

    /// Returns the payload of the signal that a wait with this `result` has received.
    pub fn payload(result: &str) -> Option<&str> {
        result.split_once(r#","values":["#)?.1.strip_suffix("]}")
    }
}

/// Returns the values that answer a wait, given the `count` payloads of its ready source. Returns
/// `None` if they exceed `room` bytes. Children's errors are truncated, and do not count towards
/// `room`.
///
/// # Errors
/// Returns the first error among `payloads`.
pub fn answer_values<E>(
    source: &MailSource,
    payloads: impl IntoIterator<Item = Result<Arc<str>, E>>,
    count: usize,
    mut room: usize,
) -> Result<Option<Vec<Arc<str>>>, E> {
    let error_chars = (CHILD_ERRORS_CHARS / count.max(1)).max(CHILD_ERROR_CHARS_MIN);
    let mut values = Vec::with_capacity(count);
    for payload in payloads {
        let payload = payload?;
        if source.signal_name().is_some() || payload.starts_with(r#"{"succeeded":"#) {
            let Some(left) = room.checked_sub(payload.len()) else { return Ok(None) };
            room = left;
            values.push(payload);
        } else {
            values.push(shortened(&payload, error_chars).unwrap_or(payload));
        }
    }
    Ok(Some(values))
}

/// Truncates an outcome's error to `chars` characters. Returns `None` if there is nothing to
/// truncate.
fn shortened(json: &str, chars: usize) -> Option<Arc<str>> {
    let mut outcome = read_outcome(json).ok()?;
    let (Recorded::Dead { error, .. } | Recorded::Interrupted { error, .. }) = &mut outcome else {
        return None;
    };
    error.truncate(error.char_indices().nth(chars)?.0);
    Some(outcome_json(&outcome))
}

fn quoted(text: &str) -> serde_json::Value {
    text.into()
}

/// Returns the form in which a mailbox keeps the outcome of a child.
pub fn outcome_json(outcome: &Recorded) -> Arc<str> {
    let failed = |name, error, attempts| {
        format!(r#"{{"{name}":{{"error":{},"attempts":{attempts}}}}}"#, quoted(error))
    };
    Arc::from(match outcome {
        Recorded::Succeeded(result) => format!(r#"{{"succeeded":{result}}}"#),
        Recorded::Dead { error, attempts } => failed("dead", error, attempts),
        Recorded::Interrupted { error, attempts } => failed("interrupted", error, attempts),
        Recorded::Expired => r#""expired""#.into(),
        Recorded::Cancelled | Recorded::DependencyFailed => r#""cancelled""#.into(),
    })
}

/// Parses the output of [`outcome_json`].
///
/// # Errors
/// Returns an error for any other text.
pub fn read_outcome(json: &str) -> serde_json::Result<Recorded> {
    #[derive(Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Stored {
        Succeeded(Box<RawValue>),
        Dead { error: String, attempts: u32 },
        Interrupted { error: String, attempts: u32 },
        Expired,
        Cancelled,
    }

    Ok(match serde_json::from_str(json)? {
        Stored::Succeeded(result) => Recorded::Succeeded(result.get().into()),
        Stored::Dead { error, attempts } => Recorded::Dead { error, attempts },
        Stored::Interrupted { error, attempts } => Recorded::Interrupted { error, attempts },
        Stored::Expired => Recorded::Expired,
        Stored::Cancelled => Recorded::Cancelled,
    })
}

/// Lists up to [`LISTED_MAIL_MAX`] entries of a job's mailbox.
#[derive(Clone, Debug)]
pub struct ReadMailbox {
    /// The job.
    pub job: JobId,
}

impl Request for ReadMailbox {
    /// The pending entries and then the others, each oldest first.
    type Response = Vec<MailRecord>;
}

/// An entry of a mailbox, without its payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MailRecord {
    /// The source that the entry belongs to.
    pub source: MailSource,
    /// The id of the signal, the child or the compensation.
    pub id: String,
    /// When the entry was added, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether the entry is an unread signal, an unfinished child, or a compensation that is not
    /// enqueued yet.
    pub pending: bool,
    /// Whether this is an unread signal of a job that has finished.
    pub undelivered: bool,
}

impl MailRecord {
    /// Returns the entry's status as a word, such as "unread" or "finished". It depends on
    /// [`pending`](Self::pending) and on the kind of entry.
    pub fn status(&self) -> &'static str {
        let (pending, done) = match self.source.kind() {
            _ if self.undelivered => return "undelivered",
            Some(MailKind::Signal) => ("unread", "received"),
            Some(MailKind::Child) => ("unfinished", "finished"),
            _ => ("registered", "enqueued"),
        };
        if self.pending { pending } else { done }
    }
}
