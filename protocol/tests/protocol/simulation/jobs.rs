//! Simulates a whole mesh with jobs over many seeds, and checks the invariants after each step.
//!
//! `MESHWORK_SEEDS=20000` runs twenty times as many seeds as `./tests/run --full`. `MESHWORK_SEED=s`
//! replays one seed, and `MESHWORK_TRACE=1` prints each of its steps.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use meshwork_protocol::fair::{Limits, Sharing, TenantOptions, Tenants};
use meshwork_protocol::job::JobState;
use meshwork_protocol::sim::jobs::{Act, JobsConfig, Play};
use meshwork_protocol::sim::{Faults, Order, RUNS, Sabotage, World, for_seeds};
use meshwork_protocol::store::limits::CRASH_BUDGET;

use super::chaos::{chaos, chaos_with};
use super::jobs_common::{calm, ms, settle, small, swim};

#[test]
fn a_node_alone_runs_what_it_is_given() {
    for_seeds(5, |seed| {
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 1);
        for _ in 0..40 {
            world.submit(0, Order::default());
        }
        settle(&mut world);
    });
}

#[test]
fn whatever_happens_no_accepted_job_is_lost_and_none_has_two_owners() {
    let begun = Instant::now();
    let (mut seeds, mut steps, mut not_unique) = (0_u32, BTreeSet::new(), 0);
    for_seeds(RUNS, |seed| {
        let mut world = chaos(seed, |_| ());
        settle(&mut world);
        seeds += 1;
        steps.extend(world.steal_steps().iter().map(|(_, _, step)| *step));
        not_unique += world.wanted().filter(|(job, wanted)| wanted.awaits != **job).count();
    });
    println!("{seeds} seeds, {:.1} a second", f64::from(seeds) / begun.elapsed().as_secs_f64());
    // Stealing needs a link.
    let possible = if meshwork_test_support::is_unlinked() { 0 } else { 10 };
    // A victim rarely has to retake its offer, so try more seeds until every step of a steal has
    // occurred.
    while (200..1_000).contains(&seeds) && steps.len() < possible {
        seeds += 1;
        println!("further seed {seeds}");
        let mut world = chaos(u64::from(seeds), |_| ());
        settle(&mut world);
        steps.extend(world.steal_steps().iter().map(|(_, _, step)| *step));
    }
    // Check the coverage: a case that never occurred was not tested.
    assert!(seeds < 200 || steps.len() == possible, "steps of a steal that were seen: {steps:?}");
    assert!(seeds < 200 || not_unique > 0, "no job had a unique key that another had");
}

#[test]
fn runs_beyond_the_default_that_have_failed_once() {
    // These seeds cover two cases: the store's clock is ahead when a prerequisite finishes, and one
    // claim both expires a job and starts its dependant.
    for seed in [3_667, 8_870] {
        settle(&mut chaos(seed, |_| ()));
    }
}

#[test]
fn the_job_of_a_tick_runs_once_although_each_node_submits_it() {
    for_seeds(20, |seed| {
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 3);
        // By the wall clocks of the other two nodes, the tick is only due after its job has
        // finished.
        for (host, ahead_ms) in [5_000, 0, -5_000].into_iter().enumerate() {
            world.set_time_of_day(host, ahead_ms);
        }
        world.set_store_time_of_day(5_000);
        let job = world.tick(Order::default());
        world.run_for(ms(1_000));
        let ended = world.row_of(job);
        assert!(ended.as_ref().is_some_and(|row| row.state == JobState::Succeeded), "{ended:?}");
        world.run_for(ms(10_000));
        assert_eq!(world.row_of(job), ended);
        settle(&mut world);
    });
}

