//! Tests each rule of the thief by asserting its exact effects, and with random inputs.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::dispatch::bounds::{ASK_TIMEOUT, STEAL_BACKOFF_MAX};
use crate::dispatch::deque::fixtures::{at_ms, claimed, id, job, node, numbers, owner, spec};
use crate::dispatch::steal::transfer::READ_BACK_TRIES_MAX;
use crate::id::{FencingToken, Incarnation};
use crate::job::ClaimedJob;
use crate::job::handlers::HandlersDigest;
use crate::member::{Member, MemberState};
use crate::membership::Change;
use crate::wire::stream::OfferedJob;

fn member(name: &str) -> Member {
    let addr = "127.0.0.1:1".parse().unwrap();
    Member {
        id: node(name),
        generation: Generation(1),
        incarnation: Incarnation(0),
        state: MemberState::Alive,
        gossip: addr,
        steal: addr,
        handlers: HandlersDigest::default(),
        accusers: Default::default(),
        tags: Default::default(),
    }
}

fn transferred(
    it: &mut Thief,
    ms: u64,
    victim: Owner,
    offer: u64,
    moved: Result<Vec<Transferred>, TransferError>,
) {
    it.handle(at_ms(ms), Input::Transferred { victim, offer, moved });
}

fn read_back(
    it: &mut Thief,
    ms: u64,
    victim: Owner,
    offer: u64,
    held: Result<Vec<Claim>, TransferError>,
) {
    it.handle(at_ms(ms), Input::ReadBack { victim, offer, held });
}

/// Creates the thief "a", which knows the members `names` but not their loads.
fn thief(names: &[&str]) -> Thief {
    with_config(names, StealConfig::default(), 1)
}

fn with_config(names: &[&str], config: StealConfig, seed: u64) -> Thief {
    let mut it = Thief::new(node("a"), config, seed);
    for (epoch, name) in (1..).zip(["a"].iter().chain(names)) {
        let event = MembershipEvent { epoch, change: Change::Joined, member: member(name) };
        it.membership(at_ms(0), &event);
    }
    assert_eq!(effects(&mut it), []);
    it
}

/// Returns the load of a peer with one slot and `stealable` queued jobs of 10 ms each.
fn load(name: &str, version: u64, stealable: u32) -> LoadReport {
    let (queued, running, slots, service_us) = (stealable, 1, 1, 10_000);
    let load = Load { version, stealable, queued, running, slots, service_us };
    LoadReport { node: node(name), generation: Generation(1), load, age_ms: 0 }
}

/// The thief's own load: all its slots are free.
const IDLE: Load =
    Load { version: 1, stealable: 0, queued: 0, running: 0, slots: 4, service_us: 0 };

fn effects(it: &mut Thief) -> Vec<Effect> {
    std::iter::from_fn(|| it.poll_effect()).collect()
}

fn idle(it: &mut Thief, ms: u64, space: usize) -> Vec<Effect> {
    it.idle(at_ms(ms), space, IDLE);
    effects(it)
}

fn ask(name: &str, seq: u32, max: u32) -> Effect {
    Effect::Ask { victim: member(name).into(), seq, max }
}

fn asked(effects: &[Effect]) -> Vec<&str> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Ask { victim, .. } => Some(victim.id.as_str()),
            _ => None,
        })
        .collect()
}

fn offer(seq: u32, offer: u64, jobs: Vec<ClaimedJob>) -> Result<Offer, AskError> {
    let jobs = jobs.into_iter().map(OfferedJob::Whole).collect();
    Ok(Offer { seq, offer, expires_ms: 5_000, jobs, load: None })
}

fn claim(n: u64, token: u64) -> Claim {
    Claim { job: id(n), token: FencingToken(token) }
}

fn moved(n: u64, token: u64) -> Transferred {
    Transferred { claim: claim(n, token), job: None }
}

/// A thief that was offered jobs 1 and 2 by "b", in offer 7, and had asked for 4.
fn offered() -> Thief {
    let mut it = thief(&["b"]);
    it.load(at_ms(0), &load("b", 1, 100));
    assert_eq!(idle(&mut it, 0, 4), [ask("b", 1, 4)]);
    offer_two(&mut it);
    it
}

