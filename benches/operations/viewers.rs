//! Measures the cost of ten open dashboard pages, plus a scrape of each node every 5 s.
//!
//! The throughput of no-op jobs varies by far more than that cost from one second to the next. One
//! mesh therefore runs jobs without a break, and the viewers send each second's requests together
//! in one short interval, the *watched slice*. The reads and counts that nodes make for the
//! overview keep their usual frequency, but also happen only in that slice. The cost is the
//! shortfall in jobs during the slice, compared with the time before and after it.

use std::cell::Cell;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use meshwork::Mesh;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use tokio::time::sleep;

use crate::cluster::{Dashboards, job};
use crate::database::Database;
use crate::http;

const PAGES: usize = 10;
/// How often an open page requests the overview.
const REFRESH_S: usize = 2;
/// Three of the open pages show these job lists, and reload them every `SCRAPE_S` seconds.
const LISTS: [&str; 3] = [
    "GET /api/v1/jobs",
    "GET /api/v1/jobs?status=dead",
    "GET /api/v1/jobs?status=due&queue=exports",
];
const SCRAPE_S: usize = 5;
/// The minimum length of a watched slice, the interval in which viewers are active. A count of the
/// store's jobs or a slow request extends it.
const WATCHED: Duration = Duration::from_millis(250);
/// The pause between watched slices. On average, a slice and a pause add up to one second.
const PAUSE_MS: RangeInclusive<u64> = 500..=1_000;
const WARM_UP_S: usize = 10;
const CALLERS: usize = 8;
const BATCH: usize = 64;

#[derive(Serialize)]
pub(crate) struct Cost {
    /// Jobs per second without viewers.
    jobs_per_s: f64,
    /// The throughput with viewers relative to none.
    ratio: f64,
    /// Half the width of the ratio's 95 % confidence interval.
    margin: f64,
    /// The CPU time that viewers add to idle nodes and their database, as a share of one core.
    cpu_share: f64,
}

/// Returns the requests that viewers send in the `nth` second.
fn requests(pages: &[SocketAddr], nth: usize) -> Vec<(SocketAddr, &'static str)> {
    let open = (0..PAGES).filter(|page| (nth + page / pages.len()).is_multiple_of(REFRESH_S));
    let open = open.map(|page| (pages[page % pages.len()], "GET /api/v1/overview"));
    let scrapes = pages.iter().map(|page| (*page, "GET /metrics"));
    let rare = scrapes.chain(LISTS.map(|list| (pages[0], list))).enumerate();
    let rare = rare.filter(|(at, _)| (nth + at).is_multiple_of(SCRAPE_S));
    open.chain(rare.map(|(_, request)| request)).collect()
}

/// Sends the requests of the `nth` second, and waits until all work that they cause is done.
async fn watch(cluster: &Dashboards, nth: usize) {
    let requests = requests(&cluster.pages, nth).into_iter();
    let sent = join_all(requests.map(|(page, request)| http::text(page, request, "")));
    tokio::join!(sent, sleep(WATCHED));
    join_all(cluster.nodes.iter().map(|node| node.overviews().unwatch())).await;
}

/// The growth of a counter over one interval.
#[derive(Clone, Copy)]
struct Slice {
    growth: f64,
    seconds: f64,
}

impl Slice {
    async fn of(reading: impl Fn() -> f64, time: impl Future<Output = ()>) -> Self {
        let (before, began) = (reading(), Instant::now());
        time.await;
        Self { growth: reading() - before, seconds: began.elapsed().as_secs_f64() }
    }
}

/// The effect of viewers on the growth of a counter. All fields are per second.
struct Effect {
    unwatched: f64,
    added: f64,
    /// Two standard errors of `added`.
    margin: f64,
}

async fn effect(cluster: &Dashboards, seconds: usize, reading: impl Fn() -> f64) -> Effect {
    // Warm up: nodes take a few seconds to start, and to free the disk space of deleted jobs.
    for nth in 0..seconds.min(WARM_UP_S) {
        tokio::join!(watch(cluster, nth), sleep(Duration::from_secs(1)));
    }
    // The pauses vary, so that the slices do not synchronize with the nodes' timers.
    let mut rng = fastrand::Rng::with_seed(1);
    let mut pause = || sleep(Duration::from_millis(rng.u64(PAUSE_MS)));
    let (mut pauses, mut watched) = (vec![Slice::of(&reading, pause()).await], Vec::new());
    for nth in 0..seconds {
        watched.push(Slice::of(&reading, watch(cluster, nth)).await);
        pauses.push(Slice::of(&reading, pause()).await);
    }
    let rate = |slices: &[Slice]| {
        let sum = |of: fn(&Slice) -> f64| slices.iter().map(of).sum::<f64>();
        sum(|it| it.growth) / sum(|it| it.seconds)
    };
    // Each watched slice contains one second's worth of the viewers' work, and is compared with the
    // pauses before and after it.
    let excess = |(it, around): (&Slice, &[Slice])| it.growth - it.seconds * rate(around);
    let excess: Vec<f64> = watched.iter().zip(pauses.windows(2)).map(excess).collect();
    let n = excess.len() as f64;
    let added = excess.iter().sum::<f64>() / n;
    let variance = excess.iter().map(|it| (it - added).powi(2)).sum::<f64>() / (n - 1.0);
    Effect { unwatched: rate(&pauses), added, margin: 2.0 * (variance / n).sqrt() }
}

async fn run_jobs(node: &Mesh, finished: &Cell<usize>) {
    loop {
        let tickets = node.enqueue_all((0..BATCH).map(|_| job())).await;
        let tickets = tickets.expect("the jobs are accepted");
        let outcomes = join_all(tickets.iter().map(|ticket| node.outcome(ticket))).await;
        finished.set(finished.get() + outcomes.iter().flatten().count());
    }
}

pub(crate) async fn run(database: &Database, is_quick: bool) -> Cost {
    let (idle_s, busy_s) = if is_quick { (2, 2) } else { (30, 180) };
    let cluster = Dashboards::start(database.store()).await;
    let cpu_seconds = || {
        let own = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
        (own.expect("CPU time is positive") + database.server_cpu()).as_secs_f64()
    };
    let cpu_share = effect(&cluster, idle_s, cpu_seconds).await.added;
    println!("CPU time of viewers on an idle mesh: {:.1} % of one core", 100.0 * cpu_share);

    let finished = Cell::new(0);
    let callers = cluster.nodes.iter().cycle().take(CALLERS).map(|node| run_jobs(node, &finished));
    let jobs = tokio::select! {
        jobs = effect(&cluster, busy_s, || finished.get() as f64) => jobs,
        _ = join_all(callers) => unreachable!("the callers never stop"),
    };
    cluster.stop().await;
    let jobs_per_s = jobs.unwatched;
    let (ratio, margin) = (1.0 + jobs.added / jobs_per_s, jobs.margin / jobs_per_s);
    println!("throughput with viewers: {ratio:.3} ± {margin:.3} of {jobs_per_s:.0} jobs/s");
    Cost { jobs_per_s, ratio, margin, cpu_share }
}
