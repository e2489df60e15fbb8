//! Simulates a whole mesh with jobs over many seeds, and checks the invariants after each step.
//!
//! `MESHWORK_SEEDS=20000` runs twenty times as many seeds as `./tests/run --full`. `MESHWORK_SEED=s`
//! replays one seed, and `MESHWORK_TRACE=1` prints each of its steps.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use meshwork_protocol::fair::{Limits, Sharing, TenantOptions, TenantOptionsMap};
use meshwork_protocol::job::JobState;
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript, JobsConfig};
use meshwork_protocol::sim::{Faults, JobPlan, RUNS, Sabotage, World, for_seeds};
use meshwork_protocol::store::nodes::recovery::CRASH_BUDGET;

use super::chaos::{chaos, chaos_with};
use super::jobs_common::{TERM, calm, ms, settle, small, swim};

#[test]
fn single_node_runs_all_submitted_jobs() {
    for_seeds(5, |seed| {
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 1);
        for _ in 0..40 {
            world.submit(0, JobPlan::default());
        }
        settle(&mut world);
    });
}

#[test]
fn no_job_is_lost_or_has_two_owners_under_chaos() {
    let begun = Instant::now();
    let (mut seeds, mut steps, mut not_unique) = (0_u32, BTreeSet::new(), 0);
    for_seeds(RUNS, |seed| {
        let mut world = chaos(seed, |_| ());
        settle(&mut world);
        seeds += 1;
        steps.extend(world.steal_phases().iter().map(|(_, _, step)| *step));
        not_unique += world.wanted().filter(|(job, wanted)| wanted.awaits != **job).count();
    });
    println!("{seeds} seeds, {:.1} a second", f64::from(seeds) / begun.elapsed().as_secs_f64());
    // Unlinked nodes do not steal, so they reach no step of a steal.
    let possible = if meshwork_test_support::is_unlinked() { 0 } else { 10 };
    // A victim rarely has to take back the jobs that it has offered, so try more seeds until every
    // step of a steal has occurred.
    while (200..1_000).contains(&seeds) && steps.len() < possible {
        seeds += 1;
        println!("further seed {seeds}");
        let mut world = chaos(u64::from(seeds), |_| ());
        settle(&mut world);
        steps.extend(world.steal_phases().iter().map(|(_, _, step)| *step));
    }
    // Check the coverage: a case that never occurred was not tested.
    assert!(seeds < 200 || steps.len() == possible, "steps of a steal that were seen: {steps:?}");
    assert!(seeds < 200 || not_unique > 0, "no job had a unique key that another had");
}

#[test]
fn regression_seeds_pass() {
    // These seeds cover two cases: the store's clock is ahead when a prerequisite finishes, and one
    // claim both expires a job and starts its dependant.
    for seed in [3_667, 8_870] {
        settle(&mut chaos(seed, |_| ()));
    }
}

#[test]
fn schedule_tick_runs_once_even_if_every_node_submits_it() {
    for_seeds(20, |seed| {
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 3);
        // By the wall clocks of the other two nodes, the tick is only due after its job has
        // finished.
        for (host, ahead_ms) in [5_000, 0, -5_000].into_iter().enumerate() {
            world.set_wall_clock(host, ahead_ms);
        }
        world.set_store_wall_clock(5_000);
        let job = world.tick(JobPlan::default());
        world.run_for(ms(1_000));
        let ended = world.row_of(job);
        assert!(ended.as_ref().is_some_and(|row| row.state == JobState::Succeeded), "{ended:?}");
        world.run_for(ms(10_000));
        assert_eq!(world.row_of(job), ended);
        settle(&mut world);
    });
}

#[test]
fn cancellation_reaches_a_running_job_through_a_hint_or_the_next_lease_renewal() {
    for_seeds(50, |seed| {
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 2);
        let play = AttemptScript { attempts: vec![(ms(60_000), AttemptAction::Succeed)] };
        let order = JobPlan { play, ..JobPlan::default() };
        let jobs = [0, 0, 1].map(|host| world.submit(host, order.clone()));
        world.run_for(ms(1_500));
        let state = |world: &mut World, job| world.row_of(job).expect("it is stored").state;
        assert!(jobs.iter().all(|job| state(&mut world, *job) == JobState::Running));
        world.cancel(jobs[0]);
        world.run_for(ms(400));
        assert_eq!(state(&mut world, jobs[0]), JobState::Cancelled);
        world.cut(0, 1);
        world.cancel(jobs[1]);
        world.cancel(jobs[2]);
        world.run_for(ms(1_500));
        assert_eq!(jobs.map(|job| state(&mut world, job)), [JobState::Cancelled; 3]);
    });
}

#[test]
fn cancelled_running_job_never_restarts_after_node_fault() {
    for_seeds(100, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 3);
        world.allow_false_deaths();
        let jobs: Vec<_> = (0..6)
            .map(|nth| {
                // The job requests a retry either before the cancellation can reach its node, or
                // long after.
                let attempts = vec![
                    (ms(rng.u64(400..900)), AttemptAction::Retry),
                    (ms(10), AttemptAction::Succeed),
                ];
                world.submit(
                    nth % 3,
                    JobPlan { play: AttemptScript { attempts }, ..JobPlan::default() },
                )
            })
            .collect();
        world.run_for(ms(350));
        world.cut(0, 1);
        jobs.iter().for_each(|job| world.cancel(*job));
        world.run_for(ms(rng.u64(0..40)));
        match seed % 4 {
            0 => world.crash(1),
            1 => world.pause(1),
            2 => world.set_store_reachable(1, false),
            _ => {}
        }
        world.run_for(ms(rng.u64(0..9_000)));
        calm(&mut world);
        settle(&mut world);
    });
}

