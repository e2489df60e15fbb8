//! Tests each dispatcher rule by asserting its exact effects.

mod chunks;
mod claims;
mod permits;
mod polling;

use std::collections::BTreeSet;

use super::super::fixtures::{
    at_ms, claimed, digest_here, handler, handlers, id, job, node, numbers, owner, spec,
};
use super::*;
use crate::dispatch::deque::ServiceChange;
use crate::dispatch::executor::{Assignment, DepartedJob, ExecutorReport};
use crate::dispatch::placement::{EnqueueRefusal, RunsAt};
use crate::fair::{BlockedKinds, ClaimFilter, Limits, Rate, TenantOptions, TenantOptionsMap};
use crate::id::FencingToken;
use crate::job::obstacle::{ExcludedJobs, Obstacle};
use crate::job::{ClaimedJob, Due, Terms};
use crate::member::load::Load;
use crate::store::jobs::affinity::Claimed;
use crate::store::{Inserted, UnservedHandler, Upcoming};
use crate::wire::datagram::DatagramBody;

const NONE: [&str; 0] = [];

/// Returns a config that pops the newest job first, so that tests can distinguish the deque's two
/// ends.
fn newest_first(capacity: usize) -> DequeConfig {
    DequeConfig { capacity, front_age_max: Duration::from_secs(1), ..DequeConfig::default() }
}

/// Creates the dispatcher of node "a", which has found the store empty and polls it once per hour.
fn build(
    config: DequeConfig,
    here: HandlerSet,
    known: KnownHandlers,
    sharing: Sharing,
) -> Dispatcher {
    let polling = PollConfig { poll_interval: Duration::from_secs(3_600), ..PollConfig::default() };
    let mut it = Dispatcher::new(owner("a"), (config, polling), here, known, sharing, 1);
    it.handle_timeout(at_ms(0));
    find_nothing(&mut it, at_ms(0));
    it
}

fn new(config: DequeConfig) -> Dispatcher {
    build(config, handlers(&["digest"]), digest_here(), Sharing::default())
}

/// Creates the dispatcher of node "a", with a hash ring and five peers that run the same handler.
fn dispatcher(capacity: usize) -> Dispatcher {
    let mut it = new(newest_first(capacity));
    it.handle(at_ms(0), Input::Ring(ring()));
    let digest = handlers(&["digest"]).digest();
    members(&mut it, 0, ["b", "c", "d", "t", "u"].map(|name| (name, digest)));
    assert_eq!(effects(&mut it), [Effect::ReadUnserved { by: vec![digest], known: vec![] }]);
    it.handle(at_ms(0), Input::Unserved(Some(vec![])));
    it
}

/// Answers every claim, poll and steal as an empty mesh would.
fn find_nothing(it: &mut Dispatcher, now: Instant) {
    while let Some(effect) = it.poll_effect() {
        match effect {
            Effect::Claim { .. } => answer(it, now, []),
            Effect::CheckDue(_) => it.handle(now, Input::DueChecked(Some(Upcoming::default()))),
            Effect::FindWork { space } => it.handle(now, Input::Release(space)),
            _ => {}
        }
    }
}

/// Answers the claim in flight.
fn answer(it: &mut Dispatcher, now: Instant, jobs: impl IntoIterator<Item = ClaimedJob>) {
    let claimed = Claimed { jobs: jobs.into_iter().collect(), ..Claimed::default() };
    it.handle(now, Input::Claimed(Some(claimed)));
}

/// Sets the other members and the digests of their handlers.
fn members<const N: usize>(it: &mut Dispatcher, ms: u64, others: [(&str, HandlersDigest); N]) {
    let others = others.map(|(name, handlers)| {
        (node(name), PeerProfile { handlers, is_suspect: false, is_linked: true })
    });
    it.handle(at_ms(ms), Input::Members(others.into()));
}

fn ring() -> Arc<HashRing> {
    Arc::new(HashRing::from_members(["a", "b", "c", "d"].map(node), 8))
}

/// Returns an effect for each input of the executor, followed by the other effects.
fn effects(it: &mut Dispatcher) -> Vec<Effect> {
    let mut effects: Vec<_> = std::iter::from_fn(|| it.poll_effect()).collect();
    if let Some(Effect::Executor(mut inputs)) =
        effects.pop_if(|it| matches!(it, Effect::Executor(_)))
    {
        inputs.retain(|input| !matches!(input, executor::Input::Peers(_)));
        effects.splice(..0, inputs.into_iter().map(|input| Effect::Executor(vec![input])));
    }
    effects
}

/// Describes each effect in a few words. Consecutive `Nudge::WAKE` datagrams become a single "wake"
/// entry.
fn trace(it: &mut Dispatcher) -> Vec<String> {
    let mut trace: Vec<String> = effects(it).iter().map(describe).collect();
    trace.dedup_by(|next, last| next == "wake" && last == "wake");
    trace
}

fn describe(effect: &Effect) -> String {
    let note = |holds: bool, text: &str| if holds { format!(" {text}") } else { String::new() };
    match effect {
        Effect::Executor(inputs)
            if let [executor::Input::Run(Assignment { job, is_urgent, .. })] = &inputs[..] =>
        {
            let (started, urgent) =
                (note(job.started_in.is_some(), "started"), note(*is_urgent, "urgent"));
            format!("run {}{started}{urgent}", numbers([&job.spec.id])[0])
        }
        Effect::Executor(inputs) if let [executor::Input::Record(_)] = &inputs[..] => {
            "record".into()
        }
        Effect::Claim { request, after } => {
            let start = note(request.start > 0, &format!("start {}", request.start));
            format!("claim {}{start}{}", request.max, note(after.is_some(), "with completions"))
        }
        Effect::CheckDue(_) => "look".into(),
        Effect::FindWork { space } => format!("steal {space}"),
        Effect::Release(it) => format!("release {:?}", numbers(it.claims.iter().map(|it| &it.job))),
        Effect::Send(to, DatagramBody::SurplusHint { stealable }) => {
            format!("hint {to} {stealable}")
        }
        Effect::Send(_, body) if *body == Nudge::WAKE.into() => "wake".into(),
        Effect::Send(to, _) => format!("nudge {to}"),
        other => format!("{other:?}"),
    }
}

/// Returns the conditions of the claim among the effects.
fn claim_conditions(it: &mut Dispatcher) -> Arc<ClaimFilter> {
    let conditions = |effect| match effect {
        Effect::Claim { request, .. } => Some(request.except),
        _ => None,
    };
    effects(it).into_iter().find_map(conditions).expect("a claim")
}

fn offer(it: &mut Dispatcher, now: Instant, thief: &Owner, max: usize) -> OfferPlan {
    let plan = it.offer_up_to(now, thief, max, usize::MAX);
    it.advance(now);
    plan
}

fn report(it: &mut Dispatcher, now: Instant, report: ExecutorReport) {
    it.handle(now, Input::Reports(vec![report]));
}

fn set_pace(it: &mut Dispatcher, pace: ExecutorPace) {
    report(it, at_ms(0), ExecutorReport::Credit { more: 0, left: vec![], pace });
}

/// Pushes jobs as if an audit had recovered them, so that the acquired space is unaffected.
fn push(it: &mut Dispatcher, now: Instant, jobs: impl IntoIterator<Item = u64>) {
    let jobs = jobs.into_iter().map(job).collect();
    it.handle(now, Input::PushSorted { jobs, source: JobSource::Readopted });
}

