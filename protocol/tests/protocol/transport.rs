//! Tests encryption keys, encrypted datagrams and handshakes without a socket. `tests/mesh/hostile`
//! in the root crate attacks real nodes.

use std::assert_matches;
use std::net::SocketAddr;

use meshwork_protocol::bounds::{DATAGRAM_BODY_BYTES_MAX, DATAGRAM_BYTES_MAX, NAME_BYTES_MAX};
use meshwork_protocol::id::{Generation, StoreId};
use meshwork_protocol::time::Instant;
use meshwork_protocol::transport::bounds::SOURCE_RATE_MAX;
use meshwork_protocol::transport::datagrams::Datagrams;
use meshwork_protocol::transport::datagrams::STALE_PINGS_RATE_MAX;
use meshwork_protocol::transport::handshake::{
    Cipher, Initiator, Local, Port, Responder, handshake_len, refusal,
};
use meshwork_protocol::transport::keyring::{Encryption, Key, Keyring, KeyringError, key_text};
use meshwork_protocol::transport::rates::MACHINE_RATE_MAX;
use meshwork_protocol::wire::datagram::{Addressee, Datagram, DatagramBody, DatagramError, Sender};
use meshwork_protocol::wire::mesh_identity::MeshIdentity;
use meshwork_protocol::wire::stream::StreamError;
use meshwork_protocol::wire::version::{VERSION, VersionGap, WireVersion};

use meshwork_test_support::specimens::{
    bodies, damaged, key, keyring, lookalike, member, message, sender,
};

fn mesh() -> MeshIdentity {
    MeshIdentity::new("meshwork", StoreId(9), 150)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

struct Node {
    local: Local,
    datagrams: Datagrams,
}

impl Node {
    fn new(name: &str, keyring: Keyring) -> Self {
        Self::of(sender(name), keyring)
    }

    fn of(me: Sender, keyring: Keyring) -> Self {
        let datagrams = Datagrams::new(mesh().mark(), me.clone());
        Self {
            local: Local {
                port: Port::Steal,
                mesh: mesh(),
                me,
                keyring,
                credentials: Some(Default::default()),
            },
            datagrams,
        }
    }

    /// Creates a node whose wire version is `versions` higher than this build's.
    fn ahead(name: &str, keyring: Keyring, versions: u8) -> Self {
        let (me, mesh) = (sender(name), mesh().with_version(WireVersion::ahead(versions)));
        let datagrams = Datagrams::new(mesh.label(), me.clone());
        Self {
            local: Local {
                port: Port::Steal,
                mesh,
                me,
                keyring,
                credentials: Some(Default::default()),
            },
            datagrams,
        }
    }

    fn seal(&mut self, to: &Self, message: &[u8]) -> Vec<u8> {
        let Sender { node, generation } = to.local.me.clone();
        let to = Addressee { node, generation };
        self.datagrams.outgoing(&self.local.keyring, Default::default(), &to, message, || [7; 16])
    }

    fn send(&mut self, to: &Self, body: DatagramBody) -> Vec<u8> {
        self.seal(to, &message(&self.local.me, body, &[member("c")]))
    }

    fn receive(&mut self, bytes: &[u8]) -> Result<Datagram, DatagramError> {
        self.receive_from(([10, 0, 0, 1], 1).into(), bytes)
    }

    fn receive_from(&mut self, from: SocketAddr, bytes: &[u8]) -> Result<Datagram, DatagramError> {
        let keyring = &self.local.keyring;
        Ok(self.datagrams.incoming(Instant::ZERO, keyring, from, &mut bytes.to_vec())?.datagram)
    }
}

fn pair() -> [Node; 2] {
    ["a", "b"].map(|name| Node::new(name, keyring(&[1])))
}

/// Runs a full handshake, letting `path` inspect and modify the payload of each of its three
/// frames. If `b` rejects the handshake, the rejection is delivered to `a`.
fn handshake_over(
    a: &Local,
    b: &Local,
    mut path: impl FnMut(usize, &mut Vec<u8>),
) -> Result<[Cipher; 2], StreamError> {
    let mut carry = |step, frame: Vec<u8>| {
        let (header, payload) = frame.split_first_chunk().unwrap();
        assert_eq!(handshake_len(*header), Ok(payload.len()));
        let mut payload = payload.to_vec();
        path(step, &mut payload);
        payload
    };
    let (initiator, opening) = Initiator::open(a, &[3; 32].into());
    let (unconfirmed, reply) = match Responder::read(b, &[4; 32].into(), &carry(0, opening)) {
        Ok(responder) => responder.reply(b),
        Err(error) => {
            return Err(initiator.finish(&carry(1, refusal(b, &error).ok_or(error)?)).unwrap_err());
        }
    };
    let (of_b, near, confirmation) = initiator.finish(&carry(1, reply))?;
    let (of_a, far) = unconfirmed.confirm(&carry(2, confirmation))?;
    assert_eq!([a.accept(of_b)?, b.accept(of_a)?], [b.me.clone(), a.me.clone()]);
    Ok([near, far])
}

fn handshake(a: &Node, b: &Node) -> Result<[Cipher; 2], StreamError> {
    handshake_over(&a.local, &b.local, |_, _| {})
}

fn recording(a: &Node, b: &Node) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    handshake_over(&a.local, &b.local, |_, payload| frames.push(payload.clone())).unwrap();
    frames
}

