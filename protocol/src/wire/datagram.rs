//! The format of UDP datagrams: the plaintext header, the messages, and a writer that fills a
//! datagram up to its size limit.
//!
//! The layout is `magic u16 | version u8 | key id u8 | mesh id u32 | message | link group`, with a big-endian
//! header. Key id 0 means that the message is unencrypted. See [`seal`](crate::transport::seal) for
//! the encrypted form. A node drops and counts datagrams that are not meant for it.
//!
//! There is no datagram for state exchange. Dead members and seeds are retried with a stream
//! exchange or a ping, so a third mechanism would add nothing.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::mesh_identity::{Label, MeshId};
use crate::bounds::{
    DATAGRAM_BODY_BYTES_MAX, DATAGRAM_BYTES_MAX, DATAGRAM_HEADER_BYTES, DATAGRAM_ITEMS_MAX,
    FINISHED_IDS_MAX,
};
use crate::id::{Generation, JobId, KeyId, NodeId};
use crate::member::Member;
use crate::member::links::LinkReport;
use crate::member::load::LoadReport;
use crate::member::process::ProcessToken;
use crate::wire::codec::{self, DecodeError};
use crate::wire::nudge::Nudge;
use crate::wire::survey::Survey;
use crate::wire::version::{VersionGap, WireVersion};

/// The decoder's memory budget for one datagram, in bytes. A one-byte integer decodes to at most
/// eight bytes, so no valid message needs more than eight times its encoded size.
pub const DATAGRAM_DECODE_BYTES_MAX: usize = 16 * DATAGRAM_BYTES_MAX;

/// The first two bytes of everything that meshwork sends: "mw".
pub const MAGIC: u16 = 0x6d77;
/// The key id byte of an unencrypted message.
pub const CLEAR: u8 = 0;

/// The sender of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Sender {
    /// The node.
    pub node: NodeId,
    /// The node's generation.
    pub generation: Generation,
}

/// The intended recipient of a datagram.
#[doc(alias = "recipient")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addressee {
    /// The name of the receiving node.
    pub node: NodeId,
    /// The latest generation of the recipient that the sender knows, or 0 if it knows none.
    pub generation: Generation,
}

/// A datagram between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Datagram {
    /// The sender.
    pub from: Sender,
    /// The main message.
    pub body: DatagramBody,
    /// Piggybacked membership updates, most urgent first.
    #[serde(deserialize_with = "codec::bounded::<DATAGRAM_ITEMS_MAX, _, _>")]
    pub updates: Vec<Member>,
    /// Piggybacked load reports, starting with the sender's own.
    #[serde(deserialize_with = "codec::bounded::<DATAGRAM_ITEMS_MAX, _, _>")]
    pub loads: Vec<LoadReport>,
}

/// The main message of a datagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DatagramBody {
    /// A liveness probe. Only the node `to` answers, because another node may have taken over the
    /// address.
    Ping {
        /// The sequence number, which the reply repeats.
        seq: u32,
        /// The node being probed.
        to: NodeId,
    },
    /// The reply to a ping.
    Ack {
        /// The ping's sequence number.
        seq: u32,
    },
    /// Notifies the requester of an indirect probe that the target has not answered yet.
    Nack {
        /// The request's sequence number.
        seq: u32,
    },
    /// A request to ping `target` on the sender's behalf.
    PingReq {
        /// The sequence number, which the reply repeats.
        seq: u32,
        /// The member to ping.
        target: NodeId,
        /// The target's address.
        addr: SocketAddr,
    },
    /// The answer of `target` to an indirect probe, relayed.
    AckRelay {
        /// The request's sequence number.
        seq: u32,
        /// The node that answered.
        target: Sender,
    },
    /// Announces that the sender is leaving the mesh. Its record is among the updates.
    Leave,
    /// The store has jobs for the receiver.
    Nudge(Nudge),
    /// The sender had no jobs at the receiver's last steal request, but has some now.
    SurplusHint {
        /// The number of jobs that can be stolen.
        stealable: u32,
    },
    /// Jobs that the receiver accepted have finished. Their outcomes are in the store.
    Finished {
        /// The ids of the jobs, at most [`FINISHED_IDS_MAX`].
        #[serde(deserialize_with = "codec::bounded::<FINISHED_IDS_MAX, _, _>")]
        jobs: Vec<JobId>,
    },
    /// A job that runs on the receiver was cancelled. The store records which one.
    Cancelled,
    /// Carries only gossip, and gets no reply.
    Updates,
    /// A request for failure rates, or its answer.
    Survey(Survey),
    /// A report about the link to the receiver.
    Unlinked(LinkReport),
}

