//! Tests the lease holder by asserting its exact effects.

use std::time::Duration;

use super::*;
use crate::dispatch::deque::fixtures::{at_ms, id, job, node, owner as first_owner};
use crate::id::FencingToken;
use crate::store::Holdings;

/// Returns the default configuration, in which a lease is valid for 14,235 ms and is renewed every
/// 5,000 ms.
fn config() -> LeaseConfig {
    LeaseConfig::default()
}

fn me(generation: u64) -> Owner {
    Owner { node: node("me"), generation: Generation(generation) }
}

fn registered(generation: u64) -> Registered {
    Registered { generation: Generation(generation), requeued: vec![], begun: 0, dead: vec![] }
}

/// Creates a holder of generation 3 that registered at 0 ms, and whose first request to list the
/// leases is in flight.
fn holder() -> LeaseHolder {
    let mut holder = LeaseHolder::new(config(), node("me"), registered(3), at_ms(0), 1, at_ms(0));
    holder.handle_timeout(at_ms(0));
    assert_eq!(effects(&mut holder), [Effect::ListLeases]);
    holder
}

fn effects(holder: &mut LeaseHolder) -> Vec<Effect> {
    std::iter::from_fn(|| holder.poll_effect()).collect()
}

/// Returns the pending effects, except for the listings of leases and claims.
fn own(holder: &mut LeaseHolder) -> Vec<Effect> {
    let mut own = effects(holder);
    own.retain(|effect| !matches!(effect, Effect::ListLeases | Effect::ListClaims { .. }));
    own
}

fn renewed(generation: u64, sent_ms: u64, answer: StoreResult<Vec<Claim>>) -> Input {
    Input::Renewed { generation: Generation(generation), sent_at: at_ms(sent_ms), answer }
}

fn renew(generation: u64, sent_ms: u64) -> Effect {
    Effect::Renew { generation: Generation(generation), sent_at: at_ms(sent_ms) }
}

fn deadline(generation: u64, ms: u64) -> Effect {
    Effect::SetDeadline { generation: Generation(generation), deadline: at_ms(ms) }
}

fn register(at_least: u64, over: u64) -> Effect {
    Effect::Register { at_least: Generation(at_least), over: Generation(over) }
}

/// Returns the cleanup effects that precede a new registration.
fn dropped() -> [Effect; 4] {
    [Effect::EndLease, Effect::ClearDeque, Effect::ForgetSteals, Effect::CancelHandlers]
}

fn forgotten(generation: Generation, sent_ms: u64, claim: Claim) -> Input {
    let holdings = Holdings { unstarted: vec![claim], running: vec![] };
    Input::Audited(Audit::new(generation, at_ms(sent_ms), holdings))
}

fn busy() -> StoreError {
    StoreError::Busy("full".into())
}

/// Creates a holder whose generation 3 was reaped, and which requested generation 4 at 6,000 ms.
fn registering() -> LeaseHolder {
    let mut holder = holder();
    holder.handle(at_ms(5_500), renewed(3, 5_000, Err(StoreError::LeaseLost(me(3)))));
    holder.handle(at_ms(6_000), Input::HandlersCancelled);
    own(&mut holder);
    holder
}

#[test]
fn only_a_successful_renewal_extends_the_lease_deadline() {
    let mut holder = holder();
    holder.handle_timeout(at_ms(5_000));
    assert_eq!(own(&mut holder), [renew(3, 5_000)]);
    holder.handle(at_ms(5_100), renewed(3, 5_000, Ok(vec![])));
    assert_eq!(own(&mut holder), [deadline(3, 19_235)]);
    holder.handle(at_ms(5_200), renewed(3, 5_000, Ok(vec![])));
    assert_eq!(own(&mut holder), [], "the deadline is where it was");
    holder.handle_timeout(at_ms(10_000));
    holder.handle(at_ms(10_100), renewed(3, 10_000, Err(busy())));
    holder.handle_timeout(at_ms(11_100));
    assert_eq!(own(&mut holder), [renew(3, 10_000), renew(3, 11_100)]);
}

