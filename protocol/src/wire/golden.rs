//! Golden tests for the exact bytes of every message and variant.
//!
//! Any change here changes the wire format, and must follow the rule in [`super::version`].

use std::fmt::{Debug, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::{decode, encode, encoded_len};
use super::datagram::{Datagram, DatagramBody, DatagramWriter, Sender, from_clear, to_clear};
use super::mesh_identity::{MeshId, MeshIdentity};
use super::parcel::{ParcelFrame, ParcelPiece, ParcelReceipt, ParcelService};
use super::stream::{
    Credentials, GossipFrame, Hello, Offer, OfferedJob, PeerCheck, StealFrame, encode_frame,
};
use crate::bounds::FRAME_DECODE_BYTES_MAX;
use crate::id::{
    FencingToken, Generation, HandlerName, Incarnation, JobId, NodeId, StoreId, Tenant,
};
use crate::job::handlers::HandlersDigest;
use crate::job::{Claim, ClaimedJob, Due, JobSpec};
use crate::member::links::LinkReport;
use crate::member::load::{Load, LoadReport};
use crate::member::process::ProcessToken;
use crate::member::tags::Tags;
use crate::member::{Member, MemberState};
use crate::wire::survey::{AttemptTally, JobScope, Survey};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string takes every text");
        text
    })
}

fn unhex(text: &str) -> Vec<u8> {
    let digit = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(digit).collect()
}

/// Asserts that `message` encodes to the hex string `bytes` and decodes from it. Spaces in `bytes`
/// separate fields.
#[track_caller]
fn golden<T: Serialize + DeserializeOwned + PartialEq + Debug>(message: T, bytes: &str) {
    let bytes = bytes.replace(' ', "");
    assert_eq!(hex(&encode(&message)), bytes, "{message:?}");
    assert_eq!(encoded_len(&message), bytes.len() / 2);
    assert_eq!(decode::<T, FRAME_DECODE_BYTES_MAX>(&unhex(&bytes)), Ok(message));
}

fn node(text: &str) -> NodeId {
    NodeId::new(text).unwrap()
}

fn sender() -> Sender {
    Sender { node: node("ab"), generation: Generation(3) }
}

fn mesh() -> MeshIdentity {
    MeshIdentity::new("meshwork", StoreId(9), 150)
}

fn v4() -> SocketAddr {
    "127.0.0.1:7946".parse().unwrap()
}

fn v6() -> SocketAddr {
    "[2001:db8::1]:80".parse().unwrap()
}

fn member(state: MemberState) -> Member {
    Member {
        id: node("c"),
        generation: Generation(2),
        incarnation: Incarnation(1),
        state,
        gossip: v4(),
        steal: v6(),
        handlers: HandlersDigest(7),
        accusers: Default::default(),
        tags: Default::default(),
    }
}

fn load() -> LoadReport {
    let load =
        Load { version: 9, stealable: 1, queued: 2, running: 3, slots: 4, service_us: 20_000 };
    LoadReport { node: node("ab"), generation: Generation(3), load, age_ms: 5 }
}

fn job_id() -> JobId {
    JobId::from_bytes(*b"0123456789abcdef")
}

fn claim() -> Claim {
    Claim { job: job_id(), token: FencingToken(6) }
}

fn job(key: Option<&str>) -> ClaimedJob {
    let spec = JobSpec {
        id: job_id(),
        handler: HandlerName::new("h").unwrap(),
        arguments: Arc::from("{}"),
        key: key.map(Arc::from),
        tenant: Tenant::new("t").unwrap(),
        priority: -2,
        due: Due::AtOnce,
        max_attempts: 5,
        pinned: false,
        origin: node("o"),
        enqueued_ms: 1_700_000_000_000,
        overrides: Default::default(),
        terms: Default::default(),
    };
    ClaimedJob {
        spec: Arc::new(spec),
        token: FencingToken(6),
        attempt: 1,
        due_for: Default::default(),
        failing_for: Default::default(),
        started_in: None,
        is_suspect: false,
        permit: Default::default(),
        has_steps: false,
    }
}

#[test]
fn only_integers_above_250_are_encoded_with_a_width_marker() {
    golden(Generation(0), "00");
    golden(Generation(250), "fa");
    golden(Generation(251), "fbfb00");
    golden(Generation(0xffff), "fbffff");
    golden(Generation(0x1_0000), "fc00000100");
    golden(Generation(u64::from(u32::MAX) + 1), "fd0000000001000000");
    golden(Generation(u64::MAX), "fdffffffffffffffff");
    golden(Incarnation(u64::MAX), "fdffffffffffffffff");
}

