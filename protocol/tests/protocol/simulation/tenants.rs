//! Measures how tenants share nodes that have default settings.

use std::time::Duration;

use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::fair::{
    Limits, Sharing, StoredWeights, TenantOptions, TenantOptionsMap, TenantWeight,
};
use meshwork_protocol::id::JobId;
use meshwork_protocol::sim::jobs::{
    AttemptAction, AttemptScript, JobKind, JobsConfig, SimStoreCall,
};
use meshwork_protocol::sim::{Faults, HostIx, JobPlan, World};
use meshwork_protocol::time::Instant;

use super::jobs_common::{ms, small, swim};

const SLOTS: usize = 8;

/// A host without handlers. Like the command line, it leaves its jobs unclaimed in the store.
const OUTSIDE: HostIx = 0;

/// The first host that runs jobs.
const NODE: HostIx = 1;

fn mesh(nodes: usize, sharing: Sharing) -> World {
    let config = JobsConfig { deque: DequeConfig::default(), slots: SLOTS, sharing, ..small() };
    let mut world = World::mesh_with_jobs(1, swim(), config, Faults::none(), 0);
    for host in 0..=nodes {
        world.add(&format!("n{host}"), &["10.0.0.1:7946"]);
        world.deploy(host, if host == OUTSIDE { &[] } else { &[JobKind::Common] });
        world.start(host);
    }
    world.run_for(ms(3_000));
    world
}

fn submit(world: &mut World, host: HostIx, tenant: &str, length_ms: u64) -> JobId {
    let play = AttemptScript { attempts: vec![(ms(length_ms), AttemptAction::Succeed)] };
    let tenant = tenant.parse().expect("a valid name");
    world.submit(host, JobPlan { play, tenant, ..JobPlan::default() })
}

fn flood(world: &mut World, host: HostIx, tenant: &str, length_ms: u64, jobs: u64) {
    for _ in 0..jobs {
        submit(world, host, tenant, length_ms);
    }
}

/// Runs the world until the job starts, and returns how long that took.
fn wait_for(world: &mut World, job: JobId) -> Duration {
    let from = world.now();
    loop {
        world.run_for(ms(50));
        if let Some(at) = world.wanted().find(|(id, _)| **id == job).and_then(|(_, it)| it.begun) {
            return at.saturating_since(from);
        }
        assert!(world.now() < from + ms(30_000), "the job has not begun after 30 s");
    }
}

/// Returns the start time and duration of each of the tenant's started jobs.
fn runs(world: &World, tenant: &str) -> Vec<(Instant, Duration)> {
    let jobs = world.wanted().filter(|(_, job)| job.order.tenant.as_str() == tenant);
    jobs.filter_map(|(_, job)| Some((job.begun?, job.order.play.attempts[0].0))).collect()
}

#[test]
fn job_of_a_small_tenant_starts_within_one_poll_after_a_slot_becomes_free() {
    let routes = [(OUTSIDE, OUTSIDE), (OUTSIDE, NODE), (NODE, OUTSIDE), (NODE, NODE)];
    for (nodes, length_ms, jobs) in [(1, 100, 400), (1, 3_000, 100), (3, 400, 500), (3, 3_000, 300)]
    {
        for (flood_at, small_at) in routes {
            let mut world = mesh(nodes, Sharing::default());
            flood(&mut world, flood_at, "big", length_ms, jobs);
            world.run_for(ms(1_300));
            let before = runs(&world, "big").len();
            let job = submit(&mut world, small_at, "small", 10);
            let waited = wait_for(&mut world, job);
            let begun = runs(&world, "small")[0].0;
            let passed = runs(&world, "big").iter().filter(|(at, _)| *at < begun).count() - before;
            let case = format!(
                "{nodes} nodes, jobs of {length_ms} ms at host {flood_at}, the small one at \
                 {small_at}: waited {waited:?}, {passed} passed"
            );
            println!("{case}");
            // Long jobs free their slots only after 3 s, while short jobs free them continually.
            assert!(waited <= ms(if length_ms == 3_000 { 1_800 } else { 1_600 }), "{case}");
            assert!(runs(&world, "big").len() < jobs as usize, "the flood has ended: {case}");
        }
    }
}