/// Like `offered`, with a request to "c" for 3 jobs still in flight.
fn offered_while_asking() -> Thief {
    let mut it = thief(&["b", "c"]);
    it.load(at_ms(0), &load("b", 1, 100));
    assert_eq!(idle(&mut it, 0, 4), [ask("b", 1, 4)]);
    it.load(at_ms(10), &load("c", 1, 100));
    assert_eq!(effects(&mut it), [Effect::Acquire]);
    assert_eq!(idle(&mut it, 10, 3), [ask("c", 2, 3)]);
    offer_two(&mut it);
    it
}

fn offer_two(it: &mut Thief) {
    it.answered(at_ms(20), &node("b"), 1, offer(1, 7, vec![job(1), job(2)]));
    let transfer = Effect::Transfer {
        victim: owner("b"),
        offer: 7,
        claims: vec![claim(1, 1), claim(2, 1)],
        fetch: vec![],
    };
    assert_eq!(effects(it), [transfer, Effect::Release { space: 2 }]);
}

fn settle(taken: &[u64]) -> Effect {
    let taken = taken.iter().map(|&n| id(n)).collect();
    Effect::Settle { victim: node("b"), offer: 7, taken }
}

fn pushed(jobs: Vec<ClaimedJob>) -> Effect {
    Effect::Push { jobs, from: node("b") }
}

#[test]
fn paused_thief_holds_no_deque_space_until_it_is_resumed() {
    let mut it = thief(&["b"]);
    it.handle(at_ms(0), Input::Paused(true));
    it.load(at_ms(0), &load("b", 1, 100));
    assert_eq!(idle(&mut it, 0, 4), [Effect::Release { space: 4 }]);
    it.handle(at_ms(9), Input::Paused(false));
    assert_eq!(effects(&mut it), [Effect::Acquire]);
}

#[test]
fn a_paused_thief_declines_the_offer_for_an_earlier_request() {
    let mut it = thief(&["b"]);
    it.load(at_ms(0), &load("b", 1, 100));
    assert_eq!(idle(&mut it, 0, 4), [ask("b", 1, 4)]);
    it.handle(at_ms(10), Input::Paused(true));
    it.answered(at_ms(20), &node("b"), 1, offer(1, 7, vec![job(1), job(2)]));
    assert_eq!(effects(&mut it), [settle(&[]), Effect::Release { space: 4 }]);
    it.handle(at_ms(30), Input::Paused(false));
    assert_eq!(effects(&mut it), [Effect::Acquire]);
}

#[test]
fn load_report_keeps_ageing_after_arrival() {
    let mut it = thief(&["b"]);
    it.load(at_ms(500), &LoadReport { age_ms: 300, ..load("b", 1, 100) });
    assert_eq!(idle(&mut it, 520, 4), [ask("b", 1, 4)]);
    assert_eq!(it.load_age(&node("b")), Some(Duration::from_millis(320)));
}

#[test]
fn steal_request_timeout_adapts_to_the_round_trip_time_within_bounds() {
    for (took_ms, has_ms) in [(1, 1_000), (200, 1_800), (900, 3_500)] {
        let mut it = thief(&["b"]);
        idle(&mut it, 0, 4);
        assert_eq!(it.poll_timeout(), Some(at_ms(0) + ASK_TIMEOUT), "nothing is measured");
        it.answered(at_ms(took_ms), &node("b"), 1, offer(1, 0, vec![]));
        it.load(at_ms(1_000), &load("b", 1, 10_000));
        idle(&mut it, 1_000, 4);
        assert_eq!(it.poll_timeout(), Some(at_ms(1_000 + has_ms)));
        it.time_out(at_ms(1_000 + has_ms));
        idle(&mut it, 9_000, 4);
        assert_eq!(it.poll_timeout(), Some(at_ms(9_000) + ASK_TIMEOUT), "it may have become far");
    }
}

#[test]
fn steal_queues_transferred_jobs_with_their_new_tokens() {
    let mut it = offered();
    transferred(&mut it, 41, owner("b"), 7, Ok(vec![moved(2, 2), moved(9, 2)]));
    let got = pushed(vec![claimed(spec(2), 2)]);
    let rest = Effect::Release { space: 1 };
    assert_eq!(effects(&mut it), [got, settle(&[2]), rest, Effect::Acquire]);
    let counted = StealCounters { steals_initiated: 1, steals_succeeded: 1, jobs_stolen_in: 1 };
    assert_eq!(it.counters(), counted);
}

