//! Four nodes with default settings in this process, on a new database.

use std::ops::Range;
use std::time::{Duration, Instant};

use actix_rt::time::sleep;
use futures_util::future::join_all;
use meshwork::MeshBuilder;
use meshwork::prelude::*;
use meshwork_test_support::postgres::Server;
use serde::{Deserialize, Serialize};

pub(crate) const NODES: usize = 4;

#[derive(Serialize, Deserialize)]
pub(crate) struct NoOp;

impl Job for NoOp {
    const NAME: &'static str = "no-op";
    type Output = ();
}

/// Creates a database, and returns its URL.
pub(crate) fn database(server: &Server) -> String {
    let name = format!("bench_{}", fastrand::u32(..));
    server.create(&name, None);
    server.tcp_url(&name)
}

pub(crate) fn builder(name: &str, db: &str) -> MeshBuilder {
    let store =
        if db.contains("://") { Store::postgres(db).expect("a URL") } else { Store::sqlite(db) };
    Mesh::builder(name).bind("127.0.0.1:0").store(store).job(async |NoOp| Ok(()))
}

/// Returns whether a part is named on the command line, or is a default and none is named.
pub(crate) fn is_chosen(part: &str, is_default: bool) -> bool {
    let names: Vec<_> = std::env::args().skip(1).filter(|it| !it.starts_with('-')).collect();
    names.iter().any(|it| it == part) || is_default && names.is_empty()
}

/// Returns the heap and stack memory of this process.
pub(crate) fn resident_mb() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"));
    kib.and_then(|it| it.trim().parse::<f64>().ok()).expect("a size") / 1_024.0
}

pub(crate) struct Cluster(pub(crate) Vec<Mesh>);

impl Cluster {
    pub(crate) async fn start(db: &str, register: fn(MeshBuilder) -> MeshBuilder) -> Self {
        let mut nodes: Vec<Mesh> = Vec::new();
        for n in 0..NODES {
            let node = register(builder(&format!("node-{n}"), db));
            let seeds: Vec<_> = nodes.iter().map(|seed| seed.gossip_addr().to_string()).collect();
            nodes.push(node.seeds(seeds).start().await.expect("a node starts"));
        }
        // The ring settles.
        sleep(Duration::from_secs(2)).await;
        Self(nodes)
    }

    /// Returns the jobs per second from the start of `enqueue` until `jobs` more have succeeded.
    pub(crate) async fn rate(&self, jobs: usize, enqueue: impl Future) -> f64 {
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

    /// Returns the rate of jobs that are enqueued in batches.
    pub(crate) async fn backlog<J: Job>(
        &self,
        jobs: Range<usize>,
        make: impl Fn(usize) -> Enqueue<J>,
    ) -> f64 {
        let enqueue = async {
            for (first, node) in jobs.clone().step_by(500).zip(self.0.iter().cycle()) {
                node.enqueue_all((first..jobs.end.min(first + 500)).map(&make))
                    .await
                    .expect("accepted");
            }
        };
        self.rate(jobs.len(), enqueue).await
    }

    pub(crate) async fn stop(self) {
        join_all(self.0.iter().map(|node| node.shutdown(Duration::from_secs(1)))).await;
    }
}
