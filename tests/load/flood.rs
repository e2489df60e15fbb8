//! Floods one of eight nodes with one tenant's jobs. No member may be suspected, no lease may
//! expire, and other tenants' jobs must not wait behind the flood.
//!
//! Each node runs this test program in its own process, with default settings and a shared SQLite
//! file. On each node, a quiet tenant enqueues one job at a time throughout. All CPUs are busy
//! during the flood. `MESHWORK_FLOOD_JOBS` sets the number of jobs in the flood.

use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use meshwork::membership::{Change, MemberState};
use meshwork::monitoring::MetricsSnapshot;
use meshwork::prelude::*;
use meshwork_actors::runtime::clock::Clock;
use meshwork_protocol::job::JobState;
use meshwork_test_support::{folder_in_memory, role, sized};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, mpsc};

use crate::saturation::{Saturation, lock_cpus};

const NODES: usize = 8;
/// The number of jobs that each quiet tenant runs before the flood, as a baseline.
const BASELINE_JOBS: usize = 100;
/// The interval between two jobs of a quiet tenant.
const PAUSE: Duration = Duration::from_millis(10);
/// The flood's concurrency, both when it enqueues jobs and when it awaits their outcomes.
const CALLERS: usize = 512;

/// Returns the number of jobs in the flood. It must be many times [`CALLERS`], because even with
/// fair scheduling, each commit for a quiet tenant can wait behind one enqueue from every caller.
fn flood_jobs() -> usize {
    let default = if cfg!(debug_assertions) { sized(20_000, 40_000) } else { 200_000 };
    std::env::var("MESHWORK_FLOOD_JOBS").map_or(default, |jobs| jobs.parse().unwrap())
}

/// A job that returns its start time in microseconds, on a clock that all processes share.
#[derive(Serialize, Deserialize)]
struct Small;

impl Job for Small {
    const NAME: &'static str = "small";
    type Output = u64;
}

async fn small(_: Small) -> Result<u64, JobError> {
    Ok(now_us())
}

fn now_us() -> u64 {
    Clock.now().as_micros()
}

#[derive(Serialize, Deserialize)]
struct Setup {
    number: usize,
    db: PathBuf,
    seeds: Vec<String>,
}

/// A request to a node, sent as one line on its stdin. The node shuts down when stdin is closed.
#[derive(Serialize, Deserialize)]
enum Request {
    Flood {
        jobs: usize,
    },
    /// Stops the quiet tenant.
    Rest,
    Report,
}

/// A message from a node, sent as one line on its stdout.
#[derive(Debug, Serialize, Deserialize)]
enum Response {
    Started {
        gossip: String,
    },
    /// The node sees all members, and its quiet tenant has run the baseline jobs.
    Measured,
    Flooded(Flooded),
    /// When each of the quiet tenant's jobs was enqueued, and how long it waited to start.
    Rested {
        waits_us: Vec<(u64, u64)>,
    },
    Report(Box<Report>),
}