#[test]
fn next_request_waits_until_the_deque_grants_space_again() {
    let mut it = thief(&["b"]);
    it.load(at_ms(0), &load("b", 1, 60));
    assert_eq!(idle(&mut it, 0, 64), [ask("b", 1, 16), Effect::Release { space: 48 }]);
    it.answered(at_ms(20), &node("b"), 1, offer(1, 7, (1..=16).map(job).collect()));
    let [Effect::Transfer { .. }] = effects(&mut it)[..] else { panic!("a transfer") };
    it.hint(at_ms(21), &node("b"), 44);
    it.load(at_ms(22), &load("b", 2, 44));
    it.handle_timeout(at_ms(23));
    assert_eq!(effects(&mut it), [], "nor are permits wanted");
    assert_eq!(idle(&mut it, 24, 24), [Effect::Release { space: 24 }]);

    let came = (1..=15).map(|n| moved(n, 2)).collect();
    transferred(&mut it, 30, owner("b"), 7, Ok(came));
    let got = pushed((1..=15).map(|n| claimed(spec(n), 2)).collect());
    let settled = settle(&(1..=15).collect::<Vec<u64>>());
    let rest = Effect::Release { space: 1 };
    assert_eq!(effects(&mut it), [got, settled, rest, Effect::Acquire]);
    it.hint(at_ms(31), &node("b"), 44);
    assert_eq!(effects(&mut it), []);
    assert_eq!(idle(&mut it, 32, 0), [], "the deque is not low");
    it.hint(at_ms(33), &node("b"), 44);
    assert_eq!(effects(&mut it), []);
    assert_eq!(it.counters().steals_initiated, 1);
    assert_eq!(idle(&mut it, 40, 24), [ask("b", 2, 16), Effect::Release { space: 8 }]);
}

#[test]
fn thief_accepts_a_second_offer_while_a_transfer_is_in_flight() {
    let mut it = offered_while_asking();
    it.answered(at_ms(30), &node("c"), 2, offer(2, 8, vec![job(3)]));
    let transfer =
        Effect::Transfer { victim: owner("c"), offer: 8, claims: vec![claim(3, 1)], fetch: vec![] };
    assert_eq!(effects(&mut it), [transfer, Effect::Release { space: 2 }]);
    transferred(&mut it, 40, owner("b"), 7, Ok(vec![moved(1, 2)]));
    let got = pushed(vec![claimed(spec(1), 2)]);
    let rest = Effect::Release { space: 1 };
    assert_eq!(effects(&mut it), [got, settle(&[1]), rest], "another is in flight");
    transferred(&mut it, 50, owner("c"), 8, Ok(vec![moved(3, 2)]));
    let got = Effect::Push { jobs: vec![claimed(spec(3), 2)], from: node("c") };
    let settled = Effect::Settle { victim: node("c"), offer: 8, taken: vec![id(3)] };
    assert_eq!(effects(&mut it), [got, settled, Effect::Acquire]);
}

#[test]
fn jobs_offered_by_reference_are_fetched_from_the_store_with_the_transfer() {
    let mut it = thief(&["b"]);
    it.load(at_ms(0), &load("b", 1, 100));
    idle(&mut it, 0, 2);
    let jobs = vec![OfferedJob::Whole(job(1)), OfferedJob::Named(claim(2, 1))];
    let answer = Offer { seq: 1, offer: 7, expires_ms: 5_000, jobs, load: None };
    it.answered(at_ms(5), &node("b"), 1, Ok(answer));
    let Effect::Transfer { fetch, .. } = &effects(&mut it)[0] else { panic!("a transfer") };
    assert_eq!(numbers(fetch), [2]);
    let whole = Transferred { claim: claim(2, 2), job: Some(claimed(spec(2), 2)) };
    transferred(&mut it, 6, owner("b"), 7, Ok(vec![moved(1, 2), whole]));
    let got = pushed(vec![claimed(spec(1), 2), claimed(spec(2), 2)]);
    assert_eq!(effects(&mut it)[..2], [got, settle(&[1, 2])]);
}

