//! Measures the benefit of each component of Lifeguard, an extension of SWIM. As in the paper, some
//! members process their messages up to 40 protocol periods late. The test counts how many healthy
//! members are wrongly declared dead.
//!
//! Source: Dadgar, Phillips, Currey, *Lifeguard* (DSN-W 2018), table IV. Relative to plain SWIM,
//! false positives fall to 94 % with the buddy system alone, 68 % with the local health aware
//! probe, 3.0 % with local health aware suspicion, and 1.5 % with all three.

use meshwork_protocol::membership::SwimConfig;
use meshwork_protocol::membership::parts::Parts;
use meshwork_protocol::sim::forecast::{Cluster, run};
use meshwork_test_support::sized;

/// Returns how often a healthy member was declared dead, summed over several runs.
fn false_deaths(parts: Parts) -> u64 {
    let cluster = Cluster {
        nodes: 24,
        loss: 0.3,
        stalled: 0.0,
        lagging: 0.25,
        cut_off: 0.0,
        churn: 0.0,
        periods: sized(100, 200),
        swim: SwimConfig::default(),
        parts,
    };
    (1..=3).map(|seed| run(&cluster, seed, &mut |_| {}).false_positives).sum()
}

#[test]
fn each_lifeguard_component_reduces_false_positives() {
    let plain = Parts::SWIM;
    let parts = [
        ("SWIM", plain),
        ("with the buddy system", Parts { buddy: true, ..plain }),
        ("with the probe", Parts { local_health: true, ..plain }),
        ("with the suspicion", Parts { confirmations: true, ..plain }),
        ("with all of Lifeguard", Parts::LIFEGUARD),
        ("as a node has it", Parts::default()),
    ];
    let deaths = parts.map(|(name, parts)| {
        let deaths = false_deaths(parts);
        println!("{name}: {deaths}");
        deaths
    });
    let [swim, buddy, probe, suspicion, lifeguard, here] = deaths;
    assert!(lifeguard <= suspicion && suspicion < probe && probe < buddy && buddy < swim);
    assert!(100 * lifeguard <= 3 * swim && here <= lifeguard);
}