#[test]
fn datagram_bodies_match_golden_bytes() {
    let scope = |tenant| JobScope::new(HandlerName::new("h").unwrap(), tenant);
    let (tenant, tally) = (Tenant::new("t").ok(), AttemptTally { succeeded: 2, failed: 3 });
    golden(Survey::Report { scope: scope(tenant), tally }, "01 0168 01 0174 02 03");
    golden(LinkReport::ConnectFailed, "01");
    golden(LinkReport::NoStreams, "02");
    let bodies = [
        (DatagramBody::Ping { seq: 7, to: node("b") }, "00070162"),
        (DatagramBody::Ack { seq: 7 }, "0107"),
        (DatagramBody::Nack { seq: 300 }, "02fb2c01"),
        (
            DatagramBody::PingReq { seq: 7, target: node("b"), addr: v4() },
            "03070162007f000001fb0a1f",
        ),
        (DatagramBody::AckRelay { seq: 7, target: sender() }, "040702616203"),
        (DatagramBody::Leave, "05"),
        (DatagramBody::Nudge((-1, 7).into()), "06 01 07"),
        (DatagramBody::SurplusHint { stealable: 12 }, "070c"),
        (DatagramBody::Finished { jobs: vec![job_id()] }, "0801 30313233343536373839616263646566"),
        (DatagramBody::Cancelled, "09"),
        (DatagramBody::Updates, "0a"),
        (
            DatagramBody::Survey(Survey::Request { scope: scope(None), within_ms: 7 }),
            "0b 00 0168 00 07",
        ),
        (DatagramBody::Unlinked(LinkReport::Unreachable), "0c 00"),
    ];
    for (number, (body, bytes)) in bodies.into_iter().enumerate() {
        // This exhaustive match fails to compile for a new variant, as a reminder to add its bytes
        // above.
        let index = match body {
            DatagramBody::Ping { .. } => 0,
            DatagramBody::Ack { .. } => 1,
            DatagramBody::Nack { .. } => 2,
            DatagramBody::PingReq { .. } => 3,
            DatagramBody::AckRelay { .. } => 4,
            DatagramBody::Leave => 5,
            DatagramBody::Nudge(_) => 6,
            DatagramBody::SurplusHint { .. } => 7,
            DatagramBody::Finished { .. } => 8,
            DatagramBody::Cancelled => 9,
            DatagramBody::Updates => 10,
            DatagramBody::Survey(_) => 11,
            DatagramBody::Unlinked(_) => 12,
        };
        assert_eq!(index, number);
        golden(body, bytes);
    }
}

#[test]
fn member_states_match_golden_bytes() {
    golden(
        member(MemberState::Alive),
        "0163 02 01 00 00 007f000001fb0a1f 0120010db800000000000000000000000150 07 00",
    );
    golden(
        member(MemberState::Suspect),
        "0163 02 01 01 00 007f000001fb0a1f 0120010db800000000000000000000000150 07 00",
    );
    golden(
        member(MemberState::Dead),
        "0163 02 01 02 00 007f000001fb0a1f 0120010db800000000000000000000000150 07 00",
    );
    golden(
        member(MemberState::Left),
        "0163 02 01 03 00 007f000001fb0a1f 0120010db800000000000000000000000150 07 00",
    );
}

#[test]
fn member_with_accusers_and_tags_matches_golden_bytes() {
    let accusers = [node("a"), node("bc")].into_iter().collect();
    let tags = Tags::new([("k", "v")]).unwrap();
    golden(
        Member { accusers, tags, ..member(MemberState::Suspect) },
        "0163 02 01 01 02 0161 026263 007f000001fb0a1f 0120010db800000000000000000000000150 07 \
         01 016b 0176",
    );
}

#[test]
fn load_report_matches_golden_bytes() {
    golden(load(), "026162 03 09 01 02 03 04 fb204e 05");
}

#[test]
fn whole_datagram_and_header_match_golden_bytes() {
    let ping = DatagramBody::Ping { seq: 7, to: node("b") };
    let mut writer = DatagramWriter::new(sender(), ping.clone());
    assert!(writer.update(&member(MemberState::Suspect)));
    assert!(writer.load(&load()));
    let datagram = Datagram {
        from: sender(),
        body: ping,
        updates: vec![member(MemberState::Suspect)],
        loads: vec![load()],
    };
    let message = writer.finish();
    golden(
        datagram.clone(),
        "026162 03 00070162 01 0163 02 01 01 00 007f000001fb0a1f 0120010db800000000000000000000000150 07 00 \
         01 026162 03 09 01 02 03 04 fb204e 05",
    );
    assert_eq!(message, encode(&datagram));

    assert_eq!(mesh().mark(), MeshId(0x48c7_4617));
    let whole = to_clear(MeshId(0x0a0b_0c0d), &message);
    assert_eq!(hex(&whole[..8]), "6d7709000a0b0c0d");
    assert_eq!(whole[8..], [message, vec![0; 8]].concat());
    assert_eq!(from_clear(MeshId(0x0a0b_0c0d), &whole), Ok(datagram));
}