impl From<Nudge> for DatagramBody {
    fn from(nudge: Nudge) -> Self {
        Self::Nudge(nudge.rounded())
    }
}

/// The reason why an incoming datagram was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DatagramError {
    /// The bytes are not a meshwork datagram.
    #[error("not a meshwork datagram")]
    Foreign,
    /// The sender's wire version is incompatible.
    #[error(transparent)]
    Version(#[from] VersionGap),
    /// The datagram is encrypted with a key that this node does not have.
    #[error(
        "the datagram is encrypted with a key that this node does not have (key id starts with \
         {0:02x})"
    )]
    Key(u8),
    /// The datagram is unencrypted, and this node requires encryption.
    #[error("the datagram is unencrypted, but this node requires encryption")]
    NotSealed,
    /// The datagram failed authentication.
    #[error(
        "the datagram failed authentication: it is forged, damaged, or encrypted for another node"
    )]
    Unauthentic,
    /// The datagram is a duplicate, is too old to check, or is for an earlier process of this node.
    #[error(
        "the datagram was dropped as a possible replay: it was already received, is too old to \
         check, or was sent before this node restarted"
    )]
    Replayed,
    /// The sender has exceeded its rate limit.
    #[error("the sender has exceeded its rate limit")]
    OverRate,
    /// The datagram belongs to another mesh.
    #[error("the datagram belongs to another mesh")]
    OtherMesh,
    /// The message does not decode.
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// Returns the prefix that starts every datagram and handshake.
pub(crate) fn prefix(version: WireVersion, key: Option<KeyId>) -> [u8; 4] {
    let [high, low] = MAGIC.to_be_bytes();
    [high, low, version.byte(), key.map_or(CLEAR, KeyId::byte)]
}

pub(crate) fn header(key: Option<KeyId>, label: Label) -> [u8; DATAGRAM_HEADER_BYTES] {
    let mut header = [0; DATAGRAM_HEADER_BYTES];
    header[..4].copy_from_slice(&prefix(label.version, key));
    header[4..].copy_from_slice(&label.mesh.0.to_be_bytes());
    header
}

/// Checks a header against this node's `label`. Returns the sender's wire version, the byte that
/// identifies the encryption key, and the bytes after the header.
pub(crate) fn split_header(
    label: Label,
    bytes: &[u8],
) -> Result<(WireVersion, u8, &[u8]), DatagramError> {
    let Some((header, rest)) = bytes.split_at_checked(DATAGRAM_HEADER_BYTES) else {
        return Err(DatagramError::Foreign);
    };
    if header[..2] != MAGIC.to_be_bytes() || bytes.len() > DATAGRAM_BYTES_MAX {
        return Err(DatagramError::Foreign);
    }
    let version = label.version.accept(header[2])?;
    if header[4..] != label.mesh.0.to_be_bytes() {
        return Err(DatagramError::OtherMesh);
    }
    Ok((version, header[3], rest))
}

/// Appends the sender's link group to an encoded message.
pub(crate) fn with_group(message: &[u8], group: ProcessToken) -> Vec<u8> {
    [message, &codec::encode(&group)].concat()
}

