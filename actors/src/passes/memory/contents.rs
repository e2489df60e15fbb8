//! The call that a client writes into a slot, and the reply that it reads back.

use meshwork_protocol::passes::PassId;
use meshwork_protocol::passes::frame::{Call, FrameError, Reply};

/// What is written into a slot.
#[derive(Clone, Copy, Debug)]
pub struct NewCall<'a> {
    /// Its description.
    pub call: Call,
    /// At most a payload of the layout.
    pub arguments: &'a [u8],
    /// The client's own mark.
    pub tag: u64,
    /// How long one run may take, in microseconds; counts where the call is timed.
    pub deadline_us: u64,
    /// The text of its trace context; counts where the call is traced.
    pub trace: &'a str,
    /// Whether its client polls for the reply.
    pub is_polled: bool,
    /// Whether it must run alone in its process.
    pub is_alone: bool,
}

/// A reply, where it lies.
#[derive(Clone, Copy, Debug)]
pub struct Arrived<'a> {
    /// Of which pass.
    pub pass: PassId,
    /// What its client had put with it.
    pub tag: u64,
    /// Which run it was, from zero.
    pub attempt: u8,
    /// How it ended; `Err` if the slot holds nonsense.
    pub reply: Result<Reply, FrameError>,
    /// The reply's bytes.
    pub bytes: &'a [u8],
}
