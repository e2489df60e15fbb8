//! Tests that when a pass kills its process, the crash does not count against the other passes in
//! that process.

use std::sync::mpsc;
use std::time::Duration;

use meshwork::passes::{Pass, PassOutcome, PassRegistry, Passes};
use meshwork::prelude::*;
use meshwork_actors::passes::worker::thread::WorkerOptions;
use meshwork_actors::passes::worker::thread::WorkerThread;
use meshwork_test_support::harness::Named;
use meshwork_test_support::passes::{collect, join};
use meshwork_test_support::wait::{LIMIT, eventually, until};

use crate::pool::{Pool, Work, outwait, returned, script};

pub(crate) const TESTS: &[Named<fn()>] = &[
    ("blame::only_the_pass_that_crashes_the_process_is_poisoned", || {
        let ends = beside_three_good(2, Pass::named("abort", vec![]));
        assert_eq!(ends, three_and((1, returned(&[1])), (2, PassOutcome::Poisoned)));
    }),
    ("blame::only_the_pass_that_exceeds_its_deadline_times_out", || {
        let ends = beside_three_good(2, Pass::named("hang", vec![]).deadline(SHORT));
        assert_eq!(ends, three_and((1, returned(&[1])), (1, PassOutcome::TimedOut)));
    }),
    ("blame::a_pass_with_one_attempt_is_not_rerun_when_another_pass_kills_its_process", || {
        let ends = beside_three_good(1, Pass::named("hang", vec![]).deadline(SHORT));
        assert_eq!(ends, three_and((0, PassOutcome::Interrupted), (0, PassOutcome::TimedOut)));
    }),
    ("blame::only_the_job_that_crashes_the_worker_process_fails", || {
        jobs("abort", "the worker process died");
    }),
    ("blame::only_the_job_that_exceeds_its_timeout_fails", || jobs("hang", "50ms")),
    ("blame::a_retry_can_wait_for_a_pass_that_its_own_process_submitted", || nested(false)),
    ("blame::a_retry_can_wait_for_a_nested_pass_that_must_also_run_alone", || nested(true)),
    ("blame::a_retry_can_wait_for_a_pass_that_another_process_submitted", || {
        let ends = beside_a_retry(|directory| script(&format!(": > {directory}/go")));
        assert_eq!(ends, [(1, returned(b"")), (0, returned(b""))]);
    }),
    ("blame::a_retry_on_its_last_attempt_runs_again_if_another_pass_crashes_the_process", || {
        let ends = beside_a_retry(|_| Pass::named("abort", vec![]).attempts(1));
        assert_eq!(ends, [(2, returned(b"")), (0, PassOutcome::Interrupted)]);
    }),
    ("blame::a_process_that_becomes_idle_runs_a_retry_before_a_newer_pass", retry_first),
    ("blame::passes_and_jobs_succeed_even_if_their_crashed_worker_restarts_slowly", slow_restart),
];

const SHORT: Duration = Duration::from_millis(50);

fn three_and<T: Clone>(good: T, bad: T) -> Vec<T> {
    [vec![good; 3], vec![bad]].concat()
}

fn beside_three_good(attempts: u8, bad: Pass<'_>) -> Vec<(u8, PassOutcome<'static>)> {
    let pool = Pool::new();
    let worker = pool.worker(4);
    (0..3).for_each(|tag| pool.submit(&Pass::named("good", vec![]).tag(tag).attempts(attempts)));
    pool.await_running(3);
    pool.submit(&bad.tag(3).attempts(attempts));
    pool.supervise(worker, 4)
}

fn jobs(bad: &str, expected: &str) {
    let pool = Pool::new();
    let mut worker = pool.worker(4);
    let marker = |name: &str| pool.scratch.path().join(name);
    actix_rt::System::new().block_on(async {
        let node = Mesh::builder("a")
            .store(Store::memory())
            .passes(Passes::builder(&pool.directory).no_worker_after(LIMIT));
        let mesh = node.job_in_workers::<Work>(JobOptions::new()).slots(4).start().await.unwrap();
        let mut tickets = Vec::new();
        for name in ["a", "b", "c"] {
            tickets.push(mesh.enqueue(pool.job("good", name).max_attempts(2)).await.unwrap());
            eventually("the job runs", async || marker(name).exists()).await;
        }
        let bad =
            mesh.enqueue(pool.job(bad, "").timeout(if bad == "hang" { SHORT } else { LIMIT }));
        let bad = bad.await.unwrap();
        let supervisor = eventually("the jobs finish", async || {
            if worker.has_exited() {
                worker = pool.worker(4);
            }
            false
        });
        let outcomes = async {
            for ticket in &tickets {
                assert_eq!(mesh.outcome(ticket).await.unwrap(), Outcome::Succeeded(1));
            }
            let outcome = mesh.outcome(&bad).await.unwrap();
            let Outcome::Failed { error, attempts: 1 } = outcome else { panic!("{outcome:?}") };
            assert!(error.contains(expected), "{error}");
        };
        tokio::select! {
            () = supervisor => {}
            () = outcomes => {}
        }
        mesh.shutdown(LIMIT).await;
    });
}

