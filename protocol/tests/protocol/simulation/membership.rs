//! Simulates membership scenarios over many seeds, and checks the invariants after each step.
//!
//! `MESHWORK_SEEDS=20000` runs twenty times as many seeds as `./tests/run --full`. `MESHWORK_SEED=s`
//! replays one seed, and `MESHWORK_TRACE=1` prints each of its steps.

use std::time::Duration;

use meshwork_protocol::id::{Generation, Incarnation, NodeId};
use meshwork_protocol::member::MemberState;
use meshwork_protocol::member::load::Load;
use meshwork_protocol::membership::dissemination::send_limit;
use meshwork_protocol::membership::{Change, SwimConfig, suspicion};
use meshwork_protocol::sim::invariants::converged;
use meshwork_protocol::sim::{Faults, HostExit, HostIx, RUNS, World, for_seeds};

use super::common::{PERIOD, fast};

fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("a valid name")
}

/// Returns a mesh whose member tables have converged.
fn settled(seed: u64, nodes: usize) -> World {
    let mut world = World::mesh(seed, fast(), Faults::none(), nodes);
    converge(&mut world, secs(10));
    // Wait out the frequent state exchanges of newly started nodes.
    world.run_for(secs(3));
    world
}

fn converge(world: &mut World, limit: Duration) -> Duration {
    let took = world.run_until(limit, |world| converged(world).is_ok());
    took.unwrap_or_else(|| panic!("not converged in {limit:?}: {:?}", converged(world)))
}

/// Returns the members that `host` has recorded as dead.
fn deaths(world: &World, host: HostIx) -> Vec<NodeId> {
    let events = world.hosts()[host].events.iter().map(|(_, event)| event);
    events.filter(|e| e.change == Change::Died).map(|e| e.member.id.clone()).collect()
}

fn all_report_state(world: &World, of: &NodeId, state: MemberState) -> bool {
    let up = world.hosts().iter().filter(|host| host.machines.is_some() && host.id != *of);
    up.map(|host| host.state_of(of)).all(|seen| seen == Some(state))
}

/// Returns the longest time until all members learn of a crash, if there are no other faults.
///
/// That time is the sum of up to two probe rounds until the crashed member is probed, one period
/// for the probe, the suspicion timeout, and one period per transmission of the gossip update.
fn death_bound(config: &SwimConfig, nodes: usize) -> Duration {
    let period = config.protocol_period;
    let rounds = u32::try_from(2 * (nodes - 1)).expect("few nodes");
    let spread = send_limit(config.retransmit_multiplier, nodes);
    period * (rounds + 1 + spread) + suspicion::timeout(config.suspicion_multiplier, nodes, period)
}

#[test]
fn meshes_of_5_16_and_64_nodes_converge_within_two_seconds() {
    for nodes in [5, 16, 64] {
        let mut times = Vec::new();
        for_seeds(8, |seed| {
            let mut world = World::mesh(seed, fast(), Faults::none(), nodes);
            times.push(converge(&mut world, secs(2)));
        });
        times.sort();
        println!(
            "{nodes} nodes see all after {:?} (median), {:?} (worst)",
            times[times.len() / 2],
            times[times.len() - 1]
        );
    }
}

#[test]
fn mesh_forms_despite_loss_duplication_and_reordering() {
    for_seeds(8, |seed| {
        let mut world = World::mesh(seed, fast(), Faults::lossy(0.2), 16);
        let full = |world: &World| {
            let up = world.hosts().iter();
            up.map(|host| host.members().table().filter(|m| m.is_present()).count())
                .all(|seen| seen == 16)
        };
        let took = world.run_until(secs(5), full);
        assert!(took.is_some(), "not all see all: {:?}", converged(&world));
    });
}

