//! Tests which nodes watch the leases, and how soon they reap a crashed node's lease.

use meshwork_protocol::sim::jobs::SimStoreCall;
use meshwork_protocol::sim::{Faults, HostIx, World, for_seeds};

use super::jobs_common::{TERM, ms, small, swim};

const NODES: usize = 8;

fn mesh(seed: u64) -> World {
    let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), NODES);
    world.run_for(2 * TERM + ms(seed * 337 % 9_000));
    world.take_requests();
    world
}

#[test]
fn only_two_nodes_of_an_idle_mesh_scan_leases_frequently() {
    let mut world = mesh(1);
    world.run_for(12 * TERM);
    let requests = world.take_requests();
    for host in 0..NODES {
        let own = || requests.iter().filter(|(_, by, _)| *by == host);
        let scans = own().filter(|(.., call)| matches!(call, SimStoreCall::Leases(_))).count();
        let audits =
            own().filter(|(.., call)| matches!(call, SimStoreCall::ListClaims(..))).count();
        let expected = if host < 2 { 36..=48 } else { 3..=5 };
        assert!(expected.contains(&scans), "n{host}: {scans} scans");
        assert!((2..=3).contains(&audits), "n{host}: {audits} audits");
    }
}

#[test]
fn crashed_node_is_reaped_on_time_although_only_two_nodes_scan_the_leases() {
    let cases: [(&[HostIx], bool); 6] = [
        (&[5], false),
        (&[0], false),
        (&[0, 1], false),
        (&[5], true),
        (&[0], true),
        (&[0, 1], true),
    ];
    // A peer sees the crashed node's last lease renewal within one renewal period, and then waits
    // for the lease to expire.
    let limit = small().lease.period() + small().lease.unchanged() + ms(200);
    for_seeds(40, |seed| {
        for (crashed, is_partitioned) in cases {
            let mut world = mesh(seed);
            if is_partitioned {
                world.allow_false_deaths();
                world.partition(&[0, 1, 2, 3], &[4, 5, 6, 7]);
                world.run_for(ms(seed * 911 % 6_000));
            }
            crashed.iter().for_each(|host| world.crash(*host));
            // If both nodes that scan the leases crash, another node takes over only after it
            // suspects one of them.
            world.run_for(if crashed.len() == 2 {
                limit + 4 * swim().protocol_period
            } else {
                limit
            });
            let requests = world.take_requests();
            for host in crashed {
                let node = &world.hosts()[*host].id;
                let reaps = |call: &SimStoreCall| matches!(call, SimStoreCall::Reap(it) if it.owner.node == *node);
                assert!(
                    requests.iter().any(|(.., call)| reaps(call)),
                    "{crashed:?}, {is_partitioned}"
                );
            }
        }
    });
}
