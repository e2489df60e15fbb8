//! Tests jobs that run in worker processes, and that a worker's failure does not affect the node.

use std::assert_matches;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::kinds::{Abort, Fails, Fill, Hang, Panics, Reports, Square, Squared};
use futures_util::{Stream, StreamExt};
use meshwork::MeshBuilder;
use meshwork::monitoring::{JobDelivery, JobEvent};
use meshwork::passes::{PassEvent, PassHost, Passes, PassesBuilder};
use meshwork::prelude::*;
use meshwork_test_support::program::example;
use meshwork_test_support::workers::Program;
use rustix::process::Signal;

const SOON: Duration = Duration::from_millis(10);

fn passes(directory: &Path) -> PassesBuilder {
    Passes::builder(directory).name("node").no_worker_after(Duration::from_secs(600))
}

/// Returns a builder for a node with a short retry backoff.
fn node(directory: &Path) -> MeshBuilder {
    let options = || JobOptions::new().backoff(SOON, SOON);
    Mesh::builder("a")
        .store(Store::memory())
        .passes(passes(directory))
        .job_in_workers::<Square>(options())
        .job_in_workers::<Abort>(options())
        .job_in_workers::<Hang>(options().timeout(Duration::from_secs(2)))
        .job_in_workers::<Panics>(options())
        .job_in_workers::<Fails>(options())
        .job_in_workers::<Fill>(options())
        .job_in_workers::<Reports>(options())
        .slots(2)
}

struct Workers {
    program: PathBuf,
    directory: PathBuf,
}

impl Workers {
    fn of(directory: &Path) -> Self {
        Self { program: example("passes_jobs_worker"), directory: directory.into() }
    }

    fn start(&self, name: &str) -> Program {
        Program::start(&self.program, &[&self.directory.display().to_string(), "--name", name])
    }
}

/// Waits until `workers` workers have joined.
async fn joined(mesh: &Mesh, workers: usize) {
    let mut events = mesh.passes().unwrap().events();
    let mut joined = 0;
    while joined < workers {
        match events.next().await.unwrap() {
            Delivery::Snapshot(present) => joined = present.0.len(),
            Delivery::Event(PassEvent::WorkerJoined(_)) => joined += 1,
            _ => {}
        }
    }
}

/// Collects the error of each attempt until the job finishes.
async fn failures(events: impl Stream<Item = JobDelivery> + Unpin) -> Vec<String> {
    let ends = events.filter_map(|delivery| {
        std::future::ready(match delivery {
            Delivery::Event(JobEvent::Ended { error, recorded, .. }) => Some((error, recorded)),
            _ => None,
        })
    });
    let mut failures = Vec::new();
    let mut ends = std::pin::pin!(ends);
    while let Some((error, recorded)) = ends.next().await {
        failures.extend(error);
        if recorded.is_some() {
            break;
        }
    }
    failures
}

/// Shuts the node down, and waits until its client has left the pass directory.
async fn drained(mesh: Mesh, directory: &Path) {
    let report = mesh.shutdown(Duration::from_secs(10)).await;
    assert!(report.finished && report.retired, "{report:?}");
    assert_eq!(report.released, 0);
    drop(mesh);
    // The collector thread may still hold a reference to the client. It polls every 100 ms.
    while !PassHost::look(directory).unwrap().clients.is_empty() {
        tokio::task::yield_now().await;
    }
}

#[test_macros::actix]
async fn a_job_runs_in_another_process_and_its_result_is_typed() {
    let directory = tempfile::tempdir().unwrap();
    let mesh = node(directory.path()).start().await.unwrap();
    let worker = Workers::of(directory.path()).start("w");
    joined(&mesh, 1).await;
    let ticket = mesh.enqueue(Enqueue::new(&Square(12))).await.unwrap();
    let outcome = mesh.outcome(&ticket).await.unwrap();
    assert_eq!(outcome, Outcome::Succeeded(Squared { square: 144, pid: worker.pid() }));

    // A result within the payload limit arrives intact, and a larger one fails the job.
    let ticket = mesh.enqueue(Enqueue::new(&Fill { bytes: 60_000 })).await.unwrap();
    assert_eq!(mesh.outcome(&ticket).await.unwrap(), Outcome::Succeeded("x".repeat(60_000)));
    let ticket = mesh.enqueue(Enqueue::new(&Fill { bytes: 70_000 })).await.unwrap();
    let Outcome::Failed { error, attempts: 1 } = mesh.outcome(&ticket).await.unwrap() else {
        panic!()
    };
    assert!(
        error.starts_with("the job's result is 70")
            && error.ends_with("payload limit (Geometry::payload_bytes)"),
        "{error}"
    );
    drained(mesh, directory.path()).await;
}

