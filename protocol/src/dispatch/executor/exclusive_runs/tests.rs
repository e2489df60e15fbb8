//! Tests the exclusive runs of crash suspects.

use crate::dispatch::bounds::{EXCLUSIVE_RUN_MAX, EXCLUSIVE_RUNS_TOTAL_MAX};
use crate::dispatch::deque::fixtures::{at_ms, spec};
use crate::dispatch::executor::tests::{
    NOW, claim, credit, effects, finished, job, may_run, opened, returned, run, sharded,
};
use crate::dispatch::executor::{Effect, Executor, FinishOutcome, Input, Serial};
use crate::job::ClaimedJob;
use crate::machine::Machine;

fn suspect(n: u64) -> Input {
    run(ClaimedJob { is_suspect: true, ..job(n) })
}

/// Returns the serial numbers of the jobs whose starts the executor requests.
fn starts(executor: &mut Executor) -> Vec<u64> {
    let start = |effect| match effect {
        Effect::Start { serials, .. } => serials,
        _ => Vec::new(),
    };
    effects(executor).into_iter().flat_map(start).map(|Serial(n)| n).collect()
}

/// Runs a started job until its result is recorded.
fn complete(executor: &mut Executor, ms: u64, n: u64) {
    for input in [may_run(n), returned(n), finished(n, FinishOutcome::Recorded)] {
        executor.handle(at_ms(ms), input);
    }
}

#[test]
fn crash_suspect_runs_alone_after_the_earlier_jobs_have_finished() {
    let mut executor = opened(4);
    for input in [run(job(0)), suspect(1), suspect(2), run(job(3)), run(job(4))] {
        executor.handle(at_ms(0), input);
    }
    assert_eq!(starts(&mut executor), [0], "what was there first");
    executor.handle(at_ms(1), may_run(0));
    executor.handle(at_ms(2), returned(0));
    assert_eq!(starts(&mut executor), [0; 0], "to the store it runs still");
    executor.handle(at_ms(3), finished(0, FinishOutcome::Recorded));
    assert_eq!(starts(&mut executor), [1]);
    complete(&mut executor, 4, 1);
    assert_eq!(starts(&mut executor), [2]);
    complete(&mut executor, 5, 2);
    assert_eq!(starts(&mut executor), [3, 4], "together");
    assert_eq!(executor.poll_timeout(), None);
}

#[test]
fn waiting_jobs_start_when_a_pending_or_active_exclusive_run_times_out() {
    let mut executor = opened(4);
    for input in [run(job(0)), suspect(1), run(job(2))] {
        executor.handle(at_ms(0), input);
    }
    assert_eq!(starts(&mut executor), [0]);
    let late = at_ms(0) + EXCLUSIVE_RUN_MAX;
    assert_eq!(executor.poll_timeout(), Some(late));
    executor.handle_timeout(late);
    assert_eq!(starts(&mut executor), [1, 2], "beside it");

    let mut executor = opened(4);
    executor.handle(at_ms(0), suspect(0));
    executor.handle(at_ms(0), run(job(1)));
    executor.handle(at_ms(1), may_run(0));
    assert_eq!(starts(&mut executor), [0]);
    assert_eq!(executor.poll_timeout(), Some(late));
    executor.handle_timeout(late);
    assert_eq!(starts(&mut executor), [1], "beside it");
}

/// Creates an executor with 64 slots and a crash suspect for each.
fn crashed() -> Executor {
    let mut executor = opened(64);
    (0..64).for_each(|n| executor.handle(at_ms(0), suspect(n)));
    executor
}

#[test]
fn timeout_disables_exclusive_runs_until_the_delayed_jobs_have_finished() {
    let mut executor = crashed();
    executor.handle(at_ms(1), may_run(0));
    assert_eq!(starts(&mut executor), [0]);
    let late = at_ms(0) + EXCLUSIVE_RUN_MAX;
    executor.handle_timeout(late);
    assert_eq!(starts(&mut executor), Vec::from_iter(1..64));
    executor.handle(late, suspect(64));
    assert_eq!(starts(&mut executor), [64]);
    (0..64).for_each(|n| complete(&mut executor, 6_000, n));
    executor.handle(at_ms(6_000), suspect(65));
    assert_eq!(starts(&mut executor), [0; 0], "it waits for 64");
    complete(&mut executor, 7_000, 64);
    assert_eq!(starts(&mut executor), [65]);
}

#[test]
fn remaining_crash_suspects_start_together_once_their_total_wait_times_out() {
    let mut executor = crashed();
    for n in 0..14 {
        assert_eq!(starts(&mut executor), [n]);
        complete(&mut executor, (n + 1) * 1_000, n);
    }
    assert_eq!(starts(&mut executor), [14]);
    let late = at_ms(0) + EXCLUSIVE_RUNS_TOTAL_MAX;
    assert_eq!(executor.poll_timeout(), Some(late));
    executor.handle_timeout(late);
    assert_eq!(starts(&mut executor), Vec::from_iter(15..64));
}

#[test]
fn finished_suspect_does_not_block_new_jobs() {
    let mut executor = opened(4);
    executor.handle(at_ms(0), suspect(0));
    complete(&mut executor, 1, 0);
    effects(&mut executor);
    // These jobs were started by their inserts, so they skip the waiting queue.
    for n in 1..=2 {
        executor.handle(at_ms(2), run(ClaimedJob { started_in: Some(NOW), ..job(n) }));
    }
    let begins = |effect: &Effect| matches!(effect, Effect::Begin { .. });
    assert_eq!(effects(&mut executor).iter().map(begins).collect::<Vec<_>>(), [true, true]);
}

#[test]
fn exclusive_run_does_not_time_out_while_its_thread_is_blocked() {
    let mut executor = sharded(4, 2);
    executor.handle(at_ms(0), suspect(0));
    executor.handle(at_ms(0), run(job(1)));
    executor.handle(at_ms(1), may_run(0));
    effects(&mut executor);
    let late = at_ms(0) + EXCLUSIVE_RUN_MAX;
    let shard = sharded(1, 2).shards.choose(&spec(0)).unwrap();
    executor.handle(at_ms(100), Input::Blocked { shard, serial: Serial(0) });
    assert_eq!(executor.poll_timeout(), None);
    executor.handle_timeout(late);
    assert_eq!(starts(&mut executor), [0; 0]);
    executor.handle(late, Input::Unblocked { shard });
    assert_eq!(starts(&mut executor), [1]);
}

#[test]
fn jobs_waiting_for_an_exclusive_run_leave_the_executor_on_a_drain_or_a_lost_lease() {
    let given = || {
        let mut executor = opened(4);
        for input in [run(job(0)), suspect(1), run(job(2))] {
            executor.handle(at_ms(0), input);
        }
        effects(&mut executor);
        executor
    };
    let mut executor = given();
    executor.handle(at_ms(1), Input::AwaitIdle);
    let release = |n| Effect::Release { claim: claim(n), generation: NOW };
    assert_eq!(effects(&mut executor), [release(1), release(2)]);
    assert_eq!(executor.in_hand(), 1);

    let mut executor = given();
    executor.handle(at_ms(1), Input::CancelAll);
    assert_eq!(effects(&mut executor), [credit(3)]);
    assert_eq!((executor.in_hand(), executor.poll_timeout()), (0, None));
}
