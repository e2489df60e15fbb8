//! Tests that assert the exact effects of one hub.

use std::time::Duration;

use crate::id::{Generation, NodeId, Tenant};
use crate::live::bounds::{RENEW_EVERY, TERM, WINDOW_BYTES};
use crate::live::directory::PeerListing;
use crate::live::effect::{Effect, SubjectUpdate};
use crate::live::error::MESSAGE_BYTES_MAX;
use crate::live::forwards::FORWARD_WAIT;
use crate::live::frame::{ActorStateChange, HubFrame, LivePayload, MessagePosition};
use crate::live::greeting::GREETING_WAIT;
use crate::live::hub::{Hub, Input};
use crate::live::interests::CONFIRM_WAIT;
use crate::live::states::STATE_POLL_EVERY;
use crate::live::subject::Subject;
use crate::machine::Machine;
use crate::store::actors::state::State;
use crate::time::Instant;
use crate::wire::codec;

const START: Duration = Duration::ZERO;

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn topic() -> Subject {
    Subject::Topic(Tenant::default_tenant(), "news".into())
}

fn peers(names: &[&str]) -> Input {
    Input::Peers(names.iter().map(|name| (node(name), Generation(1))).collect())
}

/// Returns a listing in which these nodes hold leases and subscribe.
fn listed(names: &[&str], generation: u64) -> Input {
    let nodes = names.iter().map(|name| (node(name), Generation(generation))).collect();
    Input::Listed(Some(PeerListing {
        nodes,
        subscribers: names.iter().map(|it| node(it)).collect(),
    }))
}

fn position(registration: u64, count: u64) -> HubFrame {
    HubFrame::Positions(vec![(topic(), MessagePosition { registration, count })])
}

fn from_b(frame: HubFrame) -> Input {
    Input::Frame(node("b"), frame)
}

fn to_b(frame: HubFrame) -> Effect {
    Effect::Send(node("b"), frame)
}

fn reset(missed: u64) -> Effect {
    Effect::Deliver(topic(), SubjectUpdate::Reset(missed, vec![LivePayload::default()]))
}

fn message(subject: Subject) -> Input {
    Input::Publish(subject, vec![LivePayload::default()])
}

fn step(
    hub: &mut impl Machine<Input = Input, Effect = Effect>,
    at: Duration,
    input: Input,
) -> Vec<Effect> {
    hub.handle(Instant::ZERO + at, input);
    std::iter::from_fn(|| hub.poll_effect()).collect()
}

#[test]
fn hub_without_subscribers_does_nothing() {
    let hub = &mut Hub::new(0);
    assert_eq!(step(hub, START, message(topic())), [Effect::Used(topic().topic_hash().unwrap())]);
    assert_eq!(step(hub, START, message(topic())), []);
    assert_eq!(step(hub, START, Input::Lost(node("b"))), []);
    assert_eq!(hub.poll_timeout(), None);
}

#[test]
fn renewing_a_subscription_detects_lost_messages_restarts_and_silent_nodes() {
    let (hub, renewal) = (&mut Hub::new(0), || to_b(HubFrame::Subscribe(vec![topic()])));
    assert_eq!(
        step(hub, START, Input::Subscribe(topic())),
        [Effect::FindPeers, Effect::List(true)]
    );
    assert_eq!(step(hub, START, peers(&["b"])), [renewal()]);
    assert_eq!(step(hub, START, from_b(position(1, 0))), []);
    assert_eq!(step(hub, START, listed(&["b"], 1)), [reset(0)]);
    assert_eq!(step(hub, RENEW_EVERY / 2, peers(&["b"])), []);
    assert_eq!(step(hub, RENEW_EVERY, peers(&["b"])), [renewal()]);
    assert_eq!(step(hub, RENEW_EVERY, from_b(position(1, 0))), []);
    assert_eq!(step(hub, RENEW_EVERY, from_b(position(1, 3))), [reset(3)]);
    assert_eq!(step(hub, RENEW_EVERY, from_b(position(1 << 60, 1))), [reset(0)]);
    assert_eq!(step(hub, RENEW_EVERY + TERM, peers(&["b"])), [renewal(), reset(0)]);
}

#[test]
fn unconfirmed_subscription_starts_with_a_gap_after_a_timeout() {
    let hub = &mut Hub::new(0);
    step(hub, START, Input::Subscribe(topic()));
    step(hub, START, peers(&["b"]));
    assert_eq!(step(hub, CONFIRM_WAIT, peers(&["b"])), [reset(0)]);
    assert_eq!(step(hub, CONFIRM_WAIT, peers(&[])), [reset(0)]);
}

