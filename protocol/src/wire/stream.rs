//! The format of TCP streams, which carry joins, state exchanges and stream pings on the gossip
//! port, and steals on the steal port.
//!
//! A frame is a 4-byte big-endian length followed by that many bytes, at most [`FRAME_BYTES_MAX`].
//! The first frames are the [handshake](crate::transport::handshake), which carries a [`Hello`] in
//! each direction.

use std::net::SocketAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::id::{Generation, JobId, KeyId};
use crate::job::{Claim, ClaimedJob};
use crate::limits::{
    FRAME_BYTES_MAX, FRAME_DECODE_BYTES_MAX, MEMBERS_MAX, STATE_CHUNK_MEMBERS_MAX, STEAL_BATCH_MAX,
};
use crate::load::{Load, LoadReport};
use crate::member::Member;
use crate::wire::codec::{self, DecodeError};
use crate::wire::datagram::{Difference, MeshIdentity, Sender};
use crate::wire::version::VersionGap;

/// Bytes of the length before each frame.
pub const FRAME_HEADER_BYTES: usize = 4;

/// What is asked of a peer's gossip port by stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Admit me.
    Join {
        /// The newcomer's record.
        me: Member,
    },
    /// Give me your table, unless it is as mine.
    Sync {
        /// The [digest](crate::membership::Members::digest) of the asker's table.
        digest: u64,
    },
    /// Take these records: your table lacked them.
    Tell {
        /// The records.
        members: Vec<Member>,
    },
    /// Are you there?
    Ping,
}

impl Request {
    /// The answer, where the handshake has given it already: it shows who is there, a round trip sooner than a frame
    /// could. Nothing is sent back to such a request.
    pub fn answer_of_handshake(&self) -> Option<Response> {
        (*self == Self::Ping).then_some(Response::Pong)
    }
}

/// The answer to an [`Request`]. Who answers is in the stream's greeting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// To a join, and to a sync of somebody whose table differs.
    State {
        /// The answerer's table.
        members: Vec<Member>,
        /// The highest generation that the answerer knows for the asker's id, tombstones included.
        highest: Option<Generation>,
    },
    /// To a join: a live node has this id.
    Refused {
        /// Where it answered.
        holder: SocketAddr,
    },
    /// To a ping: I am there. To a sync: my table is as yours. To records: I have them.
    Pong,
}

/// Why a stream is broken. It is then closed.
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
    OtherMesh(#[from] Difference),
    /// The other side says that it does not have the key that this node sends with.
    #[error(
        "the peer does not have key {0}, which this node sends with: give both nodes the same \
         keys (`meshwork status` shows the key ids)"
    )]
    KeyRefused(KeyId),
    /// The other side says that it takes nothing in the clear.
    #[error(
        "the peer requires encryption, but this node sends unencrypted: set key_file on this node \
         to the mesh's key file"
    )]
    KeyRequired,
    /// The other side has a key of this node, and sends with another one.
    #[error(
        "the peer sends with key {0}, which this node does not have: give this node the mesh's \
         current keys"
    )]
    KeyMissing(KeyId),
    /// No key of this node opens what the other side began with.
    #[error(
        "the peer sends with a key that this node does not have (key id starts with {0:02x}): \
         give both nodes the same keys"
    )]
    KeyUnknown(u8),
    /// The other side sends in the clear.
    #[error(
        "the peer sends unencrypted, but this node requires encryption: give the peer the mesh's \
         key file"
    )]
    NotSealed,
    /// The seal of a frame does not hold.
    #[error("a frame failed authentication: it is forged, damaged or replayed")]
    Unauthentic,
    /// A frame does not decode.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A frame decodes but has no place here.
    #[error("unexpected message: {0}")]
    Unexpected(&'static str),
}

/// What each side says of itself in the handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Its mesh.
    pub mesh: MeshIdentity,
    /// Who speaks.
    pub from: Sender,
    /// The key of its datagrams; `None`: they are in the clear.
    pub sends_with: Option<KeyId>,
}

/// A frame on the gossip port, after the greeting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GossipFrame {
    /// The newcomer's own record.
    Join(Member),
    /// Records follow, in chunks.
    Tell,
    /// A part of a member table.
    Chunk {
        /// At most [`STATE_CHUNK_MEMBERS_MAX`].
        #[serde(deserialize_with = "codec::bounded::<STATE_CHUNK_MEMBERS_MAX, _, _>")]
        members: Vec<Member>,
        /// Whether no other chunk follows.
        last: bool,
    },
    /// Ends a table sent as an answer.
    End {
        /// The highest generation known for the asker's id.
        highest: Option<Generation>,
    },
    /// The newcomer is not admitted: a live node has its id.
    Refused {
        /// Where that node answers.
        holder: SocketAddr,
    },
    /// I only wanted to know who is there, and your greeting has said it. Nobody answers.
    Ping,
    /// There is nothing to tell.
    Pong,
    /// Is this the digest of your table?
    Sync {
        /// Of the asker's.
        digest: u64,
    },
}

