//! The call that a client writes into a slot, and the reply that it reads back.

use meshwork_protocol::passes::PassId;
use meshwork_protocol::passes::frame::{CallDescriptor, FrameError, ReplyDescriptor};

/// A call to be written into a slot.
#[derive(Clone, Copy, Debug)]
pub struct NewCall<'a> {
    /// The call's descriptor.
    pub call: CallDescriptor,
    /// The arguments, no longer than the layout's payload size.
    pub arguments: &'a [u8],
    /// The client-defined tag.
    pub tag: u64,
    /// The time limit of one attempt, in microseconds. Used only if the call is timed.
    pub deadline_us: u64,
    /// The trace context as text. Used only if the call is traced.
    pub trace: &'a str,
    /// Whether the client polls for the reply.
    pub is_polled: bool,
    /// Whether the pass must run alone in its process.
    pub is_alone: bool,
}

/// A reply, borrowed from shared memory.
#[derive(Clone, Copy, Debug)]
pub struct Arrived<'a> {
    /// The id of the pass.
    pub pass: PassId,
    /// The tag that the pass was submitted with.
    pub tag: u64,
    /// The attempt number, counted from 0.
    pub attempt: u8,
    /// The reply's descriptor, or `Err` if the slot holds invalid data.
    pub reply: Result<ReplyDescriptor, FrameError>,
    /// The reply's bytes.
    pub bytes: &'a [u8],
}
