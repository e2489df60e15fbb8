//! Tests that each job invariant detects a violation.

use std::time::Duration;

use super::deque_space::DequeSpaceBounded;
use super::{
    attempts, cancelled, charges, debounce, expired, families, jobs_bounded, limits,
    no_stale_write, one_owner, paused, prerequisites, silence, ticks, tokens_grow, unique,
};
use crate::dispatch::deque::fixtures::{claimed, id, node, owner, spec};
use crate::dispatch::deque::{DequeConfig, Input, JobSource};
use crate::dispatch::executor::{self, Serial};
use crate::dispatch::lease::LeaseConfig;
use crate::dispatch::polling::PollConfig;
use crate::dispatch::steal::StealConfig;
use crate::fair::{Sharing, TenantOptions, TenantOptionsMap};
use crate::id::{FencingToken, Generation, Owner, QueueName};
use crate::job::{Due, JobSpec, JobState, Prerequisite, RetryPolicy, Terms};
use crate::machine::Machine;
use crate::member::load::Load;
use crate::membership::SwimConfig;
use crate::schedule::ticks::job_id;
use crate::schedule::{CatchUp, ScheduleRecord, ScheduleRun, ScheduleSource};
use crate::sim::jobs::{
    HandlerPoll, JobKind, JobsConfig, Message, Output as JobsOutput, Periodic, SimStoreCall,
};
use crate::sim::machines::Output;
use crate::sim::network::Faults;
use crate::sim::state::JobPlan;
use crate::sim::store::{Applied, RowChange};
use crate::sim::world::{Invariant, Swap, Transition, World};
use crate::store::flows::mailbox::ChildKind;
use crate::store::{ClaimStatus, LeaseRow, Leases};
use crate::time::Instant;

fn world() -> World {
    world_with(1, Sharing::default())
}

fn world_with(slots: usize, sharing: Sharing) -> World {
    let config = JobsConfig {
        deque: DequeConfig { capacity: 4, ..DequeConfig::default() },
        steal: StealConfig::default(),
        polling: PollConfig::default(),
        lease: LeaseConfig::with_term(Duration::from_secs(3)).unwrap(),
        steal_rate: 10,
        slots,
        shards: 1,
        sharing,
        retry: RetryPolicy::default(),
        drift_ppm: 0,
        chunks: None,
    };
    World::mesh_with_jobs(1, SwimConfig::default(), config, Faults::none(), 1)
}

fn held(state: JobState, owner: &str, token: u64) -> ClaimStatus {
    let (owner, token) = (Some(node(owner)), FencingToken(token));
    ClaimStatus { state, owner, token, is_cancelled: false, crashes: 0, replaced_by: None }
}

fn change(before: Option<ClaimStatus>, after: ClaimStatus) -> RowChange {
    RowChange { job: id(1), before, after: Some(after) }
}

/// Builds an applied request that made `changes` while the nodes in `live` held leases.
fn applied(live: &[(&str, u64)], changes: Vec<RowChange>) -> Applied {
    let lease = |(name, generation): &(&str, u64)| LeaseRow {
        owner: Owner { node: node(name), generation: Generation(*generation) },
        renewals: 1,
        gossip: None,
        process: None,
        reaped: false,
        handlers: Default::default(),
        term: None,
    };
    Applied {
        call: SimStoreCall::Leases(Leases),
        leases: live.iter().map(lease).collect(),
        changes,
    }
}

