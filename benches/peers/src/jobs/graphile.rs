//! graphile_worker 0.14, over PostgreSQL.

use std::time::Duration;

use anyhow::{Result, ensure};
use graphile_worker::{
    IntoTaskHandlerResult, JobSpec, LocalQueueConfig, TaskHandler, WorkerContext, WorkerOptions,
};
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgPoolOptions;

use meshwork_peers_driver::jobs::{BATCH, Left, arguments, rate};

#[derive(Clone, Deserialize, Serialize)]
struct Nothing(String);

impl TaskHandler for Nothing {
    const IDENTIFIER: &'static str = "nothing";

    async fn run(self, context: WorkerContext) -> impl IntoTaskHandlerResult {
        if let Some(left) = context.get_ext::<Left>() {
            left.count();
        }
        Ok::<(), String>(())
    }
}

/// Measures jobs per second, with the settings of graphile_worker's own throughput benchmark.
pub(super) async fn run(url: &str, jobs: usize) -> Result<f64> {
    let pool = PgPoolOptions::new().max_connections(100).connect(url).await?;
    let left = Left::new(jobs);
    let options = WorkerOptions::default().pg_pool(pool.clone()).concurrency(500);
    let options = options.poll_interval(Duration::from_millis(5));
    let options = options.complete_job_batch_delay(Duration::from_millis(5));
    let options = options.local_queue(LocalQueueConfig::default().with_size(5_000));
    let options = options.listen_os_shutdown_signals(false).add_extension(left.clone());
    let worker = options.define_job::<Nothing>().init().await?;
    let sink = worker.create_utils();
    tokio::spawn(async move { worker.run().await });
    let enqueue = async {
        let spec = JobSpec::default();
        for _ in 0..jobs / BATCH {
            let batch = vec![(Nothing(arguments()), &spec); BATCH];
            ensure!(sink.add_jobs(&batch).await?.len() == BATCH, "not all jobs were enqueued");
        }
        Ok(())
    };
    // graphile_worker deletes succeeded jobs.
    let unfinished = async || {
        let unfinished = "SELECT count(*) FROM graphile_worker._private_jobs";
        Ok(sqlx::query_scalar::<_, i64>(unfinished).fetch_one(&pool).await?.cast_unsigned())
    };
    rate(jobs, &left, enqueue, unfinished).await
}
