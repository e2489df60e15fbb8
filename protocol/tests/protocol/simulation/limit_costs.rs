//! Checks jobs with several limit keys and costs. The simulator's invariants check that no limit is
//! exceeded.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_protocol::job::Terms;
use meshwork_protocol::job::costs::LimitCosts;
use meshwork_protocol::sim::jobs::JobKind;
use meshwork_protocol::sim::{JobPlan, World, for_seeds};
use meshwork_protocol::store::limits::pauses::{PauseChange, PauseGate};
use meshwork_protocol::store::limits::rules::Limit;

use super::jobs_common::{ms, settle};
use super::mesh_limits::{NODES, SECOND, begins, claims, flood, mesh, order};

const PROVIDER: &str = "provider";

fn costly<const N: usize>(costs: [(&str, u32); N]) -> JobPlan {
    let limit_costs = Some(LimitCosts::new(costs).unwrap());
    JobPlan { terms: Terms { limit_costs, ..Terms::default() }, ..order(300) }
}

/// Returns the provider's tokens that each tenant's jobs have taken.
fn spent(world: &World) -> BTreeMap<String, u32> {
    let mut spent = BTreeMap::new();
    for (_, job) in world.wanted().filter(|(_, job)| job.begun.is_some()) {
        let cost = job.order.terms.limit_costs.as_ref().and_then(|it| it.get(PROVIDER));
        *spent.entry(job.order.tenant.to_string()).or_default() += cost.unwrap();
    }
    spent
}

#[test]
fn two_hundred_tenants_use_the_tokens_of_a_shared_provider() {
    const RATE: u32 = 60_000;
    const SECONDS: u32 = 15;
    for_seeds(3, |seed| {
        let provider = Limit::new().rate(RATE, SECOND).burst(10_000);
        let mut world = mesh(seed, PROVIDER.into(), provider);
        world.set_limit("customer/*".into(), Limit::new().rate(1, 4 * SECOND).concurrency(1));
        let mut rng = fastrand::Rng::with_seed(seed);
        // The first tenant has far more jobs than its own limit admits.
        let tenants = (0..100).map(|_| 0).chain((0..3).flat_map(|_| 0..200));
        for (n, tenant) in tenants.enumerate() {
            let job = costly([(&format!("customer/{tenant}"), 1), (PROVIDER, rng.u32(100..6_000))]);
            world.submit(
                n % NODES,
                JobPlan { tenant: format!("t{tenant}").parse().unwrap(), ..job },
            );
        }
        world.run_for(2 * SECOND);
        let before: u32 = spent(&world).values().sum();
        claims(&mut world);
        world.run_for(SECONDS * SECOND);
        let (spent, claims) = (spent(&world), claims(&mut world));
        let tokens = spent.values().sum::<u32>() - before;
        assert!(tokens >= RATE * SECONDS * 9 / 10, "{tokens} of {}", RATE * SECONDS);
        assert!(spent.len() >= 195, "only {} tenants were served", spent.len());
        assert!(claims < 10 * (tokens / 3_000) as usize, "{claims} claims for {tokens} tokens");
    });
}

#[test]
fn a_few_customers_with_backlogs_use_the_tokens_of_a_shared_provider() {
    const RATE: u32 = 10_000;
    let limits = [Limit::new().concurrency(4), Limit::new().rate(40, SECOND)];
    let mut uses = Vec::new();
    for (customers, have_tenants) in [(1, true), (2, true), (2, false)] {
        for (limit, has_paused) in limits.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let mut world = mesh(1, PROVIDER.into(), Limit::new().rate(RATE, SECOND));
            world.set_limit("customer/*".into(), limit);
            let job = |n: usize, cost| {
                let tenant = format!("t{}", if have_tenants { n } else { 0 }).parse().unwrap();
                let job = costly([(&format!("customer/{n}"), 1), (PROVIDER, cost)]);
                JobPlan { tenant, play: order(50).play, ..job }
            };
            (0..customers).for_each(|n| flood(&mut world, 200 / customers, &job(n, 500)));
            if has_paused {
                flood(&mut world, 50, &job(9, 5_000));
                world.run_for(SECOND);
                world.pause_gate(&match have_tenants {
                    true => PauseGate::tenant(&job(9, 1).tenant, PauseChange::pause(None)),
                    false => PauseGate::key("customer/9", PauseChange::pause(None)),
                });
            }
            world.run_for(2 * SECOND);
            let before: u32 = spent(&world).values().sum();
            world.run_for(5 * SECOND);
            let percent = (spent(&world).values().sum::<u32>() - before) * 100 / (5 * RATE);
            uses.push((percent, customers, have_tenants, limit.concurrency, has_paused));
        }
    }
    assert!(uses.iter().all(|it| it.0 >= 90), "{uses:?}");
}

#[test]
fn costly_job_starts_although_cheap_ones_keep_arriving() {
    for_seeds(12, |seed| {
        let mut world = mesh(seed, "k".into(), Limit::new().rate(20, SECOND));
        let large = costly([("k", 20)]);
        let cheap = match seed % 3 {
            0 => JobPlan {
                terms: Terms { limit: Some("k".into()), ..Terms::default() },
                ..order(50)
            },
            1 => JobPlan { tenant: "other".parse().unwrap(), ..costly([("k", 2)]) },
            _ => JobPlan { kind: JobKind::Rare, ..costly([("k", 2)]) },
        };
        flood(&mut world, 20, &cheap);
        world.run_for(ms(100));
        world.submit(0, large.clone());
        let submitted_at = world.now();
        for _ in 0..40 {
            flood(&mut world, 3, &cheap);
            world.run_for(ms(100));
        }
        let begun = begins(&world, &large);
        assert!(
            begun.first().is_some_and(|at| *at < submitted_at + Duration::from_secs(3)),
            "{begun:?}"
        );
        settle(&mut world);
    });
}

#[test]
fn costly_job_starts_although_both_of_its_keys_stay_full() {
    for_seeds(12, |seed| {
        let mut world = mesh(seed, PROVIDER.into(), Limit::new().rate(1_000, SECOND));
        let customer = [Limit::new().rate(2, SECOND).burst(1), Limit::new().concurrency(1)];
        world.set_limit("customer".into(), customer[seed as usize % 2]);
        for tenant in ["x", "y", "z"] {
            let other = JobPlan { tenant: tenant.parse().unwrap(), ..costly([(PROVIDER, 400)]) };
            flood(&mut world, 25, &other);
        }
        let terms = Terms { limit: Some("customer".into()), ..Terms::default() };
        let (large, cheap) =
            (costly([("customer", 1), (PROVIDER, 900)]), JobPlan { terms, ..order(400) });
        flood(&mut world, 2, &cheap);
        world.run_for(ms(100));
        world.submit(0, large.clone());
        world.run_for(ms(100));
        flood(&mut world, 60, &cheap);
        world.run_for(10 * SECOND);
        assert_eq!(begins(&world, &large).len(), 1);
        settle(&mut world);
    });
}
