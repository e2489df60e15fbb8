//! Runs generated flow families on any store, and compares their effects with the predicted ones.

use std::ops::Range;
use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::{Client, MeshBuilder};

use super::handler::{Flow, Number, Record, node};
use super::program::{Generator, Mix, NUMBERS, Program};
use super::reference::Reference;
use super::world::{Effect, Family, World};
use crate::sized;

pub const HOUR: Duration = Duration::from_secs(3_600);

pub fn seeds(count: u64) -> Range<u64> {
    let Ok(seeds) = std::env::var("MESHWORK_FLOWS") else { return 0..sized(count, 5 * count) };
    let (first, end) = seeds.split_once("..").expect("MESHWORK_FLOWS is FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

/// Enqueues each family's root flow. For `Mix::Unruly`, also enqueues a job that waits behind the
/// root under the same serial key. For `Mix::Racing`, plans the flow's signals.
pub async fn enqueue(world: &World, mesh: &Mesh, seeds: Range<u64>) {
    let mix = world.mix;
    for seed in seeds {
        let root =
            Flow { seed, path: Vec::new(), program: Generator::program(seed, mix), offset: 0 };
        let root = mesh.enqueue(Enqueue::new(&root).serial(seed.to_string())).await.unwrap();
        if mix == Mix::Racing {
            // A third of the flows get all their signals at once.
            for n in 0..NUMBERS {
                let signal = SendSignal::new(&root, &Number(n));
                world.lock().signals.insert((seed, n), (u64::from(n) * (seed % 3), vec![signal]));
            }
        }
        if mix == Mix::Unruly {
            let next = Record(seed, Vec::new(), "next".into());
            mesh.enqueue(Enqueue::new(&next).serial(seed.to_string())).await.unwrap();
        }
    }
    world.send_signals(mesh).await;
}

/// Retries broken jobs, and returns `true` if no job was left to run or to retry.
pub async fn is_over(world: &World, mesh: &Mesh) -> bool {
    let before = mesh.counts().await.unwrap();
    world.repair(mesh).await;
    JobState::ALL.into_iter().all(|state| state.is_final() || before.of(state) == 0)
        && mesh.counts().await.unwrap() == before
        && world.lock().rewinds.is_empty()
}

/// Asserts that `check` finds no fault in any family.
pub fn assert_all(
    world: &World,
    seeds: Range<u64>,
    check: impl Fn(&Program, &[Effect]) -> Option<String>,
) {
    assert_families(world, seeds, |program, family| check(program, &family.effects));
}

/// Asserts that the flows of [`Mix::Racing`] have kept the rules, and have ended with their error.
pub async fn assert_rules(world: &World, mesh: &Mesh, seeds: Range<u64>) {
    let crashes = world.lock().crashes;
    assert_families(world, seeds.clone(), |_, it| it.account.fault(&it.effects, crashes));
    assert_eq!(mesh.counts().await.unwrap().of(JobState::Dead), seeds.end - seeds.start);
}

fn assert_families(
    world: &World,
    seeds: Range<u64>,
    check: impl Fn(&Program, &Family) -> Option<String>,
) {
    let fault = |seed| {
        let program = Generator::program(seed, world.mix);
        let fault = world.family(seed, |family| check(&program, family))?;
        Some((format!("seed {seed}: {fault}"), format!("{program:?}")))
    };
    let mut faults: Vec<_> = seeds.filter_map(fault).collect();
    faults.sort_by_key(|(_, program)| program.len());
    let (faults, programs): (Vec<_>, Vec<_>) = faults.into_iter().unzip();
    assert!(faults.is_empty(), "{}\n{} faults:\n{}", programs[0], faults.len(), faults.join("\n"));
}

pub fn difference(
    mut missing: Vec<String>,
    actual: impl Iterator<Item = String>,
) -> Option<String> {
    let is_extra = |it: &String| {
        missing.iter().position(|other| other == it).map(|at| missing.remove(at)).is_none()
    };
    let extra: Vec<_> = actual.filter(is_extra).collect();
    (missing.len() + extra.len() > 0).then(|| format!("extra {extra:?}, missing {missing:?}"))
}

/// Compares `effects` with those that `Reference` predicts, ignoring their times. An effect is
/// allowed to repeat only after a crash.
pub fn same_effects(program: &Program, effects: &[Effect]) -> Option<String> {
    let mut effects = effects.to_vec();
    effects.sort_by(|a, b| a.name.cmp(&b.name));
    effects.dedup_by(|later, first| later.name == first.name && later.crashes > first.crashes);
    let expected = Reference::effects(program).into_iter().map(|(name, _)| name);
    difference(expected.collect(), effects.into_iter().map(|it| it.name))
}

/// Runs families on a node that restarts repeatedly. The node is drained if `drains` is set, and
/// aborted otherwise.
pub async fn check_with_restarts(
    seeds: Range<u64>,
    mix: Mix,
    drains: bool,
    configure: impl Fn(MeshBuilder) -> MeshBuilder,
) {
    check_on_a_node(seeds, mix, drains, None, configure).await;
}

/// Runs families on a node that is aborted again and again, while a client prunes its `store`.
pub async fn check_with_pruning(seeds: Range<u64>, store: Store) {
    for mix in [Mix::Smooth, Mix::Faulty] {
        let configure = |node: MeshBuilder| node.slots(4).store(store.clone());
        check_on_a_node(seeds.clone(), mix, false, Some(store.clone()), configure).await;
    }
}

async fn check_on_a_node(
    seeds: Range<u64>,
    mix: Mix,
    drains: bool,
    pruned_store: Option<Store>,
    configure: impl Fn(MeshBuilder) -> MeshBuilder,
) {
    let world = World::new(Duration::from_millis(20), mix);
    let start = async || configure(node(&world).bind("127.0.0.1:0")).start().await.unwrap();
    let mut mesh = start().await;
    if let Some(store) = pruned_store {
        let client = Client::connect(store).await.unwrap();
        world.lock().pruner = Some(client);
    }
    enqueue(&world, &mesh, seeds.clone()).await;
    for tick in 1..10_000 {
        tokio::time::sleep(world.tick).await;
        world.lock().now = tick;
        world.prune().await.unwrap();
        world.send_signals(&mesh).await;
        world.rewind(&mesh).await;
        if tick % 4 == 0 && tick < 40 {
            mesh.shutdown(if drains { HOUR } else { Duration::ZERO }).await;
            world.lock().crashes += usize::from(!drains);
            mesh = start().await;
        } else if tick % 4 == 0 && is_over(&world, &mesh).await {
            break;
        }
    }
    if mix == Mix::Racing {
        assert_rules(&world, &mesh, seeds).await;
    } else {
        assert_all(&world, seeds, same_effects);
    }
    mesh.shutdown(HOUR).await;
    world.stop_pruning();
}
