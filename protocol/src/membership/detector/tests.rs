//! Tests the failure detector by asserting its exact effects.

use proptest::prelude::*;

use super::*;
use crate::bounds::{DATAGRAM_BODY_BYTES_MAX, NAME_BYTES_MAX, TAGS_BYTES_MAX};
use crate::id::Incarnation;
use crate::job::handlers::HandlersDigest;
use crate::member::load::Load;
use crate::member::tags::Tags;
use crate::membership::bounds::RELAYS_MAX;
use crate::membership::{ProbeVerdict, suspicion};
use crate::wire::codec;
use crate::wire::datagram::DATAGRAM_DECODE_BYTES_MAX;

const PERIOD: Duration = Duration::from_millis(100);

fn ms(n: u64) -> Instant {
    Instant::from_micros(1_000 * n)
}

fn id(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn addr(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], port))
}

fn member(name: &str, port: u16) -> Member {
    Member {
        id: id(name),
        generation: Generation(1),
        incarnation: Incarnation(0),
        state: MemberState::Alive,
        gossip: addr(port),
        steal: addr(port + 1),
        handlers: HandlersDigest::default(),
        accusers: Default::default(),
        tags: Default::default(),
    }
}

fn with(member: &Member, incarnation: u64, state: MemberState) -> Member {
    Member { incarnation: Incarnation(incarnation), state, ..member.clone() }
}

fn changed(members: &[Member]) -> ChangedRecords {
    ChangedRecords { members: members.to_vec(), ..ChangedRecords::default() }
}

fn from(member: &Member, body: DatagramBody) -> Datagram {
    let from = Sender { node: member.id.clone(), generation: member.generation };
    Datagram { from, body, updates: Vec::new(), loads: Vec::new() }
}

/// Returns a detector with a period of 100 ms that knows `peers` and has no pending updates.
fn detector(peers: &[Member]) -> Detector {
    let config = SwimConfig { protocol_period: PERIOD, ..SwimConfig::default() };
    let mut detector = Detector::new(config, member("me", 1), 1);
    detector.handle_changed(ms(0), changed(peers));
    for peer in peers {
        detector.composer.queue.forget(&peer.id);
    }
    // Give every peer a short measured round-trip time.
    for peer in peers {
        detector.round_trips.observe(&peer.id, Duration::from_millis(1));
    }
    detector.period_at = Some(ms(100));
    detector
}

/// An effect of the detector, with any datagram decoded.
#[derive(Debug, PartialEq, Eq)]
enum Out {
    Sent(SocketAddr, DatagramBody),
    Other(Effect),
}

/// Returns the sent datagrams, except those that carry only gossip.
fn datagrams(detector: &mut Detector) -> Vec<(SocketAddr, Datagram)> {
    let mut datagrams = all_datagrams(detector);
    datagrams.retain(|(_, datagram)| datagram.body != DatagramBody::Updates);
    datagrams
}

fn all_datagrams(detector: &mut Detector) -> Vec<(SocketAddr, Datagram)> {
    std::iter::from_fn(|| detector.poll_effect())
        .filter_map(|effect| match effect {
            Effect::Transmit { to, message, .. } => Some((to, decode(&message))),
            _ => None,
        })
        .collect()
}

fn decode(message: &[u8]) -> Datagram {
    assert!(message.len() <= DATAGRAM_BODY_BYTES_MAX);
    codec::decode::<Datagram, DATAGRAM_DECODE_BYTES_MAX>(message).unwrap()
}

fn outs(detector: &mut Detector) -> Vec<Out> {
    std::iter::from_fn(|| detector.poll_effect())
        .map(|effect| match effect {
            Effect::Transmit { to, message, .. } => Out::Sent(to, decode(&message).body),
            other => Out::Other(other),
        })
        .filter(|out| !matches!(out, Out::Sent(_, DatagramBody::Updates)))
        .collect()
}

fn verdict(name: &str, state: MemberState) -> Out {
    let (generation, incarnation) = (Generation(1), Incarnation(0));
    Out::Other(Effect::Verdict(ProbeVerdict { id: id(name), generation, incarnation, state }))
}

#[test]
fn ping_is_answered_only_by_its_addressee() {
    let a = member("a", 10);
    let mut detector = detector(std::slice::from_ref(&a));
    let ping = |to: &str| DatagramBody::Ping { seq: 7, to: id(to) };
    detector.handle_datagram(ms(1), addr(99), from(&a, ping("me")));
    assert_eq!(outs(&mut detector), [Out::Sent(addr(99), DatagramBody::Ack { seq: 7 })]);
    detector.handle_datagram(ms(1), addr(99), from(&a, ping("b")));
    assert_eq!(outs(&mut detector), []);
    assert_eq!(detector.counters().pings_misaddressed, 1);
}

