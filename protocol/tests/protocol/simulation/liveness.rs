//! Checks that due jobs start, and that the permits and rate tokens of limits go to the right jobs.

use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::time::Duration;

use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::fair::{Sharing, TenantOptions, TenantOptionsMap};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Terms;
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript, JobsConfig, SimStoreCall};
use meshwork_protocol::sim::{Faults, JobPlan, RUNS, Sabotage, World, for_seeds};
use meshwork_protocol::store::QueueSet;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};

use super::jobs_common::{mail, ms, settle, small, swim, unlink_some};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a mesh with default deques, and one node per character of `nodes`. A node serves the
/// `mail` queue (`m`), the default queue (`d`) or both (`b`).
fn mesh(seed: u64, nodes: &str, slots: usize) -> World {
    mesh_with(seed, nodes, slots, Sharing::default())
}

fn mesh_with(seed: u64, nodes: &str, slots: usize, sharing: Sharing) -> World {
    let mut world = starting_mesh(seed, nodes, slots, sharing);
    world.run_for(2 * SECOND);
    world
}

fn starting_mesh(seed: u64, nodes: &str, slots: usize, sharing: Sharing) -> World {
    let config = JobsConfig { deque: DequeConfig::default(), slots, sharing, ..small() };
    let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::none(), 0);
    for (host, serves) in nodes.chars().enumerate() {
        world.add(&format!("n{host}"), &["10.0.0.1:7946"]);
        if serves != 'b' {
            world.serve_only(host, QueueSet::from([(serves == 'm').then(mail)]));
        }
        world.start(host);
    }
    world
}

fn order(length_ms: u64) -> JobPlan {
    JobPlan {
        play: AttemptScript { attempts: vec![(ms(length_ms), AttemptAction::Succeed)] },
        ..JobPlan::default()
    }
}

/// Returns a job of the tenant `acme` with the limit key `k`.
fn limited(length_ms: u64, is_mail: bool) -> JobPlan {
    let terms = Terms { limit: Some("k".into()), queue: is_mail.then(mail), ..Terms::default() };
    JobPlan { terms, tenant: "acme".parse().unwrap(), ..order(length_ms) }
}

/// Returns the limit targets that all [`limited`] jobs match.
fn targets() -> [LimitTarget; 3] {
    [LimitTarget::key("k"), LimitTarget::tenant("acme"), LimitTarget::handler("*")]
}

fn flood(world: &mut World, jobs: usize, order: &JobPlan) {
    (0..jobs).for_each(|_| _ = world.submit(0, order.clone()));
}

fn begun(world: &World) -> usize {
    world.wanted().filter(|(_, job)| job.begun.is_some()).count()
}

/// Submits a job, and returns how long it waits to start.
fn wait_of(world: &mut World, order: JobPlan) -> Duration {
    let (submitted, job) = (world.now(), world.submit(0, order));
    let has_begun =
        |world: &World, job: JobId| world.wanted().any(|(id, it)| *id == job && it.begun.is_some());
    while !has_begun(world, job) && world.now() < submitted + 30 * SECOND {
        world.run_for(ms(5));
    }
    world.now().saturating_since(submitted)
}

fn any_limit(rng: &mut fastrand::Rng) -> (LimitTarget, Limit) {
    let targets =
        [targets().as_slice(), &[LimitTarget::queue("mail"), LimitTarget::key("*")]].concat();
    let limit = match rng.u32(0..4) {
        0 => Limit::new().rate(rng.u32(5..40), SECOND).burst(rng.u32(1..5)),
        1 => Limit::new().concurrency(rng.u32(1..40)),
        _ => Limit::new().concurrency(rng.u32(1..4)),
    };
    (targets[rng.usize(..targets.len())].clone(), limit)
}

fn any_order(rng: &mut fastrand::Rng) -> JobPlan {
    let length_ms = [0, 20, 100, 300][rng.usize(..4)];
    let terms = Terms {
        limit: [None, Some("k"), Some("k"), Some("other")][rng.usize(..4)].map(Into::into),
        queue: rng.bool().then(mail),
        serial: (rng.u32(0..12) == 0).then(|| "s".into()),
        ..Terms::default()
    };
    let tenant = ["acme", "acme", "other"][rng.usize(..3)].parse().unwrap();
    let key = (rng.u32(0..6) == 0).then(|| rng.u32(0..3).to_string());
    JobPlan { terms, tenant, key, priority: rng.i16(0..3), ..order(length_ms) }
}