#[test]
fn invariant_detects_a_fencing_token_issued_to_two_owners() {
    let (world, mut rule) = (world(), one_owner::OneOwner::default());
    let live = [("a", 1), ("b", 1)];
    let to = |name, token| applied(&live, vec![change(None, held(JobState::Claimed, name, token))]);
    assert_eq!(rule.check_store(&world, &to("a", 1)), Ok(()));
    assert_eq!(rule.check_store(&world, &to("b", 2)), Ok(()));
    assert!(rule.check_store(&world, &to("b", 1)).unwrap_err().contains("has"));
    let dead = applied(&[], vec![change(None, held(JobState::Claimed, "a", 3))]);
    assert!(rule.check_store(&world, &dead).unwrap_err().contains("no lease"));
    let nobodys = ClaimStatus { owner: None, ..held(JobState::Running, "a", 4) };
    let nobodys = applied(&live, vec![change(None, nobodys)]);
    assert!(rule.check_store(&world, &nobodys).unwrap_err().contains("held by None"));
}

#[test]
fn invariant_detects_a_token_that_does_not_grow_or_a_change_to_a_finished_job() {
    let (world, mut rule) = (world(), tokens_grow::TokensGrow);
    let mut check =
        |before, after| rule.check_store(&world, &applied(&[], vec![change(Some(before), after)]));
    let at = |owner, token| held(JobState::Claimed, owner, token);
    assert_eq!(check(at("a", 1), at("b", 2)), Ok(()));
    assert_eq!(check(at("a", 1), held(JobState::Running, "a", 1)), Ok(()));
    assert!(check(at("a", 2), at("a", 1)).is_err(), "it shrinks");
    assert!(check(at("a", 1), at("b", 1)).is_err(), "it changes hands by one token");
    let ended = ClaimStatus { owner: None, ..held(JobState::Succeeded, "a", 1) };
    assert!(check(ended.clone(), ClaimStatus { state: JobState::Queued, ..ended }).is_err());
}

/// `NoStaleWrite` and `TokensGrow` both make an exception for debouncing. This test pins down
/// exactly which writes the exception allows.
#[test]
fn invariants_allow_only_the_writes_needed_to_replace_a_debounced_job() {
    use JobState::{Cancelled, Claimed, Dead, Failed, Queued, Running, Scheduled, Succeeded};
    let world = world();
    let unowned = |state| ClaimStatus { owner: None, ..held(state, "a", 1) };
    let replaced = |state, by| ClaimStatus { replaced_by: Some(id(by)), ..unowned(state) };
    // Checks a change made by a request that does not finish any attempt.
    let is_allowed = |before: ClaimStatus, after: ClaimStatus| {
        let applied = applied(&[], vec![change(Some(before), after)]);
        no_stale_write::NoStaleWrite.check_store(&world, &applied).is_ok()
            && tokens_grow::TokensGrow.check_store(&world, &applied).is_ok()
    };
    let states = [Scheduled, Queued, Claimed, Running, Failed, Succeeded, Dead, Cancelled];
    for (before, after) in states.into_iter().flat_map(|before| states.map(|it| (before, it))) {
        let expected = matches!(
            (before, after),
            (Scheduled | Queued | Claimed | Failed, Scheduled)
                | (Scheduled, Succeeded | Dead | Cancelled)
                | (Dead, Dead)
                | (Cancelled, Cancelled)
        );
        assert_eq!(is_allowed(unowned(before), replaced(after, 2)), expected, "{before}, {after}");
        let new_token = ClaimStatus { token: FencingToken(2), ..replaced(after, 2) };
        assert!(!is_allowed(unowned(before), new_token), "{before}, {after}");
    }
    assert!(!is_allowed(replaced(Dead, 2), replaced(Dead, 3)), "it is replaced twice");
    assert!(!is_allowed(replaced(Dead, 2), unowned(Dead)), "its replacement is undone");
    assert!(!is_allowed(unowned(Dead), ClaimStatus { crashes: 1, ..replaced(Dead, 2) }));

    let without_key = applied(&[], vec![change(Some(unowned(Dead)), replaced(Dead, 2))]);
    let seen = debounce::DebouncedJobs::default().check_store(&world, &without_key);
    assert!(seen.unwrap_err().contains("has no debounce key"));
}

