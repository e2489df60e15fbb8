//! Constructors for simulated worlds.
//!
//! They choose the invariants to check, and the invariants import [`World`]. Defining them in
//! `world` would therefore create an import cycle.

use crate::membership::SwimConfig;
use crate::membership::parts::Parts;
use crate::membership::records::Records;
use crate::sim::invariants;
use crate::sim::jobs::JobsConfig;
use crate::sim::network::Faults;
use crate::sim::state::{Clients, JobsWorld, StealConnections};
use crate::sim::store::{SimStore, StoreFaults};
use crate::sim::tally::MembershipTally;
use crate::sim::world::World;

impl World {
    /// Creates a world without hosts, which checks every membership invariant.
    ///
    /// # Panics
    /// Panics if `config` is invalid.
    pub fn new(seed: u64, config: SwimConfig, faults: Faults) -> Self {
        Self::of(seed, config, faults, invariants::of_membership(), None)
    }

    /// Creates and starts `count` hosts named `n0`, `n1` and so on. All use the first host as their
    /// seed.
    pub fn mesh(seed: u64, config: SwimConfig, faults: Faults, count: usize) -> Self {
        let mut world = Self::new(seed, config, faults);
        for i in 0..count {
            world.add(&format!("n{i}"), &["10.0.0.1:7946"]);
            world.start(i);
        }
        world
    }

    /// Like [`mesh`](Self::mesh), but for thousands of hosts. No invariants are checked, and events
    /// are counted instead of stored.
    pub(super) fn large(
        seed: u64,
        config: SwimConfig,
        faults: Faults,
        count: usize,
        parts: Parts,
    ) -> Self {
        let mut world = Self::of(seed, config, faults, Vec::new(), None);
        world.tally = Some(Box::new(MembershipTally::new(count)));
        world.records = Records::shared();
        world.parts = parts;
        for i in 0..count {
            world.add(&format!("n{i}"), &["10.0.0.1:7946"]);
        }
        (0..count).for_each(|i| world.start(i));
        world
    }

    /// Like [`World::mesh`], but the hosts also run jobs.
    pub fn mesh_with_jobs(
        seed: u64,
        swim: SwimConfig,
        config: JobsConfig,
        faults: Faults,
        count: usize,
    ) -> Self {
        let jobs = JobsWorld {
            config,
            store: SimStore::new(StoreFaults::none()),
            links: StealConnections::default(),
            clients: Clients::default(),
            steal_phases: Vec::new(),
            requests: None,
            is_one_machine: false,
        };
        let invariants =
            invariants::of_membership().into_iter().chain(invariants::of_jobs()).collect();
        let mut world = Self::of(seed, swim, faults, invariants, Some(jobs));
        for i in 0..count {
            world.add(&format!("n{i}"), &["10.0.0.1:7946"]);
            world.start(i);
        }
        world
    }
}
