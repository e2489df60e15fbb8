//! Two nodes that each serve a dashboard, and a probe that times jobs on them.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use meshwork::MeshBuilder;
use meshwork::prelude::*;
use meshwork::web::{Access, Dashboard, Listener, Serving, serve};
use meshwork_bench_support::cluster::Cluster;
use serde::{Deserialize, Serialize};

use crate::http::TOKEN;

#[derive(Serialize, Deserialize)]
pub(crate) struct ProbeJob {
    pub(crate) customer: String,
}

impl Job for ProbeJob {
    const NAME: &'static str = "call";
    type Output = ();
}

pub(crate) fn job() -> Enqueue<ProbeJob> {
    Enqueue::new(&ProbeJob { customer: "probe".into() })
}

pub(crate) struct Dashboards {
    pub(crate) nodes: Cluster,
    pub(crate) pages: Vec<SocketAddr>,
    servers: Vec<Serving>,
}

impl Dashboards {
    pub(crate) async fn start(store: Store) -> Self {
        Self::start_with(store, |node| node).await
    }

    pub(crate) async fn start_with(store: Store, register: fn(MeshBuilder) -> MeshBuilder) -> Self {
        let builder = |n: usize| {
            register(Mesh::builder(["a", "b"][n]))
                .store(store.clone())
                .job(async |_: ProbeJob| Ok::<_, JobError>(()))
        };
        let nodes = Cluster::of(2, builder).await;
        let serve_dashboard = |node| {
            let access = Access::token(TOKEN).expect("a valid token");
            let listener = Listener::bind("127.0.0.1:0", &access).expect("a free port");
            let dashboard = Dashboard::new(node, access).expect("a dashboard");
            serve(&dashboard, listener).expect("a server")
        };
        let servers: Vec<_> = nodes.iter().map(serve_dashboard).collect();
        Self { nodes, pages: servers.iter().map(Serving::address).collect(), servers }
    }

    /// Runs `work` while enqueueing and awaiting one job at a time, alternating between the nodes.
    /// Returns the output of `work` and the jobs' sorted latencies in milliseconds.
    pub(crate) async fn probe<T>(&self, work: impl Future<Output = T>) -> (T, Vec<f64>) {
        let is_done = Cell::new(false);
        let working = async {
            let output = work.await;
            is_done.set(true);
            output
        };
        let probing = async {
            let mut times = Vec::new();
            while !is_done.get() || times.is_empty() {
                let (node, began) = (&self.nodes[times.len() % self.nodes.len()], Instant::now());
                let ticket = node.enqueue(job()).await.expect("the job is accepted");
                node.outcome(&ticket).await.expect("an outcome");
                times.push(milliseconds(began));
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            times.sort_by(f64::total_cmp);
            times
        };
        tokio::join!(working, probing)
    }

    pub(crate) async fn stop(self) {
        drop(self.servers);
        self.nodes.shutdown(Duration::from_secs(5)).await;
    }
}

pub(crate) fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}