#[test]
fn a_running_job_that_is_cancelled_ends_at_once_or_where_no_word_comes_by_the_next_renewal() {
    for_seeds(50, |seed| {
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 2);
        let play = Play { attempts: vec![(ms(60_000), Act::Succeed)] };
        let order = Order { play, ..Order::default() };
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
fn what_is_cancelled_while_it_runs_is_not_begun_again_whatever_becomes_of_its_node() {
    for_seeds(100, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 3);
        world.allow_false_deaths();
        let jobs: Vec<_> = (0..6)
            .map(|nth| {
                // The job requests a retry either before the cancellation can reach its node, or
                // long after.
                let attempts = vec![(ms(rng.u64(400..900)), Act::Retry), (ms(10), Act::Succeed)];
                world.submit(nth % 3, Order { play: Play { attempts }, ..Order::default() })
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
fn a_job_that_ends_its_nodes_is_dead_and_no_crash_is_charged_to_those_beside_it() {
    for_seeds(100, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 3);
        world.allow_false_deaths();
        let mut submit = |nth: usize, takes, act| {
            let play = Play { attempts: vec![(ms(takes), act)] };
            world.submit(nth % 3, Order { play, max_attempts: 20, ..Order::default() })
        };
        let poison = submit(rng.usize(..3), rng.u64(..200), Act::Crash);
        let others: Vec<_> =
            (0..20).map(|nth| submit(nth, rng.u64(1..400), Act::Succeed)).collect();
        let standing = |world: &World, job| world.standing_of(job).expect("it is stored");
        while !world.standing_of(&poison).is_some_and(|poison| poison.state.is_final()) {
            assert!(world.now().as_micros() < 60_000_000, "{:?}", standing(&world, &poison));
            world.run_for(ms(250));
            for host in 0..3 {
                if world.hosts()[host].machines.is_none() {
                    world.start(host);
                }
            }
        }
        settle(&mut world);
        let dead = standing(&world, &poison);
        assert_eq!((dead.state, dead.crashes), (JobState::Dead, CRASH_BUDGET));
        for job in &others {
            let standing = standing(&world, job);
            assert_eq!((standing.state, standing.crashes), (JobState::Succeeded, 0));
        }
    });
}

/// Returns per-node limits for three tenants: a concurrency of 1, a rate limit, and a maximum wait
/// beyond which jobs are rejected. One handler also has a concurrency of 1.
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
    let tenants = Tenants { named: named.into(), ..Tenants::default() };
    Sharing { tenants, handlers: [(rare, one)].into(), ..Sharing::default() }
}

#[test]
fn whatever_happens_limits_hold_and_every_job_ends() {
    for_seeds(200, |seed| {
        let config = JobsConfig { sharing: limits(), ..small() };
        settle(&mut chaos_with(config, seed, |_| ()));
    });
}

#[test]
fn what_a_limit_held_up_begins_without_waiting_for_a_poll() {
    for_seeds(20, |seed| {
        let config = JobsConfig { sharing: limits(), ..small() };
        let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::none(), 1);
        for _ in 0..40 {
            let tenant = "one".parse().expect("a valid name");
            world.submit(0, Order { tenant, ..Order::default() });
        }
        let start = world.now();
        settle(&mut world);
        // The 40 jobs run sequentially. Each takes 20 ms plus three round trips to the store.
        let took = world.now().saturating_since(start);
        assert!(took <= ms(2_000), "it took {took:?}");
    });
}

/// Runs the chaos scenario on a sabotaged store, and asserts that the invariant named `by` detects
/// the defect.
///
/// The seed `likely` is tried first. It only saves time, so it may go stale when the simulator changes.
fn assert_seen(sabotage: Sabotage, by: &str, likely: u64) {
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
fn a_store_that_does_not_compare_tokens_is_seen() {
    assert_seen(Sabotage::StaleTokens, "no stale write", 53);
}

#[test]
fn a_store_that_loses_what_it_accepted_is_seen() {
    assert_seen(Sabotage::LostInserts, "nothing that was accepted is lost", 1);
}

#[test]
fn a_store_that_does_not_renew_leases_is_seen() {
    assert_seen(Sabotage::LostRenewals, "two runs of a job do not overlap", 40);
}
