//! Bad input gets a 4xx that names the field, and changes nothing.

use serde_json::json;

use super::client::NO_JOB;
use super::shop::Shop;

#[test_macros::actix]
async fn error_names_the_invalid_query_parameter() {
    let shop = Shop::open().await;
    for (request, field) in [
        ("GET /jobs?tennant=a", "tennant"),
        ("GET /jobs?queue=a&queue=b", "queue"),
        ("GET /jobs?queue=", "queue"),
        ("GET /jobs?handler=two+words", "handler"),
        ("GET /jobs?status=dead,asleep", "status"),
        ("GET /jobs?limit=0", "limit"),
        ("GET /jobs?limit=501", "limit"),
        ("GET /jobs?cursor=x", "cursor"),
        ("GET /jobs?error=%00", "error"),
        (&format!("GET /jobs?arguments={}", "x".repeat(257)), "arguments"),
        ("GET /jobs/count?accepted_from_ms=18446744073709551615", "accepted_from_ms"),
        ("GET /jobs/groups?status=due", "status"),
        ("GET /jobs/7", "id"),
        (&format!("GET /jobs/{NO_JOB}/outcome?wait_s=61"), "wait_s"),
        ("GET /overview?fresh", "fresh"),
        ("POST /queues/a%0Ab/pause", "name"),
        ("DELETE /limits?pattern=a", "scope"),
        ("DELETE /limits?scope=key", "pattern"),
    ] {
        assert_eq!(shop.api.expect(400, request, "").await["field"], field, "{request}");
    }
    shop.api.expect(404, "GET /job", "").await;
    let refused = shop.api.send("PUT /jobs", "").await;
    assert!(refused.status == 405 && refused.head.contains("allow: get, post"), "{refused:?}");
}

#[test_macros::actix]
async fn error_names_the_invalid_body_field() {
    let shop = Shop::open().await;
    let many = json!(vec![NO_JOB; 1_001]);
    let job = |members: &str| ("POST /jobs", format!("{{\n \"handler\": \"echo\",\n {members}}}"));
    let update = |set: &str| {
        ("POST /jobs/bulk", format!(r#"{{"action":"update","filter":{{}},"set":{set}}}"#))
    };
    let bulk = |members: &str| ("POST /jobs/bulk", format!(r#"{{"action":"delete",{members}}}"#));
    let limit = |rest: &str| ("PUT /limits", format!(r#"{{"scope":"key","pattern":"p",{rest}}}"#));
    for ((request, body), field) in [
        (("POST /jobs", "{}".into()), "handler"),
        (("POST /jobs", r#"{"handler":""}"#.into()), "handler"),
        (("POST /jobs", r#"{"priority":1e9}"#.into()), "priority"),
        (job(r#""args": 1"#), "args"),
        (job(r#""key": "a", "key": "b""#), "key"),
        (job(r#""tenant": "", "queue": """#), "tenant"),
        (job(r#""id": "7""#), "id"),
        (job(r#""priority": 40000, "pinned": true"#), "priority"),
        (job(r#""delay": "soon""#), "delay"),
        (job(r#""delay": "1s", "at": "2030-01-01T00:00Z""#), "at"),
        (job(r#""backoff": "1s""#), "backoff"),
        (job(r#""max_attempts": 0"#), "max_attempts"),
        (job(r#""after": [7]"#), "after"),
        (job(&format!(r#""after": ["{NO_JOB}"]"#)), "after"),
        (job(r#""debounce": "k", "debounce_for": "0s""#), "debounce_for"),
        (job(&format!(r#""unique": "{}""#, "x".repeat(257))), "unique"),
        (("POST /jobs/bulk", r#"{"action":"purge","filter":{}}"#.into()), "action"),
        (bulk(r#""ids":null"#), "filter"),
        (bulk(&format!(r#""ids":["{NO_JOB}"],"filter":{{}}"#)), "filter"),
        (bulk(r#""ids":[]"#), "ids"),
        (bulk(r#""ids":["7"]"#), "ids"),
        (bulk(&format!(r#""ids":{many}"#)), "ids"),
        (bulk(r#""filter":{"tennant":"a"}"#), "filter.tennant"),
        (bulk(r#""filter":{"tenant":null}"#), "filter.tenant"),
        (bulk(r#""filter":{"error":""}"#), "filter.error"),
        (bulk(r#""filter":{"status":[]}"#), "filter.status"),
        (bulk(r#""filter":{},"cursor":5"#), "cursor"),
        (bulk(r#""filter":{},"set":{"priority":1}"#), "set"),
        (update("null"), "set"),
        (update("{}"), "set.priority"),
        (update(r#"{"priority":40000}"#), "set.priority"),
        (update(r#"{"tenant":"a"}"#), "set.tenant"),
        (update(r#"{"queue":""}"#), "set.queue"),
        (update(r#"{"delay":"soon"}"#), "set.delay"),
        (update(r#"{"delay":"1s","at":"2030-01-01T00:00Z"}"#), "set.at"),
        (("PUT /limits", r#"{"scope":"key","pattern":"a*b"}"#.into()), "pattern"),
        (limit(r#""concurrency":0"#), "concurrency"),
        (limit(r#""concurrency":"2""#), "concurrency"),
        (limit(r#""rate":5"#), "per_ms"),
        (limit(r#""rate":5,"per_ms":86400001"#), "per_ms"),
        (limit(r#""burst":5"#), "burst"),
    ] {
        let refused = shop.api.expect(400, request, &body).await;
        assert_eq!(refused["field"], field, "{body}: {refused}");
    }
    for request in ["POST /jobs", "POST /jobs/bulk", "PUT /limits"] {
        for body in ["", "{", "[]", "7", "handler=echo"] {
            assert_eq!(shop.api.expect(400, request, body).await["field"], json!(null), "{body}");
        }
    }
    assert_eq!(shop.api.ok("GET /jobs/count").await["count"], 0);
    assert_eq!(shop.api.ok("GET /limits").await["limits"], json!([]));
}

#[test_macros::actix]
async fn oversized_request_bodies_are_rejected() {
    let shop = Shop::open().await;
    let job = |bytes: usize| json!({ "handler": "later", "arguments": "x".repeat(bytes - 2) });
    shop.api.enqueue(job(1 << 20)).await;
    let refused = shop.api.expect(413, "POST /jobs", &job((1 << 20) + 1).to_string()).await;
    assert_eq!(refused["field"], "arguments");
    shop.api.expect(413, "POST /jobs", &" ".repeat((1 << 20) + (65 << 10))).await;
    shop.api.expect(413, "POST /jobs/bulk", &" ".repeat(65 << 10)).await;
}

#[test_macros::actix]
async fn status_filter_accepts_comma_separated_and_repeated_values() {
    let shop = Shop::open().await;
    shop.api.enqueue(json!({ "handler": "later" })).await;
    shop.api.enqueue(json!({ "handler": "later", "delay": "1h" })).await;
    for query in ["status=due,scheduled", "status=due&handler=later&status=dead,scheduled"] {
        assert_eq!(shop.api.ok(&format!("GET /jobs/count?{query}")).await["count"], 2, "{query}");
    }
    assert_eq!(shop.api.expect(400, "GET /jobs?status=due&status=", "").await["field"], "status");
}
