//! Checks that mesh-wide limits hold under faults, and measures the utilisation of saturated
//! limits.

use std::panic::catch_unwind;
use std::time::Duration;

use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::job::Terms;
use meshwork_protocol::sim::jobs::{
    AttemptAction, AttemptScript, JobKind, JobsConfig, SimStoreCall,
};
use meshwork_protocol::sim::{Faults, JobPlan, RUNS, Sabotage, World, for_seeds};
use meshwork_protocol::store::limits::pauses::{PauseChange, PauseGate};
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::time::Instant;

use super::chaos::chaos;
use super::jobs_common::{ms, settle, small, swim};

pub(super) const NODES: usize = 3;
pub(super) const SECOND: Duration = Duration::from_secs(1);

fn at_once(jobs: u32) -> Limit {
    Limit::new().concurrency(jobs)
}

fn per_second(starts: u32) -> Limit {
    Limit::new().rate(starts, SECOND)
}

/// Returns a mesh of three nodes with eight slots each and default settings.
pub(super) fn mesh(seed: u64, target: LimitTarget, limit: Limit) -> World {
    let config = JobsConfig { deque: DequeConfig::default(), slots: 8, ..small() };
    let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::none(), NODES);
    world.set_limit(target, limit);
    world.run_for(ms(2_000));
    world
}

pub(super) fn order(length_ms: u64) -> JobPlan {
    JobPlan {
        play: AttemptScript { attempts: vec![(ms(length_ms), AttemptAction::Succeed)] },
        ..JobPlan::default()
    }
}

/// Returns a job with the limit key `k`.
fn keyed(length_ms: u64) -> JobPlan {
    JobPlan { terms: Terms { limit: Some("k".into()), ..Terms::default() }, ..order(length_ms) }
}

pub(super) fn flood(world: &mut World, jobs: usize, order: &JobPlan) {
    for n in 0..jobs {
        world.submit(n % NODES, order.clone());
    }
}

/// Returns the sorted start times of the jobs with the same options, tenant and type as `order`.
pub(super) fn begins(world: &World, order: &JobPlan) -> Vec<Instant> {
    let is_like = |it: &JobPlan| {
        (&it.terms, &it.tenant, it.kind) == (&order.terms, &order.tenant, order.kind)
    };
    let jobs = world.wanted().filter(|(_, job)| is_like(&job.order));
    let mut begins: Vec<Instant> = jobs.filter_map(|(_, job)| job.begun).collect();
    begins.sort_unstable();
    begins
}

/// Runs the world for `time`, and returns how many jobs like `order` started per second.
fn throughput(world: &mut World, order: &JobPlan, time: Duration) -> f64 {
    let before = begins(world, order).len();
    world.run_for(time);
    (begins(world, order).len() - before) as f64 / time.as_secs_f64()
}

pub(super) fn claims(world: &mut World) -> usize {
    world.take_requests().iter().filter(|(.., call)| matches!(call, SimStoreCall::Claim(_))).count()
}

#[test]
fn limits_hold_under_chaos() {
    for_seeds(RUNS / 2, |seed| {
        let mut world = chaos(seed, |world| {
            world.set_limit("k*".into(), at_once(2));
            world.set_limit("k1".into(), at_once(1).rate(5, SECOND).burst(2));
            world.set_limit("k2".into(), per_second(4).burst(1));
            world.set_limit(LimitTarget::tenant("slow"), at_once(2));
            world.set_limit(LimitTarget::queue("mail"), at_once(1));
            if seed % 2 == 0 {
                world.set_limit(LimitTarget::handler("*"), at_once(4).rate(20, SECOND));
            }
        });
        settle(&mut world);
    });
}

#[test]
fn paused_jobs_wait_without_delaying_others_and_start_when_the_pause_ends() {
    for_seeds(12, |seed| {
        let (change, tenant) = (PauseChange::For(5 * SECOND), "acme".parse().unwrap());
        let (pause, paused) = match seed % 2 {
            0 => (PauseGate::key("k", change), keyed(50)),
            _ => (PauseGate::tenant(&tenant, change), JobPlan { tenant, ..order(50) }),
        };
        // In half of the runs, no rule applies to the paused jobs.
        let pattern = if seed % 4 < 2 { "unrelated" } else { &format!("{}*", pause.gate.1) };
        let mut world = mesh(seed, LimitTarget::new(pause.gate.0, pattern), at_once(6));
        flood(&mut world, 200, &paused);
        world.run_for(ms(150));
        world.pause_gate(&pause);
        let ends_at = world.now() + 5 * SECOND;
        // The jobs whose starts were already stored may still begin.
        world.run_for(SECOND);
        let begun = begins(&world, &paused).len();
        assert!((1..200).contains(&begun), "{begun}");

        flood(&mut world, 30, &order(50));
        world.run_for(SECOND);
        assert_eq!(begins(&world, &order(50)).len(), 30);
        world.run_for(4 * SECOND);
        let resumed_at = begins(&world, &paused)[begun];
        assert!(
            resumed_at + ms(1) >= ends_at && resumed_at < ends_at + ms(50),
            "{resumed_at:?}, {ends_at:?}"
        );
        settle(&mut world);
    });
}

