//! The states that are stored inside other fields, and their encodings.
//!
//! | type | stored in |
//! |---|---|
//! | [`Halted`] | a failed job's due time |
//! | [`StepBackoff`] | the error of a failed try |
//! | [`FatalMistake`] | a dead job's error |
//! | [`TimerOrigin`] | a job's origin |
//! | [`StandingFailure`] | the error of a dead flow |
//! | [`MailKind`] | a mailbox entry's source |
//!
//! The encodings and the [`phrases`] are frozen, because existing stores contain them and nodes of
//! other releases read them. Only the frozen definitions of indexes spell them out again. The
//! matching SQL predicates are in `sqlite/named.rs` and `postgres/schema/encodings.rs`, under
//! `actors/src/store`.

pub mod phrases;
#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::id::{JobId, NodeId};
use crate::job::state::JobState;

/// A flow that waits for an operator. It is stored as a failed job that is due in the far future.
#[derive(Clone, Copy, Debug)]
pub struct Halted;

impl Halted {
    /// The retry delay that halts a job. It is safe to add to the time of any clock without
    /// overflow.
    pub const DELAY: Duration = Duration::from_secs(2_000 * 365 * 86_400);

    /// A failed job counts as halted if its due time is further in the future than this.
    pub const HORIZON: Duration = Duration::from_secs(1_000 * 365 * 86_400);

    /// Returns `true` if a job in `state` that is due after `due_in` is halted.
    pub fn matches(state: JobState, due_in: Duration) -> bool {
        state == JobState::Failed && due_in > Self::HORIZON
    }

    /// Returns the last due time that is not [distant](Self::is_distant), to bound an index range.
    pub fn horizon_ms(now_ms: u64) -> u64 {
        now_ms.saturating_add(Self::HORIZON.as_millis() as u64)
    }

    /// Returns `true` if a due time is beyond the horizon. Both times are on the monotonic clock.
    pub fn is_distant(due_ms: u64, now_ms: u64) -> bool {
        due_ms > Self::horizon_ms(now_ms)
    }
}

/// The words for why a flow is suspended. They are stored as the error of its scheduled job.
#[derive(Clone, Copy, Debug)]
pub struct Suspension;

impl Suspension {
    const WAITING_FOR: &str = "waiting for ";

    /// Returns the signals or children that a `reason` names, as in ``signal `paid` ``.
    pub fn event(reason: &str) -> Option<&str> {
        reason.strip_prefix(Self::WAITING_FOR)?.strip_prefix("the ")
    }

    /// Returns the reason to store for a flow that sleeps in `step`.
    pub fn sleeping_in(step: &str) -> String {
        format!("sleeping in the step `{step}`")
    }

    /// Returns the reason to store for a flow that waits for `events`.
    pub fn waiting_for(events: &str) -> String {
        format!("{}{events}", Self::WAITING_FOR)
    }
}

/// The error of a step's failed try, which names the step and the try.
#[derive(Clone, Copy, Debug)]
pub struct StepBackoff;

impl StepBackoff {
    const BEFORE_NAME: &str = "the step `";
    const AFTER_NAME: &str = "` failed (attempt ";

    /// Returns the error to store after this try of `step`.
    pub fn error(step: &str, attempt: u32, max_attempts: u32, cause: &str) -> String {
        let attempt = super::retries::out_of(attempt, max_attempts);
        format!("{}{step}{}{attempt}): {cause}", Self::BEFORE_NAME, Self::AFTER_NAME)
    }

    /// Returns the try that `error` describes, if it describes one.
    pub fn failed_try(error: &str) -> Option<FailedTry> {
        let (step, rest) = error.strip_prefix(Self::BEFORE_NAME)?.split_once(Self::AFTER_NAME)?;
        let mut numbers = rest.split_once(')')?.0.split(" of ").map(str::parse);
        let attempt = numbers.next()?.ok()?;
        let max_attempts = numbers.next().unwrap_or(Ok(super::retries::UNCOUNTED)).ok()?;
        Some(FailedTry { step: step.into(), attempt, max_attempts })
    }
}

