//! Tests that nodes link only with the nodes of their own copy of the database.

use meshwork_protocol::member::Member;
use meshwork_protocol::membership::Change;
use meshwork_protocol::sim::{Faults, World, for_seeds};

use super::common::{PERIOD, fast};

/// Returns whether each running node sees exactly the running nodes of its database.
fn each_database_has_its_own_mesh(world: &World) -> bool {
    let running = || world.hosts().iter().filter(|it| it.machines.is_some());
    running().all(|host| {
        let peers = running().filter(|it| it.database == host.database);
        let seen = host.members().table().filter(|it| it.is_present());
        seen.map(Member::generation_at).eq(peers.map(|it| it.me().generation_at()))
    })
}

/// Every node has all the others as seeds. After the restarts, different copies of the database
/// contain the same node names, addresses and generations.
#[test]
fn nodes_that_restart_on_random_copies_form_one_mesh_per_copy() {
    const NODES: usize = 6;
    for_seeds(60, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::new(seed, fast(), Faults::lossy(rng.f64() * 0.2));
        world.allow_false_deaths();
        let seeds: Vec<_> = (1..=NODES).map(|n| format!("10.0.0.{n}:7946")).collect();
        let seeds: Vec<_> = seeds.iter().map(String::as_str).collect();
        for host in 0..NODES {
            world.add(&format!("n{host}"), &seeds);
            world.start(host);
        }
        let mut last = world.copy_database(0);
        for _ in 0..20 {
            let (host, database) = (rng.usize(..NODES), rng.usize(..=last));
            match rng.u32(..6) {
                0 if last < 2 => last = world.copy_database(database),
                1 => world.set_database_available(database, rng.bool()),
                2 => world.cut(host, rng.usize(..NODES)),
                _ => {
                    world.crash(host);
                    world.start_on(host, database);
                }
            }
            world.run_for(rng.u32(..15) * PERIOD);
        }
        world.clear_faults();
        (0..=last).for_each(|database| world.set_database_available(database, true));
        assert!(world.run_until(600 * PERIOD, each_database_has_its_own_mesh).is_some());
    });
}

#[test]
fn node_on_a_copy_of_a_live_database_and_its_seed_refuse_each_other() {
    let mut world = World::mesh(1, fast(), Faults::none(), 3);
    let (copy, host) = (world.copy_database(0), world.add("staging", &["10.0.0.1:7946"]));
    world.start_on(host, copy);
    world.run_for(50 * PERIOD);
    assert!(each_database_has_its_own_mesh(&world));
    assert!([0, host].iter().all(|it| world.hosts()[*it].copies_refused > 0));
}

#[test]
fn outage_keeps_existing_links_and_only_delays_new_ones() {
    for_seeds(20, |seed| {
        let mut world = World::mesh(seed, fast(), Faults::none(), 5);
        // So far, the nodes have linked only with their seed.
        world.run_for(PERIOD);
        world.set_database_available(0, false);
        let late = world.add("n5", &["10.0.0.1:7946"]);
        world.start(late);
        world.run_for(100 * PERIOD);
        let sizes: Vec<_> = world.hosts().iter().map(|it| it.members().table().count()).collect();
        assert_eq!(sizes, [5, 5, 5, 5, 5, 1]);
        world.set_database_available(0, true);
        assert!(world.run_until(200 * PERIOD, each_database_has_its_own_mesh).is_some());
        assert_no(Change::Suspected, &world);
    });
}

#[test]
fn two_link_groups_finish_merging_even_during_a_store_outage() {
    for_seeds(40, |seed| {
        let mut world = World::new(seed, fast(), Faults::none());
        let seeds = ["10.0.0.1:7946", "10.0.0.2:7946"];
        for host in 0..8 {
            world.add(&format!("n{host}"), &[seeds[host % 2]]);
            world.start(host);
        }
        world.run_for(30 * PERIOD);
        let bridge = world.add("n8", &seeds);
        world.start(bridge);
        world.run_for(PERIOD);
        let is_available = seed % 2 == 0;
        world.set_database_available(0, is_available);
        world.run_for(300 * PERIOD);
        assert!(each_database_has_its_own_mesh(&world));
        // Allow suspicions during an outage, but no deaths. Without the store, a probe between the
        // two groups fails until both its sender and its target have learned of the merge.
        assert_no(if is_available { Change::Suspected } else { Change::Died }, &world);
    });
}

fn assert_no(change: Change, world: &World) {
    for host in world.hosts() {
        assert_eq!(host.copies_refused, 0);
        assert_eq!(host.events.iter().find(|(_, event)| event.change == change), None);
    }
}
