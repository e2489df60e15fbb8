//! The public names for the kinds of data that are redacted.

use meshwork_protocol::redaction::DataKind;

/// The part of a job that the closure of [`Access::redact`](crate::web::Access::redact) is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobPart {
    /// The arguments that the job was enqueued with.
    Arguments,
    /// The result that the handler returned.
    Result,
    /// The result of one of the job's [steps](crate::flows::FlowContext::step).
    Step,
    /// The job's [metadata](crate::Enqueue::metadata). It is omitted from the response unless it is
    /// still an object of strings after redaction.
    Metadata,
    /// The state of a [durable actor](crate::DurableActor). The closure receives the actor's name
    /// in place of a handler's name.
    ActorState,
    /// The log of a failed attempt: an array of events, each with a `fields` object whose values
    /// are strings. The whole log is hidden if anything was redacted in another part of the job,
    /// not counting its output.
    Log,
    /// An item of the job's [output](crate::JobContext::emit).
    Output,
}

impl JobPart {
    pub(super) fn of(part: DataKind) -> Self {
        match part {
            DataKind::Arguments => Self::Arguments,
            DataKind::Result => Self::Result,
            DataKind::Step => Self::Step,
            DataKind::Metadata => Self::Metadata,
            DataKind::ActorState => Self::ActorState,
            DataKind::Log => Self::Log,
            DataKind::Output => Self::Output,
        }
    }
}
