//! A chaos scenario that injects many kinds of fault into a mesh that is running jobs.

use std::time::Duration;

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::costs::LimitCosts;
use meshwork_protocol::job::{Due, Prerequisite, Terms};
use meshwork_protocol::sim::jobs::{AttemptAction, AttemptScript, JobKind, JobsConfig};
use meshwork_protocol::sim::{Faults, JobPlan, StoreFaults, World};
use meshwork_protocol::store::limits::pauses::{PauseChange, PauseGate};
use meshwork_protocol::store::limits::rules::LimitScope;

use super::jobs_common::{TERM, calm, mail, ms, small, swim, unlink_some};

/// Returns a random job. Most jobs get a limit key if the mesh has limits.
fn order(rng: &mut fastrand::Rng, has_limits: bool) -> JobPlan {
    let tenant = ["one", "slow", "patient"][rng.usize(..3)];
    let attempts = (0..rng.usize(1..4)).map(|_| {
        let takes = if rng.u32(0..10) == 0 { ms(rng.u64(100..800)) } else { ms(rng.u64(0..60)) };
        let act = match rng.u32(0..20) {
            0 | 1 => AttemptAction::Retry,
            2 => AttemptAction::TimeOut,
            3 => AttemptAction::Fail,
            4 => AttemptAction::Block,
            _ => AttemptAction::Succeed,
        };
        (takes, act)
    });
    let mut plan = JobPlan {
        tenant: tenant.parse().expect("a valid name"),
        play: AttemptScript { attempts: attempts.collect() },
        key: (rng.u32(0..3) == 0).then(|| rng.u32(0..5).to_string()),
        priority: i16::try_from(rng.u32(0..3)).expect("a small number"),
        due_after: if rng.u32(0..6) == 0 { ms(rng.u64(0..3_000)) } else { Duration::ZERO },
        by_wall_clock: rng.u32(0..4) == 0,
        max_attempts: [1, 2, 3, meshwork_protocol::job::retries::UNCOUNTED][rng.usize(..4)],
        pinned: rng.u32(0..10) == 0,
        kind: if rng.u32(0..10) == 0 { JobKind::Rare } else { JobKind::Common },
        terms: Terms {
            at_most_once: rng.u32(0..6) == 0,
            unique: (rng.u32(0..5) == 0).then(|| "one".into()),
            expires: (rng.u32(0..8) == 0).then(|| Due::After { ms: rng.u64(0..2_000) }),
            queue: (rng.u32(0..4) == 0).then(mail),
            serial: (rng.u32(0..6) == 0).then(|| ["x", "y"][rng.usize(..2)].into()),
            limit: (has_limits && rng.u32(0..4) > 0).then(|| format!("k{}", rng.u32(0..3)).into()),
            ..Terms::default()
        },
    };
    if let Some(key) = plan.terms.limit.take_if(|_| rng.u32(..3) == 0) {
        let other = format!("k{}", rng.u32(0..3));
        plan.terms.limit_costs = LimitCosts::new([(&*key, 1), (&other, rng.u32(1..=2))]).ok();
    }
    plan
}

fn after(job: JobId, must_succeed: bool) -> Prerequisite {
    Prerequisite { job, must_succeed }
}

/// Sometimes pauses a limit key or a tenant for a while, or resumes it.
fn pause_some_gate(world: &mut World, rng: &mut fastrand::Rng) {
    let gates = [(LimitScope::Key, "k0"), (LimitScope::Key, "k2"), (LimitScope::Tenant, "slow")];
    if let Some(&(scope, name)) = gates.get(rng.usize(..8)) {
        let time = ms(rng.u64(..3_000));
        let change = if rng.u32(..4) == 0 { PauseChange::Resume } else { PauseChange::For(time) };
        world.pause_gate(&PauseGate { gate: (scope, name.into()), change });
    }
}

