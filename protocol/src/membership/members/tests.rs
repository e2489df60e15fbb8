//! Tests the member table's state machine by asserting its exact effects.

use std::net::SocketAddr;

use proptest::prelude::*;

use super::*;
use crate::bounds::FRAME_BYTES_MAX;
use crate::id::Incarnation;
use crate::job::handlers::HandlersDigest;
use crate::member::load::{Load, LoadReport};
use crate::member::tags::Tags;
use crate::membership::{Change, MembershipEvent};
use crate::wire::bounds::STATE_CHUNK_MEMBERS_MAX;
use crate::wire::stream::{ResponseReader, encode_frame, response_frames};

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

fn process(name: &str, port: u16, generation: u64) -> Member {
    Member { generation: Generation(generation), ..member(name, port) }
}

fn with(member: &Member, incarnation: u64, state: MemberState) -> Member {
    Member { incarnation: Incarnation(incarnation), state, ..member.clone() }
}

fn sender(member: &Member) -> Sender {
    Sender { node: member.id.clone(), generation: member.generation }
}

fn config() -> SwimConfig {
    SwimConfig { protocol_period: PERIOD, ..SwimConfig::default() }
}

/// Returns a started state machine for node "me" at generation 5, with its initial effects drained.
fn members(seeds: &[&str]) -> Members {
    let seeds = seeds.iter().map(ToString::to_string).collect();
    let mut members = Members::new(config(), process("me", 1, 5), seeds, 1);
    members.start(ms(0));
    effects(&mut members);
    members
}

fn effects(members: &mut Members) -> Vec<Effect> {
    std::iter::from_fn(|| members.poll_effect()).collect()
}

fn hear(members: &mut Members, updates: &[Member]) -> Vec<Effect> {
    members.handle_heard(
        ms(1),
        ReceivedGossip { from: id("z"), updates: updates.to_vec(), loads: Vec::new() },
    );
    effects(members)
}

/// Applies a `Dead` verdict from this node's own detector.
fn declare_dead(members: &mut Members, record: &Member) {
    let (generation, incarnation) = (record.generation, record.incarnation);
    let (id, state) = (record.id.clone(), MemberState::Dead);
    members.handle_verdict(ms(1), &ProbeVerdict { id, generation, incarnation, state });
    effects(members);
}

fn changed(records: &[Member]) -> Effect {
    Effect::Changed(ChangedRecords { members: records.to_vec(), ..ChangedRecords::default() })
}

fn dials(effects: &[Effect]) -> Vec<(u64, Target, Request)> {
    let dial = |effect: &Effect| match effect {
        Effect::Dial { id, to, request } => Some((*id, to.clone(), request.clone())),
        _ => None,
    };
    effects.iter().filter_map(dial).collect()
}

#[test]
fn starting_node_announces_itself_and_sends_a_join_request_to_every_seed() {
    let seeds = vec!["a:1".to_string(), "b:1".to_string(), "a:1".to_string()];
    let me = process("me", 1, 5);
    let mut members = Members::new(config(), me.clone(), seeds, 1);
    members.start(ms(0));
    let join = |id, seed: &str| Effect::Dial {
        id,
        to: Target::Seed(seed.into()),
        request: Request::Join { me: me.clone() },
    };
    let event = MembershipEvent { epoch: 1, change: Change::Joined, member: me.clone() };
    let told = changed(std::slice::from_ref(&me));
    assert_eq!(effects(&mut members), [Effect::Event(event), told, join(1, "a:1"), join(2, "b:1")]);
}

#[test]
fn node_refutes_each_new_accusation_with_a_higher_incarnation() {
    let me = process("me", 1, 5);
    for state in [MemberState::Suspect, MemberState::Dead, MemberState::Left] {
        let mut members = members(&[]);
        let said = hear(&mut members, &[with(&me, 3, state)]);
        assert_eq!(said, [changed(&[with(&me, 4, MemberState::Alive)])]);
        assert_eq!(hear(&mut members, &[with(&me, 3, state)]), [], "that is refuted already");
        assert_eq!(hear(&mut members, &[process("me", 2, 4)]), [], "an older process is no news");
        assert_eq!(members.counters().refutations, 1);
    }
}