/// Checks `rule` against an event in which the only host produced `outputs`.
fn check(rule: &mut impl Invariant, world: &World, outputs: &[Output]) -> Result<(), String> {
    rule.check(&Transition { world, host: 0, outputs })
}

#[test]
fn invariant_detects_a_deque_that_exceeds_its_capacity() {
    let (mut world, mut rule) = (world(), DequeSpaceBounded::default());
    assert_eq!(check(&mut rule, &world, &[]), Ok(()));
    let jobs = (1..=5).map(|n| claimed(spec(n), 1)).collect();
    let dispatcher =
        &mut world.hosts[0].machines.as_mut().unwrap().jobs.as_mut().unwrap().dispatcher;
    let input = Input::PushSorted { jobs, source: JobSource::Stolen };
    dispatcher.handle(Instant::ZERO, input);
    assert!(check(&mut rule, &world, &[]).unwrap_err().contains("of 4"));
}

#[test]
fn invariant_detects_an_executor_holding_more_than_two_jobs_per_slot() {
    let (mut world, mut rule) = (world(), jobs_bounded::JobsBounded);
    assert_eq!(check(&mut rule, &world, &[]), Ok(()));
    let jobs = world.hosts[0].machines.as_mut().unwrap().jobs.as_mut().unwrap();
    for n in 1..=3 {
        let input = assign(claimed(JobSpec { handler: JobKind::Common.handler(), ..spec(n) }, 1));
        jobs.executor.handle(Instant::ZERO, input);
    }
    assert!(check(&mut rule, &world, &[]).unwrap_err().contains("jobs in hand: 3"));
}

#[test]
fn invariant_detects_a_job_that_starts_more_often_than_its_attempt_limit() {
    let (world, mut rule) = (world(), attempts::AttemptLimit::default());
    let mut begin = |n, terms| {
        let job = claimed(JobSpec { terms, max_attempts: 2, ..spec(n) }, 1).into();
        check(
            &mut rule,
            &world,
            &[Output::Jobs(JobsOutput::Polled(HandlerPoll { job, first: true }))],
        )
    };
    let once = Terms { at_most_once: true, ..Terms::default() };
    assert_eq!([begin(1, Terms::default()), begin(1, Terms::default())], [Ok(()), Ok(())]);
    assert!(begin(1, Terms::default()).unwrap_err().contains("3 times of 2"));
    assert_eq!(begin(2, once.clone()), Ok(()));
    assert!(begin(2, once).unwrap_err().contains("2 times of 1"));
}

#[test]
fn invariant_detects_a_cancelled_job_that_starts_under_a_later_claim() {
    let (world, mut rule) = (world(), cancelled::CancelledJobs::default());
    let marked = ClaimStatus { is_cancelled: true, ..held(JobState::Running, "a", 3) };
    assert_eq!(rule.check_store(&world, &applied(&[], vec![change(None, marked)])), Ok(()));
    let mut begin = |token| {
        let poll = HandlerPoll { job: claimed(spec(1), token).into(), first: true };
        check(&mut rule, &world, &[Output::Jobs(JobsOutput::Polled(poll))])
    };
    assert_eq!(begin(3), Ok(()), "its start was committed before");
    assert!(begin(4).unwrap_err().contains("is begun by"));
}

#[test]
fn invariant_detects_the_start_of_a_job_that_was_cancelled_before_it_ran() {
    let (world, mut rule) = (world(), cancelled::CancelledJobs::default());
    let expired = ClaimStatus { owner: None, ..held(JobState::Cancelled, "a", 1) };
    assert_eq!(rule.check_store(&world, &applied(&[], vec![change(None, expired)])), Ok(()));
    let poll = HandlerPoll { job: claimed(spec(1), 1).into(), first: true };
    let begun = check(&mut rule, &world, &[Output::Jobs(JobsOutput::Polled(poll))]);
    assert!(begun.unwrap_err().contains("is begun by"));
}

