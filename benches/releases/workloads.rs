//! Runs one headline workload and prints its figure: `workloads NAME POSTGRES_URL`.
//! `workloads all POSTGRES_URL MILLISECONDS` prints those that `history` compares, as `NAME: FIGURE`.
//!
//! This program is also built in the source tree of an earlier release, so it uses only the public API.

mod callers;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use actix_rt::time::sleep;
use meshwork::Limit;
use meshwork::MeshBuilder;
use meshwork::limits::LimitTarget;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

use crate::callers::connect;

/// Sleeps for this number of milliseconds.
#[derive(Serialize, Deserialize)]
struct Nap(u64);

impl Job for Nap {
    const NAME: &'static str = "nap";
    type Output = ();
}

/// The microseconds that handlers have slept.
type Busy = Arc<AtomicU64>;

async fn nap(Nap(ms): Nap, busy: Data<Busy>) -> Result<(), JobError> {
    if ms > 0 {
        let began = Instant::now();
        sleep(Duration::from_millis(ms)).await;
        busy.fetch_add(began.elapsed().as_micros() as u64, Ordering::Relaxed);
    }
    Ok(())
}

fn job(ms: u64) -> Enqueue<Nap> {
    Enqueue::new(&Nap(ms))
}

struct Cluster {
    nodes: Vec<Mesh>,
    busy: Busy,
}

impl Cluster {
    async fn start(store: Store, nodes: usize, slots: usize) -> Self {
        Self::start_with(store, nodes, |node| node.slots(slots)).await
    }

    async fn start_with(
        store: Store,
        nodes: usize,
        tune: impl Fn(MeshBuilder) -> MeshBuilder,
    ) -> Self {
        let mut cluster = Self { nodes: Vec::new(), busy: Busy::default() };
        for n in 0..nodes {
            let node = Mesh::builder(format!("node-{n}"))
                .store(store.clone())
                .seeds(cluster.nodes.first().map(|seed| seed.gossip_addr().to_string()))
                .placement(Placement::default().tenant_arbiters(1))
                .data(cluster.busy.clone())
                .job(nap);
            cluster.nodes.push(tune(node).start().await.expect("a node starts"));
        }
        cluster
    }

    async fn limit(self, target: LimitTarget, concurrency: u32) -> Self {
        let limit = Limit::new().concurrency(concurrency);
        self.nodes[0].set_limit(target, limit).await.expect("the limit is stored");
        self
    }

    async fn enqueue(&self, jobs: usize, make: impl Fn(usize) -> Enqueue<Nap>) {
        for (first, node) in (0..jobs).step_by(500).zip(self.nodes.iter().cycle()) {
            node.enqueue_all((first..jobs.min(first + 500)).map(&make))
                .await
                .expect("there is room");
        }
    }

    /// Waits until `jobs` jobs have succeeded. Polls the nodes' counters, because awaiting outcomes
    /// would query the database.
    async fn finish(&self, jobs: usize) {
        let done = || self.nodes.iter().map(|node| node.metrics().jobs_succeeded).sum::<u64>();
        let deadline = Instant::now() + Duration::from_secs(120);
        while done() < jobs as u64 {
            assert!(Instant::now() < deadline, "only {} of {jobs} jobs ran", done());
            sleep(Duration::from_millis(2)).await;
        }
    }

    async fn jobs_per_second(&self, jobs: usize, make: impl Fn(usize) -> Enqueue<Nap>) -> f64 {
        // Warm up, because each database connection first has to plan its statements.
        let warm_up = jobs / 10;
        self.enqueue(warm_up, &make).await;
        self.finish(warm_up).await;
        let began = Instant::now();
        self.enqueue(jobs, make).await;
        self.finish(warm_up + jobs).await;
        jobs as f64 / began.elapsed().as_secs_f64()
    }

    /// Lets 16 callers enqueue the jobs, each with one job at a time.
    async fn single_jobs_per_second(&self, jobs: usize) -> f64 {
        const CALLERS: usize = 16;
        let caller = async |node: &Mesh| {
            for _ in 0..jobs / CALLERS {
                node.enqueue(job(0)).await.expect("there is room");
            }
        };
        sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        futures_util::future::join_all(self.nodes.iter().cycle().take(CALLERS).map(caller)).await;
        self.finish(jobs).await;
        jobs as f64 / began.elapsed().as_secs_f64()
    }

