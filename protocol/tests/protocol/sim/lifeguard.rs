//! What each part of Lifeguard is worth, as its paper measures it: false deaths of healthy members, in a mesh where some
//! others take in what comes up to 40 periods late.
//!
//! Source: Dadgar, Phillips, Currey, *Lifeguard* (DSN-W 2018), table IV: of plain SWIM's false positives 94 % are left
//! with the buddy system alone, 68 % with the local health aware probe, 3.0 % with the suspicion, 1.5 % with all.

use meshwork_protocol::membership::SwimConfig;
use meshwork_protocol::membership::parts::Parts;
use meshwork_protocol::sim::forecast::{Cluster, run};

/// Deaths that somebody took for true, of members that were healthy, over some runs.
fn false_deaths(parts: Parts) -> u64 {
    let cluster = Cluster {
        nodes: 24,
        loss: 0.3,
        stalled: 0.0,
        lagging: 0.25,
        cut_off: 0.0,
        churn: 0.0,
        periods: 200,
        swim: SwimConfig::default(),
        parts,
    };
    (1..=3).map(|seed| run(&cluster, seed, &mut |_| {}).false_positives).sum()
}

#[test]
fn each_part_of_lifeguard_saves_healthy_members_and_all_of_it_nearly_all() {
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
