//! The messages of the membership actors, and the hints that the gossip socket forwards to job
//! actors.
//!
//! They are defined here so that no two actors import each other.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use meshwork_protocol::hint::Hint;
use meshwork_protocol::id::{Generation, JobId, NodeId, Owner};
use meshwork_protocol::jobs::nudge::Nudge;
use meshwork_protocol::links::{Links, Observation};
use meshwork_protocol::load::LoadReport;
use meshwork_protocol::membership::members::{DialError, Target};
use meshwork_protocol::membership::{Changed, Heard, MembershipEvent, MembershipSnapshot, Verdict};
use meshwork_protocol::survey::Survey;
use meshwork_protocol::tags::Tags;
use meshwork_protocol::transport::keyring::Keyring;
use meshwork_protocol::wire::datagram::{Addressee, Body, Datagram, Sender};
use meshwork_protocol::wire::stream::{Request, Response};

use crate::runtime::subscribers::{Delivery, Subscribe};

/// An item in a node's stream of membership events.
pub type MembershipDelivery = Delivery<MembershipEvent, MembershipSnapshot>;

/// A message that subscribes to membership events. Send it to the actor at `Mesh::membership`.
pub type SubscribeMembership = Subscribe<MembershipEvent, MembershipSnapshot>;

/// A request to the gossip socket to send one datagram.
///
/// The socket encrypts the message if the mesh has a key. A datagram that cannot be sent
/// immediately is dropped and counted.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Transmit {
    /// The destination address.
    pub to: SocketAddr,
    /// The node that the datagram is intended for. An encrypted datagram is valid only for this
    /// node.
    pub addressee: Addressee,
    /// The encoded message, before encryption.
    pub message: Vec<u8>,
}

/// The node has other keys from now on, for `GossipSocket`. Answered when they hold for datagrams and streams.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetKeyring(pub Keyring);

/// A datagram of this mesh arrived, for `SwimProber`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Received {
    /// The address that it came from.
    pub from: SocketAddr,
    /// The datagram, opened.
    pub datagram: Datagram,
}

/// Sends a request to a peer by stream, for `GossipSocket`. Answered within its time limits.
#[derive(Message)]
#[rtype(result = "Result<(Sender, Response), DialError>")]
pub struct Dial {
    /// The address or name to connect to; a name is resolved each time.
    pub to: Target,
    /// The request.
    pub request: Request,
}

/// A peer's request by stream, for `MembershipStore`. Answered with the response, or none to close the
/// stream without one.
#[derive(Message)]
#[rtype(result = "Option<Response>")]
pub struct PeerRequest {
    /// The peer, as its greeting named it.
    pub from: Sender,
    /// The request.
    pub request: Request,
}

/// What datagrams said of members and loads, for `MembershipStore`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct MembersHeard(pub Heard);

/// The outcome of a probe or of a suspicion, for `MembershipStore`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct MemberVerdict(pub Verdict);

/// Nobody answers this node, or somebody does again, for `MembershipStore`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct IsolationChanged(pub bool);

/// How long present members take to answer, asked of `SwimProber`; those that never were asked are left out.
#[derive(Message)]
#[rtype(result = "Vec<(NodeId, Duration)>")]
pub struct ReadRoundTrips;

/// The loads of other members as gossip has brought them, asked of `MembershipStore`.
#[derive(Message)]
#[rtype(result = "Vec<LoadReport>")]
pub struct ReadLoads;

/// This node has other tags from now on, for `MembershipStore`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetTags(pub Tags);

/// Records that changed in the member table, for `SwimProber` to spread.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SpreadChanged(pub Changed);

/// Tells some members that this node leaves, for `SwimProber`. Answered when the datagrams are sent.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AnnounceLeave;

/// More seeds to try, for `MembershipStore`: host names or addresses, with a port.
#[derive(Message)]
#[rtype(result = "()")]
pub struct JoinSeeds(pub Vec<String>);

/// The current leases with their gossip addresses, for `MembershipStore`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LeasesListed(pub Vec<(Owner, SocketAddr)>);

/// Leaves the mesh, for `MembershipStore`: the own record becomes Left, and some members are told.
/// Answered when they were.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Leave;

/// The store has given this node a new generation, for `MembershipStore`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct GenerationChanged(pub Generation);

/// Something happened to a member, for the actors of this node that must not miss it: the first is
/// this node's own joining, and each later one is the next by its epoch. They are sent by `do_send`,
/// and are bounded by the rate of changes in the mesh.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub struct MembershipChanged(pub MembershipEvent);

/// A present member's load is news, for `Stealer`.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub struct LoadChanged(pub LoadReport);

/// A message that looks up which member owns a routing key on the hash ring.
///
/// Send it to the actor at `Mesh::ring_keeper`. The reply is `None` while the ring is empty.
#[derive(Message)]
#[rtype(result = "Option<NodeId>")]
pub struct OwnerOf(pub String);

/// The store has jobs for this node, for `DequeOwner`. A peer or the lease keeper sends it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Nudged(pub Nudge);

/// A peer that had no jobs to give when it was asked has some now, for `Stealer`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SurplusHinted {
    /// The peer.
    pub from: NodeId,
    /// The number of jobs that can be stolen from it.
    pub stealable: u32,
}

/// A member's request for failure rates, or its answer, for `DequeOwner`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Surveyed {
    /// The member.
    pub from: NodeId,
    /// The request or answer.
    pub survey: Survey,
}

/// Somebody has cancelled a job that runs here, for `LeaseKeeper`: its next renewal says which.
#[derive(Message)]
#[rtype(result = "()")]
pub struct JobCancelled;

/// Jobs that were accepted here have ended at another node, for `ResultCollector`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct EndedElsewhere {
    /// The jobs.
    pub jobs: Vec<JobId>,
}

/// An observation about the link to a peer, for `LeaseKeeper`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LinkObserved(pub Observation);

/// The unlinked nodes have changed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LinksChanged(pub Arc<Links>);

/// A request to `Relay` to send a hint through the store.
#[derive(Message)]
#[rtype(result = "()")]
pub enum RelayHint {
    /// The body of a datagram that would not reach this node.
    Body(NodeId, Body),
    /// A hint for one process, or for all nodes.
    Hint(Option<NodeId>, Hint),
}

/// A hint that has come through the store, for `GossipSocket` to forward like a datagram.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Relayed {
    /// The sending node or client.
    pub from: NodeId,
    /// The hint.
    pub body: Body,
}

/// Another process awaits jobs, for `ResultCollector`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Watched {
    /// The waiting node or client.
    pub by: NodeId,
    /// The jobs.
    pub jobs: Vec<JobId>,
}
