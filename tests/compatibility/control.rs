//! Checks the compatibility of a running node's JSON: its control socket, `meshwork status` and its
//! log. Also checks the environment that the node passes to `--run` commands.

use std::fs;

use meshwork::control::protocol::ControlResponse;
use meshwork_test_support::released::{Facts, assert_nothing_removed, json_lines};
use serde_json::{Value, json};

use crate::commands::job;
use crate::json::{add_keys, add_value};
use crate::running::{Control, Running};

/// Adds the JSON keys of a line from the control socket to `facts`, labelled with the line's type
/// (its `say` field).
fn add_line(facts: &mut Facts, line: &Value) {
    let mut line = line.clone();
    if let Some(Value::Array(events)) = line.get_mut("events").map(Value::take) {
        for event in events {
            let source = format!("socket, job event {}", event["what"]);
            add_keys(facts, &source, &event);
            add_value(facts, &source, &event, "recorded");
        }
    }
    add_keys(facts, &format!("socket, line {}", line["say"]), &line);
}

/// Adds to `facts` the control socket lines that only a race or a failure produces. It gets them by
/// decoding and re-encoding a sample of each.
fn add_rare_lines(facts: &mut Facts) {
    let failure = json!({ "error": "e", "attempts": 1 });
    let mut events = vec![
        json!({ "what": "stolen", "at_us": 1, "from": "b", "jobs": 1 }),
        json!({ "what": "requeued", "at_us": 1, "from": "b", "buffered": [], "interrupted": [] }),
    ];
    for recorded in [
        json!({ "Interrupted": failure }),
        json!("Cancelled"),
        json!("Expired"),
        json!("DependencyFailed"),
    ] {
        events.push(json!({
            "what": "ended", "at_us": 1, "job": job(1), "attempt": 1, "stolen": false, "ran_us": 1,
            "recorded": recorded,
        }));
    }
    let mut samples =
        vec![json!({ "say": "missed", "events": 1 }), json!({ "say": "stopped", "reason": "r" })];
    samples.extend(events.iter().map(|event| json!({ "say": "jobs", "events": [event] })));
    let changes = "snapshot joined updated suspected recovered died left isolated reconnected";
    for change in changes.split(' ') {
        samples.push(json!({ "say": "membership", "at_us": 1, "change": change, "present": 1 }));
    }
    for sample in samples {
        if let Ok(response) = serde_json::from_value::<ControlResponse>(sample) {
            let line = serde_json::to_value(response).unwrap();
            add_line(facts, &line);
            add_value(facts, "socket, line \"membership\"", &line, "change");
        }
    }
}

#[test]
fn node_json_keeps_all_released_fields() {
    let mut mesh = Running::start();
    let mut facts = Facts::new();
    add_line(&mut facts, &mesh.enqueued);
    for request in ["reload", "no such request", "watch"] {
        add_line(&mut facts, &Control::connect(&mesh.sandbox).ask(&json!({ "request": request })));
    }
    let mut ended = 0;
    while ended < 2 {
        let line = mesh.watcher.receive();
        let events = line["events"].as_array().into_iter().flatten();
        ended += events.filter(|event| event.get("recorded").is_some()).count();
        add_line(&mut facts, &line);
    }
    add_rare_lines(&mut facts);

    add_line(&mut facts, &Control::connect(&mesh.sandbox).ask(&json!({ "request": "status" })));
    let status = &mesh.sandbox.json(&["status", "--socket=a.sock", "--json"])[0];
    add_keys(&mut facts, "status", status);
    // Ignore this JSON key: it is the name of a member, and appears only after that member has been
    // probed.
    facts.retain(|fact| !fact.ends_with(".round_trips_us.b"));

    // Only the fields that every log line has are listed.
    mesh.a.wait_until("the node has logged a line", |node| !node.stderr().is_empty());
    let log = json_lines(&mesh.a.stderr());
    for key in log[0].as_object().unwrap().keys() {
        if log.iter().all(|line| line.get(key).is_some()) {
            facts.insert(format!("log: .{key}"));
        }
    }

    let environment = fs::read(mesh.sandbox.path("environment")).unwrap();
    for line in String::from_utf8_lossy(&environment).lines() {
        let name = line.split('=').next().unwrap();
        if name.starts_with("JOB_") {
            facts.insert(format!("node --run: variable {name}"));
        }
    }
    assert_nothing_removed("json_node.txt", &facts);
}
