//! The format of TCP streams, which carry joins, state exchanges and stream pings on the gossip
//! port, and steals on the steal port.
//!
//! A frame is a 4-byte big-endian length followed by that many bytes, at most [`FRAME_BYTES_MAX`].
//! The first frames are the [handshake](crate::transport::handshake), which carries a [`Hello`] in
//! each direction.

use std::net::SocketAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::bounds::STATE_CHUNK_MEMBERS_MAX;
use super::mesh_identity::{MeshIdentity, MeshMismatch};
use crate::bounds::{FRAME_BYTES_MAX, FRAME_DECODE_BYTES_MAX, MEMBERS_MAX, STEAL_BATCH_MAX};
use crate::id::{Generation, JobId, KeyId};
use crate::job::{Claim, ClaimedJob};
use crate::member::Member;
use crate::member::load::{Load, LoadReport};
use crate::member::process::ProcessToken;
use crate::wire::codec::{self, DecodeError};
use crate::wire::datagram::Sender;
use crate::wire::version::VersionGap;

/// The size of a frame's length prefix.
pub const FRAME_HEADER_BYTES: usize = 4;

/// A TCP request to a peer's gossip port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Requests admission to the mesh.
    Join {
        /// The newcomer's record.
        me: Member,
    },
    /// Requests the peer's member table, unless that table has the same hash as the requester's.
    Sync {
        /// The [digest](crate::membership::Members::digest) of the requester's table.
        digest: u64,
    },
    /// Sends records that the peer's table lacks.
    Push {
        /// The records.
        members: Vec<Member>,
    },
    /// Checks that the peer is alive.
    Ping,
}

impl Request {
    /// Returns the response, if the handshake already implies it.
    ///
    /// A ping gets no response frame, because the handshake has already identified the peer, one
    /// round trip sooner.
    pub fn implied_response(&self) -> Option<GossipResponse> {
        (*self == Self::Ping).then_some(GossipResponse::Pong)
    }
}

/// The response to a [`Request`]. The stream's handshake identifies the responder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GossipResponse {
    /// The response to a `Join`, or to a `Sync` if the two member tables differ.
    State {
        /// The responder's member table.
        members: Vec<Member>,
        /// The highest generation that the responder knows for the requester's id, including
        /// tombstones.
        highest: Option<Generation>,
    },
    /// Rejects a join, because a live node has the same id.
    Refused {
        /// The address of that node.
        holder: SocketAddr,
    },
    /// Acknowledges a `Ping` or a `Push`, or answers a `Sync` if the two member tables match.
    Pong,
}

/// A protocol error, after which the stream is closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// A frame is longer than allowed.
    #[error("the frame is {0} bytes long, but at most {FRAME_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// The other side is not meshwork.
    #[error("the peer does not speak meshwork's protocol; check the address and port")]
    Foreign,
    /// The wire version of the other side is incompatible.
    #[error(transparent)]
    Version(#[from] VersionGap),
    /// The other side is of another mesh.
    #[error(transparent)]
    OtherMesh(#[from] MeshMismatch),
    /// The two sides have the same store id, but one is not registered in the other's database.
    #[error(
        "this node and the peer use different copies of one database: give them the same store, \
         or give the copy's nodes their own key and seeds"
    )]
    DatabaseCopy,
    /// It is not known yet whether the two sides use the same database.
    #[error(
        "it is not confirmed yet that the peer uses this node's database: both nodes must reach \
         it"
    )]
    DatabaseUnconfirmed,
    /// The peer reports that it does not have the encryption key that this node sends with.
    #[error(
        "the peer does not have key {0}, which this node sends with: give both nodes the same \
         keys (`meshwork status` shows the key ids)"
    )]
    KeyRefused(KeyId),
    /// The peer reports that it requires encryption.
    #[error(
        "the peer requires encryption, but this node sends unencrypted: set key_file on this node \
         to the mesh's key file"
    )]
    KeyRequired,
    /// The peer accepts this node's encryption key, but sends with a key that this node lacks.
    #[error(
        "the peer sends with key {0}, which this node does not have: give this node the mesh's \
         current keys"
    )]
    KeyMissing(KeyId),
    /// None of this node's keys decrypts the peer's opening message.
    #[error(
        "the peer sends with a key that this node does not have (key id starts with {0:02x}): \
         give both nodes the same keys"
    )]
    KeyUnknown(u8),
    /// The peer sends unencrypted, but this node requires encryption.
    #[error(
        "the peer sends unencrypted, but this node requires encryption: give the peer the mesh's \
         key file"
    )]
    NotSealed,
    /// A frame failed authentication.
    #[error("a frame failed authentication: it is forged, damaged or replayed")]
    Unauthentic,
    /// A frame does not decode.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A well-formed frame is not valid at this point of the protocol.
    #[error("unexpected message: {0}")]
    Unexpected(&'static str),
}

