//! Runs generated flows through `JobContext`, and compares their effects with those of a reference that
//! never suspends.
//!
//! `MESHWORK_FLOWS=FIRST..END` chooses the seeds.

mod handler;
mod program;
mod world;

use std::ops::Range;
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork::{JobState, Limit, LimitTarget, MeshBuilder};
use meshwork_test_support::{folder_in_memory, sized};

use self::handler::{Flow, Record, node};
use self::program::{Generator, Mix, Op, Program, Reference};
use self::world::{Effect, World};

const HOUR: Duration = Duration::from_secs(3_600);

fn seeds(count: u64) -> Range<u64> {
    let Ok(seeds) = std::env::var("MESHWORK_FLOWS") else { return 0..sized(count, 5 * count) };
    let (first, end) = seeds.split_once("..").expect("MESHWORK_FLOWS is FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

/// Enqueues each family's root, and a job that follows it under a serial key.
async fn enqueue(mesh: &Mesh, seeds: Range<u64>, mix: Mix) {
    for seed in seeds {
        let root = Flow { seed, path: Vec::new(), program: Generator::program(seed, mix) };
        mesh.enqueue(Enqueue::new(&root).serial(seed.to_string())).await.unwrap();
        if mix == Mix::Unruly {
            let next = Record(seed, Vec::new(), "next".into());
            mesh.enqueue(Enqueue::new(&next).serial(seed.to_string())).await.unwrap();
        }
    }
}

/// Retries what is broken, and returns `true` if no job was left to run or to retry.
async fn is_over(world: &World, mesh: &Mesh) -> bool {
    let before = mesh.counts().await.unwrap();
    world.repair(mesh).await;
    JobState::ALL.into_iter().all(|state| state.is_final() || before.of(state) == 0)
        && mesh.counts().await.unwrap() == before
}

/// Runs families on a simulated clock. The `operator` acts after each hour.
async fn simulate(
    seeds: Range<u64>,
    mix: Mix,
    mut operator: impl AsyncFnMut(&World, &Mesh),
) -> World {
    let world = World::new(HOUR);
    let test = TestMesh::start(node(&world)).await.unwrap();
    world.lock().mesh = Some(test.mesh().clone());
    enqueue(test.mesh(), seeds, mix).await;
    for hour in 0..100 {
        world.lock().now = hour;
        test.drain().await;
        while world.send_signals(test.mesh()).await {
            test.drain().await;
        }
        operator(&world, test.mesh()).await;
        if is_over(&world, test.mesh()).await {
            break;
        }
        test.advance(HOUR);
    }
    world.lock().mesh = None;
    world
}

/// Asserts that `check` finds no fault in any family.
fn assert_all(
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

fn difference(mut missing: Vec<String>, actual: impl Iterator<Item = String>) -> Option<String> {
    let is_extra = |it: &String| {
        missing.iter().position(|other| other == it).map(|at| missing.remove(at)).is_none()
    };
    let extra: Vec<_> = actual.filter(is_extra).collect();
    (missing.len() + extra.len() > 0).then(|| format!("extra {extra:?}, missing {missing:?}"))
}

/// Compares effects apart from their times. Only a crash may repeat one.
fn same_effects(program: &Program, effects: &[Effect]) -> Option<String> {
    let mut effects = effects.to_vec();
    effects.sort_by(|a, b| a.name.cmp(&b.name));
    effects.dedup_by(|later, first| later.name == first.name && later.crashes > first.crashes);
    let expected = Reference::effects(program).into_iter().map(|(name, _)| name);
    difference(expected.collect(), effects.into_iter().map(|it| it.name))
}

#[actix::test]
async fn suspension_changes_neither_effects_nor_their_times() {
    let world = simulate(seeds(70), Mix::Smooth, async |_, _| ()).await;
    assert_all(&world, seeds(70), Mix::Smooth, |program, effects| {
        let expected =
            Reference::effects(program).into_iter().map(|(it, at)| format!("{it} at {at}"));
        difference(expected.collect(), effects.iter().map(|it| format!("{} at {}", it.name, it.at)))
    });
}

#[actix::test]
async fn failed_attempts_and_mistakes_change_no_effect() {
    let world = simulate(seeds(70), Mix::Faulty, async |_, _| ()).await;
    assert_all(&world, seeds(70), Mix::Faulty, same_effects);
}

#[actix::test]
async fn retrying_a_family_after_an_outage_finishes_it() {
    let world = simulate(seeds(70), Mix::Outages, async |_, _| ()).await;
    assert_all(&world, seeds(70), Mix::Outages, same_effects);
}

/// Returns the labels of the operations that register a compensation in a job itself.
fn undoable(ops: &[(u32, Op)]) -> Vec<u32> {
    let labels = |(label, op): &(u32, Op)| match op {
        Op::Compensate | Op::WithUndo => vec![*label],
        Op::Nested(ops) => undoable(ops),
        Op::Join(_, branches) => branches.iter().flat_map(|ops| undoable(ops)).collect(),
        _ => Vec::new(),
    };
    ops.iter().flat_map(labels).collect()
}

fn undone_as_a_whole(program: &Program, effects: &[Effect]) -> Option<String> {
    let is_undo = |it: &Effect| it.name.starts_with("undo");
    for (nth, later) in effects.iter().enumerate() {
        let is_wrong = |earlier: &&Effect| match &*earlier.name {
            "next" => is_undo(later) && later.path.is_empty(),
            _ if is_undo(earlier) && later.name != "next" && !is_undo(later) => {
                later.path.starts_with(&earlier.path)
            }
            name => name == later.name,
        };
        if let Some(earlier) = effects[..nth].iter().find(is_wrong) {
            return Some(format!("`{}` followed `{}`", later.name, earlier.name));
        }
        if later.name.starts_with("although") {
            return Some(format!("a step began {}", later.name));
        }
    }
    let has = |name: String| effects.iter().any(|it| it.name == name);
    let is_left =
        |it: &u32| program.fails && has(format!("done {it}")) && !has(format!("undo {it}"));
    let left = undoable(&program.ops).into_iter().find(is_left);
    left.map(|it| format!("{it} was not undone")).or((!has("next".into())).then(|| "stuck".into()))
}

#[actix::test]
async fn a_family_is_undone_as_a_whole_whatever_an_operator_does() {
    let operator = async |world: &World, mesh: &Mesh| {
        let hour = world.lock().now;
        for seed in seeds(120).filter(|_| hour < 20) {
            let mut rng = fastrand::Rng::with_seed(seed << 8 | hour);
            for (path, job) in world.family(seed, |it| it.jobs.clone()) {
                // A root that is retried has left its place in the serial key.
                match rng.u8(..16) {
                    0 => mesh.cancel_all(vec![job]).await,
                    1 => mesh.run_now(vec![job]).await,
                    2..5 => mesh.delete_jobs(vec![job]).await,
                    5..9 if !path.is_empty() => mesh.retry_all(vec![job]).await,
                    _ => continue,
                }
                .unwrap();
            }
        }
    };
    let world = simulate(seeds(120), Mix::Unruly, operator).await;
    assert_all(&world, seeds(120), Mix::Unruly, undone_as_a_whole);
}

/// Runs families on a node that is restarted again and again. It is aborted unless it `drains`.
async fn run_with_restarts(drains: bool, configure: fn(MeshBuilder) -> MeshBuilder) {
    let (world, folder) = (World::new(Duration::from_millis(20)), folder_in_memory());
    let start = async || {
        let node = node(&world).bind("127.0.0.1:0").store(Store::sqlite(folder.path().join("db")));
        configure(node).start().await.unwrap()
    };
    let mut mesh = start().await;
    enqueue(&mesh, seeds(30), Mix::Faulty).await;
    for tick in 1..10_000 {
        tokio::time::sleep(world.tick).await;
        world.lock().now = tick;
        world.send_signals(&mesh).await;
        if tick % 4 == 0 && tick < 40 {
            mesh.shutdown(if drains { HOUR } else { Duration::ZERO }).await;
            world.lock().crashes += usize::from(!drains);
            mesh = start().await;
        } else if tick % 4 == 0 && is_over(&world, &mesh).await {
            break;
        }
    }
    mesh.shutdown(HOUR).await;
    assert_all(&world, seeds(30), Mix::Faulty, same_effects);
}

#[actix::test]
async fn a_draining_node_repeats_no_effect() {
    run_with_restarts(true, |node| node.slots(4)).await;
}

#[actix::test]
async fn an_aborted_node_repeats_only_the_steps_that_it_had_begun() {
    run_with_restarts(false, |node| node.slots(4)).await;
}

/// No flow is resident under a limit.
#[actix::test]
async fn a_limit_changes_no_effect() {
    let limited =
        |it: MeshBuilder| it.limit(LimitTarget::handler("flow"), Limit::new().concurrency(3));
    run_with_restarts(true, limited).await;
}
