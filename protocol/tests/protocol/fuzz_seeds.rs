//! Runs the fuzz targets of `tests/fuzz` on their seed inputs, and on corrupted copies of them.
//!
//! `MESHWORK_BLESS=1` regenerates the seeds after a change to the wire format.

use std::fs;
use std::path::PathBuf;

use meshwork_protocol::id::{Generation, Incarnation, NodeId};
use meshwork_protocol::job::handlers::HandlersDigest;
use meshwork_protocol::member::load::Load;
use meshwork_protocol::member::tags::Tags;
use meshwork_protocol::member::{Member, MemberState};
use meshwork_protocol::transport::keyring::Encryption;
use meshwork_protocol::wire::datagram::{
    DatagramBody, DatagramWriter, Sender, from_clear, to_clear,
};
use meshwork_protocol::wire::mesh_identity::MeshId;
use meshwork_protocol::wire::stream::{
    GossipFrame, GossipResponse, Request, StealFrame, encode_frame, request_frames, response_frames,
};
use meshwork_test_support::sized;
use proptest::prelude::*;

mod check;

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn member(name: &str, state: MemberState) -> Member {
    Member {
        id: node(name),
        generation: Generation(3),
        incarnation: Incarnation(1),
        state,
        gossip: "127.0.0.1:7946".parse().unwrap(),
        steal: "[::1]:7947".parse().unwrap(),
        handlers: HandlersDigest(7),
        accusers: [node("e"), node("f")].into_iter().collect(),
        tags: Tags::new([("zone", "eu")]).unwrap(),
    }
}

/// Returns the name and bytes of each seed for the fuzz target `of`.
fn seeds(of: &str) -> Vec<(&'static str, Vec<u8>)> {
    let sender = || Sender { node: node("a"), generation: Generation(2) };
    if of == "handshake" {
        let clear = ["clear_opening", "clear_reply", "clear_confirmation", "clear_frame"];
        let mut seeds = Vec::new();
        for (stage, names) in [(0, clear), (2, ["opening", "reply", "confirmation", "frame"])] {
            assert!(check::shake(Encryption::ALL[usize::from(stage)], |step, payload| {
                seeds.push((names[usize::from(step)], [&[4 * stage + step], payload].concat()));
                payload.to_vec()
            }));
        }
        return seeds;
    }
    if of == "datagram" {
        let bodies = [
            ("ping", DatagramBody::Ping { seq: 7, to: node("b") }),
            ("ack", DatagramBody::Ack { seq: 300 }),
            (
                "ping_req",
                DatagramBody::PingReq {
                    seq: 7,
                    target: node("b"),
                    addr: "10.0.0.1:1".parse().unwrap(),
                },
            ),
            ("ack_relay", DatagramBody::AckRelay { seq: 7, target: sender() }),
            ("updates", DatagramBody::Updates),
            ("nudge", DatagramBody::Nudge((-1, 70_000).into())),
        ];
        return bodies
            .map(|(name, body)| {
                let mut writer = DatagramWriter::new(sender(), body);
                writer.update(&member("c", MemberState::Suspect));
                writer.update(&member("d", MemberState::Left));
                (name, to_clear(MeshId(1), &writer.finish()))
            })
            .into();
    }
    let frames = |frames: Vec<GossipFrame>| {
        frames.iter().flat_map(|frame| encode_frame(frame).unwrap()).collect()
    };
    let members = || vec![member("a", MemberState::Alive), member("b", MemberState::Dead)];
    vec![
        ("join", frames(request_frames(&Request::Join { me: member("a", MemberState::Alive) }))),
        ("sync", frames(request_frames(&Request::Sync { digest: u64::MAX / 3 }))),
        ("tell", frames(request_frames(&Request::Push { members: members() }))),
        (
            "state",
            frames(response_frames(&GossipResponse::State {
                members: members(),
                highest: Some(Generation(9)),
            })),
        ),
        (
            "steal",
            encode_frame(&StealFrame::Request { seq: 1, max: 16, load: Load::default() }).unwrap(),
        ),
    ]
}

fn folder(of: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "fuzz", "seeds", of].iter().collect()
}

#[test]
fn seeds_match_current_wire_format() {
    for of in ["datagram", "frame", "handshake"] {
        for (name, bytes) in seeds(of) {
            let path = folder(of).join(name);
            if std::env::var_os("MESHWORK_BLESS").is_some() {
                fs::write(&path, &bytes).unwrap();
            }
            assert_eq!(fs::read(&path).ok().as_ref(), Some(&bytes), "{}: bless it", path.display());
            if of == "datagram" {
                from_clear(MeshId(1), &bytes).unwrap();
            }
        }
        assert_eq!(fs::read_dir(folder(of)).unwrap().count(), seeds(of).len());
    }
}

fn damaged(of: &'static str) -> impl Strategy<Value = Vec<u8>> {
    let damage = prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4);
    (prop::sample::select(seeds(of)), damage, any::<prop::sample::Index>(), any::<bool>()).prop_map(
        |((_, mut bytes), damage, end, cuts)| {
            for (at, byte) in damage {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            if cuts {
                bytes.truncate(end.index(bytes.len()));
            }
            bytes
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(500, 4_000), ..ProptestConfig::default() })]

    #[test]
    fn corrupt_datagram_is_rejected_or_round_trips(bytes in damaged("datagram")) {
        check::datagram(&bytes);
    }

    #[test]
    fn corrupt_handshake_fails_if_encrypted(bytes in damaged("handshake")) {
        check::handshake(&bytes);
    }

    #[test]
    fn corrupt_frames_are_rejected_or_round_trip(bytes in damaged("frame")) {
        check::frames(&bytes);
    }
}