#[test_macros::actix]
async fn job_is_retried_after_crashing_its_worker_process() {
    let directory = tempfile::tempdir().unwrap();
    let mesh = node(directory.path()).start().await.unwrap();
    let workers = Workers::of(directory.path());
    let mut processes = ["w1", "w2", "w3"].map(|name| workers.start(name));
    joined(&mesh, 3).await;
    let events = mesh.job_events(64);
    let ticket = mesh.enqueue(Enqueue::new(&Abort { times: 2 })).await.unwrap();
    assert_eq!(mesh.outcome(&ticket).await.unwrap(), Outcome::Succeeded(3));
    assert_eq!(failures(events).await, ["the worker process died while running the job"; 2]);

    // Without attempts left, the job fails and its error gives the cause.
    let ticket = mesh.enqueue(Enqueue::new(&Abort { times: 9 }).max_attempts(1)).await.unwrap();
    let error = "the worker process died while running the job".into();
    assert_eq!(mesh.outcome(&ticket).await.unwrap(), Outcome::Failed { error, attempts: 1 });
    for process in &mut processes {
        assert_eq!(process.ended().0.signal(), Some(Signal::ABORT.as_raw()));
    }
    drained(mesh, directory.path()).await;
}

#[test_macros::actix]
async fn timeout_kills_worker_and_job_is_retried_on_another() {
    let directory = tempfile::tempdir().unwrap();
    let mesh = node(directory.path()).start().await.unwrap();
    let workers = Workers::of(directory.path());
    let mut processes = ["w1", "w2"].map(|name| workers.start(name));
    joined(&mesh, 2).await;
    let ticket = mesh.enqueue(Enqueue::new(&Hang)).await.unwrap();
    let survivor = mesh.outcome(&ticket).await.unwrap().succeeded().unwrap();
    let dead = processes.iter_mut().find(|process| process.pid() != survivor).unwrap();
    assert_eq!(dead.ended().0.signal(), Some(Signal::KILL.as_raw()));
    drained(mesh, directory.path()).await;
}

#[test_macros::actix]
async fn worker_handler_error_determines_whether_job_is_retried() {
    let directory = tempfile::tempdir().unwrap();
    let mesh = node(directory.path()).start().await.unwrap();
    let mut worker = Workers::of(directory.path()).start("w");
    joined(&mesh, 1).await;

    let events = mesh.job_events(64);
    let ticket = mesh.enqueue(Enqueue::new(&Fails)).await.unwrap();
    let failed = |error: &str, attempts| Outcome::Failed { error: error.into(), attempts };
    assert_eq!(mesh.outcome(&ticket).await.unwrap(), failed("not ever", 2));
    assert_eq!(failures(events).await, ["not yet", "not ever"]);

    // A panic is a failed attempt, but invalid arguments are not retried.
    let ticket = mesh.enqueue(Enqueue::new(&Panics).max_attempts(2)).await.unwrap();
    let Outcome::Failed { error, attempts: 2 } = mesh.outcome(&ticket).await.unwrap() else {
        panic!()
    };
    assert!(error.contains("no such luck"), "{error}");
    let ticket = mesh.enqueue(Enqueue::new(&MistypedSquare("twelve".into()))).await.unwrap();
    let Outcome::Failed { error, attempts: 1 } = mesh.outcome(&ticket).await.unwrap() else {
        panic!()
    };
    assert!(error.ends_with("invalid type, expected u64"), "{error}");

    // The same worker process still runs jobs.
    let ticket = mesh.enqueue(Enqueue::new(&Square(3))).await.unwrap();
    assert_eq!(mesh.outcome(&ticket).await.unwrap().succeeded().unwrap().pid, worker.pid());
    drained(mesh, directory.path()).await;
    worker.send(Signal::TERM);
    assert!(worker.ended().0.success());
}

