//! The baseline for end-to-end throughput: writes the same rows and indexes with plain SQL.
//!
//! The baseline reflects disk and CPU speed, so ratios to it are comparable between machines.

use std::time::Instant;

use meshwork::JobId;
use meshwork_bench_support::stores::Kind;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, TransactionBehavior};
use tokio_postgres::NoTls;

use crate::throughput::runs;

/// The number of jobs per transaction.
const BATCH: usize = 256;
const BATCHES: usize = 256;

/// The settings that the SQLite store uses, except for `synchronous`.
const SQLITE: &str = "PRAGMA cache_size = -8192; PRAGMA wal_autocheckpoint = 8000;";
const SQLITE_JOB: &str = "
    INSERT INTO jobs (
        id, handler, arguments, tenant, priority, run_at_ms, max_attempts, pinned, origin, enqueued_ms
    ) VALUES (?1, 'nothing', ?2, 'default', 0, 0, 5, 0, 'bench', 0)";
const SQLITE_STATE: &str = "
    INSERT INTO job_states (seq, state, affinity, priority, due_ms, token, handler, tenant)
    VALUES (?1, 1, 1, 0, 0, 0, 1, 'default')";
/// The statements that start and finish a job.
const SQLITE_CHANGES: [&str; 2] = [
    "UPDATE job_states SET state = 3, owner = 1, token = 1, attempts = 1, started = 1 WHERE seq = ?1",
    "UPDATE job_states SET state = 4, result = 'null', finished_ms = 1 WHERE seq = ?1",
];

/// Prevents sequential scans from being planned while the tables are still empty.
const POSTGRES: &str = "SET enable_seqscan = off";
const POSTGRES_STEPS: [&str; 4] = [
    "INSERT INTO meshwork.jobs (
        id, handler, arguments, tenant, priority, max_attempts, pinned, origin, enqueued_ms
     ) SELECT id::uuid, 'nothing', repeat('n', 256), 'default', 0, 5, false, 'bench', 0
     FROM unnest($1::text[]) id",
    "INSERT INTO meshwork.job_states (
        id, due_ms, token, affinity, handler, priority, state, due_by, tenant
     ) SELECT id::uuid, 0, 0, 1, 1, 0, 1, 1, 'default' FROM unnest($1::text[]) id",
    "UPDATE ONLY meshwork.job_states SET state = 2, owner = 1, token = 1, attempts = 1, started = 1
     WHERE id = ANY ($1::text[]::uuid[])",
    "WITH s AS (DELETE FROM ONLY meshwork.job_states WHERE id = ANY ($1::text[]::uuid[]) RETURNING *)
     INSERT INTO meshwork.successes (
        id, seq, due_ms, token, affinity, handler, priority, state, due_by, tenant, result, finished_ms
     ) SELECT id, seq, due_ms, token, affinity, handler, priority, 4, due_by, tenant, 'null', 1 FROM s",
];

/// Returns the jobs per second that one connection inserts, starts and finishes, at 256 per
/// transaction. Returns NaN for the in-memory store.
pub(crate) fn end_to_end(kind: Kind) -> f64 {
    if kind == Kind::Memory {
        return f64::NAN;
    }
    runs(async || {
        let mut fresh = kind.fresh();
        // The store is opened only to create the tables.
        let _store = fresh.handle().await;
        let location = fresh.location().expect("a database");
        let seconds = match kind {
            Kind::Postgres => postgres(&location).await.expect("it does as it is told"),
            Kind::SqliteNormal => sqlite(&location, "NORMAL").expect("nobody else writes to it"),
            _ => sqlite(&location, "FULL").expect("nobody else writes to it"),
        };
        (BATCHES * BATCH) as f64 / seconds
    })
}

/// Runs the baseline on SQLite, and returns the elapsed seconds.
fn sqlite(location: &str, synchronous: &str) -> rusqlite::Result<f64> {
    let mut connection = Connection::open(location)?;
    connection.execute_batch(&format!("{SQLITE} PRAGMA synchronous = {synchronous}"))?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
    let (arguments, began) = ("n".repeat(256), Instant::now());
    for _ in 0..BATCHES {
        let tx = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        let mut seqs = Vec::with_capacity(BATCH);
        for _ in 0..BATCH {
            let id = JobId::new();
            let seq = tx.prepare_cached(SQLITE_JOB)?.insert((id.as_bytes(), &arguments))?;
            tx.prepare_cached(SQLITE_STATE)?.execute([seq])?;
            seqs.push(seq);
        }
        for change in SQLITE_CHANGES {
            for seq in &seqs {
                tx.prepare_cached(change)?.execute([seq])?;
            }
        }
        tx.commit()?;
    }
    Ok(began.elapsed().as_secs_f64())
}

/// Runs the baseline on PostgreSQL, and returns the elapsed seconds. Each statement handles a whole
/// batch.
async fn postgres(location: &str) -> Result<f64, tokio_postgres::Error> {
    let (mut client, connection) = tokio_postgres::connect(location, NoTls).await?;
    actix_rt::spawn(connection);
    client.batch_execute(POSTGRES).await?;
    let mut steps = Vec::new();
    for step in POSTGRES_STEPS {
        steps.push(client.prepare(step).await?);
    }
    let began = Instant::now();
    for _ in 0..BATCHES {
        let ids: Vec<String> = (0..BATCH).map(|_| JobId::new().to_string()).collect();
        let tx = client.transaction().await?;
        for step in &steps {
            tx.execute(step, &[&ids]).await?;
        }
        tx.commit().await?;
    }
    Ok(began.elapsed().as_secs_f64())
}
