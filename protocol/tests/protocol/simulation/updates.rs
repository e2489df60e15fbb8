//! Checks changes of waiting jobs' priority and start time, while nodes claim, steal and crash.

use std::collections::BTreeMap;

use meshwork_protocol::job::Terms;
use meshwork_protocol::sim::{JobPlan, for_seeds};
use meshwork_protocol::store::JobUpdate;
use meshwork_protocol::store::limits::rules::Limit;

use super::jobs_common::{ms, settle};
use super::mesh_limits::{NODES, mesh, order};

#[test]
fn updated_jobs_all_finish_and_none_starts_before_its_new_time() {
    for_seeds(24, |seed| {
        let mut world = mesh(seed, "k".into(), Limit::new().concurrency(4));
        let mut rng = fastrand::Rng::with_seed(seed);
        let jobs = Vec::from_iter((0..200).map(|n| {
            let terms = Terms { limit: (n % 4 == 0).then(|| "k".into()), ..Terms::default() };
            world.submit(n % NODES, JobPlan { terms, ..order(rng.u64(50..600)) })
        }));
        let mut not_before = BTreeMap::new();
        for round in 0..100 {
            world.run_for(ms(20));
            if round == 50 && seed % 2 == 0 {
                world.crash(rng.usize(1..NODES));
            }
            let (job, delay) = (*rng.choice(&jobs).unwrap(), ms(rng.u64(..3_000)));
            let has_begun = world.wanted().any(|(id, it)| *id == job && it.begun.is_some());
            if world.update(job, JobUpdate::new().priority(rng.i16(-1..=1)).run_after(delay))
                && !has_begun
            {
                // The store's clock counts whole milliseconds.
                not_before.insert(job, world.now() + delay - ms(1));
            }
        }
        settle(&mut world);
        assert!(not_before.len() >= 20, "only {} jobs were updated", not_before.len());
        for (job, it) in world.wanted().filter(|(job, _)| not_before.contains_key(job)) {
            assert!(it.begun.is_none_or(|at| at >= not_before[job]), "{job} began too early");
        }
    });
}
