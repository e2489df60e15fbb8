//! The messages of the membership actors, and the hints that the gossip socket forwards to job
//! actors.
//!
//! They are defined here so that no two actors import each other.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use meshwork_protocol::id::{Generation, JobId, NodeId, Owner};
use meshwork_protocol::member::links::{LinkObservation, Links};
use meshwork_protocol::member::load::LoadReport;
use meshwork_protocol::member::tags::Tags;
use meshwork_protocol::membership::members::{DialError, Target};
use meshwork_protocol::membership::{
    ChangedRecords, MembershipEvent, MembershipSnapshot, ProbeVerdict, ReceivedGossip,
};
use meshwork_protocol::transport::keyring::Keyring;
use meshwork_protocol::wire::datagram::{Addressee, Datagram, DatagramBody, Sender};
use meshwork_protocol::wire::hint::Hint;
use meshwork_protocol::wire::nudge::Nudge;
use meshwork_protocol::wire::stream::{GossipResponse, Request};
use meshwork_protocol::wire::survey::Survey;

use crate::runtime::subscribers::{Delivery, Subscribe};

/// An item in a node's stream of membership events.
pub type MembershipDelivery = Delivery<MembershipEvent, MembershipSnapshot>;

/// A message that subscribes to membership events. Send it to the actor at `Mesh::membership`.
pub type SubscribeMembership = Subscribe<MembershipEvent, MembershipSnapshot>;

/// A request to the gossip socket to send one datagram.
///
/// The socket encrypts the message if the mesh has an encryption key. A datagram that cannot be
/// sent immediately is dropped and counted.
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

/// Replaces the encryption keys of `GossipSocket`. The reply is sent once datagrams and streams use
/// the new keys.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetKeyring(pub Keyring);

/// An incoming datagram of this mesh, for `SwimProber`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Received {
    /// The source address.
    pub from: SocketAddr,
    /// The decrypted and decoded datagram.
    pub datagram: Datagram,
}

/// Asks `GossipSocket` to send a request to a peer over TCP. The socket's timeouts bound the wait
/// for the reply.
#[derive(Message)]
#[rtype(result = "Result<(Sender, GossipResponse), DialError>")]
pub struct Dial {
    /// The address or name to connect to; a name is resolved each time.
    pub to: Target,
    /// The request.
    pub request: Request,
}

/// A peer's TCP request, for `MembershipStore`. The reply is the response, or `None` to close the
/// stream without responding.
#[derive(Message)]
#[rtype(result = "Option<GossipResponse>")]
pub struct PeerRequest {
    /// The peer, as identified in the handshake.
    pub from: Sender,
    /// The request.
    pub request: Request,
}

/// The member records and load reports from incoming datagrams, for `MembershipStore`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct MembersHeard(pub ReceivedGossip);

/// The outcome of a probe or of a suspicion, for `MembershipStore`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct MemberVerdict(pub ProbeVerdict);

/// Notifies `MembershipStore` that this node has become isolated (`true`) or has reconnected
/// (`false`).
#[derive(Message)]
#[rtype(result = "()")]
pub struct IsolationChanged(pub bool);

/// Asks `SwimProber` for the round-trip times of the members that have neither died nor left.
/// Members that were never probed are omitted.
#[derive(Message)]
#[rtype(result = "Vec<(NodeId, Duration)>")]
pub struct ReadRoundTrips;

/// Requests the gossiped load reports of other members from `MembershipStore`.
#[derive(Message)]
#[rtype(result = "Vec<LoadReport>")]
pub struct ReadLoads;

/// Asks `MembershipStore` to replace this node's tags.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetTags(pub Tags);

/// Records that changed in the member table, for `SwimProber` to spread.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SpreadChanged(pub ChangedRecords);

/// Asks `SwimProber` to notify some members that this node is leaving. The reply follows once the
/// datagrams are sent.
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

/// Asks `MembershipStore` to leave the mesh. The actor marks this node's record `Left`, notifies
/// some members, and then replies.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Leave;

/// Notifies `MembershipStore` that the store has given this node a new generation.
#[derive(Message)]
#[rtype(result = "()")]
pub struct GenerationChanged(pub Generation);

/// A membership event, for the local actors that must not miss any.
///
/// The first event is this node's own join, and the others follow in epoch order. They are sent
/// with `do_send`, which ignores the mailbox's capacity, so only the rate of membership changes
/// limits how many are queued.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub struct MembershipChanged(pub MembershipEvent);

/// Gives `Stealer` a new load report from a member that has neither died nor left.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub struct LoadChanged(pub LoadReport);

/// A message that looks up which member owns a routing key on the hash ring.
///
/// Send it to the actor at `Mesh::ring_keeper`. The reply is `None` while the ring is empty.
#[derive(Message)]
#[rtype(result = "Option<NodeId>")]
pub struct OwnerOf(pub String);

/// Notifies `DequeOwner` that the store has jobs for this node. Sent by a peer or the lease keeper.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Nudged(pub Nudge);

/// Notifies `Stealer` that a peer, which had no jobs at the last steal request, has some now.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SurplusHinted {
    /// The peer.
    pub from: NodeId,
    /// The number of jobs that can be stolen from it.
    pub stealable: u32,
}

/// Gives `DequeOwner` a member's request for failure rates, or a member's answer to such a request.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Surveyed {
    /// The member.
    pub from: NodeId,
    /// The request or answer.
    pub survey: Survey,
}

/// Notifies `LeaseKeeper` that a job running on this node was cancelled. The next lease renewal
/// identifies the job.
#[derive(Message)]
#[rtype(result = "()")]
pub struct JobCancelled;

/// Notifies `ResultCollector` that jobs accepted by this node have finished on another node.
#[derive(Message)]
#[rtype(result = "()")]
pub struct EndedElsewhere {
    /// The jobs.
    pub jobs: Vec<JobId>,
}

/// An observation about the link to a peer, for `LeaseKeeper`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LinkObserved(pub LinkObservation);

/// Notifies an actor that the set of unlinked nodes has changed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LinksChanged(pub Arc<Links>);

/// A request to `Relay` to send a hint through the store.
#[derive(Message)]
#[rtype(result = "()")]
pub enum RelayHint {
    /// A datagram body for a node that datagrams cannot reach.
    Body(NodeId, DatagramBody),
    /// A hint for the given process, or for all nodes if the id is `None`.
    Hint(Option<NodeId>, Hint),
}

/// A hint that has come through the store, for `GossipSocket` to forward like a datagram.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Relayed {
    /// The sending node or client.
    pub from: NodeId,
    /// The hint.
    pub body: DatagramBody,
}

/// Notifies `ResultCollector` that another process awaits some jobs.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Watched {
    /// The waiting node or client.
    pub by: NodeId,
    /// The jobs.
    pub jobs: Vec<JobId>,
}
