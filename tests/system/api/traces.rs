//! Finds flows and reads their traces, on every store.

use std::time::Duration;

use meshwork::prelude::*;
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::stores::SERVER;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::client::{Api, column, text};
use super::flows::Line;
use super::shop::Shop;

const HOUR: Duration = Duration::from_secs(3_600);

/// A flow with one step of each kind, and the given number of [`Part`] children.
#[derive(Serialize, Deserialize)]
struct Order(u32);

impl Job for Order {
    const NAME: &'static str = "order";
    type Output = ();
}

/// A job that returns its number, except that `Part(7)` fails permanently.
#[derive(Serialize, Deserialize)]
struct Part(u32);

impl Job for Part {
    const NAME: &'static str = "part";
    type Output = u32;
}

async fn part(Part(n): Part, cx: FlowContext) -> Result<u32, JobError> {
    cx.step("pick", async move |_| Ok(())).await?;
    if n == 7 { Err(JobError::permanent("out of stock")) } else { Ok(n) }
}

async fn order(Order(parts): Order, cx: FlowContext) -> Result<(), JobError> {
    let charge = async |_| {
        actix_rt::time::sleep(Duration::from_millis(5)).await;
        Ok(12_u32)
    };
    cx.step("charge", charge).await?;
    cx.compensate("refund", Enqueue::new(&Part(0))).await?;
    cx.receive::<Line>("coupon", Duration::ZERO).await?;
    let parts = cx.start_children("parts", (1..=parts).map(|n| Enqueue::new(&Part(n)))).await?;
    cx.outcomes("picked", &parts).await?;
    cx.receive::<Line>("approval", HOUR).await?;
    cx.sleep("cool off", HOUR).await
}

/// A flow that fails in the way that its argument names.
#[derive(Serialize, Deserialize)]
struct Shipment(String);

impl Job for Shipment {
    const NAME: &'static str = "parcel";
    type Output = ();
}

async fn shipment(Shipment(way): Shipment, cx: FlowContext) -> Result<(), JobError> {
    if way == "parent" {
        cx.start_children("orders", [Enqueue::new(&Order(0))]).await?;
    }
    let how = way.clone();
    let ship = async move |_| {
        actix_rt::time::sleep(Duration::from_millis(5)).await;
        assert_ne!(how, "panic");
        if how == "timeout" {
            std::future::pending::<()>().await;
        }
        Err::<(), _>(JobError::permanent("no carrier"))
    };
    let shipped = cx.step("ship", ship).await;
    if way == "error" || way == "timeout" {
        return shipped;
    }
    cx.step("notify", async move |_| Ok(())).await?;
    if way == "late" { shipped } else { Err(JobError::permanent("gave up")) }
}

async fn check_stops(api: &Api) {
    for (way, step, is_after) in [
        ("error", "ship", false),
        ("panic", "ship", false),
        ("timeout", "ship", false),
        // The error of these two names the failure that a retry would replay.
        ("late", "ship", false),
        ("parent", "ship", false),
    ] {
        let timeout = if way == "timeout" { "200ms" } else { "1h" };
        let job =
            json!({ "handler": "parcel", "arguments": way, "max_attempts": 1, "timeout": timeout });
        let detail = format!("GET /jobs/{}", api.enqueue(job).await);
        api.until(&detail, "/status", if way == "panic" { "retrying" } else { "dead" }).await;
        let job = api.ok(&detail).await;
        assert_eq!(job["trace"]["stop"], json!({ "step": step, "is_after": is_after }), "{way}");
        assert_eq!(bar(&job, "ship")["status"], "failed", "{way}");
        let ms = |key: &str| bar(&job, "ship")[key].as_u64().unwrap();
        assert!(way == "timeout" || ms("start_ms") < ms("end_ms"), "{way}");
        if way == "parent" {
            // The child has a compensation, so a rewind cannot discard the step that started the
            // child.
            let child = format!("GET /jobs/{}", text(&bar(&job, "orders")["job"]));
            api.until(&child, "/waiting", "waiting for the signal `line`").await;
            let job = api.ok(&detail).await;
            assert!(bar(&job, "orders")["rewind"].is_null());
            assert_eq!(bar(&job, "notify")["rewind"]["steps"], 1);
        }
    }
}