#[test]
fn unanswered_ping_triggers_indirect_and_tcp_probes_then_suspicion() {
    let a = member("a", 10);
    let mut detector = detector(std::slice::from_ref(&a));
    detector.handle_timeout(ms(100));
    let DatagramBody::Ping { seq, .. } = datagrams(&mut detector)[0].1.body else {
        panic!("a ping")
    };
    detector.handle_changed(ms(101), changed(&[member("b", 20), member("c", 30)]));
    assert_eq!(detector.next_probe_deadline(), Some(ms(150)));
    detector.handle_timeout(ms(150));
    let mut sent = outs(&mut detector);
    let stream = Effect::StreamPing { id: 1, to: addr(10), target: id("a") };
    assert_eq!(sent.pop(), Some(Out::Other(stream)));
    let request = |port| {
        Out::Sent(addr(port), DatagramBody::PingReq { seq, target: id("a"), addr: addr(10) })
    };
    sent.sort_by_key(|out| matches!(out, Out::Sent(to, _) if to.port() == 30));
    assert_eq!(sent, [request(20), request(30)]);
    assert_eq!(detector.next_probe_deadline(), Some(ms(200)));
    let no_answer = from(&member("b", 20), DatagramBody::Nack { seq });
    detector.handle_datagram(ms(180), addr(20), no_answer);
    detector.handle_timeout(ms(200));
    assert_eq!(outs(&mut detector)[0], verdict("a", MemberState::Suspect));
    assert_eq!(detector.counters().probes_failed, 1);
}

#[test]
fn probe_fails_early_once_the_tcp_ping_and_all_indirect_pings_have_failed() {
    let peers = ["a", "b", "c", "d"].map(|name| member(name, 10));
    let mut detector = detector(&peers);
    detector.handle_timeout(ms(100));
    let DatagramBody::Ping { seq, to } = datagrams(&mut detector)[0].1.body.clone() else {
        panic!("a ping")
    };
    detector.handle_timeout(ms(150));
    outs(&mut detector);
    detector.handle_stream_pinged(ms(151), 1, None);
    for helper in peers.iter().filter(|peer| peer.id != to) {
        assert_eq!(detector.next_probe_deadline(), Some(ms(200)));
        detector.handle_datagram(ms(170), addr(10), from(helper, DatagramBody::Nack { seq }));
    }
    assert_eq!(detector.next_probe_deadline(), Some(ms(170)));
    detector.handle_timeout(ms(170));
    assert_eq!(outs(&mut detector)[0], verdict(to.as_str(), MemberState::Suspect));
}

#[test]
fn node_that_gets_no_replies_reports_isolation_instead_of_gossiping_accusations() {
    let peers = [member("a", 10), member("b", 20), member("c", 30), member("d", 40)];
    let mut detector = detector(&peers);
    let (mut accused, mut isolated_after) = (Vec::new(), None);
    for probe in 0..8 {
        let next = detector.period_at.unwrap();
        while let Some(now) = detector.next_probe_deadline().filter(|now| *now <= next) {
            detector.handle_timeout(now);
            for effect in std::iter::from_fn(|| detector.poll_effect()) {
                match effect {
                    Effect::Isolated(true) => isolated_after = Some((probe, accused.len())),
                    Effect::Verdict(verdict) => accused.push(verdict),
                    _ => {}
                }
            }
        }
    }
    let (probes, accused_before) = isolated_after.expect("it says so");
    assert!(probes <= 5 && accused_before == 0, "{probes} {accused_before}");
    assert!(!accused.is_empty(), "they may all be dead");
    assert_eq!(detector.counters().accusations_withheld, 2);
    assert!(detector.health().is_isolated);
    let now = detector.period_at.unwrap();
    detector.handle_changed(now, changed(&[with(&peers[0], 0, MemberState::Suspect)]));
    assert_eq!(detector.queued_updates(), 0);
    // Any reply ends the isolation, even a late one.
    detector.handle_datagram(now, addr(20), from(&peers[1], DatagramBody::Ack { seq: 0 }));
    assert!(outs(&mut detector).contains(&Out::Other(Effect::Isolated(false))));
}

#[test]
fn each_further_accuser_shortens_the_suspicion_timeout() {
    let peers: Vec<Member> = (0..9).map(|i| member(&format!("m{i}"), 10 + i)).collect();
    let mut detector = detector(&peers);
    detector.period_at = Some(ms(1_000_000));
    let min = suspicion::timeout(4, 10, PERIOD).as_secs_f64();
    let mut ends = Vec::new();
    for accusers in 1..=4 {
        let accusers = peers[1..=accusers].iter().map(|accuser| accuser.id.clone()).collect();
        let suspect = Member { accusers, ..with(&peers[0], 0, MemberState::Suspect) };
        detector.handle_changed(ms(0), changed(&[suspect]));
        let lasts = detector.next_probe_deadline().unwrap().saturating_since(ms(0)).as_secs_f64();
        ends.push((lasts / min * 100.0).round() / 100.0);
    }
    assert_eq!(ends, [6.0, 3.5, 2.04, 1.0]);
}