/// These runs inject no faults, because the liveness invariant is not checked during a fault.
#[test]
fn due_jobs_start_in_any_mix_of_limits_queues_and_priorities() {
    for_seeds(RUNS / 2, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0x11fe);
        let nodes = ["b", "dm", "bbb", "dmb", "ddmm"][rng.usize(..5)];
        let mut world = starting_mesh(seed, nodes, [1, 2, 8][rng.usize(..3)], Sharing::default());
        unlink_some(&mut world, seed);
        world.run_for(2 * SECOND);
        for step in 0..rng.usize(4..12) {
            if step == 0 || rng.u32(0..5) == 0 {
                let (target, limit) = any_limit(&mut rng);
                world.set_limit(target, limit);
            }
            let (host, mut order, mut jobs) =
                (rng.usize(..nodes.len()), any_order(&mut rng), rng.usize(1..30));
            if rng.u32(0..8) == 0 {
                // These jobs occupy slots or permits for longer than the liveness invariant lets a
                // runnable job wait.
                (order.play, jobs) = (self::order(5_000).play, rng.usize(1..3));
            }
            (0..jobs).for_each(|_| _ = world.submit(host, order.clone()));
            world.run_for(ms(rng.u64(0..800)));
        }
        settle(&mut world);
    });
}

#[test]
fn liveness_invariant_detects_a_store_that_starves_jobs() {
    for (sabotage, broken) in
        [(Sabotage::EmptyClaims, "could start"), (Sabotage::IgnoredRivals, "keep overtaking")]
    {
        let run = catch_unwind(|| {
            let mut world = mesh(1, "dm", 2);
            world.set_limit("k".into(), Limit::new().concurrency(1));
            world.sabotage_store(sabotage);
            flood(&mut world, 200, &limited(100, false));
            world.run_for(SECOND);
            wait_of(&mut world, JobPlan { priority: 9, ..limited(10, true) });
        });
        let message = run.expect_err("a job has starved").downcast::<String>().unwrap();
        assert!(message.contains(broken), "{message}");
    }
}

#[test]
fn urgent_job_overtakes_a_backlog_whichever_node_accepts_it() {
    for_seeds(10, |seed| {
        for nodes in ["d", "md"] {
            let mut world = mesh(seed, nodes, 2);
            flood(&mut world, 500, &JobPlan { max_attempts: 5, ..order(20) });
            world.run_for(ms(100 + 37 * seed % 1_000));
            let before = begun(&world);
            wait_of(&mut world, JobPlan { priority: 100, ..order(1) });
            // Up to six jobs can start before the urgent one. Both slots may be refilled before it
            // arrives, and the node records the start of two more jobs per slot in advance.
            let urgent = world.wanted().last().unwrap().1.begun.unwrap();
            let earlier = world.wanted().filter(|(_, job)| job.begun.is_some_and(|at| at < urgent));
            let others = earlier.count() - before;
            assert!(others <= 6, "{nodes}: {others} jobs began first");
        }
    });
}

#[test]
fn urgent_job_in_another_queue_gets_next_permit() {
    for_seeds(10, |seed| {
        for target in targets() {
            for limit in [Limit::new().concurrency(1), Limit::new().rate(10, SECOND).burst(1)] {
                let mut world = mesh(seed, "dm", 4);
                world.set_limit(target.clone(), limit);
                flood(&mut world, 100, &limited(100, false));
                world.run_for(ms(1_000 + 7 * seed % 100));
                let wait = wait_of(&mut world, JobPlan { priority: 9, ..limited(10, true) });
                assert!(wait <= ms(250), "{target}, {limit:?}: {wait:?}");
            }
        }
    });
}

#[test]
fn urgent_job_gets_the_next_permit_even_after_a_long_job_of_its_tenant() {
    for_seeds(10, |seed| {
        let mut world = mesh(seed, "b", 2);
        world.set_limit(LimitTarget::key("k"), Limit::new().concurrency(1));
        flood(&mut world, 30, &JobPlan { tenant: "other".parse().unwrap(), ..limited(100, false) });
        world.run_for(ms(500));
        wait_of(&mut world, JobPlan { priority: 9, ..limited(3_000, false) });
        let wait = wait_of(&mut world, JobPlan { priority: 9, ..limited(10, false) });
        assert!(wait <= ms(3_050), "{wait:?}");
    });
}

