//! The inputs, effects and counters of the failure detector.

use std::net::SocketAddr;

use crate::id::NodeId;
use crate::load::Load;
use crate::membership::{Changed, Heard, Verdict};
use crate::wire::datagram::{Addressee, Datagram, Sender};

/// What the detector is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Begin to probe, at a random point within the first period. Once, at first.
    Start,
    /// This node's own load, for the datagrams built from now on. It may come before
    /// [`Input::Start`].
    Load(Load),
    /// Records that changed in the member table.
    Changed(Changed),
    /// A datagram arrived. Bodies that are not about membership are ignored; the records and loads
    /// that it carries are heard all the same.
    Datagram {
        /// The address that it came from.
        from: SocketAddr,
        /// The datagram, opened.
        datagram: Datagram,
    },
    /// The result of an [`Effect::StreamPing`].
    StreamPinged {
        /// The number of the effect.
        id: u64,
        /// The node that answered, if any did.
        by: Option<Sender>,
    },
    /// Tell several members that this node leaves, and stop probing. Each further one tells others.
    Leave,
}

/// What the detector asks of its surroundings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send this message as one datagram.
    Transmit {
        /// The address to send it to.
        to: SocketAddr,
        /// The node that it is for.
        addressee: Addressee,
        /// As [`Writer::finish`](crate::wire::datagram::Writer::finish) made it.
        message: Vec<u8>,
    },
    /// Tell members what was heard.
    Heard(Heard),
    /// Tell members the outcome of a probe or of a suspicion.
    Verdict(Verdict),
    /// Tell members that nobody answers this node, or that somebody does again.
    Isolated(bool),
    /// Send a [`Request::Ping`](crate::wire::stream::Request::Ping) to the target by stream; the
    /// result comes back as [`Input::StreamPinged`].
    StreamPing {
        /// The number of the request, repeated in its result.
        id: u64,
        /// The gossip address of the target.
        to: SocketAddr,
        /// The member that should answer.
        target: NodeId,
    },
}

/// What the detector has counted since it was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Probes begun.
    pub probes: u64,
    /// Probes that the target answered, by whatever way.
    pub probes_answered: u64,
    /// Probes answered by stream alone: datagrams to that member are lost.
    pub probes_answered_by_stream: u64,
    /// Probes that nobody answered.
    pub probes_failed: u64,
    /// Those of them that accused a member.
    pub accusations: u64,
    /// Those of them that accused nobody, for no other member was heard of meanwhile either.
    pub accusations_withheld: u64,
    /// Rounds that accused nobody because this node's own timers were late.
    pub rounds_voided: u64,
    /// Pings meant for another id.
    pub pings_misaddressed: u64,
    /// Pings of strangers left unanswered because there were too many.
    pub stranger_replies_withheld: u64,
    /// Indirect probes not made: of a stranger, or too many at once.
    pub relays_refused: u64,
    /// Answers that no pending probe asked for.
    pub answers_unexpected: u64,
    /// Datagrams that this very generation had sent.
    pub echoes: u64,
}
