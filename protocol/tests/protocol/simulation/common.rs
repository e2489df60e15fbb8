//! Scenarios that several tests of the simulator run.

use std::time::Duration;

use meshwork_protocol::membership::SwimConfig;
use meshwork_protocol::sim::{Faults, World};

/// The protocol period of [`fast`].
pub(crate) const PERIOD: Duration = Duration::from_millis(100);

/// Returns a SWIM configuration with short periods.
pub(crate) fn fast() -> SwimConfig {
    SwimConfig {
        protocol_period: PERIOD,
        sync_interval: Duration::from_secs(5),
        redial_interval_max: Duration::from_secs(5),
        ..SwimConfig::default()
    }
}

/// Runs a mesh with random faults over a lossy network, and then stops the faults. The member
/// tables of the returned mesh may not have converged yet.
pub(crate) fn chaos(seed: u64) -> World {
    let mut rng = fastrand::Rng::with_seed(seed ^ 0x5eed);
    let nodes = rng.usize(3..=9);
    let mut world = World::mesh(seed, fast(), Faults::lossy(rng.f64() * 0.3), nodes);
    world.allow_false_deaths();
    for _ in 0..rng.usize(5..40) {
        let host = rng.usize(0..nodes);
        let up = world.hosts()[host].machines.is_some();
        match rng.u32(0..9) {
            0 | 1 if up => world.crash(host),
            2 if up && !world.is_paused(host) => world.pause(host),
            3 if world.is_paused(host) => world.resume(host),
            4 => {
                let other = rng.usize(0..nodes);
                world.cut(host, other);
            }
            5 => {
                let (left, right): (Vec<_>, Vec<_>) = (0..nodes).partition(|_| rng.bool());
                world.partition(&left, &right);
            }
            6 => world.network.unblock_all(),
            7 if up && !world.is_paused(host) => world.leave(host),
            _ if !up => {
                // The seed node keeps its address, because some nodes have no other way to find the
                // mesh.
                if host != 0 && rng.u32(0..3) == 0 {
                    world.move_host(host);
                }
                world.start(host);
            }
            _ => {}
        }
        world.run_for(Duration::from_millis(rng.u64(0..2_000)));
    }
    world.clear_faults();
    for host in 0..nodes {
        let it = &world.hosts()[host];
        if it.leaving {
            world.crash(host);
        }
        // Always restart host 0, because it is the seed through which the other nodes join.
        if world.hosts()[host].machines.is_none() && (host == 0 || rng.bool()) {
            world.start(host);
        }
    }
    world
}
