//! Tests deadlines in processes that are paused, in another PID namespace or not disposable, and
//! how workers exit.

use std::assert_matches;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::Duration;

use futures_util::StreamExt;
use meshwork::monitoring::JobEvent;
use meshwork::passes::{ClientOptions, Pass, PassClient, PassOutcome, Passes};
use meshwork::prelude::{Delivery, JobOptions, Mesh, Outcome};
use meshwork_test_support::harness::{self, Named};
use meshwork_test_support::passes::collect;
use meshwork_test_support::skip;
use meshwork_test_support::wait::{LIMIT, until};
use nix::sys::signal::Signal;

use crate::pool::{Pool, Program, Work, returned, script, worker};

pub(crate) const TESTS: &[Named<fn()>] = &[
    ("deadlines::a_pause_of_the_worker_process_does_not_count_towards_the_deadline", paused),
    ("deadlines::an_overdue_worker_is_killed_even_in_another_pid_namespace", other_namespace),
    (
        "deadlines::an_overdue_pass_times_out_without_killing_a_non_disposable_process",
        not_disposable,
    ),
    (
        "deadlines::subprocesses_killed_with_their_worker_are_not_reported_as_closure_errors",
        subprocesses,
    ),
    (
        "deadlines::a_client_gets_the_outcomes_of_a_killed_worker_even_without_a_watchdog",
        no_watchdog,
    ),
    ("deadlines::a_job_behind_a_stuck_worker_does_not_use_up_an_attempt", stuck_worker),
    ("deadlines::no_pass_starts_after_ctrl_c", ctrl_c),
];

fn hang() -> Pass<'static> {
    Pass::named("hang", vec![]).deadline(Duration::from_millis(50))
}

fn no_watchdog() {
    let pool = Pool::new();
    let _worker = pool.worker(2);
    pool.submit(&Pass::named("good", vec![]).attempts(1));
    pool.await_running(1);
    pool.submit(&hang().attempts(1).tag(1));
    let mut ends = collect(&pool.client, 2);
    ends.sort_by_key(|end| end.tag);
    let outcomes: Vec<_> = ends.into_iter().map(|end| end.outcome).collect();
    assert_eq!(outcomes, [PassOutcome::Interrupted, PassOutcome::TimedOut]);
    assert_eq!(pool.host.snapshot().unwrap().counters.poisoned, 1);
}

fn stuck_worker() {
    let pool = Pool::new();
    let words = [pool.directory.to_str().unwrap()];
    let _application = Program::spawn(&mut harness::command("application", &words));
    pool.submit(&hang());
    assert_eq!(pool.next().outcome, PassOutcome::TimedOut);
    // Create the job's marker file, which makes its handler return instead of blocking.
    fs::write(pool.scratch.path().join("a"), "").unwrap();
    actix_rt::System::new().block_on(async {
        let builder = Passes::builder(&pool.directory).no_worker_after(Duration::ZERO);
        let node = Mesh::builder("a")
            .store(meshwork::Store::memory())
            .passes(builder)
            .job_in_workers::<Work>(JobOptions::new());
        let mesh = node.start().await.unwrap();
        let mut events = mesh.job_events(1_024);
        let ticket = mesh.enqueue(pool.job("good", "a")).await.unwrap();
        let error = loop {
            if let Delivery::Event(JobEvent::Ended { error, .. }) = events.next().await.unwrap() {
                break error.unwrap();
            }
        };
        assert!(error.contains("stuck in a pass"), "{error}");
        let _worker = pool.worker(1);
        let outcome = mesh.outcome(&ticket).await.unwrap();
        assert_matches!(outcome, Outcome::Succeeded(_));
        mesh.shutdown(LIMIT).await;
    });
}

fn paused() {
    const DEADLINE: Duration = Duration::from_secs(3);
    let pool = Pool::new();
    let (worker, go) = (pool.worker(1), pool.scratch.path().join("go"));
    let waits = script(&format!("until [ -e {} ]; do sleep 0.02; done", go.display()));
    pool.submit(&waits.deadline(DEADLINE).attempts(1));
    let left_us = || pool.host.snapshot().unwrap().workers.into_iter().next()?.running?.left_us;
    until("the pass runs", || left_us().is_some());
    worker.signal(Signal::SIGSTOP);
    // A watchdog in another process keeps running, and sees the deadline expire while the worker is
    // suspended.
    let _watchdog = pool.worker(1);
    std::thread::sleep(DEADLINE + Duration::from_millis(200));
    worker.signal(Signal::SIGCONT);
    until("the deadline is postponed", || left_us().is_some_and(|left| left > 0));
    fs::write(go, "").unwrap();
    assert_eq!(pool.next().outcome, returned(b""));
}