#[test]
fn same_seed_reproduces_run() {
    let run = |seed| {
        let mut world = World::mesh(seed, fast(), Faults::lossy(0.1), 8);
        world.run_for(secs(5));
        (world.digest(), world.datagrams())
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
}

#[test]
fn all_members_learn_of_a_crash_within_the_predicted_time() {
    let mut periods = Vec::new();
    for nodes in [5, 16] {
        for_seeds(16, |seed| {
            let mut world = settled(seed, nodes);
            let victim = world.hosts()[2].id.clone();
            world.crash(2);
            let suspected = |world: &World| {
                world.hosts().iter().any(|h| h.state_of(&victim) == Some(MemberState::Suspect))
            };
            let first = world.run_until(death_bound(&fast(), nodes), suspected);
            let first = first.expect("somebody suspects it");
            periods.push(first.as_secs_f64() / PERIOD.as_secs_f64());
            let all = |world: &World| all_report_state(world, &victim, MemberState::Dead);
            let took = world.run_until(death_bound(&fast(), nodes), all);
            assert!(took.is_some(), "{nodes} nodes: {:?}", converged(&world));
            converge(&mut world, secs(1));
        });
    }
    // SWIM predicts e/(e-1) = 1.58 periods until the first probe, plus one period for the probe.
    // Subtract half a period, because on average a crash occurs midway between two probes.
    let mean = periods.iter().sum::<f64>() / periods.len() as f64;
    println!("first suspicion after {mean:.2} periods on average");
    let most = 1.1 * (std::f64::consts::E / (std::f64::consts::E - 1.0) + 1.0);
    assert!(periods.len() < 16 || (1.2..most).contains(&mean), "{mean}");
}

#[test]
fn briefly_paused_node_refutes_suspicion() {
    for_seeds(16, |seed| {
        let mut world = settled(seed, 8);
        let lasts = suspicion::timeout(4, 8, PERIOD);
        world.pause(3);
        let suspected = |w: &World| w.hosts()[0].state_of(&id("n3")) == Some(MemberState::Suspect);
        world.run_until(secs(10), suspected).expect("it is suspected");
        world.run_for(lasts / 4);
        world.resume(3);
        converge(&mut world, secs(5));
        assert!(world.hosts()[3].me().incarnation > Incarnation(0), "it refuted");
        for host in 0..8 {
            assert_eq!(deaths(&world, host), [], "nobody died in the eyes of n{host}");
        }
    });
}

#[test]
fn paused_node_declared_dead_rejoins_with_same_generation() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 8);
        world.pause(3);
        let dead = |w: &World| all_report_state(w, &id("n3"), MemberState::Dead);
        // The paused node's own view is frozen: it knows nothing of its death.
        world.run_until(death_bound(&fast(), 8), dead).expect("it is dead to all others");
        world.resume(3);
        converge(&mut world, secs(10));
        assert_eq!(world.hosts()[3].me().generation, Generation(1));
    });
}

#[test]
fn stalled_node_does_not_suspect_healthy_members() {
    for_seeds(16, |seed| {
        let mut world = settled(seed, 8);
        // Round trips are long enough that a probe is often in flight when the process stops.
        world.network.faults.delay = Duration::from_millis(15)..=Duration::from_millis(22);
        world.run_for(secs(1));
        for _ in 0..5 {
            world.pause(3);
            // The pause is longer than a period, but too short for the node to be declared dead.
            world.run_for(Duration::from_millis(250));
            world.resume(3);
            world.run_for(Duration::from_millis(50));
        }
        world.run_for(secs(2));
        converge(&mut world, secs(5));
        for host in 0..8 {
            let accused = world.hosts()[host]
                .events
                .iter()
                .any(|(_, event)| event.change == Change::Suspected && event.member.id != id("n3"));
            assert!(!accused, "only the stalled node was ever suspected");
        }
    });
}

/// The node sends its probes on time, but processes the replies after they have timed out. See
/// Consul issue 916.
#[test]
fn lagging_node_causes_no_false_deaths() {
    for_seeds(16, |seed| {
        let mut world = settled(seed, 8);
        for periods in [3, 12, 40] {
            world.set_lag(3, periods * PERIOD);
            world.run_for(60 * PERIOD);
        }
        world.clear_faults();
        converge(&mut world, secs(10));
        for host in (0..8).filter(|host| *host != 3) {
            let dead = deaths(&world, host);
            assert!(dead.iter().all(|dead| *dead == id("n3")), "n{host}: {dead:?}");
        }
    });
}

/// During the partition, the node suspects several members. Afterwards, it cannot wait to reach
/// them in the normal probe order, because the suspicions would time out first.
#[test]
fn brief_partition_causes_no_later_false_deaths() {
    for_seeds(4, |seed| {
        let mut world = settled(seed, 100);
        let others: Vec<HostIx> = (1..100).collect();
        world.partition(&[0], &others);
        world.run_for(15 * PERIOD);
        world.network.unblock_all();
        world.run_for(300 * PERIOD);
        for host in 0..100 {
            assert_eq!(deaths(&world, host), [], "in the eyes of n{host}");
        }
        converge(&mut world, Duration::ZERO);
    });
}

