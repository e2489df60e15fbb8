//! Tests the deadlines of flows.

use std::time::Duration;

use meshwork::prelude::*;
use meshwork::testing::TestMesh;

use super::fixtures::*;

#[test_macros::actix]
async fn deadline_interrupts_sleep_wait_and_backoff() {
    for how in ["sleep", "wait", "backoff", "snooze"] {
        let log = Log::default();
        let node = node(&log, async move |cx: FlowContext, _| {
            cx.deadline(2 * HOUR).await?;
            cx.compensate("refund", note("refund")).await?;
            match how {
                "sleep" => cx.sleep("nap", 9 * HOUR).await?,
                "wait" => _ = cx.receive::<Paid>("paid", 9 * HOUR).await?,
                "backoff" => {
                    cx.step::<()>("call", async |_| Err(JobError::retry_after(9 * HOUR, "down")))
                        .await?;
                }
                _ => cx.step("call", async |_| Err(JobError::snooze(9 * HOUR, "later"))).await?,
            }
            Ok(String::new())
        });
        let test = TestMesh::start(node).await.unwrap();
        let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
        test.drain().await;
        assert_eq!(test.assert_enqueued(&Flow).await.due_in, Some(2 * HOUR), "{how}");
        test.advance(2 * HOUR);
        assert_eq!(result(&test, &ticket).await, "the deadline of the flow has passed");
        assert_eq!(log.take(), ["refund"]);
    }
}

#[test_macros::actix]
async fn manual_retry_renews_a_deadline_that_expired_while_the_flow_slept() {
    let time = std::time::SystemTime::now() + 10 * HOUR;
    let (test, ticket, _) = start_keyed(async move |cx: FlowContext, _| {
        cx.deadline(2 * HOUR).await?;
        cx.sleep_until("departure", time).await.map(|()| "left".into())
    })
    .await;
    test.advance(7 * HOUR);
    test.drain().await;
    test.advance(2 * HOUR);
    assert_eq!(result(&test, &ticket).await, "the deadline of the flow has passed");
    assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
    assert_eq!(test.drain().await.snoozed.len(), 1);
    test.advance(HOUR + Duration::from_millis(1));
    assert_eq!(result(&test, &ticket).await, "left");
}

#[test_macros::actix]
async fn flow_can_continue_in_a_new_run_after_its_deadline() {
    let (test, ticket, _) = start_keyed(async |cx: FlowContext, _| {
        let run = run(&cx).await?;
        cx.deadline(Duration::ZERO).await?;
        if run == 1 { cx.continue_with(&Flow).await } else { Ok("done".into()) }
    })
    .await;
    assert_eq!(result(&test, &ticket).await, "done");
}
