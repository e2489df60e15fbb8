//! Runs the `cache` scenario on one library: jobs that need a per-key value which is slow to load.

use std::collections::{BTreeMap, HashMap};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, sleep_until, timeout};

use crate::jobs::BATCH;

/// The number of nodes.
pub const NODES: usize = 8;
/// The number of distinct cache keys. Their values fit into the caches of all nodes together, but
/// not into one node's cache.
pub const KEYS: usize = 2_000;
/// The number of values that each node caches.
pub const CACHE_SIZE: usize = 400;
/// The exponent of the keys' Zipf distribution.
const SKEW: f64 = 0.9;
/// The time to load a value that is not cached.
const LOAD: Duration = Duration::from_millis(50);
/// The time that a job takes once it has its value.
const WORK: Duration = Duration::from_millis(5);
/// The number of jobs that arrive every [`TICK`] during the steady load, in which latency is
/// measured.
const JOBS_PER_TICK: usize = 10;
const TICK: Duration = Duration::from_millis(10);

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
static STATE: LazyLock<Mutex<State>> = LazyLock::new(Mutex::default);

/// One measurement.
#[derive(Args, Debug)]
pub struct Plan {
    /// An empty PostgreSQL database.
    pub url: String,
    /// The size of the backlog. The warm-up has half as many jobs, and the steady load a sixth.
    pub jobs: usize,
}

/// The results of one measurement.
#[derive(Debug, Deserialize, Serialize)]
pub struct Figures {
    /// The throughput under the backlog.
    pub jobs_per_s: f64,
    /// The share of cache hits under the backlog.
    pub backlog_hits: f64,
    /// The share of cache hits under the steady load.
    pub steady_hits: f64,
    /// The median time from enqueue to completion under the steady load.
    pub p50_ms: f64,
    /// The 99th percentile of the time from enqueue to completion under the steady load.
    pub p99_ms: f64,
}

/// A job's arguments.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Lookup {
    /// The key of the value that the job needs.
    pub key: usize,
    enqueued_us: u64,
}

impl Lookup {
    /// Does the job's work on the node with the index `node`.
    pub async fn run(&self, node: usize) {
        let is_hit = state().caches[node].touch(self.key);
        if !is_hit {
            sleep(LOAD).await;
            state().caches[node].insert(self.key);
        }
        sleep(WORK).await;
        let latency = EPOCH.elapsed().saturating_sub(Duration::from_micros(self.enqueued_us));
        state().finished.push((latency, is_hit));
    }
}

/// The nodes of one job queue library. Their handlers call [`Lookup::run`].
pub trait Queue {
    /// Enqueues jobs at the node with the index `node`.
    fn enqueue(&self, node: usize, jobs: Vec<Lookup>) -> impl Future<Output = Result<()>>;
}

#[derive(Default)]
struct State {
    caches: [Cache; NODES],
    /// The latency of each job of the current phase, and whether the job had a cache hit.
    finished: Vec<(Duration, bool)>,
}

fn state() -> MutexGuard<'static, State> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A cache that evicts the least recently used key.
#[derive(Default)]
struct Cache {
    used_at: HashMap<usize, u64>,
    by_use: BTreeMap<u64, usize>,
    uses: u64,
}

impl Cache {
    fn touch(&mut self, key: usize) -> bool {
        let is_hit = self.used_at.contains_key(&key);
        if is_hit {
            self.insert(key);
        }
        is_hit
    }

    fn insert(&mut self, key: usize) {
        self.uses += 1;
        if let Some(before) = self.used_at.insert(key, self.uses) {
            self.by_use.remove(&before);
        }
        self.by_use.insert(self.uses, key);
        if self.by_use.len() > CACHE_SIZE
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.used_at.remove(&oldest);
        }
    }
}

/// Returns an endless sequence of Zipf-distributed keys, which is the same for every library.
fn keys() -> impl Iterator<Item = usize> {
    let mut total = 0.0;
    let add = |rank: usize| {
        total += (rank as f64).powf(-SKEW);
        total
    };
    let sums: Vec<f64> = (1..=KEYS).map(add).collect();
    // Knuth's linear congruential generator, of which only the high bits are used.
    let next = |x: &u64| Some(x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    std::iter::successors(Some(1), next).map(move |x| {
        let point = (x >> 11) as f64 / (1_u64 << 53) as f64 * total;
        sums.partition_point(|sum| *sum < point)
    })
}

fn lookups(keys: &[usize]) -> Vec<Lookup> {
    let enqueued_us = EPOCH.elapsed().as_micros() as u64;
    keys.iter().map(|&key| Lookup { key, enqueued_us }).collect()
}

/// Waits for the jobs of a phase, and returns their cache hit rate and their sorted latencies.
async fn finish(jobs: usize) -> Result<(f64, Vec<Duration>)> {
    let all = async {
        while state().finished.len() < jobs {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(120), all).await.context("the jobs did not finish in 2 minutes")?;
    let mut finished = std::mem::take(&mut state().finished);
    finished.sort_unstable();
    let hits = finished.iter().filter(|(_, is_hit)| *is_hit).count() as f64 / finished.len() as f64;
    Ok((hits, finished.into_iter().map(|(latency, _)| latency).collect()))
}

/// Runs the scenario on started nodes, and prints the figures as one line of JSON.
///
/// The caches are in a static, so call this only once per process.
pub async fn measure(plan: &Plan, queue: &impl Queue) -> Result<()> {
    let mut keys = keys();
    let mut backlog = async |jobs: usize| {
        let (keys, started) = (keys.by_ref().take(jobs).collect::<Vec<_>>(), Instant::now());
        for batch in keys.chunks(BATCH) {
            queue.enqueue(0, lookups(batch)).await?;
        }
        let (hits, _) = finish(jobs).await?;
        anyhow::Ok((hits, jobs as f64 / started.elapsed().as_secs_f64()))
    };
    backlog(plan.jobs.div_ceil(2)).await?;
    let (backlog_hits, jobs_per_s) = backlog(plan.jobs).await?;

    // Enqueue on a fixed schedule, so that a slow enqueue does not delay the next one.
    let keys: Vec<_> = keys.take(plan.jobs.div_ceil(6)).collect();
    let started = tokio::time::Instant::now();
    let tick = async |(nth, keys): (usize, &[usize])| {
        sleep_until(started + TICK * nth as u32).await;
        queue.enqueue(nth % NODES, lookups(keys)).await
    };
    try_join_all(keys.chunks(JOBS_PER_TICK).enumerate().map(tick)).await?;
    let (steady_hits, latencies) = finish(keys.len()).await?;
    let ms = |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e3;
    let figures = Figures { jobs_per_s, backlog_hits, steady_hits, p50_ms: ms(50), p99_ms: ms(99) };
    println!("{}", serde_json::to_string(&figures)?);
    Ok(())
}