/// A [`Square`] with arguments of the wrong type, as a client in another language might enqueue.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct MistypedSquare(String);

impl Job for MistypedSquare {
    const NAME: &'static str = Square::NAME;
    type Output = Squared;
}

#[test_macros::actix]
async fn job_is_retried_until_a_worker_joins() {
    let directory = tempfile::tempdir().unwrap();
    let impatient = passes(directory.path()).no_worker_after(Duration::from_millis(100));
    let mesh = node(directory.path()).passes(impatient).start().await.unwrap();
    let mut events = mesh.job_events(1_024);
    let job = Enqueue::new(&Square(5)).max_attempts(1_000);
    let ticket = mesh.enqueue(job).await.unwrap();
    let error = loop {
        if let Delivery::Event(JobEvent::Ended { error, .. }) = events.next().await.unwrap() {
            break error.unwrap();
        }
    };
    assert_eq!(error, "no worker process on this machine has a handler for this job");
    let worker = Workers::of(directory.path()).start("late");
    let outcome = mesh.outcome(&ticket).await.unwrap();
    assert_eq!(outcome, Outcome::Succeeded(Squared { square: 25, pid: worker.pid() }));
    drained(mesh, directory.path()).await;
}

#[test_macros::actix]
async fn startup_fails_if_worker_process_handlers_lack_a_pass_configuration() {
    let builder =
        Mesh::builder("a").store(Store::memory()).job_in_workers::<Square>(JobOptions::new());
    let error = builder.start().await.unwrap_err();
    assert_matches!(error, StartError::NoPasses(_));
    assert_eq!(
        error.to_string(),
        "handler `square` runs in worker processes: also call .passes(..) on the builder"
    );
}

#[test_macros::actix]
async fn failed_start_leaves_nothing_registered_in_pass_directory() {
    let directory = tempfile::tempdir().unwrap();
    let twice = node(directory.path()).job_in_workers::<Square>(JobOptions::new());
    let error = twice.start().await.unwrap_err();
    assert_eq!(error.to_string(), "handler `square` is registered twice");
    let left = PassHost::look(directory.path()).unwrap();
    assert_eq!((left.workers, left.clients), (vec![], vec![]));

    let nowhere =
        Mesh::builder("a").store(Store::memory()).passes(passes(Path::new("/dev/null/passes")));
    let error = nowhere.start().await.unwrap_err();
    assert!(
        error.to_string().starts_with("cannot create the directory /dev/null/passes: "),
        "{error}"
    );
}

#[test_macros::actix]
async fn worker_receives_trace_context_and_reports_progress() {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let directory = tempfile::tempdir().unwrap();
    let mesh = node(directory.path()).start().await.unwrap();
    let workers = Workers::of(directory.path());
    let mut worker = Some(workers.start("w1"));
    joined(&mesh, 1).await;
    let mut events = mesh.job_events(64);
    let request = Enqueue::new(&Reports).trace_context(PARENT, "").max_attempts(2);
    let ticket = mesh.enqueue(request).await.unwrap();
    for attempt in 1..=2 {
        let progress = loop {
            let next = tokio::time::timeout(Duration::from_secs(30), events.next()).await.unwrap();
            if let Delivery::Event(JobEvent::Progressed { progress, .. }) = next.unwrap() {
                break progress;
            }
        };
        assert_eq!(progress.to_string(), format!("{attempt}/2 {PARENT}"));
        assert_eq!(mesh.lookup(vec![ticket.id()]).await.unwrap()[0].progress, Some(progress));
        let _killed = worker.take();
        if attempt == 1 {
            worker = Some(workers.start("w2"));
            joined(&mesh, 2).await;
        }
    }
    assert_matches!(mesh.outcome(&ticket).await.unwrap(), Outcome::Failed { attempts: 2, .. });
    drained(mesh, directory.path()).await;
}
