//! Tests races of signals, children and compensations with timeouts, cancellation, crashes and a
//! flaky store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};

use meshwork_protocol::flow::notes::listed;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{JobState, Terms};
use meshwork_protocol::sim::invariants::finished;
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript};
use meshwork_protocol::sim::{Faults, JobPlan, RUNS, StoreFaults, World, for_seeds};
use meshwork_protocol::store::flows::mailbox::{Arrival, ReadMailbox};
use meshwork_protocol::store::flows::signals::{PostSignal, Posted, Receiver};
use meshwork_protocol::store::limits::rules::Limit;
use meshwork_protocol::store::{CountJobs, NewJob, ReadJob, ReadSteps, RunNow, StepRecord};

use super::jobs_common::{calm, ms, settle_store, small, swim, unlink_some};

#[test]
fn flows_under_faults_succeed_or_are_undone_without_losing_or_repeating_a_signal() {
    let seen_states = AtomicU32::new(0);
    for_seeds(RUNS / 4, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::lossy(0.1), 3);
        unlink_some(&mut world, seed);
        world.allow_false_deaths();
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.06);
        let mut sent = BTreeMap::<JobId, BTreeSet<String>>::new();
        for _ in 0..90 {
            let (host, recent) = (rng.usize(..3), rng.choice(sent.keys().rev().take(3).copied()));
            match (rng.u32(..30), recent) {
                _ if world.hosts()[host].machines.is_none() => world.start(host),
                (0, _) => world.crash(host),
                (1, _) if !world.is_paused(host) => world.pause(host),
                (2..=9, _) if world.is_paused(host) => world.resume(host),
                (10, Some(job)) => world.cancel(job),
                (..=25, Some(job)) => {
                    let id = rng.u8(..4).to_string();
                    if world.signal(host, &go(job, &id)) == Posted::Stored(job) {
                        sent.entry(job).or_default().insert(id);
                    }
                }
                _ => {
                    let play = AttemptScript { attempts: vec![(ms(0), AttemptAction::Flow)] };
                    sent.insert(
                        world.submit(host, JobPlan { play, ..JobPlan::default() }),
                        [].into(),
                    );
                }
            }
            // Some signals arrive after a flow has checked its mailbox, but before it is suspended.
            world.run_for(ms(if rng.bool() { rng.u64(..8) } else { rng.u64(..300) }));
        }
        settle_flows(&mut world);
        for (job, sent) in sent {
            seen_states.fetch_or(1 << check(&mut world, job, &sent).number(), Ordering::Relaxed);
        }
    });
    assert_eq!(seen_states.into_inner().count_ones(), 3, "flows succeed, die and are cancelled");
}

/// The simulator's invariants check the order of the compensations. `settle_store` checks that
/// nothing deadlocks.
#[test]
fn flow_families_are_compensated_in_order_under_random_faults() {
    let (retries, nested_compensations) = (AtomicU32::new(0), AtomicU32::new(0));
    for_seeds(RUNS / 4, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::lossy(0.1), 3);
        unlink_some(&mut world, seed);
        world.allow_false_deaths();
        world.set_limit("k".into(), Limit::new().concurrency(rng.u32(1..4)));
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.06);
        let mut flows = Vec::new();
        for turn in 0..150 {
            let (host, mut tied) = (rng.usize(..3), world.child_jobs());
            tied.retain(|job| world.status_of(job).is_some());
            let is_open = |job: &JobId| world.status_of(job).is_some_and(|it| !it.state.is_final());
            let open: Vec<JobId> = flows.iter().chain(&tied).copied().filter(is_open).collect();
            match (rng.u32(..40), rng.choice(open), rng.choice(tied)) {
                _ if world.hosts()[host].machines.is_none() => world.start(host),
                _ if turn % 20 == 0 => {
                    let serial = rng.choice(["a", "b"]).map(Into::into);
                    let terms =
                        Terms { serial, limit: rng.bool().then(|| "k".into()), ..Terms::default() };
                    let play = AttemptScript { attempts: vec![(ms(0), AttemptAction::Flow)] };
                    flows.push(world.submit(host, JobPlan { play, terms, ..JobPlan::default() }));
                }
                (0, ..) => world.crash(host),
                (1..=4, Some(job), _) => world.cancel(job),
                (5..=20, Some(job), _) => _ = world.ask(&go(job, &turn.to_string())),
                (21.., _, Some(job)) => {
                    retries.fetch_add(world.retry(job).into(), Ordering::Relaxed);
                }
                _ => {}
            }
            world.run_for(ms(if rng.bool() { rng.u64(..8) } else { rng.u64(..300) }));
        }
        settle_flows(&mut world);
        for flow in flows {
            let is_undone = |job: JobId| world.status_of(&job.child("outer 0")).is_some();
            if is_undone(flow) && is_undone(flow.child("parts 0")) {
                nested_compensations.fetch_add(1, Ordering::Relaxed);
                assert!(!world.retry(flow));
            }
        }
    });
    assert!(retries.into_inner() > 0 && nested_compensations.into_inner() > 0);
}