#[test]
fn member_requests_a_higher_generation_when_a_newer_process_uses_its_name() {
    let mut members = members(&[]);
    hear(&mut members, &[member("a", 10)]);
    let too_low = |at_least| Effect::GenerationTooLow { at_least: Generation(at_least) };
    assert_eq!(hear(&mut members, &[process("me", 2, 6)]), [too_low(7)]);
    assert_eq!(hear(&mut members, &[process("me", 2, 6)]), [], "once");
    assert_eq!(hear(&mut members, &[process("me", 3, 7)]), [too_low(8)]);
    assert_eq!(hear(&mut members, &[process("me", 9, 5)]), [], "the same generation is no newer");
    assert_ne!(hear(&mut members, &[member("b", 20)]), [], "it is a member still");
    members.set_generation(ms(2), Generation(8));
    assert_eq!(members.me().generation, Generation(8));
}

#[test]
fn higher_address_wins_if_two_member_records_have_the_same_generation() {
    let (low, high) = (process("x", 10, 1), process("x", 20, 1));
    for order in [[&low, &high], [&high, &low]] {
        let mut members = members(&[]);
        for record in order {
            hear(&mut members, std::slice::from_ref(record));
        }
        assert_eq!(members.table.get(&id("x")), Some(&high));
    }
}

#[test]
fn joining_node_requests_a_generation_above_the_highest_known_for_its_name() {
    let mut members = members(&["seed:1"]);
    let too_low = |at_least| Effect::GenerationTooLow { at_least: Generation(at_least) };
    let answer = GossipResponse::State { members: Vec::new(), highest: Some(Generation(8)) };
    let seed = member("seed", 10);
    members.handle_response(ms(1), 1, Ok((sender(&seed), answer)));
    assert_eq!(effects(&mut members), [too_low(9)]);
    assert_eq!(hear(&mut members, &[process("me", 1, 7)]), [], "that was asked for already");
    assert_eq!(hear(&mut members, &[process("me", 1, 9)]), [too_low(10)]);
    members.set_generation(ms(2), Generation(10));
    let me = process("me", 1, 10);
    let said = effects(&mut members);
    assert!(said.contains(&changed(std::slice::from_ref(&me))));
    assert_eq!(
        dials(&said),
        [(2, Target::Seed("seed:1".into()), Request::Join { me: me.clone() })]
    );
    // A late response to the earlier request is ignored.
    let stale = GossipResponse::State { members: Vec::new(), highest: Some(Generation(20)) };
    members.handle_response(ms(3), 1, Ok((sender(&seed), stale)));
    assert_eq!(effects(&mut members), []);
}

#[test]
fn probe_verdict_applies_only_to_the_incarnation_that_was_probed() {
    let a = with(&member("a", 10), 2, MemberState::Alive);
    let verdict = |incarnation, state| ProbeVerdict {
        id: id("a"),
        generation: Generation(1),
        incarnation: Incarnation(incarnation),
        state,
    };
    let mut members = members(&[]);
    hear(&mut members, std::slice::from_ref(&a));
    members.handle_verdict(ms(2), &verdict(1, MemberState::Suspect));
    members.handle_verdict(ms(2), &verdict(3, MemberState::Suspect));
    assert_eq!(effects(&mut members), []);
    members.handle_verdict(ms(2), &verdict(2, MemberState::Suspect));
    let by = |names: &[&str]| names.iter().map(|name| id(name)).collect();
    let suspect = Member { accusers: by(&["me"]), ..with(&a, 2, MemberState::Suspect) };
    let event = MembershipEvent { epoch: 3, change: Change::Suspected, member: suspect.clone() };
    assert_eq!(effects(&mut members), [Effect::Event(event), changed(&[suspect])]);
    members.handle_verdict(ms(2), &verdict(2, MemberState::Suspect));
    assert_eq!(effects(&mut members), [], "it accuses once");
    // A second accuser confirms the suspicion. This is gossiped, but produces no event.
    let other = Member { accusers: by(&["b"]), ..with(&a, 2, MemberState::Suspect) };
    let confirmed = Member { accusers: by(&["b", "me"]), ..other.clone() };
    assert_eq!(hear(&mut members, &[other]), [changed(&[confirmed])]);
    // A refutation arrives just before the `Dead` verdict of a suspicion that has timed out.
    hear(&mut members, &[with(&a, 3, MemberState::Alive)]);
    members.handle_verdict(ms(3), &verdict(2, MemberState::Dead));
    assert_eq!(effects(&mut members), []);
}

