//! apalis 1.0, over SQLite and over PostgreSQL.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use apalis::prelude::*;
use apalis_postgres::PostgresStorage;
use apalis_sqlite::SqliteStorage;
use sqlx::postgres::PgPoolOptions;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous};

use meshwork_peers_driver::jobs::{BATCH, Left, arguments, rate};

/// The number of jobs per fetch. apalis defaults to 10.
const FETCH: usize = 1_000;
/// The poll interval of an idle worker.
const POLL: Duration = Duration::from_millis(5);

async fn nothing(_: String, left: Data<Left>) -> Result<(), BoxDynError> {
    left.count();
    Ok(())
}

/// Measures jobs per second on SQLite, with `synchronous` turned off. apalis's own `setup` also
/// turns it off, on one of its connections.
pub(super) async fn run_sqlite(file: &Path, jobs: usize) -> Result<f64> {
    let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
    let options = options.journal_mode(SqliteJournalMode::Wal).synchronous(SqliteSynchronous::Off);
    // More connections are no faster, and occasionally fail with "database is locked".
    let pool = SqlitePoolOptions::new().max_connections(1).connect_with(options).await?;
    SqliteStorage::setup(&pool).await?;
    let config = apalis_sqlite::Config::default().queue("bench").batch_size(FETCH);
    let storage = SqliteStorage::<String>::new(&pool).with_config(config.lock_tasks(false));
    let (left, mut sink) = (Left::new(jobs), storage.clone());
    let worker = WorkerBuilder::new("bench").backend(storage.poll_with_interval(POLL));
    let worker = worker.data(left.clone()).build(nothing);
    tokio::spawn(worker.run());
    let enqueue = async {
        for _ in 0..jobs / BATCH {
            sink.push_bulk(vec![arguments(); BATCH]).await?;
        }
        Ok(())
    };
    let unfinished = async || {
        let unfinished = "SELECT count(*) FROM Jobs WHERE status <> 'Done'";
        Ok(sqlx::query_scalar::<_, i64>(unfinished).fetch_one(&pool).await?.cast_unsigned())
    };
    rate(jobs, &left, enqueue, unfinished).await
}

/// Measures jobs per second on PostgreSQL.
pub(super) async fn run_postgres(url: &str, jobs: usize) -> Result<f64> {
    let pool = PgPoolOptions::new().connect(url).await?;
    PostgresStorage::setup(&pool).await?;
    let config = apalis_postgres::Config::default().queue("bench").batch_size(FETCH);
    let storage = PostgresStorage::<String>::new(&pool).with_config(config.lock_tasks(false));
    let (left, mut sink) = (Left::new(jobs), storage.clone());
    let worker = WorkerBuilder::new("bench").backend(storage.poll_with_interval(POLL));
    let worker = worker.data(left.clone()).build(nothing);
    tokio::spawn(worker.run());
    let enqueue = async {
        for _ in 0..jobs / BATCH {
            sink.push_bulk(vec![arguments(); BATCH]).await?;
        }
        Ok(())
    };
    let unfinished = async || {
        let unfinished = "SELECT count(*) FROM apalis.jobs WHERE status <> 'Done'";
        Ok(sqlx::query_scalar::<_, i64>(unfinished).fetch_one(&pool).await?.cast_unsigned())
    };
    rate(jobs, &left, enqueue, unfinished).await
}