#[test]
fn node_crashes_count_only_against_the_job_that_caused_them() {
    for_seeds(100, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 3);
        world.allow_false_deaths();
        let mut submit = |nth: usize, takes, act| {
            let play = AttemptScript { attempts: vec![(ms(takes), act)] };
            world.submit(nth % 3, JobPlan { play, max_attempts: 20, ..JobPlan::default() })
        };
        let poison = submit(rng.usize(..3), rng.u64(..200), AttemptAction::Crash);
        let others: Vec<_> =
            (0..20).map(|nth| submit(nth, rng.u64(1..400), AttemptAction::Succeed)).collect();
        let status = |world: &World, job| world.status_of(job).expect("it is stored");
        while !world.status_of(&poison).is_some_and(|poison| poison.state.is_final()) {
            assert!(world.now().as_micros() < 60_000_000, "{:?}", status(&world, &poison));
            world.run_for(ms(250));
            for host in 0..3 {
                if world.hosts()[host].machines.is_none() {
                    world.start(host);
                }
            }
        }
        settle(&mut world);
        let dead = status(&world, &poison);
        assert_eq!((dead.state, dead.crashes), (JobState::Dead, CRASH_BUDGET));
        for job in &others {
            let status = status(&world, job);
            assert_eq!((status.state, status.crashes), (JobState::Succeeded, 0));
        }
    });
}

/// Returns per-node limits for three tenants: a concurrency of 1, a rate limit, and a maximum wait
/// beyond which jobs are rejected. One handler also has a concurrency of 1, and another
/// needs one of two threads.
fn limits() -> Sharing {
    let options = TenantOptions::new;
    let named = [
        ("one", options().concurrency(1)),
        ("slow", options().rate(10, ms(1_000)).weight(3)),
        ("patient", options().wait_max(ms(100))),
    ];
    let named = named.map(|(name, options)| (name.parse().expect("a valid name"), options));
    let one = Limits { concurrency: Some(1), rate: None };
    let rare = "rare".parse().expect("a valid name");
    let tenants = TenantOptionsMap { named: named.into(), ..TenantOptionsMap::default() };
    let blocking = vec!["common".parse().expect("a valid name")];
    Sharing { tenants, handlers: [(rare, one)].into(), blocking, threads: 2, ..Sharing::default() }
}

#[test]
fn node_limits_hold_and_jobs_finish_under_chaos() {
    for_seeds(200, |seed| {
        let config = JobsConfig { sharing: limits(), ..small() };
        settle(&mut chaos_with(config, seed, |_| ()));
    });
}

#[test]
fn job_blocked_by_limit_starts_without_waiting_for_poll() {
    for_seeds(20, |seed| {
        let config = JobsConfig { sharing: limits(), ..small() };
        let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::none(), 1);
        for _ in 0..40 {
            let tenant = "one".parse().expect("a valid name");
            world.submit(0, JobPlan { tenant, ..JobPlan::default() });
        }
        let start = world.now();
        settle(&mut world);
        // The tenant's limit makes the 40 jobs run sequentially. Each takes 20 ms plus three round
        // trips to the store.
        let took = world.now().saturating_since(start);
        assert!(took <= ms(2_000), "it took {took:?}");
    });
}

/// Runs the chaos scenario on a sabotaged store, and asserts that the invariant named `by` detects
/// the defect.
///
/// The seed `likely` is tried first, to save time. It does no harm if that seed stops exposing the
/// defect when the simulator changes.
fn assert_detected(sabotage: Sabotage, by: &str, likely: u64) {
    let seen = std::iter::once(likely).chain(1..=400).find(|&seed| {
        let run = || settle(&mut chaos(seed, |world| world.sabotage_store(sabotage)));
        let panic = catch_unwind(AssertUnwindSafe(run)).err();
        let said = panic.and_then(|panic| panic.downcast::<String>().ok());
        said.is_some_and(|said| said.starts_with(by))
    });
    println!("{sabotage:?} is seen with seed {seen:?}");
    assert!(seen.is_some(), "`{by}` has not noticed {sabotage:?}");
}

#[test]
fn invariants_detect_a_store_that_ignores_fencing_tokens() {
    assert_detected(Sabotage::StaleTokens, "no stale write", 53);
}

#[test]
fn invariants_detect_store_that_loses_inserts() {
    assert_detected(Sabotage::LostInserts, "nothing that was accepted is lost", 1);
}

#[test]
#[should_panic(expected = "two runs of a job do not overlap")]
fn invariants_detect_store_that_loses_renewals() {
    let mut world = World::mesh_with_jobs(1, swim(), small(), Faults::none(), 2);
    let mut job = JobPlan::default();
    job.play.attempts[0].0 = 6 * TERM;
    world.submit(0, job);
    world.run_for(TERM);
    world.sabotage_store(Sabotage::LostRenewals);
    // Cut the job's node off from the store, so that auditing its claims cannot reveal that its
    // lease was reaped. The sabotage still acknowledges its renewals.
    let host = world.wanted().find_map(|(_, job)| job.begun_on).unwrap();
    world.set_store_reachable(host, false);
    world.run_for(6 * TERM);
}