#[test]
fn live_member_can_be_suspected_even_if_its_accuser_list_is_full() {
    let mut members = members(&[]);
    let accusers = ["b", "c", "d", "e"].map(id).into_iter().collect();
    hear(&mut members, &[Member { accusers, ..member("ghost", 10) }]);
    let (generation, incarnation) = (Generation(1), Incarnation(0));
    let verdict =
        ProbeVerdict { id: id("ghost"), generation, incarnation, state: MemberState::Suspect };
    members.handle_verdict(ms(2), &verdict);
    let ghost = members.table().find(|member| member.id == id("ghost")).unwrap();
    assert_eq!(ghost.state, MemberState::Suspect);
}

/// A service's DNS name resolves to the addresses of all its nodes, so dialling it again can reach
/// a different node. The first retry comes soon, and later ones are periodic.
#[test]
fn node_keeps_dialling_a_seed_hostname_that_once_resolved_to_itself() {
    let mut members = members(&["mesh:7946", "10.0.0.9:7946"]);
    let empty = || GossipResponse::State { members: Vec::new(), highest: None };
    members.handle_response(ms(1), 1, Ok((sender(&process("me", 1, 5)), empty())));
    members.handle_response(ms(1), 2, Ok((sender(&member("nine", 9)), empty())));
    hear(&mut members, &[member("nine", 9)]);
    let mut dialled = Vec::new();
    while dialled.len() < 3 {
        let now = members.poll_timeout().unwrap();
        members.handle_timeout(now);
        for (dial, to, _) in dials(&effects(&mut members)) {
            let Target::Seed(name) = to else { continue };
            dialled.push((name, now.saturating_since(ms(0)).as_secs()));
            members.handle_response(
                now,
                dial,
                Ok((sender(&member("nine", 9)), GossipResponse::Pong)),
            );
        }
    }
    assert!(dialled.iter().all(|(name, _)| name == "mesh:7946"), "{dialled:?}");
    let [first, second, _] = [0, 1, 2].map(|at| dialled[at].1);
    assert!(first < 2 && (15..60).contains(&(second - first)), "{dialled:?}");
}

#[test]
fn node_reports_being_its_own_seed_only_if_every_seed_resolves_to_it() {
    let empty = || GossipResponse::State { members: Vec::new(), highest: None };
    let echo = || Ok((sender(&process("me", 1, 5)), empty()));
    let other = Ok((sender(&member("nine", 9)), empty()));
    for (second, is_own_seed) in [(echo(), true), (other, false), (Err(DialError::Closed), false)] {
        let mut members = members(&["mesh:7946", "10.0.0.9:7946"]);
        members.handle_response(ms(1), 1, echo());
        assert!(!effects(&mut members).contains(&Effect::OwnSeed));
        members.handle_response(ms(1), 2, second);
        assert_eq!(effects(&mut members).contains(&Effect::OwnSeed), is_own_seed);
    }
}

#[test]
fn changing_tags_at_the_maximum_incarnation_requests_a_new_generation() {
    let mut members = members(&[]);
    let me = process("me", 1, 5);
    hear(&mut members, &[with(&me, GENERATION_ACCEPTED_MAX - 1, MemberState::Suspect)]);
    members.handle(ms(2), Input::SetTags(Tags::new([("zone", "eu")]).unwrap()));
    let above = Effect::GenerationTooLow { at_least: Generation(6) };
    assert!(effects(&mut members).contains(&above));
    assert_eq!(members.me().incarnation, Incarnation(GENERATION_ACCEPTED_MAX));
}

