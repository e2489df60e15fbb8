//! Prints the jobs per second of four River clients, when each job increments a database row under
//! `SELECT .. FOR UPDATE`.
//!
//! The arguments are a database URL and the numbers of senders, rows (keys) and jobs. River records
//! the completions in batches, outside the jobs' transactions. This is faster than River's
//! transactional completion.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use riverqueue::migrate::PostgresMigrator;
use riverqueue::{BoxError, Client, Job, JobArgs, QueueConfig, WorkContext, WorkOutcome, Workers};
use serde::{Deserialize, Serialize};
use sqlx::postgres::{PgPool, PgPoolOptions};
use sqlx::{query, query_scalar};
use tokio::sync::Semaphore;

static ROWS: OnceLock<PgPool> = OnceLock::new();
static DONE: Semaphore = Semaphore::const_new(0);

#[derive(Clone, Debug, Deserialize, JobArgs, Serialize)]
#[river(kind = "add")]
struct Add {
    key: i64,
}

async fn add(_: WorkContext, job: Job<Add>) -> Result<WorkOutcome, BoxError> {
    let (mut tx, key) = (ROWS.wait().begin().await?, job.args.key);
    let read = query_scalar("SELECT value FROM counters WHERE key = $1 FOR UPDATE").bind(key);
    let value: i64 = read.fetch_one(&mut *tx).await?;
    query("UPDATE counters SET value = $2 WHERE key = $1")
        .bind(key)
        .bind(value + 1)
        .execute(&mut *tx)
        .await?;
    tx.commit().await?;
    DONE.add_permits(1);
    Ok(WorkOutcome::Complete)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, url, senders, keys, jobs] = &arguments[..] else {
        return Err("give URL SENDERS KEYS JOBS".into());
    };
    let (senders, keys, jobs): (usize, i64, u32) = (senders.parse()?, keys.parse()?, jobs.parse()?);
    let pool =
        |size| PgPoolOptions::new().test_before_acquire(false).max_connections(size).connect(url);
    // More connections would only queue for the lock of a hot row.
    let rows = pool(if keys == 1 { 4 } else { 16 }).await?;
    PostgresMigrator::new(rows.clone()).migrate_up().await?;
    query("CREATE TABLE counters (key bigint PRIMARY KEY, value bigint)").execute(&rows).await?;
    query("INSERT INTO counters SELECT generate_series(0, $1), 0")
        .bind(keys)
        .execute(&rows)
        .await?;
    ROWS.get_or_init(|| rows);

    let (mut nodes, pause) = (Vec::new(), Duration::from_millis(20));
    for _ in 0..4 {
        let mut handlers = Workers::new();
        handlers.add_fn(add)?;
        let node = Client::builder(pool(10).await?).workers(handlers).fetch_cooldown(pause);
        let node =
            node.queue("default", QueueConfig::new(100).with_fetch_poll_interval(pause)).build()?;
        let mut running = node.start()?;
        running.wait_ready().await?;
        running.detach();
        nodes.push(node);
    }
    let began = Instant::now();
    for (sender, node) in nodes.iter().cycle().take(senders).cloned().enumerate() {
        tokio::spawn(async move {
            for n in (0..jobs).skip(sender).step_by(senders) {
                node.insert(Add { key: i64::from(n) % keys }).await.expect("the job is accepted");
            }
        });
    }
    tokio::time::timeout(Duration::from_secs(300), DONE.acquire_many(jobs)).await??.forget();
    println!("{}", f64::from(jobs) / began.elapsed().as_secs_f64());
    Ok(())
}
