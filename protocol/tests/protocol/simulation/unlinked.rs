//! Tests the scheduling of nodes that share only the store.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::job::Recorded;
use meshwork_protocol::member::links::UnlinkCause;
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript, JobsConfig};
use meshwork_protocol::sim::{Faults, Firewall, JobPlan, World, for_seeds};

use super::jobs_common::{ms, settle, small, swim, unlink};

/// Returns a mesh of three nodes with two slots each. The second node has fewer handlers, so the
/// nodes form two groups.
fn mesh(seed: u64, is_linked: bool) -> World {
    let config = JobsConfig { deque: DequeConfig::default(), ..small() };
    let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::none(), 3);
    if !is_linked {
        unlink(&mut world);
    }
    world.run_for(ms(3_000 + seed * 337 % 1_000));
    world
}

fn job(length_ms: u64) -> JobPlan {
    let play = AttemptScript { attempts: vec![(ms(length_ms), AttemptAction::Succeed)] };
    JobPlan { play, max_attempts: 3, ..JobPlan::default() }
}

fn flood(world: &mut World, jobs: usize, length_ms: u64) {
    (0..jobs).for_each(|_| _ = world.submit(0, job(length_ms)));
}

/// Submits jobs to the first node, and returns how long the last one waits.
fn longest_wait(world: &mut World, jobs: usize, length_ms: u64) -> Duration {
    let start = world.now();
    flood(world, jobs, length_ms);
    settle(world);
    world.wanted().filter_map(|(_, it)| it.begun).max().unwrap().saturating_since(start)
}

#[test]
fn long_jobs_enqueued_on_one_node_use_the_slots_of_all_nodes() {
    for_seeds(20, |seed| {
        for rounds in [1, 5] {
            let took = longest_wait(&mut mesh(seed, false), 6 * rounds, 4_000) + ms(4_000);
            let used = 4.0 * rounds as f64 / took.as_secs_f64();
            assert!(used >= 0.95, "{rounds} rounds: {used}");
        }
    });
}

#[test]
fn short_jobs_run_almost_as_fast_on_unlinked_nodes_as_on_linked_ones() {
    for_seeds(10, |seed| {
        let [linked, unlinked] = [true, false].map(|it| longest_wait(&mut mesh(seed, it), 900, 10));
        assert!(unlinked <= linked.mul_f64(1.15), "{unlinked:?} against {linked:?}");
    });
}

#[test]
fn node_releases_surplus_claims_when_long_jobs_follow_short_ones() {
    for_seeds(20, |seed| {
        let mut world = mesh(seed, false);
        longest_wait(&mut world, 100, 5);
        let wait = longest_wait(&mut world, 6, 20_000);
        assert!(wait <= ms(3_000), "{wait:?}");
    });
}

#[test]
fn jobs_that_fail_on_a_broken_node_are_retried_on_other_nodes() {
    for_seeds(20, |seed| {
        let mut world = mesh(seed, false);
        world.set_defect(0, Some(AttemptAction::Retry));
        for _ in 0..40 {
            world.submit(0, job(10));
            world.run_for(ms(100));
        }
        settle(&mut world);
        assert!(world.wanted().all(|(_, it)| matches!(it.outcome, Some(Recorded::Succeeded(_)))));
    });
}

#[test]
fn all_nodes_agree_on_the_owner_of_a_routing_key() {
    for_seeds(20, |seed| {
        let mut world = mesh(seed, false);
        for host in 0..3 {
            world.submit(host, JobPlan { key: Some(seed.to_string()), ..job(10) });
            settle(&mut world);
        }
        let hosts: BTreeSet<_> = world.wanted().map(|(_, it)| it.begun_on).collect();
        assert_eq!(hosts.len(), 1);
    });
}

#[test]
fn nodes_notice_a_firewall_and_its_removal() {
    let cases = [
        (Firewall::Everything, UnlinkCause::NoMember),
        (Firewall::Datagrams, UnlinkCause::NoDatagrams),
        (Firewall::Streams, UnlinkCause::NoStreams),
    ];
    for_seeds(10, |seed| {
        for (firewall, cause) in cases {
            let mut world = mesh(seed, true);
            world.allow_false_deaths();
            world.network.firewall = Some(firewall);
            world.run_for(ms(30_000));
            // Give the peers jobs to steal, because only a failed steal reveals that the firewall
            // blocks streams.
            flood(&mut world, 6, 40_000);
            world.run_for(ms(30_000));
            assert!(world.unlinked(0).contains(&cause), "{firewall:?}: {:?}", world.unlinked(0));
            assert!(world.wanted().all(|(_, it)| it.begun.is_some()), "{firewall:?}");
            world.network.firewall = None;
            world.run_for(ms(125_000));
            assert!((0..3).all(|host| world.unlinked(host).is_empty()), "{firewall:?}");
        }
    });
}

#[test]
fn crashed_member_never_counts_as_unlinked() {
    for_seeds(20, |seed| {
        let mut world = mesh(seed, true);
        world.crash(2);
        let has_unlinked = |world: &World| (0..2).any(|host| !world.unlinked(host).is_empty());
        assert_eq!(world.run_until(ms(10_000), has_unlinked), None);
    });
}
