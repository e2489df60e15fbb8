//! Tests batch handlers under limits, crashes, pauses, partitions and a flaky store.

use meshwork_protocol::dispatch::executor::ChunkRule;
use meshwork_protocol::fair::{Limits, Sharing, TenantOptions, TenantOptionsMap};
use meshwork_protocol::job::{Due, JobState};
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript, JobKind, JobsConfig};
use meshwork_protocol::sim::{Faults, JobPlan, RUNS, World, for_seeds};

use super::chaos::chaos_with;
use super::jobs_common::{mail, ms, settle, settle_store, small, swim};

fn config(max_jobs: usize, wait_ms: u64) -> JobsConfig {
    let chunks = Some(ChunkRule { max_jobs, max_wait: ms(wait_ms) });
    JobsConfig { chunks, ..small() }
}

/// Returns a job for the batch handler.
fn order(takes_ms: u64, act: AttemptAction) -> JobPlan {
    JobPlan {
        play: AttemptScript { attempts: vec![(ms(takes_ms), act)] },
        kind: JobKind::Rare,
        ..JobPlan::default()
    }
}

#[test]
fn every_invariant_holds_for_jobs_that_run_in_chunks() {
    for_seeds(RUNS / 8, |seed| {
        let mut world = chaos_with(config(4, 300), seed, |world| {
            for n in 0..60 {
                world.submit(
                    0,
                    JobPlan {
                        due_after: ms(n / 6 * 900),
                        ..order(n % 7 * 60, AttemptAction::Succeed)
                    },
                );
            }
        });
        settle(&mut world);
    });
}

#[test]
fn invariants_hold_for_chunks_under_per_node_limits() {
    for_seeds(RUNS / 8, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let others = TenantOptions::new().concurrency(rng.u32(1..7)).rate(20, ms(1_000));
        let limits = Limits { concurrency: Some(rng.u32(2..12)), rate: None };
        let sharing = Sharing {
            tenants: TenantOptionsMap { others, ..TenantOptionsMap::default() },
            handlers: [("rare".parse().unwrap(), limits)].into(),
            queues: [(Some(mail()), 1)].into(),
            ..Sharing::default()
        };
        let config = JobsConfig { sharing, ..config(4, 150 * rng.u64(..3)) };
        let mut world = chaos_with(config, seed, |world| {
            for n in 0..80 {
                let act =
                    [AttemptAction::Retry, AttemptAction::Block].get(rng.usize(..16)).copied();
                let mut job = order(rng.u64(..200), act.unwrap_or(AttemptAction::Succeed));
                job.tenant = ["one", "slow"][rng.usize(..2)].parse().unwrap();
                (job.priority, job.max_attempts) = (rng.i16(0..2), rng.u32(1..4));
                job.terms.queue = rng.bool().then(mail);
                let due_ms = n / 16 * 1_500;
                job.terms.expires = (n % 7 == 0).then_some(Due::After { ms: due_ms + 100 });
                world.submit(0, JobPlan { due_after: ms(due_ms), ..job });
            }
        });
        settle(&mut world);
    });
}

#[test]
fn crash_consumes_no_attempt_of_jobs_that_wait_for_a_batch_to_fill() {
    for_seeds(RUNS / 16, |seed| {
        let mut world =
            World::mesh_with_jobs(seed, swim(), config(50, 2_500), Faults::lossy(0.0), 1);
        world.run_for(ms(1_000));
        // Half of the jobs are inserted already claimed, and the others are claimed from the store
        // later.
        let job = |n: u64| JobPlan {
            max_attempts: 1,
            due_after: ms(n % 2 * 100),
            ..order(10, AttemptAction::Succeed)
        };
        let jobs: Vec<_> = (0..30).map(|n| world.submit(0, job(n))).collect();
        world.run_for(ms(1_500));
        let row = |world: &mut World, job| world.row_of(job).map(|it| (it.state, it.attempts));
        for job in &jobs {
            assert_eq!(row(&mut world, *job), Some((JobState::Claimed, 0)));
        }
        world.crash(0);
        settle_store(&mut world);
        for job in &jobs {
            assert_eq!(row(&mut world, *job), Some((JobState::Succeeded, 1)));
        }
    });
}
