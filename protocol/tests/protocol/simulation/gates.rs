//! Compares the order of work on a node that has several gates with a reference scheduler.

use std::collections::VecDeque;

use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::fair::{Limits, Sharing, TenantOptions};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{JobState, Terms};
use meshwork_protocol::sim::jobs::{
    AttemptAction, AttemptScript, JobKind, JobsConfig, SimStoreCall,
};
use meshwork_protocol::sim::{Faults, HostIx, JobPlan, StoreFaults, World, for_seeds};
use meshwork_protocol::store::CountJobs;

use super::jobs_common::{mail, ms, settle, small, swim};

const SLOTS: usize = 8;
const TENANTS: [&str; 3] = ["a", "b", "c"];

/// A host without handlers, and the node that runs the jobs.
const OUTSIDE: HostIx = 0;
const NODE: HostIx = 1;

/// The lanes: a capped queue, a handler with a limit, a blocking handler, and one without a gate.
const MAIL: usize = 0;
const LIMITED: usize = 1;
const BLOCKING: usize = 2;
const FREE: usize = 3;

fn mesh(seed: u64, caps: [usize; 4], weights: [u32; 3]) -> World {
    let mut sharing = Sharing { threads: caps[BLOCKING] as u32, ..Sharing::default() };
    sharing.queues.insert(Some(mail()), caps[MAIL] as u32);
    let limits = Limits { concurrency: Some(caps[LIMITED] as u32), rate: None };
    sharing.handlers.insert(JobKind::Rare.handler(), limits);
    sharing.blocking.push(JobKind::New.handler());
    for (name, weight) in TENANTS.into_iter().zip(weights) {
        sharing.tenants.named.insert(name.parse().unwrap(), TenantOptions::new().weight(weight));
    }
    let config = JobsConfig { deque: DequeConfig::default(), slots: SLOTS, sharing, ..small() };
    let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::none(), 0);
    for (host, kinds) in
        [&[][..], &[JobKind::Common, JobKind::Rare, JobKind::New]].iter().enumerate()
    {
        world.add(&format!("n{host}"), &["10.0.0.1:7946"]);
        world.deploy(host, kinds);
        world.start(host);
    }
    world.run_for(ms(3_000));
    world
}

fn plan(tenant: usize, lane: usize, length_ms: u64) -> JobPlan {
    JobPlan {
        play: AttemptScript { attempts: vec![(ms(length_ms), AttemptAction::Succeed)] },
        tenant: TENANTS[tenant].parse().unwrap(),
        kind: [JobKind::Common, JobKind::Rare, JobKind::New, JobKind::Common][lane],
        terms: Terms { queue: (lane == MAIL).then(mail), ..Terms::default() },
        ..JobPlan::default()
    }
}

fn flood(world: &mut World, host: HostIx, jobs: usize, plan: &JobPlan) -> Vec<JobId> {
    let jobs = (0..jobs).map(|_| world.submit(host, plan.clone())).collect();
    world.run_for(ms(20));
    jobs
}

fn begun(world: &World, jobs: &[JobId]) -> usize {
    world.wanted().filter(|(id, job)| job.begun.is_some() && jobs.contains(id)).count()
}

/// A tenant's jobs in one lane. They arrive steadily, and faster than they can run.
#[derive(Clone, Debug)]
struct Stream {
    tenant: usize,
    lane: usize,
    length_ms: u64,
    every_ms: u64,
}

/// Returns how many jobs of each stream start within `time_ms` under the documented order, on a node
/// that needs no store. Each tenant's use of the slots, and of each gate, is counted separately.
fn reference(streams: &[Stream], caps: [usize; 4], weights: [u32; 3], time_ms: u64) -> Vec<u64> {
    let (mut started, mut running) = (vec![0; streams.len()], VecDeque::<(u64, usize)>::new());
    let (mut of_slots, mut of_gates) = ([0; 3], [[0; 3]; 4]);
    for now in (0..time_ms).step_by(10) {
        running.retain(|(until, _)| *until > now);
        while running.len() < SLOTS {
            let due = |at: usize| started[at] * streams[at].every_ms;
            let has_room = |lane| running.iter().filter(|it| it.1 == lane).count() < caps[lane];
            let open =
                (0..streams.len()).filter(|at| due(*at) <= now && has_room(streams[*at].lane));
            let by_slots = |at: &usize| (of_slots[streams[*at].tenant], due(*at));
            let Some(next) = open.clone().min_by_key(by_slots) else { break };
            let lane = streams[next].lane;
            let at_gate = open.filter(|at| lane != FREE && streams[*at].lane == lane);
            let next = at_gate.min_by_key(|at| of_gates[lane][streams[*at].tenant]).unwrap_or(next);
            let Stream { tenant, length_ms, .. } = streams[next];
            of_slots[tenant] += 6 * length_ms / u64::from(weights[tenant]);
            of_gates[lane][tenant] += 6 * length_ms / u64::from(weights[tenant]);
            started[next] += 1;
            running.push_back((now + length_ms, lane));
        }
    }
    started
}

