//! The inputs, effects and counters of the failure detector.

use std::net::SocketAddr;

use crate::id::NodeId;
use crate::member::load::Load;
use crate::membership::{ChangedRecords, ProbeVerdict, ReceivedGossip};
use crate::wire::datagram::{Addressee, Datagram, Sender};

/// An input to the failure detector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Start probing at a random point within the first period. Sent once, at startup.
    Start,
    /// This node's own load, for the datagrams built from now on. It may come before
    /// [`Input::Start`].
    Load(Load),
    /// Records that changed in the member table.
    Changed(ChangedRecords),
    /// A datagram arrived. A body unrelated to membership is ignored, but its piggybacked records
    /// and loads are still processed.
    Datagram {
        /// The source address.
        from: SocketAddr,
        /// The decrypted and decoded datagram.
        datagram: Datagram,
    },
    /// The result of an [`Effect::StreamPing`].
    StreamPinged {
        /// The id of the effect.
        id: u64,
        /// The node that answered, if any did.
        by: Option<Sender>,
    },
    /// Notify several members that this node is leaving, and stop probing. Repeating this input
    /// picks new recipients at random.
    Leave,
}

/// An action that the failure detector requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send this message as one datagram.
    Transmit {
        /// The destination address.
        to: SocketAddr,
        /// The intended recipient.
        addressee: Addressee,
        /// The output of [`DatagramWriter::finish`](crate::wire::datagram::DatagramWriter::finish).
        message: Vec<u8>,
    },
    /// Forward received records and loads to the member table.
    Heard(ReceivedGossip),
    /// Report the outcome of a probe or a suspicion to the member table.
    Verdict(ProbeVerdict),
    /// Notify the member table that this node has become isolated (`true`) or has reconnected
    /// (`false`).
    Isolated(bool),
    /// Send a [`Request::Ping`](crate::wire::stream::Request::Ping) to the target by stream; the
    /// result comes back as [`Input::StreamPinged`].
    StreamPing {
        /// The id of the request, repeated in its result.
        id: u64,
        /// The gossip address of the target.
        to: SocketAddr,
        /// The member that should answer.
        target: NodeId,
    },
}

/// The detector's cumulative counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DetectorCounters {
    /// Probes started.
    pub probes: u64,
    /// Probes that the target answered, directly, indirectly or over TCP.
    pub probes_answered: u64,
    /// Probes answered only over TCP, which means that datagrams to the member are being lost.
    pub probes_answered_by_stream: u64,
    /// Probes that nobody answered.
    pub probes_failed: u64,
    /// Failed probes that led to an accusation.
    pub accusations: u64,
    /// Failed probes that led to no accusation, because no other member replied either.
    pub accusations_withheld: u64,
    /// Probe rounds whose results were discarded because this node's own timers fired late.
    pub rounds_voided: u64,
    /// Received pings that were addressed to another node id.
    pub pings_misaddressed: u64,
    /// Pings from unknown peers that were left unanswered because of the rate limit.
    pub stranger_replies_withheld: u64,
    /// Rejected requests for indirect probes, because the peer was unknown or too many were in
    /// flight.
    pub relays_refused: u64,
    /// Replies that matched no pending probe.
    pub answers_unexpected: u64,
    /// Received datagrams that this node itself had sent, in its current generation.
    pub echoes: u64,
}
