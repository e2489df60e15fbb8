//! Tests debounced jobs under crashes, pauses and a flaky store. The simulator checks the debounce
//! invariant after every step.

use meshwork_protocol::job::{Debounce, Prerequisite, Terms};
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript};
use meshwork_protocol::sim::{Faults, JobPlan, RUNS, StoreFaults, World, for_seeds};

use super::jobs_common::{calm, ms, settle, small, swim, unlink_some};

fn edit(key: &str, quiet_ms: u64, max_ms: Option<u64>) -> JobPlan {
    let debounce = Some(Debounce { key: key.into(), quiet_ms, max_ms });
    let terms = Terms { debounce, ..Terms::default() };
    JobPlan { due_after: ms(quiet_ms), by_wall_clock: false, terms, ..JobPlan::default() }
}

#[test]
fn debounced_jobs_keep_their_guarantees_under_faults() {
    for_seeds(RUNS / 4, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::lossy(0.1), 3);
        unlink_some(&mut world, seed);
        world.allow_false_deaths();
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.1);
        let mut jobs = Vec::new();
        for _ in 0..60 {
            let host = rng.usize(..3);
            let is_up = world.hosts()[host].machines.is_some();
            match rng.u32(..20) {
                _ if !is_up => world.start(host),
                0 => world.crash(host),
                1 if !world.is_paused(host) => world.pause(host),
                2..=4 if world.is_paused(host) => world.resume(host),
                5 if !jobs.is_empty() => world.cancel(jobs[rng.usize(..jobs.len())]),
                6 if !jobs.is_empty() => {
                    let job = jobs[rng.usize(..jobs.len())];
                    let after = Some([Prerequisite { job, must_succeed: true }].into());
                    let terms = Terms { after, ..Terms::default() };
                    world.submit(host, JobPlan { terms, ..JobPlan::default() });
                }
                _ => {
                    let acts = [
                        AttemptAction::Succeed,
                        AttemptAction::Succeed,
                        AttemptAction::Retry,
                        AttemptAction::Fail,
                    ];
                    let attempt = |_| (ms(rng.u64(..600)), acts[rng.usize(..4)]);
                    let play = AttemptScript { attempts: (0..2).map(attempt).collect() };
                    let max_ms = rng.bool().then_some(400);
                    let order = edit(["x", "y"][rng.usize(..2)], rng.u64(1..300), max_ms);
                    jobs.push(world.submit(host, JobPlan { play, ..order }));
                }
            }
            world.run_for(ms(rng.u64(..250)));
        }
        calm(&mut world);
        if world.hosts()[0].machines.is_none() {
            world.start(0);
        }
        settle(&mut world);
    });
}

#[test]
fn continuously_debounced_job_still_runs_after_each_max_delay() {
    for (max_ms, expected) in [(None, vec![34]), (Some(1_050), vec![10, 21, 32, 34])] {
        let mut world = World::mesh_with_jobs(1, swim(), small(), Faults::none(), 3);
        world.run_for(ms(2_000));
        for nth in 0..35 {
            world.submit(nth % 3, edit("x", 300, max_ms));
            world.run_for(ms(100));
        }
        settle(&mut world);
        let ran = world.wanted().enumerate().filter(|(_, (_, wanted))| wanted.begun.is_some());
        assert_eq!(ran.map(|(nth, _)| nth).collect::<Vec<_>>(), expected);
    }
}
