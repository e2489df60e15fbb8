//! Measures the delay and the cost of jobs' output, and the load of idle readers.
//!
//! The readers are on a node that runs no jobs, so each output item comes from one of the two other
//! nodes.

use std::sync::LazyLock;
use std::time::Duration;

use actix_rt::time::{Instant, interval_at, sleep, sleep_until};
use anyhow::{Result, bail, ensure};
use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use meshwork::live::{OutputStream, OutputUpdate};
use meshwork::prelude::*;
use meshwork_bench_support::cluster::{Cluster, NoOp, builder, database};
use meshwork_bench_support::cpu::ServerCpu;
use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::median::median;
use meshwork_test_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio_postgres::{Client, NoTls};

const JOBS: u32 = 100;
const EMIT_EVERY: Duration = Duration::from_millis(20);
const ITEMS_PER_JOB: u32 = 250;
/// The number of connections over which the baseline spreads its inserts.
const POOL: u32 = 20;
const READERS: usize = 1_000;
/// The duration of an idle measurement. It spans one period of autovacuum and of the nodes'
/// housekeeping.
const IDLE: Duration = Duration::from_secs(60);
/// The time to wait for the hash ring to stabilize, or for the readers' polls to slow down.
const SETTLE: Duration = Duration::from_secs(5);

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A job that starts to emit at this offset from [`EPOCH`]. Each item is the time at which it was
/// emitted.
#[derive(Serialize, Deserialize)]
struct Emit(Duration);

impl Job for Emit {
    const NAME: &'static str = "emit";
    type Output = ();
}

async fn emit(Emit(start): Emit, cx: JobContext) -> Result<(), JobError> {
    let mut ticks = interval_at(*EPOCH + start, EMIT_EVERY);
    for _ in 0..ITEMS_PER_JOB {
        ticks.tick().await;
        cx.emit(&EPOCH.elapsed()).await?;
    }
    Ok(())
}

/// Reads a job's whole output, and returns the delay of each item.
async fn read(mut output: OutputStream<Duration, ()>) -> Result<Vec<Duration>> {
    let mut delays = Vec::new();
    while let Some(update) = output.try_next().await? {
        match update {
            OutputUpdate::Item(item) => delays.push(EPOCH.elapsed() - item.value),
            OutputUpdate::Finished(outcome) => outcome.into_result()?,
            other => bail!("unexpected update {other:?}"),
        }
    }
    ensure!(delays.len() == ITEMS_PER_JOB as usize, "a reader got {} items", delays.len());
    Ok(delays)
}

async fn connect(url: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    actix_rt::spawn(connection);
    Ok(client)
}

/// Starts the nodes. While the returned connection stays open, its work does not count towards the
/// server's CPU time.
async fn start(url: &str) -> Result<(Cluster, Client, ServerCpu)> {
    let slots = |n: usize| if n == 0 { 0 } else { JOBS as usize };
    let cluster =
        Cluster::of(3, |n| builder(&format!("node-{n}"), url).job(emit).slots(slots(n))).await;
    let monitor = connect(url).await?;
    let backend: i32 = monitor.query_one("SELECT pg_backend_pid()", &[]).await?.get(0);
    sleep(SETTLE).await;
    Ok((cluster, monitor, ServerCpu::excluding(backend.cast_unsigned())?))
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Returns the median milliseconds to enqueue and await a no-op job.
async fn noop_ms(node: &Mesh) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..100 {
        sleep(Duration::from_millis(2)).await;
        let began = Instant::now();
        node.call(Enqueue::new(&NoOp)).await?;
        times.push(ms(began.elapsed()));
    }
    Ok(median(times))
}

/// Returns the server's CPU microseconds per item for the baseline, a prepared statement that
/// inserts the item and notifies a listener. Items are sent at the jobs' rate, unless the server is
/// slower.
async fn insert_us(url: &str, cpu: &ServerCpu) -> Result<f64> {
    const TABLE: &str =
        "CREATE TABLE items (job bigint, number bigint, value text, PRIMARY KEY (job, number))";
    const INSERT: &str =
        "WITH item AS (INSERT INTO items VALUES ($1, $2, $3)) SELECT pg_notify('items', $3)";
    let listener = connect(url).await?;
    listener.batch_execute(&format!("{TABLE}; LISTEN items")).await?;
    let mut pool = Vec::new();
    for nth in 0..POOL {
        let sql = connect(url).await?;
        let insert = sql.prepare(INSERT).await?;
        pool.push((nth, sql, insert));
    }
    let (before, began) = (cpu.read()?, Instant::now());
    let writers = pool.iter().map(|(nth, sql, insert)| async move {
        let mut ticks = interval_at(began + EMIT_EVERY * *nth / JOBS, EMIT_EVERY * POOL / JOBS);
        let mut count = 0_i64;
        while began.elapsed() < EMIT_EVERY * ITEMS_PER_JOB {
            ticks.tick().await;
            let value = serde_json::to_string(&EPOCH.elapsed())?;
            sql.execute(insert, &[&i64::from(*nth), &count, &value]).await?;
            count += 1;
        }
        anyhow::Ok(count)
    });
    let items: i64 = try_join_all(writers).await?.into_iter().sum();
    Ok(ms(cpu.read()?.saturating_sub(before)) * 1e3 / items as f64)
}