fn release(it: &mut Dispatcher, space: usize) {
    it.handle(at_ms(0), Input::Release(space));
}

fn credit(it: &mut Dispatcher, now: Instant, n: usize) {
    report(it, now, ExecutorReport::Credit { more: n, left: vec![], pace: it.pace });
}

fn settle(it: &mut Dispatcher, now: Instant, thief: &Owner, offer: u64, taken: &[JobId]) {
    it.handle(now, Input::Settle { thief: thief.clone(), offer, taken: taken.to_vec() });
}

fn retaken(it: &mut Dispatcher, now: Instant, offer: u64, held: Option<&[Claim]>) {
    it.handle(now, Input::Retaken { offer, held: held.map(<[Claim]>::to_vec) });
}

fn inserted(
    it: &mut Dispatcher,
    now: Instant,
    plans: Vec<InsertPlan>,
    outcomes: impl Into<Vec<Inserted>>,
) {
    it.handle(now, Input::Inserted { plans, outcomes: Some(outcomes.into()) });
}

fn runs(effects: &[Effect]) -> Vec<u64> {
    numbers(effects.iter().filter_map(|effect| match effect {
        Effect::Executor(inputs) if let [executor::Input::Run(run)] = &inputs[..] => {
            Some(&run.job.spec.id)
        }
        _ => None,
    }))
}

fn nudge(to: &str) -> Effect {
    Effect::Send(node(to), Nudge::now(0).into())
}

fn offered(plan: &OfferPlan) -> Vec<u64> {
    numbers(plan.jobs.iter().map(|job| &job.spec.id))
}

fn claim(n: u64, token: u64) -> Claim {
    Claim { job: id(n), token: FencingToken(token) }
}

/// Returns a job whose routing key belongs to `owner`.
fn keyed(n: u64, owner: &str) -> JobSpec {
    let ring = ring();
    let mut keys = (0..1_000).map(|n| n.to_string());
    let key = keys.find(|key| ring.owner_of(key) == Some(&node(owner))).unwrap();
    JobSpec { key: Some(key.into()), ..spec(n) }
}

fn planned(it: &mut Dispatcher, now_ms: u64, jobs: &[JobSpec]) -> Vec<InsertPlan> {
    it.enqueue(at_ms(0), now_ms, jobs.iter().cloned()).unwrap()
}

fn plan(it: &mut Dispatcher, jobs: &[JobSpec]) -> Vec<(String, bool)> {
    let plans = planned(it, 1_000, jobs);
    plans.into_iter().map(|plan| (plan.affinity.to_string(), plan.claim)).collect()
}

#[test]
fn local_due_job_is_inserted_as_claimed_if_there_is_space() {
    let mut it = dispatcher(2);
    let jobs = [
        keyed(1, "b"),
        JobSpec { due: Due::At { unix_ms: 1_001 }, ..spec(2) },
        JobSpec { due: Due::At { unix_ms: 1_000 }, ..spec(3) },
        keyed(4, "a"),
        keyed(5, "a"),
    ];
    let expected = [("b", false), ("a", false), ("a", true), ("a", true), ("a", false)];
    assert_eq!(plan(&mut it, &jobs), expected.map(|(node, claim)| (node.into(), claim)));
    assert_eq!(it.reserved(), 2);
}

#[test]
fn new_job_never_overtakes_a_stored_job_of_the_same_priority() {
    let mut it = dispatcher(4);
    let with = |n, priority| JobSpec { priority, ..spec(n) };
    let jobs = (10..14).map(|n| claimed(with(n, 9), 1)).collect();
    it.handle(at_ms(0), Input::PushSorted { jobs, source: JobSource::Readopted });
    assert_eq!(insert(&mut it, at_ms(0), &[with(2, 3)]), [false], "the deque is full");
    credit(&mut it, at_ms(0), 1);
    let plans = planned(&mut it, 0, &[with(3, 2), with(4, 3), with(5, 4)]);
    assert_eq!([0, 1, 2].map(|n| plans[n].claim), [false, false, true]);
}

#[test]
fn stale_empty_claim_does_not_let_new_jobs_overtake_a_stored_job() {
    let mut it = dispatcher(8);
    let plans = planned(&mut it, 0, &[spec(1)]);
    it.handle(at_ms(4), Input::Nudged(Nudge::now(0)));
    inserted(&mut it, at_ms(5), plans, [Inserted::Unclaimed]);
    for (answered_ms, may_pass) in [(6, false), (7, true)] {
        answer(&mut it, at_ms(answered_ms), []);
        assert_eq!(planned(&mut it, 0, &[spec(answered_ms)])[0].claim, may_pass);
    }
}

#[test]
fn insert_sends_one_nudge_to_each_peer_that_owns_an_inserted_job() {
    let mut it = dispatcher(3);
    let later = JobSpec { due: Due::At { unix_ms: 9_000 }, ..keyed(7, "d") };
    let jobs = [
        keyed(1, "a"),
        keyed(2, "c"),
        keyed(3, "b"),
        keyed(4, "c"),
        keyed(5, "a"),
        keyed(6, "a"),
        later,
        keyed(8, "a"),
    ];
    let plans = planned(&mut it, 1_000, &jobs);
    assert_eq!(it.reserved(), 3);
    credit(&mut it, at_ms(5), 1);
    use Inserted::{Claimed, Duplicate, Unclaimed};
    let token = FencingToken(1);
    let outcomes = [
        Claimed(token),
        Unclaimed,
        Unclaimed,
        Unclaimed,
        Duplicate,
        Duplicate,
        Unclaimed,
        Unclaimed,
    ];
    inserted(&mut it, at_ms(7), plans, outcomes);
    let mut found = effects(&mut it);
    let nudges: Vec<_> = found.drain(1..4).collect();
    let later = Nudge { priority: 0, due_in: Duration::from_secs(8) }.into();
    assert_eq!(nudges, [nudge("b"), nudge("c"), Effect::Send(node("d"), later)]);
    assert_eq!(found.iter().map(describe).collect::<Vec<_>>(), ["run 1", "claim 1"]);
    assert_eq!((it.reserved(), it.queued(), it.budget.credits()), (0, 0, 0));
}

#[test]
fn job_claimed_under_a_lost_lease_is_not_run() {
    let mut it = dispatcher(8);
    let plans = planned(&mut it, 0, &[keyed(1, "a")]);
    push(&mut it, at_ms(0), [2, 3]);
    offer(&mut it, at_ms(0), &owner("t"), 1);
    assert_eq!((it.queued(), it.in_transit()), (1, 1));
    it.handle(at_ms(0), Input::LeaseLost);
    assert_eq!((it.queued(), it.in_transit(), it.reserved()), (0, 0, 1));
    credit(&mut it, at_ms(0), 1);
    effects(&mut it);
    inserted(&mut it, at_ms(0), plans, [Inserted::Claimed(FencingToken(1))]);
    assert_eq!((effects(&mut it), it.reserved(), it.queued()), (vec![], 0, 0));
}