#[test]
fn tag_change_increments_incarnation() {
    let mut members = members(&[]);
    let tags = |value: &str| Tags::new([("zone", value)]).unwrap();
    let me = Member { tags: tags("eu"), ..with(&process("me", 1, 5), 1, MemberState::Alive) };
    members.handle(ms(1), Input::SetTags(tags("eu")));
    let event = MembershipEvent { epoch: 2, change: Change::Updated, member: me.clone() };
    assert_eq!(effects(&mut members), [Effect::Event(event), changed(&[me])]);
    members.handle(ms(1), Input::SetTags(tags("eu")));
    assert_eq!(effects(&mut members), [], "they are the same");
    let a = Member { tags: tags("eu"), ..member("a", 10) };
    hear(&mut members, std::slice::from_ref(&a));
    let a = Member { tags: tags("us"), ..with(&a, 1, MemberState::Alive) };
    let event = MembershipEvent { epoch: 4, change: Change::Updated, member: a.clone() };
    assert_eq!(hear(&mut members, std::slice::from_ref(&a)), [Effect::Event(event), changed(&[a])]);
}

#[test]
fn isolation_changes_are_published_to_subscribers() {
    let mut members = members(&[]);
    for (is_isolated, change) in [(true, Change::Isolated), (false, Change::Reconnected)] {
        members.handle(ms(1), Input::Isolated(is_isolated));
        let epoch = members.epoch();
        let event = MembershipEvent { epoch, change, member: process("me", 1, 5) };
        assert_eq!(effects(&mut members), [Effect::Event(event)]);
        assert_eq!(members.snapshot().is_isolated, is_isolated);
    }
    assert_eq!(members.epoch(), 3);
}

#[test]
fn a_newcomer_is_admitted_at_once_and_gets_the_whole_table() {
    let mut members = members(&[]);
    let (a, newcomer) = (member("a", 10), process("new", 20, 3));
    let gone = with(&process("gone", 40, 1), 0, MemberState::Dead);
    hear(&mut members, &[a.clone(), gone.clone()]);
    members.handle_request(ms(2), 77, &sender(&newcomer), Request::Join { me: newcomer.clone() });
    let table = vec![a, gone, process("me", 1, 5), newcomer.clone()];
    let event = MembershipEvent { epoch: 3, change: Change::Joined, member: newcomer.clone() };
    let answer = GossipResponse::State { members: table, highest: None };
    assert_eq!(
        effects(&mut members),
        [Effect::Event(event), changed(&[newcomer]), Effect::Respond { id: 77, response: answer }]
    );
}

/// Returns the outcome of `newcomer`'s join when the table contains `known`. `answered` is the
/// process, if any, that answers at the address of `known`.
fn join(known: &Member, newcomer: &Member, answered: Option<&Member>) -> Effect {
    let mut members = members(&[]);
    hear(&mut members, std::slice::from_ref(known));
    members.handle_request(ms(2), 7, &sender(newcomer), Request::Join { me: newcomer.clone() });
    let mut said = effects(&mut members);
    if let Some((id, to, request)) = dials(&said).pop() {
        assert_eq!((to, request), (Target::Addr(known.gossip), Request::Ping));
        let answer =
            answered.map(|by| (sender(by), GossipResponse::Pong)).ok_or(DialError::TimedOut);
        members.handle_response(ms(3), id, answer);
        said = effects(&mut members);
    } else {
        assert_eq!(answered, None, "nobody was asked");
    }
    said.pop().unwrap()
}