/// The expected bytes were computed independently, with libsodium and
/// with Python's `cryptography` and `noiseprotocol`.
#[test]
fn encrypted_messages_match_independently_computed_bytes() {
    assert_eq!(key(1).id().to_string(), "9bed24fb");
    let [mut a, b] = ["a", "b"].map(|name| Node::ahead(name, keyring(&[1]), 0));
    assert_eq!(
        hex(&a.seal(&b, b"hello")),
        "6d77099b48c7461707070707070707070707070707070707568955e6c0d45cb544f36d57\
         e72bd690e5a357000a1c466b3d87fdf5a657e97bba1babd6e26cb3610b"
    );
    assert_eq!(
        recording(&a, &b).iter().map(|payload| hex(payload)).collect::<Vec<_>>(),
        [
            "6d77099b5dfedd3b6bd47f6fa28ee15d969d5bb0ea53774d488bdaf9df1c6e0124b3ef22\
             f5a478ca2fe17824a130fab21861ef67209c80e5d0f70d53fb0ab93757c7ac4cb3d9d6de\
             f3a9f128794a29a7ac79bd1dd109c059",
            "6d77099bac01b2209e86354fb853237b5de0f4fab13c7fcbf433a61c019369617fecf10b\
             68d1b725935b3c04bfce207c872e1acabea0fee05d1cbb260f12b08c3f5bc9acc6191442\
             4bd48fb627737a674f349cfab87953e5",
            "d7915560f20e22c72ab84be721d6d9e7",
        ]
    );
    let [mut near, _] = handshake(&a, &b).unwrap();
    assert_eq!(hex(&near.seal(&7_u8).unwrap()), "00000011819513e353385188980a9ed871a0b99632");
}

#[test]
fn encryption_key_is_parsed_from_base64_and_displayed_only_as_its_id() {
    let text = key_text(&[1; 32]);
    assert_eq!(*text, "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=");
    let read: Key = format!(" {}\r\n", *text).parse().unwrap();
    let keyring = Keyring::new([read]).unwrap();
    assert_eq!(format!("{keyring:?}"), "Keyring { keys: [Key(9bed24fb)], encryption: Require }");
    assert_eq!(keyring.to_string(), "sends with key 9bed24fb, accepts 9bed24fb");
    for wrong in ["", &text[..43], &text[4..], &format!("AQEB{}", *text), &text.replace('=', "!")] {
        let error = wrong.parse::<Key>().unwrap_err();
        assert!(!format!("{error} {error:?}").contains("AQEB"), "{error}");
    }
    assert_eq!(Keyring::new([]).unwrap_err(), KeyringError::Empty);
    assert_eq!(Keyring::new((0..9).map(key)).unwrap_err(), KeyringError::TooMany);
    assert_eq!(Keyring::new([1, 2, 1].map(key)).unwrap_err(), KeyringError::Twice(key(1).id()));
}