#[test]
fn hello_and_its_frame_match_golden_bytes() {
    let hello = Hello { mesh: mesh(), from: sender(), sends_with: None, credentials: None };
    golden(hello.clone(), "fca1bac8bb 09 96 fb983a 026162 03 00 00");
    assert_eq!(hex(&encode_frame(&hello).unwrap()), "00000010fca1bac8bb0996fb983a026162030000");
    let credentials =
        Some(Credentials { token: ProcessToken::new(1, 2), group: ProcessToken::new(0, 3) });
    golden(
        Hello { credentials, ..hello },
        "fca1bac8bb 09 96 fb983a 026162 03 00 01 0000000000400002 0000000000000003",
    );
    golden(
        [PeerCheck::Linked, PeerCheck::Found, PeerCheck::Missing, PeerCheck::Unavailable],
        "00 01 02 03",
    );
}

#[test]
fn gossip_frames_match_golden_bytes() {
    let alive = || member(MemberState::Alive);
    let frames = [
        (
            GossipFrame::Join(alive()),
            "00 0163 02 01 00 00 007f000001fb0a1f 0120010db800000000000000000000000150 07 00",
        ),
        (GossipFrame::Push, "01"),
        (
            GossipFrame::Chunk { members: vec![alive()], last: true },
            "02 01 0163 02 01 00 00 007f000001fb0a1f 0120010db800000000000000000000000150 07 00 01",
        ),
        (GossipFrame::End { highest: Some(Generation(4)) }, "030104"),
        (GossipFrame::Refused { holder: v4() }, "04007f000001fb0a1f"),
        (GossipFrame::Ping, "05"),
        (GossipFrame::Pong, "06"),
        (GossipFrame::Sync { digest: 300 }, "07fb2c01"),
    ];
    for (number, (frame, bytes)) in frames.into_iter().enumerate() {
        let index = match frame {
            GossipFrame::Join(_) => 0,
            GossipFrame::Push => 1,
            GossipFrame::Chunk { .. } => 2,
            GossipFrame::End { .. } => 3,
            GossipFrame::Refused { .. } => 4,
            GossipFrame::Ping => 5,
            GossipFrame::Pong => 6,
            GossipFrame::Sync { .. } => 7,
        };
        assert_eq!(index, number);
        golden(frame, bytes);
    }
    golden(GossipFrame::Chunk { members: vec![], last: false }, "020000");
    golden(GossipFrame::End { highest: None }, "0300");
}

#[test]
fn steal_frames_match_golden_bytes() {
    let empty = Offer { seq: 1, offer: 0, expires_ms: 5_000, jobs: vec![], load: None };
    let offer = Offer {
        offer: 2,
        jobs: vec![OfferedJob::Whole(job(Some("k"))), OfferedJob::Named(claim())],
        load: Some(load()),
        ..empty.clone()
    };
    let frames = [
        (
            StealFrame::Request {
                seq: 1,
                max: 16,
                load: Load {
                    version: 1,
                    stealable: 2,
                    queued: 3,
                    running: 4,
                    slots: 5,
                    service_us: 6,
                },
            },
            "000110010203040506",
        ),
        (
            StealFrame::Offer(offer),
            "01 01 02 fb8813 02 00 30313233343536373839616263646566 0168 027b7d 01016b 0174 \
             03 00 05 00 016f fd0068e5cf8b010000 06 01 \
             01 30313233343536373839616263646566 06 \
             01 026162 03 09 01 02 03 04 fb204e 05",
        ),
        (
            StealFrame::Settle { offer: 2, taken: vec![job_id()] },
            "020201 30313233343536373839616263646566",
        ),
        (StealFrame::Parcels, "03"),
    ];
    for (number, (frame, bytes)) in frames.into_iter().enumerate() {
        let index = match frame {
            StealFrame::Request { .. } => 0,
            StealFrame::Offer(_) => 1,
            StealFrame::Settle { .. } => 2,
            StealFrame::Parcels => 3,
        };
        assert_eq!(index, number);
        golden(frame, bytes);
    }
    golden(StealFrame::Offer(empty), "010100fb88130000");
    golden(
        OfferedJob::Whole(job(None)),
        "00 30313233343536373839616263646566 0168 027b7d 00 0174 \
             03 00 05 00 016f fd0068e5cf8b010000 06 01",
    );
    golden(OfferedJob::Named(claim()), "01 30313233343536373839616263646566 06");
}

#[test]
fn parcel_frames_match_golden_bytes() {
    let pieces = vec![
        ParcelPiece { service: ParcelService::Actors, is_last: true, bytes: vec![0xff, 7] },
        ParcelPiece { service: ParcelService::Singletons, is_last: false, bytes: vec![] },
    ];
    golden(ParcelFrame::Pieces(pieces), "00 02 00 01 02ff07 01 00 00");
    golden(ParcelFrame::Close, "01");
    golden(ParcelReceipt { frames: 300, has_lost: true }, "fb2c01 01");
}
