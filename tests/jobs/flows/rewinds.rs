//! Tests rewinding flows to a step.

use std::assert_matches;

use meshwork::JobId;
use meshwork::flows::RewindError;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;

use super::fixtures::*;

#[test_macros::actix]
async fn flow_can_be_rewound_to_a_step_whose_error_was_caught() {
    let (test, ticket, log) = start_keyed(async |cx: FlowContext, _| {
        let before = cx.start_child("before", note("before")).await?;
        let child = before.ticket().id();
        assert_eq!(cx.step("id", async move |_| Ok(child)).await?, child);
        assert_eq!(cx.idempotency_key("quote"), format!("{}/quote", cx.id()));
        let quote = async |step: StepContext| {
            step.job().enqueue_detached("once", note("once")).await?;
            if step.job().run() == 1 { Err(JobError::permanent("no quote")) } else { Ok(9) }
        };
        let quote = cx.step("quote", quote).await.unwrap_or(0);
        let paid = cx.receive::<Paid>("paid", HOUR).await?;
        let after =
            cx.start_child("after", note(&format!("after {quote}")).run_after(HOUR)).await?;
        cx.outcome("done", &after).await.map(|_| format!("{quote} {paid:?}"))
    })
    .await;
    test.mesh().signal(SendSignal::new(&ticket, &Paid(1))).await.unwrap();
    test.drain().await;
    let steps = test.mesh().steps(ticket.id()).await.unwrap();
    assert_eq!((&*steps[2].name, steps[2].error.as_deref()), ("quote", Some("no quote")));
    test.mesh().rewind(&ticket, "quote").await.unwrap();
    test.drain().await;
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "9 Some(Paid(1))");
    let mut notes = log.take();
    notes.sort();
    assert_eq!(notes, ["after 9", "before", "once"]);
}

#[test_macros::actix]
async fn step_that_has_panicked_is_retried_not_rewound_and_earlier_failures_stand() {
    let (test, ticket, log) = start_keyed(async |cx: FlowContext, _| {
        flaky(&cx, "card", 1).await.unwrap_err();
        let wallet = async |step: StepContext| {
            assert_eq!(step.data::<Log>()?.add("wallet"), 2);
            Ok("paid".to_owned())
        };
        cx.step_with_undo("fallback", wallet, |_| note("refund")).await
    })
    .await;
    assert_eq!(test.drain().await.halted.len(), 1);
    let rewound = test.mesh().rewind(&ticket, "fallback").await;
    assert_matches!(rewound, Err(RewindError::NoSuchStep { .. }));
    assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
    assert_eq!(result(&test, &ticket).await, "paid");
    assert_eq!(log.take(), ["card", "wallet", "wallet"]);
}

#[test_macros::actix]
async fn rewind_restores_signal_that_buggy_code_failed_to_decode() {
    async fn order(cx: FlowContext, log: Log) -> Returned {
        cx.compensate("refund", note("refund")).await?;
        cx.step("quote", async |_| Ok(())).await?;
        if log.count("fixed") == 0 {
            cx.receive::<PaidInWords>("paid", HOUR).await?;
        }
        let first = cx.receive::<Paid>("paid", HOUR).await?;
        Ok(format!("{first:?} {:?}", cx.receive::<Paid>("again", HOUR).await?))
    }

    for (is_retried, from) in [(false, "quote"), (true, "quote"), (true, "paid"), (true, "again")] {
        let (test, ticket, log) = start_keyed(order).await;
        test.mesh().signal(SendSignal::new(&ticket, &Paid(5))).await.unwrap();
        assert_eq!(test.drain().await.halted.len(), 1);
        log.add("fixed");
        if is_retried {
            assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
            test.drain().await;
        }
        test.mesh().rewind(&ticket, from).await.unwrap();
        test.drain().await;
        test.advance(HOUR);
        assert_eq!(result(&test, &ticket).await, "Some(Paid(5)) None", "{is_retried} {from}");
    }
}

#[test_macros::actix]
async fn a_paused_flow_can_be_rewound_past_a_child_with_compensations() {
    async fn trip(cx: FlowContext, log: Log) -> Returned {
        if cx.metadata("room").is_some() {
            cx.compensate("unbook", note("unbook")).await?;
            return cx.sleep("book", HOUR).await.map(|()| "booked".into());
        }
        cx.compensate("refund", note("refund")).await?;
        let room = cx.start_child("room", Enqueue::new(&Flow).metadata("room", "1")).await?;
        log.add(&room.ticket().id().to_string());
        cx.outcome("booked", &room).await?.into_result().map_err(JobError::permanent)
    }

    let log = Log::default();
    let test = TestMesh::start(node(&log, trip)).await.unwrap();
    let mesh = test.mesh();
    let ticket = mesh.enqueue(Enqueue::new(&Flow).queue("trips")).await.unwrap();
    test.drain().await;
    assert_matches!(mesh.rewind(&ticket, "room").await, Err(RewindError::Refused { .. }));
    let room: JobId = log.take()[0].parse().unwrap();
    mesh.pause_queue("trips").await.unwrap();
    mesh.cancel_all(vec![room]).await.unwrap();
    test.drain().await;
    assert_eq!(log.take(), ["unbook"]);
    mesh.rewind(&ticket, "room").await.unwrap();
    mesh.resume_queue("trips").await.unwrap();
    test.drain().await;
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "booked");
}