/// See Serf issue 579. The old and the new encryption key are chosen to have the same identifying
/// byte in the header, which happens for one pair of keys in 255.
#[test]
fn nodes_interoperate_only_within_one_phase_of_a_key_rollout() {
    let (old, new) = (key(1), lookalike(&key(1)));
    let of = |keys: &[&Key]| Keyring::new(keys.iter().copied().cloned()).unwrap();
    let [accept, send, require] = Encryption::ALL.map(|it| of(&[&old]).with_encryption(it));
    let roll_out = [Keyring::default(), accept, send, require];
    let rotation = [of(&[&old]), of(&[&old, &new]), of(&[&new, &old]), of(&[&new])];
    for stages in [roll_out, rotation] {
        for (i, j) in (0..4_usize).flat_map(|i| (0..4).map(move |j| (i, j))) {
            let (mut a, mut b) =
                (Node::new("a", stages[i].clone()), Node::new("b", stages[j].clone()));
            let (there, back) =
                (a.send(&b, DatagramBody::Updates), b.send(&a, DatagramBody::Updates));
            let understood =
                [b.receive(&there).is_ok() && a.receive(&back).is_ok(), handshake(&a, &b).is_ok()];
            assert_eq!(understood, [i.abs_diff(j) <= 1; 2], "{} and {}", stages[i], stages[j]);
        }
    }
}

#[test]
fn handshake_error_tells_the_initiator_which_encryption_key_is_missing() {
    for (ours, theirs, error) in [
        (Keyring::default(), keyring(&[1]), StreamError::KeyRequired),
        (keyring(&[1]), Keyring::default(), StreamError::KeyRefused(key(1).id())),
        (keyring(&[1, 2]), keyring(&[2]), StreamError::KeyRefused(key(1).id())),
        (keyring(&[1]), keyring(&[2, 1]), StreamError::KeyMissing(key(2).id())),
        (keyring(&[1]), keyring(&[1]).with_encryption(Encryption::Accept), StreamError::NotSealed),
    ] {
        assert_eq!(handshake(&Node::new("a", ours), &Node::new("b", theirs)).unwrap_err(), error);
    }
}

#[test]
fn incompatible_peer_is_rejected_in_handshake() {
    let [a, mut b] = pair();
    let with = |at: usize, byte| {
        let change =
            |step, reply: &mut Vec<u8>| reply[at] = if step == 1 { byte } else { reply[at] };
        handshake_over(&a.local, &b.local, change).unwrap_err()
    };
    assert_eq!(with(1, 0), StreamError::Foreign);
    assert_eq!(with(2, 7), VersionGap { ours: VERSION, theirs: 7 }.into());
    for (name, store, points, said) in [
        ("another", 9, 150, "another name"),
        ("meshwork", 2, 150, "another store (0000000000000002; this node: 0000000000000009)"),
        ("meshwork", 9, 7, "virtual_nodes is 7 on the peer but 150 on this node"),
    ] {
        b.local.mesh = MeshIdentity::new(name, StoreId(store), points);
        let error = handshake(&a, &b).unwrap_err();
        assert!(matches!(error, StreamError::OtherMesh(_)) && error.to_string().contains(said));
        assert_ne!(mesh().mark(), b.local.mesh.mark(), "its datagrams are dropped");
    }
}

#[test]
fn nodes_work_together_if_they_are_at_most_one_wire_version_apart() {
    for keys in [Keyring::default(), keyring(&[1])] {
        for (i, j) in (0..3).flat_map(|i| (0..3).map(move |j| (i, j))) {
            let (mut a, mut b) =
                (Node::ahead("a", keys.clone(), i), Node::ahead("b", keys.clone(), j));
            let bytes = a.send(&b, DatagramBody::Updates);
            let (datagram, stream) = (b.receive(&bytes), handshake(&a, &b));
            if i.abs_diff(j) > 1 {
                let gap =
                    |ours, theirs| VersionGap { ours: VERSION + ours, theirs: VERSION + theirs };
                assert_eq!(datagram, Err(gap(j, i).into()));
                assert_eq!(stream.unwrap_err(), gap(i, j).into());
                continue;
            }
            assert_eq!(datagram.unwrap().updates, [member("c")]);
            let [mut near, mut far] = stream.unwrap();
            assert_eq!(far.open(&near.seal(&7_u8).unwrap()[4..]), Ok(7_u8));
            assert_eq!(near.open(&far.seal(&8_u8).unwrap()[4..]), Ok(8_u8));
        }
    }
}

#[test]
fn trailing_bytes_are_accepted_only_from_a_newer_wire_version() {
    let [mut old, mut new] = [0, 1].map(|ahead| Node::ahead("a", Keyring::default(), ahead));
    let mut bytes = new.send(&old, DatagramBody::Updates);
    assert!(bytes.len() > old.send(&new, DatagramBody::Updates).len());
    bytes[2] = VERSION;
    assert_matches!(old.receive(&bytes), Err(DatagramError::Decode(_)));
    let mut sealing = Node::ahead("a", keyring(&[1]), 1);
    assert_eq!(sealing.seal(&old, &[0; DATAGRAM_BODY_BYTES_MAX]).len(), DATAGRAM_BYTES_MAX);
}

