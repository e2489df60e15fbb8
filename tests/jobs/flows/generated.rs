//! Runs generated flows, and compares their side effects with those of a reference that never
//! suspends, or with the rules of flows.
//!
//! `MESHWORK_FLOWS=FIRST..END` chooses the seeds.

use std::ops::Range;

use meshwork::limits::LimitTarget;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork::{Limit, MeshBuilder};
use meshwork_test_support::folder_in_memory;
use meshwork_test_support::generated::handler::node;
use meshwork_test_support::generated::harness::{
    HOUR, assert_all, assert_rules, check_with_pruning, check_with_restarts, difference, enqueue,
    is_over, same_effects, seeds,
};
use meshwork_test_support::generated::program::{Mix, Op, Program};
use meshwork_test_support::generated::reference::Reference;
use meshwork_test_support::generated::world::{Effect, World};

/// Whether finished jobs are kept or pruned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum History {
    Kept,
    Pruned,
}

/// Runs one generated flow family per seed on a simulated clock. A simulated operator acts after
/// each hour.
async fn simulate(seeds: Range<u64>, mix: Mix, history: History) -> World {
    simulate_with(seeds, mix, history, |test| test).await.0
}

async fn simulate_with(
    seeds: Range<u64>,
    mix: Mix,
    history: History,
    configure: fn(TestMesh) -> TestMesh,
) -> (World, TestMesh) {
    let world = World::new(HOUR, mix);
    let test = configure(TestMesh::start(node(&world)).await.unwrap());
    world.lock().mesh = Some(test.mesh().clone());
    if history == History::Pruned {
        let client = test.client().await;
        world.lock().pruner = Some(client);
    }
    enqueue(&world, test.mesh(), seeds.clone()).await;
    for hour in 0..100 {
        world.lock().now = hour;
        test.drain().await;
        while world.send_signals(test.mesh()).await | world.rewind(test.mesh()).await {
            test.drain().await;
        }
        if mix == Mix::Unruly {
            operate_randomly(&world, test.mesh(), seeds.clone()).await;
        }
        world.prune().await.unwrap();
        if is_over(&world, test.mesh()).await {
            break;
        }
        test.advance(HOUR);
    }
    world.lock().mesh = None;
    world.stop_pruning();
    (world, test)
}

fn same_effects_and_times(program: &Program, effects: &[Effect]) -> Option<String> {
    let expected = Reference::effects(program).into_iter().map(|(it, at)| format!("{it} at {at}"));
    difference(expected.collect(), effects.iter().map(|it| format!("{} at {}", it.name, it.at)))
}

#[test_macros::actix]
async fn suspending_a_flow_changes_neither_its_side_effects_nor_their_times() {
    let world = simulate(seeds(70), Mix::Smooth, History::Kept).await;
    assert_all(&world, seeds(70), same_effects_and_times);
}

#[test_macros::actix]
async fn failed_tries_and_halts_do_not_change_the_side_effects_of_a_flow() {
    let world = simulate(seeds(70), Mix::Faulty, History::Kept).await;
    assert_all(&world, seeds(70), same_effects);
}

#[test_macros::actix]
async fn flow_family_completes_when_retried_after_an_outage() {
    let world = simulate(seeds(70), Mix::Outages, History::Kept).await;
    assert_all(&world, seeds(70), same_effects);
}

/// Returns the labels of the operations that register a compensation, excluding those in child
/// flows.
fn undoable(ops: &[(u32, Op)]) -> Vec<u32> {
    let labels = |(label, op): &(u32, Op)| match op {
        Op::Compensate | Op::WithUndo => vec![*label],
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
    let last_run = program.ops.rsplit(|(_, op)| matches!(op, Op::Continue)).next()?;
    let left = undoable(last_run).into_iter().find(is_left);
    left.map(|it| format!("{it} was not undone")).or((!has("next".into())).then(|| "stuck".into()))
}

/// Cancels, wakes, deletes and retries jobs at random.
async fn operate_randomly(world: &World, mesh: &Mesh, seeds: Range<u64>) {
    let hour = world.lock().now;
    for seed in seeds.filter(|_| hour < 20) {
        let mut rng = fastrand::Rng::with_seed(seed << 8 | hour);
        for (path, job) in world.family(seed, |it| it.jobs.clone()) {
            // Never retry a root flow, because it would lose its position among the jobs with the
            // same serial key.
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
}

#[test_macros::actix]
async fn flow_family_is_fully_compensated_despite_random_operator_actions() {
    let world = simulate(seeds(120), Mix::Unruly, History::Kept).await;
    assert_all(&world, seeds(120), undone_as_a_whole);
}

#[test_macros::actix]
async fn flow_family_is_fully_compensated_despite_pruning() {
    let world = simulate(seeds(60), Mix::Unruly, History::Pruned).await;
    assert_all(&world, seeds(60), undone_as_a_whole);
}

#[test_macros::actix]
async fn pruning_finished_jobs_does_not_change_the_side_effects_of_a_flow() {
    for mix in [Mix::Smooth, Mix::Faulty, Mix::Outages] {
        let world = simulate(seeds(30), mix, History::Pruned).await;
        let check = if mix == Mix::Smooth { same_effects_and_times } else { same_effects };
        assert_all(&world, seeds(30), check);
    }
}

#[test_macros::actix]
async fn pruning_between_crashes_does_not_change_the_side_effects_of_a_flow() {
    let folder = folder_in_memory();
    check_with_pruning(seeds(12), Store::sqlite(folder.path().join("db"))).await;
}

async fn run_with_restarts(drains: bool, configure: fn(MeshBuilder) -> MeshBuilder) {
    let folder = folder_in_memory();
    let configure = |node| configure(node).store(Store::sqlite(folder.path().join("db")));
    check_with_restarts(seeds(30), Mix::Faulty, drains, configure).await;
}

#[test_macros::actix]
async fn draining_a_node_repeats_no_side_effect_of_a_flow() {
    run_with_restarts(true, |node| node.slots(4)).await;
}

#[test_macros::actix]
async fn an_aborted_node_repeats_only_the_steps_that_it_had_begun() {
    run_with_restarts(false, |node| node.slots(4)).await;
}

#[test_macros::actix]
async fn generated_flows_keep_the_rules() {
    let (world, test) = simulate_with(seeds(30), Mix::Racing, History::Kept, |test| test).await;
    assert_rules(&world, test.mesh(), seeds(30)).await;
}

#[test_macros::actix]
async fn generated_flows_keep_the_rules_when_replayed_after_every_step() {
    let (world, test) =
        simulate_with(seeds(30), Mix::Racing, History::Kept, TestMesh::replay_every_step).await;
    assert_rules(&world, test.mesh(), seeds(30)).await;
}

#[test_macros::actix]
async fn generated_flows_keep_the_rules_across_drains_and_crashes() {
    for drains in [true, false] {
        let folder = folder_in_memory();
        let configure = |node: MeshBuilder| node.store(Store::sqlite(folder.path().join("db")));
        check_with_restarts(seeds(40), Mix::Racing, drains, configure).await;
    }
}

/// A flow under a limit is never resident (kept in memory while it waits).
#[test_macros::actix]
async fn concurrency_limit_does_not_change_the_side_effects_of_a_flow() {
    let limited =
        |it: MeshBuilder| it.limit(LimitTarget::handler("flow"), Limit::new().concurrency(3));
    run_with_restarts(true, limited).await;
}