/// Each stream gets its slots in the reference to within 1.5 of 8, and at least a third of them. A
/// stream's jobs start in order, so that also bounds the age of its oldest waiting job.
#[test]
fn shares_at_several_gates_match_a_reference_scheduler() {
    const TIME_MS: u64 = 20_000;
    let compare = |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let caps = [rng.usize(1..=2), rng.usize(1..=2), rng.usize(1..=2), SLOTS];
        let weights = [(); 3].map(|()| rng.u32(1..=3));
        let mut streams = Vec::new();
        for (tenant, lane) in (0..3).flat_map(|tenant| (0..4).map(move |lane| (tenant, lane))) {
            let length_ms = 100 * rng.u64(1..=3);
            let every_ms = length_ms / caps[lane] as u64;
            streams.extend((rng.u8(..3) > 0).then_some(Stream {
                tenant,
                lane,
                length_ms,
                every_ms,
            }));
        }
        let (mut world, restarts) = (mesh(seed, caps, weights), seed % 2 == 0);
        let mut jobs = vec![Vec::new(); streams.len()];
        for now in (0..TIME_MS).step_by(50) {
            for (stream, jobs) in streams.iter().zip(&mut jobs) {
                while jobs.len() as u64 * stream.every_ms <= now {
                    jobs.push(
                        world.submit(OUTSIDE, plan(stream.tenant, stream.lane, stream.length_ms)),
                    );
                }
            }
            if restarts && now == TIME_MS / 2 {
                world.retire(NODE);
                world.start(NODE);
            }
            world.run_for(ms(50));
        }
        let begun: Vec<_> =
            world.wanted().filter(|it| it.1.begun.is_some()).map(|it| *it.0).collect();
        let slots = |jobs: u64, stream: &Stream| (jobs * stream.length_ms) as f64 / TIME_MS as f64;
        let expected = reference(&streams, caps, weights, TIME_MS);
        let got =
            jobs.iter().map(|jobs| jobs.iter().filter(|it| begun.contains(it)).count() as u64);
        let [got, expected] = [got.collect(), expected].map(|jobs: Vec<u64>| {
            jobs.into_iter().zip(&streams).map(|(jobs, of)| slots(jobs, of)).collect::<Vec<_>>()
        });
        // A restart costs all streams some time.
        let done = got.iter().sum::<f64>() / expected.iter().sum::<f64>();
        assert!(done >= if restarts { 0.5 } else { 0.95 }, "{done:.2} of the work is done");
        for ((stream, got), expected) in streams.iter().zip(got).zip(expected) {
            let expected = expected * done;
            let is_close = (got - expected).abs() <= 1.5 && got >= expected / 3.0;
            assert!(is_close, "{stream:?} has {got:.2} slots instead of {expected:.2}");
        }
    };
    for_seeds(120, compare);
    // Two gates of two tenants, beside a third tenant's backlog without a gate.
    compare(107);
}

#[test]
fn short_jobs_at_a_gate_draw_no_further_long_jobs_into_the_executor() {
    for lane in [MAIL, LIMITED, BLOCKING] {
        let mut world = mesh(1, [1, 1, 1, SLOTS], [1; 3]);
        for _ in 0..300 {
            world.submit(OUTSIDE, plan(0, FREE, 350));
            world.submit(OUTSIDE, plan(0, lane, 25));
            world.run_for(ms(1));
        }
        for _ in 0..100 {
            world.run_for(ms(50));
            let started = world.ask(&CountJobs).of(JobState::Running) as usize;
            // A batch has two more jobs per slot, and as many completions may wait for it.
            assert!(started <= 5 * SLOTS, "lane {lane}: {started} jobs are started");
        }
        let requests = world.take_requests();
        assert!(
            !requests.iter().any(|it| matches!(it.2, SimStoreCall::Unstart(..))),
            "lane {lane}"
        );
    }
}