/// The timestamps of the flood, and how long each of its jobs waited to start.
#[derive(Debug, Serialize, Deserialize)]
struct Flooded {
    began_us: u64,
    accepted_us: u64,
    ended_us: u64,
    waits_us: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Report {
    /// The membership changes that the node observed, other than joins.
    changes: Vec<String>,
    metrics: MetricsSnapshot,
    succeeded: u64,
    total: u64,
}

/// Returns the given percentile of the waits, in milliseconds.
fn wait_ms(waits_us: &[u64], percent: usize) -> f64 {
    let mut waits = waits_us.to_vec();
    waits.sort_unstable();
    waits[(waits.len() * percent).div_ceil(100) - 1] as f64 / 1_000.0
}

/// The test's handle to a node process.
struct Node {
    process: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

impl Node {
    fn start(number: usize, folder: &Path, seeds: Vec<String>) -> Self {
        let setup = Setup { number, db: folder.join("jobs.db"), seeds };
        let mut process = role::command("node", &[&serde_json::to_string(&setup).unwrap()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdin = process.stdin.take().unwrap();
        let stdout = BufReader::new(process.stdout.take().unwrap());
        Self { process, stdin, stdout }
    }

    fn ask(&mut self, request: &Request) -> Response {
        writeln!(self.stdin, "{}", serde_json::to_string(request).unwrap()).unwrap();
        self.receive()
    }

    /// Returns the node's next response, skipping the output of the test harness.
    fn receive(&mut self) -> Response {
        let mut line = String::new();
        loop {
            line.clear();
            assert_ne!(self.stdout.read_line(&mut line).unwrap(), 0, "the node has ended");
            if let Ok(response) = serde_json::from_str(&line) {
                return response;
            }
        }
    }

    fn shut_down(self) {
        let Self { mut process, stdin, stdout } = self;
        drop(stdin);
        assert!(process.wait().unwrap().success());
        drop(stdout);
    }
}

#[test]
fn tenant_flood_does_not_delay_probes_leases_or_other_tenants() {
    role::play("node", run_node);
    let _processors = lock_cpus();
    let folder = folder_in_memory();
    let jobs = flood_jobs();
    let mut nodes = Vec::<Node>::new();
    let mut seeds = Vec::new();
    for number in 0..NODES {
        let mut node = Node::start(number, folder.path(), seeds.clone());
        let Response::Started { gossip } = node.receive() else { panic!("it starts first") };
        seeds = vec![gossip];
        nodes.push(node);
    }
    for node in &mut nodes {
        assert_matches!(node.receive(), Response::Measured);
    }
    let saturation = Saturation::start();
    let Response::Flooded(flood) = nodes[0].ask(&Request::Flood { jobs }) else {
        panic!("it was asked for a flood")
    };
    drop(saturation);
    let mut quiet = Vec::new();
    for node in &mut nodes {
        let Response::Rested { waits_us } = node.ask(&Request::Rest) else { panic!("it rests") };
        quiet.push(waits_us);
    }
    let mut reports = Vec::new();
    for node in &mut nodes {
        let Response::Report(report) = node.ask(&Request::Report) else { panic!("it reports") };
        reports.push(report);
    }
    nodes.into_iter().for_each(Node::shut_down);

    let waits = |nodes: Range<usize>, from_us, to_us| -> Vec<u64> {
        let enqueued = quiet[nodes].iter().flatten();
        let enqueued = enqueued.filter(|(at_us, _)| (from_us..to_us).contains(at_us));
        enqueued.map(|(_, wait_us)| *wait_us).collect()
    };
    let beside = |nodes| waits(nodes, flood.began_us, flood.ended_us);
    let seconds = |to_us: u64| (to_us - flood.began_us) as f64 / 1e6;
    println!(
        "{jobs} jobs of one tenant, accepted after {:.1} s, ended after {:.1} s; waits for a start in ms:",
        seconds(flood.accepted_us),
        seconds(flood.ended_us),
    );
    for (name, waits) in [
        ("other tenants before it", &waits(0..NODES, 0, flood.began_us)),
        ("meanwhile, on its node", &beside(0..1)),
        ("meanwhile, elsewhere", &beside(1..NODES)),
        ("the flood", &flood.waits_us),
    ] {
        let [median, p99, max] = [50, 99, 100].map(|percent| wait_ms(waits, percent));
        let jobs = waits.len();
        println!("{name:>24}: {jobs:>6} jobs, median {median:.1}, p99 {p99:.1}, max {max:.1}");
    }

    for report in &reports {
        assert_eq!(report.changes, [""; 0], "nobody was ever suspected");
        let MetricsSnapshot { leases_lost, leases_reaped, .. } = report.metrics;
        assert_eq!((leases_lost, leases_reaped), (0, 0));
    }
    // If every job succeeded and there are as many starts as jobs, each job started exactly once.
    let started: u64 = reports.iter().map(|report| report.metrics.jobs_started).sum();
    let all = (jobs + quiet.iter().flatten().count()) as u64;
    let counts = (reports[0].succeeded, reports[0].total, started);
    assert_eq!(counts, (all, all, all), "jobs that succeeded, all jobs, starts");
    // Without round-robin, a tenant on the flooded node would wait about as long as the flood's
    // jobs. The bound for the 99th percentile is looser, because CPU contention causes the longest
    // waits.
    for (percent, times) in [(50, 4.0), (99, 2.0)] {
        let flood_ms = wait_ms(&flood.waits_us, percent);
        for number in 0..NODES {
            let quiet_ms = wait_ms(&beside(number..number + 1), percent);
            assert!(
                quiet_ms < flood_ms / times,
                "of the tenant of node {number} {percent} % wait for up to {quiet_ms} ms, of the flood for {flood_ms} ms"
            );
        }
    }
}

/// The main function of a [`Node`].
fn run_node(arguments: &[&str]) {
    // Abort on a panic, because the test would otherwise wait forever for the failed task.
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        std::process::abort();
    }));
    actix::System::new().block_on(live(serde_json::from_str(arguments[0]).unwrap()));
}

fn say(response: &Response) {
    println!("{}", serde_json::to_string(response).unwrap());
}

async fn live(Setup { number, db, seeds }: Setup) {
    let builder = Mesh::builder(format!("node-{number}")).store(Store::sqlite(db)).job(small);
    let mesh = builder.seeds(seeds).start().await.unwrap();
    let mut requests = read_requests();
    say(&Response::Started { gossip: mesh.gossip_addr().to_string() });
    let changes = Rc::new(RefCell::new(Vec::new()));
    let all_here = Rc::new(Notify::new());
    actix::spawn(watch_members(mesh.clone(), changes.clone(), all_here.clone()));
    all_here.notified().await;

    let over = Rc::new(Cell::new(false));
    let tenant = format!("quiet-{number}");
    let mut quiet = Some(actix::spawn(run_quiet_tenant(mesh.clone(), tenant, over.clone())));
    while let Some(request) = requests.recv().await {
        match request {
            Request::Flood { jobs } => {
                let mesh = mesh.clone();
                actix::spawn(async move { say(&Response::Flooded(flood(&mesh, jobs).await)) });
            }
            Request::Rest => {
                over.set(true);
                let waits_us = quiet.take().unwrap().await.unwrap();
                say(&Response::Rested { waits_us });
            }
            Request::Report => {
                let counts = mesh.counts().await.unwrap();
                say(&Response::Report(Box::new(Report {
                    changes: changes.take(),
                    metrics: mesh.metrics(),
                    succeeded: counts.of(JobState::Succeeded),
                    total: counts.total(),
                })));
            }
        }
    }
    let report = mesh.shutdown(Duration::from_secs(10)).await;
    assert!(report.finished && report.retired, "{report:?}");
}

/// Reads requests from stdin on a separate thread, because reading blocks.
fn read_requests() -> mpsc::UnboundedReceiver<Request> {
    let (sender, receiver) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lines() {
            sender.send(serde_json::from_str(&line.unwrap()).unwrap()).unwrap();
        }
    });
    receiver
}