#[test]
fn peer_gets_the_permit_if_the_only_free_local_slot_is_reserved() {
    for_seeds(10, |seed| {
        for nodes in ["bd", "bb"] {
            let mut world = mesh(seed, nodes, 2);
            world.set_limit(LimitTarget::key("k"), Limit::new().concurrency(1));
            flood(
                &mut world,
                60,
                &JobPlan { tenant: "other".parse().unwrap(), ..limited(200, true) },
            );
            // The node that runs this job keeps its second slot for other tenants.
            let long = JobPlan { tenant: "acme".parse().unwrap(), ..order(20_000) };
            world.submit(
                0,
                JobPlan { terms: Terms { queue: Some(mail()), ..Terms::default() }, ..long },
            );
            world.run_for(SECOND);
            let wait = wait_of(&mut world, JobPlan { priority: 9, ..limited(10, false) });
            assert!(wait <= 2 * SECOND, "{nodes}: {wait:?}");
        }
    });
}

#[test]
fn busy_node_does_not_withhold_permit_from_idle_node() {
    for_seeds(10, |seed| {
        for target in &targets()[..2] {
            let mut world = mesh(seed, "dm", 1);
            world.set_limit(target.clone(), Limit::new().concurrency(1));
            world.submit(0, order(60_000));
            world.run_for(ms(100));
            flood(&mut world, 5, &JobPlan { priority: 9, ..limited(10, false) });
            world.run_for(ms(100));
            let wait = wait_of(&mut world, limited(10, true));
            assert!(wait <= ms(500), "{target}: {wait:?}");
        }
    });
}

#[test]
fn idle_node_gets_the_permit_although_a_busy_node_has_urgent_jobs() {
    for_seeds(10, |seed| {
        let mut world = mesh(seed, "dm", 1);
        world.set_limit(LimitTarget::key("k"), Limit::new().concurrency(1));
        flood(&mut world, 3, &order(20_000));
        world.run_for(ms(100));
        flood(&mut world, 3, &JobPlan { priority: 9, ..limited(10, false) });
        flood(&mut world, 30, &limited(10, true));
        world.run_for(3 * SECOND);
        assert_eq!(begun(&world), 31);
        // The higher-priority jobs still start as soon as their node has a free slot.
        world.run_for(19 * SECOND);
        assert_eq!(begun(&world), 35);
    });
}

#[test]
fn node_with_a_backlog_still_takes_permits_that_a_busy_peer_cannot_use() {
    for_seeds(10, |seed| {
        let mut world = mesh(seed, "dm", 1);
        world.set_limit(LimitTarget::tenant("acme"), Limit::new().concurrency(5));
        world.submit(0, order(60_000));
        world.run_for(ms(100));
        flood(&mut world, 20, &limited(10, false));
        for tenant in ["a", "b", "c", "d", "e", "f", "g", "h"] {
            let terms = Terms { queue: Some(mail()), ..Terms::default() };
            flood(
                &mut world,
                100,
                &JobPlan { tenant: tenant.parse().unwrap(), terms, ..order(20) },
            );
        }
        world.run_for(SECOND);
        let wait = wait_of(&mut world, limited(10, true));
        assert!(wait <= 8 * SECOND, "{wait:?}, and the backlog lasts 16 s");
    });
}

#[test]
fn job_waiting_behind_a_long_job_is_stolen_once_a_peer_becomes_idle() {
    for_seeds(20, |seed| {
        let mut world = mesh(seed, "bb", 1);
        let pinned = |length_ms| JobPlan { pinned: true, ..order(length_ms) };
        world.submit(0, pinned(60_000));
        world.submit(1, pinned(300 + 50 * seed % 1_000));
        world.run_for(ms(100));
        let wait = wait_of(&mut world, order(10));
        assert!(wait <= ms(250 + 50 * seed % 1_000), "{wait:?}");
    });
}

#[test]
fn job_waiting_behind_a_long_job_is_stolen_even_if_earlier_jobs_were_short() {
    for_seeds(20, |seed| {
        let mut world = mesh(seed, "bb", 1);
        flood(&mut world, 20, &JobPlan { pinned: true, ..order(0) });
        world.run_for(SECOND);
        world.submit(0, JobPlan { pinned: true, ..order(60_000) });
        // The node records the start of a few jobs before it has slots for them, and later releases
        // those jobs by itself. Submit more than that, so that the last job has to be stolen.
        flood(&mut world, 6, &order(0));
        let wait = wait_of(&mut world, order(0));
        assert!(wait <= 2 * SECOND, "{wait:?}");
    });
}