#[test]
fn joining_node_can_take_over_a_name_only_from_an_older_unresponsive_node() {
    let refused = Effect::Respond { id: 7, response: GossipResponse::Refused { holder: addr(10) } };
    let too_low = |highest| Effect::Respond {
        id: 7,
        response: GossipResponse::State { members: Vec::new(), highest: Some(Generation(highest)) },
    };
    let admitted = |effect: Effect, highest: Option<u64>| {
        matches!(effect, Effect::Respond { response: GossipResponse::State { members, highest: h }, .. }
            if !members.is_empty() && h == highest.map(Generation))
    };
    let (holder, newcomer) = (process("x", 10, 3), process("x", 20, 4));
    let dead = with(&holder, 0, MemberState::Dead);
    let left = with(&holder, 0, MemberState::Left);

    assert_eq!(join(&holder, &newcomer, Some(&holder)), refused, "the holder lives");
    assert_eq!(join(&holder, &newcomer, Some(&process("x", 10, 9))), refused, "a newer one does");
    assert!(admitted(join(&holder, &newcomer, None), Some(3)), "nobody answers there");
    assert!(admitted(join(&holder, &newcomer, Some(&member("y", 10))), Some(3)), "another does");
    assert!(admitted(join(&holder, &newcomer, Some(&newcomer)), Some(3)), "itself does");
    assert!(admitted(join(&dead, &newcomer, None), Some(3)), "the dead are not asked");
    assert!(admitted(join(&left, &newcomer, None), Some(3)), "nor those who left");
    assert!(
        admitted(join(&holder, &process("x", 10, 4), None), Some(3)),
        "its own address: at once"
    );

    let twin = process("x", 20, 3);
    assert_eq!(
        join(&holder, &twin, Some(&holder)),
        refused,
        "two processes, one generation, one lives"
    );
    assert_eq!(join(&holder, &twin, None), too_low(3), "and if it is gone: above it");
    assert_eq!(join(&dead, &process("x", 10, 2), None), too_low(3));
    assert_eq!(join(&left, &process("x", 10, 3), None), too_low(3), "it left as this process");
    assert!(admitted(join(&dead, &holder, None), None), "a process that was only cut off");
}

#[test]
fn node_refuses_a_join_request_from_another_process_with_the_same_name() {
    let mut members = members(&[]);
    let (me, other) = (process("me", 1, 5), process("me", 2, 6));
    members.handle_request(ms(1), 1, &sender(&me), Request::Join { me: me.clone() });
    let harmless = GossipResponse::State { members: Vec::new(), highest: None };
    assert_eq!(effects(&mut members), [Effect::Respond { id: 1, response: harmless }]);
    members.handle_request(ms(1), 2, &sender(&other), Request::Join { me: other.clone() });
    let refused = GossipResponse::Refused { holder: addr(1) };
    assert_eq!(effects(&mut members), [Effect::Respond { id: 2, response: refused }]);
    // A join is declined if its record does not match the handshake.
    members.handle_request(ms(1), 3, &sender(&other), Request::Join { me: member("a", 9) });
    assert_eq!(effects(&mut members), [Effect::Decline { id: 3 }]);
}

#[test]
fn state_exchange_in_several_frames_merges_two_large_tables() {
    let many = |prefix: &str| -> Vec<Member> {
        (0..1_500).map(|i| member(&format!("{prefix}{i}"), 1_000 + i)).collect()
    };
    let mut left = members(&[]);
    let mut right = Members::new(config(), process("you", 2, 1), Vec::new(), 2);
    right.start(ms(0));
    hear(&mut left, &many("l"));
    hear(&mut right, &many("r"));
    let asked = Request::Sync { digest: left.digest() };
    right.handle_request(ms(1), 1, &sender(left.me()), asked);
    let Some(Effect::Respond { response: answer, .. }) = effects(&mut right).pop() else {
        panic!("an answer")
    };
    let frames = response_frames(&answer);
    assert_eq!(frames.len(), 1_501_usize.div_ceil(STATE_CHUNK_MEMBERS_MAX) + 1);
    let mut reader = ResponseReader::default();
    let mut read = None;
    for frame in frames {
        assert!(encode_frame(&frame).unwrap().len() <= FRAME_BYTES_MAX);
        read = reader.frame(frame).unwrap();
    }
    let answered = (sender(right.me()), read.unwrap());
    left.dial(ms(1), DialPurpose::Sync, Target::Addr(addr(2)), Request::Ping, DIAL_EXPIRY);
    let dial = left.next_dial;
    left.handle_response(ms(2), dial, Ok(answered));
    let (_, to, told) = dials(&effects(&mut left)).pop().unwrap();
    assert_eq!(to, Target::Addr(addr(2)));
    assert!(matches!(&told, Request::Push { members } if members.len() == 1_501), "what it lacked");
    right.handle_request(ms(3), 2, &sender(left.me()), told);
    assert_eq!(
        effects(&mut right).pop(),
        Some(Effect::Respond { id: 2, response: GossipResponse::Pong })
    );
    assert_eq!(left.table().count(), 3_002);
    assert!(left.table().eq(right.table()));
    // The tables now match, so another exchange transfers nothing.
    right.handle_request(ms(4), 3, &sender(left.me()), Request::Sync { digest: left.digest() });
    assert_eq!(effects(&mut right), [Effect::Respond { id: 3, response: GossipResponse::Pong }]);
}