/// Builds an applied request in which the only host inserts `spec`.
fn inserted(world: &mut World, spec: JobSpec) -> Applied {
    let job = spec.id;
    let spec = JobSpec { handler: JobKind::Common.handler(), ..spec };
    let jobs = world.hosts[0].machines.as_mut().unwrap().jobs.as_mut().unwrap();
    let plans = jobs.dispatcher.enqueue(Instant::ZERO, 0, [spec].into_iter()).unwrap();
    let mut pending = crate::dispatch::deque::PendingInserts::default();
    pending.push(plans, job);
    let mut batch = pending.take().remove(0);
    let insert = batch.request(owner("a"));
    let new = RowChange { job, ..change(None, held(JobState::Scheduled, "a", 0)) };
    Applied { call: SimStoreCall::Insert(batch, insert), ..applied(&[], vec![new]) }
}

#[test]
fn invariant_detects_the_start_of_an_expired_job() {
    let started = || applied(&[], vec![change(None, held(JobState::Running, "a", 1))]);
    for (after_ms, says) in [(99, None), (100, Some("has expired"))] {
        let (mut world, mut rule) = (world(), expired::ExpiredJobs::default());
        let terms = Terms { expires: Some(Due::After { ms: 100 }), ..Terms::default() };
        let inserted = inserted(&mut world, JobSpec { terms, ..spec(1) });
        assert_eq!(rule.check_store(&world, &inserted), Ok(()));
        world.run_for(Duration::from_millis(after_ms));
        let seen = rule.check_store(&world, &started()).err();
        assert_eq!(seen.is_some(), says.is_some(), "{seen:?}");
        assert!(says.is_none_or(|says| seen.unwrap().contains(says)));
        assert_eq!(rule.check_store(&world, &started()), Ok(()), "it was begun before");
    }
}

#[test]
fn invariant_detects_two_unfinished_jobs_with_the_same_unique_key() {
    let (mut world, mut rule) = (world(), unique::UniqueJobs::default());
    let terms = Terms { unique: Some("k".into()), ..Terms::default() };
    // No node has this handler, so the job stays unfinished.
    let first = world.submit(0, JobPlan { kind: JobKind::New, ..JobPlan::default() });
    world.run_for(Duration::from_millis(100));
    let mut insert = |world: &mut World, job| {
        let inserted = inserted(world, JobSpec { terms: terms.clone(), ..spec(job) });
        rule.check_store(world, &inserted)
    };
    assert_eq!((first, insert(&mut world, 1)), (id(1), Ok(())));
    assert!(insert(&mut world, 2).unwrap_err().contains("has its unique key"));
    assert_eq!(insert(&mut world, 1), Ok(()), "there is no second job");
    world.cancel(first);
    world.run_for(Duration::from_millis(100));
    assert_eq!(insert(&mut world, 3), Ok(()));
}

fn assign(job: crate::job::ClaimedJob) -> executor::Input {
    executor::Input::Run(executor::Assignment {
        job,
        is_limited: false,
        is_contended: false,
        needs_thread: false,
        cap: None,
        generation: Generation(1),
        waited: Duration::ZERO,
        stolen: false,
        is_urgent: false,
        has_credit: true,
    })
}

/// Starts job number `n`, counted from 0, on the only host.
fn begin(world: &mut World, n: u64) {
    let jobs = world.hosts[0].machines.as_mut().unwrap().jobs.as_mut().unwrap();
    let (handler, arguments) = (JobKind::Common.handler(), "\"20s\"".into());
    let run = assign(claimed(JobSpec { handler, arguments, ..spec(n) }, 1));
    let may_run = executor::Input::StartAnswered { serial: Serial(n), may_run: true };
    for input in [run, may_run] {
        jobs.handle(Instant::ZERO, Message::Executor(input));
    }
}

