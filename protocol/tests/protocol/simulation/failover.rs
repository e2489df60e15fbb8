//! Simulates commits whose result never reaches the node, and store failovers with and without lost
//! commits.

use std::panic::catch_unwind;

use meshwork_protocol::dispatch::lease::LeaseConfig;
use meshwork_protocol::job::Terms;
use meshwork_protocol::sim::invariants::finished;
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript, JobsConfig};
use meshwork_protocol::sim::{Faults, JobPlan, Sabotage, StoreFaults, World, for_seeds};

use super::jobs_common::{TERM, calm, ms, settle, small, swim, unlink_some};

const NODES: usize = 3;

fn mesh(seed: u64, config: JobsConfig) -> World {
    let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::none(), NODES);
    unlink_some(&mut world, seed);
    world.run_for(ms(1_000));
    world
}

/// Submits jobs with random durations and options for about `duration_ms`.
fn load(world: &mut World, rng: &mut fastrand::Rng, duration_ms: u64) {
    for _ in 0..duration_ms / 50 {
        let act = if rng.u32(..8) == 0 { AttemptAction::Retry } else { AttemptAction::Succeed };
        let attempts = vec![(ms(rng.u64(..300)), act), (ms(10), AttemptAction::Succeed)];
        let terms = Terms { at_most_once: rng.u32(..4) == 0, ..Terms::default() };
        let (play, max_attempts) = (AttemptScript { attempts }, rng.u32(1..4));
        world.submit(
            rng.usize(..NODES),
            JobPlan { play, max_attempts, terms, ..JobPlan::default() },
        );
        world.run_for(ms(rng.u64(..100)));
    }
}

fn finish(world: &mut World) -> Result<(), String> {
    world.run_until(10 * TERM, |world| finished(world).is_ok());
    finished(world)
}

fn commits_in_doubt(seed: u64, sabotage: Option<Sabotage>) -> World {
    let (mut world, mut rng) = (mesh(seed, small()), fastrand::Rng::with_seed(seed));
    sabotage.into_iter().for_each(|sabotage| world.sabotage_store(sabotage));
    world.store_faults().doubting = 0.2;
    load(&mut world, &mut rng, 1_000);
    world.fail_over(false);
    load(&mut world, &mut rng, 1_000);
    calm(&mut world);
    world
}

fn undetected_loss(seed: u64, sabotage: Option<Sabotage>) -> World {
    let (mut world, mut rng) = (mesh(seed, small()), fastrand::Rng::with_seed(seed));
    sabotage.into_iter().for_each(|sabotage| world.sabotage_store(sabotage));
    load(&mut world, &mut rng, 500);
    world.detach_standby();
    load(&mut world, &mut rng, 500);
    world.fail_over(false);
    load(&mut world, &mut rng, 500);
    world
}

#[test]
fn all_jobs_finish_despite_unconfirmed_commits_and_a_lossless_failover() {
    for_seeds(200, |seed| settle(&mut commits_in_doubt(seed, None)));
}

#[test]
fn all_jobs_finish_even_if_a_failover_loses_commits_unnoticed() {
    for_seeds(200, |seed| finish(&mut undetected_loss(seed, None)).unwrap());
}

#[test]
fn simulator_detects_stuck_jobs_if_the_claim_audit_is_sabotaged() {
    for scenario in [commits_in_doubt, undetected_loss] {
        let strands = |seed| {
            let run = catch_unwind(|| finish(&mut scenario(seed, Some(Sabotage::UnlistedRuns))));
            // A panic also counts as detection: the liveness invariant may notice the stuck job
            // before the run ends.
            let finished = run.unwrap_or_else(|panic| Err(*panic.downcast::<String>().unwrap()));
            finished.is_err_and(|job| job.contains("state: Running"))
        };
        assert!((1..=20).any(strands));
    }
}

#[test]
fn jobs_that_survive_a_lossy_failover_finish_without_reusing_a_fencing_token() {
    for_seeds(200, |seed| {
        let (mut world, mut rng) = (mesh(seed, small()), fastrand::Rng::with_seed(seed));
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.1);
        for _ in 0..3 {
            load(&mut world, &mut rng, 500);
            world.detach_standby();
            let lag_ms = rng.u64(..1_500);
            load(&mut world, &mut rng, lag_ms);
            (0..NODES).for_each(|host| world.set_store_reachable(host, false));
            world.run_for(TERM.mul_f64(1.5 * rng.f64()));
            world.fail_over(true);
            (0..NODES).for_each(|host| world.set_store_reachable(host, true));
        }
        calm(&mut world);
        finish(&mut world).unwrap();
        assert!(world.hosts().iter().all(|host| host.machines.is_some()), "a node has stopped");
    });
}

#[test]
fn work_resumes_within_5_s_of_a_failover_with_the_default_lease_term() {
    for_seeds(200, |seed| {
        let mut world = mesh(seed, JobsConfig { lease: LeaseConfig::default(), ..small() });
        let mut rng = fastrand::Rng::with_seed(seed);
        load(&mut world, &mut rng, 500);
        world.detach_standby();
        (0..NODES).for_each(|host| world.set_store_reachable(host, false));
        world.run_for(ms(rng.u64(..25_000)));
        world.fail_over(true);
        (0..NODES).for_each(|host| world.set_store_reachable(host, true));
        let jobs: Vec<_> = (0..NODES).map(|host| world.submit(host, JobPlan::default())).collect();
        world.run_for(ms(5_000));
        for job in &jobs {
            assert!(world.status_of(job).is_some_and(|status| status.state.is_final()));
        }
    });
}