/// The identity that each side sends in the handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's mesh.
    pub mesh: MeshIdentity,
    /// The sender.
    pub from: Sender,
    /// The key that encrypts the sender's datagrams, or `None` if they are unencrypted.
    pub sends_with: Option<KeyId>,
    /// `None` if the sender has not registered in the store.
    pub credentials: Option<Credentials>,
}

/// A node's evidence that it [uses the same database](crate::transport::link_group) as its peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The token that the node has stored with its lease.
    pub token: ProcessToken,
    /// The node's link group.
    pub group: ProcessToken,
}

/// The result of checking a peer's [`Credentials`]. If a handshake shows two different groups, each
/// side sends this as its first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerCheck {
    /// The sender already accepts the peer's group.
    Linked,
    /// The sender's store has the peer's token.
    Found,
    /// The sender's store does not have the peer's token.
    Missing,
    /// The sender's store did not answer.
    Unavailable,
}

/// A frame on the gossip port, after the handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GossipFrame {
    /// The newcomer's own record.
    Join(Member),
    /// Announces that member records follow in `Chunk` frames.
    Push,
    /// A part of a member table.
    Chunk {
        /// The records, at most [`STATE_CHUNK_MEMBERS_MAX`].
        #[serde(deserialize_with = "codec::bounded::<STATE_CHUNK_MEMBERS_MAX, _, _>")]
        members: Vec<Member>,
        /// Whether no other chunk follows.
        last: bool,
    },
    /// Ends a response that contains a member table.
    End {
        /// The highest generation known for the requester's id.
        highest: Option<Generation>,
    },
    /// The newcomer is not admitted: a live node has its id.
    Refused {
        /// The address of that node.
        holder: SocketAddr,
    },
    /// A liveness check. It gets no response, because the handshake has already identified the
    /// peer.
    Ping,
    /// An empty acknowledgement.
    Pong,
    /// Requests the peer's member table, unless that table has the same hash as the requester's.
    Sync {
        /// The hash of the requester's member table.
        digest: u64,
    },
}

/// A frame on the steal port, after the handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StealFrame {
    /// A thief's request for up to `max` jobs.
    Request {
        /// Counts the thief's requests on this connection; repeated in the answer.
        seq: u32,
        /// The number of jobs that the thief has space for.
        max: u32,
        /// The thief's load. The victim offers enough jobs to balance the two nodes.
        load: Load,
    },
    /// The victim's offer. To get an offered job, the thief must transfer the job's claim to itself
    /// in the store before the offer expires.
    Offer(Offer),
    /// The thief's report of which offered jobs it took. The victim keeps the rest.
    Settle {
        /// The id of the offer.
        offer: u64,
        /// The jobs that the thief got, at most [`STEAL_BATCH_MAX`].
        #[serde(deserialize_with = "codec::bounded::<STEAL_BATCH_MAX, _, _>")]
        taken: Vec<JobId>,
    },
    /// The rest of this stream carries [application traffic](super::parcel).
    Parcels,
}