#[test]
fn invariant_detects_a_crash_counted_against_a_job_that_did_not_run_alone() {
    let (mut world, mut rule) =
        (world_with(2, Sharing::default()), charges::ChargedAlone::default());
    let me = world.hosts()[0].id.clone();
    let ran = ClaimStatus { owner: Some(me), ..held(JobState::Running, "a", 1) };
    let charged = ClaimStatus { owner: None, crashes: 1, ..held(JobState::Queued, "a", 2) };
    let crash = applied(&[], vec![change(Some(ran), charged)]);
    begin(&mut world, 0);
    begin(&mut world, 1);
    assert_eq!(check(&mut rule, &world, &[]), Ok(()));
    assert!(rule.check_store(&world, &crash).unwrap_err().contains("ran beside it"));
}

#[test]
fn invariant_detects_a_job_that_starts_before_its_prerequisite_has_succeeded() {
    let mut world = world();
    let after = Some([Prerequisite { job: id(2), must_succeed: true }].into());
    let terms = Terms { after, ..Terms::default() };
    let inserted = inserted(&mut world, JobSpec { terms, ..spec(1) });
    let started = || applied(&[], vec![change(None, held(JobState::Running, "a", 1))]);
    for (ends, says) in [
        (None, Some("before")),
        (Some(JobState::Succeeded), None),
        (Some(JobState::Dead), Some("depends on")),
    ] {
        let mut rule = prerequisites::PrerequisitesFirst::default();
        assert_eq!(rule.check_store(&world, &inserted), Ok(()));
        if let Some(state) = ends {
            let end = RowChange { job: id(2), ..change(None, held(state, "a", 1)) };
            assert_eq!(rule.check_store(&world, &applied(&[], vec![end])), Ok(()));
        }
        let seen = rule.check_store(&world, &started()).err();
        assert_eq!(seen.is_some(), says.is_some(), "{seen:?}");
        assert!(says.is_none_or(|says| seen.unwrap().contains(says)));
    }
}

#[test]
fn invariant_detects_a_tenant_that_exceeds_its_concurrency_limit() {
    let others = TenantOptions::new().concurrency(1);
    let tenants = TenantOptionsMap { others, ..TenantOptionsMap::default() };
    let mut world = world_with(2, Sharing { tenants, ..Sharing::default() });
    let mut begin = |n| {
        begin(&mut world, n);
        check(&mut limits::Limits, &world, &[])
    };
    assert_eq!(begin(0), Ok(()));
    assert!(begin(1).unwrap_err().contains("2 handlers of `default` run"));
}

#[test]
fn invariant_detects_a_job_claimed_for_a_paused_tenant() {
    use crate::store::limits::pauses::{PauseChange, PauseGate};

    let (mut world, plan) = (world(), JobPlan::default());
    let job = world.submit(0, plan.clone());
    world.run_for(Duration::from_millis(100));
    let given = RowChange { job, before: None, after: Some(held(JobState::Claimed, "a", 1)) };
    let check =
        |world: &World| paused::PausedQueues.check_store(world, &applied(&[], vec![given.clone()]));
    assert_eq!(check(&world), Ok(()));
    world.pause_gate(&PauseGate::tenant(&plan.tenant, PauseChange::UntilResumed));
    assert!(check(&world).unwrap_err().contains("its gate is paused"));
}

#[test]
fn invariant_detects_a_job_claimed_from_a_paused_queue() {
    let mut world = world();
    let job = world.submit(0, JobPlan::default());
    world.run_for(Duration::from_millis(100));
    let claimed = held(JobState::Claimed, "a", 1);
    let started = held(JobState::Running, "a", 1);
    let given = RowChange { job, before: None, after: Some(claimed.clone()) };
    let started = RowChange { job, before: Some(claimed), after: Some(started) };
    for change in [given, started] {
        let check = |world: &World| {
            paused::PausedQueues.check_store(world, &applied(&[], vec![change.clone()]))
        };
        world.set_paused(QueueName::default_queue(), false);
        assert_eq!(check(&world), Ok(()));
        world.set_paused(QueueName::default_queue(), true);
        assert!(check(&world).unwrap_err().contains("its queue is paused"));
    }
    let ran = held(JobState::Running, "a", 1);
    let marked = ClaimStatus { is_cancelled: true, ..ran.clone() };
    let cancel = applied(&[], vec![RowChange { job, before: Some(ran), after: Some(marked) }]);
    assert_eq!(paused::PausedQueues.check_store(&world, &cancel), Ok(()));
}

