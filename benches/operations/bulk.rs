//! Retries, cancels and deletes many jobs, and times other jobs meanwhile.
//!
//! The jobs are in a paused queue. Any delay of other jobs is therefore caused by the action itself, and
//! not by retried jobs that occupy the slots.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::{Value, json};

use crate::cluster::Dashboards;
use crate::database::Database;
use crate::http;

#[derive(Serialize)]
pub(crate) struct Action {
    action: &'static str,
    seconds: f64,
    /// The number of HTTP responses, each of which advances the dashboard's progress bar.
    responses: usize,
    /// The median, 99th percentile and maximum of the time from a job's enqueue to its outcome.
    job_ms: [f64; 3],
}

/// Applies `action` to the jobs of the queue `imports`, as the dashboard does. Returns the number
/// of responses.
async fn apply(page: SocketAddr, action: &str, status: &str, expected: u64) -> usize {
    let filter = json!({ "queue": "imports", "status": [status] });
    let (mut cursor, mut changed, mut responses) = (Value::Null, 0, 0);
    while responses == 0 || !cursor.is_null() {
        let body = json!({ "action": action, "filter": filter, "cursor": cursor });
        let mut response = http::post(page, "jobs/bulk", &body).await;
        changed += response["changed"].as_u64().expect("a count");
        (cursor, responses) = (response["next"].take(), responses + 1);
    }
    assert_eq!(changed, expected, "{action} must change every job");
    responses
}

pub(crate) async fn run(database: &Database, jobs: u64) -> Vec<Action> {
    let cluster = Dashboards::start(database.store()).await;
    let title = format!("action on {jobs} jobs");
    println!(
        "{title:<24}{:>9}{:>11}{:>16}{:>9}{:>9}",
        "seconds", "responses", "job, median ms", "p99", "max"
    );
    let mut actions = Vec::new();
    for (action, status) in
        [("none", ""), ("retry", "dead"), ("cancel", "due"), ("delete", "cancelled")]
    {
        let acting = async {
            if action == "none" {
                tokio::time::sleep(Duration::from_secs(3)).await;
                return 0;
            }
            apply(cluster.pages[0], action, status, jobs).await
        };
        let began = Instant::now();
        let (responses, times) = cluster.probe(acting).await;
        let seconds = began.elapsed().as_secs_f64();
        let job_ms = [50, 99, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
        let [median, p99, max] = job_ms;
        println!("{action:<24}{seconds:>9.1}{responses:>11}{median:>16.1}{p99:>9.1}{max:>9.1}");
        actions.push(Action { action, seconds, responses, job_ms });
    }
    cluster.stop().await;
    actions
}
