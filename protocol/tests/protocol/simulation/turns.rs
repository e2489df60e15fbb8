//! Batch handlers under crashes, pauses, partitions and a flaky store.

use meshwork_protocol::jobs::executor::ChunkRule;
use meshwork_protocol::sim::jobs::{Act, JobsConfig, Kind, Play};
use meshwork_protocol::sim::{Order, RUNS, for_seeds};

use super::chaos::chaos_with;
use super::jobs_common::{ms, settle, small};

#[test]
fn every_invariant_holds_for_jobs_that_run_in_chunks() {
    for_seeds(RUNS / 8, |seed| {
        let chunks = Some(ChunkRule { max_jobs: 4, max_wait: ms(300), is_of_turns: false });
        let mut world = chaos_with(JobsConfig { chunks, ..small() }, seed, |world| {
            for n in 0..60 {
                let play = Play { attempts: vec![(ms(n % 7 * 60), Act::Succeed)] };
                world.submit(
                    0,
                    Order {
                        play,
                        kind: Kind::Rare,
                        due_after: ms(n / 6 * 900),
                        ..Order::default()
                    },
                );
            }
        });
        settle(&mut world);
    });
}