    /// Runs 50 ms jobs under a concurrency limit of two, and returns the limit's utilization in
    /// percent.
    async fn use_of_limit(self, target: LimitTarget) -> f64 {
        let cluster = self.limit(target, 2).await;
        cluster.enqueue(500, |_| job(50).tenant("acme").limit("acme")).await;
        sleep(Duration::from_millis(500)).await;
        let (began, before) = (Instant::now(), cluster.busy.load(Ordering::Relaxed));
        sleep(Duration::from_secs(3)).await;
        let busy = cluster.busy.load(Ordering::Relaxed) - before;
        busy as f64 / began.elapsed().as_micros() as f64 * 50.0
    }

    /// Returns the median milliseconds until a job has its outcome, beside another tenant's backlog.
    async fn quiet_tenant(&self) -> f64 {
        self.enqueue(10_000, |_| job(2).tenant("loud")).await;
        let mut took = Vec::new();
        for _ in 0..51 {
            let (node, began) = (&self.nodes[0], Instant::now());
            let ticket = node.enqueue(job(2).tenant("quiet")).await.expect("there is room");
            node.outcome(&ticket).await.expect("it ends");
            took.push(began.elapsed());
        }
        took.sort_unstable();
        took[25].as_secs_f64() * 1e3
    }

    /// Returns the microseconds of the server's CPU time per job. `work` enqueues the jobs.
    async fn server_cpu(&self, jobs: usize, work: impl Future) -> f64 {
        sleep(Duration::from_secs(1)).await;
        let before = server_cpu_ns();
        // Keep any connections that `work` returns open, because a backend's CPU time can be read
        // only while it is alive.
        let _connections = work.await;
        self.finish(jobs).await;
        server_cpu_ns().saturating_sub(before) as f64 / 1e3 / jobs as f64
    }
}

/// Sums the CPU time of the children of the process `POSTGRES_PID`, which Linux lists in `/proc`.
fn server_cpu_ns() -> u64 {
    let read = |path: String| std::fs::read_to_string(path).unwrap_or_default();
    let server = std::env::var("POSTGRES_PID").expect("POSTGRES_PID is set");
    let used = |pid| read(format!("/proc/{pid}/schedstat")).split(' ').next()?.parse::<u64>().ok();
    let is_child =
        |pid: &String| read(format!("/proc/{pid}/status")).contains(&format!("PPid:\t{server}\n"));
    let processes = std::fs::read_dir("/proc").expect("Linux has /proc").flatten();
    processes
        .filter_map(|it| it.file_name().into_string().ok())
        .filter(is_child)
        .filter_map(used)
        .sum()
}

const ENQUEUE: &str = "SELECT meshwork.enqueue('nap', '20')";