#[test]
fn thief_backs_off_from_a_victim_that_does_not_answer_in_time() {
    let mut it = thief(&["b"]);
    it.load(at_ms(0), &load("b", 1, 100));
    idle(&mut it, 0, 4);
    assert_eq!(it.poll_timeout(), Some(at_ms(3_500)));
    it.handle_timeout(at_ms(3_499));
    assert_eq!(effects(&mut it), []);
    it.handle_timeout(at_ms(3_500));
    assert_eq!(effects(&mut it), [Effect::Release { space: 4 }]);
    it.answered(at_ms(3_501), &node("b"), 1, offer(1, 7, vec![job(1)]));
    assert_eq!(effects(&mut it), [], "too late: the victim retakes");

    it.load(at_ms(3_600), &load("b", 2, 200));
    assert_eq!(effects(&mut it), [], "it is avoided");
    let returns = it.poll_timeout().unwrap();
    assert!((at_ms(4_000)..=at_ms(4_125)).contains(&returns), "{returns:?}");
    it.handle_timeout(returns);
    assert_eq!(effects(&mut it), [Effect::Acquire]);
    assert_eq!(idle(&mut it, 4_200, 4), [ask("b", 2, 4)]);
}

#[test]
fn backoff_from_a_victim_doubles_up_to_a_maximum_until_the_victim_answers() {
    let mut it = thief(&["b"]);
    it.load(at_ms(0), &load("b", 1, 100));
    let mut now = at_ms(0);
    let mut waits = Vec::new();
    for seq in 1..=9 {
        it.idle(now, 1, IDLE);
        it.answered(now, &node("b"), seq, Err(AskError::Unreachable));
        let wait = it.poll_timeout().unwrap().saturating_since(now);
        waits.push(wait.as_millis() * 4 / 5 / 100 * 100);
        now = now + STEAL_BACKOFF_MAX * 2;
        it.handle_timeout(now);
    }
    let doubled = [500u128, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000, 30_000];
    for (wait, expected) in waits.iter().zip(doubled) {
        assert!(*wait >= expected * 7 / 10 && *wait <= expected, "{waits:?}");
    }
    it.idle(now, 1, IDLE);
    it.answered(now, &node("b"), 10, offer(10, 0, vec![]));
    it.load(now, &load("b", 2, 9));
    effects(&mut it);
    assert_eq!(it.poll_timeout(), None);
}

#[test]
fn after_a_lost_transfer_reply_only_jobs_with_the_expected_fencing_token_are_queued() {
    let mut it = offered();
    transferred(&mut it, 50, owner("b"), 7, Err(TransferError::Unknown));
    let read = |it: &mut Thief| {
        let claims = vec![claim(1, 2), claim(2, 2)];
        assert_eq!(effects(it), [Effect::ReadBack { victim: owner("b"), offer: 7, claims }]);
    };
    read(&mut it);
    read_back(&mut it, 60, owner("b"), 7, Err(TransferError::Unknown));
    assert_eq!(effects(&mut it), []);
    assert_eq!(it.poll_timeout(), Some(at_ms(2_050)));
    it.handle_timeout(at_ms(2_050));
    read(&mut it);
    let held = vec![claim(1, 3), claim(2, 2), claim(5, 2)];
    read_back(&mut it, 2_060, owner("b"), 7, Ok(held));
    let got = pushed(vec![claimed(spec(2), 2)]);
    let rest = Effect::Release { space: 1 };
    assert_eq!(effects(&mut it), [got, settle(&[1, 2]), rest, Effect::Acquire]);
}

#[test]
fn late_reply_to_a_timed_out_transfer_queues_its_jobs_exactly_once() {
    let mut it = offered();
    it.handle_timeout(at_ms(2_020));
    let [Effect::ReadBack { .. }] = effects(&mut it)[..] else { panic!("a reading back") };
    for error in [TransferError::Unknown, TransferError::NotCommitted] {
        transferred(&mut it, 2_050, owner("b"), 7, Err(error));
        assert_eq!(effects(&mut it), [], "the reading back decides");
    }
    transferred(&mut it, 2_100, owner("b"), 7, Ok(vec![moved(1, 2), moved(2, 2)]));
    let got = pushed(vec![claimed(spec(1), 2), claimed(spec(2), 2)]);
    assert_eq!(effects(&mut it), [got, settle(&[1, 2]), Effect::Acquire]);
    read_back(&mut it, 2_200, owner("b"), 7, Ok(vec![claim(1, 2), claim(2, 2)]));
    assert_eq!(effects(&mut it), [], "each job is pushed once");
}

#[test]
fn transfer_is_abandoned_if_its_result_repeatedly_cannot_be_read_from_the_store() {
    let mut it = offered();
    for _ in 0..READ_BACK_TRIES_MAX {
        it.handle_timeout(it.poll_timeout().unwrap());
        let [Effect::ReadBack { .. }] = effects(&mut it)[..] else { panic!("a reading back") };
    }
    it.handle_timeout(it.poll_timeout().unwrap());
    let rest = Effect::Release { space: 2 };
    assert_eq!(effects(&mut it), [rest, Effect::Acquire], "and nothing is settled");
    assert_eq!(it.poll_timeout(), None);
}

