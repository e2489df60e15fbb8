//! Runs generated flow families on any store, and compares their effects with the predicted ones.

use std::ops::Range;
use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::{Client, MeshBuilder};

use super::handler::{Flow, Record, node};
use super::program::{Generator, Mix, Program, Reference};
use super::world::{Effect, World};
use crate::sized;

pub const HOUR: Duration = Duration::from_secs(3_600);

pub fn seeds(count: u64) -> Range<u64> {
    let Ok(seeds) = std::env::var("MESHWORK_FLOWS") else { return 0..sized(count, 5 * count) };
    let (first, end) = seeds.split_once("..").expect("MESHWORK_FLOWS is FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

/// Enqueues each family's root flow. For `Mix::Unruly`, also enqueues a job that waits behind the
/// root under the same serial key.
pub async fn enqueue(mesh: &Mesh, seeds: Range<u64>, mix: Mix) {
    for seed in seeds {
        let root =
            Flow { seed, path: Vec::new(), program: Generator::program(seed, mix), offset: 0 };
        mesh.enqueue(Enqueue::new(&root).serial(seed.to_string())).await.unwrap();
        if mix == Mix::Unruly {
            let next = Record(seed, Vec::new(), "next".into());
            mesh.enqueue(Enqueue::new(&next).serial(seed.to_string())).await.unwrap();
        }
    }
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
    mix: Mix,
    check: impl Fn(&Program, &[Effect]) -> Option<String>,
) {
    let fault = |seed| {
        let program = Generator::program(seed, mix);
        let fault = world.family(seed, |family| check(&program, &family.effects))?;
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
    drains: bool,
    configure: impl Fn(MeshBuilder) -> MeshBuilder,
) {
    check_on_a_node(seeds, Mix::Faulty, drains, None, configure).await;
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
    let world = World::new(Duration::from_millis(20));
    let start = async || configure(node(&world).bind("127.0.0.1:0")).start().await.unwrap();
    let mut mesh = start().await;
    if let Some(store) = pruned_store {
        let client = Client::connect(store).await.unwrap();
        world.lock().pruner = Some((client, mix));
    }
    enqueue(&mesh, seeds.clone(), mix).await;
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
    mesh.shutdown(HOUR).await;
    assert_all(&world, seeds, mix, same_effects);
    world.stop_pruning();
}