/// A victim's answer to a steal request. After an empty offer, the victim remembers the thief as a
/// lifeline, to notify it of new work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The request's sequence number.
    pub seq: u32,
    /// The offer's id, which the thief repeats in its `Settle` frame. It is unique within the
    /// victim's generation.
    pub offer: u64,
    /// How long the offer is valid after it is sent, in milliseconds.
    pub expires_ms: u32,
    /// The offered jobs, at most [`STEAL_BATCH_MAX`].
    #[serde(deserialize_with = "codec::bounded::<STEAL_BATCH_MAX, _, _>")]
    pub jobs: Vec<OfferedJob>,
    /// The victim's load after this offer.
    pub load: Option<LoadReport>,
}

/// One job of an offer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OfferedJob {
    /// The whole job.
    Whole(ClaimedJob),
    /// Only the job's claim. The thief reads the rest from the store.
    Named(Claim),
}

impl OfferedJob {
    /// Returns the offered claim.
    pub fn claim(&self) -> Claim {
        match self {
            Self::Whole(job) => job.claim(),
            Self::Named(claim) => *claim,
        }
    }
}

/// Encodes `message` as a length-prefixed frame.
///
/// # Errors
/// Returns [`StreamError::TooLong`] if the payload would exceed [`FRAME_BYTES_MAX`].
pub fn encode_frame<T: Serialize>(message: &T) -> Result<Vec<u8>, StreamError> {
    frame(&codec::encode(message))
}

/// Prefixes a payload with its length.
pub(crate) fn frame(payload: &[u8]) -> Result<Vec<u8>, StreamError> {
    if payload.len() > FRAME_BYTES_MAX {
        return Err(StreamError::TooLong(payload.len()));
    }
    let mut frame = Vec::with_capacity(FRAME_HEADER_BYTES + payload.len());
    let length = u32::try_from(payload.len()).expect("FRAME_BYTES_MAX fits 32 bits");
    frame.extend_from_slice(&length.to_be_bytes());
    frame.extend_from_slice(payload);
    Ok(frame)
}

/// Decodes a frame's length prefix.
///
/// # Errors
/// Returns [`StreamError::TooLong`] if the length exceeds the limit, so that no memory is allocated
/// for it.
pub fn frame_len(header: [u8; FRAME_HEADER_BYTES]) -> Result<usize, StreamError> {
    let length = u32::from_be_bytes(header) as usize;
    if length > FRAME_BYTES_MAX { Err(StreamError::TooLong(length)) } else { Ok(length) }
}

/// Decodes the message in a frame's payload.
///
/// # Errors
/// Returns [`StreamError::Decode`] if the payload is malformed.
pub fn decode_frame<T: DeserializeOwned>(payload: &[u8]) -> Result<T, StreamError> {
    Ok(codec::decode::<T, FRAME_DECODE_BYTES_MAX>(payload)?)
}

/// Returns the frames that carry `request`, in order.
pub fn request_frames(request: &Request) -> Vec<GossipFrame> {
    match request {
        Request::Join { me } => vec![GossipFrame::Join(me.clone())],
        Request::Sync { digest } => vec![GossipFrame::Sync { digest: *digest }],
        Request::Push { members } => {
            let mut frames = vec![GossipFrame::Push];
            push_chunks(&mut frames, members);
            frames
        }
        Request::Ping => vec![GossipFrame::Ping],
    }
}

/// Returns the frames that carry `answer`, in order.
pub fn response_frames(answer: &GossipResponse) -> Vec<GossipFrame> {
    match answer {
        GossipResponse::State { members, highest } => {
            let mut frames = Vec::new();
            push_chunks(&mut frames, members);
            frames.push(GossipFrame::End { highest: *highest });
            frames
        }
        GossipResponse::Refused { holder } => vec![GossipFrame::Refused { holder: *holder }],
        GossipResponse::Pong => vec![GossipFrame::Pong],
    }
}

fn push_chunks(frames: &mut Vec<GossipFrame>, members: &[Member]) {
    let count = members.len().div_ceil(STATE_CHUNK_MEMBERS_MAX).max(1);
    for i in 0..count {
        let start = i * STATE_CHUNK_MEMBERS_MAX;
        let end = members.len().min(start + STATE_CHUNK_MEMBERS_MAX);
        let members = members[start..end].to_vec();
        frames.push(GossipFrame::Chunk { members, last: i + 1 == count });
    }
}