#[test]
fn uncommitted_transfer_returns_all_jobs_to_the_victim() {
    let mut it = offered();
    transferred(&mut it, 50, owner("b"), 7, Err(TransferError::NotCommitted));
    let rest = Effect::Release { space: 2 };
    assert_eq!(effects(&mut it), [settle(&[]), rest, Effect::Acquire]);
}

#[test]
fn a_second_answer_to_a_request_is_ignored() {
    let mut it = offered();
    for seq in [1, 2, 3] {
        it.answered(at_ms(50), &node("b"), seq, offer(seq, 7, vec![job(1), job(2)]));
        it.answered(at_ms(50), &node("c"), seq, offer(seq, 8, vec![job(3)]));
    }
    assert_eq!(effects(&mut it), []);
}

#[test]
fn thief_ignores_offered_jobs_that_are_duplicates_or_exceed_its_request() {
    let mut it = thief(&["b"]);
    it.load(at_ms(0), &load("b", 1, 1));
    idle(&mut it, 0, 2);
    let jobs = vec![job(1), claimed(spec(1), 5), job(2), job(3)];
    it.answered(at_ms(1), &node("b"), 1, offer(1, 7, jobs));
    let Effect::Transfer { claims, .. } = &effects(&mut it)[0] else { panic!("a transfer") };
    assert_eq!(claims, &[claim(1, 1), claim(2, 1)]);
}

#[test]
fn death_of_a_victim_ends_a_pending_request_but_not_a_transfer_in_flight() {
    let mut it = offered_while_asking();
    for name in ["b", "c"] {
        let member = Member { state: MemberState::Dead, ..member(name) };
        it.membership(at_ms(710), &MembershipEvent { epoch: 2, change: Change::Died, member });
    }
    assert_eq!(effects(&mut it), [Effect::Release { space: 3 }]);
    it.answered(at_ms(720), &node("c"), 2, offer(2, 8, vec![job(3)]));
    assert_eq!(effects(&mut it), []);
    transferred(&mut it, 730, owner("b"), 7, Ok(vec![moved(1, 2), moved(2, 2)]));
    let got = pushed(vec![claimed(spec(1), 2), claimed(spec(2), 2)]);
    assert_eq!(effects(&mut it), [got, settle(&[1, 2])]);
}

#[test]
fn thief_abandons_all_requests_and_transfers_when_its_lease_is_lost() {
    let mut it = offered_while_asking();
    it.handle(at_ms(720), Input::LeaseLost);
    assert_eq!(effects(&mut it), [Effect::Release { space: 5 }, Effect::Acquire]);
    transferred(&mut it, 730, owner("b"), 7, Ok(vec![moved(1, 2), moved(2, 2)]));
    it.answered(at_ms(730), &node("c"), 2, offer(2, 8, vec![job(3)]));
    assert_eq!(effects(&mut it), []);
    it.handle(at_ms(720), Input::Close);
    assert_eq!(idle(&mut it, 800, 3), [Effect::Release { space: 3 }]);
}

#[test]
fn thief_divides_its_deque_space_among_concurrent_requests() {
    let mut it = thief(&["b", "c", "d"]);
    for name in ["b", "c", "d"] {
        it.load(at_ms(0), &load(name, 1, 100));
    }
    let asks = |effects: &[Effect]| -> Vec<u32> {
        let max = |effect: &Effect| match effect {
            Effect::Ask { max, .. } => Some(*max),
            _ => None,
        };
        effects.iter().filter_map(max).collect()
    };
    let effects = idle(&mut it, 0, 40);
    assert_eq!(asks(&effects), [16, 16]);
    assert_eq!(effects[2], Effect::Release { space: 8 });
    assert_eq!(idle(&mut it, 0, 5), [Effect::Release { space: 5 }], "two requests are enough");

    let mut it = thief(&["b", "c"]);
    it.load(at_ms(0), &load("b", 1, 100));
    it.load(at_ms(0), &load("c", 1, 100));
    assert_eq!(asks(&idle(&mut it, 0, 7)), [4, 3]);
}

