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
    /// The result of one of the job's [steps](crate::JobContext::step).
    Step,
    /// The job's [metadata](crate::Enqueue::metadata). It is left out unless it remains an object of strings.
    Metadata,
    /// The state of a [durable actor](crate::DurableActor), whose name is given instead of a handler's.
    ActorState,
    /// The log of a failed attempt: an array of events, each with an object `fields` of strings. It is
    /// hidden as a whole if anything was hidden in another part of the job, apart from its output.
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