#[test]
fn each_credit_sends_one_job_to_the_executor_with_its_waiting_time() {
    let mut it = dispatcher(8);
    it.handle(at_ms(10), Input::PushSorted { jobs: vec![job(1)], source: JobSource::Stolen });
    effects(&mut it);
    credit(&mut it, at_ms(25), 2);
    let run = executor::Input::Run(Assignment {
        is_limited: false,
        is_contended: false,
        needs_thread: false,
        cap: None,
        job: job(1),
        generation: Generation(1),
        waited: Duration::from_millis(15),
        stolen: true,
        is_urgent: false,
        has_credit: true,
    });
    assert_eq!(effects(&mut it), [Effect::Executor(vec![run])]);
    push(&mut it, at_ms(30), [2, 3]);
    assert_eq!(runs(&effects(&mut it)), [3], "the second credit waited for a job");
    assert_eq!((it.queued(), it.budget.credits(), it.counters().local_pops), (1, 0, 2));
}

#[test]
fn low_deque_triggers_one_steal_for_half_of_its_free_space() {
    let mut it = dispatcher(16);
    push(&mut it, at_ms(0), 0..4);
    assert_eq!(effects(&mut it), []);
    credit(&mut it, at_ms(0), 1);
    assert_eq!(runs(&effects(&mut it)), [3], "3 are still above the mark of 2");
    credit(&mut it, at_ms(0), 1);
    assert_eq!(trace(&mut it), ["run 2", "steal 7"]);
    credit(&mut it, at_ms(0), 5);
    assert_eq!(runs(&effects(&mut it)), [1, 0]);
    release(&mut it, 7);
    assert_eq!((effects(&mut it), it.acquired()), (vec![], 0), "nothing was found: no asking on");
    push(&mut it, at_ms(0), 10..12);
    assert_eq!(runs(&effects(&mut it)), [11, 10], "local work that never queues is no edge");
}

#[test]
fn successful_steal_is_followed_by_another_steal() {
    let mut it = dispatcher(16);
    assert_eq!(it.acquire_to_steal(at_ms(0)), 8);
    it.handle(
        at_ms(0),
        Input::PushSorted { jobs: vec![job(1), job(2)], source: JobSource::Stolen },
    );
    assert_eq!(trace(&mut it), ["steal 4"], "16 - 2 queued - 6 acquired, halved");
    release(&mut it, 10);
    assert_eq!((effects(&mut it), it.acquired()), (vec![], 0));
}

#[test]
fn steal_that_found_no_deque_space_starts_as_soon_as_space_is_freed() {
    let mut it = dispatcher(2);
    assert_eq!([(); 3].map(|()| it.acquire_to_steal(at_ms(0))), [1, 1, 0]);
    release(&mut it, 1);
    assert_eq!(trace(&mut it), ["steal 1"]);
    release(&mut it, 2);
    assert_eq!(effects(&mut it), []);
    push(&mut it, at_ms(0), 1..4);
    assert_eq!(it.acquire_to_steal(at_ms(0)), 0, "3 queued are above the mark");
}

#[test]
fn low_water_mark_is_capped_at_half_the_capacity() {
    let mut it = dispatcher(16);
    push(&mut it, at_ms(0), 0..8);
    it.handle(at_ms(0), Input::LowWater(7));
    assert_eq!(effects(&mut it), []);
    it.handle(at_ms(0), Input::LowWater(100));
    assert_eq!(trace(&mut it), ["steal 4"]);
    push(&mut it, at_ms(0), [8]);
    assert_eq!(it.acquire_to_steal(at_ms(0)), 0);
}

#[test]
fn victim_offers_half_of_its_jobs_up_to_the_requested_number_and_the_batch_size() {
    let config = DequeConfig { capacity: 100, max_steal_batch: 4, ..DequeConfig::default() };
    let mut it = new(config);
    members(&mut it, 0, [("t", handlers(&["digest"]).digest())]);
    push(&mut it, at_ms(0), 0..12);
    let sizes = [16, 3, 16, 16, 16, 16].map(|max| {
        let plan = offer(&mut it, at_ms(0), &owner("t"), max);
        (plan.offer, plan.jobs.len())
    });
    assert_eq!(sizes, [(1, 4), (2, 3), (3, 3), (4, 1), (5, 1), (0, 0)]);
    assert_eq!((it.queued(), it.in_transit()), (0, 12));
}

#[test]
fn victim_offers_no_more_jobs_than_would_even_out_the_two_loads() {
    let mut it = dispatcher(100);
    push(&mut it, at_ms(0), 0..12);
    let busy = |queued| Load { queued, running: 2, slots: 2, ..Load::default() };
    let mut offered =
        |theirs| it.surrender(at_ms(0), &owner("t"), 16, &busy(12), &busy(theirs)).jobs.len();
    assert_eq!(offered(12), 0);
    assert_eq!(offered(11), 0, "a job less is no reason");
    assert_eq!(offered(8), 2, "both have ten then");
    assert_eq!(offered(0), 5, "half of what is left is less than what would be even");
}

#[test]
fn offered_jobs_that_the_thief_did_not_take_are_requeued_in_their_old_order() {
    let mut it = dispatcher(8);
    push(&mut it, at_ms(0), 1..5);
    let plan = offer(&mut it, at_ms(1), &owner("t"), 9);
    assert_eq!((plan.offer, offered(&plan)), (1, vec![1, 2]));
    push(&mut it, at_ms(2), [5]);
    settle(&mut it, at_ms(3), &owner("t"), 1, &[id(2), id(99)]);
    assert_eq!((it.queued(), it.in_transit()), (4, 0));
    assert!(it.knows(&id(1)) && !it.knows(&id(2)));
    assert_eq!(it.counters().jobs_stolen_out, 1);
    let plan = offer(&mut it, at_ms(4), &owner("t"), 1);
    assert_eq!(offered(&plan), [1], "it is as old as it was");
}

#[test]
fn offer_can_be_settled_only_once_and_only_by_its_thief() {
    let mut it = dispatcher(8);
    push(&mut it, at_ms(0), 1..3);
    offer(&mut it, at_ms(0), &owner("t"), 9);
    let rebooted = Owner { generation: Generation(2), ..owner("t") };
    for other in [owner("u"), rebooted] {
        settle(&mut it, at_ms(0), &other, 1, &[id(1)]);
    }
    settle(&mut it, at_ms(0), &owner("t"), 7, &[id(1)]);
    assert_eq!(it.in_transit(), 1);
    settle(&mut it, at_ms(0), &owner("t"), 1, &[]);
    assert_eq!((it.in_transit(), it.queued()), (0, 2));
    settle(&mut it, at_ms(0), &owner("t"), 1, &[id(1)]);
    assert_eq!((it.queued(), it.counters().jobs_stolen_out), (2, 0));
}

#[test]
fn victim_requeues_only_the_jobs_reclaimed_from_an_expired_steal_offer() {
    let mut it = dispatcher(16);
    push(&mut it, at_ms(0), 1..7);
    offer(&mut it, at_ms(1), &owner("t"), 9);
    assert_eq!(it.poll_timeout(), Some(at_ms(5_001)));
    it.handle_timeout(at_ms(5_000));
    assert_eq!(effects(&mut it), []);
    it.handle_timeout(at_ms(5_001));
    let claims = vec![claim(1, 1), claim(2, 1), claim(3, 1)];
    assert_eq!(
        effects(&mut it),
        [Effect::Retake { offer: 1, request: Retake { owner: owner("a"), claims } }]
    );
    assert_eq!(it.poll_timeout(), Some(at_ms(30_000)), "the poll for unserved handlers");
    settle(&mut it, at_ms(5_002), &owner("t"), 1, &[id(3)]);
    assert_eq!(it.in_transit(), 3, "only the store knows the tokens now");
    retaken(&mut it, at_ms(5_003), 1, Some(&[claim(2, 2), claim(99, 2)]));
    assert_eq!((it.queued(), it.in_transit(), it.counters().jobs_stolen_out), (4, 0, 2));
    let back = offer(&mut it, at_ms(5_004), &owner("u"), 1).jobs.remove(0);
    assert_eq!(back, claimed(spec(2), 2));
    retaken(&mut it, at_ms(5_005), 1, Some(&[claim(1, 2)]));
    assert!(!it.knows(&id(1)), "a second answer is ignored");
}