#[test]
fn thief_steals_only_from_a_live_peer_with_a_large_enough_backlog() {
    let mut it = offered();
    transferred(&mut it, 50, owner("b"), 7, Ok(vec![]));
    effects(&mut it);
    // b is 20 ms away, so 2 jobs of 10 ms are not worth stealing, but 3 are.
    it.load(at_ms(1_000), &load("b", 2, 2));
    idle(&mut it, 1_000, 1);
    let first = it.counters().steals_initiated;
    it.answered(at_ms(1_020), &node("b"), 2, offer(2, 0, vec![]));
    effects(&mut it);
    it.load(at_ms(1_100), &load("b", 3, 2));
    it.load(at_ms(1_100), &LoadReport { generation: Generation(2), ..load("b", 4, 50) });
    assert_eq!(effects(&mut it), []);
    let suspect = Member { state: MemberState::Suspect, ..member("b") };
    let event = MembershipEvent { epoch: 2, change: Change::Suspected, member: suspect };
    it.membership(at_ms(1_150), &event);
    it.load(at_ms(1_200), &load("b", 5, 50));
    assert_eq!(effects(&mut it), []);
    let event = MembershipEvent { epoch: 3, change: Change::Recovered, member: member("b") };
    it.membership(at_ms(1_250), &event);
    assert_eq!(effects(&mut it), [Effect::Acquire]);
    assert_eq!(it.counters().steals_initiated, first);
}

#[test]
fn idle_thief_sends_nothing_after_asking_a_few_peers_to_notify_it_of_work() {
    let mut it = thief(&["b", "c", "d", "e", "f"]);
    let mut order = Vec::new();
    let mut now = idle(&mut it, 0, 8);
    for _ in 0..5 {
        let is_ask = |effect: &&Effect| matches!(effect, Effect::Ask { .. });
        let Some(Effect::Ask { victim, seq, .. }) = now.iter().find(is_ask) else { break };
        order.push(victim.id.to_string());
        it.answered(at_ms(1), &victim.id, *seq, offer(*seq, 0, vec![]));
        now.remove(0);
        now.extend(effects(&mut it));
    }
    assert_eq!(order, ["b", "c", "e"], "1, 2 and 4 places on");
    for ms in 1..10 {
        let mut again = idle(&mut it, ms * 100, 8);
        assert_eq!(again.pop(), Some(Effect::Release { space: 8 }));
        assert_eq!(again, []);
    }
    assert_eq!(it.poll_timeout(), None);
}

#[test]
fn thief_asks_to_be_notified_of_work_only_after_its_pending_steals_have_ended() {
    let mut it = thief(&["b", "c"]);
    it.load(at_ms(0), &load("b", 1, 1));
    let rest = Effect::Release { space: 2 };
    assert_eq!(idle(&mut it, 0, 3), [ask("b", 1, 3)], "c is not bothered");
    it.answered(at_ms(1), &node("b"), 1, offer(1, 7, vec![job(1)]));
    assert_eq!(effects(&mut it)[1..], [rest], "a transfer is in flight");
    transferred(&mut it, 2, owner("b"), 7, Ok(vec![moved(1, 2)]));
    let got = pushed(vec![claimed(spec(1), 2)]);
    assert_eq!(effects(&mut it), [got, settle(&[1]), Effect::Acquire]);
    assert_eq!(idle(&mut it, 3, 2), [ask("b", 2, 1), ask("c", 3, 1)]);
}

#[test]
fn restarted_peer_is_treated_as_new() {
    let mut it = thief(&["b", "c"]);
    idle(&mut it, 0, 2);
    it.answered(at_ms(1), &node("b"), 1, offer(1, 0, vec![]));
    it.answered(at_ms(1), &node("c"), 2, Err(AskError::Unreachable));
    assert_eq!(effects(&mut it).len(), 2, "the permits of both come back");
    let again = |name: &str| Member { generation: Generation(2), ..member(name) };
    let event = MembershipEvent { epoch: 2, change: Change::Updated, member: again("b") };
    it.membership(at_ms(2), &event);
    assert_eq!(effects(&mut it), [Effect::Acquire], "nobody there remembers this node");
    it.load(at_ms(3), &load("b", 9, 50));
    let asked = Effect::Ask { victim: again("b").into(), seq: 3, max: 4 };
    assert_eq!(idle(&mut it, 4, 4), [asked]);
    let event = MembershipEvent { epoch: 3, change: Change::Updated, member: again("c") };
    it.membership(at_ms(5), &event);
    assert_eq!(effects(&mut it), [Effect::Acquire], "c is no longer avoided");
    let member = Member { state: MemberState::Left, ..again("b") };
    it.membership(at_ms(5), &MembershipEvent { epoch: 4, change: Change::Left, member });
    let freed = Effect::Ask { victim: again("c").into(), seq: 4, max: 4 };
    assert_eq!(effects(&mut it), [freed], "b is gone");
    it.answered(at_ms(6), &node("c"), 4, offer(4, 7, vec![job(1)]));
    let Effect::Transfer { victim, .. } = &effects(&mut it)[0] else { panic!("a transfer") };
    assert_eq!(victim.generation, Generation(2));
}