#[test]
fn oldest_jobs_keep_their_gate_busy_beside_newer_long_jobs() {
    for (lane, long_tenant) in [(MAIL, 0), (LIMITED, 0), (BLOCKING, 0), (MAIL, 1)] {
        let mut world = mesh(1, [1, 1, 1, SLOTS], [1; 3]);
        let short = flood(&mut world, OUTSIDE, 600, &plan(0, lane, 20));
        for n in 0..100 {
            world.submit(OUTSIDE, plan(long_tenant, FREE, 2_000 + n * 770 % 2_000));
        }
        world.run_for(ms(10_000));
        let begun = begun(&world, &short);
        assert!(begun >= 300, "lane {lane}, tenant {long_tenant}: {begun} of at most 500");
    }
}

#[test]
fn work_outside_a_gate_costs_a_tenant_no_turns_there() {
    for lane in [MAIL, LIMITED, BLOCKING] {
        let mut world = mesh(1, [2, 2, 2, SLOTS], [1; 3]);
        flood(&mut world, OUTSIDE, 4, &plan(0, FREE, 600_000));
        world.run_for(ms(3_000));
        let jobs = [0, 1].map(|tenant| flood(&mut world, OUTSIDE, 300, &plan(tenant, lane, 100)));
        world.run_for(ms(10_000));
        let [a, b] = jobs.map(|jobs| begun(&world, &jobs));
        assert!(a.abs_diff(b) <= 20 && a + b >= 180, "lane {lane}: {a} and {b}");
    }
}

#[test]
fn job_of_a_higher_priority_is_next_at_a_closed_gate() {
    for (lane, host) in [(MAIL, OUTSIDE), (LIMITED, NODE), (BLOCKING, OUTSIDE)] {
        let mut world = mesh(1, [1, 1, 1, SLOTS], [1; 3]);
        let routine = flood(&mut world, OUTSIDE, 40, &plan(0, lane, 3_000));
        world.run_for(ms(500));
        let urgent = flood(&mut world, host, 1, &JobPlan { priority: 100, ..plan(0, lane, 3_000) });
        world.run_for(ms(3_000));
        assert_eq!((begun(&world, &routine), begun(&world, &urgent)), (1, 1), "lane {lane}");
    }
}

#[test]
fn node_holds_few_of_the_long_jobs_that_wait_at_a_gate() {
    for (lane, host) in [(MAIL, OUTSIDE), (LIMITED, NODE), (BLOCKING, NODE)] {
        let mut world = mesh(1, [1, 1, 1, SLOTS], [1; 3]);
        flood(&mut world, host, 60, &plan(0, lane, 1_000));
        world.run_for(ms(2_500));
        let counts = world.ask(&CountJobs);
        let claimed = counts.of(JobState::Claimed);
        assert!((1..=4).contains(&claimed), "lane {lane}: {claimed} jobs are claimed");
    }
}

#[test]
fn many_tenants_at_a_closed_gate_cause_no_churn_of_claims_and_releases() {
    for lane in [MAIL, BLOCKING] {
        let mut world = mesh(1, [1, 1, 1, SLOTS], [1; 3]);
        for n in 0..400 {
            let tenant = format!("t{}", n % 200).parse().unwrap();
            world.submit(OUTSIDE, JobPlan { tenant, ..plan(0, lane, 60_000) });
        }
        world.run_for(ms(5_000));
        world.take_requests();
        world.run_for(ms(20_000));
        let mut requests = world.take_requests();
        requests.retain(|it| matches!(it.2, SimStoreCall::Release(_) | SimStoreCall::Unstart(..)));
        assert!(requests.is_empty(), "lane {lane}: {requests:?}");
    }
}

#[test]
fn restarted_node_runs_the_backlog_before_its_own_new_jobs() {
    for every_ms in [5, 50] {
        let mut world = mesh(1, [1, 1, 1, SLOTS], [1; 3]);
        let job = plan(0, FREE, 100);
        let old: Vec<_> =
            (0..600).map(|_| world.import(job.clone(), "gone".parse().unwrap())).collect();
        world.run_for(ms(1_500));
        let mut new = Vec::new();
        for _ in 0..4_000 / every_ms {
            new.push(world.submit(NODE, job.clone()));
            world.run_for(ms(every_ms));
        }
        assert!(begun(&world, &old) > 300);
        assert_eq!(begun(&world, &new), 0, "a new job every {every_ms} ms");
    }
}