/// Indirect probes are disabled, and several consecutive probe targets are dead.
#[test]
fn node_probing_only_dead_members_does_not_report_isolation() {
    for_seeds(16, |seed| {
        let config = SwimConfig { indirect_ping_count: 0, ..fast() };
        let mut world = World::mesh(seed, config, Faults::none(), 10);
        converge(&mut world, secs(10));
        (6..10).for_each(|host| world.crash(host));
        converge(&mut world, secs(30));
        let mut events = world.hosts().iter().flat_map(|host| &host.events);
        assert!(events.all(|(_, event)| event.change != Change::Isolated));
    });
}

#[test]
fn one_way_link_failure_causes_no_false_deaths() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 6);
        // Datagrams and streams from n1 to n2 are lost. The opposite direction still works.
        world.cut(1, 2);
        world.run_for(secs(20));
        for host in 0..6 {
            assert_eq!(deaths(&world, host), []);
        }
        converge(&mut world, Duration::ZERO);
    });
}

#[test]
fn high_network_latency_causes_no_suspicion() {
    let ms = Duration::from_millis;
    for_seeds(4, |seed| {
        let wide = Faults { delay: ms(80)..=ms(160), ..Faults::none() };
        let mut world = World::mesh(seed, SwimConfig::default(), wide, 5);
        converge(&mut world, secs(10));
        world.run_for(secs(300));
        for host in world.hosts() {
            let accused = host.events.iter().any(|(_, e)| e.change == Change::Suspected);
            assert!(!accused, "{:?}", host.events);
        }
    });
}

fn suspicions(world: &World) -> usize {
    let events = world.hosts().iter().flat_map(|host| host.events.iter());
    events.filter(|(_, event)| event.change == Change::Suspected).count()
}

/// The latency rises to 300 ms each way, with a protocol period of 500 ms.
#[test]
fn mesh_adapts_to_higher_latency_without_false_deaths() {
    let ms = Duration::from_millis;
    for_seeds(8, |seed| {
        let mut world = World::mesh(seed, SwimConfig::default(), Faults::none(), 8);
        converge(&mut world, secs(10));
        world.run_for(secs(10));
        world.network.faults = Faults { delay: ms(290)..=ms(310), ..Faults::none() };
        world.run_for(secs(20));
        let learnt = suspicions(&world);
        world.run_for(secs(60));
        assert_eq!(suspicions(&world), learnt);
        assert!((0..8).all(|host| deaths(&world, host).is_empty()));
    });
}

#[test]
fn all_nodes_have_recent_load_reports() {
    for nodes in [5, 64] {
        for_seeds(2, |seed| {
            let mut world = settled(seed, nodes);
            for round in 1..=30 {
                for host in 0..nodes {
                    let load = Load { version: round, queued: 7, ..Load::default() };
                    world.set_load(host, load);
                }
                world.run_for(PERIOD);
            }
            let mut ages = Vec::new();
            for host in world.hosts() {
                for other in world.hosts().iter().filter(|other| other.id != host.id) {
                    let (load, age) = host.load_of(world.now(), &other.id).expect("it is known");
                    assert_eq!(load.queued, 7);
                    ages.push(age);
                }
            }
            ages.sort();
            let (median, worst) = (ages[ages.len() / 2], ages[ages.len() - 1]);
            println!("{nodes} nodes: loads {median:?} old (median), {worst:?} (worst)");
            assert!(median <= PERIOD * 5, "{median:?}");
            assert!(worst <= PERIOD * 15, "{worst:?}");
        });
    }
}

/// The network loses 20% of datagrams, and delays the rest by up to 20 ms. A lost stream segment is
/// retransmitted after 200 ms.
///
/// The test runs for ten minutes at the default period (1,200 rounds), and for one minute at a
/// fifth of that period (600 rounds). In the second case, a retransmission always arrives too late.
#[test]
fn twenty_percent_loss_causes_no_false_deaths() {
    for (config, time) in [(SwimConfig::default(), secs(600)), (fast(), secs(60))] {
        for_seeds(1, |seed| {
            let mut world = World::mesh(seed, config.clone(), Faults::none(), 8);
            converge(&mut world, secs(10));
            world.network.faults = Faults::lossy(0.2);
            world.run_for(time);
            for host in 0..8 {
                assert_eq!(deaths(&world, host), []);
            }
            world.clear_faults();
            converge(&mut world, secs(10));
        });
    }
}