#[test]
fn victim_retries_reclaiming_an_expired_offer_until_the_thief_replies() {
    let mut it = dispatcher(8);
    push(&mut it, at_ms(0), [1, 2]);
    offer(&mut it, at_ms(0), &owner("t"), 9);
    offer(&mut it, at_ms(0), &owner("u"), 9);
    it.handle_timeout(at_ms(5_000));
    assert_eq!(effects(&mut it).len(), 2);
    retaken(&mut it, at_ms(5_000), 1, None);
    retaken(&mut it, at_ms(5_000), 2, None);
    settle(&mut it, at_ms(5_500), &owner("u"), 2, &[id(2)]);
    assert_eq!(it.poll_timeout(), Some(at_ms(6_000)));
    it.handle_timeout(at_ms(6_000));
    let request = Retake { owner: owner("a"), claims: vec![claim(1, 1)] };
    assert_eq!(effects(&mut it), [Effect::Retake { offer: 1, request }]);
}

#[test]
fn waiting_thieves_are_notified_of_new_work_at_a_limited_rate() {
    let mut it = dispatcher(64);
    for thief in ["t", "u", "v"] {
        assert_eq!(offer(&mut it, at_ms(0), &owner(thief), 4).jobs, []);
    }
    let hint =
        |thief, stealable| Effect::Send(node(thief), DatagramBody::SurplusHint { stealable });
    credit(&mut it, at_ms(0), 1);
    push(&mut it, at_ms(0), [1]);
    assert_eq!(runs(&effects(&mut it)), [1], "an executor took it at once");
    push(&mut it, at_ms(1), [2]);
    assert_eq!(effects(&mut it), [hint("t", 1)], "one job, one thief");
    push(&mut it, at_ms(2), [3]);
    assert_eq!(effects(&mut it), [hint("t", 2), hint("u", 2)]);
    offer(&mut it, at_ms(3), &owner("u"), 1);
    it.handle(at_ms(3), Input::PeerEnded(node("v")));
    assert!(matches!(effects(&mut it)[..], [Effect::Claim { .. }]), "v may have left jobs behind");
    push(&mut it, at_ms(4), [4, 5]);
    assert_eq!(effects(&mut it), [], "t was told of 2, there are 3, u and v do not wait");
    push(&mut it, at_ms(1_002), [6]);
    assert_eq!(effects(&mut it), [hint("t", 4)]);
}

#[test]
fn closed_dispatcher_neither_runs_nor_offers_jobs() {
    let mut it = dispatcher(8);
    let plans = planned(&mut it, 0, &[keyed(9, "a")]);
    push(&mut it, at_ms(0), 1..5);
    offer(&mut it, at_ms(0), &owner("t"), 1);
    assert_eq!(it.close(), [claim(2, 1), claim(3, 1), claim(4, 1)]);
    credit(&mut it, at_ms(1), 4);
    assert_eq!(offer(&mut it, at_ms(1), &owner("u"), 4).jobs, []);
    assert_eq!(it.acquire_to_steal(at_ms(1)), 0);
    settle(&mut it, at_ms(1), &owner("t"), 1, &[]);
    push(&mut it, at_ms(1), [7]);
    inserted(&mut it, at_ms(1), plans, [Inserted::Claimed(FencingToken(1))]);
    assert_eq!(trace(&mut it), ["release [1]", "release [7]", "release [9]"]);
    assert_eq!(it.enqueue(at_ms(0), 0, [spec(10)].into_iter()), Err(EnqueueRefusal::Closed));
}

#[test]
fn closed_dispatcher_forwards_only_nudges_that_announce_a_job() {
    let mut it = dispatcher(8);
    it.close();
    it.handle(at_ms(0), Input::Nudged(Nudge::WAKE));
    assert_eq!(effects(&mut it), []);
    it.handle(at_ms(0), Input::Nudged(Nudge::now(0)));
    assert_eq!(effects(&mut it), [Effect::Send(node("b"), Nudge::WAKE.into())]);
}

#[test]
fn job_enqueued_by_a_handler_after_close_is_stored_for_another_node() {
    let mut it = dispatcher(8);
    credit(&mut it, at_ms(0), 4);
    it.close();
    effects(&mut it);
    let jobs = [spec(1), keyed(2, "a")];
    let plans = it.enqueue_of_handler(at_ms(0), 0, jobs.into_iter()).unwrap();
    assert!(plans.iter().all(|plan| !plan.claim && !plan.start()), "{plans:?}");
    let others = plans.iter().map(|plan| plan.affinity.to_string());
    let others: BTreeSet<String> = others.collect();
    assert!(!others.contains("a"), "{others:?}");
    inserted(&mut it, at_ms(1), plans, [Inserted::Unclaimed, Inserted::Unclaimed]);
    assert_eq!(effects(&mut it), others.iter().map(|to| nudge(to)).collect::<Vec<_>>());
    members(&mut it, 2, []);
    let plans = it.enqueue_of_handler(at_ms(2), 0, [spec(3)].into_iter()).unwrap();
    let [InsertPlan { affinity, claim: false, .. }] = &plans[..] else { panic!("{plans:?}") };
    assert_eq!(*affinity, node("a"), "nobody else runs it, and it waits in the store");
}

#[test]
fn failed_insert_no_longer_holds_deque_space_or_counts_as_in_flight() {
    let mut it = dispatcher(2);
    let plans = planned(&mut it, 0, &[spec(1), spec(2), keyed(3, "b")]);
    assert_eq!((it.reserved(), it.placement.in_flight()), (2, 3));
    it.handle(at_ms(0), Input::Inserted { plans, outcomes: None });
    assert_eq!((it.reserved(), it.placement.in_flight()), (0, 0));
    assert_eq!(effects(&mut it), []);
}

#[test]
fn first_nudge_is_immediate_and_later_ones_are_merged() {
    let mut it = dispatcher(2);
    let nudge_b = [nudge("b")];
    let insert = |it: &mut Dispatcher, ms| {
        let plans = planned(it, 0, &[keyed(1, "b")]);
        inserted(it, at_ms(ms), plans, [Inserted::Unclaimed]);
        effects(it)
    };
    assert_eq!(insert(&mut it, 10), nudge_b);
    assert_eq!(insert(&mut it, 10), []);
    assert_eq!(insert(&mut it, 11), []);
    assert_eq!(it.poll_timeout(), Some(at_ms(12)));
    it.handle_timeout(at_ms(12));
    assert_eq!(effects(&mut it), nudge_b);
    it.handle_timeout(at_ms(14));
    assert_eq!((effects(&mut it), it.poll_timeout()), (vec![], Some(at_ms(30_000))));
    assert_eq!(insert(&mut it, 15), nudge_b);
}

