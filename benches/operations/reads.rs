//! Times the requests behind the overview and the job lists.

use std::time::{Duration, Instant};

use meshwork_bench_support::median::median;
use serde::Serialize;
use serde_json::Value;

use crate::cluster::{Dashboards, milliseconds};
use crate::database::Database;
use crate::http;

const REQUESTS: &[&str] = &[
    "overview",
    "jobs",
    "jobs?status=due&queue=exports",
    "jobs?status=dead&tenant=tenant-42",
    "jobs?status=dead&error=status%20502",
    "jobs?status=dead&queue=imports",
    "jobs?arguments=no-such-customer",
    "jobs/count?status=due&queue=exports",
    "jobs/groups",
];
/// A customer's page of runs.
const RUNS: &[&str] = &[
    "jobs?tenant=large&top_level=true&newest_first=true&limit=20",
    "jobs?tenant=rare&top_level=true&newest_first=true&limit=20",
    "jobs?tenant=large&top_level=true&newest_first=true&limit=20&status=dead",
    "jobs?tenant=rare&top_level=true&newest_first=true&limit=20&status=dead",
    "jobs?tenant=large&top_level=true&newest_first=true&limit=20&status=running",
    "jobs?tenant=large&top_level=true&newest_first=true&limit=20&status=succeeded",
    "jobs?tenant=large&top_level=true&newest_first=true&limit=20&status=due",
];
const REPEATS: usize = 7;

#[derive(Serialize)]
pub(crate) struct Read {
    request: &'static str,
    median_ms: f64,
    /// The time of the slowest request. That may be the first request, which finds nothing cached.
    slowest_ms: f64,
    /// Whether the response says that it is an estimate or was cut short.
    is_partial: bool,
    /// The longest time from a job's enqueue to its outcome during these requests.
    slowest_job_ms: f64,
}

fn is_partial(response: &Value) -> bool {
    response["cut_short"] == true
        || response["totals"]["estimated"].as_array().is_some_and(|it| !it.is_empty())
        || response["count"].is_number() && !response["next"].is_null()
        || response["actors"].as_array().is_some_and(|it| it.len() < 50)
            && !response["next"].is_null()
}

pub(crate) async fn run(database: &Database) -> Vec<Read> {
    time(Dashboards::start(database.store()).await, REQUESTS, &[]).await
}

pub(crate) async fn run_tenant_pages(database: &Database) -> Vec<Read> {
    time(Dashboards::start(database.store()).await, RUNS, &[]).await
}

/// Times `requests`, with their placeholders replaced by `values`, and then stops the nodes.
pub(crate) async fn time(
    cluster: Dashboards,
    requests: &[&'static str],
    values: &[(&str, String)],
) -> Vec<Read> {
    println!(
        "{:>11}{:>12}{:>9}{:>16}  GET",
        "median ms", "slowest ms", "partial", "slowest job ms"
    );
    let mut reads = Vec::new();
    for &request in requests {
        let path = values
            .iter()
            .fold(request.to_owned(), |path, (name, value)| path.replace(*name, value));
        let (mut times, mut response) = (Vec::new(), Value::Null);
        let asking = async {
            for _ in 0..REPEATS {
                // Pause as a person would, because a node throttles back-to-back requests.
                tokio::time::sleep(Duration::from_millis(400)).await;
                let began = Instant::now();
                response = http::get(cluster.pages[0], &path).await;
                times.push(milliseconds(began));
            }
        };
        let ((), jobs) = cluster.probe(asking).await;
        let read = Read {
            request,
            slowest_ms: times.iter().copied().fold(0.0, f64::max),
            median_ms: median(times),
            is_partial: is_partial(&response),
            slowest_job_ms: jobs[jobs.len() - 1],
        };
        let Read { median_ms, slowest_ms, is_partial, slowest_job_ms, .. } = read;
        println!(
            "{median_ms:>11.1}{slowest_ms:>12.1}{is_partial:>9}{slowest_job_ms:>16.1}  {request}"
        );
        reads.push(read);
    }
    let overview = http::get(cluster.pages[0], "overview").await;
    println!("the overview's totals: {}", overview["totals"]);
    cluster.stop().await;
    reads
}
