//! Measures how tenants share nodes that have default settings.

use std::time::Duration;

use meshwork_protocol::fair::Sharing;
use meshwork_protocol::id::JobId;
use meshwork_protocol::jobs::deque::DequeConfig;
use meshwork_protocol::sim::jobs::{Act, JobsConfig, Kind, Play};
use meshwork_protocol::sim::{Faults, HostIx, Order, World};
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
        world.deploy(host, if host == OUTSIDE { &[] } else { &[Kind::Common] });
        world.start(host);
    }
    world.run_for(ms(3_000));
    world
}

fn submit(world: &mut World, host: HostIx, tenant: &str, length_ms: u64) -> JobId {
    let play = Play { attempts: vec![(ms(length_ms), Act::Succeed)] };
    let tenant = tenant.parse().expect("a valid name");
    world.submit(host, Order { play, tenant, ..Order::default() })
}

fn flood(world: &mut World, host: HostIx, tenant: &str, length_ms: u64, jobs: u64) {
    for _ in 0..jobs {
        submit(world, host, tenant, length_ms);
    }
}

/// Runs the world until the job begins, and returns how long that took.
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

/// The start and length of each of the tenant's jobs that has begun.
fn runs(world: &World, tenant: &str) -> Vec<(Instant, Duration)> {
    let jobs = world.wanted().filter(|(_, job)| job.order.tenant.as_str() == tenant);
    jobs.filter_map(|(_, job)| Some((job.begun?, job.order.play.attempts[0].0))).collect()
}

#[test]
fn a_small_tenant_starts_within_a_poll_interval_of_a_free_slot() {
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
            // Slots are freed after 3 s in the case of long jobs, and all the time otherwise.
            assert!(waited <= ms(if length_ms == 3_000 { 1_800 } else { 1_600 }), "{case}");
            assert!(runs(&world, "big").len() < jobs as usize, "the flood has ended: {case}");
        }
    }
}
