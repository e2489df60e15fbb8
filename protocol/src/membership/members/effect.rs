//! The inputs, effects and counters of the member table's state machine.

use std::net::SocketAddr;

use crate::id::{Generation, Owner};
use crate::load::LoadReport;
use crate::membership::{Changed, Heard, MembershipEvent, Verdict};
use crate::tags::Tags;
use crate::wire::datagram::Sender;
use crate::wire::stream::{Request, Response, StreamError};

/// What a stream is connected to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// As the operator wrote it: a host name or address, with a port.
    Seed(String),
    /// A member's gossip port.
    Addr(SocketAddr),
}

/// Why a dial brought no response. Nothing is known of the other side's state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The name has no address.
    #[error("failed to resolve the host name: {0}")]
    Unresolved(String),
    /// No connection.
    #[error("failed to connect: {0}")]
    Unreachable(String),
    /// No response in time.
    #[error("timed out waiting for a response")]
    TimedOut,
    /// The peer closed the stream before it responded.
    #[error("the peer closed the connection")]
    Closed,
    /// The peer said something that has no place here.
    #[error(transparent)]
    Stream(#[from] StreamError),
}

/// What members are told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Announce this node to the detector and dial the seeds. Once, at first.
    Start,
    /// What datagrams said.
    Heard(Heard),
    /// The outcome of a probe or of a suspicion. It applies only to the very record that was probed.
    Verdict(Verdict),
    /// A peer's request. It is answered by [`Effect::Respond`] or [`Effect::Decline`] of the same
    /// `id`, at once or within [`ADMISSION_WAIT`](crate::limits::ADMISSION_WAIT).
    Request {
        /// A number of the caller's choice, repeated in the response.
        id: u64,
        /// The peer, as its greeting named it.
        from: Sender,
        /// The request.
        request: Request,
    },
    /// The result of an [`Effect::Dial`]. One that is not awaited is ignored.
    Response {
        /// The number of the effect.
        id: u64,
        /// The response and who gave it.
        result: Result<(Sender, Response), DialError>,
    },
    /// This node has registered the generation that [`Effect::GenerationTooLow`] asked for, or a
    /// higher one: join again with it.
    GenerationChanged(Generation),
    /// Nobody answers this node, or somebody does again.
    Isolated(bool),
    /// This node has other tags from now on.
    SetTags(Tags),
    /// More seeds (host names or addresses, with a port), dialled at once.
    JoinSeeds(Vec<String>),
    /// The store lists these leases, with their gossip addresses.
    Listed(Vec<(Owner, SocketAddr)>),
    /// Leave. Nothing is dialled, asked or answered afterwards.
    Leave,
}

/// What members ask of their surroundings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Tell the detector.
    Changed(Changed),
    /// Tell those who follow the membership. The first is this node's own joining.
    Event(MembershipEvent),
    /// A present member's load is news.
    Load(LoadReport),
    /// Send this request by stream; the result comes back as [`Input::Response`].
    Dial {
        /// The number of the request, repeated in its result.
        id: u64,
        /// The address or name to connect to.
        to: Target,
        /// The request.
        request: Request,
    },
    /// Answer a peer's request.
    Respond {
        /// The number of the [`Input::Request`].
        id: u64,
        /// The response.
        response: Response,
    },
    /// Close a peer's request without a response; it will ask again.
    Decline {
        /// The number of the [`Input::Request`].
        id: u64,
    },
    /// The mesh knows a generation of this name that is not older: register at least this one, and
    /// tell it by [`Input::GenerationChanged`].
    GenerationTooLow {
        /// The lowest generation that will do.
        at_least: Generation,
    },
    /// A member has admitted this generation.
    Joined,
    /// Every seed leads to this node itself, so there is no other node to join yet.
    OwnSeed,
    /// A live node has this name: this one must stop. Nothing follows.
    Refused {
        /// The address at which that node answered.
        holder: SocketAddr,
    },
    /// A seed does not answer. Told once an outage; it is tried again indefinitely.
    SeedUnreachable {
        /// As the operator wrote it.
        seed: String,
        /// Why the last dial brought no response.
        error: DialError,
    },
}

/// What members have counted since they were made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Times that this node refuted an accusation.
    pub refutations: u64,
    /// Members that this node accused and that refuted it.
    pub false_alarms: u64,
    /// Records that no member could have: no usable address.
    pub records_unusable: u64,
    /// Records and newcomers turned away because the table is full of present members.
    pub table_full: u64,
    /// State exchanges that brought a response.
    pub syncs: u64,
    /// Newcomers that were told that their name is taken.
    pub newcomers_refused: u64,
    /// Seeds over the bound, which are never dialled.
    pub seeds_ignored: u64,
}
