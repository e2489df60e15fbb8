//! The API of the `meshwork` binary: its flags, its log, the limits of its server, and the demo.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::ANONYMOUS;
use meshwork_test_support::web::{Running, meshwork};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use super::client::{Api, NO_JOB, Response, column, text};
use super::contract::{CONTRACT, with_required_query};

const NODE: &str = "node --id a --bind 127.0.0.1:0 --http 127.0.0.1:0";

/// Starts the binary with its log in the file `log`, and returns a client with the printed token, if any.
async fn start(folder: &Path, args: &str) -> (Running, Api) {
    let log = File::create(folder.join("log")).unwrap();
    let node = Running::of(meshwork(folder, args).stderr(log)).await;
    let api = Api::new(node.address, "");
    let api = node.url.split_once("#token=").map_or(api.clone(), |(_, it)| api.with_token(it));
    (node, api)
}

fn audit_lines(folder: &Path) -> Vec<String> {
    let log = fs::read_to_string(folder.join("log")).unwrap();
    log.lines().filter(|line| line.contains("meshwork::audit")).map(Into::into).collect()
}

#[test_macros::actix]
async fn http_flags_configure_roles_and_redaction_and_each_change_is_audited_once() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    for name in ["write", "read"] {
        meshwork(folder, &format!("keygen --out {name}")).output().await.unwrap();
    }
    for (flags, words) in [
        ("--http-read-token-file read", "--http-token-file"),
        ("--http-token-file read --http-read-token-file read", "--http-read-token-file: read: "),
        ("--http-redact *", "--http-redact-all"),
    ] {
        let output = meshwork(folder, &format!("{NODE} {flags}")).output().await.unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(words), "{output:?}");
    }
    let has_warned = || fs::read_to_string(folder.join("log")).unwrap().contains("#single-token");
    start(folder, &format!("{NODE} --http-token-file write")).await.0.interrupt().await;
    assert!(has_warned());
    let flags = "--http-token-file write --http-read-token-file read --http-redact pin,card";
    let (node, nobody) = start(folder, &format!("{NODE} {flags} --log-format json")).await;
    let with = |file| nobody.with_token(fs::read_to_string(folder.join(file)).unwrap().trim());
    let (operator, viewer) = (with("write").with("X-Forwarded-For: 192.0.2.7"), with("read"));

    let id = operator.enqueue(json!({ "handler": "pay", "arguments": { "card": "s3cret" } })).await;
    let job = viewer.ok(&format!("GET /jobs/{id}")).await;
    assert_eq!(job["arguments"], json!({ "card": "[redacted]" }));
    let refused = nobody.send("POST /queues/q/pause", "").await;
    assert!(refused.status == 401 && refused.head.contains("www-authenticate: bearer"));
    viewer.expect(403, "POST /queues/q/pause", "").await;
    operator.expect(200, "PUT /limits", r#"{"scope":"queue","pattern":"q","concurrency":1}"#).await;
    let browser = operator.with("Sec-Fetch-Site: same-origin");
    assert_eq!(browser.send(&format!("POST /jobs/{id}/cancel"), "").await.status, 200);
    node.interrupt().await;

    assert!(!has_warned());
    let lines = audit_lines(folder);
    assert!(!lines.concat().contains("s3cret"));
    let entries: Value =
        lines.iter().map(|it| serde_json::from_str::<Value>(it).unwrap()).collect();
    let cancel = format!("POST /api/v1/jobs/{id}/cancel");
    let requests =
        ["POST /api/v1/jobs", "POST /api/v1/queues/q/pause", "PUT /api/v1/limits", &cancel];
    assert_eq!(column(&entries, "request"), json!(requests));
    assert_eq!(column(&entries, "via"), json!(["token", "read token", "token", "token"]));
    assert_eq!(column(&entries, "status"), json!([201, 403, 200, 200]));
    assert_eq!(entries[0]["result"], format!("job {id} was enqueued"));
    assert_eq!(entries[2]["detail"], r#"scope: "queue", pattern: "q", concurrency: 1"#);
    assert_eq!(entries[2]["result"], "the limit of queue q is set");
    assert_eq!(entries[2]["forwarded_for"], "192.0.2.7");
    assert!(text(&entries[2]["peer"]).starts_with("127.0.0.1:"));
}

#[test_macros::actix]
async fn local_client_needs_the_token_and_cannot_forge_log_lines() {
    let folder = tempfile::tempdir().unwrap();
    let (node, api) = start(folder.path(), &format!("{NODE} --http-redact-all")).await;
    let local = Api::new(node.address, "");
    local.with(ANONYMOUS).expect(401, "GET /session", "").await;
    local.with_token("that-of-the-last-start").expect(401, "GET /session", "").await;
    assert_eq!(api.ok("GET /session").await["role"], "operator");
    assert_eq!(api.ok("GET /session").await["redacts"], true);
    api.expect(404, "POST /schedules/a%0Ameshwork::audit%1B%5B2J/pause", "").await;
    node.interrupt().await;
    let lines = audit_lines(folder.path());
    assert!(lines.len() == 1 && lines[0].contains(r"a\nmeshwork::audit\u{1b}[2J"), "{lines:?}");
}

#[test_macros::actix]
async fn long_polls_and_slow_uploads_do_not_block_health_probes_or_dashboard_reads() {
    let folder = tempfile::tempdir().unwrap();
    let (node, api) = start(folder.path(), NODE).await;
    let job = api.enqueue(json!({ "handler": "later" })).await;
    let wait = format!("GET /jobs/{job}/outcome?wait_s=60");
    let mut waiters: FuturesUnordered<_> = (0..70).map(|_| api.send(&wait, "")).collect();
    for _ in 64..70 {
        let refused = waiters.next().await.unwrap();
        assert_eq!((refused.status, &refused.body["field"]), (503, &json!("wait_s")));
    }
    api.expect(201, "POST /jobs?wait_s=1", r#"{"handler":"later"}"#).await;
    assert_eq!(api.ok("GET /jobs/count").await["count"], 2);

    // The waiting requests and this slow upload both take longer than the server's timeout for a
    // request's headers.
    let upload = async {
        let body = json!({ "handler": "later", "arguments": "x".repeat(1_000_000) }).to_string();
        let mut stream = api.open("POST /api/v1/jobs", body.len()).await;
        for part in body.as_bytes().chunks(body.len().div_ceil(4)) {
            tokio::time::sleep(Duration::from_secs(1)).await;
            stream.write_all(part).await.unwrap();
        }
        assert_eq!(Response::read(stream).await.status, 201);
    };
    let page = async |_| {
        for _ in 0..3 {
            tokio::join!(api.ok("GET /overview"), api.ok("GET /jobs"), api.ok("GET /jobs/count"));
            assert_eq!(api.raw("GET /healthz").await.status, 200);
        }
    };
    tokio::join!(upload, join_all((0..10).map(page)));

    api.ok(&format!("POST /jobs/{job}/cancel")).await;
    let outcomes: Vec<_> = waiters.map(|it| it.body["status"].clone()).collect().await;
    assert_eq!(outcomes, ["cancelled"; 64]);
    node.interrupt().await;
}

#[test_macros::actix]
async fn demo_rejects_api_changes_that_would_break_the_check_of_its_results() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("file"), "text\n").unwrap();
    let args = "demo file --nodes=2 --work-ms=0 --page --http=127.0.0.1:0";
    let (demo, api) = start(folder.path(), args).await;
    assert_eq!(api.ok("GET /session").await["demo"], true);
    api.until("GET /jobs?limit=1", "/jobs/0/status", "succeeded").await;
    let job = text(&api.ok("GET /jobs?limit=1").await["jobs"][0]["id"]);
    for route in CONTRACT.routes.iter().filter(|route| route.starts_with("GET")) {
        api.ok(&with_required_query(route).replace("{id}", &job)).await;
    }
    api.expect(409, "POST /jobs", r#"{"handler":"digest"}"#).await;
    api.expect(409, "POST /jobs/bulk", r#"{"action":"delete","filter":{}}"#).await;
    api.expect(409, &format!("DELETE /jobs/{job}"), "").await;
    api.expect(409, "POST /nodes/any/drain", "").await;
    api.expect(404, &format!("POST /jobs/{NO_JOB}/retry"), "").await;
    demo.interrupt().await;
}

#[test_macros::actix]
async fn audit_log_records_a_bulk_action_but_not_the_data_of_a_malformed_job() {
    let folder = tempfile::tempdir().unwrap();
    let (node, api) = start(folder.path(), NODE).await;
    let job = json!({ "handler": "pay", "arguments": "s3cret" }).to_string();
    api.expect(400, "POST /jobs", &json!(job).to_string()).await;
    let bulk = format!(r#"{{"ids":{:#},"action":"delete"}}"#, json!(vec![NO_JOB; 200]));
    api.expect(200, "POST /jobs/bulk", &bulk).await;
    node.interrupt().await;
    let lines = audit_lines(folder.path());
    assert!(!lines[0].contains("s3cret"), "{lines:?}");
    assert!(lines[1].contains(r#"action: \"delete\", ids: [\"0189"#), "{lines:?}");
}

#[test_macros::actix]
async fn audit_log_records_actor_changes_without_the_state() {
    let folder = tempfile::tempdir().unwrap();
    let (node, api) = start(folder.path(), NODE).await;
    let body = json!({ "version": "0", "format": 3, "state": "s3cret" }).to_string();
    for (status, body) in [(200, &body), (409, &body), (400, &json!(body).to_string())] {
        api.expect(status, "PUT /actors/a/k", body).await;
    }
    node.interrupt().await;
    let lines = audit_lines(folder.path());
    assert!(lines.len() == 3 && !lines.concat().contains("s3cret"), "{lines:?}");
    assert!(lines[0].contains("version: 0, format: 3"), "{lines:?}");
}

#[test_macros::actix]
async fn stalled_requests_do_not_block_health_probes() {
    let folder = tempfile::tempdir().unwrap();
    let (node, api) = start(folder.path(), NODE).await;
    // Each request stalls, because its body is never sent.
    let streams = join_all((0..300).map(|_| api.open("POST /api/v1/jobs", 1))).await;
    let mut responses: FuturesUnordered<_> = streams.into_iter().map(Response::read).collect();
    for _ in 128..300 {
        let refused = responses.next().await.unwrap();
        assert!(refused.status == 503 && refused.head.contains("retry-after"), "{refused:?}");
    }
    assert_eq!(api.raw("GET /healthz").await.status, 200);
    api.ok("GET /overview").await;
    drop(responses);
    node.interrupt().await;
}

#[test_macros::actix]
async fn interrupted_demo_does_not_exit_until_its_paused_queue_is_resumed() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("file"), "text\n").unwrap();
    let args = "demo file --nodes=2 --work-ms=0 --page --http=127.0.0.1:0";
    let (demo, api) = start(folder.path(), args).await;
    api.until("GET /jobs?limit=1", "/jobs/0/status", "succeeded").await;
    api.ok("POST /queues/default/pause").await;
    let browser = api.with("Sec-Fetch-Site: same-origin");
    assert_eq!(browser.send("POST /demo/burst/us-east-1", "").await.status, 200);
    let resume = async {
        eventually("the demo has noticed the signal", async || {
            browser.send("POST /demo/stealing/on", "").await.status == 409
        })
        .await;
        api.ok("POST /queues/default/resume").await;
    };
    let (said, ()) = tokio::join!(demo.interrupt(), resume);
    assert!(said.contains("a paused queue or a limit holds jobs back"), "{said}");
}

#[test_macros::actix]
async fn disconnected_clients_stop_counting_against_the_waiter_limit() {
    let folder = tempfile::tempdir().unwrap();
    let (node, api) = start(folder.path(), NODE).await;
    let job = api.enqueue(json!({ "handler": "later" })).await;
    let wait = format!("GET /jobs/{job}/outcome?wait_s=60");
    // The server must notice a disconnect even after 4 s. By then, it would have stopped reading
    // from the connection of a request that does not wait for an outcome.
    for (request, body, pause_s) in
        [(&*wait, "", 4), ("POST /jobs?wait_s=60", r#"{"handler":"later"}"#, 0)]
    {
        let mut waiters: FuturesUnordered<_> = (0..65).map(|_| api.send(request, body)).collect();
        assert_eq!(waiters.next().await.unwrap().status, 503);
        tokio::time::sleep(Duration::from_secs(pause_s)).await;
        let left = Instant::now();
        drop(waiters);
        let probe = format!("GET /jobs/{NO_JOB}/outcome?wait_s=1");
        eventually("a place is free", async || api.send(&probe, "").await.status == 404).await;
        assert!(left.elapsed() < Duration::from_secs(50), "the waits ran out instead");
    }
    node.interrupt().await;
}