#[test]
fn tombstone_from_a_peer_neither_kills_a_member_nor_restores_a_forgotten_record() {
    let (a, long_dead) = (member("a", 10), with(&member("b", 20), 0, MemberState::Dead));
    let dead = with(&a, 0, MemberState::Dead);
    let mut members = members(&[]);
    hear(&mut members, std::slice::from_ref(&a));
    let state = Request::Push { members: vec![dead.clone(), long_dead.clone()] };
    members.handle_request(ms(1), 1, &sender(&member("c", 30)), state.clone());
    assert_eq!(members.table.get(&id("a")).map(|m| m.state), Some(MemberState::Suspect));
    assert_eq!(members.table.get(&id("b")), Some(&long_dead), "a young node learns of the dead");
    hear(&mut members, std::slice::from_ref(&dead));
    assert_eq!(members.table.get(&id("a")).map(|m| m.state), Some(MemberState::Suspect));
    declare_dead(&mut members, &a);
    assert_eq!(members.table.get(&id("a")), Some(&dead), "by its own clock");
    let (_, mut old) = (members, self::members(&[]));
    hear(&mut old, std::slice::from_ref(&a));
    for turn in 0..10 {
        old.handle_timeout(ms(10_000 * turn));
    }
    old.handle_request(ms(100_000), 1, &sender(&member("c", 30)), state);
    assert_eq!(old.table.get(&id("b")), None, "an old one has no use for it");
}

#[test]
fn dead_members_are_redialled_with_backoff_but_departed_ones_are_not() {
    let (a, b) = (member("a", 10), member("b", 20));
    let mut members = members(&[]);
    hear(&mut members, &[a.clone(), b.clone()]);
    declare_dead(&mut members, &a);
    hear(&mut members, &[with(&b, 0, MemberState::Left)]);
    let mut pauses = Vec::new();
    let mut last = ms(1);
    while pauses.len() < 12 {
        let now = members.poll_timeout().unwrap();
        members.handle_timeout(now);
        for (dial, to, _) in dials(&effects(&mut members)) {
            assert_eq!(to, Target::Addr(addr(10)));
            pauses.push(now.saturating_since(last).as_millis());
            last = now;
            members.handle_response(now, dial, Err(DialError::TimedOut));
        }
    }
    // The backoff starts at ten periods and doubles up to one minute, with 50 % jitter.
    let expected = [1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000];
    for (pause, expected) in pauses.iter().zip(expected) {
        assert!((expected / 2..=expected * 3 / 2).contains(pause), "{pauses:?}");
    }
}

#[test]
fn tombstone_is_forgotten_after_retention() {
    let a = member("a", 10);
    let mut members = members(&[]);
    hear(&mut members, std::slice::from_ref(&a));
    hear(&mut members, &[with(&a, 0, MemberState::Left)]);
    let retention = config().tombstone_retention;
    members.handle_timeout(ms(0) + retention);
    assert!(members.table.get(&id("a")).is_some());
    effects(&mut members);
    members.handle_timeout(ms(1) + retention);
    let forgotten = ChangedRecords { forgotten: vec![id("a")], ..ChangedRecords::default() };
    assert!(effects(&mut members).contains(&Effect::Changed(forgotten)));
    assert_eq!(members.table.get(&id("a")), None);
}

#[test]
fn new_load_reports_of_living_members_are_stored_and_published() {
    let mut members = members(&[]);
    let a = member("a", 10);
    hear(&mut members, std::slice::from_ref(&a));
    let report = |node: &str, version| LoadReport {
        node: id(node),
        generation: Generation(1),
        load: Load { version, queued: 4, ..Load::default() },
        age_ms: 0,
    };
    let heard = |loads| ReceivedGossip { from: id("z"), updates: Vec::new(), loads };
    let loads = vec![report("a", 1), report("nobody", 1), report("a", 1), report("me", 9)];
    members.handle_heard(ms(2), heard(loads));
    assert_eq!(effects(&mut members), [Effect::Load(report("a", 1))]);
    assert_eq!(members.loads().load_of(ms(2), &id("a")).map(|(load, _)| load.queued), Some(4));
    declare_dead(&mut members, &a);
    assert_eq!(members.loads().load_of(ms(2), &id("a")), None);
}