#[test]
fn node_with_one_tenant_does_not_claim_while_its_deque_has_enough_jobs() {
    let mut world = mesh(1, Sharing::default());
    flood(&mut world, OUTSIDE, "big", 10_000, 100);
    world.run_for(ms(1_000));
    world.take_requests();
    world.run_for(ms(8_000));
    let mut claims = world.take_requests();
    claims.retain(|(_, host, call)| *host == NODE && matches!(call, SimStoreCall::Claim(_)));
    assert!(claims.is_empty(), "{claims:?}");
}

/// Returns the fraction of one node's slot time that the tenant used between `from` and `to`.
fn used(world: &World, tenant: &str, from: Instant, to: Instant) -> f64 {
    let inside = |(at, length): (Instant, _)| (at + length).min(to).saturating_since(at.max(from));
    let time: Duration = runs(world, tenant).into_iter().map(inside).sum();
    time.as_secs_f64() / to.saturating_since(from).as_secs_f64() / SLOTS as f64
}

fn with_options(named: impl IntoIterator<Item = (&'static str, TenantOptions)>) -> Sharing {
    let named = named.into_iter().map(|(name, it)| (name.parse().expect("a valid name"), it));
    let tenants = TenantOptionsMap { named: named.collect(), ..TenantOptionsMap::default() };
    Sharing { tenants, ..Sharing::default() }
}

/// Gives each tenant a backlog that outlasts `window_ms`, and asserts that they share slot time by
/// weight. A tenant is `(name, weight, job duration in ms)`.
fn assert_shared(host: HostIx, window_ms: u64, tenants: &[(&'static str, u32, u64)]) {
    let options = tenants.iter().map(|&(name, it, _)| (name, TenantOptions::new().weight(it)));
    let mut world = mesh(1, with_options(options));
    let total: u32 = tenants.iter().map(|(_, weight, _)| weight).sum();
    let due = |weight: u32| f64::from(weight) / f64::from(total);
    let warm_up_ms = window_ms / 3;
    for &(name, weight, length_ms) in tenants {
        let work_ms = ((warm_up_ms + window_ms) * SLOTS as u64) as f64 * due(weight);
        flood(&mut world, host, name, length_ms, (1.2 * work_ms) as u64 / length_ms + 30);
    }
    world.run_for(ms(warm_up_ms));
    let from = world.now();
    world.run_for(ms(window_ms));
    let got: Vec<f64> = tenants.iter().map(|it| used(&world, it.0, from, world.now())).collect();
    let case = format!("{tenants:?} at host {host}: {got:.3?}");
    println!("{case}");
    let is_fair = |(got, it): (&f64, &(_, u32, _))| (got / due(it.1) - 1.0).abs() <= 0.1;
    assert!(got.iter().zip(tenants).all(is_fair) && got.iter().sum::<f64>() >= 0.95, "{case}");
}

#[test]
fn slot_time_is_shared_equally_whatever_the_length_of_jobs() {
    for host in [NODE, OUTSIDE] {
        assert_shared(host, 4_000, &[("long", 1, 200), ("short", 1, 20)]);
    }
    assert_shared(NODE, 30_000, &[("long", 1, 5_000), ("short", 1, 200)]);
}

#[test]
fn slot_time_is_shared_by_weight() {
    assert_shared(NODE, 4_000, &[("long", 1, 200), ("short", 3, 20)]);
    assert_shared(OUTSIDE, 4_000, &[("long", 3, 200), ("short", 1, 20)]);
    assert_shared(NODE, 24_000, &[("a", 1, 900), ("b", 2, 400), ("c", 1, 100), ("d", 4, 300)]);
}

#[test]
fn shares_follow_a_weight_that_changes_under_a_backlog() {
    for (is_gated, slots) in [(false, SLOTS), (true, 2)] {
        let configured = with_options([("a", TenantOptions::new().weight(3))]);
        let mut world = mesh(1, if is_gated { with_two_permits(true, 3) } else { configured });
        flood(&mut world, OUTSIDE, "a", 100, 150 * slots as u64);
        flood(&mut world, OUTSIDE, "b", 100, 150 * slots as u64);
        for (stored, expected) in
            [(None, 0.75), (Some(("b", 9)), 0.25), (Some(("a", 1)), 0.5), (None, 0.75)]
        {
            let stored =
                stored.map(|(name, weight)| TenantWeight::new(name.parse().unwrap(), weight));
            world.set_weights(NODE, StoredWeights::new(1, stored.into_iter().collect()));
            world.run_for(ms(1_500));
            let from = world.now();
            world.run_for(ms(4_000));
            let [a, b] = ["a", "b"].map(|tenant| used(&world, tenant, from, world.now()));
            assert!((a / (a + b) / expected - 1.0).abs() <= 0.1, "{slots}, {expected}: {a}, {b}");
        }
    }
}

/// Returns settings that let two jobs run at once, by a cap on their queue or a limit on their
/// handler.
fn with_two_permits(is_queue: bool, weight_of_a: u32) -> Sharing {
    let mut sharing = with_options([("a", TenantOptions::new().weight(weight_of_a))]);
    if is_queue {
        sharing.queues.insert(None, 2);
    } else {
        let limits = Limits { concurrency: Some(2), rate: None };
        sharing.handlers.insert("common".parse().expect("a valid name"), limits);
    }
    sharing
}

#[test]
fn queued_jobs_share_the_slots_of_a_capped_queue_by_weight() {
    for (weight, length_ms) in [(1, 400), (3, 200)] {
        let mut world = mesh(1, with_two_permits(true, weight));
        for _ in 0..24 {
            submit(&mut world, NODE, "a", length_ms);
            submit(&mut world, NODE, "b", 200);
        }
        world.run_for(ms(500));
        let from = world.now();
        world.run_for(ms(2_400));
        let [a, b] = ["a", "b"].map(|tenant| used(&world, tenant, from, world.now()));
        let error = a / (a + b) * f64::from(weight + 1) / f64::from(weight) - 1.0;
        assert!(error.abs() <= 0.1, "weight {weight}, jobs of {length_ms} ms: {a:.3} and {b:.3}");
    }
}

#[test]
fn stored_backlogs_share_a_limit_of_the_node_by_weight() {
    for (is_queue, host) in [(true, NODE), (false, OUTSIDE)] {
        for (weight, a_ms, b_ms) in [(1, 300, 20), (1, 20, 300), (3, 200, 200)] {
            let mut world = mesh(1, with_two_permits(is_queue, weight));
            flood(&mut world, host, "a", a_ms, 20_000 / a_ms + 30);
            flood(&mut world, host, "b", b_ms, 16_000 / b_ms + 30);
            world.run_for(ms(3_000));
            let from = world.now();
            world.run_for(ms(9_000));
            let [a, b] = ["a", "b"].map(|tenant| used(&world, tenant, from, world.now()));
            let case = format!(
                "queue: {is_queue}, host {host}, weight {weight}, {a_ms} and {b_ms} ms: {a:.3} and {b:.3}"
            );
            println!("{case}");
            let error = a / (a + b) * f64::from(weight + 1) / f64::from(weight) - 1.0;
            assert!(error.abs() <= 0.1 && a + b >= 0.9 * 2.0 / SLOTS as f64, "{case}");
        }
    }
}

/// Returns a mesh whose one node runs `Common` jobs two at a time, and `Rare` jobs without a limit.
fn mesh_with_one_limited_handler() -> World {
    let mut world = mesh(0, with_two_permits(false, 1));
    world.add("n1", &["10.0.0.1:7946"]);
    world.deploy(NODE, &[JobKind::Common, JobKind::Rare]);
    world.start(NODE);
    world.run_for(ms(3_000));
    world
}

fn submit_unlimited(world: &mut World, tenant: &str, length_ms: u64) {
    let play = AttemptScript { attempts: vec![(ms(length_ms), AttemptAction::Succeed)] };
    let tenant = tenant.parse().expect("a valid name");
    world.submit(OUTSIDE, JobPlan { play, tenant, kind: JobKind::Rare, ..JobPlan::default() });
}

#[test]
fn new_tenant_does_not_wait_for_the_queued_jobs_under_a_limit() {
    for host in [NODE, OUTSIDE] {
        let capped = mesh(1, with_two_permits(true, 1));
        let limited = mesh_with_one_limited_handler;
        for (mut world, has_trickle) in [(capped, false), (limited(), false), (limited(), true)] {
            flood(&mut world, NODE, "a", 1_000, 60);
            world.run_for(ms(1_300));
            submit(&mut world, host, "b", 10);
            for _ in 0..60 {
                if has_trickle {
                    submit_unlimited(&mut world, "c", 10);
                }
                world.run_for(ms(50));
            }
            assert_eq!(runs(&world, "b").len(), 1, "host {host}, trickle: {has_trickle}");
        }
    }
}

#[test]
fn tenant_with_a_stream_of_unlimited_jobs_still_gets_a_share_of_a_limit() {
    let mut world = mesh_with_one_limited_handler();
    flood(&mut world, OUTSIDE, "a", 500, 100);
    flood(&mut world, OUTSIDE, "b", 500, 100);
    for _ in 0..40 {
        submit_unlimited(&mut world, "a", 2_000);
        world.run_for(ms(500));
    }
    let limited = |tenant| runs(&world, tenant).iter().filter(|it| it.1 == ms(500)).count();
    let [a, b] = ["a", "b"].map(limited);
    assert!(a >= (a + b) / 3, "{a} and {b} starts");
}

#[test]
fn backlog_at_a_limit_does_not_keep_other_tenants_from_the_free_slots() {
    for (limited_ms, free_ms) in [(20, 50), (300, 50), (20, 300)] {
        let mut world = mesh_with_one_limited_handler();
        flood(&mut world, OUTSIDE, "a", limited_ms, 12_000 / limited_ms + 30);
        for _ in 0..44_000 / free_ms {
            submit_unlimited(&mut world, "b", free_ms);
        }
        world.run_for(ms(2_000));
        let from = world.now();
        world.run_for(ms(3_000));
        let [a, b] = ["a", "b"].map(|tenant| used(&world, tenant, from, world.now()));
        let case = format!("jobs of {limited_ms} and {free_ms} ms: {a:.3} and {b:.3}");
        println!("{case}");
        assert!(a > 0.0 && a + b >= 0.95, "{case}");
    }
}

#[test]
fn flood_that_the_store_limits_leaves_slots_to_longer_jobs() {
    for (host, length_ms) in [(NODE, 300), (OUTSIDE, 1_000)] {
        let mut world = mesh(1, Sharing::default());
        // Let the node measure the long jobs, so that they get no head start.
        submit(&mut world, host, "long", length_ms);
        world.run_for(ms(2_000));
        world.store_faults().delay = ms(25)..=ms(25);
        flood(&mut world, host, "short", 1, 4_000);
        flood(&mut world, host, "long", length_ms, 30_000 / length_ms);
        world.run_for(ms(1_500));
        let from = world.now();
        world.run_for(ms(2_000));
        let [long, short] = ["long", "short"].map(|it| used(&world, it, from, world.now()));
        let case = format!("jobs of {length_ms} ms at host {host}: {long:.3} and {short:.3}");
        println!("{case}");
        assert!(runs(&world, "short").len() < 4_000, "the flood has ended: {case}");
        assert!(long >= 0.3 && short > 0.0, "{case}");
    }
}

/// Submits 10 ms jobs, each half a second after the previous one started. Returns how long each job
/// waited.
fn waits_of_small_jobs(world: &mut World, host: HostIx, jobs: usize) -> Vec<Duration> {
    let wait = |_| {
        world.run_for(ms(500));
        let job = submit(world, host, "small", 10);
        wait_for(world, job)
    };
    (0..jobs).map(wait).collect()
}

#[test]
fn long_jobs_leave_a_slot_free_only_if_another_tenant_was_recently_active() {
    for host in [NODE, OUTSIDE] {
        let mut world = mesh(1, Sharing::default());
        flood(&mut world, host, "long", 10_000, 100);
        world.run_for(ms(100));
        assert_eq!(runs(&world, "long").len(), SLOTS);
        let mut waits = waits_of_small_jobs(&mut world, host, 42);
        let first = waits.remove(0);
        waits.sort_unstable();
        println!("host {host}: first {first:?}, median {:?}, longest {:?}", waits[20], waits[40]);
        assert!(first <= ms(9_500) && waits[40] < ms(50), "{first:?}, {waits:?}");
        world.run_for(ms(30_100));
        let from = world.now();
        world.run_for(ms(10_000));
        assert!(used(&world, "long", from, world.now()) > 0.99);
    }
}

#[test]
fn new_flood_of_long_jobs_leaves_a_slot_for_a_recently_active_tenant() {
    for host in [NODE, OUTSIDE] {
        let mut world = mesh(1, Sharing::default());
        waits_of_small_jobs(&mut world, host, 3);
        flood(&mut world, host, "long", 10_000, 100);
        let waits = waits_of_small_jobs(&mut world, host, 25);
        assert!(waits.iter().all(|wait| *wait < ms(50)), "{waits:?}");
    }
}

#[test]
fn concurrency_limit_leaves_slot_for_new_tenant() {
    let mut world = mesh(1, with_options([("long", TenantOptions::new().concurrency(7))]));
    flood(&mut world, NODE, "long", 10_000, 100);
    assert!(waits_of_small_jobs(&mut world, NODE, 1)[0] < ms(50));
}

#[test]
fn tenant_can_fill_every_slot_if_its_concurrency_limit_allows() {
    let mut world = mesh(1, with_options([("long", TenantOptions::new().concurrency(8))]));
    waits_of_small_jobs(&mut world, NODE, 1);
    flood(&mut world, NODE, "long", 10_000, 20);
    world.run_for(ms(1_000));
    assert_eq!(runs(&world, "long").len(), SLOTS);
}

#[test]
fn new_tenant_starts_within_two_scheduling_rounds() {
    let mut world = mesh(1, Sharing::default());
    for n in 0..100 {
        flood(&mut world, OUTSIDE, &format!("t{n:03}"), 2_000, 4);
    }
    world.run_for(ms(3_000));
    submit(&mut world, OUTSIDE, "b", 10);
    // One round, in which each of the 100 tenants runs one job, takes 25 s. The deque may hold
    // another 16 s of work.
    world.run_for(ms(2 * 25_000 + 16_000));
    assert_eq!(runs(&world, "b").len(), 1);
}

#[test]
fn stream_of_new_tenants_delays_a_waiting_tenant_by_at_most_one_extra_round() {
    // The first 130 jobs of 80 ms create a backlog of 1.3 s. One new job every 10 ms then keeps it
    // constant.
    for name in ["b", "order-000000200x", "z"] {
        let mut world = mesh(1, Sharing::default());
        let mut submitted = world.now();
        for n in 0..700 {
            submit(&mut world, OUTSIDE, &format!("order-{n:09}"), 80);
            if n == 300 {
                submitted = world.now();
                submit(&mut world, OUTSIDE, name, 80);
            }
            world.run_for(ms(if n < 130 { 0 } else { 10 }));
        }
        let waited = runs(&world, name).first().map(|(at, _)| at.saturating_since(submitted));
        println!("{name} waited {waited:?}");
        assert!(waited.is_some_and(|waited| waited <= ms(2_600)), "{name}: {waited:?}");
    }
}