/// Measures the delay of items, and the server's CPU time per item, including the readers' polls
/// and the jobs' completions.
pub(crate) async fn streams(url: &str, it: &mut Figures) -> Result<()> {
    let (cluster, _monitor, cpu) = start(url).await?;
    let mut costs = Vec::new();
    for _ in 0..3 {
        let noop = it.add("noop_ms", noop_ms(&cluster[1]).await?);
        let first = EPOCH.elapsed() + Duration::from_secs(1);
        // Stagger the jobs, so that they emit at different moments, as independent jobs would.
        let jobs = (0..JOBS).map(|n| {
            cluster[1 + n as usize % 2].enqueue(Enqueue::new(&Emit(first + EMIT_EVERY * n / JOBS)))
        });
        let tickets = try_join_all(jobs).await?;
        let readers: Vec<_> =
            tickets.iter().map(|job| actix_rt::spawn(read(cluster[0].output(job, 0)))).collect();
        // Read the CPU time shortly before the first item is emitted, because reading it blocks the
        // readers' thread.
        sleep_until(*EPOCH + first - Duration::from_millis(100)).await;
        let (before, mut delays) = (cpu.read()?, Vec::<Duration>::new());
        for reader in readers {
            delays.extend(reader.await??);
        }
        let used = cpu.read()?.saturating_sub(before);
        costs.push(it.add("item_cpu_us", ms(used) * 1e3 / delays.len() as f64));
        delays.sort_unstable();
        it.add("item_p50_ms", ms(delays[delays.len() / 2]));
        let p99 = it.add("item_p99_ms", ms(delays[delays.len() * 99 / 100]));
        it.add("item_p99_over_noop", p99 / noop);
    }
    cluster.stop().await;
    let insert = it.add("insert_cpu_us", insert_us(url, &cpu).await?);
    it.add("item_cpu_over_insert", median(costs) / insert);
    Ok(())
}

/// Returns the server's CPU time in milliseconds per second, with one reader for each ticket.
async fn idle_load(node: &Mesh, cpu: &ServerCpu, tickets: &[Ticket<Emit>]) -> Result<f64> {
    let readers: Vec<_> =
        tickets.iter().map(|job| actix_rt::spawn(read(node.output(job, 0)))).collect();
    sleep(2 * SETTLE).await;
    let before = cpu.read()?;
    sleep(IDLE).await;
    let used = cpu.read()?.saturating_sub(before);
    for reader in readers {
        if reader.is_finished() {
            let result = reader.await?;
            bail!("an idle reader ended with {result:?}");
        }
        reader.abort();
    }
    Ok(ms(used) / IDLE.as_secs_f64())
}

/// Compares the server's total load with one reader and with many readers of different jobs. Both
/// cases run concurrently on separate servers, so that they see the same periodic work.
pub(crate) async fn idle(it: &mut Figures) -> Result<()> {
    let load = async |url: &str, readers: usize| {
        let (cluster, monitor, cpu) = start(url).await?;
        let later = |_| Enqueue::new(&Emit(Duration::ZERO)).run_after(Duration::from_secs(86_400));
        let tickets = cluster[1].enqueue_all((0..READERS).map(later)).await?;
        monitor.batch_execute("VACUUM ANALYZE").await?;
        let load = idle_load(&cluster[0], &cpu, &tickets[..readers]).await;
        cluster.stop().await;
        load
    };
    let servers = [Server::start(true), Server::start(true)];
    let [first, second] = servers.each_ref().map(database);
    let (one, many) = tokio::try_join!(load(&first, 1), load(&second, READERS))?;
    let ratio = it.add("idle_many_ms_per_s", many) / it.add("idle_one_ms_per_s", one);
    it.add("idle_many_over_one", ratio);
    Ok(())
}
