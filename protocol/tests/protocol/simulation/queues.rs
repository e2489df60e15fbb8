//! Simulates nodes that serve only some queues, or that limit the number of slots a queue may use.

use std::time::Duration;

use meshwork_protocol::dispatch::deque::ServiceChange;
use meshwork_protocol::fair::Sharing;
use meshwork_protocol::job::Terms;
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript, JobsConfig};
use meshwork_protocol::sim::{Faults, JobPlan, World, for_seeds};
use meshwork_protocol::store::QueueSet;

use super::chaos::chaos_with;
use super::jobs_common::{mail, ms, settle, small, swim, unlink};

fn mesh(seed: u64, queues: &[QueueSet]) -> World {
    let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 0);
    if meshwork_test_support::is_unlinked() {
        unlink(&mut world);
    }
    for (host, queues) in queues.iter().enumerate() {
        world.add(&format!("n{host}"), &["10.0.0.1:7946"]);
        world.serve_only(host, queues.clone());
        world.start(host);
    }
    world.run_for(Duration::from_secs(3));
    world
}

fn in_mail(order: JobPlan) -> JobPlan {
    JobPlan { terms: Terms { queue: Some(mail()), ..Terms::default() }, ..order }
}

fn capped() -> JobsConfig {
    let sharing = Sharing { queues: [(Some(mail()), 1)].into(), ..Sharing::default() };
    JobsConfig { sharing, ..small() }
}

/// Returns the longest time from acceptance to start among the jobs of one queue. The queue is
/// `mail` if `is_mail` is set, and the default queue otherwise.
fn longest_wait(world: &World, is_mail: bool) -> Duration {
    let jobs = world.wanted().filter(|(_, it)| it.order.terms.queue.is_some() == is_mail);
    let waits = jobs.map(|(_, it)| it.begun.unwrap().saturating_since(it.accepted.unwrap()));
    waits.max().unwrap()
}

#[test]
fn queue_restrictions_and_caps_hold_under_chaos() {
    for_seeds(100, |seed| {
        // Host 0 serves every queue, and is always running when the scenario ends.
        let restrict = |world: &mut World| {
            for (host, queue) in [(1, Some(mail())), (2, None)] {
                world.crash(host);
                world.serve_only(host, [queue].into());
                world.start(host);
            }
        };
        settle(&mut chaos_with(capped(), seed, restrict));
    });
}

#[test]
fn job_reaches_a_node_that_serves_its_queue_without_waiting_for_a_poll() {
    for_seeds(20, |seed| {
        let (only_mail, only_default) = (QueueSet::from([Some(mail())]), QueueSet::from([None]));
        let mut world =
            mesh(seed, &[only_default.clone(), only_mail.clone(), only_default, only_mail]);
        for n in 0..40 {
            let order = JobPlan { key: (n % 3 == 0).then(|| n.to_string()), ..JobPlan::default() };
            world.submit(n % 4, if n % 5 < 2 { in_mail(order) } else { order });
            world.run_for(ms(150));
        }
        settle(&mut world);
        let waits = [true, false].map(|is_mail| longest_wait(&world, is_mail));
        assert!(waits.iter().all(|wait| *wait <= ms(100)), "{waits:?}");
    });
}

#[test]
fn jobs_of_a_queue_without_a_node_are_unserved_until_one_joins() {
    for_seeds(10, |seed| {
        let mut world = mesh(seed, &[[None].into(), [None].into()]);
        let job = world.submit(0, in_mail(JobPlan::default()));
        world.run_for(Duration::from_secs(5));
        assert_eq!(world.status_of(&job).unwrap().token.0, 0, "no node has claimed it");
        world.crash(1);
        world.serve_only(1, [Some(mail())].into());
        world.start(1);
        settle(&mut world);
        world.run_for(Duration::from_secs(3));
        let handler = || "common".parse().unwrap();
        let changes = [ServiceChange::Unserved(handler(), 1), ServiceChange::Served(handler())];
        assert_eq!(world.service_changes(0), changes);
    });
}

#[test]
fn the_backlog_of_a_capped_queue_does_not_delay_other_queues() {
    for_seeds(20, |seed| {
        let mut world = World::mesh_with_jobs(seed, swim(), capped(), Faults::none(), 1);
        let play = AttemptScript { attempts: vec![(ms(200), AttemptAction::Succeed)] };
        for _ in 0..50 {
            world.submit(0, in_mail(JobPlan { play: play.clone(), ..JobPlan::default() }));
        }
        for _ in 0..20 {
            world.run_for(ms(100));
            world.submit(0, JobPlan::default());
        }
        settle(&mut world);
        let [of_mail, of_others] = [true, false].map(|is_mail| longest_wait(&world, is_mail));
        assert!(of_others <= ms(100), "{of_others:?}");
        // The `mail` jobs run back to back, without waiting for a poll.
        assert!((ms(9_700)..ms(10_800)).contains(&of_mail), "{of_mail:?}");
    });
}
