//! Keeps per-customer data cached by giving each job its customer as a key.
//!
//! Each job needs a price list that takes 50 ms to load. There are 2,000 customers, and each of the
//! eight nodes can cache 400 lists. Without keys, every node sees every customer and keeps evicting
//! lists. With keys, each node sees an eighth of the customers, and their lists fit.
//!
//! Run it with `cargo run --release --example key_cache [JOBS]`.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use actix::clock::sleep;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

const NODES: usize = 8;
const CUSTOMERS: usize = 2_000;
const CACHE_SIZE: usize = 400;

#[derive(Serialize, Deserialize)]
struct Quote {
    customer: usize,
}

impl Job for Quote {
    const NAME: &'static str = "quote";
    type Output = ();
}

/// One node's cache: the customers whose lists are loaded, least recently used first.
struct PriceLists {
    loaded: Mutex<VecDeque<usize>>,
    loads: Arc<AtomicUsize>,
}

impl PriceLists {
    /// Marks a list as recently used, and returns whether it is cached.
    fn touch(&self, customer: usize) -> bool {
        let mut loaded = self.loaded.lock().expect("no holder panics");
        let found = loaded.iter().position(|it| *it == customer).and_then(|at| loaded.remove(at));
        loaded.extend(found);
        found.is_some()
    }

    async fn load(&self, customer: usize) {
        self.loads.fetch_add(1, Ordering::Relaxed);
        sleep(Duration::from_millis(50)).await;
        let mut loaded = self.loaded.lock().expect("no holder panics");
        loaded.retain(|it| *it != customer);
        loaded.push_back(customer);
        if loaded.len() > CACHE_SIZE {
            loaded.pop_front();
        }
    }
}

async fn quote(job: Quote, lists: Data<PriceLists>) -> Result<(), JobError> {
    if !lists.touch(job.customer) {
        lists.load(job.customer).await;
    }
    sleep(Duration::from_millis(5)).await;
    Ok(())
}

#[actix::main]
async fn main() -> anyhow::Result<()> {
    let jobs = std::env::args().nth(1).map_or(Ok(20_000), |jobs| jobs.parse())?;
    run("without keys", false, jobs).await?;
    run("with keys", true, jobs).await
}

async fn run(label: &str, has_keys: bool, jobs: usize) -> anyhow::Result<()> {
    let (folder, loads) = (tempfile::tempdir()?, Arc::new(AtomicUsize::new(0)));
    let mut nodes: Vec<Mesh> = Vec::new();
    for n in 0..NODES {
        let node = Mesh::builder(format!("node-{n}"))
            .store(Store::sqlite(folder.path().join("jobs.db")))
            .seeds(nodes.first().map(|seed| seed.gossip_addr().to_string()))
            .slots(8)
            .data(PriceLists { loaded: Mutex::default(), loads: loads.clone() })
            .job(quote);
        nodes.push(node.start().await?);
    }
    while nodes.iter().any(|node| node.hash_ring().len() < NODES) {
        sleep(Duration::from_millis(20)).await;
    }

    let started = Instant::now();
    for customers in customers(jobs).chunks(1_000) {
        let batch = customers.iter().map(|&customer| {
            let job = Enqueue::new(&Quote { customer });
            if has_keys { job.key(format!("customer/{customer}")) } else { job }
        });
        nodes[0].enqueue_all(batch).await?;
    }
    while nodes.iter().map(|node| node.metrics().jobs_succeeded).sum::<u64>() < jobs as u64 {
        sleep(Duration::from_millis(10)).await;
    }
    let per_second = jobs as f64 / started.elapsed().as_secs_f64();
    let hits = 100.0 * (1.0 - loads.load(Ordering::Relaxed) as f64 / jobs as f64);
    println!("{label}: {hits:.0} % cache hits, {per_second:.0} jobs per second");
    for node in nodes {
        node.shutdown(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// Draws customers from a Zipf distribution, in which a few have many jobs and most have few.
fn customers(jobs: usize) -> Vec<usize> {
    let mut total = 0.0;
    let add = |rank: usize| {
        total += (rank as f64).powf(-0.9);
        total
    };
    let sums: Vec<f64> = (1..=CUSTOMERS).map(add).collect();
    let mut rng = fastrand::Rng::with_seed(1);
    let points = std::iter::repeat_with(|| rng.f64() * total).take(jobs);
    points.map(|point| sums.partition_point(|sum| *sum < point)).collect()
}
