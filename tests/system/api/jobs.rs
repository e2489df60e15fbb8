//! Enqueueing, finding and changing jobs.

use meshwork::Store;
use meshwork_test_support::postgres::Server;
use serde_json::{Value, json};

use super::client::{Api, NO_JOB, column, text};
use super::controls::queues_limits_and_schedules;
use super::shop::Shop;

#[test_macros::actix]
async fn jobs_are_enqueued_found_and_changed_on_sqlite() {
    let shop = Shop::open().await;
    enqueue_and_await(&shop.api).await;
    retry_the_dead_jobs_of_one_tenant(&shop.api).await;
    change_single_jobs(&shop.api).await;
    update_jobs(&shop.api).await;
}

#[test_macros::actix]
async fn jobs_are_enqueued_found_and_changed_on_postgres() {
    let server = Server::start(false);
    let shop = Shop::start(Some(Store::postgres(&server.url("postgres")).unwrap()), |it| it).await;
    queues_limits_and_schedules(&shop.api).await;
    enqueue_and_await(&shop.api).await;
    retry_the_dead_jobs_of_one_tenant(&shop.api).await;
    change_single_jobs(&shop.api).await;
    update_jobs(&shop.api).await;
    assert_eq!(shop.api.ok("GET /overview").await["store"]["kind"], "postgres");

    server.stop(false);
    shop.api.expect(503, "GET /jobs", "").await;
    shop.api.until("GET /overview", "/store/ok", false).await;
}

async fn enqueue_and_await(api: &Api) {
    let arguments = json!({ "text": "<b>'; DROP TABLE jobs --", "large": u64::MAX });
    let outcome = api.run(json!({ "handler": "echo", "arguments": arguments })).await;
    let id = text(&outcome["id"]);
    let mut expected = json!({
        "id": id, "status": "succeeded", "finished": true, "result": arguments, "error": null,
    });
    assert_eq!(api.ok(&format!("GET /jobs/{id}/outcome")).await, expected);
    expected["duplicate"] = false.into();
    assert_eq!(outcome, expected);

    // A client that lost the response repeats the request, here with a byte order mark.
    let again =
        format!("\u{feff}{}", json!({ "handler": "echo", "arguments": arguments, "id": id }));
    expected["duplicate"] = true.into();
    assert_eq!(api.expect(200, "POST /jobs", &again).await, expected);

    let job = api.ok(&format!("GET /jobs/{id}")).await;
    assert_eq!((&job["arguments"], &job["result"]), (&arguments, &arguments));
    assert_eq!(column(&job["timeline"], "event"), json!(["accepted", "step", "succeeded"]));
    assert_eq!((&job["actions"], &job["redacted"]), (&json!(["delete"]), &json!(false)));

    // No node has this handler yet.
    let job = json!({ "handler": "resize", "unique": "a.png" }).to_string();
    let waiting = api.expect(201, "POST /jobs?wait_s=1", &job).await;
    assert_eq!((&waiting["status"], &waiting["finished"]), (&json!("due"), &json!(false)));
    assert_eq!(api.expect(200, "POST /jobs", &job).await["id"], waiting["id"]);
    let id = text(&waiting["id"]);
    let job = api.ok(&format!("GET /jobs/{id}")).await;
    assert_eq!(column(&job["waits_for"], "text"), json!(["a node with handler resize"]));
    let cancel = format!("POST /jobs/{id}/cancel");
    let (outcome, _) = tokio::join!(api.outcome(&id), api.ok(&cancel));
    assert_eq!(outcome["status"], "cancelled");

    // Only the store knows whether a job with a serial key is due.
    let job = json!({ "handler": "resize", "serial": "b.png" }).to_string();
    for status in ["due", "scheduled"] {
        assert_eq!(api.expect(201, "POST /jobs?wait_s=1", &job).await["status"], status);
    }
    let all = json!({ "action": "delete", "filter": { "handler": "resize", "status": ["due", "scheduled"] } });
    assert_eq!(api.expect(200, "POST /jobs/bulk", &all.to_string()).await["changed"], 2);
}

async fn retry_the_dead_jobs_of_one_tenant(api: &Api) {
    let fail = async |tenant: &str, order: u32| {
        let arguments =
            json!({ "error": format!("card {order} is 100% declined"), "order": order });
        let job =
            json!({ "handler": "echo", "tenant": tenant, "queue": "pay", "arguments": arguments });
        let outcome = api.run(job).await;
        assert_eq!((&outcome["status"], &outcome["error"]), (&json!("dead"), &arguments["error"]));
        text(&outcome["id"])
    };
    let mut acme = vec![fail("acme", 11).await, fail("acme", 22).await, fail("acme", 33).await];
    let other = fail("other", 44).await;
    assert_eq!(api.find("arguments=%22order%22:22").await, [acme[1].clone()]);
    acme.sort();
    assert_eq!(api.find("status=dead,retrying&tenant=acme&queue=pay&node=a").await, acme);
    assert_eq!(api.find("error=44+IS+100%25").await, [other.as_str()]);
    assert_eq!(api.find("error=card%25declined").await, [""; 0]);
    let groups = api.whole("GET /jobs/groups?queue=pay").await;
    assert_eq!(column(&groups["groups"], "count"), json!([4]));

    let count = api.whole("GET /jobs/count?status=dead&tenant=acme").await;
    assert_eq!((&count["count"], &count["next"]), (&json!(3), &Value::Null));
    let later = fail("acme", 55).await;
    api.ok("POST /queues/pay/pause").await;
    let filter = json!({ "status": ["dead"], "tenant": "acme" });
    assert_eq!(api.bulk("retry", filter, count["start"].clone()).await, 3);
    assert_eq!(api.find("status=due&queue=pay").await, acme);

    let selection = json!({ "action": "delete", "ids": [later, other, NO_JOB] }).to_string();
    let progress = api.expect(200, "POST /jobs/bulk", &selection).await;
    let mut deleted = [later, other];
    deleted.sort();
    let skipped = json!([{ "id": NO_JOB, "reason": "it was not found" }]);
    assert_eq!(
        progress,
        json!({ "changed": 2, "skipped": 1, "changed_jobs": deleted, "skipped_jobs": skipped, "next": null })
    );
    let found = api.ok(&format!("GET /jobs/lookup?ids={},{NO_JOB},{}", acme[1], acme[0])).await;
    assert_eq!(column(&found["jobs"], "id"), json!([acme[1], acme[0]]));
    api.expect(400, "GET /jobs/lookup", "").await;
    assert_eq!(api.bulk("cancel", json!({ "queue": "pay" }), Value::Null).await, 3);
    assert_eq!(api.find("status=cancelled&queue=pay").await, acme);
}

