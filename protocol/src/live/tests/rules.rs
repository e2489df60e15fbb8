//! The exact effects of one hub.

use std::time::Duration;

use crate::id::{NodeId, Tenant};
use crate::live::effect::{Effect, Update};
use crate::live::frame::{Change, Frame, Payload, Position};
use crate::live::hub::{Hub, Input};
use crate::live::limits::{
    CONFIRM_WAIT, FORWARD_WAIT, MESSAGE_BYTES_MAX, RENEW_EVERY, STATE_POLL_EVERY, TERM,
    WINDOW_BYTES,
};
use crate::live::subject::Subject;
use crate::machine::Machine;
use crate::store::turns::State;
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
    Input::Peers(names.iter().copied().map(node).collect())
}

fn position(registration: u64, count: u64) -> Frame {
    Frame::Positions(vec![(topic(), Position { registration, count })])
}

fn from_b(frame: Frame) -> Input {
    Input::Frame(node("b"), frame)
}

fn to_b(frame: Frame) -> Effect {
    Effect::Send(node("b"), frame)
}

fn reset(missed: u64) -> Effect {
    Effect::Deliver(topic(), Update::Reset(missed, vec![Payload::default()]))
}

fn step(hub: &mut Hub, at: Duration, input: Input) -> Vec<Effect> {
    hub.handle(Instant::ZERO + at, input);
    std::iter::from_fn(|| hub.poll_effect()).collect()
}

#[test]
fn hub_without_subscribers_does_nothing() {
    let hub = &mut Hub::new(0);
    assert_eq!(step(hub, START, Input::Publish(topic(), vec![Payload::default()])), []);
    assert_eq!(step(hub, START, Input::Lost(node("b"))), []);
    assert_eq!(hub.poll_timeout(), None);
}

#[test]
fn renewal_reveals_a_lost_last_message_a_restart_and_a_silent_node() {
    let (hub, renewal) = (&mut Hub::new(0), || to_b(Frame::Subscribe(vec![topic()])));
    assert_eq!(step(hub, START, Input::Subscribe(topic())), [Effect::FindPeers]);
    assert_eq!(step(hub, START, peers(&["b"])), [renewal()]);
    assert_eq!(step(hub, START, from_b(position(1, 0))), [reset(0)]);
    assert_eq!(step(hub, RENEW_EVERY / 2, peers(&["b"])), []);
    assert_eq!(step(hub, RENEW_EVERY, peers(&["b"])), [renewal()]);
    assert_eq!(step(hub, RENEW_EVERY, from_b(position(1, 0))), []);
    assert_eq!(step(hub, RENEW_EVERY, from_b(position(1, 3))), [reset(3)]);
    assert_eq!(step(hub, RENEW_EVERY, from_b(position(1 << 60, 0))), [reset(0)]);
    assert_eq!(step(hub, RENEW_EVERY + TERM, peers(&["b"])), [renewal(), reset(0)]);
}

#[test]
fn node_that_never_confirms_delays_the_snapshot_and_leaves_a_gap() {
    let hub = &mut Hub::new(0);
    step(hub, START, Input::Subscribe(topic()));
    step(hub, START, peers(&["b"]));
    assert_eq!(step(hub, CONFIRM_WAIT, peers(&["b"])), [reset(0)]);
    assert_eq!(step(hub, CONFIRM_WAIT, peers(&[])), [reset(0)]);
}

#[test]
fn stalled_peer_gets_one_window_and_later_the_count() {
    let hub = &mut Hub::new(0);
    step(hub, START, from_b(Frame::Subscribe(vec![topic()])));
    let flood = vec![Payload(vec![0; MESSAGE_BYTES_MAX]); 40];
    let effects = step(hub, START, Input::Publish(topic(), flood));
    let sent = effects.iter().filter(|it| matches!(it, Effect::Send(_, Frame::Messages(..))));
    assert_eq!(sent.count(), WINDOW_BYTES as usize / MESSAGE_BYTES_MAX);
    let Some(&Effect::Send(_, Frame::Probe(bytes))) = effects.last() else { panic!("no probe") };
    assert_eq!(step(hub, START, from_b(Frame::Echo(bytes))), [to_b(position(1, 40))]);
}

#[test]
fn client_keeps_its_node_until_that_fails() {
    let hub = &mut Hub::new(0);
    let forward = |hub: &mut Hub, number: u64, at: Duration| {
        step(hub, at, Input::Forward(number, topic(), Payload::default()));
        step(hub, at, peers(&["a", "b"]))
    };
    let frame = |number| Frame::Forward(number, topic(), Payload::default());
    assert_eq!(forward(hub, 1, START), [to_b(frame(1))]);
    assert_eq!(step(hub, START, from_b(Frame::Forwarded(1))), [Effect::Forwarded(1, true)]);
    assert_eq!(forward(hub, 2, START), [to_b(frame(2))]);
    assert_eq!(
        forward(hub, 3, FORWARD_WAIT),
        [Effect::Forwarded(2, false), Effect::Send(node("a"), frame(3))]
    );
}

#[test]
fn slow_poll_neither_delays_nor_undoes_a_change() {
    let hub = &mut Hub::new(0);
    let actor = || Subject::Actor(Tenant::default_tenant(), "a/b".into());
    let state = |version: i64| State { version, record: Some(version.to_string().into()) };
    step(hub, START, Input::Subscribe(actor()));
    step(hub, START, peers(&[]));
    step(hub, START, Input::Read(vec![state(1)]));
    let at = STATE_POLL_EVERY;
    hub.handle_timeout(Instant::ZERO + at);
    assert!(matches!(step(hub, at, peers(&[]))[..], [Effect::FindPeers, Effect::Read(_)]));
    let change = Payload(codec::encode(&Change { from: 1, to: state(3) }));
    let event = Effect::Deliver(actor(), Update::Events(vec![Payload(b"3".to_vec())]));
    assert_eq!(step(hub, at, Input::Publish(actor(), vec![change])), [event]);
    assert_eq!(step(hub, at, Input::Read(vec![state(1)])), []);
    hub.handle_timeout(Instant::ZERO + 2 * at);
    assert!(matches!(step(hub, 2 * at, peers(&[]))[..], [Effect::FindPeers, Effect::Read(_)]));
}
