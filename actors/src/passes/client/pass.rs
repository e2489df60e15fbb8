//! The request that a client submits ([`Pass`]), and the results and errors that it gets back.

use std::borrow::Cow;
use std::time::Duration;

use meshwork_protocol::job::encoding::phrases::PANICKED;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::passes::frame::{FrameError, ReplyStatus};
use meshwork_protocol::passes::slot::PASS_ATTEMPTS_MAX;
use meshwork_protocol::passes::{ClosureId, PassId, Priority};

use crate::passes::memory::contents::Arrived;

/// The default maximum number of attempts of a pass, which allows two retries after a worker's
/// death. One worker may die for an unrelated reason, but if three die, the pass is the likely
/// cause.
const PASS_ATTEMPTS: u8 = 3;

/// A call to a registered closure, made through shared memory and run by a worker in any local
/// process.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # use meshwork_actors::passes::client::pass::Pass;
/// let pass = Pass::named("reverse", b"hello".to_vec()).tag(7).deadline(Duration::from_secs(1));
/// ```
#[doc(alias = "rpc", alias = "ipc")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pass<'a> {
    /// The id of the closure to run.
    pub closure: ClosureId,
    /// The closure's arguments, at most the directory's payload size (64 KiB by default).
    pub args: Cow<'a, [u8]>,
    /// A caller-defined value that is returned with the pass's completion. If the submitting client
    /// dies, the client that takes over its replies receives the same tag. Defaults to 0.
    pub tag: u64,
    /// The priority of the pass. Defaults to [`Priority::High`].
    pub priority: Priority,
    /// How many times the pass may be started, from 1 to 63. Defaults to 3.
    ///
    /// A pass is restarted only if its worker dies. If that happens on every attempt, the outcome
    /// is [`PassOutcome::Poisoned`]. The first attempt is not counted if the worker's process was
    /// also running other passes when it died. Even then, a pass that is limited to one attempt
    /// never starts twice.
    pub attempts: u8,
    /// The time limit for one attempt. Defaults to no limit.
    ///
    /// Time in the queue does not count, nor does time during which the worker's process was
    /// suspended. When the limit is exceeded, a disposable worker process, such as one that runs
    /// `worker_main`, kills itself, and the pass is retried if it has attempts left. In any other
    /// process the closure keeps running, and the pass finishes as [`PassOutcome::TimedOut`].
    pub deadline: Option<Duration>,
    /// The distributed trace that the pass belongs to, if any.
    pub trace: Option<TraceContext>,
}

impl<'a> Pass<'a> {
    /// Creates a pass to the closure with the given id, with default options.
    pub fn new(closure: ClosureId, args: impl Into<Cow<'a, [u8]>>) -> Self {
        Self {
            closure,
            args: args.into(),
            tag: 0,
            priority: Priority::High,
            attempts: PASS_ATTEMPTS,
            deadline: None,
            trace: None,
        }
    }

    /// Creates a pass to the closure registered under `name`, with default options.
    pub fn named(name: &str, args: impl Into<Cow<'a, [u8]>>) -> Self {
        Self::new(ClosureId::of_name(name), args)
    }

    /// Sets the tag, a value of the caller's choice that is returned with the completion.
    #[must_use]
    pub fn tag(mut self, tag: u64) -> Self {
        self.tag = tag;
        self
    }

    /// Gives the pass low priority, so that workers take high-priority passes first.
    #[must_use]
    pub fn low_priority(mut self) -> Self {
        self.priority = Priority::Low;
        self
    }

    /// Sets how many times the pass may be started if its workers die, clamped to between 1 and 63.
    #[must_use]
    pub fn attempts(mut self, attempts: u8) -> Self {
        self.attempts = attempts.clamp(1, PASS_ATTEMPTS_MAX);
        self
    }

    /// Attaches the pass to a distributed trace, given by its W3C Trace Context headers.
    ///
    /// The closure can read the headers, and runs in a span at level `INFO`. An invalid
    /// `traceparent` is ignored. Entries of `tracestate` beyond its first 56 bytes are dropped.
    #[must_use]
    pub fn trace_context(
        mut self,
        traceparent: impl AsRef<str>,
        tracestate: impl AsRef<str>,
    ) -> Self {
        self.trace = TraceContext::new(traceparent.as_ref(), tracestate.as_ref());
        self
    }

    /// Sets the time limit for one attempt. When it is exceeded, the worker's whole process is
    /// killed if it is disposable. See the field [`deadline`](Self#structfield.deadline).
    #[doc(alias = "timeout")]
    #[must_use]
    pub fn deadline(mut self, limit: Duration) -> Self {
        self.deadline = Some(limit);
        self
    }
}

