use super::world::World;
use crate::durable::singleton::candidate::Input;
use crate::durable::singleton::record::Holder;
use crate::store::actors::state::State;

fn crash(world: &mut World, times: usize) {
    for _ in 0..times {
        let (n, _) = world.await_start();
        world.restart(n, 0);
    }
}

#[test]
fn singleton_runs_on_one_node_at_a_time_with_growing_tokens_under_random_faults() {
    for seed in 0..200 {
        let (mut world, may_kill) = (World::new(seed), seed % 2 == 0);
        world.faults = 0.2;
        for _ in 0..40 {
            let n = world.runner().filter(|_| world.rng.bool()).unwrap_or(world.rng.usize(..3));
            match world.rng.u8(..4) {
                0 if may_kill => world.restart(n, 0),
                1 if may_kill => world.input(n, Input::Drain),
                2 => world.end_actor(n, Some("panic")),
                _ => world.nodes[n].paused_until_ms = world.now_ms + world.rng.u64(..8_000),
            }
            let ms = world.rng.u64(..4_000);
            world.run(ms);
        }
        world.faults = 0.0;
        world.run(12_000);
        if may_kill {
            (0..3).for_each(|n| world.restart(n, 0));
        } else {
            let holder = world.holder();
            assert!(holder.crashes.is_empty() && !holder.is_halted(), "pauses count: {holder:?}");
        }
        world.await_start();
    }
}

#[test]
fn halt_duration_doubles_with_each_crash_beyond_the_crash_budget() {
    let mut world = World::new(1);
    for halt in [0, 0, 2, 4, 8, 16, 32, 64, 128, 256, 512] {
        crash(&mut world, 1);
        let (_, waited) = world.await_start();
        assert!((halt..=halt + 1).contains(&waited), "{waited} s for {halt} s");
    }
}

#[test]
fn halted_singleton_starts_when_resumed_or_when_a_higher_revision_is_deployed() {
    for is_deployment in [false, true] {
        let mut world = World::new(1);
        crash(&mut world, 8);
        world.run(5_000);
        let mut holder = world.holder();
        assert!(holder.is_halted() && world.runner().is_none());
        if is_deployment {
            world.restart(2, 1);
        } else {
            holder.resume();
            world.state = holder.encode(&world.state, 7);
        }
        assert_eq!(world.await_start().1, 0);
    }
}

#[test]
fn crash_and_failure_counts_are_reset_once_the_singleton_has_run_long_enough() {
    let mut world = World::new(1);
    crash(&mut world, 2);
    let (n, _) = world.await_start();
    world.end_actor(n, Some("panic"));
    for (ms, expected) in [(50_000, (1, 2)), (20_000, (0, 2)), (540_000, (0, 0))] {
        world.run(ms);
        assert_eq!((world.holder().failures, world.holder().crashes.len()), expected);
    }
}

#[test]
fn singleton_handover_during_a_drain_does_not_count_as_a_crash() {
    for is_killed in [false, true] {
        let mut world = World::new(1);
        let (n, _) = world.await_start();
        world.input(n, Input::Drain);
        world.run(20_000);
        assert_eq!((world.runner(), world.nodes[n].is_done), (Some(n), false));
        if is_killed {
            world.restart(n, 0);
        } else {
            world.end_actor(n, Some("stopped"));
        }
        world.run(2_000);
        assert_eq!((world.runner().is_some(), world.nodes[n].is_done), (true, !is_killed));
        assert_eq!((world.holder().failures, world.holder().crashes.len()), (0, 0));
    }
}

#[test]
fn drain_completes_while_the_store_is_unavailable() {
    let mut world = World::new(1);
    let (n, _) = world.await_start();
    world.faults = 1.0;
    world.input(n, Input::Drain);
    world.end_actor(n, None);
    world.run(1_000);
    assert!(world.nodes[n].is_done);
}

#[test]
fn failing_singleton_backs_off_and_tries_every_node() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        let nodes = [0, 0, 1, 2, 4, 8, 16, 30, 30].map(|backoff| {
            let (n, waited) = world.await_start();
            assert!((backoff..=backoff + 2).contains(&waited), "{waited} s for {backoff} s");
            world.end_actor(n, Some(&"€".repeat(500)));
            n
        });
        assert!((0..3).all(|n| nodes[..4].contains(&n) && nodes[6..].contains(&n)), "{nodes:?}");
        assert!(world.holder().is_failing() && !world.holder().is_halted());
    }
}

#[test]
fn node_restarts_its_singleton_if_the_store_loses_the_record() {
    let mut world = World::new(1);
    world.nodes[1..].iter_mut().for_each(|node| node.paused_until_ms = u64::MAX);
    world.run(1_000);
    let token = world.holder().token;
    world.state = State::default();
    world.run(6_000);
    assert!(world.runner() == Some(0) && world.holder().token > token);
}

#[test]
fn singleton_record_keeps_the_fields_that_released_versions_read() {
    let old = State { version: 1, record: Some(r#"{"lease":["a",2],"token":7}"#.into()) };
    let new = Holder::decode(&old).unwrap().encode(&old, 3).record.unwrap();
    assert!(new.contains(r#""lease":["a",2]"#) && new.contains(r#""token":7"#), "{new}");
    assert_eq!(&*Holder::key("feed").key, "singleton feed");
}

#[test]
fn every_start_updates_start_time_and_restart_count() {
    let (mut world, mut started_ms) = (World::new(1), None);
    for restarts in 0..4 {
        let (n, _) = world.await_start();
        world.run(1_000);
        let mut holder = world.holder();
        holder.resume();
        assert!(holder.restarts == restarts && holder.started_ms > started_ms, "{holder:?}");
        started_ms = holder.started_ms;
        if restarts == 1 {
            world.restart(n, 0);
        } else {
            world.end_actor(n, Some("panic"));
        }
    }
}
