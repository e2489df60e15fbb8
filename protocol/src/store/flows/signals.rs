//! The requests that send signals and read the unread ones, and the rule that accepts a signal.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::mailbox::MailSource;
use super::steps::STEPS_MAX;
use crate::id::{HandlerName, JobId, SignalName, Tenant};
use crate::store::fair_queue::TrafficClass;
use crate::store::jobs::insert::NewJob;
use crate::store::request::Request;

/// The maximum size of a signal's payload, as JSON. This holds the body of a typical webhook.
pub const SIGNAL_BYTES_MAX: usize = 64 << 10;

/// The maximum number of unread signals of one job. Reading a signal takes one step.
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

impl Receiver {
    /// Returns the job's tenant, unless the job is named only by its id.
    pub fn tenant(&self) -> Option<&Tenant> {
        match self {
            Self::Job { .. } => None,
            Self::Holder { tenant, .. } => Some(tenant),
        }
    }

    /// Returns the [address](PostSignal::address) of the signal with this name and id.
    pub(crate) fn address(&self, signal: &str, id: &str) -> Option<String> {
        let Self::Holder { handler, tenant, unique } = self else { return None };
        Some(format!("{handler} {tenant} {signal} {id}\n{unique}"))
    }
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
    /// A job to insert as the receiver. It is inserted, unclaimed, if the signal is new and no job
    /// holds the [unique key](Receiver::Holder). The job has that key, and no debounce key or
    /// prerequisites.
    #[serde(skip)]
    pub start: Option<NewJob>,
    /// The job to insert if the receiver succeeds without having read the signal. It has the same
    /// restrictions as `start`. See [`successors`](super::successors).
    #[serde(skip)]
    pub successor: Option<NewJob>,
}

impl PostSignal {
    /// Returns the response for a signal whose receiver was not found. If `start` is set, that job
    /// must have been stored earlier, because inserting it produced no receiver. The job is then
    /// reported as finished.
    pub fn without_receiver(&self) -> Posted {
        self.start.as_ref().map_or(Posted::Unknown, |job| Posted::Finished(job.spec.id))
    }

    /// If the signal is addressed to a unique key, returns a text that identifies the signal.
    /// Stores use it to keep a repeated signal from reaching the next job with that key.
    pub fn address(&self) -> Option<String> {
        self.to.address(self.signal.as_str(), &self.id)
    }
}

impl Request for PostSignal {
    type Response = Posted;
    const CLASS: TrafficClass = TrafficClass::Signals;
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

/// The stored job that a [`Receiver`] addresses.
#[derive(Clone, Copy, Debug)]
pub struct ReceiverRow<Seq> {
    /// The job's position in the order of insertion.
    pub seq: Seq,
    /// The job's id.
    pub job: JobId,
    /// Whether the job has finished.
    pub has_finished: bool,
}

/// A stored signal with the same [address](PostSignal::address) as a new one.
#[derive(Clone, Copy, Debug)]
pub struct EarlierSignal<Entry> {
    /// The signal's mailbox entry.
    pub entry: Entry,
    /// The job whose mailbox has the entry.
    pub job: JobId,
    /// Whether that job has received the signal.
    pub is_read: bool,
}

/// The reads and writes of a transaction that posts a signal.
pub trait SignalRows {
    /// A job's position in the order of insertion.
    type Seq: Copy;
    /// The key of a mailbox entry.
    type Entry;
    /// An error of the store.
    type Error;

    /// Finds the job that `to` addresses.
    fn receiver(&self, to: &Receiver) -> Result<Option<ReceiverRow<Self::Seq>>, Self::Error>;
    /// Finds the signal with this address, in any mailbox.
    fn earlier(&self, address: &str) -> Result<Option<EarlierSignal<Self::Entry>>, Self::Error>;
    /// Returns whether a job has received `signal`. Returns `None` if the job's mailbox has no such
    /// signal.
    fn is_read(&self, seq: Self::Seq, signal: &PostSignal) -> Result<Option<bool>, Self::Error>;
    /// Counts a job's unread signals.
    fn count_unread(&self, seq: Self::Seq) -> Result<usize, Self::Error>;

    /// Inserts the job that `to` will address, and nudges the node.
    fn insert_receiver(&mut self, to: &Receiver, job: NewJob) -> Result<(), Self::Error>;
    /// Adds a signal to a job's mailbox, and wakes or notifies the job.
    fn add(&mut self, seq: Self::Seq, signal: &PostSignal) -> Result<(), Self::Error>;
    /// Stores `job` as the successor of a signal in a job's mailbox, unless the signal has been
    /// read or already has a successor.
    fn set_successor(
        &mut self,
        seq: Self::Seq,
        signal: &PostSignal,
        job: &NewJob,
    ) -> Result<(), Self::Error>;
    /// Deletes a mailbox entry.
    fn remove(&mut self, entry: Self::Entry) -> Result<(), Self::Error>;
}

/// Posts a signal, unless it is a repeat or its receiver already has `unread_max` unread signals.
///
/// # Errors
/// Returns any error from the store.
pub fn post<R: SignalRows>(
    rows: &mut R,
    signal: &PostSignal,
    unread_max: usize,
) -> Result<Posted, R::Error> {
    let earlier = signal.address().map_or(Ok(None), |address| rows.earlier(&address))?;
    let mut receiver = rows.receiver(&signal.to)?;
    if let Some(earlier) = earlier.as_ref().filter(|it| it.is_read) {
        return Ok(Posted::Stored(earlier.job));
    }
    if let (Some(job), None) = (&signal.start, receiver) {
        rows.insert_receiver(&signal.to, NewJob { claim: false, ..job.clone() })?;
        receiver = rows.receiver(&signal.to)?;
    }
    let Some(ReceiverRow { seq, job, has_finished }) = receiver else {
        return Ok(signal.without_receiver());
    };
    // An undelivered signal that is sent again counts as a new signal.
    let is_repeat = rows.is_read(seq, signal)?.is_some_and(|is_read| is_read || !has_finished);
    if !is_repeat {
        if has_finished {
            return Ok(Posted::Finished(job));
        }
        if rows.count_unread(seq)? >= unread_max {
            return Ok(Posted::Full(job));
        }
        rows.add(seq, signal)?;
    }
    if let Some(successor) = &signal.successor {
        rows.set_successor(seq, signal, successor)?;
    }
    if let Some(undelivered) = earlier.filter(|it| it.job != job) {
        rows.remove(undelivered.entry)?;
    }
    Ok(Posted::Stored(job))
}

/// Reads up to [`CHECKED_SIGNALS_MAX`] unread signals, which stay unread.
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