#[test]
fn record_without_usable_address_is_rejected() {
    let mut members = members(&[]);
    for gossip in ["0.0.0.0:7946", "[::]:7946", "10.0.0.1:0", "224.0.0.1:7946"] {
        let bad = Member { gossip: gossip.parse().unwrap(), ..member("a", 10) };
        assert_eq!(hear(&mut members, std::slice::from_ref(&bad)), []);
        members.handle_request(ms(1), 1, &sender(&bad), Request::Join { me: bad });
        assert_eq!(effects(&mut members), [Effect::Decline { id: 1 }]);
    }
    assert_eq!(members.counters().records_unusable, 8);
}

#[test]
fn node_that_has_left_neither_sends_nor_answers_requests() {
    let mut members = members(&["seed:1"]);
    hear(&mut members, &[member("a", 10)]);
    members.leave(ms(2));
    let left = with(&process("me", 1, 5), 0, MemberState::Left);
    let event = MembershipEvent { epoch: 3, change: Change::Left, member: left.clone() };
    assert_eq!(effects(&mut members), [Effect::Event(event), changed(&[left])]);
    members.handle_request(ms(3), 1, &sender(&member("a", 10)), Request::Ping);
    assert_eq!(effects(&mut members), [Effect::Decline { id: 1 }]);
    members.handle_response(ms(3), 1, Err(DialError::TimedOut));
    members.handle_timeout(ms(100_000));
    assert_eq!(effects(&mut members), []);
    assert_eq!(members.poll_timeout(), None);
}

#[test]
fn excessive_generations_and_incarnations_are_rejected() {
    let max = GENERATION_ACCEPTED_MAX;
    let mut members = members(&[]);
    let a = member("a", 10);
    let forged = [
        process("a", 10, max + 1),
        process("a", 10, u64::MAX),
        with(&a, max + 1, MemberState::Dead),
        with(&a, u64::MAX, MemberState::Left),
        with(&process("me", 1, 5), u64::MAX, MemberState::Dead),
        process("me", 2, u64::MAX),
    ];
    hear(&mut members, std::slice::from_ref(&a));
    assert_eq!(hear(&mut members, &forged), []);
    assert_eq!((members.table.get(&id("a")), members.counters.records_unusable), (Some(&a), 6));
    let me = process("me", 1, 5);
    let last = hear(&mut members, &[with(&me, max - 1, MemberState::Suspect)]);
    assert_eq!(last, [changed(&[with(&me, max, MemberState::Alive)])]);
    let above = Effect::GenerationTooLow { at_least: Generation(6) };
    assert_eq!(hear(&mut members, &[with(&me, max, MemberState::Suspect)]), [above], "a new life");
}