#[test]
fn offers_and_hints_cover_only_jobs_the_thief_can_run() {
    let mut it = dispatcher(9);
    let (mine, both) = (handlers(&["digest"]).digest(), handlers(&["archive", "digest"]));
    members(
        &mut it,
        0,
        [("b", handlers(&["archive"]).digest()), ("c", both.digest()), ("d", mine)],
    );
    let reads = effects(&mut it);
    assert_eq!(reads.len(), 2, "{reads:?}");
    push(&mut it, at_ms(1), 1..=4);
    for thief in ["b", "c"] {
        assert_eq!(
            offer(&mut it, at_ms(1), &owner(thief), 9).jobs,
            [],
            "what it runs is not known yet"
        );
    }
    effects(&mut it);
    it.handle(at_ms(2), Input::Handlers(both.digest(), Some(both.clone())));
    let hint =
        |thief, stealable| Effect::Send(node(thief), DatagramBody::SurplusHint { stealable });
    assert_eq!(effects(&mut it), [hint("c", 4)]);
    let of_b = handlers(&["archive"]);
    it.handle(at_ms(2), Input::Handlers(of_b.digest(), Some(of_b)));
    assert_eq!(effects(&mut it), [], "it runs nothing of this");
    assert_eq!(offered(&offer(&mut it, at_ms(3), &owner("c"), 9)), [1, 2]);
    assert_eq!(offer(&mut it, at_ms(3), &owner("b"), 9).jobs, []);
}

#[test]
fn keyed_jobs_that_a_thief_cannot_run_do_not_hide_other_jobs_from_it() {
    let known = ["archive", "digest"].map(|name| (handler(name), RunsAt::Here)).into();
    let (here, of_b) = (handlers(&["archive", "digest"]), handlers(&["archive"]));
    let mut it = build(newest_first(9), here, known, Sharing::default());
    it.handle(at_ms(0), Input::Ring(ring()));
    members(&mut it, 0, [("b", of_b.digest())]);
    it.handle(at_ms(0), Input::Handlers(of_b.digest(), Some(of_b)));
    assert_eq!(offer(&mut it, at_ms(0), &owner("b"), 9).jobs, []);
    let specs = [keyed(1, "a"), JobSpec { handler: handler("archive"), ..spec(2) }];
    let jobs = specs.into_iter().map(|spec| claimed(spec, 1)).collect();
    it.handle(at_ms(0), Input::PushSorted { jobs, source: JobSource::Readopted });
    it.handle_timeout(at_ms(0) + AFFINITY_WAIT / 2);
    assert!(trace(&mut it).contains(&"hint b 1".into()));
}

#[test]
fn jobs_that_no_node_can_run_trigger_only_one_query_for_unserved_handlers() {
    let config = DequeConfig::default();
    let known = [("digest", RunsAt::Here), ("archive", RunsAt::Elsewhere)];
    let known = known.map(|(name, at)| (handler(name), at)).into();
    let here = handlers(&["digest"]);
    let mut it = build(config, here.clone(), known, Sharing::default());
    let archive = |n| JobSpec { handler: handler("archive"), ..spec(n) };
    let plans = planned(&mut it, 0, &[archive(1), archive(2), spec(3)]);
    let shapes = plans.iter().map(|plan| (plan.affinity.as_str(), plan.claim));
    assert_eq!(shapes.collect::<Vec<_>>(), [("a", false), ("a", false), ("a", true)]);
    assert_ne!(it.poll_timeout(), Some(at_ms(0)), "the jobs are not stored yet");
    let token = FencingToken(1);
    use Inserted::{Claimed, Unclaimed};
    inserted(&mut it, at_ms(1), plans, [Unclaimed, Unclaimed, Claimed(token)]);
    assert_eq!((effects(&mut it), it.queued()), (vec![], 1), "nobody is nudged");
    assert_eq!(it.poll_timeout(), Some(at_ms(0)));
    it.handle_timeout(at_ms(1));
    let ask = |by: &[HandlersDigest], known| Effect::ReadUnserved { by: by.to_vec(), known };
    assert_eq!(effects(&mut it), [ask(&[here.digest()], vec![])]);
    let waiting = UnservedHandler { handler: handler("archive"), waiting: 2 };
    it.handle(at_ms(2), Input::Unserved(Some(vec![waiting])));
    let told = Effect::Service(ServiceChange::Unserved(handler("archive"), 2));
    assert_eq!(effects(&mut it), [told]);
    let plans = planned(&mut it, 3, &[archive(4)]);
    inserted(&mut it, at_ms(3), plans, [Unclaimed]);
    assert_eq!(it.poll_timeout(), Some(at_ms(30_001)), "it is known");
    let set = handlers(&["archive"]);
    members(&mut it, 1_500, [("b", set.digest())]);
    let mut by = vec![here.digest(), set.digest()];
    by.sort_unstable();
    assert_eq!(
        effects(&mut it),
        [Effect::ReadHandlers(set.digest()), ask(&by, vec![handler("archive")])]
    );
    it.handle(at_ms(1_501), Input::Unserved(Some(vec![])));
    let told = Effect::Service(ServiceChange::Served(handler("archive")));
    assert_eq!(effects(&mut it), [told]);
    it.handle(at_ms(1_501), Input::Handlers(set.digest(), None));
    assert_eq!(it.poll_timeout(), Some(at_ms(2_501)), "it is read again");
    it.handle_timeout(at_ms(2_501));
    assert_eq!(effects(&mut it), [Effect::ReadHandlers(set.digest())]);
    it.handle(at_ms(2_502), Input::Handlers(set.digest(), Some(set)));
    let looks = Effect::Send(node("b"), Nudge::WAKE.into());
    assert_eq!(effects(&mut it), [looks], "for what came while nobody was known to run it");
    it.handle_timeout(at_ms(2_504));
    let plans = planned(&mut it, 0, &[archive(5)]);
    assert_eq!(plans[0].affinity, node("b"));
    inserted(&mut it, at_ms(2_504), plans, [Unclaimed]);
    assert_eq!(effects(&mut it), [nudge("b")]);
}

#[test]
fn full_deque_evicts_its_lowest_priority_job_for_a_job_of_higher_priority() {
    let mut it = new(DequeConfig { steal_threshold: 0, ..newest_first(3) });
    let with = |n, priority| JobSpec { priority, ..spec(n) };
    let jobs = [with(1, 0), with(2, 1), with(3, 0)].map(|spec| claimed(spec, 1)).into();
    it.handle(at_ms(0), Input::PushSorted { jobs, source: JobSource::Readopted });
    let plans = planned(&mut it, 0, &[with(4, 0), with(5, 2)]);
    assert_eq!([plans[0].claim, plans[1].claim], [false, true], "0 does not give way to 0");
    assert_eq!(trace(&mut it), ["release [3]"]);
    assert_eq!((it.queued(), it.reserved()), (2, 1));
    it.handle(at_ms(0), Input::Nudged(Nudge::now(0)));
    assert_eq!(trace(&mut it), NONE);
    it.handle(at_ms(0), Input::Nudged(Nudge::now(1)));
    assert_eq!(trace(&mut it), ["release [1]", "claim 1"]);
    answer(&mut it, at_ms(0), [claimed(with(6, 1), 1)]);
    assert_eq!(trace(&mut it), NONE, "1 is the lowest here");
    it.close();
    it.handle(at_ms(0), Input::Nudged(Nudge::now(i16::MAX)));
    assert_eq!(trace(&mut it), NONE);
}