#[test]
fn slow_peer_is_notified_of_dropped_messages_after_catching_up() {
    let hub = &mut Hub::new(0);
    step(hub, START, from_b(HubFrame::Subscribe(vec![topic()])));
    let flood = vec![LivePayload(vec![0; MESSAGE_BYTES_MAX]); 40];
    let effects = step(hub, START, Input::Publish(topic(), flood));
    let sent = effects.iter().filter(|it| matches!(it, Effect::Send(_, HubFrame::Messages(..))));
    assert_eq!(sent.count(), WINDOW_BYTES as usize / MESSAGE_BYTES_MAX);
    let Some(&Effect::Send(_, HubFrame::Probe(bytes))) = effects.last() else { panic!("no probe") };
    assert_eq!(step(hub, START, from_b(HubFrame::Echo(bytes))), [to_b(position(1, 40))]);
}

/// Passes the frames among `effects` to `hub`. Both ends know each other as `b`.
fn pass(
    effects: Vec<Effect>,
    hub: &mut impl Machine<Input = Input, Effect = Effect>,
) -> Vec<Effect> {
    let mut results = Vec::new();
    for effect in effects {
        if let Effect::Send(_, frame) = effect {
            results.extend(step(hub, START, from_b(frame)));
        }
    }
    results
}

fn subscribed() -> Hub {
    let mut hub = Hub::new(0);
    step(&mut hub, START, Input::Subscribe(topic()));
    assert_eq!(step(&mut hub, START, listed(&[], 1)), [reset(0)]);
    hub
}

fn foreign_topic() -> Subject {
    Subject::Topic(Tenant::new("acme").unwrap(), "news".into())
}

#[test]
fn late_registration_causes_a_gap_only_if_the_node_has_published_on_the_topic() {
    for (published, expected) in [(foreign_topic(), vec![]), (topic(), vec![reset(0)])] {
        let (hub, newcomer) = (&mut subscribed(), &mut Hub::new(0));
        step(newcomer, START, message(published));
        let answer = pass(step(hub, START, listed(&["b"], 1)), newcomer);
        assert_eq!(pass(answer, hub), expected);
    }
}

#[test]
fn leaving_or_restarting_node_causes_a_gap_only_if_messages_may_be_lost() {
    for (is_graceful, loses_last) in [(true, false), (true, true), (false, false)] {
        for next in [listed(&[], 1), listed(&["b"], 2)] {
            let (hub, leaver) = (&mut subscribed(), &mut Hub::new(0));
            let answer = pass(step(hub, START, listed(&["b"], 1)), leaver);
            pass(answer, hub);
            let last = step(leaver, START, message(topic()));
            if !loses_last {
                pass(last, hub);
            }
            if is_graceful {
                let effects = pass(step(leaver, START, Input::Close), hub);
                assert_eq!(effects.contains(&reset(1)), loses_last);
                assert_eq!(pass(effects, leaver), [Effect::Closed]);
            }
            assert_eq!(step(hub, START, next).contains(&reset(0)), !is_graceful);
        }
    }
}

#[test]
fn messages_from_a_node_without_a_lease_are_delivered_or_reported_as_a_gap() {
    for next in [listed(&[], 1), listed(&["b"], 3)] {
        let (hub, slow) = (&mut subscribed(), &mut Hub::new(0));
        pass(pass(step(hub, START, listed(&["b"], 1)), slow), hub);
        assert_eq!(step(hub, START, listed(&[], 1)), [reset(0)]);
        let event = Effect::Deliver(topic(), SubjectUpdate::Events(vec![LivePayload::default()]));
        assert!(pass(step(slow, START, message(topic())), hub).contains(&event));

        // The node crashes before a listing has shown its new lease.
        hub.handle_timeout(Instant::ZERO + RENEW_EVERY);
        assert!(step(hub, RENEW_EVERY, next).contains(&reset(0)));
    }
}

#[test]
fn flooding_tenant_leaves_room_in_the_send_window_for_another_tenant() {
    let hub = &mut Hub::new(0);
    step(hub, START, from_b(HubFrame::Subscribe(vec![topic(), foreign_topic()])));
    for _ in 0..2 {
        step(
            hub,
            START,
            Input::Publish(topic(), vec![LivePayload(vec![0; MESSAGE_BYTES_MAX]); 40]),
        );
        assert_eq!(hub.take_dropped(), 40 - WINDOW_BYTES as usize / MESSAGE_BYTES_MAX);
        let effects = step(hub, START, message(foreign_topic()));
        assert!(matches!(effects.last(), Some(Effect::Send(_, HubFrame::Messages(..)))));
        step(hub, START, from_b(HubFrame::Echo(u64::MAX)));
    }
}

