//! Sample messages of every kind, for tests that corrupt them.

use meshwork_protocol::id::{Generation, Incarnation, JobId, NodeId};
use meshwork_protocol::job::handlers::HandlersDigest;
use meshwork_protocol::member::load::Load;
use meshwork_protocol::member::{Member, MemberState};
use meshwork_protocol::transport::keyring::{Key, Keyring};
use meshwork_protocol::wire::datagram::{DatagramBody, DatagramWriter, Sender};
use meshwork_protocol::wire::stream::{GossipFrame, Offer, StealFrame};

pub fn key(byte: u8) -> Key {
    Key::from_bytes(&[byte; 32])
}

pub fn keyring(keys: &[u8]) -> Keyring {
    Keyring::new(keys.iter().copied().map(key)).unwrap()
}

/// Returns an encryption key that differs from `of`, but has the same id byte in message headers.
pub fn lookalike(of: &Key) -> Key {
    let keys = (0..=u16::MAX).map(|n| {
        let mut bytes = [0xee; 32];
        bytes[..2].copy_from_slice(&n.to_be_bytes());
        Key::from_bytes(&bytes)
    });
    { keys }.find(|key| key.id().to_string()[..2] == of.id().to_string()[..2]).unwrap()
}

pub fn sender(name: &str) -> Sender {
    Sender { node: NodeId::new(name).unwrap(), generation: Generation(2) }
}

pub fn member(name: &str) -> Member {
    let Sender { node: id, generation } = sender(name);
    Member {
        id,
        generation,
        incarnation: Incarnation(1),
        state: MemberState::Alive,
        gossip: "127.0.0.1:9".parse().unwrap(),
        steal: "127.0.0.1:9".parse().unwrap(),
        handlers: HandlersDigest::default(),
        accusers: Default::default(),
        tags: Default::default(),
    }
}

/// Returns one datagram body of every kind, starting with the ping.
pub fn bodies(to: &NodeId) -> Vec<DatagramBody> {
    vec![
        DatagramBody::Ping { seq: 7, to: to.clone() },
        DatagramBody::Ack { seq: 7 },
        DatagramBody::Nack { seq: 7 },
        DatagramBody::PingReq { seq: 7, target: sender("c").node, addr: member("c").gossip },
        DatagramBody::AckRelay { seq: 7, target: sender("c") },
        DatagramBody::Leave,
        DatagramBody::Nudge((1, 0).into()),
        DatagramBody::SurplusHint { stealable: 9 },
        DatagramBody::Finished { jobs: vec![JobId::from_bytes([1; 16])] },
        DatagramBody::Cancelled,
        DatagramBody::Updates,
    ]
}

pub fn message(from: &Sender, body: DatagramBody, updates: &[Member]) -> Vec<u8> {
    let mut writer = DatagramWriter::new(from.clone(), body);
    assert!(updates.iter().all(|update| writer.update(update)));
    writer.finish()
}

pub fn gossip_frames(from: &str) -> Vec<GossipFrame> {
    vec![
        GossipFrame::Join(member(from)),
        GossipFrame::Push,
        GossipFrame::Chunk { members: vec![member("c")], last: true },
        GossipFrame::End { highest: None },
        GossipFrame::Refused { holder: member("c").gossip },
        GossipFrame::Ping,
        GossipFrame::Pong,
        GossipFrame::Sync { digest: 1 },
    ]
}

/// Returns one steal frame of every kind, starting with the request.
pub fn steal_frames() -> Vec<StealFrame> {
    vec![
        StealFrame::Request { seq: 9, max: 16, load: Load { slots: 64, ..Load::default() } },
        StealFrame::Offer(Offer { seq: 9, offer: 1, expires_ms: 1, jobs: Vec::new(), load: None }),
        StealFrame::Settle { offer: 1, taken: vec![JobId::from_bytes([1; 16])] },
    ]
}

/// Returns the valid `way` arguments of [`damage`] for an input of `len` bytes.
pub fn damages(len: usize) -> std::ops::Range<usize> {
    0..9 * len - 1
}

/// Returns a damaged copy of `bytes`. `way` selects either a bit to flip or a length to truncate
/// to.
pub fn damage(bytes: &[u8], way: usize) -> Vec<u8> {
    let mut damaged = bytes.to_vec();
    match way.checked_sub(8 * bytes.len()) {
        None => damaged[way / 8] ^= 1 << (way % 8),
        Some(last) => damaged.truncate(last + 1),
    }
    damaged
}

/// Returns every single-bit flip and every truncation of `bytes`.
pub fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    damages(bytes.len()).map(|way| damage(bytes, way))
}
