//! Finds, resumes and rewinds flows through every front end. No node has the flows' handler, so
//! only these actions change them.

use meshwork::Client;
use meshwork::flows::RewindError;
use meshwork::prelude::*;
use meshwork_protocol::job::Disposition;
use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::store::{FinishedAttempt, SaveStep, StepValue};
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::stores::{
    SERVER, ask, claim, claimed, finish, id, insert, register, spec, start, unclaimed,
};
use serde_json::json;

use super::client::column;
use super::shop::Shop;

/// Stores flows 1 to 14, each with its number as its flow version. Flows 1 to 12 are halted, 13 is
/// dead and 14 has succeeded. Flow 12 has job 99 as its compensation.
async fn store_flows(client: &Client) {
    let store = client.store();
    let [owner] = register(store, ["gone"]).await;
    for n in 1..=14 {
        let claim = claim(n, 1);
        insert(store, &owner, vec![claimed(n, &owner)]).await;
        start(store, &owner, vec![claim]).await;
        for name in ["order", "quote", "charge"] {
            let mut step = SaveStep::new(claim, name, StepValue::Result("1".into()));
            if (n, name) == (12, "order") {
                (step.child_kind, step.jobs) = (ChildKind::Undo, vec![unclaimed(spec(99), "gone")]);
            }
            ask(store, SaveStep { version: Some(n as u32), ..step }).await.unwrap();
        }
        assert_eq!(client.rewind(id(n), "quote").await, Err(RewindError::Running(id(n))));
        let disposition = match n {
            13 => Disposition::Dead("stale".into()),
            14 => Disposition::Succeeded("1".into()),
            _ => {
                Disposition::GivenUp { delay: Halted::DELAY, error: "panicked".into(), kind: None }
            }
        };
        finish(store, vec![FinishedAttempt { claim, disposition }]).await;
    }
}