#[test]
fn short_jobs_at_the_limit_of_a_handler_share_their_store_requests() {
    for (cap, host) in [(1, OUTSIDE), (2, NODE), (SLOTS, OUTSIDE)] {
        let mut world = mesh(1, [1, cap, 1, SLOTS], [1; 3]);
        world.take_requests();
        let jobs = flood(&mut world, host, 1_000, &plan(0, LIMITED, 1));
        world.run_for(ms(3_000));
        assert_eq!(begun(&world, &jobs), 1_000, "limit {cap}");
        let requests = world.take_requests();
        let count = |is: fn(&SimStoreCall) -> bool| requests.iter().filter(|it| is(&it.2)).count();
        let counts = [
            count(|it| matches!(it, SimStoreCall::Start(..))),
            count(|it| matches!(it, SimStoreCall::Finish(..))),
            count(|it| matches!(it, SimStoreCall::Claim(_))),
            count(|it| matches!(it, SimStoreCall::Release(_) | SimStoreCall::Unstart(..))),
        ];
        assert!(counts.iter().all(|requests| *requests <= 250), "limit {cap}: {counts:?}");
    }
}

#[test]
fn short_jobs_share_the_limit_of_a_handler_by_weight() {
    let mut world = mesh(1, [1, 1, 1, SLOTS], [1, 3, 1]);
    let jobs = [0, 1].map(|tenant| flood(&mut world, OUTSIDE, 900, &plan(tenant, LIMITED, 3)));
    world.run_for(ms(1_200));
    let before = jobs.each_ref().map(|jobs| begun(&world, jobs));
    world.run_for(ms(2_000));
    let [a, b] = [0, 1].map(|at| begun(&world, &jobs[at]) - before[at]);
    assert!(a + b >= 400 && (5 * a..=7 * a).contains(&(2 * b)), "{a} and {b}");
}

#[test]
fn jobs_that_are_started_ahead_of_a_limit_leave_the_other_slots_in_use() {
    let mut world = mesh(1, [1, 1, 1, SLOTS], [1; 3]);
    let short = flood(&mut world, OUTSIDE, 2_000, &plan(0, LIMITED, 2));
    let long = flood(&mut world, OUTSIDE, 60, &plan(0, FREE, 1_000));
    world.run_for(ms(4_500));
    let (short, long) = (begun(&world, &short), begun(&world, &long));
    assert!(short >= 700 && long >= 4 * (SLOTS - 1), "{short} short and {long} long jobs");
}

#[test]
fn starts_behind_a_long_job_at_a_limit_are_undone() {
    let mut world = mesh(1, [1, 1, 1, SLOTS], [1; 3]);
    flood(&mut world, NODE, 20, &plan(0, LIMITED, 1));
    world.run_for(ms(500));
    flood(&mut world, NODE, 20, &plan(0, LIMITED, 60_000));
    assert!(world.ask(&CountJobs).of(JobState::Running) > 1);
    world.run_for(ms(1_000));
    assert_eq!(world.ask(&CountJobs).of(JobState::Running), 1);
    world.take_requests();
    world.run_for(ms(10_000));
    assert!(!world.take_requests().iter().any(|it| matches!(it.2, SimStoreCall::Start(..))));
}

#[test]
fn last_attempt_is_not_started_ahead_of_a_limit() {
    let mut world = mesh(1, [1, 1, 1, SLOTS], [1; 3]);
    flood(&mut world, NODE, 20, &plan(0, LIMITED, 1));
    world.run_for(ms(500));
    flood(&mut world, NODE, 20, &JobPlan { max_attempts: 1, ..plan(0, LIMITED, 60_000) });
    for _ in 0..100 {
        assert_eq!(world.ask(&CountJobs).of(JobState::Running), 1);
        world.run_for(ms(20));
    }
}

/// The simulator's invariants check the limit after every step.
#[test]
fn limit_of_a_handler_holds_among_short_long_cancelled_and_interrupted_jobs() {
    for_seeds(60, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = mesh(seed, [2, rng.usize(1..=3), 1, SLOTS], [1; 3]);
        *world.store_faults() = StoreFaults::flaky(0.002);
        for _ in 0..12 {
            for _ in 0..rng.usize(..40) {
                let length_ms = if rng.u8(..50) == 0 { 600 } else { 1 };
                let lane = if rng.u8(..5) == 0 { rng.usize(..4) } else { LIMITED };
                let max_attempts = if rng.u8(..20) == 0 { 1 } else { 3 };
                let job = JobPlan { max_attempts, ..plan(rng.usize(..3), lane, length_ms) };
                let job = world.submit(NODE, job);
                if rng.u8(..10) == 0 {
                    world.run_for(ms(rng.u64(..10)));
                    world.cancel(job);
                }
            }
            world.run_for(ms(rng.u64(..100)));
            match rng.u8(..12) {
                0 => world.retire(NODE),
                1 => world.crash(NODE),
                _ => continue,
            }
            world.start(NODE);
            world.run_for(ms(1_000));
        }
        *world.store_faults() = StoreFaults::none();
        settle(&mut world);
    });
}