async fn change_single_jobs(api: &Api) {
    let first = api.enqueue(json!({ "handler": "echo", "delay": "1h", "timeout": "5s" })).await;
    let second = api.enqueue(json!({ "handler": "echo", "after": [first] })).await;
    let [read_first, read_second] = [&first, &second].map(|id| format!("GET /jobs/{id}"));
    let job = api.ok(&read_first).await;
    assert_eq!(
        job["dependants"],
        json!([{ "id": second, "handler": "echo", "status": "scheduled" }])
    );
    assert_eq!(job["actions"], json!(["cancel", "run-now", "update", "delete"]));
    assert_eq!(column(&job["timeline"], "event"), json!(["accepted", "due"]));
    assert_eq!(job["options"]["timeout_ms"], 5_000);
    assert_eq!(column(&api.ok(&read_second).await["prerequisites"], "id"), json!([first]));
    api.expect(409, &format!("POST /jobs/{second}/run-now"), "").await;
    api.expect(409, &format!("POST /jobs/{first}/retry"), "").await;

    api.ok(&format!("POST /jobs/{first}/cancel")).await;
    assert_eq!(api.outcome(&second).await["error"], "a prerequisite did not succeed");
    assert_eq!(api.ok(&format!("POST /jobs/{first}/retry")).await["dependants"], 1);
    api.until(&read_first, "/actions", json!(["delete", "retry-dependants"])).await;
    api.ok(&format!("POST /jobs/{first}/retry-dependants")).await;
    api.until(&read_second, "/status", "succeeded").await;

    let delayed = api.enqueue(json!({ "handler": "echo", "delay": "1h" })).await;
    api.ok(&format!("POST /jobs/{delayed}/run-now")).await;
    assert_eq!(api.outcome(&delayed).await["status"], "succeeded");
    api.expect(409, &format!("POST /jobs/{delayed}/cancel"), "").await;
    api.ok(&format!("DELETE /jobs/{delayed}")).await;
    for route in
        ["GET *", "DELETE *", "GET */outcome", "POST */retry", "POST */cancel", "POST */run-now"]
    {
        api.expect(404, &route.replace('*', &format!("/jobs/{delayed}")), "").await;
    }
}

async fn update_jobs(api: &Api) {
    let job = json!({ "handler": "echo", "tenant": "late", "delay": "1h", "expires_in": "1d" });
    let (first, second) = (api.enqueue(job.clone()).await, api.enqueue(job).await);
    let update = format!("POST /jobs/{first}/update");
    for _ in 0..2 {
        let done =
            api.expect(200, &update, r#"{"priority": 7, "queue": "slow", "at": null}"#).await;
        assert_eq!(done["done"], "the job was updated");
    }
    let job = api.ok(&format!("GET /jobs/{first}")).await;
    assert_eq!(
        json!([job["priority"], job["queue"], job["status"]]),
        json!([7, "slow", "scheduled"])
    );
    let refused = api.expect(409, &update, r#"{"delay": "2d"}"#).await;
    assert!(
        text(&refused["error"]).starts_with("cannot update the job: it would expire"),
        "{refused}"
    );
    api.expect(404, &format!("POST /jobs/{NO_JOB}/update"), r#"{"priority": 1}"#).await;

    let by_ids = json!({ "action": "update", "set": { "queue": "slow" }, "ids": [second, NO_JOB] });
    let progress = api.expect(200, "POST /jobs/bulk", &by_ids.to_string()).await;
    assert_eq!(progress["changed_jobs"], json!([second]));
    assert_eq!(progress["skipped_jobs"], json!([{ "id": NO_JOB, "reason": "it was not found" }]));
    let (set, filter) = (json!({ "at": "2001-01-01T00:00:00Z" }), json!({ "queue": "slow" }));
    let by_filter = json!({ "action": "update", "set": set, "filter": filter });
    api.expect(200, "POST /jobs/bulk", &by_filter.to_string()).await;
    for job in [&first, &second] {
        assert_eq!(api.outcome(job).await["status"], "succeeded");
    }
    let refused = api.expect(409, &update, r#"{"priority": 1}"#).await;
    assert_eq!(refused["error"], "cannot update the job: it has succeeded");
}

#[test_macros::actix]
async fn closing_the_dashboard_completes_waiting_requests() {
    let shop = Shop::open().await;
    let close = async {
        shop.api.until("GET /jobs/count", "/count", 1).await;
        shop.dashboard.close();
    };
    let started = shop.api.run(json!({ "handler": "echo", "delay": "30s" }));
    // The status `scheduled` proves that closing the dashboard ended the request. Otherwise the
    // request would have waited until the job had finished.
    assert_eq!(tokio::join!(started, close).0["status"], "scheduled");
}