#[test]
fn a_node_restarts_under_its_name_before_its_death_is_known() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 6);
        world.crash(2);
        world.run_for(Duration::from_millis(150));
        world.start(2);
        converge(&mut world, secs(3));
        assert_eq!(world.hosts()[2].me().generation, Generation(2));
    });
}

#[test]
fn a_node_restarts_under_its_name_after_its_death_is_known() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 6);
        world.crash(2);
        let dead = |w: &World| all_report_state(w, &id("n2"), MemberState::Dead);
        world.run_until(death_bound(&fast(), 6), dead).expect("its death is known");
        world.start(2);
        converge(&mut world, secs(3));
    });
}

#[test]
fn node_that_restarts_at_a_new_address_is_admitted_at_once() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 6);
        world.crash(2);
        world.move_host(2);
        world.start(2);
        // The old address is contacted once, which can take up to the connection timeout.
        converge(&mut world, secs(4));
        assert_eq!(world.hosts()[2].end, None);
    });
}

#[test]
fn node_picks_a_generation_above_the_gossiped_one_if_the_store_lost_its_record() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 6);
        for _ in 0..3 {
            world.crash(2);
            world.run_for(secs(1));
            world.start(2);
            world.run_for(secs(1));
        }
        world.crash(2);
        let dead = |w: &World| all_report_state(w, &id("n2"), MemberState::Dead);
        world.run_until(death_bound(&fast(), 6), dead).expect("its death is known");
        world.forget_generations(2);
        world.start(2);
        assert_eq!(world.hosts()[2].me().generation, Generation(1));
        converge(&mut world, secs(3));
        assert_eq!(world.hosts()[2].me().generation, Generation(5), "four processes were known");
    });
}

#[test]
fn node_that_leaves_is_soon_known_to_have_left_and_can_rejoin_under_its_id() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 8);
        world.leave(3);
        let left = |w: &World| all_report_state(w, &id("n3"), MemberState::Left);
        let took = world.run_until(secs(5), left).expect("everybody hears of the departure");
        assert!(took < PERIOD * send_limit(4, 8), "{took:?}: news travels in log time");
        world.crash(3);
        world.run_for(secs(20));
        for host in 0..8 {
            assert_eq!(deaths(&world, host), [], "a departure is no death");
        }
        world.start(3);
        converge(&mut world, secs(3));
    });
}

#[test]
fn a_healed_partition_becomes_one_mesh_again_without_help() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 9);
        // The seed node never restarts, so the two sides can only reconnect through their records
        // of dead members.
        world.crash(0);
        let (left, right) = ([1, 2, 3], [4, 5, 6, 7, 8]);
        world.partition(&left, &right);
        let apart = |w: &World| {
            let present = |h: &HostIx| w.hosts()[*h].members().table().filter(|m| m.is_present());
            left.iter().all(|h| present(h).count() == 3)
                && right.iter().all(|h| present(h).count() == 5)
        };
        world.run_until(secs(20), apart).expect("each side calls the other dead");
        world.run_for(secs(60));
        let before: Vec<usize> = (0..9).map(|host| deaths(&world, host).len()).collect();
        world.network.unblock_all();
        converge(&mut world, secs(15));
        for (host, before) in before.iter().enumerate().skip(1) {
            let after = deaths(&world, host).len();
            assert_eq!(after, *before, "nobody is called dead because the other side says so");
        }
    });
}

#[test]
fn mesh_converges_after_all_nodes_restart() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 16);
        for host in 0..16 {
            world.crash(host);
        }
        for host in 0..16 {
            world.start(host);
            world.run_for(Duration::from_millis(20));
        }
        converge(&mut world, secs(5));
    });
}