#[test]
fn limits_hold_during_a_rolling_restart() {
    for_seeds(40, |seed| {
        let mut world = mesh(seed, "k".into(), at_once(3).rate(10, SECOND).burst(3));
        flood(&mut world, 60, &keyed(250));
        for host in 0..NODES {
            world.run_for(ms(700 + seed % 300));
            if seed % 2 == 0 {
                world.leave(host);
                world.run_for(ms(500));
            }
            if world.hosts()[host].machines.is_some() {
                world.crash(host);
            }
            world.start(host);
        }
        settle(&mut world);
    });
}

#[test]
fn the_invariants_notice_a_store_that_ignores_limits() {
    for (limit, broken) in [(at_once(2), "concurrency limit"), (per_second(5), "mesh-wide rate")] {
        let run = catch_unwind(|| {
            let mut world = mesh(1, "k".into(), limit);
            world.sabotage_store(Sabotage::IgnoredLimits);
            flood(&mut world, 9, &keyed(100));
            settle(&mut world);
        });
        let message = run.expect_err("the limit was exceeded").downcast::<String>().unwrap();
        assert!(message.contains(broken), "{message}");
    }
}

#[test]
fn saturated_limit_has_90_percent_utilisation() {
    let tenant = JobPlan { tenant: "acme".parse().unwrap(), ..order(100) };
    let queue = Some("mail".parse().unwrap());
    let queue = JobPlan { terms: Terms { queue, ..Terms::default() }, ..order(100) };
    let rare = JobPlan { kind: JobKind::Rare, ..order(100) };
    let key = || LimitTarget::key("*");
    let owned = |order: &JobPlan| JobPlan { key: Some("document".into()), ..order.clone() };
    // The last two values are the jobs per second that the limit allows, and the duration in ms of
    // competing jobs without a limit.
    let cases = [
        (key(), at_once(1), keyed(100), 10.0, None),
        (key(), at_once(2), keyed(100), 20.0, None),
        (key(), at_once(12), keyed(400), 30.0, None),
        (key(), at_once(20), keyed(500), 40.0, None),
        (key(), per_second(40), keyed(10), 40.0, None),
        (key(), per_second(10).burst(1), keyed(10), 10.0, None),
        (LimitTarget::tenant("acme"), at_once(2), tenant.clone(), 20.0, None),
        (LimitTarget::queue("mail"), per_second(10).burst(1), queue.clone(), 10.0, None),
        (key(), at_once(2), owned(&keyed(100)), 20.0, None),
        (LimitTarget::tenant("acme"), at_once(2), owned(&tenant), 20.0, None),
        (key(), at_once(2), keyed(100), 20.0, Some(290)),
        (key(), at_once(2), keyed(100), 20.0, Some(2_000)),
        (key(), per_second(20), keyed(10), 20.0, Some(290)),
        (LimitTarget::tenant("acme"), at_once(2), tenant, 20.0, Some(290)),
        (LimitTarget::queue("mail"), at_once(2), queue, 20.0, Some(290)),
        (LimitTarget::handler("rare"), at_once(2), rare, 20.0, Some(290)),
    ];
    for_seeds(15, |seed| {
        let mut underused = Vec::new();
        for (target, limit, limited, full, unlimited_ms) in cases.clone() {
            let mut world = mesh(seed, target.clone(), limit);
            // Jobs without a limit first fill the deques, so the nodes claim nothing for a while.
            let warm_up = if unlimited_ms.is_some() { 3 } else { 1 };
            // With a competing backlog, the limited jobs start in groups. A short measuring window
            // would include or miss an entire group.
            let window = if unlimited_ms.is_some() && limit.rate.is_some() { 20 } else { 4 };
            flood(&mut world, full as usize * (warm_up + window + 2), &limited);
            world.run_for(ms(50));
            if let Some(length_ms) = unlimited_ms {
                flood(&mut world, 24_000 * (window + 6) / length_ms as usize, &order(length_ms));
            }
            world.run_for(SECOND * warm_up as u32);
            claims(&mut world);
            let used = throughput(&mut world, &limited, SECOND * window as u32) / full;
            let claims = claims(&mut world) as f64 / (window as f64 * full);
            let case = format!(
                "{target}, {limit:?}, beside {unlimited_ms:?}: {used:.2} used, {claims:.1} claims per job"
            );
            println!("{case}");
            underused.extend((used < 0.9 || claims > 5.0).then_some(case));
        }
        assert!(underused.is_empty(), "{underused:#?}");
    });
}

