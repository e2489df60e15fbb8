//! Tests that a node that fails its jobs or crashes does not harm the jobs of other nodes.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::dispatch::lease::LeaseConfig;
use meshwork_protocol::dispatch::polling::PollConfig;
use meshwork_protocol::dispatch::quarantine::QuarantineChange;
use meshwork_protocol::id::{JobId, Tenant};
use meshwork_protocol::job::{JobState, Recorded, RetryPolicy};
use meshwork_protocol::member::MemberState;
use meshwork_protocol::membership::SwimConfig;
use meshwork_protocol::sim::jobs::{
    AttemptAction, AttemptScript, JobKind, JobsConfig, SimStoreCall,
};
use meshwork_protocol::sim::{Faults, HostIx, JobPlan, World, for_seeds};

use super::jobs_common::{ms, settle, small};

const TERM: Duration = Duration::from_secs(15);

/// Returns a mesh with default settings, whose nodes have the same handlers.
fn mesh(seed: u64, nodes: usize, slots: usize) -> World {
    let config = JobsConfig {
        deque: DequeConfig::default(),
        polling: PollConfig::default(),
        lease: LeaseConfig::default(),
        retry: RetryPolicy::default(),
        slots,
        ..small()
    };
    let mut world = World::mesh_with_jobs(seed, SwimConfig::default(), config, Faults::none(), 0);
    for host in 0..nodes {
        world.add(&format!("n{host}"), &["10.0.0.1:7946"]);
        world.deploy(host, &[JobKind::Common]);
        world.start(host);
    }
    world.run_for(ms(3_000 + seed * 337 % 5_000));
    world
}

fn job(length_ms: u64, act: AttemptAction) -> JobPlan {
    let play = AttemptScript { attempts: vec![(ms(length_ms), act)] };
    JobPlan { play, max_attempts: 5, ..JobPlan::default() }
}

fn of_tenant(name: &str, order: JobPlan) -> JobPlan {
    JobPlan { tenant: Tenant::new(name).unwrap(), ..order }
}

fn failures(world: &World) -> usize {
    world.wanted().filter(|(_, job)| !matches!(job.outcome, Some(Recorded::Succeeded(_)))).count()
}

fn ever_quarantined(world: &World) -> Vec<HostIx> {
    (0..world.hosts().len()).filter(|host| !world.quarantine_changes(*host).is_empty()).collect()
}

/// Runs 150 jobs of one second each, and returns how long they take.
fn run_backlog(world: &mut World, at: HostIx, tenants: usize) -> Duration {
    let start = world.now();
    for n in 0..150 {
        world.submit(
            at,
            of_tenant(&format!("t{}", n % tenants), job(1_000, AttemptAction::Succeed)),
        );
    }
    settle(world);
    world.now().saturating_since(start)
}

#[test]
fn broken_nodes_kill_no_job_and_cost_little_throughput() {
    // Each case lists which of the four nodes are broken, the node that accepts the jobs, and the
    // number of tenants.
    let cases: [(&[HostIx], HostIx, usize); 5] =
        [(&[3], 0, 1), (&[0], 0, 1), (&[2], 2, 3), (&[1], 0, 150), (&[0, 3], 1, 1)];
    for_seeds(20, |seed| {
        for case @ (broken, at, tenants) in cases {
            let without = run_backlog(&mut mesh(seed, 4 - broken.len(), 4), 0, tenants);
            let mut world = mesh(seed, 4, 4);
            broken.iter().for_each(|host| world.set_defect(*host, Some(AttemptAction::Retry)));
            let with = run_backlog(&mut world, at, tenants);
            assert_eq!(failures(&world), 0, "{case:?}");
            assert_eq!(ever_quarantined(&world), broken, "{case:?}");
            assert!(without >= with.mul_f64(0.9), "{case:?}: {with:?} against {without:?}");
        }
    });
}

#[test]
fn node_that_fails_all_jobs_permanently_is_quarantined_before_most_jobs_die() {
    for_seeds(20, |seed| {
        let mut world = mesh(seed, 4, 4);
        world.set_defect(3, Some(AttemptAction::Fail));
        run_backlog(&mut world, 0, 1);
        assert!(failures(&world) <= 40, "{} of 150", failures(&world));
        assert_eq!(ever_quarantined(&world), [3]);
    });
}

#[test]
fn quarantine_ends_when_the_node_is_repaired_or_is_the_only_one_left() {
    for_seeds(20, |seed| {
        for is_repaired in [true, false] {
            let mut world = mesh(seed, 2, 8);
            world.set_defect(0, Some(AttemptAction::Retry));
            run_backlog(&mut world, 0, 1);
            if is_repaired {
                world.set_defect(0, None);
                world.run_for(TERM);
                run_backlog(&mut world, 1, 1);
            } else {
                world.crash(1);
                world.run_for(TERM);
            }
            let changes = world.quarantine_changes(0);
            assert_matches!(
                changes[..],
                [QuarantineChange::Began { .. }, QuarantineChange::Ended(_)],
                "{changes:?}"
            );
        }
    });
}

#[test]
fn jobs_that_fail_everywhere_quarantine_no_node() {
    let flaky = AttemptScript {
        attempts: vec![(ms(5), AttemptAction::Retry), (ms(5), AttemptAction::Succeed)],
    };
    let flaky = JobPlan { play: flaky, ..JobPlan::default() };
    for_seeds(20, |seed| {
        for (bad, gap) in [
            (job(5, AttemptAction::Retry), 0),
            (job(5, AttemptAction::Fail), 0),
            (job(5, AttemptAction::Fail), 50),
            (job(400, AttemptAction::TimeOut), 200),
            (flaky.clone(), 20),
        ] {
            let mut world = mesh(seed, 4, 4);
            let mut good = Vec::new();
            for n in 0..60 {
                world.submit(0, of_tenant("bad", bad.clone()));
                if n % 4 == 0 {
                    good.push(
                        world.submit(n / 4 % 4, of_tenant("good", job(20, AttemptAction::Succeed))),
                    );
                }
                world.run_for(ms(gap));
            }
            settle(&mut world);
            assert_eq!(ever_quarantined(&world), [0; 0], "{bad:?}");
            assert!(longest_wait(&world, &good) < ms(1_000), "{bad:?}");
        }
    });
}

