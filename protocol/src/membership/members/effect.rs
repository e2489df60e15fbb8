//! The inputs, effects and counters of the member table's state machine.

use std::net::SocketAddr;

use crate::id::{Generation, Owner};
use crate::member::load::LoadReport;
use crate::member::tags::Tags;
use crate::membership::{ChangedRecords, MembershipEvent, ProbeVerdict, ReceivedGossip};
use crate::wire::datagram::Sender;
use crate::wire::stream::{GossipResponse, Request, StreamError};

/// The destination of a dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A seed as configured: a host name or address, with a port.
    Seed(String),
    /// A member's gossip port.
    Addr(SocketAddr),
}

/// The reason why a dial got no response. The peer's state is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The host name could not be resolved.
    #[error("failed to resolve the host name: {0}")]
    Unresolved(String),
    /// Connecting failed.
    #[error("failed to connect: {0}")]
    Unreachable(String),
    /// No response in time.
    #[error("timed out waiting for a response")]
    TimedOut,
    /// The peer closed the stream before it responded.
    #[error("the peer closed the connection")]
    Closed,
    /// The peer violated the protocol.
    #[error(transparent)]
    Stream(#[from] StreamError),
}

/// An input to the member table's state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Announce this node to the detector and dial the seeds. Sent once, at startup.
    Start,
    /// Records and load reports from incoming datagrams.
    Heard(ReceivedGossip),
    /// The outcome of a probe or of a suspicion. It applies only to the exact record that was
    /// probed.
    Verdict(ProbeVerdict),
    /// A peer's request. It is answered by [`Effect::Respond`] or [`Effect::Decline`] of the same
    /// `id`, at once or within [`ADMISSION_WAIT`](crate::membership::bounds::ADMISSION_WAIT).
    Request {
        /// A number of the caller's choice, repeated in the response.
        id: u64,
        /// The peer, as identified in the handshake.
        from: Sender,
        /// The request.
        request: Request,
    },
    /// The result of an [`Effect::Dial`]. It is ignored if the dial is no longer pending.
    Response {
        /// The id of the effect.
        id: u64,
        /// The responding node and its response.
        result: Result<(Sender, GossipResponse), DialError>,
    },
    /// This node has registered the generation that [`Effect::GenerationTooLow`] asked for, or a
    /// higher one. The state machine joins again with the new generation.
    GenerationChanged(Generation),
    /// This node has become isolated (`true`) or has reconnected (`false`).
    Isolated(bool),
    /// Replace this node's tags.
    SetTags(Tags),
    /// More seeds (host names or addresses, with a port), dialled at once.
    JoinSeeds(Vec<String>),
    /// The store lists these leases, with their gossip addresses.
    Listed(Vec<(Owner, SocketAddr)>),
    /// Leave the mesh. Afterwards the node neither sends nor answers requests.
    Leave,
}

/// An action that the member table's state machine requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send changed records to the detector.
    Changed(ChangedRecords),
    /// Publish an event to subscribers. The first event is this node's own join.
    Event(MembershipEvent),
    /// Publish a new load report of a present member.
    Load(LoadReport),
    /// Send this request by stream; the result comes back as [`Input::Response`].
    Dial {
        /// The id of the request, repeated in its result.
        id: u64,
        /// The address or name to connect to.
        to: Target,
        /// The request.
        request: Request,
    },
    /// Answer a peer's request.
    Respond {
        /// The id of the [`Input::Request`].
        id: u64,
        /// The response.
        response: GossipResponse,
    },
    /// Close a peer's request without a response. The peer will retry.
    Decline {
        /// The id of the [`Input::Request`].
        id: u64,
    },
    /// The mesh knows a process with this node's name and an equal or newer generation. Register a
    /// higher generation, and report it with [`Input::GenerationChanged`].
    GenerationTooLow {
        /// The lowest acceptable generation.
        at_least: Generation,
    },
    /// A member has admitted this node, in its current generation, to the mesh.
    Joined,
    /// Every seed leads to this node itself, so there is no other node to join yet.
    OwnSeed,
    /// Another live node has this name, so this node must stop. No further effects follow.
    Refused {
        /// The address at which that node answered.
        holder: SocketAddr,
    },
    /// A seed does not answer. This is reported once per outage, and the seed is retried
    /// indefinitely.
    SeedUnreachable {
        /// The seed as configured.
        seed: String,
        /// The error of the last dial.
        error: DialError,
    },
}

/// The cumulative counters of the member table's state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberCounters {
    /// Times that this node refuted an accusation.
    pub refutations: u64,
    /// Accusations by this node that the accused member refuted.
    pub false_alarms: u64,
    /// Records rejected as invalid, such as those without a usable address.
    pub records_unusable: u64,
    /// The number of records and newcomers that were rejected because the table was full of alive
    /// or suspected members.
    pub table_full: u64,
    /// State exchanges that got a response.
    pub syncs: u64,
    /// Newcomers rejected because their name was taken.
    pub newcomers_refused: u64,
    /// Seeds ignored because there were too many.
    pub seeds_ignored: u64,
}