#[test]
fn the_wire_versions_of_both_sides_are_authenticated() {
    for (i, j) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let (mut a, mut b) =
            (Node::ahead("a", keyring(&[1]), i), Node::ahead("b", keyring(&[1]), j));
        for (at, other) in [(0, VERSION + 1 - i), (1, VERSION + 1 - j)] {
            let change = |step, payload: &mut Vec<u8>| {
                if step == at {
                    payload[2] = other;
                }
            };
            assert!(handshake_over(&a.local, &b.local, change).is_err(), "{i}, {j}, frame {at}");
        }
        let mut bytes = a.send(&b, DatagramBody::Updates);
        bytes[2] = VERSION + 1 - i;
        assert_eq!(b.receive(&bytes), Err(DatagramError::Unauthentic));
    }
}

#[test]
fn largest_messages_fit_and_leak_no_node_name() {
    let name = "n".repeat(NAME_BYTES_MAX);
    let me = Sender { generation: Generation(u64::MAX), ..sender(&name) };
    let [mut a, b] = [(); 2].map(|()| Node::of(me.clone(), keyring(&[1])));
    let full = a.seal(&b, &[b'n'; DATAGRAM_BODY_BYTES_MAX]);
    assert_eq!(full.len(), DATAGRAM_BYTES_MAX);
    for bytes in recording(&a, &b).into_iter().chain([full]) {
        assert!(!bytes.windows(4).any(|part| part == b"nnnn"));
    }
}

#[test]
fn datagram_is_accepted_only_by_its_addressee_and_only_if_intact_and_not_replayed() {
    let [mut a, mut b] = pair();
    let mut c = Node::new("c", keyring(&[1]));
    for body in bodies(&b.local.me.node) {
        let bytes = a.send(&b, body.clone());
        assert!(damaged(&bytes).all(|damaged| b.receive(&damaged).is_err()));
        assert_eq!(a.receive(&bytes), Err(DatagramError::Unauthentic), "reflected");
        assert_eq!(c.receive(&bytes), Err(DatagramError::Unauthentic), "led elsewhere");
        assert_eq!(
            b.receive(&bytes).map(|it| (it.body, it.updates)),
            Ok((body, vec![member("c")]))
        );
        assert_eq!(b.receive(&bytes), Err(DatagramError::Replayed));
    }
}

#[test]
fn restarted_node_accepts_only_pings_among_datagrams_for_its_old_generation() {
    let [mut a, b] = pair();
    let mut restarted =
        Node::of(Sender { generation: Generation(3), ..sender("b") }, keyring(&[1]));
    for body in bodies(&b.local.me.node) {
        let bytes = a.send(&b, body.clone());
        let is_ping = matches!(body, DatagramBody::Ping { .. });
        let bare = Datagram { from: sender("a"), body, updates: Vec::new(), loads: Vec::new() };
        assert_eq!(restarted.receive(&bytes).ok(), is_ping.then_some(bare));
        assert_eq!(restarted.receive(&bytes), Err(DatagramError::Replayed));
    }
    let pings = (0..2 * SOURCE_RATE_MAX)
        .map(|seq| a.send(&b, DatagramBody::Ping { seq, to: sender("b").node }));
    let answered = pings.filter(|ping| restarted.receive(ping).is_ok()).count();
    assert_eq!(1 + answered, STALE_PINGS_RATE_MAX as usize);
    restarted.receive(&a.send(&restarted, DatagramBody::Updates)).expect("its rate is untouched");
}

#[test]
fn forged_and_replayed_datagrams_do_not_count_towards_the_rate_limit_of_a_member() {
    let [mut a, mut b] = pair();
    let seen = a.send(&b, DatagramBody::Updates);
    b.receive(&seen).unwrap();
    let clear = Node::new("a", Keyring::default()).send(&b, DatagramBody::Updates);
    for bytes in [&seen[..], &seen[..seen.len() - 1], &clear] {
        assert!((0..2 * SOURCE_RATE_MAX).all(|_| b.receive(bytes).is_err()));
    }
    b.receive(&a.send(&b, DatagramBody::Updates)).unwrap();
}