/// Lets each of `clients` connections enqueue `jobs` by SQL, one per commit, with a pause after each.
async fn enqueue_by_sql(
    url: &str,
    clients: usize,
    jobs: usize,
    pause: Duration,
) -> Vec<tokio_postgres::Client> {
    let enqueue = async |_| {
        let client = connect(url).await;
        let statement = client.prepare(ENQUEUE).await.expect("the function exists");
        for _ in 0..jobs {
            client.execute(&statement, &[]).await.expect("the job is stored");
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
        client
    };
    futures_util::future::join_all((0..clients).map(enqueue)).await
}

/// Returns the server's WAL flushes so far. This needs PostgreSQL 14 to 17.
async fn wal_flushes(url: &str) -> i64 {
    // A backend reports its statistics when it exits, and once per second while it works.
    sleep(Duration::from_secs(1)).await;
    let row = connect(url).await.query_one("SELECT wal_sync FROM pg_stat_wal", &[]).await;
    row.expect("the server counts flushes").get(0)
}

async fn run(name: &str, url: &str, folder: &std::path::Path) -> f64 {
    let sqlite =
        async |slots| Cluster::start(Store::sqlite(folder.join("jobs.db")), 1, slots).await;
    let postgres =
        async |nodes| Cluster::start(Store::postgres(url).expect("a URL"), nodes, 8).await;
    let key = |n| format!("customer/{}", n % 1_000);
    let of_tenant = |n| job(0).tenant(format!("tenant-{}", n % 20));
    match name {
        "quiet-tenant" => sqlite(4).await.quiet_tenant().await,
        "sqlite" => sqlite(64).await.jobs_per_second(50_000, |_| job(0)).await,
        "postgres" => postgres(4).await.jobs_per_second(40_000, |_| job(0)).await,
        "sqlite-singly" => sqlite(64).await.single_jobs_per_second(8_000).await,
        "singly" => postgres(4).await.single_jobs_per_second(4_000).await,
        "sqlite-tenants" => sqlite(64).await.jobs_per_second(50_000, of_tenant).await,
        "tenants" => postgres(4).await.jobs_per_second(40_000, of_tenant).await,
        "priorities" => {
            postgres(4).await.jobs_per_second(20_000, |n| job(0).priority((n % 3_000) as i16)).await
        }
        "one-node" => postgres(1).await.jobs_per_second(40_000, |_| job(0)).await,
        "large-buffer" => {
            let store = Store::postgres(url).expect("a URL");
            let cluster = Cluster::start_with(store, 1, |node| node.slots(8).buffer(5_000)).await;
            cluster.jobs_per_second(40_000, |_| job(0)).await
        }
        "serial-key" => postgres(1).await.jobs_per_second(500, |_| job(0).serial("one")).await,
        "serial-keys" => postgres(4).await.jobs_per_second(40_000, |n| job(0).serial(key(n))).await,
        "unreached-keys" => {
            let cluster = postgres(4).await.limit(LimitTarget::key("*"), 100_000).await;
            cluster.jobs_per_second(40_000, |n| job(0).limit(key(n))).await
        }
        "unreached-rate" => {
            let cluster = postgres(4).await;
            let rate = Limit::new().rate(100_000, Duration::from_secs(1));
            cluster.nodes[0].set_limit(LimitTarget::key("*"), rate).await.expect("it is stored");
            cluster.jobs_per_second(40_000, |n| job(0).limit(key(n))).await
        }
        "unreached-handler" => {
            let cluster = postgres(4).await.limit(LimitTarget::handler("*"), 100_000).await;
            cluster.jobs_per_second(40_000, |_| job(0)).await
        }
        "reached-key" => postgres(4).await.use_of_limit(LimitTarget::key("*")).await,
        "reached-tenant" => postgres(4).await.use_of_limit(LimitTarget::tenant("*")).await,
        "reached-queue" => postgres(4).await.use_of_limit(LimitTarget::queue("*")).await,
        "reached-handler" => postgres(4).await.use_of_limit(LimitTarget::handler("*")).await,
        "backlog-cpu" => {
            let cluster = postgres(16).await;
            cluster.server_cpu(10_000, cluster.enqueue(10_000, |_| job(50))).await
        }
        "single-cpu" => {
            let cluster = postgres(4).await;
            let trickle = async {
                for node in cluster.nodes.iter().cycle().take(500) {
                    node.enqueue(job(0)).await.expect("there is room");
                    sleep(Duration::from_millis(4)).await;
                }
            };
            cluster.server_cpu(500, trickle).await
        }
        "sql-cpu" => {
            let trickle = enqueue_by_sql(url, 1, 1_000, Duration::from_millis(4));
            postgres(4).await.server_cpu(1_000, trickle).await
        }
        "sql-busy-cpu" => {
            let flood = enqueue_by_sql(url, 32, 200, Duration::ZERO);
            postgres(4).await.server_cpu(6_400, flood).await
        }
        "sql-flushes" => {
            let (cluster, before) = (postgres(4).await, wal_flushes(url).await);
            enqueue_by_sql(url, 32, 200, Duration::ZERO).await;
            cluster.finish(6_400).await;
            (wal_flushes(url).await - before) as f64 / 64.0
        }
        _ => callers::run(name, url).await,
    }
}

/// Measures each figure for about `run_ms`, and leaves the store ready for another run.
async fn print_all(url: &str, run_ms: u64) {
    let cluster = Cluster::start(Store::postgres(url).expect("a URL"), 1, 8).await;
    let rate = cluster.jobs_per_second(20 * run_ms as usize, |_| job(0)).await;
    println!("no-op jobs per second: {rate}");
    cluster.nodes[0].shutdown(Duration::from_secs(3)).await;
    callers::print_all(url, Duration::from_millis(run_ms)).await;
}

fn main() {
    let (system, folder) = (actix::System::new(), tempfile::tempdir().expect("a temporary folder"));
    match &std::env::args().collect::<Vec<_>>()[..] {
        [_, name, url, run_ms] if name == "all" => {
            system.block_on(print_all(url, run_ms.parse().expect("a number")));
        }
        [_, name, url] => println!("{}", system.block_on(run(name, url, folder.path()))),
        _ => eprintln!("this program is run by `cargo bench --bench releases`"),
    }
}
