//! Starts flows with a signal through every front end.

use std::assert_matches;
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::{Client, JobId, SendSignal, SignalError};
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::stores::SERVER;
use serde_json::json;

use super::client::{column, text};
use super::flows::{Line, Relay, node};
use super::shop::{Echo, Shop, echo};

fn signal(id: &str) -> SendSignal {
    SendSignal::to_unique::<Relay>("k", &Line(id.into())).id(id)
}

fn relay(signals: usize) -> Enqueue<Relay> {
    Enqueue::new(&Relay(signals)).tenant("acme").unique("k")
}

async fn check(dir: &ShellDir, db: &str) {
    let options = JobOptions::default().max_attempts(17);
    let node = node().job_with(echo, options);
    let mesh = node.store(db.parse().unwrap()).start().await.unwrap();
    let Shop { api, mesh, .. } = &Shop::serve(mesh, |access| access);
    let client = Client::connect(db.parse().unwrap()).await.unwrap();
    let cli = |status, words: &str, says: &str| {
        dir.assert_prints(status, &format!("meshwork {words} --db '{db}'"), says);
    };

    for (signal, job) in [
        (signal("a"), Enqueue::new(&Relay(1))),
        (signal("a"), relay(1).unique("other")),
        (signal("a").tenant("default"), relay(1)),
        (SendSignal::new(JobId::new(), &Line(0.into())), relay(1)),
        (signal("a"), relay(1).after(JobId::new())),
        (signal("a"), relay(1).at_most_once()),
        (signal("a"), relay(1).debounce("k", Duration::from_secs(1))),
        (signal("a"), relay(1).max_attempts(0)),
    ] {
        let result = mesh.signal_or_start(signal, job).await;
        assert_matches!(result, Err(SignalError::Invalid(_)));
    }
    assert_eq!(api.find("handler=relay").await, [""; 0]);

    let (a, b) = tokio::try_join!(
        mesh.signal_or_start(signal("a"), relay(4)),
        client.signal_or_start(signal("b"), relay(4))
    )
    .unwrap();
    assert_eq!((a.id(), a.is_duplicate()), (b.id(), !b.is_duplicate()));
    let (id, detail) = (a.id().to_string(), format!("GET /jobs/{}", a.id()));

    // Running a waiting flow early would have no effect, so it is refused.
    api.until(&detail, "/steps/6/awaits/0", "signal line").await;
    api.until(&detail, "/status", "scheduled").await;
    assert_eq!(api.ok(&detail).await["actions"], json!(["cancel", "update", "delete"]));
    cli(1, &format!("retry --now {id}"), "it waits for the signal `line`; signal it");

    let body = |handler| {
        let start = json!({ "handler": handler, "unique": "k", "tenant": "acme" });
        json!({ "handler": handler, "unique": "k", "signal": "line", "start": start }).to_string()
    };
    assert_eq!(api.expect(200, "POST /signals", &body("relay")).await["job"], id);
    cli(0, "signal --handler relay --tenant acme k line --start 4", &id);
    assert_eq!(api.outcome(&id).await["status"], "succeeded");
    assert_eq!(mesh.signal_or_start(signal("a"), relay(1)).await.unwrap().id(), a.id());
    let other = mesh.signal_or_start(signal("c"), relay(1).id(a.id())).await.unwrap_err();
    assert!(other.to_string().contains("belongs to a job with other arguments"), "{other}");
    let arguments = mesh.job_details(a.id()).await.unwrap().unwrap().arguments;
    let reused =
        mesh.signal_or_start(signal("c"), relay(arguments.parse().unwrap()).id(a.id())).await;
    assert_eq!(reused.unwrap_err(), SignalError::Finished(a.id()));
    assert_eq!(api.find("handler=relay").await, [id]);

    // These jobs inherit their handler's `max_attempts`, and never read their signals.
    api.expect(200, "POST /signals", &body("echo")).await;
    cli(0, "signal --handler echo cli line --start null", "signalled");
    let signal = SendSignal::to_unique::<Echo>("mesh", &Line(0.into()));
    mesh.signal_or_start(signal, Enqueue::new(&Echo(json!(0))).unique("mesh")).await.unwrap();
    let jobs = &api.whole("GET /jobs?handler=echo").await["jobs"];
    assert_eq!(column(jobs, "max_attempts"), json!([17, 17, 17]));
    for id in jobs.as_array().unwrap().iter().map(|job| text(&job["id"])) {
        api.until(&format!("GET /jobs/{id}"), "/mailbox/0/status", "undelivered").await;
        cli(0, &format!("jobs {id}"), "signal line: undelivered");
        cli(0, &format!("jobs {id} --json"), r#""undelivered":true"#);
    }
}

#[test_macros::actix]
async fn signals_for_one_unique_key_start_only_one_flow_on_sqlite() {
    let dir = ShellDir::new();
    check(&dir, dir.0.path().join("jobs.db").to_str().unwrap()).await;
}

#[test_macros::actix]
async fn signals_for_one_unique_key_start_only_one_flow_on_postgres() {
    SERVER.create("starts", None);
    check(&ShellDir::new(), &SERVER.url("starts")).await;
}
