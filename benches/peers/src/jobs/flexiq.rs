//! flexiq-core 2.1, over SQLite.

use std::path::Path;

use anyhow::{Context, Result};
use flexiq_core::{
    NewJob, SchedulerConfig, SqliteStorage, Storage, StorageBackend, Worker, now_millis,
};

use meshwork_peers_driver::jobs::{BATCH, Left, arguments, rate};

/// The claim batch size and the worker's concurrency. flexiq defaults to 1 and 4.
const CLAIM: usize = 256;

/// Measures jobs per second. flexiq sets `synchronous` to `NORMAL`, so commits are not fsynced.
pub(super) async fn run(file: &Path, jobs: usize) -> Result<f64> {
    let file = file.to_str().context("the path is not valid UTF-8")?;
    let storage = StorageBackend::Sqlite(SqliteStorage::new(file)?);
    let left = Left::new(jobs);
    let handled = left.clone();
    let scheduler = SchedulerConfig { batch_size: Some(CLAIM), ..SchedulerConfig::default() };
    let worker = Worker::new(storage.clone()).num_workers(CLAIM).scheduler_config(scheduler);
    let worker = worker.register_async("nothing", move |_| {
        handled.count();
        async { Ok(None) }
    });
    let worker = worker.spawn()?;
    let enqueue = async {
        for _ in 0..jobs / BATCH {
            storage.enqueue_batch((0..BATCH).map(|_| job()).collect())?;
        }
        Ok(())
    };
    let unfinished = async || {
        let stats = storage.stats(None)?;
        Ok((stats.pending + stats.running).cast_unsigned())
    };
    let rate = rate(jobs, &left, enqueue, unfinished).await?;
    worker.shutdown()?;
    Ok(rate)
}

fn job() -> NewJob {
    NewJob {
        queue: "default".into(),
        task_name: "nothing".into(),
        payload: arguments().into_bytes(),
        priority: 0,
        scheduled_at: now_millis(),
        max_retries: 3,
        timeout_ms: 30_000,
        unique_key: None,
        metadata: None,
        notes: None,
        depends_on: vec![],
        expires_at: None,
        result_ttl_ms: None,
        namespace: None,
        debounce_key: None,
        enqueued_by: None,
    }
}