#[test]
fn nudge_for_a_delayed_job_carries_its_due_time() {
    let mut it = dispatcher(3);
    let due_at = |n, unix_ms| JobSpec { due: Due::At { unix_ms }, ..spec(n) };
    let to_b = JobSpec { due: Due::After { ms: 400 }, ..keyed(3, "b") };
    let plans = planned(&mut it, 1_000, &[due_at(1, 1_200), due_at(2, 1_050), to_b]);
    inserted(&mut it, at_ms(0), plans, [Inserted::Unclaimed; 3]);
    let after = |ms| Nudge { priority: 0, due_in: Duration::from_millis(ms) };
    assert_eq!(effects(&mut it), [Effect::Send(node("b"), after(400).into())]);
    it.handle_timeout(at_ms(49));
    assert_eq!((trace(&mut it).len(), it.poll_timeout()), (0, Some(at_ms(50))));
    it.handle_timeout(at_ms(50));
    assert_eq!(trace(&mut it), ["claim 1"]);
}

/// Creates the dispatcher of "a" with `slots` credits, and with the given limits for the tenant
/// "one" and the handler "digest".
fn limited(capacity: usize, slots: usize, tenant: TenantOptions, handler: Limits) -> Dispatcher {
    let named = [("one".parse().unwrap(), tenant)].into();
    let tenants = TenantOptionsMap { named, ..TenantOptionsMap::default() };
    let handlers_of = [(spec(0).handler, handler)].into();
    let sharing = Sharing { tenants, handlers: handlers_of, ..Sharing::default() };
    let config = newest_first(capacity);
    let here = handlers(&["digest"]);
    let mut it = build(config, here, digest_here(), sharing);
    credit(&mut it, at_ms(0), slots);
    effects(&mut it);
    it
}

fn of(n: u64, tenant: &str) -> JobSpec {
    JobSpec { tenant: tenant.parse().unwrap(), ..spec(n) }
}

/// Reports that a job has run and left the executor.
fn left(it: &Dispatcher, job: ClaimedJob) -> ExecutorReport {
    let left = DepartedJob {
        charged_to: Some(job.spec.id),
        job: Arc::new(job),
        is_urgent: false,
        ran: Some(Duration::from_millis(1)),
    };
    ExecutorReport::Credit { more: 1, left: vec![left], pace: it.pace }
}

fn leave(it: &mut Dispatcher, now: Instant, job: JobSpec) {
    report(it, now, left(it, claimed(job, 1)));
}

/// Inserts jobs as they are planned; returns which were claimed.
fn insert(it: &mut Dispatcher, now: Instant, jobs: &[JobSpec]) -> Vec<bool> {
    let plans = planned(it, 0, jobs);
    let claims: Vec<bool> = plans.iter().map(|plan| plan.claim).collect();
    let outcome = |claim: &bool| match claim {
        true => Inserted::Claimed(FencingToken(1)),
        false => Inserted::Unclaimed,
    };
    inserted(it, now, plans, claims.iter().map(outcome).collect::<Vec<_>>());
    claims
}

#[test]
fn job_blocked_by_a_limit_stays_in_the_store_until_the_limit_has_room() {
    let mut it = limited(8, 4, TenantOptions::new().concurrency(1), Limits::default());
    assert_eq!(insert(&mut it, at_ms(1), &[of(1, "one")]), [true]);
    assert_eq!(trace(&mut it), ["run 1"]);
    assert_eq!(it.obstacle(&of(2, "one"), false), Some(Obstacle::TenantLimit));
    let urgent = JobSpec { priority: 7, ..of(2, "one") };
    assert_eq!(insert(&mut it, at_ms(2), &[urgent, of(3, "other")]), [false, true]);
    assert_eq!(trace(&mut it), ["run 3"], "2 causes no claim, and holds up no other tenant");
    leave(&mut it, at_ms(3), of(3, "other"));
    assert_eq!(effects(&mut it), []);
    leave(&mut it, at_ms(4), of(1, "one"));
    assert_eq!(trace(&mut it), ["claim 2"]);
    answer(&mut it, at_ms(5), [2, 4].map(|n| claimed(of(n, "one"), 1)));
    assert_eq!(
        it.exclusions(),
        [(ExcludedJobs::Tenant(of(0, "one").tenant), Obstacle::TenantLimit)]
    );
    assert_eq!(claim_conditions(&mut it).tenants, [of(0, "one").tenant].into());
    answer(&mut it, at_ms(5), []);
    find_nothing(&mut it, at_ms(5));
    leave(&mut it, at_ms(6), of(4, "one"));
    assert_eq!(trace(&mut it), ["run 2"], "it is at its limit again: no claim would find more");
    leave(&mut it, at_ms(7), of(2, "one"));
    assert!(claim_conditions(&mut it).tenants.is_empty(), "a claim had left it out");
}

#[test]
fn deque_full_of_blocked_jobs_makes_room_for_others() {
    let mut it = limited(8, 4, TenantOptions::new().concurrency(1), Limits::default());
    let jobs = (1..=9).map(|n| claimed(of(n, "one"), 1)).collect();
    it.handle(at_ms(1), Input::PushSorted { jobs, source: JobSource::Readopted });
    assert_eq!((trace(&mut it), it.queued()), (vec!["run 9".into()], 8));
    it.handle(at_ms(2), Input::Nudged(Nudge::now(0)));
    assert_eq!(trace(&mut it), ["release [8, 7, 6, 5]", "claim 2"]);
    answer(&mut it, at_ms(3), [claimed(of(11, "other"), 1)]);
    assert_eq!(runs(&effects(&mut it)), [11]);
}

#[test]
fn rate_limited_job_starts_when_the_bucket_refills() {
    let second = Duration::from_secs(1);
    let rate = Limits { rate: Some(Rate { max: 2, per: second }), concurrency: None };
    let mut it = limited(8, 4, TenantOptions::new(), rate);
    push(&mut it, at_ms(0), 1..=4);
    assert_eq!(runs(&effects(&mut it)), [4, 3]);
    assert_eq!(it.poll_timeout(), Some(at_ms(500)));
    it.handle_timeout(at_ms(499));
    assert_eq!(effects(&mut it), []);
    it.handle_timeout(at_ms(500));
    assert_eq!((runs(&effects(&mut it)), it.poll_timeout()), (vec![2], Some(at_ms(1_000))));
}

#[test]
fn overloaded_tenant_is_rejected_until_its_queue_is_empty() {
    let options = TenantOptions::new().wait_max(Duration::from_millis(50));
    let mut it = limited(64, 0, options, Limits::default());
    let waited = |n, ms| {
        let due_for = Duration::from_millis(ms);
        ClaimedJob { due_for, ..claimed(of(n, "one"), 1) }
    };
    // The jobs have already waited in the store, and keep waiting in the deque.
    let jobs = vec![waited(1, 30), waited(2, 40), waited(3, 900)];
    it.handle(at_ms(0), Input::PushSorted { jobs, source: JobSource::Readopted });
    credit(&mut it, at_ms(21), 1);
    credit(&mut it, at_ms(121), 1);
    assert_eq!(runs(&effects(&mut it)), [3, 2]);
    let refusal = |it: &mut Dispatcher, ms, tenant: &str| {
        it.enqueue(at_ms(ms), 0, [of(9, tenant)].into_iter()).err()
    };
    let (tenant, waited) = ("one".parse().unwrap(), Duration::from_millis(40 + 121));
    let overloaded = EnqueueRefusal::Overloaded { tenant, waited };
    assert_eq!(refusal(&mut it, 999, "one"), Some(overloaded));
    assert_eq!(refusal(&mut it, 999, "other"), None);
    credit(&mut it, at_ms(1_000), 1);
    assert_eq!(runs(&effects(&mut it)), [1]);
    assert!(refusal(&mut it, 1_099, "one").is_some());
    assert_eq!(refusal(&mut it, 1_100, "one"), None, "none of it waits any more");
}

