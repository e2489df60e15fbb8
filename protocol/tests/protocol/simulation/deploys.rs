//! Simulates a rolling deployment. Hosts restart one by one with a version of the application that
//! has different job types, while jobs of all types are submitted on every host.
//!
//! `MESHWORK_SEEDS=20000` runs twenty times as many seeds as `./tests/run --full`.

use std::assert_matches;
use std::time::Duration;

use meshwork_protocol::dispatch::deque::ServiceChange;
use meshwork_protocol::job::Recorded;
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript, JobKind};
use meshwork_protocol::sim::{Faults, HostIx, JobPlan, World, for_seeds};
use meshwork_protocol::time::Instant;

use super::jobs_common::{ms, settle, small, swim};

const HOSTS: usize = 6;

/// The job types of the old and the new version of the application.
const OLD: &[JobKind] = &[JobKind::Common, JobKind::Rare];
const NEW: &[JobKind] = &[JobKind::Rare, JobKind::New];

/// The longest delay that a lost nudge can cause: one poll interval plus jitter.
const WAITS_AT_MOST: Duration = Duration::from_millis(1_200);

fn old_mesh(seed: u64) -> World {
    let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 0);
    for host in 0..HOSTS {
        world.add(&format!("n{host}"), &["10.0.0.1:7946"]);
        world.deploy(host, OLD);
        world.start(host);
    }
    world.run_for(Duration::from_secs(3));
    world
}

fn upgrade(world: &mut World, host: HostIx) {
    world.crash(host);
    world.deploy(host, NEW);
    world.start(host);
}

fn submit(world: &mut World, rng: &mut fastrand::Rng, kind: JobKind) {
    let key = (rng.u32(0..3) == 0).then(|| format!("k{}", rng.u32(..)));
    let play = AttemptScript { attempts: vec![(ms(rng.u64(1..10)), AttemptAction::Succeed)] };
    let order = JobPlan { kind, key, play, ..JobPlan::default() };
    world.submit(rng.usize(0..HOSTS), order);
}

/// Returns the longest time that a job of `kind` waited to start, measured from its acceptance or
/// from `served`, whichever is later.
fn longest_wait(world: &World, kind: JobKind, served: Instant) -> Duration {
    let jobs = world.wanted().filter(|(_, wanted)| wanted.order.kind == kind);
    let waits = jobs.map(|(job, wanted)| {
        let from = wanted.accepted.expect("it was accepted").max(served);
        let begun = wanted.begun.unwrap_or_else(|| panic!("{job} never began"));
        assert_matches!(wanted.outcome, Some(Recorded::Succeeded(_)), "{wanted:?}");
        begun.saturating_since(from)
    });
    waits.max().unwrap_or_default()
}

#[test]
fn rolling_deployment_runs_every_job_once_its_handler_is_available() {
    let mut longest = Duration::ZERO;
    for_seeds(100, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = old_mesh(seed);
        let mut new_runs = None;
        for host in 0..HOSTS {
            for _ in 0..12 {
                // Stop submitting jobs of the old type before the last old host is upgraded.
                if host + 1 < HOSTS {
                    submit(&mut world, &mut rng, JobKind::Common);
                }
                submit(&mut world, &mut rng, JobKind::Rare);
                submit(&mut world, &mut rng, JobKind::New);
                world.run_for(ms(rng.u64(10..60)));
            }
            if host + 1 == HOSTS {
                world.run_for(WAITS_AT_MOST);
            }
            if host == 0 {
                let told = (0..HOSTS).any(|host| !world.service_changes(host).is_empty());
                assert!(told, "nobody has said that nobody runs the new jobs");
            }
            upgrade(&mut world, host);
            new_runs.get_or_insert(world.now());
        }
        settle(&mut world);
        let from = new_runs.expect("the first upgrade");
        let waits = [
            longest_wait(&world, JobKind::Common, Instant::ZERO),
            longest_wait(&world, JobKind::Rare, Instant::ZERO),
            longest_wait(&world, JobKind::New, from),
        ];
        assert!(waits.iter().all(|wait| *wait <= WAITS_AT_MOST), "{waits:?}");
        longest = longest.max(waits.into_iter().max().unwrap_or_default());
    });
    println!("the longest wait: {longest:?}");
}

#[test]
fn unserved_jobs_wait_for_a_node_with_their_handler_without_delaying_other_jobs() {
    for_seeds(20, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = old_mesh(seed);
        for _ in 0..60 {
            submit(&mut world, &mut rng, JobKind::New);
            submit(&mut world, &mut rng, JobKind::Common);
        }
        world.run_for(Duration::from_secs(10));
        let waiting = world.wanted().filter(|(_, wanted)| wanted.outcome.is_none());
        let waiting: Vec<_> = waiting.map(|(job, wanted)| (*job, wanted.order.kind)).collect();
        assert_eq!(waiting.len(), 60, "the others are done");
        for (job, kind) in waiting {
            let token = world.status_of(&job).expect("it is in the store").token.0;
            assert_eq!((kind, token), (JobKind::New, 0), "nobody has ever claimed it");
        }
        upgrade(&mut world, 3);
        let arrived = world.now();
        settle(&mut world);
        let first = world.wanted().filter(|(_, wanted)| wanted.order.kind == JobKind::New);
        let first = first.filter_map(|(_, wanted)| wanted.begun).min().expect("all have begun");
        assert!(first.saturating_since(arrived) <= ms(100), "{first:?}");
        let told = world.service_changes(0);
        let [ServiceChange::Unserved(unserved, _), ServiceChange::Served(served)] = &told[..]
        else {
            panic!("told {told:?}");
        };
        assert_eq!(unserved, served);
    });
}