/// The simulator's invariants check the replays, the slots and the limits.
#[test]
fn generated_flows_lose_no_signal_across_suspend_continue_halt_and_rewind() {
    let seen = [const { AtomicU32::new(0) }; 4];
    let [resumed, continued, rewound, halted] = &seen;
    for_seeds(RUNS / 4, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::lossy(0.1), 3);
        unlink_some(&mut world, seed);
        world.allow_false_deaths();
        world.set_limit("k".into(), Limit::new().concurrency(rng.u32(1..4)));
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.06);
        let (mut flows, mut sent) = (Vec::new(), BTreeMap::<JobId, BTreeSet<String>>::new());
        for turn in 0..150 {
            let (host, tied) = (rng.usize(..3), world.child_jobs());
            let is_open = |job: &JobId| world.status_of(job).is_some_and(|it| !it.state.is_final());
            let open: Vec<JobId> = flows.iter().chain(&tied).copied().filter(is_open).collect();
            match (rng.u32(..60), rng.choice(open), rng.choice(tied)) {
                _ if world.hosts()[host].machines.is_none() => world.start(host),
                _ if turn % 15 == 0 => {
                    let serial = ["a", "b"].get(rng.usize(..6)).map(|it| (*it).into());
                    let terms =
                        Terms { serial, limit: rng.bool().then(|| "k".into()), ..Terms::default() };
                    let play = AttemptScript {
                        attempts: vec![(ms(0), AttemptAction::Script(rng.u32(..)))],
                    };
                    flows.push(world.submit(host, JobPlan { play, terms, ..JobPlan::default() }));
                }
                (0, ..) => world.crash(host),
                (1, ..) if !world.is_paused(host) => world.pause(host),
                (2..=18, ..) if world.is_paused(host) => world.resume(host),
                (2, Some(job), _) => world.cancel(job),
                (3..=6, _, Some(job)) => _ = world.retry(job),
                (7..=14, Some(job), _) | (15..=18, _, Some(job)) => {
                    if let Some(step) = rng.choice(listed(&world.ask(&ReadSteps::all(job)))) {
                        rewound.fetch_add(world.rewind(job, &step.name).into(), Ordering::Relaxed);
                    }
                }
                (19..=24, ..) => _ = halted.fetch_add(resume_halted(&mut world), Ordering::Relaxed),
                (_, Some(job), _) => {
                    let id = rng.u8(..12).to_string();
                    assert_eq!(world.ask(&go(job, &id)), Posted::Stored(job));
                    sent.entry(job).or_default().insert(id);
                }
                _ => {}
            }
            world.run_for(ms(if rng.bool() { rng.u64(..8) } else { rng.u64(..200) }));
        }
        settle_flows(&mut world);
        resumed.fetch_add(world.resumptions(), Ordering::Relaxed);
        for (job, sent) in sent {
            check_signals(&mut world, job, &sent);
            continued.fetch_add((!world.past_steps(&job).is_empty()).into(), Ordering::Relaxed);
        }
    });
    assert!(seen.iter().all(|it| it.load(Ordering::Relaxed) > 0), "{seen:?}");
}