/// A failed try of a step. A step counts its own tries, which use none of its flow's attempts.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct FailedTry {
    /// The name of the step.
    pub step: String,
    /// The number of the try, from 1.
    pub attempt: u32,
    /// The step's limit of tries, or [`UNCOUNTED`](super::retries::UNCOUNTED).
    pub max_attempts: u32,
}

/// A job that died of a panic or of undecodable arguments, and not of an error that it returned.
#[derive(Clone, Copy, Debug)]
pub struct FatalMistake;

impl FatalMistake {
    /// Returns the error to store for a handler that has panicked.
    pub fn panic(message: &str) -> String {
        format!("handler {}{message}", phrases::PANICKED)
    }

    /// Returns `true` if a dead job's `error` describes a mistake.
    pub fn matches(error: &str) -> bool {
        error.starts_with(&Self::panic("")) || error.starts_with(phrases::ARGUMENTS_UNDECODABLE)
    }
}

/// Marks the jobs of an actor's timer. It is stored as the job's origin, in place of a node's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerOrigin {
    /// The [timer](crate::store::actors::turns::requests) itself.
    Timer,
    /// The message that a timer produces when it fires.
    Fired,
}

impl TimerOrigin {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Timer => "(timer)",
            Self::Fired => "(fired)",
        }
    }

    /// Returns the placeholder node name to store as a job's origin.
    pub fn node(self) -> NodeId {
        NodeId::new(self.as_str()).expect("visible text")
    }

    /// Returns `true` if a job's `origin` is this marker.
    pub fn matches(self, origin: &NodeId) -> bool {
        origin.as_str() == self.as_str()
    }
}

/// A dead flow that a plain retry would not help, because it would replay a step's failure. This
/// condition is stored at the end of the flow's error.
#[derive(Clone, Copy, Debug)]
pub struct StandingFailure;

impl StandingFailure {
    /// The id tells the flow from a parent whose error quotes it.
    fn ending(job: JobId) -> String {
        format!("` is kept in the journal of {job}")
    }

    /// Returns the error to store for a flow that dies of `error` after `step` has failed.
    pub fn error(job: JobId, step: &str, error: &str, bytes_max: usize) -> String {
        let error = &error[..error.floor_char_boundary(bytes_max.saturating_sub(256))];
        format!("{error}; the failure of the step `{step}{}", Self::ending(job))
    }

    /// Returns `true` if the dead flow `job` has this condition.
    pub fn matches(job: JobId, error: &str) -> bool {
        error.ends_with(&Self::ending(job))
    }
}

/// The kind of a mailbox entry. It is stored as the first word of the entry's source, before the
/// name of a signal or step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailKind {
    /// A signal.
    Signal,
    /// A child that a step has started.
    Child,
    /// The compensation of a step.
    Compensation,
    /// A descendant whose parent was deleted, or whose step was discarded by a rewind.
    Adopted,
}

impl MailKind {
    const ALL: [Self; 4] = [Self::Signal, Self::Child, Self::Compensation, Self::Adopted];

    /// Returns the first word of a source of this kind.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Signal => "signal",
            Self::Child => "children",
            Self::Compensation => "undo",
            Self::Adopted => "adopted",
        }
    }

    /// Returns the stored source for the signal or step called `name`.
    pub fn encode(self, name: &str) -> String {
        [self.word(), " ", name].concat()
    }

    /// Splits a stored source into its kind and its name. The name is empty if the source has none.
    pub fn decode(source: &str) -> Option<(Self, &str)> {
        let (word, name) = source.split_once(' ').unwrap_or((source, ""));
        Some((Self::ALL.into_iter().find(|it| it.word() == word)?, name))
    }

    /// Returns `true` if a step's `result` shows that the step waited for mail and received an
    /// entry of this kind.
    pub fn answered(self, result: &str) -> bool {
        let source = result.strip_prefix(r#"{"source":""#);
        source.and_then(|it| it.strip_prefix(self.word())).is_some_and(|it| it.starts_with(' '))
    }

    /// Describes the source called `name` for people, as in ``the signal `paid` ``.
    pub fn describe(self, name: &str) -> String {
        let (start, name) = match self {
            Self::Signal => ("the signal `", name),
            Self::Child | Self::Adopted => ("the children of `", name),
            Self::Compensation => ("the compensation of `", name.trim_start_matches("undo ")),
        };
        format!("{start}{name}`")
    }
}
