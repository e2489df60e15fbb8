//! Tests failure handlers under crashes, pauses and a flaky store.

use std::collections::BTreeSet;
use std::sync::Mutex;

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{Due, JobState, Recorded, Terms};
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript, JobKind};
use meshwork_protocol::sim::{Faults, JobPlan, RUNS, StoreFaults, World, for_seeds};
use meshwork_protocol::store::CountJobs;

use super::jobs_common::{calm, ms, settle_store, small, swim};

/// Returns how the job has died, if it has.
fn death(world: &mut World, job: JobId) -> Option<&'static str> {
    match world.row_of(job)?.recorded? {
        Recorded::Dead { .. } => Some("dead"),
        Recorded::Interrupted { .. } => Some("interrupted"),
        Recorded::Expired => Some("expired"),
        _ => None,
    }
}

fn some_job(rng: &mut fastrand::Rng) -> JobPlan {
    use AttemptAction::{Fail, Retry, Succeed, TimeOut};
    let action = [Fail, Retry, Succeed, TimeOut][rng.usize(..4)];
    let expires = (rng.u8(..4) == 0).then(|| Due::After { ms: rng.u64(1..200) });
    JobPlan {
        kind: JobKind::Reported,
        play: AttemptScript { attempts: vec![(ms(rng.u64(..400)), action)] },
        max_attempts: rng.u32(1..3),
        due_after: ms(rng.u64(..100)),
        terms: Terms { expires, ..Terms::default() },
        ..JobPlan::default()
    }
}

#[test]
fn each_death_runs_the_failure_handler_once() {
    let seen = Mutex::new(BTreeSet::new());
    for_seeds(RUNS / 4, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::lossy(0.1), 0);
        for host in 0..3 {
            world.add(&format!("n{host}"), &["10.0.0.1:7946"]);
            world.deploy(host, &[JobKind::Reported, JobKind::Report]);
            world.start(host);
        }
        world.allow_false_deaths();
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.06);
        let mut jobs = Vec::new();
        for _ in 0..80 {
            let host = rng.usize(..3);
            match (rng.u32(..20), rng.choice(jobs.iter().copied())) {
                _ if world.hosts()[host].machines.is_none() => world.start(host),
                (0, _) => world.crash(host),
                (1, _) if !world.is_paused(host) => world.pause(host),
                (2..=5, _) if world.is_paused(host) => world.resume(host),
                (6, Some(job)) => world.cancel(job),
                _ => jobs.push(world.submit(host, some_job(&mut rng))),
            }
            world.run_for(ms(rng.u64(..200)));
        }
        calm(&mut world);
        settle_store(&mut world);
        world.run_for(ms(10_000));

        let deaths: Vec<_> = jobs.iter().filter_map(|job| death(&mut world, *job)).collect();
        let states: Vec<_> =
            jobs.iter().filter_map(|job| Some(world.status_of(job)?.state)).collect();
        let counts = world.ask(&CountJobs);
        for state in JobState::ALL {
            let submitted = states.iter().filter(|it| **it == state).count();
            let reports = if state == JobState::Succeeded { deaths.len() } else { 0 };
            assert_eq!(counts.of(state), (submitted + reports) as u64, "{state:?}");
        }
        seen.lock().unwrap().extend(deaths);
    });
    assert_eq!(seen.into_inner().unwrap().len(), 3, "jobs fail, are interrupted and expire");
}