#[test]
fn notification_of_work_or_a_new_load_report_triggers_a_steal() {
    let mut it = thief(&["b"]);
    assert_eq!(idle(&mut it, 0, 8), [ask("b", 1, 8)]);
    it.answered(at_ms(1), &node("b"), 1, offer(1, 0, vec![]));
    assert_eq!(effects(&mut it), [Effect::Release { space: 8 }]);
    it.hint(at_ms(5), &node("b"), 3);
    it.hint(at_ms(6), &node("b"), 6);
    assert_eq!(effects(&mut it), [Effect::Acquire], "asked once");
    assert_eq!(idle(&mut it, 7, 8), [ask("b", 2, 8)]);
    it.answered(at_ms(8), &node("b"), 2, offer(2, 0, vec![]));
    effects(&mut it);
    it.load(at_ms(9), &load("b", 1, 40));
    assert_eq!(effects(&mut it), [Effect::Acquire]);
    assert_eq!(idle(&mut it, 10, 0), [], "there are no permits, and no work is wanted");
    it.load(at_ms(11), &load("b", 2, 50));
    assert_eq!(effects(&mut it), []);
}

#[test]
fn empty_offer_suppresses_requests_until_a_newer_load_report() {
    let mut it = thief(&["b"]);
    it.load(at_ms(0), &load("b", 1, 40));
    idle(&mut it, 0, 8);
    let full = Offer { load: Some(load("b", 2, 30)), ..offer(1, 0, vec![]).unwrap() };
    it.answered(at_ms(1), &node("b"), 1, Ok(full));
    assert_eq!(effects(&mut it), [Effect::Release { space: 8 }], "it limits this node's rate");
    it.load(at_ms(2), &load("b", 2, 30));
    assert_eq!(effects(&mut it), []);
    it.load(at_ms(3), &load("b", 3, 30));
    assert_eq!(effects(&mut it), [Effect::Acquire]);
}

#[test]
fn low_water_mark_grows_with_steal_latency() {
    let mut it = thief(&["b", "c"]);
    let own = Load { slots: 4, service_us: 20_000, ..Load::default() };
    it.load(at_ms(0), &load("b", 1, 1_000));
    it.load(at_ms(0), &load("c", 1, 1_000));
    it.idle(at_ms(0), 32, own);
    let low = |it: &mut Thief| -> Vec<usize> {
        let jobs = |effect| match effect {
            Effect::LowWater { jobs } => Some(jobs),
            _ => None,
        };
        effects(it).into_iter().filter_map(jobs).collect()
    };
    assert_eq!(low(&mut it), [0_usize; 0], "nothing is measured");
    let seqs = if it.asks[&node("b")].seq == 1 { [1, 2] } else { [2, 1] };
    it.answered(at_ms(50), &node("b"), seqs[0], offer(seqs[0], 1, vec![job(1)]));
    assert_eq!(low(&mut it), [10], "4 slots x 50 ms / 20 ms");
    it.answered(at_ms(400), &node("c"), seqs[1], offer(seqs[1], 1, vec![job(2)]));
    assert_eq!(low(&mut it), [32], "80 is over half of the capacity");
    it.load(at_ms(500), &load("c", 2, 0));
    it.idle(at_ms(500), 0, own);
    assert_eq!(low(&mut it), [10]);
    it.idle(at_ms(500), 0, Load { service_us: 40_000, ..own });
    assert_eq!(low(&mut it), [0_usize; 0], "5 is not less than half");
    it.idle(at_ms(500), 0, Load { service_us: 50_000, ..own });
    assert_eq!(low(&mut it), [4]);
    it.load(at_ms(600), &load("b", 2, 0));
    it.idle(at_ms(600), 0, own);
    assert_eq!(low(&mut it), [0]);
}

