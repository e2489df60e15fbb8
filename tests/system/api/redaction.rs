//! Tests that no route reveals redacted data.

use meshwork::Store;
use meshwork::web::{Access, JobPart};
use meshwork_test_support::postgres::Server;
use serde_json::{Value, json};

use super::client::{column, text};
use super::contract::{CONTRACT, with_required_query};
use super::shop::Shop;

const SECRET: &str = "hunter2";

/// Runs two jobs that contain the secret, one with short arguments and one with long ones, and
/// checks that no read-only route shows it. Returns the details of the job with the short
/// arguments.
async fn nothing_leaks(policy: impl FnOnce(Access) -> Access) -> Value {
    let shop = Shop::start(None, policy).await;
    let (api, mut shown, mut detail) = (&shop.api, Vec::new(), Value::Null);
    for padding in [5_000, 0] {
        let arguments = json!({ "a": [{ "PassWord": SECRET }], "z": "x".repeat(padding) });
        let metadata = json!({ "password": SECRET });
        let job = json!({ "handler": "echo", "arguments": arguments, "metadata": metadata });
        let outcome = api.run(job.clone()).await;
        let id = text(&outcome["id"]);
        let other = json!({ "handler": "other", "id": id }).to_string();
        shown.extend([outcome, api.expect(409, "POST /jobs", &other).await]);
        let again = json!({ "handler": "echo", "arguments": job["arguments"], "id": id });
        shown.push(api.expect(200, "POST /jobs", &again.to_string()).await);
        for route in CONTRACT.routes.iter().filter(|route| route.starts_with("GET")) {
            shown.push(api.ok(&with_required_query(route).replace("{id}", &id)).await);
        }
        detail = api.ok(&format!("GET /jobs/{id}")).await;
        let stored = shop.mesh.job_details(id.parse().unwrap()).await.unwrap().unwrap();
        assert!(stored.arguments.contains(SECRET), "the handler gets the real value");
    }
    for body in shown {
        assert!(!body.to_string().contains(SECRET), "{body}");
    }

    for path in ["/jobs", "/jobs/count", "/jobs/groups"] {
        let refused = api.expect(403, &format!("GET {path}?arguments=hunt"), "").await;
        assert_eq!(refused["field"], "arguments");
    }
    let bulk = json!({ "action": "retry", "filter": { "arguments": "hunt" } }).to_string();
    assert_eq!(api.expect(403, "POST /jobs/bulk", &bulk).await["field"], "filter.arguments");
    assert_eq!(api.ok("GET /session").await["redacts"], true);
    assert_eq!(detail["redacted"], true);
    detail
}

fn parts(job: &Value) -> [&Value; 3] {
    [&job["arguments"], &job["result"], &job["steps"][0]["result"]]
}

#[test_macros::actix]
async fn redacted_fields_are_hidden_at_any_nesting_depth() {
    let job = nothing_leaks(|access| access.redact_fields(["Password"])).await;
    let expected = json!({ "a": [{ "PassWord": "[redacted]" }], "z": "" });
    assert_eq!(parts(&job), [&expected; 3]);
    assert_eq!(job["arguments_preview"], expected.to_string());
}

#[test_macros::actix]
async fn redact_all_hides_arguments_results_and_steps() {
    assert_eq!(parts(&nothing_leaks(Access::redact_all).await), ["[redacted]"; 3]);
}

#[test_macros::actix]
async fn redaction_closure_is_told_the_handler_and_which_part_of_the_job_it_redacts() {
    let rule = |handler: &str, part: JobPart, value: &mut Value| {
        if handler == "echo" {
            *value = format!("{part:?}").into();
        }
    };
    let job = nothing_leaks(|access| access.redact(rule)).await;
    assert_eq!(parts(&job), ["Arguments", "Result", "Step"]);
}

#[test_macros::actix]
async fn decoding_error_stores_no_value_and_its_path_is_hidden() {
    const HIDDEN: &str = "failed to decode the arguments: [redacted]";
    let server = Server::start(false);
    for store in [None, Some(Store::postgres(&server.url("postgres")).unwrap())] {
        let shop = Shop::start(store, Access::redact_all).await;
        let api = &shop.api;
        api.run(json!({ "handler": "count", "arguments": "another secret" })).await;
        let outcome = api.run(json!({ "handler": "count", "arguments": SECRET })).await;
        assert_eq!(outcome["error"], HIDDEN);
        let id = text(&outcome["id"]);
        let stored = shop.mesh.job_details(id.parse().unwrap()).await.unwrap().unwrap();
        let stored = stored.summary.error.unwrap();
        assert!(stored.contains("invalid type, expected") && !stored.contains(SECRET), "{stored}");

        api.until("GET /nodes", "/nodes/0/last_error", format!("count: {HIDDEN}")).await;
        let mut shown = Vec::new();
        for route in CONTRACT.routes.iter().filter(|route| route.starts_with("GET")) {
            shown.push(api.ok(&with_required_query(route).replace("{id}", &id)).await);
        }
        for body in shown {
            assert!(!body.to_string().contains("invalid type"), "{body}");
        }

        let groups = api.ok("GET /jobs/groups").await["groups"].take();
        assert_eq!(column(&groups, "error"), json!([HIDDEN]));
        let search = text(&groups[0]["search"]).replace(' ', "+");
        assert_eq!(api.find(&format!("error={search}")).await.len(), 2);
        assert_eq!(api.find("error=hunt").await, [""; 0]);
    }
}
