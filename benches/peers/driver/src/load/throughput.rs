//! The workloads that measure throughput and cost per job: backlogs and single enqueues.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use meshwork_bench_instruments::proxy::Proxy;
use tokio::time::{sleep, sleep_until};
use tokio_postgres::{Client, Statement};

use super::figures::{Figure, Figures};
use super::job::{self, Payload};
use super::monitor::{Monitor, connect};
use super::plan::{Plan, SINGLES_PER_S, Workload};
use super::queue::Queue;
use crate::jobs::BATCH;

/// The number of concurrent enqueue calls in the `no-op` workload, where a single caller would be
/// the bottleneck.
const NO_OP_CALLERS: usize = 4;

pub(crate) async fn measure<Q: Queue>(plan: &Plan, queue: &mut Q) -> Result<Figures> {
    let monitor = Monitor::connect(plan).await?;
    let proxy = plan.proxy_delay().map(|delay| Proxy::start(&plan.url, delay)).transpose()?;
    let url = proxy.as_ref().map_or(&plan.url, |proxy| &proxy.url);
    queue.start(plan, url).await?;
    let producer = Producer::new(plan, queue, url).await?;
    let run = async |jobs: usize| {
        let total = job::finished() + jobs;
        producer.enqueue(jobs).await?;
        job::await_finished(total).await;
        monitor.await_empty(Q::UNFINISHED_SQL).await
    };

    // The warm-up opens pooled connections and prepares statements.
    sleep(Duration::from_millis(500)).await;
    run(plan.jobs() / 10).await?;
    job::take_median_start();

    let round_trips = || proxy.as_ref().map(Proxy::round_trips);
    let (wal, trips, cpu) = (monitor.wal_bytes().await?, round_trips(), monitor.cpu.read()?);
    let started = Instant::now();
    let mut connections = 0.0_f64;
    let sample_connections = async {
        loop {
            match monitor.node_connections().await {
                Ok(count) => connections = connections.max(count),
                Err(error) => return error,
            }
            sleep(Duration::from_millis(500)).await;
        }
    };
    let ended = tokio::select! {
        ended = run(plan.jobs()) => ended?,
        error = sample_connections => return Err(error),
    };
    let cpu = monitor.cpu.read()?.saturating_sub(cpu);
    let trips = round_trips().zip(trips).map(|(after, before)| (after - before) as f64);
    let connections = connections.max(monitor.node_connections().await?);

    let jobs = plan.jobs() as f64;
    let mut figures = Figures::from([
        (Figure::JobsPerS, jobs / (ended - started).as_secs_f64()),
        (Figure::ServerCpuUs, cpu.as_secs_f64() * 1e6 / jobs),
        (Figure::WalBytes, (monitor.wal_bytes().await? - wal) / jobs),
        (Figure::Connections, connections / plan.nodes as f64),
    ]);
    figures.extend(trips.map(|trips| (Figure::RoundTrips, trips / jobs)));
    let start = job::take_median_start();
    figures.extend(start.map(|start| (Figure::MedianStartMs, start.as_secs_f64() * 1e3)));
    Ok(figures)
}

/// Enqueues jobs in the way that the workload prescribes.
struct Producer<'a, Q> {
    plan: &'a Plan,
    queue: &'a Q,
    /// One application connection per node, if the workload enqueues by SQL.
    clients: Vec<(Client, Statement)>,
}

impl<'a, Q: Queue> Producer<'a, Q> {
    async fn new(plan: &'a Plan, queue: &'a Q, url: &str) -> Result<Self> {
        let mut clients = Vec::new();
        if matches!(plan.workload, Workload::Sql | Workload::SqlTrips) {
            let enqueue = Q::ENQUEUE_SQL.context("this library cannot enqueue by SQL")?;
            for _ in 0..plan.nodes {
                let client = connect(url).await?;
                let statement = client.prepare(&format!("SELECT {enqueue}")).await?;
                clients.push((client, statement));
            }
        }
        Ok(Self { plan, queue, clients })
    }

    async fn enqueue(&self, jobs: usize) -> Result<()> {
        match self.plan.workload {
            Workload::Backlog | Workload::Latency => self.enqueue_batches(jobs, 1).await,
            Workload::NoOp => self.enqueue_batches(jobs, NO_OP_CALLERS).await,
            _ => self.enqueue_singly(jobs).await,
        }
    }

    async fn enqueue_batches(&self, jobs: usize, callers: usize) -> Result<()> {
        let job = Payload::new(self.plan.job_ms());
        stream::iter((0..jobs).step_by(BATCH))
            .map(|first| self.queue.enqueue_all(vec![job.clone(); BATCH.min(jobs - first)]))
            .buffer_unordered(callers)
            .try_collect()
            .await
    }

    /// Follows a fixed schedule, so that a slow enqueue does not delay the next one.
    async fn enqueue_singly(&self, jobs: usize) -> Result<()> {
        let started = tokio::time::Instant::now();
        let enqueue = async |index: usize| {
            sleep_until(started + Duration::from_secs(index as u64) / SINGLES_PER_S).await;
            let (node, job) = (index % self.plan.nodes, Payload::timed(self.plan.job_ms()));
            let Some((client, statement)) = self.clients.get(node) else {
                return self.queue.enqueue(node, job).await;
            };
            client.execute(statement, &[&serde_json::to_string(&job)?]).await?;
            Ok(())
        };
        try_join_all((0..jobs).map(enqueue)).await.map(drop)
    }
}