#[test]
fn old_generation_is_cleaned_up_before_the_next_registers() {
    let mut holder = holder();
    holder.handle(at_ms(5_500), renewed(3, 5_000, Err(StoreError::LeaseLost(me(3)))));
    let lost = [Effect::Lost { reason: LossReason::Reaped }].into_iter().chain(dropped());
    assert_eq!(own(&mut holder), lost.collect::<Vec<_>>());
    holder.handle_timeout(at_ms(6_000));
    assert_eq!(own(&mut holder), [], "a handler may be polled yet");
    holder.handle(at_ms(6_000), Input::HandlersCancelled);
    assert_eq!(own(&mut holder), [register(4, 3)]);
    holder.handle(at_ms(6_001), Input::HandlersCancelled);
    assert_eq!(own(&mut holder), [], "once");
    let answer = Registered { requeued: vec![id(1)], dead: vec![id(2)], ..registered(4) };
    holder.handle(at_ms(6_500), Input::Registered(Ok(answer)));
    let requeued = Effect::Requeued { by: me(4), jobs: vec![id(1)], begun: 0, dead: vec![id(2)] };
    assert_eq!(
        own(&mut holder),
        [deadline(4, 20_235), requeued, Effect::GenerationChanged(Generation(4))],
        "the lease counts from when it was asked for"
    );
    assert_eq!(*holder.owner(), me(4));
}

#[test]
fn unrenewed_lease_expires_and_triggers_cleanup() {
    let mut holder = holder();
    holder.handle_timeout(at_ms(14_235));
    let lost = [Effect::Lost { reason: LossReason::Expired }].into_iter().chain(dropped());
    assert_eq!(own(&mut holder), lost.collect::<Vec<_>>());
}

#[test]
fn replies_for_an_older_generation_are_ignored() {
    let mut holder = registering();
    holder.handle(at_ms(6_500), Input::Registered(Ok(registered(4))));
    own(&mut holder);
    let claim = Claim { job: id(1), token: FencingToken(1) };
    holder.handle(at_ms(6_600), renewed(3, 5_000, Ok(vec![])));
    holder.handle(at_ms(6_600), renewed(3, 5_000, Err(StoreError::LeaseLost(me(3)))));
    let jobs = vec![job(1)];
    let generation = Generation(3);
    holder.handle(at_ms(6_600), Input::Readopted { generation, answer: Ok(jobs.clone()) });
    for ms in [21_000, 40_000] {
        holder.handle(at_ms(ms), forgotten(generation, ms, claim));
    }
    assert_eq!(own(&mut holder), []);

    let generation = Generation(4);
    for ms in [41_000, 60_000] {
        holder.handle(at_ms(ms), forgotten(generation, ms, claim));
    }
    assert_eq!(own(&mut holder), [Effect::Readopt { generation, claims: vec![claim] }]);
    holder.handle(at_ms(60_100), Input::Readopted { generation, answer: Ok(vec![]) });
    holder.handle(at_ms(60_100), Input::Readopted { generation, answer: Err(busy()) });
    assert_eq!(own(&mut holder), []);
    holder.handle(at_ms(60_100), Input::Readopted { generation, answer: Ok(jobs.clone()) });
    assert_eq!(own(&mut holder), [Effect::Adopt { jobs }]);
}

#[test]
fn a_registration_that_failed_is_tried_again_after_a_second() {
    let mut holder = registering();
    holder.handle(at_ms(6_500), Input::Registered(Err(busy())));
    holder.handle_timeout(at_ms(7_499));
    assert_eq!(own(&mut holder), []);
    holder.handle_timeout(at_ms(7_500));
    assert_eq!(own(&mut holder), [register(4, 3)]);
    holder.handle(at_ms(7_600), Input::Registered(Ok(registered(4))));
    let answered = [deadline(4, 21_735), Effect::GenerationChanged(Generation(4))];
    assert_eq!(own(&mut holder), answered, "counted from the second request");
}

#[test]
fn node_never_registers_again_after_another_process_has_taken_its_name() {
    let mut holder = registering();
    let taken = StoreError::Taken(node("me"), Generation(9));
    holder.handle(at_ms(6_500), Input::Registered(Err(taken)));
    assert_eq!(own(&mut holder), [Effect::Yield { to: Generation(9) }]);
    holder.handle(at_ms(7_000), Input::RegisterAgain { at_least: Generation(10) });
    holder.handle(at_ms(7_000), Input::HandlersCancelled);
    holder.handle_timeout(at_ms(60_000));
    assert_eq!(own(&mut holder), []);
}

#[test]
fn request_to_register_again_is_ignored_unless_the_node_holds_a_lease() {
    let again = |at_least| Input::RegisterAgain { at_least: Generation(at_least) };
    let mut holder = holder();
    holder.handle(at_ms(1_000), again(3));
    assert_eq!(own(&mut holder), [], "it has that one");
    holder.handle(at_ms(1_000), again(20));
    assert_eq!(own(&mut holder), dropped(), "no lease is lost by this");
    holder.handle(at_ms(1_000), again(30));
    holder.handle(at_ms(1_100), Input::HandlersCancelled);
    holder.handle(at_ms(1_100), again(30));
    assert_eq!(
        own(&mut holder),
        [register(20, 3)],
        "its outcome decides whether another is needed"
    );
    holder.handle(at_ms(1_200), Input::Registered(Ok(registered(20))));
    own(&mut holder);
    holder.handle(at_ms(1_300), again(30));
    assert_eq!(own(&mut holder), dropped());
}

