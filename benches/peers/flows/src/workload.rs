//! Runs one workload on one library, and measures its speed and its cost to PostgreSQL.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use futures_util::future::join_all;
use meshwork_bench_instruments::cpu::ServerCpu;
use meshwork_bench_instruments::median::median;
use meshwork_bench_instruments::proxy::Proxy;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_postgres::NoTls;

use crate::engine::{Engine, Flow, NODES};
use crate::signals::Message;

/// The length of the warm-up, in which the nodes open their connections and prepare their
/// statements.
const WARM_UP: Duration = Duration::from_secs(2);
/// A measurement fails if it exceeds its planned duration by this much.
const OVERRUN_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Workload {
    /// The time to enqueue and await one no-op job.
    NoOp,
    /// The time of a flow with 5 steps.
    Steps,
    /// Flows with 5 steps per second, from 32 callers.
    StepsRate,
    /// The time of a flow that awaits 5 children in turn.
    Children,
    /// Flows with 5 children per second, from 32 callers.
    ChildrenRate,
    /// The time from a signal to the handler, over 10 small signals to one flow.
    Signals,
    /// The time from a signal to the handler, over 500 signals of 4 KB to one flow.
    SignalsLong,
    /// The same for signals of 20 KB from 8 callers, whose flows have each waited for 700 ms.
    SignalsCold,
}

impl Workload {
    pub(crate) fn is_rate(self) -> bool {
        matches!(self, Self::StepsRate | Self::ChildrenRate)
    }

    fn callers(self) -> usize {
        match self {
            Self::StepsRate | Self::ChildrenRate => 32,
            Self::SignalsCold => 8,
            _ => 1,
        }
    }

    fn flow(self) -> Flow {
        match self {
            Self::NoOp => Flow::NO_OP,
            Self::Steps | Self::StepsRate => Flow::Steps(5),
            Self::Children | Self::ChildrenRate => Flow::Children(5),
            Self::Signals => Flow::Signals(10),
            Self::SignalsLong => Flow::Signals(500),
            Self::SignalsCold => Flow::Signals(12),
        }
    }

    fn padding_bytes(self) -> usize {
        match self {
            Self::SignalsLong => 4_096,
            Self::SignalsCold => 20_000,
            _ => 0,
        }
    }

    /// Returns the delay before each signal, in which the handler starts waiting for it.
    fn signal_pause(self) -> Duration {
        Duration::from_millis(if self == Self::SignalsCold { 700 } else { 20 })
    }

    fn warm_up(self) -> Self {
        if matches!(self, Self::SignalsLong | Self::SignalsCold) { Self::Signals } else { self }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// The parameters of one measurement.
pub(crate) struct Plan {
    pub(crate) workload: Workload,
    pub(crate) duration: Duration,
    /// The latency that a proxy adds between the nodes and the server.
    pub(crate) delay: Option<Duration>,
}

pub(crate) struct Measurement {
    /// Flows per second if the workload [is a rate](Workload::is_rate), and otherwise milliseconds.
    pub(crate) value: f64,
    /// The server's CPU time per signal if the workload sends signals, and otherwise per flow.
    pub(crate) server_cpu_ms: f64,
    pub(crate) flows: usize,
}

/// Starts nodes on the empty database at `url`, runs the workload and stops the nodes.
pub(crate) async fn measure<E: Engine>(plan: &Plan, url: &str) -> Result<Measurement> {
    let limit = plan.duration + OVERRUN_MAX;
    let measurement = timeout(limit, run::<E>(plan, url)).await;
    measurement.with_context(|| format!("the measurement did not finish in {limit:?}"))?
}

async fn run<E: Engine>(plan: &Plan, url: &str) -> Result<Measurement> {
    let (monitor, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    let backend: i32 = monitor.query_one("SELECT pg_backend_pid()", &[]).await?.get(0);
    let cpu = ServerCpu::excluding(backend.cast_unsigned())?;
    let proxy = plan.delay.map(|delay| Proxy::start(url, delay)).transpose()?;
    let nodes: Arc<[E]> = E::launch(proxy.as_ref().map_or(url, |proxy| &proxy.url)).await?.into();
    run_callers(&nodes, plan.workload.warm_up(), WARM_UP).await?;

    let (cpu_before, began) = (cpu.read()?, Instant::now());
    let times = run_callers(&nodes, plan.workload, plan.duration).await?;
    let (elapsed, cpu_used) = (began.elapsed(), cpu.read()?.saturating_sub(cpu_before));
    join_all(nodes.iter().map(E::stop)).await;

    let flows = times.len();
    let units = if let Flow::Signals(count) = plan.workload.flow() { count } else { 1 };
    let ms_per_unit = |time: Duration| time.as_secs_f64() * 1e3 / f64::from(units);
    let value = if plan.workload.is_rate() {
        flows as f64 / elapsed.as_secs_f64()
    } else {
        median(times.into_iter().map(ms_per_unit))
    };
    Ok(Measurement { value, server_cpu_ms: ms_per_unit(cpu_used) / flows as f64, flows })
}

/// Keeps starting flows for `duration`, lets the last ones finish, and returns how long each flow
/// took.
async fn run_callers<E: Engine>(
    nodes: &Arc<[E]>,
    workload: Workload,
    duration: Duration,
) -> Result<Vec<Duration>> {
    let end = Instant::now() + duration;
    // Spawn the callers as tasks. If they ran directly in `block_on` on a multi-threaded runtime,
    // each reply from the server would cost an extra thread switch.
    let mut callers = JoinSet::new();
    for caller in 0..workload.callers() {
        let nodes = Arc::clone(nodes);
        callers.spawn(async move {
            let mut times = Vec::new();
            while times.is_empty() || Instant::now() < end {
                times.push(time_flow(&nodes, caller + times.len(), workload).await?);
            }
            anyhow::Ok(times)
        });
    }
    let mut times = Vec::new();
    while let Some(caller) = callers.join_next().await {
        times.extend(caller??);
    }
    Ok(times)
}

/// Runs one flow and returns how long it took. For a flow that receives signals, returns the sum of
/// the signals' latencies instead.
async fn time_flow<E: Engine>(nodes: &[E], turn: usize, workload: Workload) -> Result<Duration> {
    let (node, flow) = (&nodes[turn % NODES], workload.flow());
    let (result, time) = if let Flow::Signals(count) = flow {
        let (handle, mut time) = (node.start(flow).await?, Duration::ZERO);
        for n in 0..count as usize {
            let (message, arrival) = Message::new(workload.padding_bytes());
            sleep(workload.signal_pause()).await;
            let sent = Instant::now();
            nodes[(turn + n) % NODES].signal(&handle, &message).await?;
            time += arrival.await? - sent;
        }
        (node.result(handle).await?, time)
    } else {
        let began = Instant::now();
        (node.call(flow).await?, began.elapsed())
    };
    let expected = flow.expected_result();
    ensure!(result == expected, "a flow returned {result} instead of {expected}");
    Ok(time)
}