#[test]
fn outdated_member_table_does_not_revive_a_dead_member() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 8);
        world.pause(5);
        world.crash(2);
        world.run_for(secs(10));
        for host in [0, 1, 3, 4, 6, 7] {
            let known = world.hosts()[host].events.len();
            assert_eq!(world.hosts()[host].state_of(&id("n2")), Some(MemberState::Dead), "{known}");
        }
        // n5 resumes with n2 still listed as alive, and exchanges its table with all members.
        world.resume(5);
        let joined = |world: &World| -> usize {
            let others = world.hosts().iter().filter(|h| h.id != id("n5"));
            let events = others.flat_map(|h| h.events.iter());
            events.filter(|(_, e)| e.change == Change::Joined && e.member.id == id("n2")).count()
        };
        let before = joined(&world);
        world.run_for(secs(30));
        assert_eq!(joined(&world), before, "nobody takes the dead for a newcomer");
        converge(&mut world, Duration::ZERO);
    });
}

#[test]
fn a_newcomer_with_the_name_of_a_live_node_is_refused() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 5);
        let holder = world.hosts()[3].addr;
        let newcomer = world.add("n3", &["10.0.0.1:7946"]);
        world.start(newcomer);
        world.run_for(secs(3));
        assert_eq!(world.hosts()[newcomer].end, Some(HostExit::Refused(holder)));
        converge(&mut world, Duration::ZERO);
        assert_eq!(world.hosts()[3].me().generation, Generation(1), "the holder is untouched");
    });
}

#[test]
fn a_newcomer_with_the_name_of_its_own_seed_is_refused() {
    let mut world = settled(1, 3);
    let newcomer = world.add("n0", &["10.0.0.1:7946"]);
    world.start(newcomer);
    world.run_for(secs(3));
    // By registering under the same name, the newcomer has overwritten the seed's process token in
    // the store. The two nodes therefore cannot confirm that they share a database.
    assert_eq!(world.hosts()[newcomer].seeds_down, ["10.0.0.1:7946"]);
    assert_eq!(world.hosts()[newcomer].members().table().count(), 1);
    world.crash(newcomer);
    converge(&mut world, Duration::ZERO);
}

#[test]
fn older_of_two_nodes_with_same_name_stops() {
    for_seeds(8, |seed| {
        let mut world = settled(seed, 6);
        // A second node named n5 starts on the other side of a partition, where n5 is considered
        // dead.
        world.partition(&[0, 1, 2], &[3, 4, 5]);
        world.run_for(secs(10));
        let twin = world.add("n5", &["10.0.0.1:7946"]);
        world.partition(&[twin], &[3, 4, 5]);
        world.start(twin);
        world.run_for(secs(5));
        assert!(world.hosts()[twin].machines.is_some() && world.hosts()[5].machines.is_some());
        world.network.unblock_all();
        converge(&mut world, secs(15));
        assert_eq!(world.hosts()[5].end, Some(HostExit::Fenced(Generation(2))));
        assert_eq!(world.hosts()[twin].end, None);
    });
}

#[test]
fn node_keeps_retrying_an_unreachable_seed_but_reports_it_only_once() {
    for_seeds(8, |seed| {
        let mut world = World::new(seed, fast(), Faults::none());
        world.add("seed", &[]);
        world.add("a", &["10.0.0.1:7946", "nowhere.example:7946"]);
        world.start(1);
        world.run_for(secs(60));
        let mut down = world.hosts()[1].seeds_down.clone();
        down.sort();
        assert_eq!(down, ["10.0.0.1:7946", "nowhere.example:7946"], "each once");
        world.start(0);
        converge(&mut world, secs(10));
    });
}

#[test]
fn seed_may_be_hostname_or_own_address() {
    for_seeds(4, |seed| {
        let mut world = World::new(seed, fast(), Faults::none());
        world.add("a", &["mesh.example:7946"]);
        world.add("b", &["mesh.example:7946", "10.0.0.2:7946"]);
        let addr = world.hosts()[0].addr;
        world.resolve("mesh.example:7946", addr);
        world.start(0);
        world.start(1);
        converge(&mut world, secs(3));
        world.run_for(secs(20));
        assert_eq!(world.hosts()[0].seeds_down, [""; 0]);
        assert_eq!(world.hosts()[1].seeds_down, [""; 0]);
        converge(&mut world, Duration::ZERO);
    });
}

#[test]
fn member_tables_converge_after_chaos() {
    for_seeds(RUNS, |seed| {
        converge(&mut super::common::chaos(seed), secs(60));
    });
}