/// The start times of suspicions are staggered. Without a cap, every accusation in a flood would
/// further delay all later suspicions.
#[test]
fn flood_of_accusations_adds_only_a_bounded_delay_to_the_next_suspicion() {
    let (a, b) = (member("a", 10), member("b", 20));
    let mut detector = detector(&[a.clone(), b.clone()]);
    detector.period_at = Some(ms(1_000_000));
    for incarnation in 0..10_000 {
        detector.handle_changed(ms(0), changed(&[with(&a, incarnation, MemberState::Suspect)]));
    }
    detector.handle_changed(ms(0), changed(&[with(&a, 10_000, MemberState::Alive)]));
    detector.handle_changed(ms(0), changed(&[with(&b, 0, MemberState::Suspect)]));
    let latest = ms(0) + 9 * PERIOD + 6 * suspicion::timeout(4, 3, PERIOD);
    assert!(detector.next_probe_deadline().unwrap() <= latest);
}

#[test]
fn suspicions_that_start_together_time_out_over_several_periods() {
    let peers: Vec<Member> = (0..20).map(|i| member(&format!("m{i}"), 10 + i)).collect();
    let mut detector = detector(&peers);
    detector.period_at = Some(ms(1_000_000));
    let suspects: Vec<Member> = peers.iter().map(|m| with(m, 0, MemberState::Suspect)).collect();
    detector.handle_changed(ms(0), changed(&suspects));
    let mut ends = Vec::new();
    while detector.suspects() > 0 {
        let now = detector.next_probe_deadline().unwrap();
        detector.handle_timeout(now);
        ends.extend(outs(&mut detector).iter().map(|_| now));
    }
    let first = ends[0];
    let within = |periods: u32| ends.iter().filter(|at| **at <= first + periods * PERIOD).count();
    assert_eq!((ends.len(), within(0), within(1), within(2)), (20, 8, 16, 20));
}