/// Submits the pass that `other` returns. Meanwhile, another pass is on its last attempt, and waits
/// for the file `go` to appear.
fn beside_a_retry(other: fn(&str) -> Pass<'static>) -> Vec<(u8, PassOutcome<'static>)> {
    let pool = Pool::new();
    let directory = pool.scratch.path().to_str().unwrap();
    let dies_then_waits = script(&format!(
        "cd {directory}; if mkdir first; then kill -9 $PPID; elif mkdir second; then \
         until [ -e go ] || ! kill -0 $PPID; do sleep 0.05; done; fi"
    ));
    pool.submit(&dies_then_waits.attempts(2));
    pool.worker(2).exit();
    let worker = pool.worker(2);
    until("the retry runs", || pool.scratch.path().join("second").exists());
    pool.submit(&other(directory).tag(1));
    let ends = pool.supervise(worker, 2);
    assert_eq!(pool.host.snapshot().unwrap().counters.poisoned, 0);
    ends
}

fn retry_first() {
    let pool = Pool::new();
    let (worker, go) = (pool.worker(1), pool.scratch.path().join("go"));
    pool.submit(&script(&format!("until [ -e {} ]; do sleep 0.02; done", go.display())));
    pool.await_running(1);
    pool.submit(&Pass::named("echo", vec![]).tag(1));
    let mut dead = pool.host.join_worker("dead").unwrap();
    assert!(dead.claim(|_| true).is_some());
    drop(dead);
    until("the pass is requeued", || pool.host.snapshot().unwrap().counters.requeued == 1);
    pool.submit(&Pass::named("hang", vec![]));
    std::fs::write(go, "").unwrap();
    assert_eq!(pool.supervise(worker, 2), [(0, returned(b"")), (1, returned(b""))]);
}

fn slow_restart() {
    let pool = Pool::new();
    let worker = pool.worker(2);
    pool.await_worker();
    actix_rt::System::new().block_on(async {
        let builder = Passes::builder(&pool.directory).no_worker_after(Duration::from_secs(1));
        let passes = builder.clone().start().await.unwrap();
        let node = Mesh::builder("a")
            .store(Store::memory())
            .passes(builder)
            .job_in_workers::<Work>(JobOptions::new());
        let mesh = node.start().await.unwrap();
        passes.client().submit(&Pass::named("good", vec![])).unwrap();
        let ticket = mesh.enqueue(pool.job("good", "a").max_attempts(2)).await.unwrap();
        eventually("the job runs", async || pool.scratch.path().join("a").exists()).await;
        pool.await_running(2);
        drop(worker);
        outwait(passes.client()).await;
        let _worker = pool.worker(2);
        assert_eq!(passes.client().recv().await.unwrap().outcome, returned(&[1]));
        assert_eq!(mesh.outcome(&ticket).await.unwrap(), Outcome::Succeeded(1));
        mesh.shutdown(LIMIT).await;
        passes.shutdown(LIMIT).await;
    });
}

fn nested(is_alone: bool) {
    let pool = Pool::new();
    pool.submit(&Pass::named("outer", vec![]));
    // A worker that is dropped with a claim is recovered as if it had died.
    let mut dead = pool.host.join_worker("dead").unwrap();
    assert!(dead.claim(|_| true).is_some());
    drop(dead);
    let (registry, inner) = (PassRegistry::new(), join(&pool.host, "inner"));
    let (started, has_started) = mpsc::channel();
    registry.register("inner", |_| Ok::<_, String>("nested")).unwrap();
    let outer = registry.register("outer", move |_| {
        started.send(()).unwrap();
        let pass = Pass::named("inner", vec![]);
        if is_alone {
            let end = actix_rt::System::new().block_on(inner.call_alone(&pass, |_| {}));
            return end.unwrap().outcome.into_result();
        }
        inner.submit(&pass).unwrap();
        collect(&inner, 1).remove(0).outcome.into_result()
    });
    outer.unwrap();
    let spawn = || WorkerThread::spawn(&pool.host, registry.clone(), &WorkerOptions::default());
    let first = spawn().unwrap();
    has_started.recv().unwrap();
    let second = spawn().unwrap();
    let end = pool.next();
    assert_eq!((end.attempt, end.outcome), (1, returned(b"nested")));
    [first, second].into_iter().for_each(WorkerThread::join);
}