/// The simulator's invariants check that a flow passes its unread signals on to its successor.
#[test]
fn signals_reach_a_flow_or_its_successors_once_and_in_order() {
    let passed = AtomicU32::new(0);
    for_seeds(RUNS / 4, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::lossy(0.1), 3);
        world.allow_false_deaths();
        let play = AttemptScript { attempts: vec![(ms(0), AttemptAction::Flow)] };
        let terms = Terms { unique: Some("k".into()), ..Terms::default() };
        let first = world.submit(0, JobPlan { play, terms, ..JobPlan::default() });
        world.run_for(ms(500));
        let spec = world.ask(&ReadJob { job: first }).unwrap().spec;
        let to = Receiver::Holder {
            handler: spec.handler.clone(),
            tenant: spec.tenant.clone(),
            unique: "k".into(),
        };
        let job = NewJob { affinity: spec.origin.clone(), spec, claim: false, start: false };
        let signal =
            |id: &str| PostSignal { to: to.clone(), successor: Some(job.clone()), ..go(first, id) };

        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.06);
        let mut sent = Vec::new();
        for id in (0..10).map(|n| n.to_string()) {
            match rng.usize(..3) {
                host if world.hosts()[host].machines.is_none() => world.start(host),
                host if rng.u8(..10) == 0 => world.crash(host),
                _ => {}
            }
            sent.extend((world.ask(&signal(&id)) != Posted::Unknown).then_some(id));
            world.run_for(ms(rng.u64(..300)));
        }
        settle_flows(&mut world);

        // Resend each signal, because the reply to a duplicate names the flow that received it. The
        // last signals may have no receiver, because a dead flow gets no successor.
        let mut flows = Vec::new();
        for id in &sent {
            if let Posted::Stored(flow) = world.ask(&signal(id)) {
                flows.push(flow);
            }
        }
        let count = flows.len();
        flows.dedup();
        let steps: Vec<_> = flows.iter().flat_map(|it| world.ask(&ReadSteps::all(*it))).collect();
        assert_eq!(received(&steps), sent[..count]);
        passed.fetch_add((flows.len() > 2).into(), Ordering::Relaxed);
    });
    assert!(passed.into_inner() > 0);
}

fn resume_halted(world: &mut World) -> u32 {
    let jobs = world.wanted().map(|(job, _)| *job).chain(world.child_jobs()).collect();
    let resumed = world.ask(&RunNow { jobs, only_halted: true });
    if !resumed.is_empty() {
        world.announce(0);
    }
    resumed.len().try_into().unwrap()
}

/// Ends all faults, and resumes halted flows until all jobs have finished.
fn settle_flows(world: &mut World) {
    calm(world);
    for _ in 0..120 {
        if world.hosts()[0].machines.is_none() {
            world.start(0);
        }
        resume_halted(world);
        world.run_for(ms(500));
        let counts = world.ask(&CountJobs);
        if finished(world).is_ok()
            && JobState::ALL.iter().all(|it| it.is_final() || counts.of(*it) == 0)
        {
            break;
        }
    }
    settle_store(world);
}

fn go(job: JobId, id: &str) -> PostSignal {
    let (to, signal) = (Receiver::Job { job }, "go".parse().unwrap());
    PostSignal { to, signal, id: id.into(), payload: id.into(), start: None, successor: None }
}

fn received(steps: &[StepRecord]) -> Vec<&str> {
    let results = steps.iter().filter_map(|step| step.result.as_deref());
    let arrivals = results.filter_map(|json| serde_json::from_str::<Arrival<'_>>(json).ok());
    arrivals.filter(|it| it.source.0 == "signal go").map(|it| it.values[0].get()).collect()
}

fn check_signals(world: &mut World, job: JobId, sent: &BTreeSet<String>) {
    let steps = [world.past_steps(&job), world.ask(&ReadSteps::all(job))].concat();
    let mail = world.ask(&ReadMailbox { job });
    let unread = mail.iter().filter(|it| it.pending).map(|it| &*it.id);
    let mut all: Vec<&str> = received(&steps).into_iter().chain(unread).collect();
    all.sort_unstable();
    assert!(all.iter().eq(sent), "{job}: {all:?} of {sent:?}");
}

fn check(world: &mut World, job: JobId, sent: &BTreeSet<String>) -> JobState {
    check_signals(world, job, sent);
    let steps = world.ask(&ReadSteps::all(job));
    let state = world.status_of(&job).unwrap().state;
    let mut ends = Vec::new();
    for name in ["parts", "inner", "outer"] {
        let record = world.ask(&ReadJob { job: job.child(&format!("{name} 0")) });
        let is_stored = steps.iter().any(|step| *step.name == *name);
        let exists = is_stored && (name == "parts" || state != JobState::Succeeded);
        assert_eq!(record.is_some(), exists, "{job}: {name}");
        ends.extend(record.map(|record| record.summary.finished_ms));
    }
    assert!(ends.is_sorted(), "{job}: {ends:?}");
    state
}
