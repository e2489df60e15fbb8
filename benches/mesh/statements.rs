//! Measures database statements per job, with a mesh and with polling alone. Also measures the age
//! of the load reports that steals are based on.
//!
//! PostgreSQL's `pg_stat_statements` counts every statement that clients send, including `BEGIN`,
//! `COMMIT`, lease renewals and polls. Two nodes receive 600 jobs per second in batches of 60. Each
//! job takes 20 ms, and each node has 4 slots.

use std::time::Duration;

use futures_util::future::join_all;
use meshwork::monitoring::Histogram;
use meshwork::prelude::*;
use meshwork_test_support::postgres::Server;

use crate::nap::{Nap, nap, sees};

const BATCHES: usize = 60;
const BATCH_JOBS: usize = 60;

/// The way that nodes find work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkSource {
    /// A mesh with default settings.
    Mesh,
    /// Each idle node polls the database at this interval. There is no gossip, stealing or
    /// prefetching.
    Polling(Duration),
}

pub(crate) struct Measured {
    pub(crate) statements_per_job: f64,
    pub(crate) waits: Histogram,
    pub(crate) load_ages: Histogram,
}

pub(crate) fn server() -> Server {
    let server = Server::start(false);
    server.ask("postgres", "ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements");
    server.ask("postgres", "ALTER SYSTEM SET max_connections = 800");
    server.stop(false);
    server.restart();
    server.ask("postgres", "CREATE EXTENSION pg_stat_statements");
    server
}

pub(crate) async fn measure(server: &Server, count: usize, way: WorkSource) -> Measured {
    let database = format!("run_{}", fastrand::u32(..));
    server.create(&database, None);
    let mut nodes: Vec<Mesh> = Vec::new();
    for n in 0..count {
        let store = Store::postgres(&server.url(&database)).expect("a URL");
        let node = Mesh::builder(format!("node-{n}")).store(store).slots(4).job(nap);
        let node = match way {
            WorkSource::Mesh => {
                node.seeds(nodes.first().map(|seed| seed.gossip_addr().to_string()))
            }
            WorkSource::Polling(interval) => node.stealing(false).buffer(4).poll_interval(interval),
        };
        let node = node.placement(Placement::default().tenant_arbiters(1));
        nodes.push(node.start().await.expect("a node starts"));
    }
    if way == WorkSource::Mesh {
        join_all(nodes.iter().map(|node| sees(node, count))).await;
    }
    server.ask("postgres", "SELECT pg_stat_statements_reset()");
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    for batch in 0..BATCHES {
        ticks.tick().await;
        let jobs = (0..BATCH_JOBS).map(|_| Enqueue::new(&Nap { us: 20_000 }));
        nodes[batch % 2].enqueue_all(jobs).await.expect("jobs are accepted");
    }
    // Watch the counters, because awaiting outcomes would query the database.
    let jobs = (BATCHES * BATCH_JOBS) as u64;
    while nodes.iter().map(|node| node.metrics().jobs_succeeded).sum::<u64>() < jobs {
        ticks.tick().await;
    }
    let statements = server.ask("postgres", "SELECT sum(calls) FROM pg_stat_statements");
    let statements_per_job = statements.trim().parse::<f64>().expect("a number") / jobs as f64;
    let (mut waits, mut load_ages) = (Histogram::default(), Histogram::default());
    for activity in nodes.iter().map(|node| node.sample().activity.jobs) {
        activity.tenants.iter().for_each(|(_, flow)| waits.merge(&flow.waits));
        load_ages.merge(&activity.load_ages);
    }
    join_all(nodes.iter().map(|node| node.shutdown(Duration::from_secs(1)))).await;
    eprintln!("{count} nodes, {way:?}: {statements_per_job:.2} statements per job");
    Measured { statements_per_job, waits, load_ages }
}