fn other_namespace() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--kill-child", "--mount-proc"]);
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        return skip("creating a PID namespace needs root and unshare");
    }
    let pool = Pool::new();
    let (inner, mut command) = (worker(&pool.directory, &[]), unshare());
    command.arg(inner.get_program()).args(inner.get_args());
    command.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut isolated = Program::spawn(&mut command);
    actix_rt::System::new().block_on(async {
        let passes = Passes::builder(&pool.directory).no_worker_after(LIMIT).start().await.unwrap();
        assert_eq!(passes.call(hang().attempts(1)).await.unwrap().outcome, PassOutcome::TimedOut);
        passes.shutdown(LIMIT).await;
    });
    assert_eq!(isolated.exit().0.code(), Some(137));
}

fn not_disposable() {
    let pool = Pool::new();
    let words = [pool.directory.to_str().unwrap()];
    let mut application = Program::spawn(&mut harness::command("application", &words));
    actix_rt::System::new().block_on(async {
        let passes = Passes::builder(&pool.directory).no_worker_after(LIMIT).start().await.unwrap();
        let end = passes.call(hang()).await.unwrap();
        assert_eq!((end.attempt, end.outcome), (0, PassOutcome::TimedOut));
        // The only worker is stuck, so later passes must not wait for it forever.
        let options = ClientOptions { no_worker_after: Duration::ZERO, ..ClientOptions::default() };
        let later = PassClient::join(&pool.host, options).unwrap();
        later.submit(&Pass::named("echo", vec![])).unwrap();
        assert_eq!(collect(&later, 1)[0].outcome, PassOutcome::NoWorker);
        assert!(!application.has_exited());
        drop(application);
        passes.client().submit(&Pass::named("echo", vec![]).tag(1)).unwrap();
        let _worker = pool.worker(1);
        assert_eq!(passes.client().recv().await.unwrap().tag, 1);
        until("the abandoned slot is free", || passes.client().room() == 512);
        assert_eq!(pool.host.snapshot().unwrap().counters.requeued, 0);
        passes.shutdown(LIMIT).await;
    });
}

fn subprocesses() {
    let pool = Pool::new();
    let (mut worker, file) = (pool.worker(2), pool.scratch.path().join("pids"));
    // The grandchild has left the worker's process group and session.
    let starts =
        format!("setsid sleep 100 & echo $$ $! > {0}.new; mv {0}.new {0}; wait", file.display());
    pool.submit(&script(&starts).attempts(1));
    until("the subprocesses run", || file.exists());
    pool.submit(&hang().attempts(1).tag(1));
    until("the worker exits", || worker.has_exited());
    for pid in fs::read_to_string(file).unwrap().split_whitespace() {
        let start = || meshwork_actors::runtime::process::start_of(pid.parse().unwrap());
        until("the subprocess is gone", || start() == 0);
    }
    let (status, stderr) = worker.exit();
    assert_eq!(status.signal(), Some(Signal::SIGKILL as i32), "{stderr}");
    let ends = pool.supervise(worker, 2);
    assert_eq!(ends, [(0, PassOutcome::Interrupted), (0, PassOutcome::TimedOut)]);
}

/// Checks that a worker starts no further pass after a stop signal. The first pass ends right after
/// the signal's delivery, as if Ctrl-C had ended its subprocess.
fn ctrl_c() {
    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        let pool = Pool::new();
        pool.submit(&Pass::named("raise", signal.as_str().as_bytes()));
        (0..100).for_each(|_| pool.submit(&Pass::named("echo", vec![])));
        let (status, stderr) = pool.worker(1).exit();
        assert!(status.success(), "{signal}: {stderr}");
        let left = pool.host.snapshot().unwrap().in_flight;
        assert_eq!((left.done, left.ready), (1, 100), "{signal}");
    }
}
