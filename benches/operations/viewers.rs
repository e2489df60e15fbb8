//! Measures what ten open pages and a scrape of each node every 5 s cost.
//!
//! The throughput of no-op jobs varies by more than that cost, so the CPU time that the viewers cause on
//! an idle mesh is measured too.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use crate::cluster::{Cluster, job};
use crate::database::Database;
use crate::http;
use crate::median::median;

const PAGES: u32 = 10;
/// How often an open page requests the overview.
const REFRESH: Duration = Duration::from_secs(2);
/// Three of the pages show these lists, and reload them as often as a scrape happens.
const LISTS: [&str; 3] = [
    "GET /api/v1/jobs",
    "GET /api/v1/jobs?status=dead",
    "GET /api/v1/jobs?status=due&queue=exports",
];
const SCRAPE: Duration = Duration::from_secs(5);
const CALLERS: usize = 8;
const BATCH: usize = 64;

#[derive(Serialize)]
pub(crate) struct Cost {
    /// Jobs per second without viewers.
    jobs_per_s: f64,
    /// The throughput with viewers relative to none, for each pair of runs.
    ratios: Vec<f64>,
    /// The CPU time that viewers add to the nodes and the database, as a share of one core.
    cpu_share: f64,
}

async fn repeat(page: SocketAddr, request: &str, first_after: Duration, every: Duration) {
    tokio::time::sleep(first_after).await;
    loop {
        tokio::join!(http::text(page, request, ""), tokio::time::sleep(every));
    }
}

async fn watch(pages: &[SocketAddr]) {
    let open = (0..PAGES).map(|nth| {
        let page = pages[nth as usize % pages.len()];
        repeat(page, "GET /api/v1/overview", REFRESH * nth / PAGES, REFRESH)
    });
    let scrapes = pages.iter().map(|page| repeat(*page, "GET /metrics", Duration::ZERO, SCRAPE));
    let lists = LISTS.map(|list| repeat(pages[0], list, REFRESH, SCRAPE));
    join_all(open.chain(scrapes).chain(lists)).await;
}

/// Each run has new nodes, because a node goes on counting for a while after its last viewer.
async fn jobs_per_s(database: &Database, is_watched: bool, window: Duration) -> f64 {
    let cluster = Cluster::start(database.store()).await;
    let began = Instant::now();
    let callers = join_all(cluster.nodes.iter().cycle().take(CALLERS).map(async |node| {
        let mut jobs = 0;
        while began.elapsed() < window {
            let tickets = node.enqueue_all((0..BATCH).map(|_| job())).await;
            let tickets = tickets.expect("the jobs are accepted");
            let outcomes = join_all(tickets.iter().map(|ticket| node.outcome(ticket))).await;
            jobs += outcomes.iter().flatten().count();
        }
        jobs
    }));
    let jobs: usize = tokio::select! {
        jobs = callers => jobs.iter().sum(),
        () = watch(&cluster.pages), if is_watched => unreachable!("viewers never stop"),
    };
    let rate = jobs as f64 / began.elapsed().as_secs_f64();
    cluster.stop().await;
    rate
}

async fn cpu_share(database: &Database, window: Duration) -> f64 {
    let cluster = Cluster::start(database.store()).await;
    let used = || {
        let own = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
        own.expect("CPU time is positive") + database.server_cpu()
    };
    let share = async |is_watched: bool, window: Duration| {
        let before = used();
        tokio::select! {
            () = tokio::time::sleep(window) => {}
            () = watch(&cluster.pages), if is_watched => {}
        }
        used().saturating_sub(before).div_duration_f64(window)
    };
    // Starting nodes, and returning the space of deleted jobs, take a few seconds.
    tokio::time::sleep(window / 2).await;
    let idle = share(false, window / 4).await;
    let added = share(true, window).await - idle;
    cluster.stop().await;
    added
}

pub(crate) async fn run(database: &Database, is_quick: bool) -> Cost {
    let (pairs, window) = if is_quick { (1, SCRAPE / 5) } else { (8, SCRAPE) };
    let cpu_share = cpu_share(database, 4 * window).await;
    println!("CPU time of viewers: {:.1} % of one core", 100.0 * cpu_share);
    let (mut unwatched, mut ratios) = (Vec::new(), Vec::new());
    for pair in 0..pairs {
        // The order alternates, because the store grows from run to run.
        let mut rates = [0.0; 2];
        for is_watched in [pair % 2 == 0, pair % 2 == 1] {
            let rate = jobs_per_s(database, is_watched, window).await;
            eprintln!("  {rate:.0} jobs/s {} viewers", if is_watched { "with" } else { "without" });
            rates[usize::from(is_watched)] = rate;
        }
        unwatched.push(rates[0]);
        ratios.push(rates[1] / rates[0]);
    }
    let (jobs_per_s, ratio) = (median(unwatched), median(ratios.iter().copied()));
    println!(
        "throughput with viewers: {ratio:.3} of {jobs_per_s:.0} jobs/s; all pairs: {ratios:.3?}"
    );
    Cost { jobs_per_s, ratios, cpu_share }
}