#[test]
fn random_failures_on_all_nodes_quarantine_no_node() {
    for_seeds(10, |seed| {
        for rate in [0.15, 0.4] {
            let (mut world, mut rng) = (mesh(seed, 4, 4), fastrand::Rng::with_seed(seed));
            for n in 0..400 {
                let act =
                    if rng.f64() < rate { AttemptAction::Fail } else { AttemptAction::Succeed };
                world.submit(n % 4, job(100, act));
                world.run_for(ms(15));
            }
            settle(&mut world);
            assert_eq!(ever_quarantined(&world), [0; 0], "{rate}");
        }
    });
}

#[test]
fn a_retry_runs_on_a_node_that_has_not_failed_the_job() {
    for_seeds(40, |seed| {
        let mut world = mesh(seed, 4, 4);
        world.take_requests();
        world
            .submit(seed as usize % 4, JobPlan { max_attempts: 2, ..job(5, AttemptAction::Retry) });
        settle(&mut world);
        let finishes = world.take_requests().into_iter();
        let finishes = finishes.filter(|(.., call)| matches!(call, SimStoreCall::Finish(..)));
        assert_eq!(finishes.map(|(_, host, _)| host).collect::<BTreeSet<_>>().len(), 2);
    });
}

fn longest_wait(world: &World, jobs: &[JobId]) -> Duration {
    let jobs = world.wanted().filter(|(id, _)| jobs.contains(id));
    let waits = jobs.map(|(_, job)| job.begun.unwrap().saturating_since(job.accepted.unwrap()));
    waits.max().unwrap()
}

#[test]
fn new_jobs_do_not_wait_for_the_reruns_after_a_crash() {
    for_seeds(20, |seed| {
        let (victim, mut world) = (seed as usize % 4, mesh(seed, 4, 16));
        world.share_one_machine();
        for _ in 0..12 {
            world.submit(victim, job(3_000, AttemptAction::Succeed));
        }
        world.run_for(ms(1_000));
        world.crash(victim);
        let mut new = Vec::new();
        for n in 0..120 {
            new.push(world.submit((victim + 1 + n % 3) % 4, job(3_000, AttemptAction::Succeed)));
            world.run_for(ms(166));
        }
        settle(&mut world);
        assert_eq!(failures(&world), 0);
        assert!(longest_wait(&world, &new) < ms(1_000), "{:?}", longest_wait(&world, &new));
    });
}

#[test]
fn crash_suspects_rerun_even_if_the_node_chosen_for_them_cannot_reach_the_store() {
    for_seeds(10, |seed| {
        let mut world = mesh(seed, 3, 4);
        world.share_one_machine();
        for _ in 0..3 {
            world.submit(0, job(1_000, AttemptAction::Succeed));
        }
        world.run_for(ms(500));
        world.set_store_reachable(2, false);
        world.crash(0);
        world.run_for(3 * TERM);
        let mut statuses = world.wanted().filter_map(|(job, _)| world.status_of(job));
        assert!(statuses.all(|it| it.state == JobState::Succeeded));
    });
}

/// Returns the number of the host's jobs that are in `state`.
fn held(world: &World, host: HostIx, state: JobState) -> usize {
    let statuses = world.wanted().filter_map(|(job, _)| world.status_of(job));
    let node = Some(&world.hosts()[host].id);
    statuses.filter(|it| it.state == state && it.owner.as_ref() == node).count()
}

/// Crashes one of four saturated nodes, and returns it.
fn crash_under_load(world: &mut World, seed: u64) -> HostIx {
    let victim = seed as usize % 4;
    for n in 0..32 {
        world.submit(n % 4, job(60_000, AttemptAction::Succeed));
    }
    world.run_for(ms(2_000 + seed * 733 % 5_000));
    assert!(
        held(world, victim, JobState::Claimed) > 0 && held(world, victim, JobState::Running) > 0
    );
    world.crash(victim);
    victim
}

#[test]
fn unstarted_jobs_of_a_dead_node_are_requeued_before_its_lease_expires() {
    for_seeds(40, |seed| {
        let mut world = mesh(seed, 4, 4);
        let victim = crash_under_load(&mut world, seed);
        let crashed = world.now();
        let is_declared = |world: &World| {
            let mut events = world.hosts().iter().flat_map(|host| &host.events);
            events.any(|(_, event)| event.member.state == MemberState::Dead)
        };
        while !is_declared(&world) {
            assert!(world.now() < crashed + TERM, "no death was declared");
            world.run_for(ms(50));
        }
        world.run_for(ms(1_000));
        assert_eq!(held(&world, victim, JobState::Claimed), 0);
        assert!(held(&world, victim, JobState::Running) > 0);
        world.run_for((crashed + TERM + ms(1_000)).saturating_since(world.now()));
        assert_eq!(held(&world, victim, JobState::Running), 0);
    });
}

#[test]
fn the_jobs_of_a_process_that_has_exited_are_requeued_once_it_is_suspected() {
    for_seeds(40, |seed| {
        let mut world = mesh(seed, 4, 4);
        world.share_one_machine();
        let victim = crash_under_load(&mut world, seed);
        world.run_for(ms(4_000));
        assert_eq!(held(&world, victim, JobState::Running), 0);
    });
}