/// Reassembles a [`Request`] from its frames.
///
/// After an error, and after the request is complete, every frame is refused.
#[derive(Debug, Default)]
pub struct RequestReader(RequestState);

#[derive(Debug, Default)]
enum RequestState {
    #[default]
    Start,
    Table(Vec<Member>),
    Done,
}

impl RequestReader {
    /// Processes the next frame, and returns the request once it is complete.
    ///
    /// # Errors
    /// Returns a [`StreamError`] if the frame is unexpected, or the table exceeds [`MEMBERS_MAX`].
    pub fn frame(&mut self, frame: GossipFrame) -> Result<Option<Request>, StreamError> {
        match (std::mem::replace(&mut self.0, RequestState::Done), frame) {
            (RequestState::Start, GossipFrame::Join(me)) => Ok(Some(Request::Join { me })),
            (RequestState::Start, GossipFrame::Ping) => Ok(Some(Request::Ping)),
            (RequestState::Start, GossipFrame::Sync { digest }) => {
                Ok(Some(Request::Sync { digest }))
            }
            (RequestState::Start, GossipFrame::Push) => {
                self.0 = RequestState::Table(Vec::new());
                Ok(None)
            }
            (RequestState::Table(table), GossipFrame::Chunk { members, last }) => {
                let members = extended(table, members, last)?;
                if last {
                    return Ok(Some(Request::Push { members }));
                }
                self.0 = RequestState::Table(members);
                Ok(None)
            }
            _ => Err(StreamError::Unexpected("expected a request")),
        }
    }
}

/// Reassembles a [`GossipResponse`] from its frames.
///
/// After an error, and after the answer is complete, every frame is refused.
#[derive(Debug, Default)]
pub struct ResponseReader(ResponseState);

#[derive(Debug, Default)]
enum ResponseState {
    #[default]
    Start,
    Table(Vec<Member>),
    /// The last chunk was read.
    Whole(Vec<Member>),
    Done,
}

impl ResponseReader {
    /// Processes the next frame, and returns the response once it is complete.
    ///
    /// # Errors
    /// Returns the same errors as [`RequestReader::frame`].
    pub fn frame(&mut self, frame: GossipFrame) -> Result<Option<GossipResponse>, StreamError> {
        let table = match (std::mem::replace(&mut self.0, ResponseState::Done), frame) {
            (ResponseState::Start, GossipFrame::Refused { holder }) => {
                return Ok(Some(GossipResponse::Refused { holder }));
            }
            (ResponseState::Start, GossipFrame::Pong) => return Ok(Some(GossipResponse::Pong)),
            (ResponseState::Whole(members), GossipFrame::End { highest }) => {
                return Ok(Some(GossipResponse::State { members, highest }));
            }
            (ResponseState::Start, GossipFrame::Chunk { members, last }) => {
                (extended(Vec::new(), members, last)?, last)
            }
            (ResponseState::Table(table), GossipFrame::Chunk { members, last }) => {
                (extended(table, members, last)?, last)
            }
            _ => return Err(StreamError::Unexpected("expected a response")),
        };
        self.0 = match table {
            (members, true) => ResponseState::Whole(members),
            (members, false) => ResponseState::Table(members),
        };
        Ok(None)
    }
}

fn extended(
    mut table: Vec<Member>,
    members: Vec<Member>,
    last: bool,
) -> Result<Vec<Member>, StreamError> {
    if members.is_empty() && !last {
        // Without this check, a peer could send empty chunks forever and never reach the size
        // limit.
        return Err(StreamError::Unexpected(
            "the peer sent an empty part of its member table, but only the last part may be \
             empty",
        ));
    }
    if table.len() + members.len() > MEMBERS_MAX {
        return Err(StreamError::Unexpected("the member table exceeds the size limit"));
    }
    table.extend(members);
    Ok(table)
}