/// A frame on the steal port, after the greeting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StealFrame {
    /// Give me up to `max` jobs.
    Request {
        /// Counts the thief's requests on this connection; repeated in the answer.
        seq: u32,
        /// The thief's room.
        max: u32,
        /// How busy the thief is: the victim gives what evens the two out.
        load: Load,
    },
    /// These jobs are yours if you transfer them in the store before the offer expires.
    Offer(Offer),
    /// I transferred these; the others are yours again.
    Settle {
        /// Which offer.
        offer: u64,
        /// The jobs that the thief got, at most [`STEAL_BATCH_MAX`].
        #[serde(deserialize_with = "codec::bounded::<STEAL_BATCH_MAX, _, _>")]
        taken: Vec<JobId>,
    },
    /// The rest of this stream carries [application traffic](super::parcel). Since wire version 6.
    Parcels,
}

/// A victim's answer to a request; an empty one makes the victim a lifeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Of the request.
    pub seq: u32,
    /// Names the offer in the settlement; unique for the victim's generation.
    pub offer: u64,
    /// How long it stands, in milliseconds from its sending.
    pub expires_ms: u32,
    /// What is offered, at most [`STEAL_BATCH_MAX`].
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
    /// Its claim; the thief reads the rest from the store.
    Named(Claim),
}

impl OfferedJob {
    /// The claim that is offered.
    pub fn claim(&self) -> Claim {
        match self {
            Self::Whole(job) => job.claim(),
            Self::Named(claim) => *claim,
        }
    }
}

/// The frame of `message`: length and payload.
///
/// # Errors
/// [`StreamError::TooLong`] when it would exceed [`FRAME_BYTES_MAX`]; nothing is to be sent then.
pub fn encode_frame<T: Serialize>(message: &T) -> Result<Vec<u8>, StreamError> {
    frame(&codec::encode(message))
}

/// The frame of a payload.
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

/// The length that a frame's first four bytes announce.
///
/// # Errors
/// [`StreamError::TooLong`] before anything is allocated for it.
pub fn frame_len(header: [u8; FRAME_HEADER_BYTES]) -> Result<usize, StreamError> {
    let length = u32::from_be_bytes(header) as usize;
    if length > FRAME_BYTES_MAX { Err(StreamError::TooLong(length)) } else { Ok(length) }
}

/// The message in a frame's payload.
///
/// # Errors
/// [`StreamError::Decode`].
pub fn decode_frame<T: DeserializeOwned>(payload: &[u8]) -> Result<T, StreamError> {
    Ok(codec::decode::<T, FRAME_DECODE_BYTES_MAX>(payload)?)
}

/// The frames that carry `request`, in order.
pub fn request_frames(request: &Request) -> Vec<GossipFrame> {
    match request {
        Request::Join { me } => vec![GossipFrame::Join(me.clone())],
        Request::Sync { digest } => vec![GossipFrame::Sync { digest: *digest }],
        Request::Tell { members } => {
            let mut frames = vec![GossipFrame::Tell];
            push_chunks(&mut frames, members);
            frames
        }
        Request::Ping => vec![GossipFrame::Ping],
    }
}

/// The frames that carry `answer`, in order.
pub fn response_frames(answer: &Response) -> Vec<GossipFrame> {
    match answer {
        Response::State { members, highest } => {
            let mut frames = Vec::new();
            push_chunks(&mut frames, members);
            frames.push(GossipFrame::End { highest: *highest });
            frames
        }
        Response::Refused { holder } => vec![GossipFrame::Refused { holder: *holder }],
        Response::Pong => vec![GossipFrame::Pong],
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

/// Puts an [`Request`] together from its frames.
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
    /// Takes the next frame; `Some` when the request is complete.
    ///
    /// # Errors
    /// [`StreamError`] when the frame has no place here, or the table grows past [`MEMBERS_MAX`].
    pub fn frame(&mut self, frame: GossipFrame) -> Result<Option<Request>, StreamError> {
        match (std::mem::replace(&mut self.0, RequestState::Done), frame) {
            (RequestState::Start, GossipFrame::Join(me)) => Ok(Some(Request::Join { me })),
            (RequestState::Start, GossipFrame::Ping) => Ok(Some(Request::Ping)),
            (RequestState::Start, GossipFrame::Sync { digest }) => {
                Ok(Some(Request::Sync { digest }))
            }
            (RequestState::Start, GossipFrame::Tell) => {
                self.0 = RequestState::Table(Vec::new());
                Ok(None)
            }
            (RequestState::Table(table), GossipFrame::Chunk { members, last }) => {
                let members = extended(table, members, last)?;
                if last {
                    return Ok(Some(Request::Tell { members }));
                }
                self.0 = RequestState::Table(members);
                Ok(None)
            }
            _ => Err(StreamError::Unexpected("expected a request")),
        }
    }
}

/// Puts an [`Response`] together from its frames.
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
    /// Takes the next frame; `Some` when the answer is complete.
    ///
    /// # Errors
    /// As [`RequestReader::frame`].
    pub fn frame(&mut self, frame: GossipFrame) -> Result<Option<Response>, StreamError> {
        let table = match (std::mem::replace(&mut self.0, ResponseState::Done), frame) {
            (ResponseState::Start, GossipFrame::Refused { holder }) => {
                return Ok(Some(Response::Refused { holder }));
            }
            (ResponseState::Start, GossipFrame::Pong) => return Ok(Some(Response::Pong)),
            (ResponseState::Whole(members), GossipFrame::End { highest }) => {
                return Ok(Some(Response::State { members, highest }));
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
        // It would bring the end no nearer, and so never be too much.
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
