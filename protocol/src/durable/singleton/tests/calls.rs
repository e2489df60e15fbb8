use crate::durable::singleton::calls::{CALLS_MAX, Effect, Input, SingletonCalls, SingletonError};
use crate::durable::singleton::wire::{Reply, Request, SingletonPayload};
use crate::id::NodeId;
use crate::machine::Machine;
use crate::time::Instant;
use crate::wire::codec::encode;

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn request() -> Request {
    Request { singleton: "s".into(), message: "m".into(), json: "1".into(), timeout_ms: 250 }
}

/// Handles `input`, or the next timeout if `input` is `None`, and returns the effects.
fn step(
    calls: &mut SingletonCalls<usize>,
    input: impl Into<Option<Input<usize>>>,
) -> Vec<Effect<usize>> {
    match input.into() {
        Some(input) => calls.handle(Instant::ZERO, input),
        None => calls.handle_timeout(calls.poll_timeout().unwrap()),
    }
    std::iter::from_fn(|| calls.poll_effect()).collect()
}

#[test]
fn call_is_resent_only_if_the_node_replied_that_the_singleton_is_not_there() {
    let calls = &mut SingletonCalls::new(0);
    let send = |to, id| Effect::Send(node(to), id, request());
    let located = |at| Input::Located("s".into(), Ok(node(at)));
    assert_eq!(step(calls, Input::Call(0, request())), [Effect::Locate("s".into())]);
    assert_eq!(step(calls, Input::Call(1, request())), []);
    assert_eq!(step(calls, located("a")), [send("a", 0), send("a", 1)]);
    assert_eq!(step(calls, Input::Replied(node("a"), 1, Reply::NotHere)), []);
    assert_eq!(step(calls, None), [Effect::Locate("s".into())]);
    assert_eq!(step(calls, located("b")), [send("b", 1)]);
    let lost = Effect::Answer(0, Err(SingletonError::LinkLost(node("a"))));
    assert_eq!(step(calls, Input::LinkLost(node("a"))), [lost]);
    let handled = |by| Input::Replied(node(by), 1, Reply::Handled("2".into()));
    assert_eq!(step(calls, handled("a")), []);
    assert_eq!(step(calls, handled("b")), [Effect::Answer(1, Ok("2".into()))]);
    assert_eq!(step(calls, Input::Call(2, request())), [send("b", 2)]);
    let timed_out = SingletonError::TimedOut(request().timeout());
    assert_eq!(step(calls, None), [Effect::Answer(2, Err(timed_out))]);
    assert_eq!(calls.poll_timeout(), None);
}

#[test]
fn unsent_call_waits_until_another_node_takes_over_or_the_call_times_out() {
    for is_taken_over in [true, false] {
        let calls = &mut SingletonCalls::new(0);
        let located = |at| Input::Located("s".into(), Ok(node(at)));
        step(calls, Input::Call(0, request()));
        step(calls, located("a"));
        assert_eq!(step(calls, Input::Unreachable(node("a"), 0)), []);
        assert_eq!(step(calls, Input::LinkLost(node("a"))), []);
        assert_eq!(step(calls, None), [Effect::Locate("s".into())]);
        if is_taken_over {
            assert_eq!(step(calls, located("b")), [Effect::Send(node("b"), 0, request())]);
        } else {
            let error = SingletonError::Unreachable(node("a"));
            assert_eq!(step(calls, None), [Effect::Answer(0, Err(error))]);
        }
    }
}

#[test]
fn calls_to_an_unknown_singleton_time_out_and_excess_calls_are_rejected() {
    let calls = &mut SingletonCalls::new(0);
    let effects: Vec<_> =
        (0..=CALLS_MAX).flat_map(|n| step(calls, Input::Call(n, request()))).collect();
    let refused = Effect::Answer(CALLS_MAX, Err(SingletonError::Overloaded));
    assert_eq!(effects, [Effect::Locate("s".into()), refused]);
    let unknown = || SingletonError::Unknown("s".into());
    assert_eq!(step(calls, Input::Located("s".into(), Err(unknown()))), []);
    assert_eq!(step(calls, None), [Effect::Locate("s".into())]);
    assert!(
        step(calls, None).into_iter().eq((0..CALLS_MAX).map(|n| Effect::Answer(n, Err(unknown()))))
    );
    assert_eq!(step(calls, Input::Located("s".into(), Err(unknown()))), []);
    assert_eq!(calls.poll_timeout(), None);
}

#[test]
fn payload_encoding_is_stable_and_appended_fields_are_ignored() {
    let reply = |reply| SingletonPayload::Reply(7, reply);
    for (payload, bytes) in [
        (SingletonPayload::Request(7, request()), &[0, 7, 1, b's', 1, b'm', 1, b'1', 250][..]),
        (reply(Reply::Handled("2".into())), &[1, 7, 0, 1, b'2']),
        (reply(Reply::NotHere), &[1, 7, 1]),
        (reply(Reply::Overloaded), &[1, 7, 2]),
        (reply(Reply::UnknownMessage), &[1, 7, 3]),
        (reply(Reply::InvalidMessage(String::new())), &[1, 7, 4, 0]),
        (reply(Reply::InvalidReply(String::new())), &[1, 7, 5, 0]),
        (reply(Reply::Interrupted), &[1, 7, 6]),
        (reply(Reply::TimedOut), &[1, 7, 7]),
    ] {
        assert_eq!(encode(&payload), bytes);
        assert_eq!(SingletonPayload::decode(&[bytes, &[9]].concat()), Ok(payload));
    }
}
