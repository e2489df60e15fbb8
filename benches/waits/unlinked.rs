//! Compares a linked mesh with a client and with nodes that share only the database.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use actix_rt::time::sleep;
use anyhow::Result;
use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork::{Client, SendSignal};
use meshwork_bench_support::cluster::{NoOp, builder, database};
use meshwork_bench_support::cpu::ServerCpu;
use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::median::median;
use meshwork_test_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::connect;

const SLOTS: usize = 4;
const LONG_JOB: Duration = Duration::from_secs(1);
/// How long the idle load is measured. Each node renews its lease twice in this time.
const IDLE: Duration = Duration::from_secs(10);
/// The delay before each cancellation. A node learns of a cancellation by renewing its lease, which
/// it does at most once per second.
const BETWEEN_CANCELLATIONS: Duration = Duration::from_millis(1_050);

static STARTED: LazyLock<Notify> = LazyLock::new(Notify::new);

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Task {
    Return,
    Hold,
    Sleep,
}

impl Job for Task {
    const NAME: &'static str = "task";
    type Output = ();
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "wait")]
struct Wait;

async fn wait(_: Wait, cx: FlowContext) -> Result<(), JobError> {
    cx.receive::<NoOp>("wait", Duration::from_secs(60)).await.map(drop)
}

async fn run(task: Task, cx: JobContext) -> Result<(), JobError> {
    match task {
        Task::Return => {}
        Task::Hold => {
            STARTED.notify_one();
            cx.cancelled().await;
            return Err(JobError::retry("cancelled"));
        }
        Task::Sleep => sleep(LONG_JOB).await,
    }
    Ok(())
}

/// Returns three median latencies in milliseconds: from an enqueue, from a signal and from a
/// cancellation to the job's outcome. This is a macro because `Mesh` and `Client` have the same
/// methods, but no common trait.
macro_rules! times {
    ($caller:expr) => {{
        let caller = &$caller;
        let (mut enqueues, mut signals, mut cancellations) = (Vec::new(), Vec::new(), Vec::new());
        let ms = |began: Instant| began.elapsed().as_secs_f64() * 1e3;
        for _ in 0..200 {
            let began = Instant::now();
            let job = caller.enqueue(Task::Return).await?;
            let _outcome = caller.outcome(&job).await?;
            enqueues.push(ms(began));
        }
        for _ in 0..30 {
            let job = caller.enqueue(Wait).await?;
            sleep(Duration::from_millis(30)).await;
            let began = Instant::now();
            caller.signal(SendSignal::new(&job, &NoOp)).await?;
            let _outcome = caller.outcome(&job).await?;
            signals.push(ms(began));
        }
        for _ in 0..7 {
            let job = caller.enqueue(Task::Hold).await?;
            STARTED.notified().await;
            sleep(BETWEEN_CANCELLATIONS).await;
            let began = Instant::now();
            caller.cancel(&job).await?;
            let _outcome = caller.outcome(&job).await?;
            cancellations.push(ms(began));
        }
        Vec::from([enqueues, signals, cancellations].map(median))
    }};
}

/// Returns the utilization of all nodes' slots when all long jobs are enqueued on the first node.
async fn slot_use(workers: &[Mesh]) -> Result<f64> {
    let (rounds, began) = (4, Instant::now());
    let jobs = (0..rounds * SLOTS * workers.len()).map(|_| Enqueue::new(&Task::Sleep));
    let tickets = workers[0].enqueue_all(jobs).await?;
    join_all(tickets.iter().map(|it| workers[0].outcome(it))).await;
    Ok(rounds as f64 * LONG_JOB.div_duration_f64(began.elapsed()))
}

/// Returns the median milliseconds of an application's transaction that enqueues a job.
async fn commit_ms(sql: &tokio_postgres::Client) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..400 {
        sleep(Duration::from_millis(2)).await;
        let began = Instant::now();
        sql.batch_execute("BEGIN; SELECT meshwork.enqueue('no-op', 'null'); COMMIT").await?;
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(times))
}

struct Measured {
    /// A node's enqueue, signal and cancellation latencies, followed by the idle load and the
    /// commit time.
    costs: Vec<f64>,
    /// A client's enqueue, signal and cancellation latencies.
    client: Vec<f64>,
    slot_use: f64,
}

async fn measure(server: &Server, is_linked: bool) -> Result<Measured> {
    let (url, mut nodes) = (database(server), Vec::<Mesh>::new());
    let start = async |nodes: &[Mesh], slots: usize| {
        let seed = nodes.first().filter(|_| is_linked).map(|it| it.gossip_addr().to_string());
        builder(&format!("node-{}", nodes.len()), &url)
            .job(run)
            .job(wait)
            .slots(slots)
            .seeds(seed)
            .start()
            .await
    };
    for _ in 0..3 {
        let node = start(&nodes, SLOTS).await?;
        nodes.push(node);
    }
    let sql = connect(&url).await?;
    let backend: i32 = sql.query_one("SELECT pg_backend_pid()", &[]).await?.get(0);
    let cpu = ServerCpu::excluding(backend.cast_unsigned())?;
    sleep(Duration::from_secs(3)).await;
    let before = cpu.read()?;
    sleep(IDLE).await;
    let idle = cpu.read()?.saturating_sub(before).div_duration_f64(IDLE) * 1e3;
    let (slot_use, commit) = (slot_use(&nodes).await?, commit_ms(&sql).await?);
    let client = match is_linked {
        true => Vec::new(),
        false => times!(Client::connect(Store::postgres(&url)?).await?),
    };
    // The caller has no slots, so every job runs on another node.
    let caller = start(&nodes, 0).await?;
    sleep(Duration::from_secs(2)).await;
    let mut costs = times!(caller);
    costs.extend([idle, commit]);
    nodes.push(caller);
    join_all(nodes.iter().map(|node| node.shutdown(Duration::from_secs(1)))).await;
    Ok(Measured { costs, client, slot_use })
}

pub(crate) async fn compare(server: &Server, it: &mut Figures) -> Result<()> {
    let (linked, unlinked) = (measure(server, true).await?, measure(server, false).await?);
    let names = [
        ("await_linked_ms", "await_unlinked_over_linked", Some("await_client_over_linked")),
        ("signal_linked_ms", "signal_unlinked_over_linked", Some("signal_client_over_linked")),
        ("cancel_linked_ms", "cancel_unlinked_over_linked", Some("cancel_client_over_linked")),
        ("idle_linked_cpu_ms_per_s", "idle_unlinked_over_linked", None),
        ("commit_linked_ms", "commit_unlinked_over_linked", None),
    ];
    for (nth, (of_linked, of_unlinked, of_client)) in names.into_iter().enumerate() {
        let base = it.add(of_linked, linked.costs[nth]);
        it.add(of_unlinked, unlinked.costs[nth] / base);
        if let Some(name) = of_client {
            it.add(name, unlinked.client[nth] / base);
        }
    }
    it.add("slot_use_linked", linked.slot_use);
    it.add("slot_use_unlinked", unlinked.slot_use);
    Ok(())
}
