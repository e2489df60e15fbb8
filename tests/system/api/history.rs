//! Tests attempt records and their logs, the history charts, and the times at which the overview
//! says that problems began.

use std::time::Duration;

use meshwork::prelude::*;
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::stores::{self, SERVER};
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tracing_subscriber::prelude::*;

use super::client::{column, text};
use super::shop::Shop;

#[derive(Debug, Serialize, Deserialize)]
struct Noisy<const IS_BLOCKING: bool> {
    #[serde(alias = "plain")]
    pin: String,
}

impl<const IS_BLOCKING: bool> Job for Noisy<IS_BLOCKING> {
    const NAME: &'static str = if IS_BLOCKING { "blocking" } else { "async" };
    type Output = ();
}

/// Logs more than an attempt's log can hold, and fails its first attempt with an error like that of
/// a shell command.
#[allow(clippy::needless_pass_by_value, reason = "it is a handler")]
fn noisy<const IS_BLOCKING: bool>(job: Noisy<IS_BLOCKING>, cx: JobContext) -> Result<(), JobError> {
    // Register a second subscriber. With only one, `tracing` lets another test's thread disable a
    // callsite for all threads.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _default = tracing::subscriber::set_default(
        tracing_subscriber::registry().with(meshwork::logs::layer()),
    );
    (0..20).for_each(|n| tracing::info!(n, "{}", "é".repeat(9_000)));
    tracing::warn!(pin = job.pin, ?job, "a\0\nb");
    std::thread::sleep(Duration::from_millis(20));
    if cx.attempt() == 1 {
        Err(JobError::retry(format!("exit status: 1: {}", job.pin)))
    } else {
        Ok(())
    }
}

async fn check(dir: ShellDir, db: &str, store: impl Fn() -> Store) {
    meshwork_actors::jobs::attempt_log::AttemptLog::enable();
    let start = async |name| {
        let node =
            Mesh::builder(name).status_socket(None).store(store()).job_blocking(noisy::<true>);
        let node = node.job(async |job: Noisy<false>, cx: JobContext| noisy(job, cx));
        Shop::serve(node.start().await.unwrap(), |it| it.redact_fields(["pin"]))
    };
    let cli =
        |words: &str, says| dir.assert_prints(0, &format!("meshwork {words} --db '{db}'"), says);
    let a = start("a").await;
    for (handler, field, max_attempts) in [("async", "plain", 2), ("blocking", "pin", 1)] {
        let job = json!({ "handler": handler, "arguments": { field: "s3cret" }, "queue": "q", "max_attempts": max_attempts });
        let id = text(&a.api.run(job).await["id"]);
        let detail = a.api.ok(&format!("GET /jobs/{id}")).await;
        assert_eq!(detail.to_string().contains("s3cret"), field == "plain", "{detail}");
        assert_eq!(detail["errors"][0]["error"], "exit status: 1: [redacted]");
        let attempts = &detail["started_attempts"];
        assert_eq!(column(attempts, "status"), json!(["failed", "succeeded"][..max_attempts]));
        for it in attempts.as_array().unwrap() {
            let [started, ran, ended] =
                ["started_ms", "duration_ms", "ended_ms"].map(|key| it[key].as_u64().unwrap());
            assert!(ran >= 20 && started < ended, "{it}");
        }
        if field == "pin" {
            assert_eq!(attempts[0]["log"], "[redacted]");
        } else {
            let log = column(&attempts[0]["log"], "fields");
            assert_eq!(log[0]["n"], "13");
            assert_eq!(
                log[7],
                json!({ "message": "a\0\nb", "pin": "[redacted]", "job": "[redacted]" })
            );
        }
        assert!(attempts[1]["log"].is_null());
        cli(&format!("jobs {id}"), "\n    WARN {");
    }
    assert_eq!(
        [a.api.find("error=status").await.len(), a.api.find("error=s3c").await.len()],
        [1, 0]
    );
    a.api.enqueue(json!({ "handler": "absent" })).await;
    a.api.ok("POST /queues/q/pause").await;
    a.api.until("GET /overview", "/attention/0/kind", "unserved").await;
    a.mesh.shutdown(Duration::from_secs(9)).await;
    cli("prune --older-than 0s --status succeeded,dead", "2");

    let b = start("b").await;
    for period in ["hour", "day", "week"] {
        for (filter, expected) in [
            ("", [1, 2]),
            ("&handler=blocking", [0, 1]),
            ("&queue=q", [1, 2]),
            ("&queue=r", [0, 0]),
        ] {
            let history = b.api.ok(&format!("GET /history?period={period}{filter}")).await;
            let sum = |key| {
                history["points"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .filter_map(|it| it[key].as_u64())
                    .sum::<u64>()
            };
            assert_eq!(["succeeded", "failed"].map(sum), expected, "{period}{filter}");
        }
    }
    b.api.until("GET /history", "/marks/3/text", "node b started").await;
    let marks = b.api.ok("GET /history").await["marks"].take();
    assert_eq!(column(&marks, "kind"), json!(["start", "action", "action", "start"]));
    let since_ms = b.api.ok("GET /overview").await["attention"][0]["since_ms"].as_u64().unwrap();
    assert!(since_ms <= marks[2]["at_ms"].as_u64().unwrap(), "the problem is older than the node");
    assert_eq!(b.api.expect(400, "GET /history?period=year", "").await["field"], "period");
}

#[test_macros::actix]
async fn attempt_history_outlives_jobs_and_nodes_on_sqlite() {
    let dir = ShellDir::new();
    let path = dir.0.path().join("jobs.db");
    check(dir, "jobs.db", || Store::sqlite(&path)).await;
}

#[test_macros::actix]
async fn attempt_history_outlives_jobs_and_nodes_on_postgres() {
    SERVER.create("history", None);
    let url = SERVER.url("history");
    check(ShellDir::new(), &url, || Store::postgres(&url).unwrap()).await;
}

#[test_macros::actix]
async fn attempts_interrupted_by_node_loss_are_charted_as_failures() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let (store, _arbiter) =
        stores::start_sqlite(&path, &meshwork::stores::SqliteOptions::default());
    let [gone] = stores::register(&store, ["gone"]).await;
    stores::insert(&store, &gone, (1..=3).map(|n| stores::claimed(n, &gone)).collect()).await;
    stores::start(&store, &gone, vec![stores::claim(1, 1)]).await;

    let node = Mesh::builder("a").status_socket(None).store(Store::sqlite(&path));
    let shop = Shop::serve(node.lease_term(Duration::from_secs(3)).start().await.unwrap(), |it| it);
    let mut failed: u64 = 0;
    eventually("the lease is reaped", async || {
        let history = shop.api.ok("GET /history?handler=digest&queue=default").await;
        failed = history["points"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|it| it["failed"].as_u64())
            .sum();
        failed > 0
    })
    .await;
    assert_eq!(failed, 1, "the other jobs had not begun");
}