#[test]
fn job_left_in_the_store_extends_load_shedding_for_a_limited_time() {
    let options = TenantOptions::new().wait_max(Duration::from_millis(50));
    let mut it = limited(2, 0, options, Limits::default());
    let jobs = [1, 2, 3].map(|n| of(n, "one"));
    assert_eq!(insert(&mut it, at_ms(0), &jobs), [true, true, false]);
    credit(&mut it, at_ms(100), 1);
    credit(&mut it, at_ms(200), 1);
    assert_eq!(runs(&effects(&mut it)).len(), 2);
    // While other tenants have backlogs in the store, every claim is full, so the node never learns
    // that job 3 has left the store and started.
    let is_refused = |ms| it.enqueue(at_ms(ms), 0, [of(4, "one")].into_iter()).is_err();
    assert_eq!([499, 500].map(is_refused), [true, false], "the last one had waited for 200 ms");
}

#[test]
fn dispatcher_tracks_a_job_until_it_leaves_the_executor() {
    let mut it = dispatcher(8);
    push(&mut it, at_ms(0), [1]);
    credit(&mut it, at_ms(0), 1);
    assert_eq!((it.queued(), it.knows(&id(1))), (0, true));
    leave(&mut it, at_ms(1), spec(1));
    assert!(!it.knows(&id(1)));
}

#[test]
fn dispatcher_leaves_jobs_in_the_store_while_a_similar_job_blocks_a_thread() {
    let of = |n, tenant| claimed(of(n, tenant), 1);
    let mut it = new(newest_first(64));
    let jobs = vec![of(1, "loud"), of(2, "quiet")];
    it.handle(at_ms(0), Input::PushSorted { jobs, source: JobSource::Readopted });
    let kinds: BlockedKinds = [(of(0, "loud").spec.tenant.clone(), spec(0).handler)].into();
    report(&mut it, at_ms(1), ExecutorReport::BlockedKinds(kinds.clone()));
    assert_eq!(trace(&mut it), ["release [1]"]);
    assert_eq!(it.obstacle(&of(1, "loud").spec, false), Some(Obstacle::BlockedThread));
    it.handle(at_ms(2), Input::Nudged(Nudge::now(0)));
    assert_eq!(claim_conditions(&mut it).kinds, kinds);
    // A claim that was sent before the obstacle appeared can still return a blocked job.
    answer(&mut it, at_ms(2), [of(3, "loud"), of(4, "quiet")]);
    assert_eq!((trace(&mut it)[0].as_str(), it.queued()), ("release [3]", 2));
    report(&mut it, at_ms(3), ExecutorReport::BlockedKinds(BlockedKinds::new()));
    assert!(claim_conditions(&mut it).kinds.is_empty());
}

#[test]
fn dispatcher_leaves_jobs_in_the_store_while_their_handler_has_no_connection() {
    let mut it = new(newest_first(64));
    push(&mut it, at_ms(0), [1]);
    trace(&mut it);
    let unconnected: BTreeSet<_> = [spec(0).handler].into();
    it.handle(at_ms(1), Input::Unready(unconnected.clone(), Obstacle::NoConnection));
    assert_eq!((it.queued(), it.obstacle(&spec(1), false)), (0, Some(Obstacle::NoConnection)));
    assert_eq!(claim_conditions(&mut it).handlers, unconnected);
    answer(&mut it, at_ms(2), []);
    trace(&mut it);
    it.handle(at_ms(3), Input::Unready(BTreeSet::new(), Obstacle::NoConnection));
    assert!(claim_conditions(&mut it).handlers.is_empty());
}

fn starts(plans: &[InsertPlan]) -> Vec<bool> {
    plans.iter().map(InsertPlan::start).collect()
}

#[test]
fn job_is_inserted_as_started_if_the_executor_has_a_free_credit() {
    let mut it = dispatcher(8);
    credit(&mut it, at_ms(0), 2);
    let once = Terms { at_most_once: true, ..Terms::default() };
    let jobs = [JobSpec { terms: once, ..spec(1) }, spec(2), spec(3), spec(4)];
    let plans = planned(&mut it, 1_000, &jobs);
    assert_eq!(starts(&plans), [false, true, true, false], "there are two credits");
    assert_eq!(it.budget.credits(), 0, "they are kept");
    let token = FencingToken(1);
    let outcomes = [
        Inserted::Claimed(token),
        Inserted::Started(token),
        Inserted::Duplicate,
        Inserted::Claimed(token),
    ];
    inserted(&mut it, at_ms(0), plans, outcomes);
    assert_eq!(trace(&mut it), ["run 2 started", "run 4"], "the duplicate's credit is free again");
    assert_eq!((it.budget.credits(), it.queued()), (0, 1));
}

#[test]
fn job_is_not_inserted_as_started_if_it_might_have_to_wait() {
    let limits = Limits { concurrency: Some(1), ..Limits::default() };
    let sharing = Sharing { handlers: [(handler("digest"), limits)].into(), ..Sharing::default() };
    let (config, here) = (DequeConfig::default(), handlers(&["digest"]));
    let mut it = build(config, here, digest_here(), sharing);
    credit(&mut it, at_ms(0), 9);
    assert_eq!(starts(&planned(&mut it, 1_000, &[spec(1)])), [false], "its handler has a limit");
    let mut it = dispatcher(8);
    assert_eq!(starts(&planned(&mut it, 1_000, &[spec(1)])), [false], "nobody has a credit");
    credit(&mut it, at_ms(0), 1);
    let plans = planned(&mut it, 1_000, &[spec(2)]);
    it.handle(at_ms(0), Input::Inserted { plans, outcomes: None });
    assert_eq!(it.budget.credits(), 1, "the insert has failed");
}