async fn check(dir: &ShellDir, db: &str) {
    let client = Client::connect(db.parse().unwrap()).await.unwrap();
    store_flows(&client).await;
    let mut node = dir.node(&format!("--queues other --db '{db}'"));
    dir.assert_prints(0, "meshwork status a", "halted flows: digest (12)\nFix the cause");
    node.terminate();
    node.wait();
    let mesh = super::flows::node().store(db.parse().unwrap()).start().await.unwrap();
    let Shop { api, mesh, .. } = &Shop::serve(mesh, |access| access);
    let cli = |status, words: &str, says| {
        dir.assert_prints(status, &format!("meshwork {words} --db '{db}'"), says);
    };

    api.until("GET /overview", "/totals/halted", 12).await;
    assert!(api.ok("GET /overview").await["attention"].to_string().contains("halted_flow"));
    assert!(api.raw("GET /metrics").await.body.to_string().contains("meshwork_halted_flows 12"));
    assert_eq!(api.ok(&format!("GET /jobs/{}/outcome", id(1))).await["halted"], true);
    assert_eq!(api.find("halted=true").await.len(), 12);
    api.expect(400, "GET /jobs?halted=false", "").await;
    let job = api.ok(&format!("GET /jobs/{}", id(1))).await;
    assert_eq!(json!([job["halted"], job["due_ms"]]), json!([true, null]));
    assert_eq!(job["actions"], json!(["retry", "cancel", "update", "delete"]));
    cli(0, "jobs --halted", "halted  digest");
    cli(0, "jobs --halted --json", r#""due_in_ms":null"#);
    cli(0, "jobs --halted --flow-version 13", "no jobs");
    cli(0, &format!("jobs {}", id(2)), "status     halted");
    cli(0, &format!("jobs {}", id(2)), "run        1\n  version    2\n  arguments");

    // Invalid flag combinations are rejected, not ignored.
    for flags in [
        "--halted ID",
        "--halted --dead",
        "--halted --now",
        "--halted --dependants",
        "--from a",
        "--from a --now ID",
        "--from a --dependants",
        "--flow-version 1 ID",
        "--flow-version 1 --dependants",
        "--flow-version 1 --now",
    ] {
        cli(2, &format!("retry {}", flags.replace("ID", &id(1).to_string())), "error");
    }
    let bulk =
        |action, filter| json!({ "action": action, "from": "quote", "filter": filter }).to_string();
    api.expect(400, "POST /jobs/bulk", &bulk("cancel", json!({}))).await;

    assert_eq!(mesh.retry_all(vec![id(1)]).await, Ok(vec![id(1)]));
    cli(0, &format!("retry {}", id(2)), "queued: 1");
    cli(0, "retry --halted --flow-version 3", "queued: 1");
    api.ok(&format!("POST /jobs/{}/retry", id(4))).await;
    assert_eq!(api.bulk("retry", json!({ "halted": true, "version": 5 }), json!(null)).await, 1);

    let rewind = async |status, n, from: Option<&str>| {
        let body = json!({ "from": from }).to_string();
        api.expect(status, &format!("POST /jobs/{}/rewind", id(n)), &body).await
    };
    mesh.rewind(id(6), "quote").await.unwrap();
    client.rewind(id(7), "quote").await.unwrap();
    cli(1, &format!("retry {0} {0} {1} --from quote", id(8), id(14)), "queued: 1");
    cli(0, "retry --halted --flow-version 9 --from quote", "queued: 1");
    rewind(200, 10, Some("quote")).await;
    api.expect(200, "POST /jobs/bulk", &bulk("retry", json!({ "halted": true, "version": 11 })))
        .await;
    cli(1, "retry --dead --from qoute", "has no step \"qoute\"");
    cli(0, "retry --dead --from quote", "queued: 1");
    // A flow that was resumed after a bulk rewind had listed it is left alone.
    let admin = meshwork_actors::admin::Admin::new(client.store(), None);
    admin
        .rewind_all(vec![id(1)], meshwork_actors::admin::Rerun::From("quote"), true, |_, it| {
            assert!(it.is_err());
        })
        .await
        .unwrap();
    for n in (1..=11).chain([13]) {
        let job = api.ok(&format!("GET /jobs/{}", id(n))).await;
        let (run, steps) =
            if n <= 5 { (1, json!(["order", "quote", "charge"])) } else { (2, json!(["order"])) };
        assert_eq!(json!([job["status"], job["version"], job["run"]]), json!(["due", n, run]));
        assert_eq!(column(&job["steps"], "name"), steps);
    }

    cli(0, &format!("cancel {}", id(12)), "cancelled: 1");
    api.until(&format!("GET /jobs/{}", id(12)), "/mailbox/0/status", "enqueued").await;
    for (status, n, from, says) in [
        (409, 12, Some("quote"), "compensations"),
        (409, 14, Some("quote"), "has succeeded"),
        (409, 1, Some("a\0"), "has no step"),
        (404, 15, Some("quote"), "not found"),
        (400, 1, None, "missing"),
    ] {
        let refusal = rewind(status, n, from).await.to_string();
        assert!(refusal.contains(says), "{refusal}");
    }
}

#[test_macros::actix]
async fn flows_are_resumed_and_rewound_on_sqlite() {
    let dir = ShellDir::new();
    check(&dir, dir.0.path().join("jobs.db").to_str().unwrap()).await;
}

#[test_macros::actix]
async fn flows_are_resumed_and_rewound_on_postgres() {
    SERVER.create("repairs", None);
    check(&ShellDir::new(), &SERVER.url("repairs")).await;
}

#[test_macros::actix]
async fn actions_on_a_deduplicated_inbox_job_apply_to_the_original_job() {
    let dir = ShellDir::new();
    let mesh = super::flows::node().store(Store::sqlite(dir.0.path().join("meshwork.db")));
    let Shop { api, .. } = &Shop::serve(mesh.start().await.unwrap(), |access| access);
    let job = |n| json!({ "id": id(n), "handler": "relay", "arguments": 1, "unique": "k" });
    let detail = format!("GET /jobs/{}", api.enqueue(job(1)).await);
    api.until(&detail, "/status", "scheduled").await;
    api.ok("POST /queues/default/pause").await;
    let file = rusqlite::Connection::open(dir.0.path().join("meshwork.db")).unwrap();
    file.execute("INSERT INTO meshwork_inbox (job) VALUES (?1)", [job(2).to_string()]).unwrap();
    api.ok(&format!("GET /jobs/{}", id(2))).await;

    dir.assert_prints(1, &format!("meshwork retry --now {}", id(2)), "waits for the signal");
    let said = dir.run(1, &format!("meshwork cancel {} {}", id(2), id(3)));
    assert_eq!(said, format!("cancelled: 1\n{} was not found\n", id(3)));
    dir.run(0, &format!("meshwork retry {}", id(2)));
    dir.run(0, &format!("meshwork retry {} {} --from 'get 0'", id(1), id(2)));
    assert_eq!(api.ok(&detail).await["run"], 2);
}

#[test_macros::actix]
async fn retrying_dependants_returns_a_conflict_if_their_prerequisite_is_dead() {
    let Shop { api, .. } = &Shop::open().await;
    let first = api.enqueue(json!({ "handler": "echo", "arguments": { "error": "no" } })).await;
    api.run(json!({ "handler": "echo", "after": [first] })).await;
    let refusal = api.expect(409, &format!("POST /jobs/{first}/retry-dependants"), "").await;
    assert!(refusal.to_string().contains("retry that job as well"), "{refusal}");
}
