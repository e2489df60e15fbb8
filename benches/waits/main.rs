//! Measures what steps, signals and waiting jobs cost on PostgreSQL.
//!
//! Run with `cargo bench --bench waits [-- PART.. --json]`. The parts `costs` and `crowd` run by
//! default. The part `unlinked` compares a linked mesh with a client and with nodes that share only
//! the database.

mod unlinked;

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use actix_rt::time::sleep;
use anyhow::Result;
use futures_util::future::try_join_all;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::{MeshBuilder, SendSignal};
use meshwork_bench_support::cluster::{Cluster, NODES, NoOp, database, is_chosen, resident_mb};
use meshwork_bench_support::cpu::ServerCpu;
use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::median::median;
use meshwork_bench_support::report;
use meshwork_test_support::postgres::Server;
use serde::{Deserialize, Serialize};

const RUNNING: usize = 32;
const STEPS: usize = 200;
const WAITERS: usize = 1_024;
const JOBS: usize = 30_000;

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A flow that runs this many steps. If the count is `None`, the flow awaits a signal instead. It
/// returns its finish time.
#[derive(Serialize, Deserialize)]
struct Flow(Option<usize>);

impl Job for Flow {
    const NAME: &'static str = "flow";
    type Output = Duration;
}

fn register(node: MeshBuilder) -> MeshBuilder {
    node.slots(RUNNING / NODES).job(async |Flow(steps), cx: FlowContext| {
        for n in 0..steps.unwrap_or(0) {
            cx.step(n.to_string(), async move |_| Ok(n)).await?;
        }
        if steps.is_none() {
            cx.receive::<NoOp>("wait", Duration::from_secs(86_400)).await?;
        }
        Ok(EPOCH.elapsed())
    })
}

/// Returns the server's CPU time during `work`, in microseconds per unit.
async fn cost(cpu: &ServerCpu, units: usize, work: impl Future) -> Result<f64> {
    let before = cpu.read()?;
    work.await;
    Ok(cpu.read()?.saturating_sub(before).as_secs_f64() * 1e6 / units as f64)
}

/// Enqueues `count` flows, and returns once all are waiting for a signal.
async fn waiters(cluster: &Cluster, count: usize) -> Result<Vec<Ticket<Flow>>> {
    let jobs = (0..count).map(|n| cluster[n % NODES].enqueue(Enqueue::new(&Flow(None))));
    let tickets = try_join_all(jobs).await?;
    while cluster[0].counts().await?.of(JobState::Scheduled) < count as u64 {
        sleep(Duration::from_millis(100)).await;
    }
    Ok(tickets)
}

/// Measures the cost of a step, and the cost of a signal including its job's completion.
async fn costs(cluster: &Cluster, cpu: &ServerCpu, it: &mut Figures) -> Result<()> {
    let noop = it
        .add("noop_us", cost(cpu, JOBS, cluster.backlog(0..JOBS, |_| Enqueue::new(&NoOp))).await?);
    let flows = (0..RUNNING).map(|n| cluster[n % NODES].enqueue(Enqueue::new(&Flow(Some(STEPS)))));
    let step = it.add(
        "step_us",
        cost(cpu, RUNNING * STEPS, cluster.rate(RUNNING, try_join_all(flows))).await?,
    );
    it.add("step_over_noop", step / noop);

    let tickets = waiters(cluster, WAITERS).await?;
    let send = async |sender: usize| {
        for ticket in tickets.iter().skip(sender).step_by(RUNNING) {
            cluster[sender % NODES].signal(SendSignal::new(ticket, &NoOp)).await?;
        }
        anyhow::Ok(())
    };
    let signals = cluster.rate(WAITERS, try_join_all((0..RUNNING).map(send)));
    it.add("signal_us", cost(cpu, WAITERS, signals).await?);

    let (node, mut delays) = (&cluster[0], Vec::new());
    let rested = async || {
        sleep(Duration::from_millis(10)).await;
        EPOCH.elapsed()
    };
    for ticket in waiters(cluster, 100).await? {
        let sent = rested().await;
        node.signal(SendSignal::new(&ticket, &NoOp)).await?;
        rested().await;
        let resumed = node.outcome(&ticket).await?.into_result()? - sent;
        let sent = rested().await;
        delays.push([resumed, node.call(Enqueue::new(&Flow(Some(0)))).await? - sent]);
    }
    let [resume, start] =
        [0, 1].map(|nth| median(delays.iter().map(|it| it[nth].as_secs_f64() * 1e3)));
    it.add("resume_ms", resume);
    it.add("resume_over_start", resume / start);
    Ok(())
}

/// Compares the throughput of two databases: one is empty, and the other has a million waiting
/// jobs. Those jobs are copies of one real job.
async fn crowd(server: &Server, it: &mut Figures) -> Result<()> {
    let (empty, crowded) = (database(server), database(server));
    let clusters =
        [Cluster::start(&empty, register).await, Cluster::start(&crowded, register).await];
    let rate = async |nth: usize| clusters[nth].backlog(0..JOBS, |_| Enqueue::new(&NoOp)).await;
    let job = waiters(&clusters[1], 1).await?[0].id();
    // Warm up, because memory use grows during the first rounds even without waiting jobs.
    for nth in [0, 1].repeat(9) {
        rate(nth).await;
    }
    let (before, sql) = (resident_mb(), connect(&crowded).await?);
    sql.batch_execute(&include_str!("crowd.sql").replace("{JOB}", &job.to_string())).await?;
    for command in ["VACUUM ANALYZE", "CHECKPOINT"] {
        sql.batch_execute(command).await?;
    }
    for _ in 0..9 {
        it.add("crowded_over_empty", rate(1).await / rate(0).await);
    }
    it.add("crowded_memory_over_empty", resident_mb() / before);
    for cluster in clusters {
        cluster.stop().await;
    }
    Ok(())
}

async fn connect(url: &str) -> Result<tokio_postgres::Client> {
    let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await?;
    actix_rt::spawn(connection);
    Ok(client)
}

#[actix::main]
async fn main() -> Result<()> {
    let (server, mut it) = (Server::start(true), Figures::default());
    if is_chosen("costs", true) {
        let url = database(&server);
        let monitor = connect(&url).await?;
        let backend: i32 = monitor.query_one("SELECT pg_backend_pid()", &[]).await?.get(0);
        let cpu = ServerCpu::excluding(backend.cast_unsigned())?;
        let cluster = Cluster::start(&url, register).await;
        for _ in 0..3 {
            costs(&cluster, &cpu, &mut it).await?;
        }
        cluster.stop().await;
    }
    if is_chosen("crowd", true) {
        crowd(&server, &mut it).await?;
    }
    if is_chosen("unlinked", false) {
        unlinked::compare(&server, &mut it).await?;
    }
    report::print_json(&it.print("PostgreSQL"));
    Ok(())
}