#[test]
fn invariant_detects_a_steal_request_in_an_idle_mesh() {
    let (mut world, mut rule) = (world(), silence::IdleMeshSilent::default());
    let me = world.hosts()[0].me().clone();
    let steal = [Output::Jobs(JobsOutput::Steal(me, 1, 1, Load::default()))];
    let work = applied(&[], vec![change(None, held(JobState::Claimed, "a", 1))]);
    assert_eq!(rule.check_store(&world, &work), Ok(()));
    assert_eq!(check(&mut rule, &world, &steal), Ok(()), "there was work just now");
    world.run_for(Duration::from_secs(3_600));
    assert!(check(&mut rule, &world, &[]).is_ok());
    assert!(check(&mut rule, &world, &steal).unwrap_err().contains("no job changed"));
}

#[test]
fn invariant_detects_lost_duplicated_and_spurious_schedule_ticks() {
    let periodic = Periodic { every_ms: 10, takes_ms: 1, is_unique: false };
    let definition = periodic.define("s", CatchUp::Skip, ScheduleSource::Added);
    let at = |cursor_ms| ScheduleRecord::define(None, &definition, cursor_ms);
    let check = |before, after, jobs: &[(u64, bool)]| {
        let jobs = jobs.iter().map(|(ms, is_new)| (job_id("common", "s", *ms), *is_new)).collect();
        ticks::TicksOnce.check_swap(&world(), &Swap { before: Some(before), after, jobs })
    };
    assert_eq!(check(at(10), at(30), &[(20, true), (30, true)]), Ok(()));
    let listed = ScheduleRecord { last_run: Some(ScheduleRun { at_ms: 10, job: id(1) }), ..at(10) };
    for (before, after, jobs, error) in [
        (at(10), at(30), &[(30, true)][..], "passes the runs"),
        (at(10), at(10), &[(20, true)], "passes the runs"),
        (at(10), at(20), &[(20, false)], "enqueued again"),
        (at(20), at(10), &[], "returns from 20 to 10"),
        (ScheduleRecord { paused_ms: Some(5), ..at(10) }, at(20), &[(20, true)], "paused"),
        (at(10), listed, &[], "has no job"),
    ] {
        let found = check(before, after, jobs).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn invariant_detects_jobs_that_start_out_of_order_while_a_flow_is_unwound() {
    let (mut world, mut rule) = (world(), families::UnwoundFamilies::default());
    let [flow, next, unrelated, child, undo] =
        [Some("s"), Some("s"), Some("t"), None, None].map(|key| {
            let terms = Terms { serial: key.map(Into::into), ..Terms::default() };
            world.import(JobPlan { terms, ..JobPlan::default() }, node("a"))
        });
    let tied = [(child, (flow, ChildKind::Attached)), (undo, (flow, ChildKind::Undo))];
    world.with_jobs_mut().store.parents.extend(tied);
    let mut start = |job| {
        let started = RowChange { job, ..change(None, held(JobState::Running, "a", 1)) };
        rule.check_store(&world, &applied(&[], vec![started]))
    };
    assert!(start(child).unwrap_err().contains("is compensated"));
    assert!(start(undo).unwrap_err().contains("Attached of"));
    assert!(start(next).unwrap_err().contains("Undo of"));
    assert_eq!(start(unrelated), Ok(()));
}