#[test]
fn job_is_stolen_if_the_only_free_local_slot_is_reserved() {
    for_seeds(20, |seed| {
        let mut world = mesh(seed, "bb", 2);
        // These jobs make the node reserve a slot for their tenant.
        flood(&mut world, 20, &JobPlan { pinned: true, ..limited(0, false) });
        world.run_for(ms(700));
        world.submit(0, JobPlan { pinned: true, ..order(60_000) });
        flood(&mut world, 1, &order(60_000));
        let wait = wait_of(&mut world, order(0));
        assert!(wait <= 2 * SECOND, "{wait:?}");
    });
}

#[test]
fn job_blocked_by_a_per_node_limit_moves_to_a_peer_even_if_the_peer_is_busier() {
    let tenant = |options| {
        let named = [("acme".parse().unwrap(), options)].into();
        Sharing {
            tenants: TenantOptionsMap { named, ..TenantOptionsMap::default() },
            ..Sharing::default()
        }
    };
    let limits = [
        tenant(TenantOptions::new().concurrency(1)),
        tenant(TenantOptions::new().rate(1, 60 * SECOND)),
        Sharing { queues: [(Some(mail()), 1)].into(), ..Sharing::default() },
    ];
    for_seeds(10, |seed| {
        for (sharing, others) in limits.iter().flat_map(|it| [0, 1, 5].map(|jobs| (it, jobs))) {
            let mut world = mesh_with(seed, "bb", 8, sharing.clone());
            (0..others)
                .for_each(|_| _ = world.submit(1, JobPlan { pinned: true, ..order(60_000) }));
            world.run_for(SECOND);
            world.submit(0, JobPlan { pinned: true, ..limited(60_000, true) });
            let wait = wait_of(&mut world, limited(60_000, true));
            assert!(wait <= ms(1_200), "{sharing:?} beside {others} jobs: {wait:?}");
        }
    });
}

#[test]
fn new_limit_applies_to_claimed_jobs_within_a_second() {
    for_seeds(10, |seed| {
        for (target, length_ms) in targets().into_iter().zip([1_000, 300, 20]) {
            let mut world = mesh(seed, "bb", 4);
            flood(&mut world, 1_000, &limited(length_ms, false));
            world.run_for(ms(1_200));
            world.set_limit(target.clone(), Limit::new().rate(1, 60 * SECOND));
            world.run_for(SECOND);
            let before = begun(&world);
            world.run_for(5 * SECOND);
            assert!(begun(&world) <= before + 1, "{target}: {before}, then {}", begun(&world));
        }
    });
}

#[test]
fn a_rate_token_is_spent_only_by_a_job_that_runs() {
    for_seeds(10, |seed| {
        let mut world = mesh(seed, "b", 1);
        world.set_limit("k".into(), Limit::new().rate(1, 600 * SECOND));
        // After short jobs, the node records the start of further jobs before a slot is free. A
        // long job then occupies the slot.
        flood(&mut world, 50, &order(1));
        world.submit(0, order(3_000));
        world.run_for(ms(200));
        let wait = wait_of(&mut world, limited(10, false));
        assert!(wait <= ms(3_200), "{wait:?}");
    });
}

#[test]
fn quiet_tenant_gets_the_next_slot_despite_the_backlog_of_another_tenant() {
    for_seeds(10, |seed| {
        let mut world = mesh(seed, "b", 8);
        flood(&mut world, 2_000, &JobPlan { max_attempts: 5, ..order(20) });
        world.run_for(SECOND);
        for _ in 0..10 {
            let wait =
                wait_of(&mut world, JobPlan { tenant: "quiet".parse().unwrap(), ..order(1) });
            assert!(wait <= ms(30), "{wait:?}");
            world.run_for(ms(100 + seed % 20));
        }
    });
}

#[test]
fn jobs_sharing_serial_key_or_permit_cost_one_commit_each() {
    let serial =
        JobPlan { terms: Terms { serial: Some("s".into()), ..Terms::default() }, ..order(1) };
    for_seeds(10, |seed| {
        for (nodes, order) in [("b", &serial), ("bbb", &serial), ("bbb", &limited(1, false))] {
            let mut world = mesh(seed, nodes, 4);
            world.set_limit("k".into(), Limit::new().concurrency(1));
            flood(&mut world, 200, order);
            world.run_for(ms(20));
            world.take_requests();
            settle(&mut world);
            let writes = world.take_requests().into_iter().filter(|(.., call)| {
                matches!(
                    call,
                    SimStoreCall::Claim(_) | SimStoreCall::Start(..) | SimStoreCall::Finish(..)
                )
            });
            let commits = writes.map(|(at, host, _)| (at, host)).collect::<BTreeSet<_>>().len();
            assert!(commits <= 220, "{nodes}: {commits} commits");
        }
    });
}