/// Builds an unencrypted datagram of the default link group, for tests and the simulator.
///
/// # Panics
/// Panics if the result exceeds [`DATAGRAM_BYTES_MAX`], which cannot happen for a message from a
/// [`DatagramWriter`].
pub fn to_clear(label: impl Into<Label>, message: &[u8]) -> Vec<u8> {
    let label: Label = label.into();
    let payload = with_group(message, ProcessToken::default());
    let bytes = [&header(None, label)[..], &payload].concat();
    assert!(bytes.len() <= DATAGRAM_BYTES_MAX, "a datagram of {} bytes", bytes.len());
    bytes
}

/// Checks and decodes a datagram that [`to_clear`] has built.
///
/// # Errors
/// Returns a [`DatagramError`] if the datagram is invalid and must be dropped.
pub fn from_clear(mesh: MeshId, bytes: &[u8]) -> Result<Datagram, DatagramError> {
    match split_header(mesh.into(), bytes)? {
        (version, CLEAR, payload) => match decode(version, payload)? {
            (_, group) if group != ProcessToken::default() => Err(DatagramError::OtherMesh),
            (datagram, _) => Ok(datagram),
        },
        (_, key, _) => Err(DatagramError::Key(key)),
    }
}

/// Decodes a message and its sender's link group.
pub(crate) fn decode(
    version: WireVersion,
    payload: &[u8],
) -> Result<(Datagram, ProcessToken), DatagramError> {
    Ok(version.decode::<_, DATAGRAM_DECODE_BYTES_MAX>(payload)?)
}

/// Decodes only the sender of a message.
pub(crate) fn sender_of(message: &[u8]) -> Result<Sender, DatagramError> {
    Ok(codec::decode_first::<Sender, DATAGRAM_DECODE_BYTES_MAX>(message)?.0)
}

/// Builds a datagram within the size limit, by measuring each part before adding it.
#[derive(Debug)]
pub struct DatagramWriter {
    datagram: Datagram,
    left: usize,
}

impl DatagramWriter {
    /// Starts a datagram that contains only its body.
    ///
    /// # Panics
    /// Panics if the body alone exceeds the size limit, which is impossible within its documented
    /// bounds.
    pub fn new(from: Sender, body: DatagramBody) -> Self {
        let datagram = Datagram { from, body, updates: Vec::new(), loads: Vec::new() };
        // Fewer than 251 updates or load reports fit into a datagram, so the length prefix of each
        // list stays one byte long.
        let left = DATAGRAM_BODY_BYTES_MAX.checked_sub(codec::encoded_len(&datagram));
        Self { datagram, left: left.expect("a body fits a datagram") }
    }

    /// Adds a member's record, or returns `false` if it does not fit. Tags are omitted unless the
    /// member is alive.
    pub fn update(&mut self, member: &Member) -> bool {
        let told = member.for_datagram();
        let fits = self.take(codec::encoded_len(&*told));
        if fits {
            self.datagram.updates.push(told.into_owned());
        }
        fits
    }

    /// Adds a load report, or returns `false` if it does not fit.
    pub fn load(&mut self, report: &LoadReport) -> bool {
        let fits = self.take(codec::encoded_len(report));
        if fits {
            self.datagram.loads.push(report.clone());
        }
        fits
    }

    fn take(&mut self, bytes: usize) -> bool {
        match self.left.checked_sub(bytes) {
            Some(left) => {
                self.left = left;
                true
            }
            None => false,
        }
    }

    /// Returns the number of bytes still free.
    pub fn left(&self) -> usize {
        self.left
    }

    /// Returns the encoded message, of at most [`DATAGRAM_BODY_BYTES_MAX`] bytes.
    pub fn finish(self) -> Vec<u8> {
        let bytes = codec::encode(&self.datagram);
        debug_assert!(bytes.len() <= DATAGRAM_BODY_BYTES_MAX);
        bytes
    }
}
