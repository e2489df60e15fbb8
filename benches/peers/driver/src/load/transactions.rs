//! Counts the WAL flushes of application transactions that enqueue a job or insert a plain row.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use tokio_postgres::Client;

use super::figures::{Figure, Figures};
use super::job::Payload;
use super::monitor::{Monitor, connect};
use super::plan::{Plan, Workload};
use super::queue::Queue;

const CLIENTS: usize = 32;
const TABLES: &str = "
    CREATE TABLE orders (id bigserial PRIMARY KEY, item text NOT NULL);
    CREATE TABLE outbox (id bigserial PRIMARY KEY, arguments text NOT NULL)";

pub(crate) async fn measure<Q: Queue>(plan: &Plan, queue: &mut Q) -> Result<Figures> {
    let enqueue = match plan.workload {
        Workload::PlainInsert => "INSERT INTO outbox (arguments) VALUES ($1)".to_owned(),
        _ => format!("SELECT {}", Q::ENQUEUE_SQL.context("this library cannot enqueue by SQL")?),
    };
    let monitor = Monitor::connect(plan).await?;
    connect(&plan.url).await?.batch_execute(TABLES).await?;
    queue.start(plan, &plan.url).await?;
    let mut clients = try_join_all((0..CLIENTS).map(|_| connect(&plan.url))).await?;
    // Active backends report their statistics once per second, so this wait keeps most of the
    // startup's WAL flushes out of the measurement.
    tokio::time::sleep(Duration::from_millis(1_500)).await;

    let arguments = serde_json::to_string(&Payload::new(plan.job_ms()))?;
    let each = plan.jobs().div_ceil(CLIENTS);
    let flushes = monitor.wal_flushes().await?;
    let started = Instant::now();
    try_join_all(clients.iter_mut().map(|client| commit(client, &enqueue, &arguments, each)))
        .await?;
    let elapsed = started.elapsed();
    monitor.close_other_connections().await?;
    let flushes = monitor.wal_flushes().await? - flushes;

    let commits = (each * CLIENTS) as f64;
    Ok(Figures::from([
        (Figure::CommitsPerS, commits / elapsed.as_secs_f64()),
        (Figure::WalFlushes, flushes * 1_000.0 / commits),
    ]))
}

async fn commit(client: &mut Client, enqueue: &str, arguments: &str, count: usize) -> Result<()> {
    let order = client.prepare("INSERT INTO orders (item) VALUES ('kettle')").await?;
    let enqueue = client.prepare(enqueue).await?;
    for _ in 0..count {
        let transaction = client.transaction().await?;
        transaction.execute(&order, &[]).await?;
        transaction.execute(&enqueue, &[&arguments]).await?;
        transaction.commit().await?;
    }
    Ok(())
}