#[test]
fn changing_name_or_address_does_not_bypass_rate_limit() {
    let passed = |sent: u32, name: fn(u32) -> u32, addr: fn(u32) -> (u32, u32)| {
        let [mut a, mut b] = pair();
        let passes = |n: &u32| {
            a.local.me = sender(&name(*n).to_string());
            let (ip, port) = addr(*n);
            b.receive_from((ip.to_be_bytes(), port as u16).into(), &a.send(&b, DatagramBody::Leave))
                .is_ok()
        };
        (0..sent).filter(passes).count() as u32
    };
    assert_eq!(passed(2 * SOURCE_RATE_MAX, |n| n, |_| (1, 1)), SOURCE_RATE_MAX);
    assert_eq!(passed(2 * SOURCE_RATE_MAX, |_| 1, |n| (n, 1)), SOURCE_RATE_MAX);
    // The rate limiter rounds its interval down to whole microseconds.
    let of_machine = 1_000_000 / (1_000_000 / MACHINE_RATE_MAX);
    assert_eq!(passed(of_machine + 1_000, |n| n % 99, |n| (1, n % 99)), of_machine);
}

#[test]
fn handshake_fails_if_any_frame_is_modified() {
    let [a, b] = pair();
    let in_the_clear = ["a", "b"].map(|name| Node::new(name, Keyring::default()));
    let in_the_clear = recording(&in_the_clear[0], &in_the_clear[1]);
    for (at, payload) in recording(&a, &b).iter().enumerate() {
        for changed in damaged(payload).chain([in_the_clear[at].clone()]) {
            let change = |step, payload: &mut Vec<u8>| {
                if step == at {
                    payload.clone_from(&changed);
                }
            };
            assert!(handshake_over(&a.local, &b.local, change).is_err(), "frame {at}: {changed:?}");
        }
    }
}

#[test]
fn replayed_or_wrong_port_handshake_is_rejected() {
    let [a, mut b] = pair();
    let recorded = recording(&a, &b);
    let responder = Responder::read(&b.local, &[50; 32].into(), &recorded[0]).unwrap();
    let confirmed = responder.reply(&b.local).0.confirm(&recorded[2]);
    assert_eq!(confirmed.unwrap_err(), StreamError::Unauthentic);
    let finished = Initiator::open(&a.local, &[60; 32].into()).0.finish(&recorded[1]);
    assert_eq!(finished.unwrap_err(), StreamError::Unauthentic);
    b.local.port = Port::Gossip;
    assert!(handshake(&a, &b).is_err());
}

#[test]
fn frames_of_any_length_decrypt_only_once_and_in_order() {
    let [a, b] = pair();
    // A long frame is split into encrypted records. These lengths lie around the ends of the first
    // two records. The string's length prefix takes 3 bytes at the first boundary, and 5 at the
    // second.
    for length in [0, 1, 65_515, 65_516, 65_517, 131_032, 131_033, 131_034, 1_000_000] {
        let [mut near, mut far] = handshake(&a, &b).unwrap();
        let text = "x".repeat(length);
        let [first, second] = [(); 2].map(|()| near.seal(&text).unwrap().split_off(4));
        let refused = Err(StreamError::Unauthentic);
        assert_eq!(far.open::<String>(&second), refused, "out of order");
        assert_eq!(near.open::<String>(&first), refused, "reflected");
        assert_eq!(far.open::<String>(&first[..first.len() / 65_535 * 65_535]), refused, "cut");
        assert_eq!(far.open(&first), Ok(text.clone()));
        assert_eq!(far.open::<String>(&first), refused, "again");
        assert_eq!(far.open(&second), Ok(text));
    }
}

#[test]
fn corrupt_frame_of_any_kind_fails_authentication() {
    let [a, b] = pair();
    let [mut near, mut far] = handshake(&a, &b).unwrap();
    let mut frames: Vec<_> = meshwork_test_support::specimens::gossip_frames("a")
        .iter()
        .map(|it| near.seal(it))
        .collect();
    frames.extend(meshwork_test_support::specimens::steal_frames().iter().map(|it| near.seal(it)));
    for payload in frames.into_iter().map(|frame| frame.unwrap().split_off(4)) {
        assert!(damaged(&payload).all(|it| far.open::<()>(&it) == Err(StreamError::Unauthentic)));
        assert_matches!(far.open::<()>(&payload), Err(StreamError::Decode(_)), "whole, it opens");
    }
}