#[test]
fn limited_job_that_lost_its_slot_gets_the_next_before_newer_long_jobs() {
    let queue = Terms { queue: Some("mail".parse().unwrap()), ..Terms::default() };
    for (seed, (is_key, is_same_tenant)) in
        (0..).zip([false, true].map(|it| [(it, false), (it, true)]).concat())
    {
        // The slot of such a short job is not kept until its successor arrives.
        let (target, limited) = match is_key {
            false => (LimitTarget::queue("mail"), JobPlan { terms: queue.clone(), ..order(2) }),
            true => ("k".into(), keyed(2)),
        };
        let config = JobsConfig { deque: DequeConfig::default(), slots: 4, ..small() };
        let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::none(), 1);
        world.set_limit(target, at_once(1));
        world.run_for(2 * SECOND);
        (0..1_000).for_each(|_| _ = world.submit(0, limited.clone()));
        world.run_for(ms(300));
        let tenant = if is_same_tenant { limited.tenant.clone() } else { "other".parse().unwrap() };
        let long = JobPlan { tenant, ..order(4_000) };
        (0..60).for_each(|_| _ = world.submit(0, long.clone()));
        world.run_for(30 * SECOND);
        let mut starts = begins(&world, &limited);
        starts.extend((starts.len() < 1_000).then(|| world.now()));
        let longest = starts.windows(2).map(|it| it[1].saturating_since(it[0])).max().unwrap();
        assert!(longest <= ms(4_500), "seed {seed}: a wait of {longest:?}");
    }
}

#[test]
fn parked_jobs_delay_no_other_job_and_cost_no_claims_or_attempts() {
    let [small, large] = [2, 300].map(|jobs| {
        let mut world = mesh(1, "k".into(), at_once(2));
        flood(&mut world, jobs, &keyed(60_000));
        world.run_for(ms(1_000));
        claims(&mut world);
        world.run_for(ms(10_000));
        let claims = claims(&mut world);
        let submitted = world.now();
        flood(&mut world, 9, &order(10));
        world.run_for(ms(100));
        let others = begins(&world, &order(10));
        assert_eq!(others.len(), 9);
        assert!(others[8] <= submitted + ms(10), "{submitted:?}: {others:?}");
        let jobs: Vec<_> = world.wanted().map(|(job, _)| *job).collect();
        let tokens = jobs.iter().map(|job| world.status_of(job).unwrap().token.0);
        assert_eq!(tokens.filter(|token| *token > 0).count(), 2 + 9, "no other job was claimed");
        let attempts: u32 = jobs.iter().map(|job| world.row_of(*job).unwrap().attempts).sum();
        assert_eq!(attempts, 2 + 9);
        claims
    });
    assert!(large <= small + 1, "{large} claims with a backlog, {small} without");
}

#[test]
fn limit_adds_little_overhead_while_it_is_not_reached() {
    let [without, with] = ["other", "k"].map(|pattern| {
        let mut world = mesh(1, pattern.into(), at_once(10_000).rate(10_000, SECOND));
        flood(&mut world, 900, &keyed(50));
        world.run_for(ms(500));
        world.take_requests();
        (throughput(&mut world, &keyed(50), SECOND), world.take_requests().len())
    });
    assert!(with.0 >= 0.95 * without.0 && with.1 <= without.1 * 5 / 4, "{with:?}, {without:?}");
}

#[test]
fn waiting_job_gets_freed_permit_without_poll() {
    for_seeds(40, |seed| {
        let mut world = mesh(seed, "k".into(), at_once(1));
        world.submit(1, keyed(100));
        world.run_for(ms(50));
        world.submit(2, keyed(100));
        settle(&mut world);
        let begins = begins(&world, &keyed(100));
        assert!(begins[1] <= begins[0] + ms(115), "{begins:?}");
    });
}

#[test]
fn permits_of_a_crashed_node_are_freed_when_its_lease_expires() {
    for_seeds(40, |seed| {
        let mut world = mesh(seed, "k".into(), at_once(1));
        let first = world.submit(1, keyed(60_000));
        world.run_for(ms(100 + seed * 37 % 1_000));
        world.submit(0, keyed(10));
        let owner = world.status_of(&first).and_then(|it| it.owner).expect("the job runs");
        world.run_for(ms(100));
        world.crash(world.hosts().iter().position(|host| host.id == owner).unwrap());
        // The permit goes to the next job, or to the rerun of the first.
        let is_used_again = |world: &World| {
            let holder = world.status_of(&first).and_then(|it| it.owner);
            holder.is_some_and(|node| node != owner) || begins(world, &keyed(10)).len() == 2
        };
        // A peer sees the crashed node's last lease renewal within one renewal period, and then
        // waits for the lease to expire.
        let limit = small().lease.period() + small().lease.unchanged() + ms(200);
        assert!(world.run_until(limit, is_used_again).is_some());
    });
}