/// The outcome of a pass.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PassOutcome<'a> {
    /// The closure succeeded and returned these bytes.
    Returned(Cow<'a, [u8]>),
    /// The closure returned an error with this message.
    Failed(Cow<'a, str>),
    /// The closure panicked with this message.
    Panicked(Cow<'a, str>),
    /// The worker running the pass died on every allowed attempt.
    Poisoned,
    /// The result exceeded the directory's payload size. Contains the result's size in bytes.
    TooLong(u64),
    /// No worker that can run the closure appeared within the client's `no_worker_after` limit.
    /// A worker that is stuck in a pass beyond its deadline does not count.
    ///
    /// A worker that has died still counts as available until a watchdog detects its death, which
    /// takes milliseconds.
    NoWorker,
    /// The pass was cancelled before a worker claimed it.
    Cancelled,
    /// The pass's slot held invalid data, which suggests that another program wrote to the pass
    /// file.
    Unreadable,
    /// The pass exceeded its deadline on its last attempt, or in a process that is not disposable.
    /// In the second case, the closure may still be running.
    TimedOut,
    /// The worker process died while it was running several passes, so another pass may have been
    /// the cause. This pass is not retried: either it is limited to one attempt, or its number of
    /// starts already exceeds its attempt limit by three.
    Interrupted,
    /// The closure succeeded, but the directory's filesystem had no space for its result.
    NoSpace,
    /// The pass directory was removed or moved while the pass was waiting for a worker.
    DirectoryRemoved,
}

impl PassOutcome<'_> {
    /// Converts the outcome into the bytes that the closure returned.
    ///
    /// # Errors
    ///
    /// Returns the matching [`PassError`] for every outcome except [`Returned`](Self::Returned).
    pub fn into_result(self) -> Result<Vec<u8>, PassError> {
        match self {
            Self::Returned(bytes) => Ok(bytes.into_owned()),
            Self::Failed(text) => Err(PassError::Failed(text.into_owned())),
            Self::Panicked(text) => Err(PassError::Panicked(text.into_owned())),
            Self::Poisoned => Err(PassError::Poisoned),
            Self::TooLong(bytes) => Err(PassError::TooLong(bytes)),
            Self::NoWorker => Err(PassError::NoWorker),
            Self::Cancelled => Err(PassError::Cancelled),
            Self::Unreadable => Err(PassError::Unreadable),
            Self::TimedOut => Err(PassError::TimedOut),
            Self::Interrupted => Err(PassError::Interrupted),
            Self::NoSpace => Err(PassError::NoSpace),
            Self::DirectoryRemoved => Err(PassError::DirectoryRemoved),
        }
    }

    /// Copies any data borrowed from shared memory, so that the outcome can be kept.
    pub fn into_owned(self) -> PassOutcome<'static> {
        match self {
            Self::Returned(bytes) => PassOutcome::Returned(Cow::Owned(bytes.into_owned())),
            Self::Failed(text) => PassOutcome::Failed(Cow::Owned(text.into_owned())),
            Self::Panicked(text) => PassOutcome::Panicked(Cow::Owned(text.into_owned())),
            Self::Poisoned => PassOutcome::Poisoned,
            Self::TooLong(bytes) => PassOutcome::TooLong(bytes),
            Self::NoWorker => PassOutcome::NoWorker,
            Self::Cancelled => PassOutcome::Cancelled,
            Self::Unreadable => PassOutcome::Unreadable,
            Self::TimedOut => PassOutcome::TimedOut,
            Self::Interrupted => PassOutcome::Interrupted,
            Self::NoSpace => PassOutcome::NoSpace,
            Self::DirectoryRemoved => PassOutcome::DirectoryRemoved,
        }
    }
}

/// The reason why a pass produced no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PassError {
    /// The closure returned an error with this message.
    #[error("the closure failed: {0}")]
    Failed(String),
    /// The closure panicked with this message.
    #[error("the closure {PANICKED}{0}")]
    Panicked(String),
    /// The worker running the pass died on every allowed attempt.
    #[error(
        "the pass was abandoned as poisoned because the worker process died on every allowed \
         attempt to run it; check whether the closure crashes its process"
    )]
    Poisoned,
    /// The result exceeded the directory's payload size. Contains the result's size in bytes.
    #[error(
        "the result has {0} bytes, which exceeds the payload limit; return less data or raise \
         payload_bytes"
    )]
    TooLong(u64),
    /// No live worker has registered the closure, or every worker with the closure is stuck in an
    /// overdue pass.
    #[error(
        "no running worker process has the closure that this pass calls, or all that have it are \
         stuck in overdue passes; start a worker that registers it"
    )]
    NoWorker,
    /// The pass was cancelled before a worker claimed it.
    #[error("the pass was cancelled")]
    Cancelled,
    /// The pass's slot held invalid data.
    #[error(
        "the pass's data in shared memory is corrupt; another program may have written to the \
         pass file"
    )]
    Unreadable,
    /// The client has stopped.
    #[error("the pass client has stopped")]
    Stopped,
    /// The pass exceeded its deadline.
    #[error("the pass exceeded its deadline")]
    TimedOut,
    /// The worker process died while it was running several passes, and this pass is not allowed to
    /// start again.
    #[error(
        "the worker process died while it ran this pass and others; the pass was not retried \
         because it has no attempts left"
    )]
    Interrupted,
    /// The directory's filesystem had no space for the result.
    #[error(
        "the filesystem of the pass directory has no space for the result; provide more \
         (--shm-size in a container)"
    )]
    NoSpace,
    /// The pass directory was removed or moved while the pass was waiting for a worker.
    #[error("the pass directory was removed or moved while in use; restart this process")]
    DirectoryRemoved,
}