#[test]
fn many_thieves_do_not_all_choose_the_same_victim() {
    let loads = [load("v", 1, 90), load("w", 1, 100), load("x", 1, 80)];
    let mut asks = BTreeMap::new();
    for n in 0..20 {
        let config = StealConfig { asks_max: 1, ..StealConfig::default() };
        let mut it = with_config(&["v", "w", "x"], config, n);
        for load in &loads {
            it.load(at_ms(0), load);
        }
        for name in asked(&idle(&mut it, 0, 16)) {
            *asks.entry(name.to_owned()).or_insert(0) += 1;
        }
    }
    assert_eq!(asks.values().sum::<i32>(), 20);
    assert!(asks.len() == 3 && asks.values().all(|&n| n <= 14), "{asks:?}");
}

proptest! {
    /// For any input sequence: space is conserved, no job is pushed twice, no request is sent
    /// during a transfer, no worthwhile victim is overlooked, and every steal terminates.
    #[test]
    fn thief_never_leaks_deque_space_under_random_inputs(inputs in prop::collection::vec((0u8..10, 0u8..3, 0u8..8), 1..80)) {
        let mut it = thief(&["b", "c", "d"]);
        let names = ["b", "c", "d"];
        let (mut now, mut version, mut offers, mut acquired) = (0, 0, 0, 0);
        let mut open: Vec<(NodeId, u32)> = Vec::new();
        let mut transfers: Vec<(Owner, u64, Vec<Claim>)> = Vec::new();
        let mut pushed = std::collections::BTreeSet::new();
        for (what, who, n) in inputs {
            let name = names[usize::from(who)];
            now += u64::from(n) * 100;
            let was_moving = !it.transfers.is_empty();
            match what {
                0 => {
                    let space = usize::from(n);
                    acquired += space;
                    it.idle(at_ms(now), space, IDLE);
                }
                1 => {
                    version += 1;
                    it.load(at_ms(now), &load(name, version, u32::from(n) * 5));
                }
                2 => it.hint(at_ms(now), &node(name), u32::from(n)),
                3 | 4 if !open.is_empty() => {
                    let (victim, seq) = open.remove(usize::from(n) % open.len());
                    let jobs = (0..u64::from(n) % 4).map(|i| job(offers * 10 + i)).collect();
                    offers += 1;
                    let answer = if n == 7 { Err(AskError::TimedOut) } else { offer(seq, offers, jobs) };
                    it.answered(at_ms(now), &victim, seq, answer);
                }
                5 | 6 if !transfers.is_empty() => {
                    let (victim, number, claims) = transfers.remove(usize::from(n) % transfers.len());
                    let got = claims.iter().take(usize::from(n)).map(|claim| Transferred {
                        claim: Claim { token: claim.token.next(), ..*claim },
                        job: None,
                    });
                    let answer = if n == 7 { Err(TransferError::Unknown) } else { Ok(got.collect()) };
                    transferred(&mut it, now, victim, number, answer);
                }
                7 => it.handle_timeout(at_ms(now)),
                9 if n == 0 => it.handle(at_ms(720), Input::LeaseLost),
                _ => {
                    let state = if n < 4 { MemberState::Dead } else { MemberState::Alive };
                    let member = Member { state, ..member(name) };
                    it.membership(at_ms(now), &MembershipEvent { epoch: 0, change: Change::Updated, member });
                }
            }
            for effect in effects(&mut it) {
                match effect {
                    Effect::Ask { victim, seq, .. } => {
                        prop_assert!(!was_moving && it.transfers.is_empty());
                        open.push((victim.id, seq));
                    }
                    Effect::Transfer { victim, offer, claims, .. } => {
                        transfers.push((victim, offer, claims));
                    }
                    Effect::Push { jobs, .. } => {
                        acquired -= jobs.len();
                        for job in jobs {
                            prop_assert!(pushed.insert(job.spec.id));
                        }
                    }
                    Effect::Release { space } => acquired -= space,
                    _ => {}
                }
            }
            let asks: usize = it.asks.values().map(|ask| ask.max).sum();
            prop_assert!(it.asks.len() <= 2 && it.space == 0 && asks <= acquired);
            if it.may_ask() && !it.acquiring && it.asks.len() < 2 {
                prop_assert_eq!(it.choose(), None);
            }
        }
        it.handle(at_ms(720), Input::Close);
        while let Some(at) = it.poll_timeout() {
            it.handle_timeout(at);
            for effect in effects(&mut it) {
                if let Effect::Release { space } = effect {
                    acquired -= space;
                }
            }
        }
        prop_assert_eq!(acquired, 0);
    }
}
