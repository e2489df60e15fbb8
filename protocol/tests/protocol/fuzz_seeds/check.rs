//! Properties that must hold for any bytes received from the network.
#![allow(unreachable_pub, reason = "the library of tests/fuzz exports this module")]

use meshwork_protocol::bounds::{
    DATAGRAM_BODY_BYTES_MAX, DATAGRAM_BYTES_MAX, DATAGRAM_HEADER_BYTES, FRAME_BYTES_MAX,
};
use meshwork_protocol::id::{Generation, NodeId, StoreId};
use meshwork_protocol::live::frame::HubFrame;
use meshwork_protocol::time::Instant;
use meshwork_protocol::transport::datagrams::Datagrams;
use meshwork_protocol::transport::handshake::{Initiator, Local, Port, Responder};
use meshwork_protocol::transport::keyring::{Encryption, Key, Keyring};
use meshwork_protocol::wire::codec;
use meshwork_protocol::wire::datagram::{Addressee, Sender, from_clear, to_clear};
use meshwork_protocol::wire::mesh_identity::{MeshId, MeshIdentity};
use meshwork_protocol::wire::parcel::{ParcelFrame, ParcelReceipt};
use meshwork_protocol::wire::stream::{
    FRAME_HEADER_BYTES, GossipFrame, Hello, RequestReader, ResponseReader, StealFrame,
    decode_frame, encode_frame, frame_len,
};

const MESH: MeshId = MeshId(1);

/// Checks that `bytes` are either rejected, or decode to a datagram that round-trips.
pub fn datagram(bytes: &[u8]) {
    if bytes.len() > DATAGRAM_BYTES_MAX {
        // The socket never reads a longer datagram.
        return;
    }
    sealed_datagram(bytes);
    let Ok(datagram) = from_clear(MESH, bytes) else { return };
    let message = codec::encode(&datagram);
    assert!(message.len() <= bytes.len(), "the shortest way to say it was longer");
    // Skip a message that is too long to send in the current format. Wire version 6 allowed longer
    // messages, because its datagrams had no link group.
    if message.len() <= DATAGRAM_BODY_BYTES_MAX {
        assert_eq!(from_clear(MESH, &to_clear(MESH, &message)).as_ref(), Ok(&datagram));
    }
}

fn local(encryption: Encryption) -> Local {
    let keyring =
        Keyring::new([Key::from_bytes(&[1; 32])]).expect("one key").with_encryption(encryption);
    let me = Sender { node: NodeId::new("b").expect("a name"), generation: Generation(2) };
    Local {
        port: Port::Gossip,
        mesh: MeshIdentity::new("mesh", StoreId(1), 150),
        me,
        keyring,
        credentials: Some(Default::default()),
    }
}

/// Checks that a node with an encryption key rejects the unencrypted bytes under any header. If the
/// bytes are a valid message and a member encrypts them, the node must accept them exactly once.
fn sealed_datagram(bytes: &[u8]) {
    let Local { me, keyring, .. } = local(Encryption::Require);
    let to = Addressee { node: me.node.clone(), generation: me.generation };
    let mut node = Datagrams::new(MESH, me);
    let rest = bytes.get(DATAGRAM_HEADER_BYTES..).unwrap_or_default();
    let message = &rest[..rest.len().min(DATAGRAM_BODY_BYTES_MAX)];
    let sealed = node.outgoing(&keyring, Default::default(), &to, message, || [7; 16]);
    let mut take = |bytes: &[u8]| {
        let taken =
            node.incoming(Instant::ZERO, &keyring, ([127, 0, 0, 1], 1).into(), &mut bytes.to_vec());
        taken.ok().map(|it| it.datagram)
    };
    assert_eq!(take(bytes), None);
    assert_eq!(take(&[&sealed[..DATAGRAM_HEADER_BYTES], rest].concat()), None);
    assert_eq!(take(&sealed), from_clear(MESH, &to_clear(MESH, message)).ok());
    assert_eq!(take(&sealed), None);
}

/// Runs a handshake and sends the first frame, letting `change` replace the payload of each step.
/// Returns whether all four steps succeeded.
pub fn shake(encryption: Encryption, mut change: impl FnMut(u8, &[u8]) -> Vec<u8>) -> bool {
    let local = local(encryption);
    let mut carry = |step, frame: Vec<u8>| change(step, &frame[FRAME_HEADER_BYTES..]);
    let mut steps = || {
        let (initiator, opening) = Initiator::open(&local, &[3; 32].into());
        let responder = Responder::read(&local, &[4; 32].into(), &carry(0, opening))?;
        let (unconfirmed, reply) = responder.reply(&local);
        let (of_responder, mut near, confirmation) = initiator.finish(&carry(1, reply))?;
        let (of_initiator, mut far) = unconfirmed.confirm(&carry(2, confirmation))?;
        local.accept(of_responder).and(local.accept(of_initiator))?;
        far.open::<GossipFrame>(&carry(3, near.seal(&GossipFrame::Sync { digest: 1 })?))
    };
    steps().is_ok()
}

/// Checks that an encrypted handshake succeeds only if it is unmodified. The first byte selects the
/// encryption mode and a step, and the remaining bytes replace that step's payload.
pub fn handshake(bytes: &[u8]) {
    let Some((choice, payload)) = bytes.split_first() else { return };
    let (encryption, mut is_unchanged) = (Encryption::ALL[usize::from(choice / 4 % 3)], true);
    let passed = shake(encryption, |step, genuine| {
        let sent = if step == choice % 4 { payload } else { genuine };
        is_unchanged &= sent == genuine;
        sent.to_vec()
    });
    assert!(passed == is_unchanged || encryption == Encryption::Accept && passed);
}

/// Splits `bytes` into frames as a connection would, and checks each one like [`datagram`].
pub fn frames(mut bytes: &[u8]) {
    let (mut requests, mut responses) = (RequestReader::default(), ResponseReader::default());
    while let Some((header, rest)) = bytes.split_first_chunk::<FRAME_HEADER_BYTES>() {
        let Ok(length) = frame_len(*header) else { return };
        assert!(length <= FRAME_BYTES_MAX);
        let Some((payload, rest)) = rest.split_at_checked(length) else { return };
        bytes = rest;
        let _ = decode_frame::<Hello>(payload);
        let _ = decode_frame::<ParcelReceipt>(payload);
        if let Ok(frame) = decode_frame::<ParcelFrame>(payload) {
            assert_round_trips(&frame);
        }
        if let Some(frame) = HubFrame::decode(payload) {
            assert_eq!(HubFrame::decode(&codec::encode(&frame)), Some(frame));
        }
        if let Ok(frame) = decode_frame::<StealFrame>(payload) {
            assert_round_trips(&frame);
        }
        if let Ok(frame) = decode_frame::<GossipFrame>(payload) {
            assert_round_trips(&frame);
            let _ = requests.frame(frame.clone());
            let _ = responses.frame(frame);
        }
    }
}

fn assert_round_trips<T>(frame: &T)
where
    T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug,
{
    let bytes = encode_frame(frame).expect("what was read can be written");
    assert_eq!(decode_frame::<T>(&bytes[FRAME_HEADER_BYTES..]).as_ref(), Ok(frame));
}
