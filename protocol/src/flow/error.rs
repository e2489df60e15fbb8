//! The reasons for which a journal refuses a step.

use super::bounds::{NOTES_BYTES_MAX, STEP_NAME_BYTES_MAX, STEP_RESULTS_BYTES_MAX};
use crate::store::flows::mailbox::CHILDREN_MAX;
use crate::store::flows::steps::STEPS_MAX;

/// The reason why a step cannot run or cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StepError {
    /// The step's name is invalid. The value is the start of that name.
    #[error(
        "the step name {0:?} is invalid; use 1 to {STEP_NAME_BYTES_MAX} bytes without control \
         characters"
    )]
    BadName(String),
    /// The attempt has already used the name.
    #[error(
        "the step name `{0}` is used twice in one attempt; give each step its own name, and in a \
         loop add the index to the name"
    )]
    Duplicate(String),
    /// Version 0.1 has stored other steps from inside this one, whose work would repeat them.
    #[error(
        "the step `{0}` would repeat the work of the steps that are stored inside it, as version 0.1 \
         of meshwork allowed; request those steps directly under their stored names and retry the \
         flow, or rewind the flow to this step"
    )]
    Nested(String),
    /// The job has the maximum number of steps.
    #[error(
        "the step `{0}` exceeds the limit of {STEPS_MAX} steps per job; use larger steps, or \
         begin a new run with continue_with"
    )]
    TooMany(String),
    /// The result would exceed the total size allowed for the job's step results.
    #[error(
        "the result of the step `{name}` is {bytes} bytes as JSON, but only {left} of the job's \
         {STEP_RESULTS_BYTES_MAX} bytes for steps are left; store large results elsewhere and \
         return a reference"
    )]
    TooLarge {
        /// The name of the step.
        name: String,
        /// The size of its result.
        bytes: usize,
        /// The size that would have fitted.
        left: usize,
    },
    /// The name belongs to a sleep and is now used for a result, or the reverse.
    #[error(
        "the name `{0}` is used for both a step and a sleep in different attempts; rename one of \
         them"
    )]
    OtherKind(String),
    /// The job would have more than the maximum number of children.
    #[error(
        "the step `{0}` exceeds the limit of {CHILDREN_MAX} children per job; give each child more \
         work, or let children start their own"
    )]
    TooManyChildren(String),
    /// During a replay, a step requests children that differ from those it originally started.
    #[error(
        "a replay of the step `{name}` asks for {difference}; build children only from the job's \
         arguments and the results of steps, sort the items of a HashSet or HashMap, and rewind the \
         flow to this step unless the fix restores its first request"
    )]
    OtherChildren {
        /// The name of the step.
        name: String,
        /// How the request differs.
        difference: String,
    },
    /// A wait has read the outcome of a child that died of a panic or of undecodable arguments.
    #[error(
        "a child that the wait `{name}` awaits has died of a mistake; after a fix, retry that child \
         and then this flow: {error}"
    )]
    ChildMistake {
        /// The name of the wait.
        name: String,
        /// The child's error.
        error: String,
    },
    /// The handler has dropped a step because of an event that a replay cannot reproduce, such as a
    /// timer.
    #[error(
        "the step `{0}` was dropped by a timer or another event that a replay cannot repeat; use \
         the timeout of the step or the wait instead, or select it against FlowContext::sleep"
    )]
    Dropped(String),
    /// A replay did not reach a stored step, although the handler's code has not changed.
    #[error(
        "a replay did not reach the stored step `{0}`, so the handler depends on something like \
         hash order, the clock or randomness; compute that value in a step, or use FlowContext::now"
    )]
    Skipped(String),
    /// A replay would begin a new step, although it has not requested a stored one.
    #[error(
        "the step `{new}` would begin, but the handler has not asked for the stored step `{stored}`; \
         declare a change with FlowContext::renamed, drop_step or version and retry the flow, or \
         retry it with --accept-changes if `{new}` repeats no work"
    )]
    Unaccounted {
        /// The step that would begin.
        new: String,
        /// The first stored step that was not requested.
        stored: String,
    },
    /// The run's notes, which record its handled failures, have reached their maximum size.
    #[error(
        "the step `{0}` cannot begin, because the job's handled failures exceed {NOTES_BYTES_MAX} \
         bytes; rewind the job, and let it fail less often or use continue_with"
    )]
    TooManyNotes(String),
}
