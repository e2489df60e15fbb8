//! Tests that event streams end and resume correctly, and do not use up the capacity for enqueue
//! requests.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use meshwork::{JobContext, Mesh};
use serde_json::json;
use tokio::io::AsyncReadExt;

use super::client::text;
use super::shop::{Echo, Shop};

#[test_macros::actix]
async fn event_streams_and_waiting_enqueue_requests_have_separate_limits() {
    let shop = Shop::open().await;
    let (api, later) = (&shop.api, json!({ "handler": "echo", "delay": "1d" }));
    let job = api.enqueue(later.clone()).await;
    let mut streams = Vec::new();
    for _ in 0..64 {
        let mut stream = api.open(&format!("GET /api/v1/jobs/{job}/events"), 0).await;
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert!(status.ends_with(b"200"), "{status:?}");
        streams.push(stream);
    }
    api.expect(503, &format!("GET /jobs/{job}/events"), "").await;
    assert_eq!(api.run(json!({ "handler": "echo" })).await["status"], "succeeded");

    let later = later.to_string();
    let mut producers: FuturesUnordered<_> =
        (0..65).map(|_| api.send("POST /jobs?wait_s=60", &later)).collect();
    assert_eq!(producers.next().await.unwrap().status, 503);
    shop.dashboard.close();
    assert_eq!(producers.map(|it| it.status).collect::<Vec<_>>().await, [201; 64]);
    // The refused request has stored nothing.
    assert_eq!(api.whole("GET /jobs/count").await["count"], 2 + 64);
}

#[test_macros::actix]
async fn reconnecting_after_the_outcome_ends_the_event_stream() {
    let shop = Shop::open().await;
    for arguments in [json!(1), json!({ "error": "no" })] {
        let job = shop.api.run(json!({ "handler": "echo", "arguments": arguments })).await;
        let request = format!("GET /api/v1/jobs/{}/events", text(&job["id"]));
        let events = text(&shop.api.raw(&request).await.body);
        let last = events.lines().find_map(|it| it.strip_prefix("id: ")).unwrap();
        for (id, status) in [(last, 204), ("other", 200)] {
            let again = shop.api.with(&format!("Last-Event-ID: {id}")).raw(&request).await;
            assert_eq!(again.status, status);
            assert_eq!(text(&again.body).contains("event: outcome"), status == 200);
        }
    }
}

#[test_macros::actix]
async fn a_client_that_reconnects_gets_the_rest_of_the_output() {
    let node = Mesh::builder("a").store(meshwork::Store::memory()).status_socket(None).job(
        async |Echo(value), cx: JobContext| {
            for _ in 0..3 {
                cx.emit(&value).await?;
            }
            Ok(value)
        },
    );
    let shop = Shop::serve(node.start().await.unwrap(), |access| access);
    let job = shop.api.run(json!({ "handler": "echo", "arguments": "\n\nid: 9" })).await;
    for (from, last, expected) in [
        (0, "none", "0 1 2 outcome"),
        (2, "none", "2 outcome"),
        (2, "0", "1 2 outcome"),
        (0, "7", "outcome"),
    ] {
        let request = format!("GET /api/v1/jobs/{}/events?from={from}", text(&job["id"]));
        let response = shop.api.with(&format!("Last-Event-ID: {last}")).raw(&request).await;
        let events = text(&response.body);
        let ids: Vec<_> = events.lines().filter_map(|it| it.strip_prefix("id: ")).collect();
        assert_eq!(ids.join(" "), expected, "{events}");
    }
}