#[test]
fn jobs_requeued_by_the_first_registration_are_reported() {
    let answer = Registered { requeued: vec![id(7)], ..registered(3) };
    let mut holder = LeaseHolder::new(config(), node("me"), answer, at_ms(0), 1, at_ms(0));
    let requeued = Effect::Requeued { by: me(3), jobs: vec![id(7)], begun: 0, dead: vec![] };
    assert_eq!(effects(&mut holder), [requeued]);
}

#[test]
fn unrenewed_peer_lease_is_reaped_unless_already_ended() {
    let other = first_owner("other");
    let row = |reaped| {
        let (gossip, process) = (None, None);
        LeaseRow {
            owner: other.clone(),
            renewals: 7,
            reaped,
            gossip,
            process,
            handlers: Default::default(),
            term: None,
        }
    };
    let mut holder = holder();
    holder.handle(at_ms(10), Input::Leases(Ok(vec![row(true)])));
    holder.handle(at_ms(15_775), Input::Leases(Ok(vec![row(true)])));
    assert_eq!(own(&mut holder), []);
    holder.handle(at_ms(15_775), Input::Leases(Ok(vec![row(false)])));
    holder.handle(at_ms(20_000), Input::Leases(Err(busy())));
    holder.handle(at_ms(31_540), Input::Leases(Ok(vec![row(false)])));
    assert_eq!(
        own(&mut holder),
        [Effect::Reap { owner: other.clone(), renewals: 7, ended: false }]
    );
    let reaped = Reaped { buffered: vec![id(1)], interrupted: vec![id(2)], dead: vec![] };
    let answer = |answer| Input::Reaped { owner: other.clone(), answer };
    holder.handle(at_ms(31_600), answer(Err(busy())));
    holder.handle(at_ms(31_600), answer(Ok(None)));
    assert_eq!(own(&mut holder), []);
    holder.handle(at_ms(31_600), answer(Ok(Some(reaped.clone()))));
    let nudge =
        |due_in| Effect::Nudge(holder.owner().node.clone(), Nudge { due_in, ..Nudge::WAKE });
    let reaped = Effect::Reaped { from: other.clone(), reaped };
    let expected = [nudge(Duration::ZERO), nudge(LEASE_EXPIRY_DELAY), reaped];
    assert_eq!(own(&mut holder), expected);
}

#[test]
fn peer_leases_are_monitored_during_registration() {
    let mut holder = registering();
    holder.handle(at_ms(7_000), Input::Member(node("other"), MemberState::Dead));
    assert_eq!(effects(&mut holder), [Effect::ListLeases]);
    let next = holder.poll_timeout().unwrap();
    assert!(next <= at_ms(7_000) + Duration::from_secs(5), "{next:?}");
}

#[test]
fn node_renews_its_lease_early_to_learn_which_job_was_cancelled() {
    let mut holder = holder();
    holder.handle(at_ms(100), Input::JobCancelled);
    assert_eq!(own(&mut holder), []);
    holder.handle_timeout(at_ms(1_000));
    assert_eq!(own(&mut holder), [renew(3, 1_000)], "not one for each that is cancelled");
    let claim = Claim { job: id(1), token: FencingToken(2) };
    holder.handle(at_ms(1_001), renewed(3, 1_000, Ok(vec![claim])));
    assert_eq!(own(&mut holder), [deadline(3, 15_235), Effect::Cancelled(vec![claim])]);
    holder.handle(at_ms(2_500), Input::JobCancelled);
    holder.handle_timeout(at_ms(2_500));
    assert_eq!(own(&mut holder), [renew(3, 2_500)], "at once");
}

#[test]
fn failed_store_request_triggers_an_early_lease_renewal() {
    let mut holder = holder();
    holder.handle(at_ms(2_000), Input::RequestFailed);
    holder.handle_timeout(at_ms(2_000));
    assert_eq!(own(&mut holder), [renew(3, 2_000)]);
}

#[test]
fn audit_repairs_nothing_while_the_node_has_no_lease() {
    let mut holder = registering();
    let claim = Claim { job: id(1), token: FencingToken(1) };
    for ms in [21_000, 40_000] {
        holder.handle(at_ms(ms), forgotten(Generation(3), ms, claim));
    }
    assert_eq!(own(&mut holder), []);
}
