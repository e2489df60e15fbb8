//! Durable actors under crashes, pauses, partitions and a flaky store.

use std::sync::atomic::{AtomicBool, Ordering};

use meshwork_protocol::id::{JobId, Tenant};
use meshwork_protocol::job::{JobState, Recorded, Terms};
use meshwork_protocol::jobs::executor::ChunkRule;
use meshwork_protocol::sim::jobs::{Act, JobsConfig, Play};
use meshwork_protocol::sim::{Faults, Order, RUNS, StoreFaults, World, for_seeds};
use meshwork_protocol::store::Lookup;
use meshwork_protocol::store::turns::{ReadTurn, StateKey};

use super::jobs_common::{calm, ms, settle_store, small, swim};

#[test]
fn every_payment_leaves_one_account_and_reaches_the_other_exactly_once() {
    let has_followers = AtomicBool::new(false);
    for_seeds(RUNS / 4, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let config = JobsConfig { chunks: Some(ChunkRule::TURNS), ..small() };
        let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::lossy(0.1), 3);
        world.allow_false_deaths();
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.06);
        let mut sent = Vec::new();
        for _ in 0..90 {
            let host = rng.usize(..3);
            match (rng.u32(..30), sent.last()) {
                _ if world.hosts()[host].machines.is_none() => world.start(host),
                (0, _) => world.crash(host),
                (1, _) if !world.is_paused(host) => world.pause(host),
                (2..=5, _) if world.is_paused(host) => world.resume(host),
                (6, _) => world.partition(&[host], &[(host + 1) % 3, (host + 2) % 3]),
                (7..=10, _) => world.set_store_reachable(host, rng.u8(..4) > 0),
                (11, Some(job)) => world.cancel(*job),
                _ => {
                    let play = Play { attempts: vec![(ms(0), Act::Pay)] };
                    let terms = Terms { serial: Some("payer".into()), ..Terms::default() };
                    // Without a routing key, the actor moves and leaves stale caches behind.
                    let key = rng.bool().then(|| "payer".into());
                    sent.push(world.submit(host, Order { play, key, terms, ..Order::default() }));
                }
            }
            world.run_for(ms(if rng.bool() { rng.u64(..8) } else { rng.u64(..500) }));
        }
        calm(&mut world);
        settle_store(&mut world);
        let paid = applied(&mut world, "payer", sent.clone());
        let received =
            applied(&mut world, "receiver", sent.iter().map(|it| it.child("sent")).collect());
        // A message that was running in three crashes is dead, and waits for an operator.
        let is_alive = |job: &JobId| world.standing_of(job).unwrap().state != JobState::Dead;
        assert!(paid.iter().map(|job| job.child("sent")).filter(is_alive).eq(received));
        let was_follower = |job| world.standing_of(job).unwrap().token.0 == 0;
        has_followers.fetch_or(paid.iter().any(was_follower), Ordering::Relaxed);
    });
    assert!(has_followers.into_inner());
}

/// Returns the messages in an account's state, which must be exactly those that succeeded, as they replied.
fn applied(world: &mut World, key: &str, jobs: Vec<JobId>) -> Vec<JobId> {
    let key = StateKey { tenant: Tenant::default_tenant(), key: key.into() };
    let record = world.ask(&ReadTurn::state(key)).0.record.unwrap_or_default();
    let applied: Vec<JobId> = record.lines().map(|line| line.parse().unwrap()).collect();
    let replies = world.ask(&Lookup { jobs }).into_iter().filter_map(|row| match row.recorded {
        Some(Recorded::Succeeded(reply)) => Some((reply.parse().unwrap(), row.id)),
        _ => None,
    });
    let mut replies: Vec<(usize, JobId)> = replies.collect();
    replies.sort_unstable();
    assert_eq!(replies, applied.iter().copied().enumerate().collect::<Vec<_>>());
    applied
}
