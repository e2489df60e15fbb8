//! A pass that kills its process costs the other passes in that process nothing.

use std::sync::mpsc;
use std::time::Duration;

use meshwork::passes::{Pass, PassOutcome, PassRegistry, Passes, WorkerOptions, WorkerThread};
use meshwork::prelude::*;
use meshwork_test_support::harness::Named;
use meshwork_test_support::passes::{collect, join};
use meshwork_test_support::wait::{LIMIT, eventually};

use crate::pool::{Pool, Work, returned};

pub(crate) const TESTS: &[Named<fn()>] = &[
    ("blame::only_the_pass_that_aborts_is_poisoned", || {
        let ends = beside_three_good(2, Pass::named("abort", vec![]));
        assert_eq!(ends, three_and((1, returned(&[1])), (2, PassOutcome::Poisoned)));
    }),
    ("blame::only_the_pass_that_overruns_times_out", || {
        let ends = beside_three_good(2, Pass::named("hang", vec![]).deadline(SHORT));
        assert_eq!(ends, three_and((1, returned(&[1])), (1, PassOutcome::TimedOut)));
    }),
    ("blame::a_pass_with_one_attempt_is_interrupted_and_not_repeated", || {
        let ends = beside_three_good(1, Pass::named("hang", vec![]).deadline(SHORT));
        assert_eq!(ends, three_and((0, PassOutcome::Interrupted), (0, PassOutcome::TimedOut)));
    }),
    ("blame::only_the_job_that_aborts_fails", || jobs("abort", "the worker process died")),
    ("blame::only_the_job_that_overruns_fails", || jobs("hang", "50ms")),
    ("blame::a_retry_can_wait_for_a_pass_of_its_own_process", nested),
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
    let request = |closure: &str, name: &str| {
        Enqueue::new(&Work { closure: closure.into(), marker: marker(name) }).max_attempts(1)
    };
    actix_rt::System::new().block_on(async {
        let node =
            Mesh::builder("a").passes(Passes::builder(&pool.directory).no_worker_after(LIMIT));
        let mesh = node.job_in_workers::<Work>(JobOptions::new()).slots(4).start().await.unwrap();
        let mut tickets = Vec::new();
        for name in ["a", "b", "c"] {
            tickets.push(mesh.enqueue(request("good", name)).await.unwrap());
            eventually("the job runs", async || marker(name).exists()).await;
        }
        let bad = mesh.enqueue(request(bad, "").timeout(if bad == "hang" { SHORT } else { LIMIT }));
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

fn nested() {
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
        inner.submit(&Pass::named("inner", vec![])).unwrap();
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
