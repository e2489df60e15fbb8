//! Measures durable actors and batch handlers against ordinary jobs, on PostgreSQL and SQLite.
//!
//! Run with `cargo bench --bench actors [-- PART.. --quick --json]`. The parts `calls`, `rates` and
//! `moves` run by default. `memory` takes several minutes, and `river` has to build the River job
//! queue. `--quick` runs one round instead of three. The JSON has the figures for PostgreSQL at the
//! top level, and those for SQLite under `sqlite`.
//!
//! The arguments `rates river` also measure River jobs that update a row under
//! `SELECT .. FOR UPDATE`. That is the equivalent of an actor in a plain job queue.
//!
//! `--only=sqlite` and `--only=postgres` select a store. Select one when you run the `memory` part,
//! because the second store's run would reuse the heap of the first.

mod calls;
mod counter;
mod moves;

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork_bench_support::cluster::{Cluster, NODES, NoOp, database, is_chosen, resident_mb};
use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::report;
use meshwork_test_support::postgres::Server;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

use self::counter::{Slow, add, register};

const SENDERS: usize = 256;
const KEYS: usize = 10_000;
const JOBS: usize = 20_000;

/// The number of actor states that nodes have read from the store.
static LOADS: AtomicU32 = AtomicU32::new(0);

/// Returns the throughput when each sender enqueues one job at a time.
async fn sent<J: Job>(cluster: &Cluster, jobs: usize, make: impl Fn(usize) -> Enqueue<J>) -> f64 {
    let send = async |sender: usize| {
        for n in (sender..jobs).step_by(SENDERS) {
            cluster[sender % NODES].enqueue(make(n)).await.expect("accepted");
        }
    };
    cluster.rate(jobs, join_all((0..SENDERS).map(send))).await
}

async fn rates(cluster: &Cluster, it: &mut Figures) {
    let noop = it.add("noop_per_s", sent(cluster, JOBS, |_| Enqueue::new(&NoOp)).await);
    let serial =
        it.add("serial_per_s", sent(cluster, JOBS / 20, |_| Enqueue::new(&NoOp).serial("s")).await);
    let hot = it.add("hot_per_s", sent(cluster, JOBS, |_| add(0)).await);
    let call = async |n: usize| {
        for key in (n..1_000).step_by(10) {
            assert!(cluster[n % NODES].call(add(key)).await.is_ok());
        }
    };
    // Only the second iteration is measured. The first returns actors to their owner nodes, after
    // the overload above has moved them away.
    for _ in 0..2 {
        LOADS.store(0, Ordering::Relaxed);
        join_all((0..10).map(call)).await;
    }
    it.add("reads_per_message", f64::from(LOADS.swap(0, Ordering::Relaxed)) / 1_000.0);
    let many = it.add("many_per_s", sent(cluster, JOBS, |_| add(fastrand::usize(..KEYS))).await);
    it.add("reads_per_message_overloaded", f64::from(LOADS.load(Ordering::Relaxed)) / JOBS as f64);
    it.add("hot_over_serial", hot / serial);
    it.add("hot_over_noop", hot / noop);
    it.add("many_over_noop", many / noop);

    let single = it
        .add("single_per_s", cluster.backlog(0..JOBS / 10, |_| Enqueue::new(&Slow::<false>)).await);
    let batch =
        it.add("batch_per_s", cluster.backlog(0..JOBS, |_| Enqueue::new(&Slow::<true>)).await);
    it.add("batch_over_single", batch / single);
}

/// Measures the upper bound on the throughput of messages to many actors, using stateless jobs that
/// are ordered and routed like messages.
async fn bound(cluster: &Cluster, it: &mut Figures) {
    let noop = sent(cluster, JOBS, |_| Enqueue::new(&NoOp)).await;
    let addressed = |key: String| Enqueue::new(&NoOp).serial(&key).key(key).pinned();
    let bare = sent(cluster, JOBS, |_| addressed(fastrand::usize(..KEYS).to_string())).await;
    it.add("addressed_noop_over_noop", bare / noop);
}

async fn memory(cluster: &Cluster, it: &mut Figures) {
    let mut sizes = Vec::new();
    for first in (0..1_000_000).step_by(KEYS) {
        cluster.backlog(first..first + KEYS, add).await;
        sizes.push(resident_mb());
    }
    it.add("memory_mb_per_node", sizes[99] / NODES as f64);
    it.add("memory_1m_over_100k", sizes[99] / sizes[9]);
}

fn river(server: &Server, keys: usize, jobs: usize) -> f64 {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/peers/rows")).stderr(Stdio::inherit());
    cargo.args(["run", "--release", "--quiet", "--", &database(server)]);
    let output =
        cargo.args([SENDERS, keys, jobs].map(|it| it.to_string())).output().expect("cargo runs");
    serde_json::from_slice(&output.stdout).expect("River's jobs per second")
}

async fn measure(db: &str) -> Figures {
    let rounds = if std::env::args().any(|it| it == "--quick") { 1 } else { 3 };
    let mut it = Figures::default();
    for _ in (0..rounds).filter(|_| is_chosen("calls", true)) {
        match db.contains("://") {
            true => calls::on_postgres(db, &mut it).await,
            false => calls::on_sqlite(db, &mut it).await,
        }
    }
    let cluster = Cluster::start(db, register).await;
    if is_chosen("memory", false) {
        memory(&cluster, &mut it).await;
    }
    if is_chosen("rates", true) {
        cluster.backlog(0..KEYS, add).await;
        for _ in 0..rounds {
            rates(&cluster, &mut it).await;
        }
        bound(&cluster, &mut it).await;
    }
    if is_chosen("moves", true) {
        // Replace this node with a child process that can be killed.
        cluster[NODES - 1].shutdown(Duration::ZERO).await;
        it.add("after_stop_s", moves::downtime(&cluster[0], db, false).await);
        it.add("after_kill_s", moves::downtime(&cluster[0], db, true).await);
    }
    cluster.stop().await;
    it
}

#[actix::main]
async fn main() {
    moves::serve_if_child().await;
    let count = tracing_subscriber::fmt::layer().with_writer(|| {
        LOADS.fetch_add(1, Ordering::Relaxed);
        std::io::sink()
    });
    let loads = Targets::new().with_target("meshwork::actor_loads", LevelFilter::DEBUG);
    tracing_subscriber::registry().with(count).with(loads).init();

    let (folder, server) = (tempfile::tempdir().expect("a folder"), Server::start(true));
    let only = std::env::args().find_map(|it| it.strip_prefix("--only=").map(String::from));
    let on = async |store: &str, db: &str| match &only {
        Some(only) if only != store => Figures::default(),
        _ => measure(db).await,
    };
    let sqlite =
        on("sqlite", &folder.path().join("jobs.db").to_string_lossy()).await.print("SQLite");
    let mut postgres = on("postgres", &database(&server)).await;
    if is_chosen("river", false) {
        postgres.add("river_hot_per_s", river(&server, 1, JOBS / 10));
        postgres.add("river_many_per_s", river(&server, KEYS, JOBS / 2));
    }
    let mut json = postgres.print("PostgreSQL");
    json["sqlite"] = sqlite;
    report::print_json(&json);
}