#[test]
fn accuser_sends_extra_pings_to_a_suspect_until_the_suspicion_ends() {
    let a = member("a", 10);
    let mut detector = detector(std::slice::from_ref(&a));
    for now in [100, 150, 200] {
        detector.handle_timeout(ms(now));
    }
    outs(&mut detector);
    let suspect = with(&a, 0, MemberState::Suspect);
    detector.handle_changed(ms(201), changed(std::slice::from_ref(&suspect)));
    let to_a = |detector: &mut Detector| {
        let now = detector.period_at.unwrap();
        detector.probes.clear();
        detector.handle_timeout(now);
        let sent = datagrams(detector).into_iter();
        sent.filter(|(to, _)| *to == addr(10))
            .map(|(_, d)| d.updates[0].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(to_a(&mut detector), [suspect.clone(), suspect], "by its turn, and besides");
    detector.handle_changed(ms(700), changed(&[with(&a, 1, MemberState::Alive)]));
    assert_eq!(to_a(&mut detector), [member("me", 1)], "by its turn alone");
}

#[test]
fn ack_from_the_wrong_node_or_an_older_generation_is_ignored() {
    let (a, b) = (Member { generation: Generation(5), ..member("a", 10) }, member("b", 20));
    let older = Member { generation: Generation(4), ..a.clone() };
    let newer = Member { generation: Generation(6), ..a.clone() };
    for (by, counts) in [(&a, true), (&newer, true), (&older, false), (&b, false)] {
        let mut detector = detector(std::slice::from_ref(&a));
        detector.handle_timeout(ms(100));
        let DatagramBody::Ping { seq, .. } = datagrams(&mut detector)[0].1.body else {
            panic!("a ping")
        };
        detector.handle_datagram(ms(110), by.gossip, from(by, DatagramBody::Ack { seq: seq ^ 1 }));
        assert_eq!(detector.counters().probes_answered, 0, "another number");
        detector.handle_datagram(ms(110), by.gossip, from(by, DatagramBody::Ack { seq }));
        assert_eq!(detector.counters().probes_answered, u64::from(counts), "{by:?}");
        detector.handle_timeout(ms(150));
        detector.handle_timeout(ms(200));
        let accused = outs(&mut detector).contains(&Out::Other(Effect::Verdict(ProbeVerdict {
            id: id("a"),
            generation: Generation(5),
            incarnation: Incarnation(0),
            state: MemberState::Suspect,
        })));
        assert_eq!(accused, !counts, "{by:?}");
    }
}

#[test]
fn relayed_ack_or_tcp_ping_completes_a_probe() {
    let (a, b) = (member("a", 10), member("b", 20));
    let by_a = Sender { node: id("a"), generation: Generation(1) };
    for by_stream in [false, true] {
        let mut detector = detector(std::slice::from_ref(&a));
        detector.handle_timeout(ms(100));
        let DatagramBody::Ping { seq, .. } = datagrams(&mut detector)[0].1.body else {
            panic!("a ping")
        };
        detector.handle_timeout(ms(150));
        if by_stream {
            detector.handle_stream_pinged(ms(160), 1, Some(by_a.clone()));
        } else {
            let relayed = DatagramBody::AckRelay { seq, target: by_a.clone() };
            detector.handle_datagram(ms(160), b.gossip, from(&b, relayed));
        }
        assert_eq!(detector.counters().probes_answered, 1);
        assert_eq!(detector.counters().probes_answered_by_stream, u64::from(by_stream));
    }
}

#[test]
fn node_detects_isolation_even_if_its_tcp_pings_loop_back_to_itself() {
    let mut detector = detector(&["a", "b", "c", "d"].map(|name| member(name, 10)));
    let itself = Sender { node: id("me"), generation: Generation(1) };
    while let Some(now) = detector.poll_timeout().filter(|at| *at < ms(3_000)) {
        detector.handle_timeout(now);
        for out in outs(&mut detector) {
            if let Out::Other(Effect::StreamPing { id, .. }) = out {
                detector.handle_stream_pinged(now, id, Some(itself.clone()));
            }
        }
    }
    assert!(detector.health().is_isolated);
}

#[test]
fn each_round_probes_every_member_once_including_newcomers() {
    let peers: Vec<Member> = (0..10).map(|i| member(&format!("m{i}"), 10 + i)).collect();
    let mut detector = detector(&peers);
    let mut rounds = Vec::new();
    for round in 0..3 {
        let mut probed = Vec::new();
        for turn in 0..(if round == 1 { 11 } else { 10 }) {
            if (round, turn) == (1, 5) {
                detector.handle_changed(detector.period_at.unwrap(), changed(&[member("new", 99)]));
            }
            if (round, turn) == (2, 0) {
                let left = with(&member("new", 99), 0, MemberState::Left);
                detector.handle_changed(detector.period_at.unwrap(), changed(&[left]));
            }
            let now = detector.period_at.unwrap();
            detector.handle_timeout(now);
            for (to, datagram) in datagrams(&mut detector) {
                let DatagramBody::Ping { seq, to: target } = datagram.body else { continue };
                let by = Member { id: target.clone(), ..member("x", to.port()) };
                probed.push(target);
                detector.handle_datagram(now, to, from(&by, DatagramBody::Ack { seq }));
            }
        }
        rounds.push(probed);
    }
    for (probed, size) in rounds.iter().zip([10, 11, 10]) {
        let distinct: BTreeSet<_> = probed.iter().collect();
        assert_eq!((probed.len(), distinct.len()), (size, size));
    }
    assert_ne!(rounds[0], rounds[2], "each round is shuffled");
}

#[test]
fn indirect_prober_still_forwards_an_ack_after_sending_a_nack() {
    let (a, b) = (member("a", 10), member("b", 20));
    let mut detector = detector(&[a.clone(), b.clone()]);
    detector.period_at = Some(ms(10_000));
    let request = DatagramBody::PingReq { seq: 7, target: id("b"), addr: addr(20) };
    detector.handle_datagram(ms(0), addr(10), from(&a, request.clone()));
    let sent = outs(&mut detector);
    let [Out::Sent(to, DatagramBody::Ping { seq, .. })] = &sent[..] else { panic!("{sent:?}") };
    assert_eq!(*to, addr(20));
    assert_eq!(detector.next_probe_deadline(), Some(ms(20)), "a fifth of a period");
    detector.handle_timeout(ms(20));
    assert_eq!(outs(&mut detector), [Out::Sent(addr(10), DatagramBody::Nack { seq: 7 })]);
    // Only the target's own answer is relayed, and once.
    detector.handle_datagram(ms(25), addr(10), from(&a, DatagramBody::Ack { seq: *seq }));
    assert_eq!(outs(&mut detector), []);
    let relayed = DatagramBody::AckRelay {
        seq: 7,
        target: Sender { node: id("b"), generation: Generation(1) },
    };
    detector.handle_datagram(ms(30), addr(20), from(&b, DatagramBody::Ack { seq: *seq }));
    assert_eq!(outs(&mut detector), [Out::Sent(addr(10), relayed)]);
    detector.handle_datagram(ms(31), addr(20), from(&b, DatagramBody::Ack { seq: *seq }));
    assert_eq!(outs(&mut detector), []);
    assert_eq!(detector.open_relays(), 0);
}

#[test]
fn indirect_probes_are_refused_for_unknown_peers_and_capped_for_members() {
    let (a, stranger) = (member("a", 10), member("stranger", 66));
    let mut detector = detector(std::slice::from_ref(&a));
    let request = DatagramBody::PingReq { seq: 7, target: id("b"), addr: addr(20) };
    detector.handle_datagram(ms(0), addr(66), from(&stranger, request.clone()));
    assert_eq!(outs(&mut detector), []);
    for _ in 0..RELAYS_MAX + 5 {
        detector.handle_datagram(ms(0), addr(10), from(&a, request.clone()));
    }
    assert_eq!(datagrams(&mut detector).len(), RELAYS_MAX);
    assert_eq!(detector.counters().relays_refused, 1 + 5);
}

#[test]
fn pending_updates_are_gossiped_between_pings() {
    let peers = [member("a", 10), member("b", 20), member("c", 30)];
    let mut detector = detector(&peers);
    detector.period_at = Some(ms(10_000));
    detector.handle_timeout(ms(20));
    assert_eq!((all_datagrams(&mut detector), detector.gossip_at), (vec![], None), "there is none");
    let suspect = with(&peers[2], 0, MemberState::Suspect);
    detector.handle_changed(ms(30), changed(std::slice::from_ref(&suspect)));
    let (mut now, mut told) = (ms(30), 0);
    while let Some(at) = detector.gossip_at {
        assert_eq!(at, now + PERIOD / 5);
        now = at;
        detector.handle_timeout(now);
        for (_, datagram) in all_datagrams(&mut detector) {
            assert_eq!(datagram.body, DatagramBody::Updates);
            told += usize::from(datagram.updates.contains(&suspect));
        }
        assert!(told < 30, "it ends");
    }
    // The update is sent up to its retransmit limit. Datagrams to the suspect always include it.
    assert!(told >= 8, "{told}");
    // Receiving an update from a peer counts as sending it once.
    detector.handle_changed(now, changed(&[with(&peers[2], 1, MemberState::Alive)]));
    let mut heard = from(&peers[0], DatagramBody::Updates);
    heard.updates = vec![with(&peers[2], 1, MemberState::Alive)];
    let limit = detector.send_limit() as usize;
    let left = (0..=limit).map(|_| {
        let left = detector.composer.queue.len();
        detector.handle_datagram(now, addr(10), heard.clone());
        left
    });
    assert_eq!(left.collect::<Vec<_>>(), [vec![1; limit], vec![0]].concat());
}

#[test]
fn only_the_suspicions_from_a_large_state_exchange_are_gossiped() {
    let peers = [member("a", 10), member("b", 20), member("c", 30)];
    let mut detector = detector(&peers);
    let suspect = with(&peers[2], 0, MemberState::Suspect);
    let members = vec![with(&peers[0], 1, MemberState::Alive), member("d", 40), suspect];
    let by_exchange = ChangedRecords { members, by_exchange: true, ..ChangedRecords::default() };
    detector.handle_changed(ms(0), by_exchange);
    assert_eq!(detector.queued_updates(), 1, "who is suspected has to hear of it");
}

#[test]
fn suspect_is_declared_dead_unless_it_refutes_the_suspicion_in_time() {
    let a = member("a", 10);
    let lasts = suspicion::timeout(4, 2, PERIOD);
    let mut detector = detector(std::slice::from_ref(&a));
    detector.period_at = Some(ms(10_000));
    detector.handle_changed(ms(0), changed(&[with(&a, 0, MemberState::Suspect)]));
    assert_eq!(detector.next_probe_deadline(), Some(ms(0) + lasts));
    detector.handle_changed(ms(1), changed(&[with(&a, 1, MemberState::Alive)]));
    assert_eq!(detector.next_probe_deadline(), Some(ms(10_000)), "refuted");
    detector.handle_changed(ms(2), changed(&[with(&a, 1, MemberState::Suspect)]));
    detector.handle_changed(ms(50), changed(&[with(&a, 1, MemberState::Suspect)]));
    assert_eq!(
        detector.next_probe_deadline(),
        Some(ms(2) + lasts),
        "saying it again prolongs nothing"
    );
    detector.handle_timeout(ms(2) + lasts);
    let dead = ProbeVerdict {
        id: id("a"),
        generation: Generation(1),
        incarnation: Incarnation(1),
        state: MemberState::Dead,
    };
    assert_eq!(outs(&mut detector), [Out::Other(Effect::Verdict(dead))]);
}

#[test]
fn accusations_by_a_member_declared_dead_are_ignored_until_it_is_alive_again() {
    let [a, b, dead] = [member("a", 10), member("b", 20), member("dead", 30)];
    let gone = with(&dead, 0, MemberState::Dead);
    let mut detector = detector(&[a.clone(), b.clone(), gone]);
    let of = |name: &str| {
        let accused = [with(&a, 0, MemberState::Suspect), with(&b, 0, MemberState::Dead)];
        let mut ping = from(&member(name, 30), DatagramBody::Ping { seq: 1, to: id("me") });
        ping.updates.extend(accused);
        ping.updates.push(with(&member("me", 1), 0, MemberState::Suspect));
        ping
    };
    let heard = |detector: &mut Detector| {
        let heard = outs(detector).into_iter().find_map(|out| match out {
            Out::Other(Effect::Heard(heard)) => Some(heard.updates),
            _ => None,
        });
        heard.unwrap_or_default().iter().map(|member| member.id.to_string()).collect::<Vec<_>>()
    };
    detector.handle_datagram(ms(1), addr(30), of("dead"));
    assert_eq!(heard(&mut detector), ["me"], "this node can answer for itself");
    detector.handle_changed(ms(2), changed(&[with(&dead, 1, MemberState::Alive)]));
    detector.handle_datagram(ms(3), addr(30), of("dead"));
    assert_eq!(heard(&mut detector), ["a", "b", "me"]);
    // A death report changes nothing if the member is already suspected.
    detector.handle_changed(ms(4), changed(&[with(&b, 0, MemberState::Suspect)]));
    detector.handle_datagram(ms(5), addr(30), of("dead"));
    assert_eq!(heard(&mut detector), ["a", "me"]);
}

#[test]
fn unhealthy_node_waits_longer_before_it_declares_a_suspect_dead() {
    let a = member("a", 10);
    let lasts = suspicion::timeout(4, 2, PERIOD);
    let mut detector = detector(std::slice::from_ref(&a));
    detector.period_at = Some(ms(100_000));
    detector.handle_changed(ms(0), changed(&[with(&a, 0, MemberState::Suspect)]));
    detector.health.accused();
    detector.handle_timeout(ms(0) + lasts);
    let later = ms(0) + SUSPECT_PERIODS * 2 * PERIOD;
    assert_eq!((outs(&mut detector), detector.next_probe_deadline()), (vec![], Some(later)));
    detector.handle_timeout(later);
    assert_eq!(outs(&mut detector), [verdict("a", MemberState::Dead)]);
}

#[test]
fn probe_timeout_adapts_to_round_trip_time() {
    let a = member("a", 10);
    let mut detector = detector(std::slice::from_ref(&a));
    detector.round_trips.forget(&a.id);
    let far = Duration::from_millis(300);
    (0..30).for_each(|_| detector.round_trips.observe(&a.id, far));
    detector.handle_timeout(ms(100));
    let DatagramBody::Ping { seq, .. } = datagrams(&mut detector)[0].1.body else {
        panic!("a ping")
    };
    let asked = detector.probes.next_at().unwrap();
    assert!(asked >= ms(400) && asked < ms(410), "others are asked after {asked:?}");
    // While the first probe awaits its ack, a new probe starts in each period.
    for now in [200, 300] {
        detector.handle_timeout(ms(now));
        assert_eq!(datagrams(&mut detector).len(), 1);
    }
    detector.handle_datagram(ms(400), a.gossip, from(&a, DatagramBody::Ack { seq }));
    assert_eq!((detector.counters().probes_answered, detector.counters().probes_failed), (1, 0));
    assert_eq!(detector.round_trip(&a.id), Some(far));
}

#[test]
fn ack_first_informs_the_peer_that_it_is_considered_suspect_or_gone() {
    let a = member("a", 10);
    for state in [MemberState::Suspect, MemberState::Dead, MemberState::Left] {
        let said = with(&a, 3, state);
        let mut detector = detector(&[said.clone(), member("b", 20)]);
        let ping = DatagramBody::Ping { seq: 1, to: id("me") };
        detector.handle_datagram(ms(1), a.gossip, from(&a, ping));
        let (_, ack) = datagrams(&mut detector).remove(0);
        assert_eq!(ack.updates[..2], [said, member("me", 1)]);
    }
    // A process that pings with an outdated generation is sent the record of the newer generation.
    let newer = Member { generation: Generation(2), gossip: addr(11), ..a.clone() };
    let mut detector = detector(std::slice::from_ref(&newer));
    detector.handle_datagram(
        ms(1),
        a.gossip,
        from(&a, DatagramBody::Ping { seq: 1, to: id("me") }),
    );
    assert_eq!(datagrams(&mut detector)[0].1.updates[0], newer);
}

#[test]
fn refutation_is_sent_to_accuser_immediately() {
    let (a, b) = (member("a", 10), member("b", 20));
    let mut detector = detector(&[a.clone(), b]);
    let accusation = with(&member("me", 1), 0, MemberState::Suspect);
    let mut ping = from(&a, DatagramBody::Ping { seq: 1, to: id("me") });
    ping.updates.push(accusation.clone());
    detector.handle_datagram(ms(1), addr(77), ping);
    let heard = ReceivedGossip { from: id("a"), updates: vec![accusation], loads: Vec::new() };
    assert_eq!(outs(&mut detector)[0], Out::Other(Effect::Heard(heard)));
    let refuted = with(&member("me", 1), 1, MemberState::Alive);
    detector.handle_changed(ms(2), changed(std::slice::from_ref(&refuted)));
    let sent = datagrams(&mut detector);
    let told: BTreeSet<u16> = sent.iter().map(|(to, _)| to.port()).collect();
    assert_eq!(told, BTreeSet::from([20, 77]), "a where it spoke from, and another");
    assert!(sent.iter().all(|(_, datagram)| datagram.updates[0] == refuted));
}

#[test]
fn stalled_node_extends_its_suspicion_timeouts_instead_of_accusing_members() {
    let (a, b) = (member("a", 10), member("b", 20));
    let mut detector = detector(std::slice::from_ref(&a));
    let lasts = suspicion::MAX_FACTOR * suspicion::timeout(4, 3, PERIOD);
    detector.handle_changed(ms(0), changed(std::slice::from_ref(&b)));
    detector.handle_changed(ms(100), changed(&[with(&b, 0, MemberState::Suspect)]));
    detector.handle_timeout(ms(100));
    outs(&mut detector);
    // The indirect probes were due at 150 ms, but the node wakes three seconds later.
    detector.handle_timeout(ms(3_150));
    let told = outs(&mut detector);
    assert!(told.iter().all(|out| matches!(out, Out::Sent(..))), "{told:?}");
    assert_eq!(detector.counters().rounds_voided, 1);
    let deadline = detector.suspicions.next_deadline();
    assert_eq!(deadline, Some(ms(100) + lasts + Duration::from_secs(3) + PERIOD));
}

#[test]
fn replies_to_dead_and_unknown_peers_are_rate_limited() {
    let dead = with(&member("dead", 10), 0, MemberState::Dead);
    let mut detector = detector(std::slice::from_ref(&dead));
    for seq in 0..10 * UNKNOWN_PEER_REPLIES_MAX {
        let ping = from(&dead, DatagramBody::Ping { seq, to: id("me") });
        detector.handle_datagram(ms(1), dead.gossip, ping);
    }
    assert_eq!(datagrams(&mut detector).len(), UNKNOWN_PEER_REPLIES_MAX as usize);
    detector.handle_timeout(ms(100));
    let ping = from(&dead, DatagramBody::Ping { seq: 1, to: id("me") });
    detector.handle_datagram(ms(101), dead.gossip, ping);
    assert_eq!(datagrams(&mut detector).len(), 1, "the next period has its own");
}

#[test]
fn leaving_node_sends_its_own_departure_before_all_other_updates() {
    let peers: Vec<Member> = (0..200).map(|i| member(&format!("member-{i}"), 10 + i)).collect();
    let config = SwimConfig { protocol_period: PERIOD, ..SwimConfig::default() };
    let mut detector = Detector::new(config, member("me", 1), 1);
    let load = Load { version: 1, queued: 5, ..Load::default() };
    detector.handle(ms(0), Input::Load(load));
    detector.handle_changed(ms(0), changed(&peers));
    detector.handle(ms(1), Input::Leave);
    let sent = datagrams(&mut detector);
    assert_eq!(sent.len(), LEAVE_FANOUT);
    let left = with(&member("me", 1), 0, MemberState::Left);
    for (_, datagram) in sent {
        assert_eq!((&datagram.body, &datagram.updates[0]), (&DatagramBody::Leave, &left));
        assert!(datagram.updates.len() > 10, "and news of others fills the rest");
        assert_eq!(datagram.loads[0].load, load, "news does not crowd out the own load");
    }
    assert_eq!(detector.next_probe_deadline(), None, "it was not started, and probes nobody");
}

#[test]
fn datagrams_fit_size_limit_with_long_names_and_many_members() {
    let long = |i: u16| format!("{i:0>width$}", width = NAME_BYTES_MAX);
    let v6 = |port| SocketAddr::from(([0xfd00, 0, 0, 0, 0, 0, 0, 1], port));
    let wide = |i: u16| Member {
        id: id(&long(i)),
        generation: Generation(u64::MAX),
        incarnation: Incarnation(u64::MAX - 1),
        state: if i.is_multiple_of(2) { MemberState::Alive } else { MemberState::Suspect },
        gossip: v6(60_000 - i),
        steal: v6(60_000),
        handlers: HandlersDigest::default(),
        accusers: (0..4 * (i % 2)).map(|i| id(&long(i))).collect(),
        tags: Tags::new([("k", "v".repeat(TAGS_BYTES_MAX - 6))]).unwrap(),
    };
    let peers: Vec<Member> = (1..600).map(wide).collect();
    let config = SwimConfig { indirect_ping_count: 16, ..SwimConfig::default() };
    let mut detector = Detector::new(config, wide(0), 1);
    let load = Load { version: u64::MAX, stealable: u32::MAX, ..Load::default() };
    detector.handle(ms(0), Input::Load(load));
    detector.handle(ms(0), Input::Start);
    detector.handle_changed(ms(0), changed(&peers));
    let mut requests = 0;
    for _ in 0..50 {
        let now = detector.next_probe_deadline().unwrap();
        detector.handle_timeout(now);
        let request = DatagramBody::PingReq { seq: 1, target: id(&long(9)), addr: v6(1) };
        let mut asker = from(&peers[7], request);
        asker.loads = (1..20)
            .map(|i| LoadReport {
                node: id(&long(i)),
                generation: Generation(1),
                load: Load::default(),
                age_ms: 0,
            })
            .collect();
        detector.handle_datagram(now, v6(1), asker);
        for (_, datagram) in datagrams(&mut detector) {
            requests += usize::from(matches!(datagram.body, DatagramBody::PingReq { .. }));
            let has_sender = datagram.updates.iter().any(|member| member.id == datagram.from.node);
            assert!(has_sender, "the sender's record always fits: {datagram:?}");
        }
    }
    assert!(requests > 0, "the largest body was among them");
}

#[test]
fn load_reports_are_forwarded_until_stale() {
    let peers: Vec<Member> = (0..3).map(|i| member(&format!("m{i}"), 10 + i)).collect();
    let mut detector = detector(&peers);
    detector.handle(ms(0), Input::Load(Load { version: 9, ..Load::default() }));
    let mut news = from(&peers[0], DatagramBody::Nudge((0, 0).into()));
    news.loads = ["m0", "m1", "nobody"]
        .map(|name| LoadReport {
            node: id(name),
            generation: Generation(1),
            load: Load { version: 1, queued: 3, ..Load::default() },
            age_ms: 1_000,
        })
        .to_vec();
    detector.period_at = Some(ms(60_000));
    detector.handle_datagram(ms(5_000), addr(10), news.clone());
    let expected: Vec<LoadReport> = news.loads[..2].to_vec();
    let heard =
        ReceivedGossip { from: news.from.node.clone(), updates: Vec::new(), loads: expected };
    assert_eq!(outs(&mut detector), [Out::Other(Effect::Heard(heard))], "nobody is no member");
    let request = |detector: &mut Detector, now| {
        let ping = from(&peers[2], DatagramBody::Ping { seq: 1, to: id("me") });
        detector.period_at = Some(now);
        detector.handle_datagram(now, addr(12), ping);
        let (_, ack) = datagrams(detector).remove(0);
        ack.loads.iter().map(|l| (l.node.to_string(), l.age_ms)).collect::<Vec<_>>()
    };
    let of = |name: &str, age| (name.to_string(), age);
    assert_eq!(request(&mut detector, ms(5_020)), [of("me", 0), of("m0", 1_020), of("m1", 1_020)]);
    assert_eq!(request(&mut detector, ms(14_001)), [of("me", 0)], "older than ten seconds");
}

fn any_member() -> impl Strategy<Value = Member> {
    (0..6u8, 0..3u64, 0..4u32, 0..4u8, 0..3u16).prop_map(|(name, generation, inc, state, port)| {
        use MemberState::{Alive, Dead, Left, Suspect};
        Member {
            id: id(["me", "a", "b", "c", "d", "e"][usize::from(name)]),
            generation: Generation(generation),
            incarnation: Incarnation(if inc == 3 { u64::MAX } else { inc.into() }),
            state: [Alive, Suspect, Dead, Left][usize::from(state)],
            gossip: addr(port),
            steal: addr(port),
            handlers: HandlersDigest::default(),
            accusers: ["a", "b"].into_iter().take(usize::from(port)).map(id).collect(),
            tags: Default::default(),
        }
    })
}

fn any_body() -> impl Strategy<Value = DatagramBody> {
    let name = prop_oneof![Just("me"), Just("a"), Just("b"), Just("zz")].prop_map(id);
    (0..9u8, 0..4u32, name, 0..3u64).prop_map(|(kind, seq, node, generation)| match kind {
        0 => DatagramBody::Ping { seq, to: node },
        1 => DatagramBody::Ack { seq },
        2 => DatagramBody::Nack { seq },
        3 => DatagramBody::PingReq { seq, target: node, addr: addr(9) },
        4 => DatagramBody::AckRelay {
            seq,
            target: Sender { node, generation: Generation(generation) },
        },
        5 => DatagramBody::Leave,
        6 => DatagramBody::SurplusHint { stealable: seq },
        _ => DatagramBody::Nudge((0, 0).into()),
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// For any inputs, order and timing, the detector does not panic, keeps every datagram within
    /// the size limit, and always has a timer set.
    #[test]
    fn arbitrary_inputs_preserve_detector_invariants(
        inputs in proptest::collection::vec(
            (any_member(), any_body(), proptest::collection::vec(any_member(), 0..4), 0..300u64),
            0..60,
        )
    ) {
        let mut detector = detector(&[]);
        detector.seq = 0;
        let mut now = ms(1);
        for (sender, body, members, later) in inputs {
            now = now + Duration::from_millis(later);
            if later % 3 == 0 {
                let forgotten = if later % 2 == 0 { vec![id("a")] } else { Vec::new() };
                detector.handle_changed(now, ChangedRecords { members: members.clone(), forgotten, ..ChangedRecords::default() });
            }
            let mut datagram = from(&sender, body);
            datagram.updates = members;
            detector.handle_datagram(now, sender.gossip, datagram);
            detector.handle_stream_pinged(now, later % 5, Some(Sender {
                node: sender.id,
                generation: sender.generation,
            }));
            detector.handle_timeout(now);
            outs(&mut detector);
            prop_assert!(detector.next_probe_deadline().is_some());
        }
    }
}