impl PassError {
    /// Returns `true` if submitting the pass again may succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::Poisoned | Self::NoWorker | Self::TimedOut | Self::Interrupted | Self::NoSpace
        )
    }
}

/// A finished pass, with its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion<'a> {
    /// The id of the pass.
    pub pass: PassId,
    /// The tag that the pass was submitted with.
    pub tag: u64,
    /// The attempt that produced the outcome, counted from 0.
    pub attempt: u8,
    /// The outcome of the pass.
    pub outcome: PassOutcome<'a>,
}

impl Completion<'_> {
    /// Copies any data borrowed from shared memory, so that the completion can be kept.
    pub fn into_owned(self) -> Completion<'static> {
        Completion {
            pass: self.pass,
            tag: self.tag,
            attempt: self.attempt,
            outcome: self.outcome.into_owned(),
        }
    }
}

impl<'a> From<Arrived<'a>> for Completion<'a> {
    #[inline]
    fn from(arrived: Arrived<'a>) -> Self {
        let Arrived { pass, tag, attempt, reply, bytes } = arrived;
        let outcome = match reply {
            Ok(reply) if reply.status == ReplyStatus::Returned => {
                PassOutcome::Returned(Cow::Borrowed(bytes))
            }
            other => not_returned(other.map(|reply| reply.status), bytes),
        };
        Self { pass, tag, attempt, outcome }
    }
}

#[cold]
fn not_returned(status: Result<ReplyStatus, FrameError>, bytes: &[u8]) -> PassOutcome<'_> {
    match status {
        Ok(ReplyStatus::Returned) => PassOutcome::Returned(Cow::Borrowed(bytes)),
        Ok(ReplyStatus::Failed) => PassOutcome::Failed(String::from_utf8_lossy(bytes)),
        Ok(ReplyStatus::Panicked) => PassOutcome::Panicked(String::from_utf8_lossy(bytes)),
        Ok(ReplyStatus::Poisoned) => PassOutcome::Poisoned,
        Ok(ReplyStatus::TimedOut) => PassOutcome::TimedOut,
        Ok(ReplyStatus::Interrupted) => PassOutcome::Interrupted,
        Ok(ReplyStatus::NoSpace) => PassOutcome::NoSpace,
        Ok(ReplyStatus::TooLong) => bytes.first_chunk().map_or(PassOutcome::Unreadable, |bytes| {
            PassOutcome::TooLong(u64::from_le_bytes(*bytes))
        }),
        Ok(ReplyStatus::Unreadable) | Err(_) => PassOutcome::Unreadable,
    }
}

/// The error returned when a pass is not accepted. Nothing was submitted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// All of the client's slots are in use. Contains the number of slots. Collect completions to
    /// free some.
    #[error("all {0} slots of the client are in use")]
    Busy(u32),
    /// The batch has more passes than the client has slots.
    #[error(
        "the batch has {passes} passes, but the client has only {slots} slots; split the batch"
    )]
    TooMany {
        /// The number of passes in the batch.
        passes: usize,
        /// The number of slots that the client has.
        slots: u32,
    },
    /// The arguments exceed the directory's payload size.
    #[error(
        "the arguments have {bytes} bytes, at most {limit} are allowed; send less data or raise \
         payload_bytes"
    )]
    TooLong {
        /// The size of the arguments, in bytes.
        bytes: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// The filesystem has no space for the slot's buffers.
    #[error("cannot allocate shared memory for the pass: {0}")]
    NoSpace(std::io::Error),
    /// This process was forked from the one that opened the directory, and must open it again.
    #[error(
        "pass handles cannot be used after a fork; open the pass directory again in this process"
    )]
    Forked,
    /// The `PassSubmitter` actor has stopped.
    #[error("the pass submitter has stopped")]
    Stopped,
    /// The pass directory was removed or moved, so no new worker can find this client.
    #[error("the pass directory was removed or moved while in use; restart this process")]
    DirectoryRemoved,
}

impl SubmitError {
    /// Returns `true` if submitting the same pass later may succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Busy(_) | Self::NoSpace(_))
    }
}