#[test_macros::actix]
async fn retry_runs_a_named_step_again_or_accepts_changed_code() {
    let Shop { api, .. } = &serve(Store::memory()).await;
    let id = text(&api.run(json!({ "handler": "parcel", "arguments": "late" })).await["id"]);
    let job = api.ok(&format!("GET /jobs/{id}")).await;
    assert_eq!(job["actions"], json!(["delete", "retry-step", "accept-changes"]));
    assert_eq!(job["trace"]["retryable_steps"], json!(["ship"]));
    for (status, query) in [
        (409, ""),
        (409, "?step=notify"),
        (400, "?step=ship&accept_changes=true"),
        (400, "?accept_changes=false"),
        (200, "?step=ship"),
        (200, "?accept_changes=true"),
    ] {
        api.expect(status, &format!("POST /jobs/{id}/retry{query}"), "").await;
        assert_eq!(api.outcome(&id).await["status"], "dead");
    }

    let bulk = |action, step| json!({ "action": action, "step": step, "ids": [id] }).to_string();
    assert_eq!(api.expect(400, "POST /jobs/bulk", &bulk("cancel", "ship")).await["field"], "step");
    let refused = api.expect(200, "POST /jobs/bulk", &bulk("retry", "notify")).await;
    assert!(text(&refused["skipped_jobs"][0]["reason"]).contains("no failed step"), "{refused}");
    let done = api.expect(200, "POST /jobs/bulk", &bulk("retry", "ship")).await;
    assert_eq!(done["changed_jobs"], json!([id]));
}

async fn serve(store: Store) -> Shop {
    let node =
        Mesh::builder("a").status_socket(None).store(store).job(order).job(part).job(shipment);
    Shop::serve(node.start().await.unwrap(), |access| access.redact_fields(["pin"]))
}

/// Enqueues an order, and returns its id once it awaits its approval.
async fn waiting(api: &Api, job: Value) -> String {
    let id = api.enqueue(job).await;
    api.until(&format!("GET /jobs/{id}"), "/waiting", "waiting for the signal `line`").await;
    id
}

async fn approve(api: &Api, id: &str) {
    let signal = json!({ "job": id, "signal": "line", "payload": { "by": "ada", "pin": 1 } });
    api.expect(200, "POST /signals", &signal.to_string()).await;
    api.until(&format!("GET /jobs/{id}"), "/waiting", "sleeping in the step `cool off`").await;
}

/// Returns the last bar with this name in the job's trace.
fn bar<'a>(job: &'a Value, name: &str) -> &'a Value {
    job["trace"]["bars"].as_array().unwrap().iter().rfind(|bar| bar["name"] == name).unwrap()
}

/// Runs and cancels a flow, and checks its trace at each stage. Returns the id of the compensated
/// flow.
async fn check_trace(api: &Api) -> String {
    let id = waiting(api, json!({ "handler": "order", "arguments": 22 })).await;
    approve(api, &id).await;
    let detail = format!("GET /jobs/{id}");
    let job = api.ok(&detail).await;
    for (name, expected) in [
        ("charge", json!(["step", "succeeded", 12])),
        ("refund", json!(["compensation", "registered", null])),
        ("coupon", json!(["wait", "timed_out", null])),
        ("parts", json!(["children", "dead", null])),
        ("picked", json!(["wait", "ended", null])),
        ("approval", json!(["wait", "ended", { "by": "ada", "pin": "[redacted]" }])),
        ("line", json!(["signal", "received", null])),
        ("cool off", json!(["sleep", "waiting", null])),
    ] {
        let it = bar(&job, name);
        assert_eq!(json!([it["kind"], it["status"], it["value"]]), expected, "{name}");
    }
    let ms = |name: &str, key: &str| bar(&job, name)[key].as_u64().unwrap();
    assert!(ms("charge", "start_ms") < ms("charge", "end_ms"));
    assert!(ms("approval", "start_ms") <= ms("line", "start_ms"));
    assert!(ms("line", "start_ms") <= ms("approval", "end_ms"));
    assert_eq!(bar(&job, "parts")["counts"], json!({ "dead": 1, "succeeded": 21 }));
    assert_eq!(bar(&job, "approval")["rewind"], json!({ "steps": 2, "children": 0 }));
    assert_eq!(job["trace"]["compensations"], 1);

    let page = api.ok(&format!("{detail}/children?step=parts")).await;
    assert_eq!(
        json!([page["total"], page["next"], page["bars"][0]["name"]]),
        json!([22, 20, "#7"])
    );
    let last = api.ok(&format!("{detail}/children?step=parts&offset=20")).await;
    assert_eq!(column(&last["bars"], "value"), json!([21, 22]));
    let child = text(&page["bars"][0]["job"]);
    assert_eq!(api.ok(&format!("GET /jobs/{child}")).await["parent"]["id"], id);
    // The parent's trace still shows the outcome of a child that has been deleted.
    api.ok(&format!("DELETE /jobs/{child}")).await;
    let dead = api.ok(&format!("{detail}/children?status=dead")).await["bars"][0].take();
    assert_eq!(json!([dead["job"], dead["error"]]), json!([null, "out of stock"]));

    api.ok(&format!("POST /jobs/{id}/cancel")).await;
    api.until(&detail, "/trace/bars/8/status", "succeeded").await;
    let job = api.ok(&detail).await;
    assert_eq!(bar(&job, "refund")["subject"], "part");
    let refund = format!("GET /jobs/{}", text(&bar(&job, "refund")["job"]));
    assert_eq!(api.ok(&refund).await["parent"]["id"], id);
    assert_eq!(bar(&job, "cool off")["status"], "abandoned");
    assert_eq!(json!([job["actions"], bar(&job, "charge")["rewind"]]), json!([["delete"], null]));
    id
}