fn any_record() -> impl Strategy<Value = Member> {
    (0..4u8, 1..4u64, 0..3u64, 0..4u8, 0..2u16).prop_map(|(name, generation, inc, state, port)| {
        use MemberState::{Alive, Dead, Left, Suspect};
        Member {
            id: id(["a", "b", "c", "me"][usize::from(name)]),
            generation: Generation(generation),
            incarnation: Incarnation(inc),
            state: [Alive, Suspect, Dead, Left][usize::from(state)],
            gossip: addr(10 + port),
            steal: addr(1),
            handlers: HandlersDigest::default(),
            accusers: ["a", "b"].into_iter().take(usize::from(port)).map(id).collect(),
            tags: Default::default(),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    /// Reordering or duplicating updates does not change the resulting table, with one exception: a
    /// member that is reported dead only becomes suspect if it was already known to be alive.
    #[test]
    fn tables_converge_regardless_of_update_order(
        records in proptest::collection::vec(any_record(), 0..24),
        seed in 0..u64::MAX,
    ) {
        let mut shuffled = [records.clone(), records.clone()].concat();
        fastrand::Rng::with_seed(seed).shuffle(&mut shuffled);
        let (mut one, mut other) = (members(&[]), members(&[]));
        hear(&mut one, &records);
        for record in &shuffled {
            hear(&mut other, std::slice::from_ref(record));
        }
        let others = |m: &Members| {
            let mut others: Vec<Member> = m.table().filter(|r| r.id != id("me")).cloned().collect();
            let dead = others.iter_mut().filter(|member| member.state == MemberState::Dead);
            dead.for_each(|member| member.state = MemberState::Suspect);
            others
        };
        prop_assert_eq!(others(&one), others(&other));
    }

    /// For any sequence of inputs, nothing panics, each request is answered or declined exactly
    /// once, and the number of dials stays bounded.
    #[test]
    fn arbitrary_inputs_preserve_member_table_invariants(
        inputs in proptest::collection::vec((any_record(), any_record(), 0..8u8, 0..2_000u64), 0..80)
    ) {
        let mut members = members(&["seed:1"]);
        let mut now = ms(1);
        let (mut asked, mut answered) = (0_u64, 0_u64);
        for (one, other, kind, later) in inputs {
            now = now + Duration::from_millis(later);
            let records = vec![one.clone(), other.clone()];
            let highest = later.is_multiple_of(3).then_some(other.generation);
            match kind {
                0 => {
                    asked += 1;
                    members.handle_request(now, asked, &sender(&one), Request::Join { me: one.clone() });
                }
                1 => {
                    asked += 1;
                    members.handle_request(now, asked, &sender(&one), Request::Push { members: records });
                }
                2 => {
                    let state = GossipResponse::State { members: records, highest };
                    members.handle_response(now, later % 9, Ok((sender(&one), state)));
                }
                3 => members.handle_response(now, later % 9, Ok((sender(&one), GossipResponse::Pong))),
                4 => members.handle_response(now, later % 9, Err(DialError::Closed)),
                5 => members.handle_verdict(now, &ProbeVerdict {
                    id: one.id,
                    generation: one.generation,
                    incarnation: one.incarnation,
                    state: other.state,
                }),
                6 => members.handle_heard(now, ReceivedGossip { from: id("z"), updates: records, loads: Vec::new() }),
                _ => members.set_generation(now, other.generation),
            }
            members.handle_timeout(now);
            let done = |e: &Effect| matches!(e, Effect::Respond { .. } | Effect::Decline { .. });
            answered += effects(&mut members).iter().filter(|e| done(e)).count() as u64;
            prop_assert!(members.open_dials() <= DIALS_MAX);
        }
        members.handle_timeout(now + DIAL_EXPIRY);
        let done = |e: &Effect| matches!(e, Effect::Respond { .. } | Effect::Decline { .. });
        answered += effects(&mut members).iter().filter(|e| done(e)).count() as u64;
        prop_assert_eq!(asked, answered);
    }
}

#[test]
fn nodes_known_only_from_the_store_are_dialled_round_robin_with_backoff() {
    let dialled = |members: &mut Members, at_ms: u64| {
        let lease = |name: &str, at| (Owner { node: id(name), generation: Generation(1) }, at);
        let loopback = SocketAddr::from(([127, 0, 0, 1], 9));
        let mut leases =
            vec![lease("known", addr(3)), lease("twin", addr(1)), lease("local", loopback)];
        leases.extend((10..14).map(|port| lease(&format!("n{port}"), addr(port))));
        members.handle(ms(at_ms), Input::Listed(leases));
        let port = |effect| match effect {
            Effect::Dial { to: Target::Addr(to), request: Request::Sync { .. }, .. } => to.port(),
            other => panic!("{other:?}"),
        };
        effects(members).into_iter().map(port).collect::<Vec<u16>>()
    };
    assert!(dialled(&mut members(&[]), 2).is_empty());
    assert!(dialled(&mut members(&["seed:1"]).with_discovery(true), 2).is_empty());
    let mut node = members(&[]).with_discovery(true);
    hear(&mut node, &[member("known", 3)]);
    let rounds = [2, 2, 101, 102, 102, 301, 302].map(|at_ms| dialled(&mut node, at_ms));
    assert_eq!(rounds.each_ref().map(Vec::len), [3, 1, 0, 3, 1, 0, 3]);
    let mut ports = rounds[..2].concat();
    ports.sort_unstable();
    assert_eq!(ports, [10, 11, 12, 13]);
}
