//! Checks the compatibility of the HTTP routes of a node and of the demo, including query
//! parameters and JSON keys.

use std::fs;

use meshwork_test_support::released::{Facts, Process, Sandbox, assert_nothing_removed};
use meshwork_test_support::wait::until;
use serde_json::Value;

use crate::commands::job;
use crate::json::{add_keys, add_value};
use crate::running::{Page, Running};

/// Requests a route, with `{id}` replaced by `id`. Adds the response's status code and JSON keys to
/// `facts`.
///
/// Repeats the request while the server is busy (503), or the demo is not ready for the action (409).
fn add_route(facts: &mut Facts, page: &Page, route: &str, id: &str) -> Value {
    let (mut status, mut body) = Default::default();
    until(&format!("{route} returns neither 409 nor 503"), || {
        (status, body) = page.request(&route.replace("{id}", id));
        !matches!(status, 409 | 503)
    });
    facts.insert(format!("{route}: status {status}"));
    let body = serde_json::from_str(&body).unwrap_or_default();
    add_keys(facts, route, &body);
    body
}

/// Waits for a snapshot of the page's state that has a value at each of these JSON pointers.
fn snapshot_with(process: &mut Process, page: &Page, pointers: &[&str]) -> Value {
    let mut snapshot = Value::Null;
    process.wait_until(&format!("a snapshot of GET /api/events has {pointers:?}"), |_| {
        snapshot = page.event("snapshot");
        pointers.iter().all(|it| snapshot.pointer(it).is_some_and(|value| !value.is_null()))
    });
    snapshot
}

#[test]
fn node_keeps_all_released_http_routes() {
    let mut mesh = Running::start();
    let (mut facts, page) = (Facts::new(), &mesh.page);

    let parts =
        ["/state/log/0", "/state/members/b/load", "/state/flow/tenant:acme", "/state/passes"];
    add_keys(&mut facts, "event snapshot", &snapshot_with(&mut mesh.a, page, &parts));
    // Ignore the contents of the patch, which depend on which parts of the state have changed.
    let mut change = page.event("change");
    change.get_mut("patch").map(Value::take);
    add_keys(&mut facts, "event change", &change);

    for route in ["GET /healthz", "GET /readyz"] {
        let report = add_route(&mut facts, page, route, "");
        for check in report["checks"].as_array().into_iter().flatten() {
            add_value(&mut facts, &format!("{route}, check"), check, "name");
        }
    }
    for route in [
        "GET /",
        "HEAD /",
        "HEAD /healthz",
        "HEAD /readyz",
        "GET /metrics",
        "GET /api/flow?of=tenant:acme",
        "GET /api/owner?of=k",
        "GET /api/counts",
        "GET /api/jobs",
        "GET /no/such/route",
    ] {
        add_route(&mut facts, page, route, "");
    }
    // These routes reject unknown parameters, so a success shows that every parameter below exists.
    // The filter matches nothing, because no job has the routing key `none`.
    let filter = "state=dead&handler=h&tenant=t&key=none&newer_than_s=9&older_than_s=1&before=9";
    add_route(&mut facts, page, &format!("GET /api/jobs?{filter}"), "");
    add_route(&mut facts, page, &format!("POST /api/replay?{filter}"), "");
    add_route(&mut facts, page, "GET /api/jobs/{id}", &job(2));
    add_route(&mut facts, page, "POST /api/jobs/{id}/retry", &job(2));
    mesh.sandbox.json(&["enqueue", "unserved", "--id", &job(3), "--json"]);
    add_route(&mut facts, page, "POST /api/jobs/{id}/cancel", &job(3));
    assert_nothing_removed("http_node.txt", &facts);
}

#[test]
fn demo_keeps_all_released_http_routes() {
    let sandbox = Sandbox::default();
    fs::write(sandbox.path("file"), "text\n").unwrap();
    let args = ["demo", "file", "--nodes=2", "--work-ms=0", "--page", "--http=127.0.0.1:0"];
    // The nodes of the demo exit when the demo is killed, because their standard input closes.
    let mut demo = sandbox.spawn("demo", &mut sandbox.command(&args));
    let page = Page::of(&mut demo);
    let mut snapshot = snapshot_with(&mut demo, &page, &["/state/demo", "/state/observer"]);
    let state = snapshot["state"]["demo"].take();
    let mut facts = Facts::new();
    add_keys(&mut facts, "event snapshot, .state.demo", &state);

    let node = state["nodes"].as_object().unwrap().keys().next_back().unwrap();
    for action in ["stealing/off", "latency/off", "kill/{id}", "revive/{id}", "burst/{id}"] {
        add_route(&mut facts, &page, &format!("POST /api/demo/{action}"), node);
    }
    assert_nothing_removed("http_demo.txt", &facts);
}