/// Records membership changes other than joins, and notifies `all_here` once all nodes are present.
async fn watch_members(mesh: Mesh, changes: Rc<RefCell<Vec<String>>>, all_here: Rc<Notify>) {
    let mut events = mesh.events();
    while let Some(delivery) = events.next().await {
        match delivery {
            Delivery::Snapshot(snapshot) => {
                let not_alive = snapshot.members.iter().filter(|m| m.state != MemberState::Alive);
                changes.borrow_mut().extend(not_alive.map(|member| format!("{member:?}")));
            }
            Delivery::Event(event) if matches!(event.change, Change::Joined | Change::Updated) => {}
            other => changes.borrow_mut().push(format!("{other:?}")),
        }
        if mesh.members().present().count() == NODES {
            all_here.notify_one();
        }
    }
}

/// Runs one job at a time until `over` is set. Returns when each job was enqueued, and how long it
/// waited to start.
async fn run_quiet_tenant(mesh: Mesh, tenant: String, over: Rc<Cell<bool>>) -> Vec<(u64, u64)> {
    let mut waits_us = Vec::new();
    while !over.get() {
        let enqueued_us = now_us();
        let ticket = mesh.enqueue(Enqueue::new(&Small).tenant(&tenant)).await.unwrap();
        let started_us = mesh.outcome(&ticket).await.unwrap().into_result().unwrap();
        waits_us.push((enqueued_us, started_us - enqueued_us));
        if waits_us.len() == BASELINE_JOBS {
            say(&Response::Measured);
        }
        actix::clock::sleep(PAUSE).await;
    }
    waits_us
}

/// Enqueues jobs of one tenant as fast as the node accepts them, and waits until all have finished.
///
/// Half of the jobs are stored beforehand, so there is a backlog even if the mesh runs jobs as fast
/// as they arrive.
async fn flood(mesh: &Mesh, jobs: usize) -> Flooded {
    let enqueue = async |_| {
        let enqueued_us = now_us();
        let job = Enqueue::new(&Small).tenant("loud").queue("flood");
        (enqueued_us, mesh.enqueue(job).await.unwrap())
    };
    let enqueue_many =
        |count| stream::iter(0..count).map(enqueue).buffer_unordered(CALLERS).collect::<Vec<_>>();
    mesh.pause_queue("flood").await.unwrap();
    let mut accepted = enqueue_many(jobs / 2).await;
    mesh.resume_queue("flood").await.unwrap();
    let began_us = now_us();
    accepted.extend(enqueue_many(jobs - jobs / 2).await);
    let accepted_us = now_us();
    let wait = async |(enqueued_us, ticket)| {
        let started_us: u64 = mesh.outcome(&ticket).await.unwrap().into_result().unwrap();
        started_us.saturating_sub(began_us.max(enqueued_us))
    };
    let waits_us = stream::iter(accepted).map(wait).buffer_unordered(CALLERS).collect().await;
    Flooded { began_us, accepted_us, ended_us: now_us(), waits_us }
}
