//! Sends signals through every front end, and observes the job and its actor through every read
//! interface.

use std::time::Duration;

use meshwork::prelude::*;
use meshwork::sql::SignalStatement;
use meshwork::{DurableActor, DurableContext, Handles, MeshBuilder, SendSignal, Signal};
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::stores::SERVER;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::client::{NO_JOB, column};
use super::shop::Shop;

/// Receives this many signals, and passes each to the actor `diary/a/b`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Relay(pub(crate) usize);

impl Job for Relay {
    const NAME: &'static str = "relay";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
pub(super) struct Line(pub(super) Value);

impl Signal for Line {
    const NAME: &'static str = "line";
}

impl Job for Line {
    const NAME: &'static str = "line";
    type Output = ();
}

#[derive(Default, Serialize, Deserialize)]
struct Diary(Vec<Line>);

impl DurableActor for Diary {
    const NAME: &'static str = "diary";
}

impl Handles<Line> for Diary {
    async fn handle(&mut self, line: Line, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        self.0.push(line);
        Ok(())
    }
}

pub(crate) fn node() -> MeshBuilder {
    Mesh::builder("a").store(Store::memory()).status_socket(None).actor::<Diary, Line>().job(
        async |Relay(count), cx: FlowContext, job: JobContext| {
            job.progress(1, 2, "relaying");
            for n in 0..count {
                let line: Line =
                    cx.receive(format!("get {n}"), Duration::from_secs(3_600)).await?.unwrap();
                let child =
                    cx.start_child(format!("put {n}"), Diary::message("a/b", &line)).await?;
                cx.outcome(format!("done {n}"), &child).await?.into_result()?;
            }
            Ok(())
        },
    )
}

/// Runs the test on one store. `execute` must send a signal in a transaction, and end the
/// transaction with the SQL command that it is given.
async fn check(dir: ShellDir, db: &str, store: Store, execute: impl Fn(SendSignal, &str)) {
    let shop =
        Shop::serve(node().store(store).start().await.unwrap(), |it| it.redact_fields(["pin"]));
    let api = &shop.api;
    let job = json!({ "handler": "relay", "arguments": 3, "unique": "k", "metadata": { "pin": "s3cret" } });
    let id = api.enqueue(job).await;
    let (detail, events) = (format!("GET /jobs/{id}"), format!("GET /jobs/{id}/events"));
    api.until(&detail, "/steps/0/awaits/0", "signal line").await;
    api.until(&detail, "/progress/note", "relaying").await;
    let cli = |status, words: &str, says| {
        dir.assert_prints(status, &format!("meshwork {words} --db '{db}'"), says);
    };
    cli(0, &format!("jobs {id}"), "began to wait for the signal `line`");
    cli(1, &format!("signal {id} line text"), "double quotes");

    let signal = json!({ "job": id, "signal": "line", "payload": { "pin": "s3cret" }, "id": "e" })
        .to_string();
    let send = async {
        for _ in 0..2 {
            assert_eq!(api.expect(200, "POST /signals", &signal).await["job"], id);
        }
        cli(0, "signal --handler relay k line -2", "");
        execute(SendSignal::to_unique::<Relay>("k", &Line(0.into())), "ROLLBACK");
        execute(SendSignal::to_unique::<Relay>("k", &Line("it's".into())), "COMMIT");
    };
    let events = tokio::join!(api.ok(&events), send).0;
    assert_eq!(events[0]["progress"]["note"], "relaying");
    assert_eq!(events.as_array().unwrap().last().unwrap()["status"], "succeeded");

    let detail = api.ok(&detail).await;
    assert!(!detail.to_string().contains("s3cret"), "{detail}");
    assert_eq!(column(&detail["mailbox"], "pending"), json!(vec![false; 6]));
    let state = json!([{ "pin": "[redacted]" }, -2, "it's"]);
    let actor = api.ok("GET /actors/diary/a%2Fb").await["actor"].take();
    assert_eq!((&actor["format"], &actor["state"], actor.get("timers")), (&json!(0), &state, None));
    assert_eq!(api.ok("GET /actors/diary/a%2Fb?tenant=acme").await, json!({ "actor": null }));
    api.expect(400, "GET /actors/diary%2Fa/b", "").await;
    cli(0, "actor diary/a/b", r#"[{"pin":"s3cret"},-2,"it's"]"#);
    cli(1, "actor diary", "NAME/KEY");
    cli(1, &format!("signal {id} line"), "has finished");
    for (status, job) in [(409, Some(&*id)), (404, Some(NO_JOB)), (400, None)] {
        api.expect(status, "POST /signals", &json!({ "job": job, "signal": "line" }).to_string())
            .await;
    }
}

#[test_macros::actix]
async fn every_front_end_delivers_signals_on_sqlite() {
    let dir = ShellDir::new();
    let path = dir.0.path().join("jobs.db");
    check(dir, "jobs.db", Store::sqlite(&path), |signal, end| {
        let (file, it) =
            (rusqlite::Connection::open(&path).unwrap(), SignalStatement::sqlite(signal).unwrap());
        file.execute_batch("BEGIN IMMEDIATE").unwrap();
        file.execute(&it.sql(), [it.parameter()]).unwrap();
        file.execute_batch(end).unwrap();
    })
    .await;
}

#[test_macros::actix]
async fn every_front_end_delivers_signals_on_postgres() {
    SERVER.create("flows", None);
    let url = SERVER.url("flows");
    check(ShellDir::new(), &url, Store::postgres(&url).unwrap(), |signal, end| {
        let it = SignalStatement::postgres(signal, "meshwork").unwrap();
        SERVER.ask(
            "flows",
            &format!(
                "BEGIN; PREPARE it AS {}; EXECUTE it($${}$$); {end}",
                it.sql(),
                it.parameter()
            ),
        );
    })
    .await;
}
