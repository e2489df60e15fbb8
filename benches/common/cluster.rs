//! A mesh of several nodes in this process.

use std::ops::{Deref, Range};
use std::time::{Duration, Instant};

use actix_rt::time::sleep;
use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork::{MeshBuilder, Signal};
use meshwork_test_support::postgres::Server;
use serde::{Deserialize, Serialize};

pub const NODES: usize = 4;

#[derive(Serialize, Deserialize)]
pub struct NoOp;

impl Job for NoOp {
    const NAME: &'static str = "no-op";
    type Output = ();
}

impl Signal for NoOp {
    const NAME: &'static str = "go";
}

/// Creates a database, and returns its URL.
pub fn database(server: &Server) -> String {
    let name = format!("bench_{}", fastrand::u32(..));
    server.create(&name, None);
    server.tcp_url(&name)
}

pub fn builder(name: &str, db: &str) -> MeshBuilder {
    let store =
        if db.contains("://") { Store::postgres(db).expect("a URL") } else { Store::sqlite(db) };
    Mesh::builder(name).bind("127.0.0.1:0").store(store).job(async |NoOp| Ok(()))
}

/// Returns `true` if `part` is named on the command line. If no part is named, returns
/// `is_default`.
pub fn is_chosen(part: &str, is_default: bool) -> bool {
    let names: Vec<_> = std::env::args().skip(1).filter(|it| !it.starts_with('-')).collect();
    names.iter().any(|it| it == part) || is_default && names.is_empty()
}

/// Returns the heap and stack memory of this process.
pub fn resident_mb() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let kib = status.lines().find_map(|line| line.strip_circumfix("RssAnon:", "kB"));
    kib.and_then(|it| it.trim().parse::<f64>().ok()).expect("a size") / 1_024.0
}

pub struct Cluster(Vec<Mesh>);

impl Deref for Cluster {
    type Target = [Mesh];

    fn deref(&self) -> &[Mesh] {
        &self.0
    }
}

impl Cluster {
    /// Starts `count` nodes, with the first one as the seed of the others.
    pub async fn of(count: usize, builder: impl Fn(usize) -> MeshBuilder) -> Self {
        let mut nodes: Vec<Mesh> = Vec::new();
        for n in 0..count {
            let seed = nodes.first().map(|seed| seed.gossip_addr().to_string());
            nodes.push(builder(n).seeds(seed).start().await.expect("a node starts"));
        }
        Self(nodes)
    }

    /// Starts [`NODES`] nodes with default settings, and waits for their hash ring to stabilize.
    pub async fn start(db: &str, register: fn(MeshBuilder) -> MeshBuilder) -> Self {
        let cluster = Self::of(NODES, |n| register(builder(&format!("node-{n}"), db))).await;
        sleep(Duration::from_secs(2)).await;
        cluster
    }

    /// Returns the jobs per second from the start of `enqueue` until `jobs` more have succeeded.
    pub async fn rate(&self, jobs: usize, enqueue: impl Future) -> f64 {
        let done = || self.0.iter().map(|node| node.metrics().jobs_succeeded).sum::<u64>();
        let (began, goal) = (Instant::now(), done() + jobs as u64);
        enqueue.await;
        while done() < goal {
            assert!(
                began.elapsed().as_secs() < 300,
                "{} of {jobs} jobs did not run",
                goal - done()
            );
            sleep(Duration::from_millis(5)).await;
        }
        jobs as f64 / began.elapsed().as_secs_f64()
    }

    /// Enqueues jobs in batches, and returns how many of them succeed per second.
    pub async fn backlog<J: Job>(
        &self,
        jobs: Range<usize>,
        make: impl Fn(usize) -> Enqueue<J>,
    ) -> f64 {
        self.rate(jobs.len(), self.enqueue(jobs, make)).await
    }

    /// Enqueues jobs in batches, round-robin across the nodes.
    pub async fn enqueue<J: Job>(&self, jobs: Range<usize>, make: impl Fn(usize) -> Enqueue<J>) {
        for (first, node) in jobs.clone().step_by(500).zip(self.iter().cycle()) {
            let batch = (first..jobs.end.min(first + 500)).map(&make);
            node.enqueue_all(batch).await.expect("jobs are accepted");
        }
    }

    pub async fn stop(self) {
        self.shutdown(Duration::from_secs(1)).await;
    }

    pub async fn shutdown(self, deadline: Duration) {
        join_all(self.iter().map(|node| node.shutdown(deadline))).await;
    }
}
