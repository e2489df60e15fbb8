//! Tests two `StoreRoute`s that share the in-memory store, and the rate limit on hints.

use super::*;
use crate::dispatch::deque::fixtures::{at_ms, node, spec};
use crate::store::{Apply, JobTable, StoreError, StoreTime};

const SERVICE: ParcelService = ParcelService::Singletons;

fn end(name: &str) -> StoreRoute {
    StoreRoute::new(node(name), 0, at_ms(0))
}

fn payload(to: &str, is_live: bool, bytes: Vec<u8>) -> Input {
    Input::Payload { to: node(to), is_live, service: SERVICE, bytes }
}

/// Answers the requests of `end`, and returns its other effects.
fn run(end: &mut StoreRoute, table: &mut JobTable, ms: u64) -> Vec<Effect> {
    let mut effects = Vec::new();
    end.handle_timeout(at_ms(ms));
    while let Some(effect) = end.poll_effect() {
        match effect {
            Effect::Swap(swap) => {
                end.handle(at_ms(ms), Input::Swapped(table.apply(StoreTime::at(ms), &swap)));
            }
            Effect::Notify(_) => end.handle(at_ms(ms), Input::Notified),
            other => effects.push(other),
        }
    }
    effects
}

#[test]
fn each_payload_is_delivered_in_order_or_returned_but_never_both() {
    for seed in 0..20 {
        let (mut rng, mut table) = (fastrand::Rng::with_seed(seed), JobTable::default());
        let (mut a, mut b, mut effects) = (end("a"), end("b"), Vec::new());
        for n in 0..70_u8 {
            let ms = u64::from(n) * 500;
            if n < 60 {
                let size = if rng.u8(..4) == 0 { 600_000 } else { 1 };
                a.handle(at_ms(ms), payload("b", true, vec![n; size]));
            }
            effects.extend(run(&mut a, &mut table, ms));
            if rng.u8(..6) == 0 {
                effects.extend(run(&mut b, &mut table, ms));
            }
        }
        let numbers = effects.into_iter().map(|effect| match effect {
            Effect::Payload(_, _, bytes) | Effect::Unreachable(_, _, bytes) => bytes[0],
            other => panic!("seed {seed}: {other:?}"),
        });
        assert!(numbers.eq(0..60), "seed {seed}");
    }
}

#[test]
fn idle_node_polls_for_parcels_only_if_it_has_no_notifications() {
    for is_listening in [false, true] {
        let mut a = end("a");
        a.handle(at_ms(0), Input::Listening(is_listening));
        run(&mut a, &mut JobTable::default(), 0);
        a.handle_timeout(at_ms(1_000));
        assert_eq!(a.poll_effect().is_some(), !is_listening);
    }
}

#[test]
fn relay_can_reply_to_an_unknown_node_but_cannot_contact_it_first() {
    let (mut a, mut b, mut table) = (end("a"), end("b"), JobTable::default());
    b.handle(at_ms(0), payload("a", false, vec![0]));
    assert_eq!(run(&mut b, &mut table, 0), [Effect::Unreachable(node("a"), SERVICE, vec![0])]);
    a.handle(at_ms(0), payload("b", true, vec![1]));
    assert_eq!(run(&mut a, &mut table, 0), []);
    b.handle(at_ms(1), Input::Hinted(node("a"), Hint::Parcels));
    assert_eq!(run(&mut b, &mut table, 1), [Effect::Payload(node("a"), SERVICE, vec![1])]);
    b.handle(at_ms(2), payload("a", false, vec![2]));
    assert_eq!(run(&mut b, &mut table, 2), []);
    assert_eq!(run(&mut a, &mut table, 10), [Effect::Payload(node("b"), SERVICE, vec![2])]);
}

#[test]
fn receiver_is_notified_of_parcels_only_after_they_are_committed() {
    for is_listening in [false, true] {
        let mut a = end("a");
        a.handle(at_ms(0), Input::Listening(is_listening));
        run(&mut a, &mut JobTable::default(), 0);
        a.handle(at_ms(0), payload("b", true, vec![1]));
        assert!(matches!([a.poll_effect(), a.poll_effect()], [Some(Effect::Swap(_)), None]));
        a.handle(at_ms(1), Input::Swapped(Ok(Vec::new())));
        let hints = vec![(Some(node("b")), Hint::Parcels)];
        assert_eq!(a.poll_effect(), Some(Effect::Notify(SendHints { from: node("a"), hints })));
    }
}

#[test]
fn failed_write_of_parcels_is_reported_as_a_loss_and_not_retried() {
    let mut a = end("a");
    a.handle(at_ms(0), payload("b", true, vec![1]));
    assert!(matches!(a.poll_effect(), Some(Effect::Swap(_))));
    a.handle(at_ms(1), Input::Swapped(Err(StoreError::Stopped)));
    assert_eq!([a.poll_effect(), a.poll_effect()], [Some(Effect::Lost(node("b"))), None]);
}

#[test]
fn occasional_hints_are_sent_at_once_and_frequent_hints_are_batched() {
    for (gap_ms, at_once, expected) in [(4, 1, 250..=250), (1, 50, 100..=104)] {
        let (mut it, mut requests) = (Notifier::new(node("a")), 0);
        for ms in (1_000..2_000).step_by(gap_ms) {
            (0..at_once).for_each(|n| it.push(None, Hint::Watch(vec![spec(n).id])));
            requests += usize::from(it.take(at_ms(ms)).is_some());
            it.sent();
        }
        assert!(expected.contains(&requests), "{requests} with a gap of {gap_ms} ms");
    }
}

#[test]
fn hints_of_the_same_kind_merge_into_one_that_survives_encoding_as_text() {
    let (mut it, jobs) = (Notifier::new(node("a")), vec![spec(1).id, spec(2).id]);
    let nudges = [(1, 0), (i16::MIN, 0), (2, 90), (3, 0), (0, 50)];
    for (priority, ms) in nudges {
        it.push(None, Hint::Nudge((priority, ms).into()));
    }
    for job in &jobs {
        it.push(None, Hint::Cancelled);
        it.push(None, Hint::Finished(vec![*job]));
    }
    let sent = it.take(at_ms(0)).unwrap().hints;
    let parsed: Vec<_> = sent.iter().filter_map(|it| Hint::parse(&it.1.to_string())).collect();
    assert_eq!(
        parsed[..3],
        [
            Hint::Nudge((3, 0).into()),
            Hint::Nudge((i16::MIN, 0).into()),
            Hint::Nudge((2, 50).into())
        ]
    );
    assert_eq!(parsed[3..], [Hint::Cancelled, Hint::Finished(jobs)]);
    for invalid in ["", "nudge 1", "nudge 1 -1", "watch", "finished x", "ping"] {
        assert_eq!(Hint::parse(invalid), None, "{invalid}");
    }
}
