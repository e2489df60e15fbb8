//! Pausing queues, editing limits, triggering schedules and draining nodes.

use meshwork_test_support::wait::LIMIT;
use serde_json::json;
use tokio::time::timeout;

use super::client::{Api, column, text};
use super::shop::Shop;

#[test_macros::actix]
async fn api_controls_queues_limits_and_schedules_and_drains_a_node() {
    let shop = Shop::open().await;
    queues_limits_and_schedules(&shop.api).await;

    assert_eq!(column(&shop.api.ok("GET /nodes").await["nodes"], "node"), json!(["a"]));
    shop.api.expect(404, "POST /nodes/b/drain", "").await;
    shop.api.ok("POST /nodes/a/drain").await;
    timeout(LIMIT, shop.mesh.stopped()).await.unwrap();
    shop.api.expect(503, "POST /jobs", r#"{"handler": "echo"}"#).await;
}

pub(super) async fn queues_limits_and_schedules(api: &Api) {
    let (queue, encoded) = ("é/<b>%41+?", "%C3%A9%2F%3Cb%3E%2541%2B%3F");
    let pause = format!("POST /queues/{encoded}/pause");
    let paused = api.ok(&pause).await;
    assert_eq!(paused["changed"], true);
    assert!(text(&paused["done"]).contains("knows of no job"), "{paused}");
    let job = api.enqueue(json!({ "handler": "echo", "queue": queue })).await;
    let again = json!({ "changed": false, "done": format!("queue {queue} is paused (no change)") });
    assert_eq!(api.ok(&pause).await, again);
    let queues = api.ok("GET /queues").await;
    let row = queues["queues"].as_array().unwrap().iter().find(|it| it["queue"] == queue).unwrap();
    assert!(row["paused_ms"].is_u64() && row["due"] == 1, "{row}");
    let attention = &api.ok("GET /overview").await["attention"][0];
    assert_eq!(json!([attention["kind"], attention["queue"]]), json!(["paused_queue", queue]));
    assert_eq!(api.ok(&format!("POST /queues/{encoded}/resume")).await["changed"], true);
    assert_eq!(api.outcome(&job).await["status"], "succeeded");

    let limit = json!({
        "scope": "key", "pattern": "partner/*", "concurrency": 2, "rate": 10, "per_ms": 1_000, "burst": 3,
    });
    for has_changed in [true, false] {
        assert_eq!(
            api.expect(200, "PUT /limits", &limit.to_string()).await["changed"],
            has_changed
        );
    }
    let other =
        json!({ "scope": "key", "pattern": "partner/*", "concurrency": 9, "only_new": true });
    assert_eq!(api.expect(409, "PUT /limits", &other.to_string()).await["field"], "pattern");
    let listed = api.ok("GET /limits").await;
    for (field, value) in limit.as_object().unwrap() {
        assert_eq!(column(&listed["limits"], field), json!([value]));
    }
    for status in [200, 404] {
        api.expect(status, "DELETE /limits?scope=key&pattern=partner/*", "").await;
    }

    let pause = json!({ "scope": "tenant", "name": "acme" });
    assert_eq!(api.expect(200, "POST /pauses", &pause.to_string()).await["changed"], true);
    let shorter = json!({ "scope": "tenant", "name": "acme", "for_ms": 1 });
    assert_eq!(api.expect(200, "POST /pauses", &shorter.to_string()).await["changed"], false);
    let pattern = json!({ "scope": "key", "name": "partner/*" });
    assert_eq!(api.expect(400, "POST /pauses", &pattern.to_string()).await["field"], "name");
    let listed = json!([{ "scope": "tenant", "name": "acme", "ends_in_ms": null }]);
    assert_eq!(api.ok("GET /limits").await["pauses"], listed);
    let job = api.enqueue(json!({ "handler": "echo", "tenant": "acme" })).await;
    let waits = json!([{ "kind": "pause", "scope": "tenant", "name": "acme", "text": "paused tenant acme" }]);
    assert_eq!(api.ok(&format!("GET /jobs/{job}")).await["waits_for"], waits);
    for has_changed in [true, false] {
        assert_eq!(api.ok("DELETE /pauses?scope=tenant&name=acme").await["changed"], has_changed);
    }
    assert_eq!(api.outcome(&job).await["status"], "succeeded");

    for bad in ["{}", r#"{"weight": 0}"#, r#"{"weight": 1001}"#] {
        assert_eq!(api.expect(400, "PUT /tenants/acme/weight", bad).await["field"], "weight");
    }
    for n in 0..=100 {
        api.expect(200, &format!("PUT /tenants/t{n:03}/weight"), r#"{"weight": 3}"#).await;
    }
    assert_eq!(api.ok("GET /weights").await["next"], "t099");
    let last = json!({ "weights": [{ "tenant": "t100", "weight": 3 }], "next": null });
    assert_eq!(api.ok("GET /weights?after=t099").await, last);
    for status in [200, 404] {
        api.expect(status, "DELETE /tenants/t100/weight", "").await;
    }

    for (age_ms, status) in [(json!(59_999), 400), (json!(60_000), 200), (json!(null), 200)] {
        let rule = json!({ "selector": "dead:queue:audit", "age_ms": age_ms });
        api.expect(status, "PUT /retention", &rule.to_string()).await;
    }
    let rule = json!({
        "selector": "dead:queue:audit", "age_ms": null, "is_default": false, "disagreement": {},
    });
    assert_eq!(api.ok("GET /retention").await["rules"][2], rule);
    for status in [200, 404] {
        api.expect(status, "DELETE /retention?selector=dead:queue:audit", "").await;
    }

    api.enqueue(json!({ "handler": "echo", "tenant": "leaving", "delay": "1h" })).await;
    assert_eq!(
        api.ok("GET /jobs?tenant=leaving&top_level=true").await["jobs"][0]["tenant"],
        "leaving"
    );
    while api.ok("POST /tenants/leaving/erase").await["finished"] == false {}
    assert_eq!(api.ok("GET /jobs?tenant=leaving").await["jobs"], json!([]));
    assert_eq!(api.ok("GET /erasures").await, json!({ "tenants": [] }));
    assert_eq!(api.expect(400, "POST /tenants/default/erase", "").await["field"], "name");

    api.until("GET /schedules", "/schedules/0/name", "new/year").await;
    assert_eq!(api.ok("POST /schedules/new%2Fyear/pause").await["changed"], true);
    assert!(api.ok("GET /schedules").await["schedules"][0]["paused_ms"].is_u64());
    let run = text(&api.ok("POST /schedules/new%2Fyear/trigger").await["job"]);
    assert_eq!(api.outcome(&run).await["result"], "tick");
    let trigger = async |id| {
        text(&api.ok(&format!("POST /schedules/new%2Fyear/trigger?request_id={id}")).await["job"])
    };
    let (first, second) = (trigger("a").await, trigger("b").await);
    assert!(first != run && first != second);
    assert_eq!([trigger("a").await, trigger("b").await], [first, second]);
    api.expect(
        400,
        &format!("POST /schedules/new%2Fyear/trigger?request_id={}", "a".repeat(65)),
        "",
    )
    .await;
    assert_eq!(api.ok("POST /schedules/new%2Fyear/resume").await["changed"], true);
    api.expect(404, "POST /schedules/old/pause", "").await;
    api.expect(404, "POST /schedules/new%2Fyear/pause?tenant=acme", "").await;
    assert_eq!(api.ok("POST /schedules/new%2Fyear/resume?tenant=default").await["changed"], false);
    assert_eq!(
        api.ok("GET /schedules?tenant=acme").await,
        json!({ "schedules": [], "next": null })
    );
    assert_eq!(api.expect(400, "GET /schedules?cursor=00", "").await["field"], "cursor");

    let job = json!({ "handler": "echo", "tenant": "acme" });
    let report =
        json!({ "cron": "0 6 1 1 *", "zone": "Asia/Tokyo", "catch_up": "skip", "job": job });
    for (field, value) in [
        ("cron", json!("*/90 * * * *")),
        ("cron", json!(null)),
        ("zone", json!("Mars/Olympus")),
        ("catch_up", json!("often")),
        ("job", json!({ "handler": "echo", "delay": "1s" })),
    ] {
        let mut bad = report.clone();
        bad[field] = value;
        assert_eq!(
            api.expect(400, "PUT /schedules/report", &bad.to_string()).await["field"],
            field
        );
    }
    for has_changed in [true, false] {
        let added = api.expect(200, "PUT /schedules/report", &report.to_string()).await;
        assert_eq!(added["changed"], has_changed);
    }
    let listed = &api.ok("GET /schedules?tenant=acme").await["schedules"][0];
    assert_eq!(
        [&listed["name"], &listed["zone"], &listed["catch_up"]],
        ["report", "Asia/Tokyo", "skip"]
    );
    api.expect(404, "DELETE /schedules/report", "").await;
    for status in [200, 404] {
        api.expect(status, "DELETE /schedules/report?tenant=acme", "").await;
    }
}