#[test]
fn half_of_the_credits_are_reserved_for_a_claim_that_may_start_its_jobs() {
    let nudged = |it: &mut Dispatcher| {
        it.handle(at_ms(0), Input::Nudged(Nudge::now(0)));
        trace(it)
    };
    let mut it = new(newest_first(16));
    credit(&mut it, at_ms(0), 3);
    assert_eq!((nudged(&mut it), it.budget.credits()), (vec!["claim 4 start 2".into()], 1));
    let started = ClaimedJob { started_in: Some(Generation(1)), ..job(1) };
    answer(&mut it, at_ms(0), [started, job(2), job(3)]);
    assert_eq!(trace(&mut it)[..3], ["run 1 started", "run 3", "run 2"]);
    assert_eq!(nudged(&mut it), ["claim 4"], "there is no credit");

    for outcome in [None, Some(Claimed::default())] {
        let mut it = new(newest_first(16));
        credit(&mut it, at_ms(0), 1);
        assert_eq!(nudged(&mut it), ["claim 4 start 1"]);
        it.handle(at_ms(0), Input::Claimed(outcome));
        assert_eq!(it.budget.credits(), 1, "the claim has not used it");
    }

    // A crash suspect runs alone, so no request starts jobs while it runs.
    let mut it = new(newest_first(16));
    credit(&mut it, at_ms(0), 4);
    let suspect = ClaimedJob { is_suspect: true, ..job(1) };
    it.handle(
        at_ms(0),
        Input::PushSorted { jobs: vec![suspect.clone()], source: JobSource::Readopted },
    );
    assert_eq!(nudged(&mut it), ["run 1", "claim 4"]);
    assert_eq!(starts(&planned(&mut it, 0, &[spec(2)])), [false]);
    answer(&mut it, at_ms(0), []);
    find_nothing(&mut it, at_ms(0));
    let has_left = left(&it, suspect);
    report(&mut it, at_ms(0), has_left);
    assert_eq!(nudged(&mut it), ["claim 4 start 2"]);

    // With a per-node limit, a claim starts no jobs, because it may find some that the limit
    // blocks.
    let one = TenantOptions::new().concurrency(1);
    assert_eq!(nudged(&mut limited(16, 4, one, Limits::default())), ["claim 4"]);
}

#[test]
fn short_jobs_raise_the_capacity_and_low_water_mark() {
    let mut it = dispatcher(8);
    set_pace(&mut it, ExecutorPace { capacity: 100, low_water: 25, ..ExecutorPace::default() });
    push(&mut it, at_ms(0), 0..26);
    assert_eq!(effects(&mut it), []);
    credit(&mut it, at_ms(0), 1);
    assert_eq!(trace(&mut it), ["run 25", "steal 38"], "a quarter is left");
    release(&mut it, 38);
    set_pace(&mut it, ExecutorPace { capacity: 3, ..ExecutorPace::default() });
    assert_eq!(it.acquire_to_steal(at_ms(0)), 0, "it holds more than it should");
}

#[test]
fn spare_credits_are_not_used_to_start_jobs_in_an_insert_or_claim() {
    let mut it = dispatcher(8);
    set_pace(&mut it, ExecutorPace { spare_credits: 4, ..ExecutorPace::default() });
    credit(&mut it, at_ms(0), 5);
    assert_eq!(starts(&planned(&mut it, 0, &[spec(1), spec(2)])), [true, false]);
    it.handle(at_ms(0), Input::Nudged(Nudge::now(0)));
    assert_eq!(trace(&mut it), ["claim 1"]);
}

#[test]
fn job_of_an_idle_tenant_is_inserted_as_started_while_another_tenant_has_a_backlog() {
    let mut it = new(newest_first(64));
    set_pace(&mut it, ExecutorPace { slots: 4, is_batching: true, ..ExecutorPace::default() });
    let due_for = Duration::from_secs(1);
    let jobs = (10..30).map(|n| ClaimedJob { due_for, ..claimed(of(n, "loud"), 1) }).collect();
    it.handle(at_ms(0), Input::PushSorted { jobs, source: JobSource::Readopted });
    // At most half of the slots get urgent jobs, so the job of "z" is not started.
    for (n, tenant, is_started) in
        [(1, "loud", false), (2, "x", true), (3, "y", true), (4, "z", false)]
    {
        let plans = planned(&mut it, 0, &[of(n, tenant)]);
        assert_eq!(starts(&plans), [is_started], "{tenant}");
        let outcome = if is_started { Inserted::Started } else { Inserted::Claimed };
        inserted(&mut it, at_ms(0), plans, [outcome(FencingToken(1))]);
    }
    assert_eq!(trace(&mut it), ["run 2 started urgent", "run 3 started urgent"]);
}

#[test]
fn job_of_an_idle_tenant_starts_although_inserts_have_reserved_the_whole_deque() {
    let mut it = new(newest_first(2));
    set_pace(&mut it, ExecutorPace { slots: 4, ..ExecutorPace::default() });
    planned(&mut it, 0, &[of(1, "loud"), of(2, "loud")]);
    set_pace(&mut it, ExecutorPace { slots: 4, is_batching: true, ..ExecutorPace::default() });
    let plans = planned(&mut it, 0, &[of(3, "quiet")]);
    assert_eq!((starts(&plans), it.reserved()), (vec![true], 2));
    inserted(&mut it, at_ms(0), plans, [Inserted::Claimed(FencingToken(1))]);
    assert!(trace(&mut it).contains(&"release [3]".into()), "the store has not started the job");
}

#[test]
fn tenant_stops_going_through_the_store_once_a_whole_round_had_no_job_of_it() {
    for (priority, is_claimed) in [(0, true), (1, false)] {
        let mut it = new(newest_first(64));
        it.leave_in_store(at_ms(0), &of(1, "quiet"));
        it.handle(at_ms(1), Input::Nudged(Nudge::now(0)));
        assert_eq!(trace(&mut it), ["claim 16"]);
        let job = |n: u64| claimed(JobSpec { priority, ..of(10 + n, "loud") }, 1);
        answer(&mut it, at_ms(2), (0..16).map(job));
        assert_eq!(planned(&mut it, 3, &[of(2, "quiet")])[0].claim, is_claimed);
    }
}

#[test]
fn tenant_is_quiet_with_a_few_short_jobs_beside_others_until_it_is_ahead_of_its_share() {
    for (has_others, finished, ran_ms, started) in
        [(true, 1, 8, 7), (false, 1, 8, 1), (true, 20, 8, 1), (true, 1, 1_000, 1)]
    {
        let mut it = new(newest_first(64));
        push(&mut it, at_ms(0), has_others.then_some(99));
        let pace = ExecutorPace { slots: 64, is_batching: true, ..ExecutorPace::default() };
        set_pace(&mut it, pace);
        let starts_at_once = |it: &mut Dispatcher, n| {
            let plans = planned(it, 0, &[of(n, "quiet")]);
            let is_started = plans[0].start();
            let outcome = if is_started { Inserted::Started } else { Inserted::Claimed };
            inserted(it, at_ms(0), plans, [outcome(FencingToken(1))]);
            is_started
        };
        for _ in 0..finished {
            assert!(starts_at_once(&mut it, 0));
            let (job, ran) =
                (claimed(of(0, "quiet"), 1).into(), Some(Duration::from_millis(ran_ms)));
            let left = vec![DepartedJob { job, is_urgent: true, ran, charged_to: Some(id(0)) }];
            report(&mut it, at_ms(0), ExecutorReport::Credit { more: 0, left, pace });
        }
        assert_eq!((1..30).filter(|n| starts_at_once(&mut it, *n)).count(), started);
    }
}

#[test]
fn quiet_tenant_skips_a_stored_backlog_of_short_jobs() {
    for (service_us, is_started) in [(100, true), (1_000_000, false)] {
        let mut it = new(newest_first(64));
        set_pace(&mut it, ExecutorPace { slots: 4, service_us, ..ExecutorPace::default() });
        it.handle(at_ms(1), Input::Nudged(Nudge::now(0)));
        assert_eq!(trace(&mut it), ["claim 16"]);
        answer(&mut it, at_ms(2), (0..16).map(|n| claimed(of(n, ["x", "y"][n as usize % 2]), 1)));
        assert_eq!(starts(&planned(&mut it, 3, &[of(99, "quiet")])), [is_started]);
    }
}
