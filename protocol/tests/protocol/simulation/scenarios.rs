//! Runs the shared list of scenarios in the simulator, with 200 seeds each (20 for large meshes).
//! `tests/load/scenarios.rs` in the root crate runs the same list on real nodes.

use meshwork_protocol::sim::for_seeds;
use meshwork_protocol::sim::scenario::all;

/// Runs every third scenario, starting at index `part`. Each part is a separate test, so that the
/// parts run in parallel.
fn play(part: usize) {
    for scenario in all().into_iter().skip(part).step_by(3) {
        let begun = std::time::Instant::now();
        for_seeds(if scenario.members > 30 { 20 } else { 200 }, |seed| {
            if let Err(wrong) = scenario.simulate(seed) {
                panic!("{wrong}");
            }
        });
        println!("{}: {:.1} s", scenario.name, begun.elapsed().as_secs_f64());
    }
}

#[test]
fn shared_scenarios_1_4_and_7_pass_in_the_simulator() {
    play(0);
}

#[test]
fn shared_scenarios_2_5_and_8_pass_in_the_simulator() {
    play(1);
}

#[test]
fn shared_scenarios_3_6_and_9_pass_in_the_simulator() {
    play(2);
}