#[test]
fn client_publishes_through_the_same_node_until_that_node_fails() {
    let hub = &mut Hub::new(0);
    let forward = |hub: &mut Hub, number: u64, at: Duration| {
        step(hub, at, Input::Forward(number, topic(), LivePayload::default()));
        step(hub, at, peers(&["a", "b"]))
    };
    let frame = |number| HubFrame::Forward(number, topic(), LivePayload::default());
    assert_eq!(forward(hub, 1, START), [to_b(frame(1))]);
    assert_eq!(step(hub, START, from_b(HubFrame::Forwarded(1))), [Effect::Forwarded(1, true)]);
    assert_eq!(forward(hub, 2, START), [to_b(frame(2))]);
    assert_eq!(
        forward(hub, 3, FORWARD_WAIT),
        [Effect::Forwarded(2, false), Effect::Send(node("a"), frame(3))]
    );
}

#[test]
fn stale_store_read_does_not_overwrite_the_newer_state_of_a_watched_actor() {
    let hub = &mut Hub::new(0);
    let actor = || Subject::Actor(Tenant::default_tenant(), "a/b".into());
    let state = |version: i64| State { version, record: Some(version.to_string().into()) };
    step(hub, START, Input::Subscribe(actor()));
    step(hub, START, listed(&[], 1));
    step(hub, START, peers(&[]));
    step(hub, START, Input::Read(vec![state(1)]));
    let at = STATE_POLL_EVERY;
    hub.handle_timeout(Instant::ZERO + at);
    assert!(matches!(step(hub, at, peers(&[]))[..], [Effect::FindPeers, Effect::ReadVersions(_)]));
    assert!(matches!(step(hub, at, Input::Versions(vec![3]))[..], [Effect::Read(_)]));
    let change = LivePayload(codec::encode(&ActorStateChange { from: 1, to: state(3) }));
    let event = Effect::Deliver(actor(), SubjectUpdate::Events(vec![LivePayload(b"3".to_vec())]));
    assert_eq!(step(hub, at, Input::Publish(actor(), vec![change])), [event]);
    assert_eq!(step(hub, at, Input::Read(vec![state(1)])), []);
    hub.handle_timeout(Instant::ZERO + 2 * at);
    assert!(matches!(
        step(hub, 2 * at, peers(&[]))[..],
        [Effect::FindPeers, Effect::ReadVersions(_)]
    ));
    assert_eq!(step(hub, 2 * at, Input::Versions(vec![3])), [], "an unchanged state is not read");
}

#[test]
fn late_subscriber_gets_the_first_messages_of_a_new_node_or_is_notified_of_a_gap() {
    for (flood, at, is_kept) in [(0, START, true), (16, START, false), (0, GREETING_WAIT, false)] {
        let (hub, newcomer) = (&mut subscribed(), &mut Hub::new(0));
        assert_eq!(step(newcomer, START, Input::Open(Generation(1))), [Effect::List(false)]);
        step(newcomer, START, message(topic()));
        let hello = step(newcomer, START, listed(&["b"], 1));
        step(
            newcomer,
            at,
            Input::Publish(foreign_topic(), vec![LivePayload(vec![0; MESSAGE_BYTES_MAX]); flood]),
        );
        let answer = pass(pass(hello, hub), newcomer);
        let event = Effect::Deliver(topic(), SubjectUpdate::Events(vec![LivePayload::default()]));
        assert_eq!(pass(answer, hub), [if is_kept { event } else { reset(0) }]);
    }
}

#[test]
fn watcher_gets_the_changes_of_a_node_that_starts_and_stops_before_it_is_known() {
    let actor = |key: &str| Subject::Actor(Tenant::default_tenant(), key.into());
    let (hub, newcomer) = (&mut Hub::new(0), &mut Hub::new(0));
    assert!(step(hub, START, Input::Subscribe(actor("a/b"))).contains(&Effect::List(true)));
    step(hub, START, listed(&[], 1));
    step(hub, START, Input::Read(vec![State { version: 1, record: Some("1".into()) }]));

    step(newcomer, START, Input::Open(Generation(1)));
    let change = ActorStateChange { from: 1, to: State { version: 2, record: Some("2".into()) } };
    step(newcomer, START, Input::Publish(actor("a/b"), vec![LivePayload(codec::encode(&change))]));
    assert!(newcomer.keeps_states());
    let flood = vec![LivePayload(vec![0; MESSAGE_BYTES_MAX]); 20];
    step(newcomer, START, Input::Publish(actor("a/unwatched"), flood));
    assert!(!newcomer.keeps_states());
    assert_eq!(step(newcomer, START, Input::Close), []);

    let hello = step(newcomer, START, listed(&["b"], 1));
    let effects = pass(pass(pass(hello, hub), newcomer), hub);
    let event = SubjectUpdate::Events(vec![LivePayload(b"2".to_vec())]);
    assert!(effects.contains(&Effect::Deliver(actor("a/b"), event)));
    assert_eq!(pass(effects, newcomer), [Effect::Closed]);
}