async fn check_search(api: &Api) {
    let mut ids = Vec::new();
    for (tenant, key) in [("a", "1"), ("b", "1"), ("c", "2"), ("d", "1"), ("e", "1")] {
        let metadata = json!({ "shop": tenant });
        let job = json!({ "handler": "order", "arguments": 0, "tenant": tenant, "unique": key, "metadata": metadata });
        ids.push(waiting(api, job).await);
    }
    ids.push(api.enqueue(json!({ "handler": "absent", "unique": "1" })).await);
    approve(api, &ids[0]).await;
    approve(api, &ids[1]).await;
    api.ok(&format!("POST /jobs/{}/run-now", ids[0])).await;
    api.until(&format!("GET /jobs/{}", ids[0]), "/trace/bars/1/status", "not_needed").await;
    for (filter, expected) in [
        ("unique=1", vec![0_usize, 1, 3, 4, 5]),
        ("unique=1&status=succeeded", vec![0]),
        ("unique=1&waits_for=signal", vec![3, 4]),
        ("unique=3", vec![]),
        ("metadata=shop%3Dc", vec![2]),
        ("metadata=shop%3DC", vec![]),
        ("waits_for=any&version=0", vec![1, 2, 3, 4]),
        ("waits_for=sleep", vec![1]),
        ("waits_for=signal%20line", vec![2, 3, 4]),
        ("waits_for=signal%20lin", vec![]),
        ("waits_for=children", vec![]),
    ] {
        let mut expected: Vec<_> = expected.into_iter().map(|nth| ids[nth].clone()).collect();
        expected.sort();
        assert_eq!(api.find(filter).await, expected, "{filter}");
    }
    for (status, filter) in
        [(400, "waits_for=line"), (400, "metadata=shop"), (403, "metadata=pin%3D1")]
    {
        api.expect(status, &format!("GET /jobs?{filter}"), "").await;
    }
}

async fn check_database(dir: &ShellDir, db: &str) {
    let shop = serve(db.parse().unwrap()).await;
    let id = check_trace(&shop.api).await;
    check_search(&shop.api).await;
    check_stops(&shop.api).await;
    let tree = dir.run(0, &format!("meshwork jobs {id} --db '{db}'"));
    for line in [
        "├─ children parts: 1 dead, 21 succeeded",
        "│  ├─ child #7: dead, out of stock",
        "│  │  └─ step pick: succeeded",
        "│  └─ and 17 more",
    ] {
        assert!(tree.contains(line), "{tree}");
    }
    let flags = "--unique 2 --metadata shop=c --waits-for 'signal line'";
    dir.assert_prints(0, &format!("meshwork jobs {flags} --db '{db}'"), "the signal `line`");
}

#[test_macros::actix]
async fn api_finds_flows_and_shows_their_traces_on_the_memory_store() {
    let shop = serve(Store::memory()).await;
    check_trace(&shop.api).await;
    check_search(&shop.api).await;
    check_stops(&shop.api).await;
}

#[test_macros::actix]
async fn api_finds_flows_and_shows_their_traces_on_sqlite() {
    let dir = ShellDir::new();
    check_database(&dir, dir.0.path().join("jobs.db").to_str().unwrap()).await;
}

#[test_macros::actix]
async fn api_finds_flows_and_shows_their_traces_on_postgres() {
    SERVER.create("traces", None);
    check_database(&ShellDir::new(), &SERVER.url("traces")).await;
}
