//! Helpers shared by the simulator's job tests.

use std::time::Duration;

use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::dispatch::lease::LeaseConfig;
use meshwork_protocol::dispatch::polling::PollConfig;
use meshwork_protocol::dispatch::steal::StealConfig;
use meshwork_protocol::fair::Sharing;
use meshwork_protocol::id::QueueName;
use meshwork_protocol::job::JobState;
use meshwork_protocol::job::RetryPolicy;
use meshwork_protocol::membership::SwimConfig;
use meshwork_protocol::sim::invariants::settled;
use meshwork_protocol::sim::jobs::JobsConfig;
use meshwork_protocol::sim::{Firewall, StoreFaults, World};
use meshwork_protocol::store::CountJobs;

/// The protocol period of [`swim`].
const PERIOD: Duration = Duration::from_millis(250);

/// The term of every lease.
pub(crate) const TERM: Duration = Duration::from_secs(3);

pub(crate) fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Returns a SWIM configuration that detects a crash within a few seconds.
pub(crate) fn swim() -> SwimConfig {
    SwimConfig {
        protocol_period: PERIOD,
        sync_interval: Duration::from_secs(5),
        redial_interval_max: Duration::from_secs(5),
        ..SwimConfig::default()
    }
}

/// Returns a configuration with a small deque and two slots, so that a few jobs saturate a node.
pub(crate) fn small() -> JobsConfig {
    JobsConfig {
        deque: DequeConfig { capacity: 12, ..DequeConfig::default() },
        steal: StealConfig::default(),
        polling: PollConfig { protocol_period: PERIOD, ..PollConfig::default() },
        lease: LeaseConfig::with_term(TERM).expect("a valid term"),
        steal_rate: 10,
        slots: 2,
        shards: 2,
        sharing: Sharing::default(),
        retry: RetryPolicy { backoff: ms(200), backoff_max: ms(1_000) },
        drift_ppm: 1_000,
        chunks: None,
    }
}

/// The time limit for all jobs to finish after the last fault.
///
/// A dead node is reaped within two lease terms plus one scan of the leases, and three nodes in a
/// row can die while they own the same job. Delayed jobs are due within 8 s, and clients poll every
/// 2 s.
const SETTLES_WITHIN: Duration = Duration::from_secs(60);

/// Advances time until every job has finished and its client has the outcome.
pub(crate) fn settle(world: &mut World) {
    let start = world.now();
    while let Err(unsettled) = settled(world) {
        let waited = world.now().saturating_since(start);
        assert!(waited < SETTLES_WITHIN, "after {waited:?}: {unsettled}");
        world.run_for(ms(250));
    }
}

/// Like [`settle`], but also waits for the jobs that handlers have added.
pub(crate) fn settle_store(world: &mut World) {
    if world.hosts()[0].machines.is_none() {
        world.start(0);
    }
    settle(world);
    let is_idle = (0..120).any(|_| {
        world.run_for(ms(500));
        let counts = world.ask(&CountJobs);
        JobState::ALL.iter().all(|state| state.is_final() || counts.of(*state) == 0)
    });
    assert!(is_idle, "jobs that handlers added are unfinished");
}

/// Returns the name of the queue that scenarios occasionally pause.
pub(crate) fn mail() -> QueueName {
    "mail".parse().expect("a valid name")
}

/// Ends every fault.
pub(crate) fn calm(world: &mut World) {
    world.clear_faults();
    *world.store_faults() = StoreFaults::none();
    for host in 0..world.hosts().len() {
        world.set_store_reachable(host, true);
        world.set_wall_clock(host, 0);
    }
    world.set_store_wall_clock(0);
    world.set_paused(mail(), false);
}

/// Calls [`unlink`] for every fourth seed, or always if `MESHWORK_UNLINKED` is set.
pub(crate) fn unlink_some(world: &mut World, seed: u64) {
    if seed.is_multiple_of(4) || meshwork_test_support::is_unlinked() {
        unlink(world);
    }
}

/// Blocks all traffic between nodes, so that they share only the store.
pub(crate) fn unlink(world: &mut World) {
    world.allow_false_deaths();
    world.network.firewall = Some(Firewall::Everything);
}