/// Runs a mesh with random jobs and faults, and then stops the faults. The returned mesh may still
/// have unfinished jobs. `prepare` runs before the first job or fault.
pub(crate) fn chaos(seed: u64, prepare: impl FnOnce(&mut World)) -> World {
    chaos_with(small(), seed, prepare)
}

/// Like [`chaos`], but configures the nodes with `config`.
pub(crate) fn chaos_with(config: JobsConfig, seed: u64, prepare: impl FnOnce(&mut World)) -> World {
    let mut rng = fastrand::Rng::with_seed(seed ^ 0x10b5);
    let nodes = rng.usize(3..=6);
    let faults = Faults::lossy(rng.f64() * 0.3);
    let mut world = World::mesh_with_jobs(seed, swim(), config, faults, nodes);
    unlink_some(&mut world, seed);
    world.allow_false_deaths();
    prepare(&mut world);
    let has_limits = !world.limit_rules().is_empty();
    world.run_for(ms(rng.u64(0..2_000)));
    if rng.bool() {
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.1);
    }
    let mut jobs = Vec::new();
    let mut pauses = (has_limits && seed.is_multiple_of(3)).then(|| fastrand::Rng::with_seed(seed));
    for _ in 0..rng.usize(8..30) {
        let host = rng.usize(0..nodes);
        let up = world.hosts()[host].machines.is_some();
        match rng.u32(0..20) {
            0..=4 if up => {
                let others = jobs.len();
                for _ in 0..rng.usize(1..12) {
                    let mut order = order(&mut rng, has_limits);
                    if !jobs.is_empty() && rng.u32(0..6) == 0 {
                        // Depend on a random earlier job, which may not be stored yet.
                        order.terms.after =
                            Some([after(jobs[rng.usize(..jobs.len())], true)].into());
                    }
                    jobs.push(world.submit(host, order));
                }
                if rng.u32(0..3) == 0 {
                    let mut callback = order(&mut rng, has_limits);
                    let group = jobs[others..].iter().map(|job| after(*job, false));
                    callback.terms.after = Some(group.collect());
                    jobs.push(world.submit(host, callback));
                }
            }
            5 if up => world.crash(host),
            6 if up && !world.is_paused(host) => world.pause(host),
            7 if world.is_paused(host) => world.resume(host),
            8 => {
                let other = rng.usize(0..nodes);
                world.cut(host, other);
            }
            9 => {
                let (left, right): (Vec<_>, Vec<_>) = (0..nodes).partition(|_| rng.bool());
                world.partition(&left, &right);
            }
            10 => world.network.unblock_all(),
            11 => world.set_store_reachable(host, false),
            12 => (0..nodes).for_each(|host| world.set_store_reachable(host, rng.u32(0..4) > 0)),
            13 => {
                world.set_wall_clock(host, rng.i64(-5_000..5_000));
                world.set_store_wall_clock(rng.i64(-3_600_000..3_600_000));
            }
            14 => world.set_paused(mail(), rng.bool()),
            15 if !jobs.is_empty() => world.cancel(jobs[rng.usize(..jobs.len())]),
            16 => jobs.push(world.tick(order(&mut rng, has_limits))),
            17 => {
                // The store is unavailable to all nodes, for up to three lease terms.
                (0..nodes).for_each(|host| world.set_store_reachable(host, false));
                world.run_for(TERM.mul_f64(3.0 * rng.f64()));
                (0..nodes).for_each(|host| world.set_store_reachable(host, true));
            }
            _ if !up => {
                world.set_store_reachable(host, true);
                world.start(host);
            }
            _ => {}
        }
        if let Some(rng) = &mut pauses {
            pause_some_gate(&mut world, rng);
        }
        world.run_for(ms(rng.u64(0..1_000)));
    }
    calm(&mut world);
    for host in 0..nodes {
        // Always restart host 0, because it is the seed through which the other nodes join.
        if world.hosts()[host].machines.is_none() && (host == 0 || rng.bool()) {
            world.start(host);
        }
    }
    world
}
