//! Tests that `meshwork jobs ID` and the dashboard show a job's steps.

use std::time::Duration;

use meshwork::prelude::*;
use meshwork_test_support::cli::jobs::{lines, run, run_ok};
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::{Running, ask};
use serde_json::{Value, json};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order;

impl Job for Order {
    const NAME: &'static str = "order";
    type Output = ();
}

async fn order(_: Order, cx: FlowContext) -> Result<(), JobError> {
    cx.step("charge", async move |_| Ok(json!({"cents": 7}))).await?;
    cx.sleep("none", Duration::ZERO).await?;
    cx.sleep("wait", Duration::from_secs(84 * 3_600)).await
}

#[test_macros::actix]
async fn command_line_and_dashboard_list_the_steps_of_a_job() {
    let temp = tempfile::tempdir().expect("a folder");
    let store = Store::sqlite(temp.path().join("meshwork.db"));
    let mesh = Mesh::builder("a").store(store).job(order).start().await.expect("a node");
    let job = mesh.enqueue(Enqueue::new(&Order)).await.expect("a job").id();
    eventually("it sleeps", async || mesh.steps(job).await.is_ok_and(|it| it.len() == 3)).await;
    mesh.shutdown(Duration::from_secs(5)).await;

    let text = run_ok(temp.path(), &["jobs", &job.to_string()]);
    let steps: Vec<_> = text.lines().filter_map(|line| line.split("─ ").nth(1)).collect();
    assert_eq!(
        steps,
        [
            r#"step charge: succeeded, {"cents":7}"#,
            "sleep none: ended",
            "sleep wait: waiting, wakes in 3d"
        ]
    );
    let record = lines(&run_ok(temp.path(), &["jobs", &job.to_string(), "--json"])).remove(0);
    let [charge, none] = [0, 1].map(|nth| &record["steps"][nth]);
    let (at_ms, result) = (charge["at_ms"].as_u64().expect("a time"), json!({"cents": 7}));
    assert_eq!(*charge, json!({"name": "charge", "attempt": 1, "at_ms": at_ms, "result": result}));
    assert_eq!((&none["wakes_in_ms"], none.get("result")), (&json!(0), None));

    let node = "node --id b --db meshwork.db --bind 127.0.0.1:0 --http 127.0.0.1:0";
    let node = Running::start(temp.path(), node).await;
    let (_, body) = ask(node.address, &format!("GET /api/v1/jobs/{job}"), &[]).await;
    let served: Value = serde_json::from_str(&body).expect("a record");
    assert_eq!(served["steps"][0], *charge);
}

#[test_macros::actix]
async fn following_a_job_prints_its_output_and_exits_according_to_its_outcome() {
    let temp = tempfile::tempdir().expect("a folder");
    let node = Mesh::builder("a").store(Store::sqlite(temp.path().join("meshwork.db")));
    let node = node.job(async |Order, cx: FlowContext| {
        cx.step("pack", async |step| step.emit("a\nb").await).await?;
        if cx.key().is_some() { Err(JobError::permanent("lost")) } else { Ok(()) }
    });
    let mesh = node.start().await.expect("a node");
    let order = || Enqueue::new(&Order);
    for (job, end, code) in
        [(order(), "succeeded: null", 0), (order().key("k"), "did not succeed: lost", 1)]
    {
        let ticket = mesh.enqueue(job).await.expect("a job");
        _ = mesh.outcome(&ticket).await;
        let id = ticket.id().to_string();
        let (text, _, status) = run(temp.path(), &["jobs", &id, "--follow"]);
        assert_eq!(
            (text.lines().collect::<Vec<_>>(), status),
            (vec![r#"0 pack: "a\nb""#, end], Some(code))
        );
        let item = json!({"offset": 0, "run": 1, "attempt": 1, "step": "pack", "value": "a\nb"});
        assert_eq!(
            lines(&run(temp.path(), &["jobs", &id, "--follow", "--json"]).0)[0]["item"],
            item
        );
    }
}

#[test_macros::actix]
async fn following_a_job_redacts_its_output_items_and_its_result() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Pay;

    impl Job for Pay {
        const NAME: &'static str = "pay";
        type Output = Value;
    }

    let temp = tempfile::tempdir().expect("a folder");
    let node = Mesh::builder("a").store(Store::sqlite(temp.path().join("meshwork.db")));
    let node = node.job(async |Pay, cx: JobContext| {
        let paid = json!([{"Card": "4242"}, 7]);
        cx.emit(&paid).await?;
        Ok::<_, JobError>(paid)
    });
    let mesh = node.start().await.expect("a node");
    let ticket = mesh.enqueue(Enqueue::new(&Pay)).await.expect("a job");
    _ = mesh.outcome(&ticket).await;
    let id = ticket.id().to_string();
    let (text, ..) = run(temp.path(), &["jobs", &id, "--follow", "--redact", "pin, card"]);
    let paid = r#"[{"Card":"[redacted]"},7]"#;
    assert_eq!(text.trim_end(), format!("0: {paid}\nsucceeded: {paid}"));
}
