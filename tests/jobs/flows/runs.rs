//! Tests flows that continue in a new run.

use std::time::Duration;

use futures_util::future::try_join;
use meshwork::Batch;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_test_support::wait::eventually;

use super::fixtures::*;

async fn month(Month(month): Month, cx: FlowContext) -> Result<u32, JobError> {
    cx.compensate("refund", note(&format!("refund {month}"))).await?;
    let Paid(cents) = cx.receive("paid", HOUR).await?.ok_or(JobError::permanent("not paid"))?;
    let key = cx.idempotency_key("bill").replace(&cx.id().to_string(), "ID");
    let bill = cx.start_child("bill", note(&format!("{key} {cents}"))).await?;
    cx.outcome("billed", &bill).await?;
    cx.step("mail", async |step| Ok(step.job().enqueue_detached("mail", note("mail")).await?.id()))
        .await?;
    if month == 3 { run(&cx).await } else { cx.continue_with(&Month(month + 1)).await }
}

#[test_macros::actix]
async fn continued_flow_keeps_its_parent_and_its_unread_signals() {
    for (payments, end) in [(3, "Ok(3)"), (2, "not paid")] {
        let log = Log::default();
        let parent = node(&log, async move |cx: FlowContext, _| {
            let child = cx.start_child("months", Enqueue::new(&Month(1)).max_attempts(1)).await?;
            for cents in 1..=payments {
                cx.signal(cents.to_string(), SendSignal::new(&child.ticket(), &Paid(cents)))
                    .await?;
            }
            Ok(format!("{:?}", cx.outcome("end", &child).await?.into_result()))
        });
        let test = TestMesh::start(parent.job(month)).await.unwrap();
        let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
        test.drain().await;
        test.advance(HOUR);
        assert!(result(&test, &ticket).await.contains(end));
        assert_eq!(log.count("mail") as u64, payments);
        let last = if payments == 3 { "ID.3/bill 3" } else { "refund 3" };
        let bills: Vec<_> = log.take().into_iter().filter(|it| it != "mail").collect();
        assert_eq!(bills, ["ID/bill 1", "ID.2/bill 2", last]);
    }
}

#[test_macros::actix]
async fn flow_continues_in_a_new_run_only_after_branches_handle_their_signals() {
    let (test, ticket, log) = start_keyed(async |cx: FlowContext, _| {
        if run(&cx).await? == 3 {
            return Ok("done".into());
        }
        let received = tokio::sync::Notify::new();
        let handle = async {
            let paid = cx.receive::<Paid>("paid", HOUR).await?;
            received.notify_one();
            step(&cx, "check").await?;
            step(&cx, format!("{paid:?}")).await
        };
        let end = async {
            received.notified().await;
            cx.continue_with(&Flow).await
        };
        Ok(try_join(handle, end).await?.1)
    })
    .await;
    for cents in 1..=2 {
        test.mesh().signal(SendSignal::new(&ticket, &Paid(cents))).await.unwrap();
    }
    assert_eq!(result(&test, &ticket).await, "done");
    assert_eq!(log.take(), ["check", "Some(Paid(1))", "check", "Some(Paid(2))"]);
}

#[test_macros::actix]
async fn signal_that_answers_a_wait_after_continue_with_is_left_to_the_next_run() {
    for is_dropped in [false, true] {
        let (test, ticket, log) = start_keyed(async move |cx: FlowContext, log: Log| {
            let is_last = run(&cx).await? == 4;
            let is_continuing = std::cell::Cell::new(false);
            let mut inbox = Box::pin(async {
                for turn in 0..9 {
                    let Some(Paid(cents)) = cx.receive(turn.to_string(), Duration::ZERO).await?
                    else {
                        break;
                    };
                    log.add(&format!(
                        "{cents} {}",
                        if is_continuing.get() { "late" } else { "seen" }
                    ));
                }
                Ok::<_, JobError>("done".to_owned())
            });
            if is_last {
                return inbox.await;
            }
            // Poll `inbox` once, so that one of its waits is in flight when the flow continues. It
            // finishes here only if the store has already answered all its waits.
            if let Some(done) = futures_util::FutureExt::now_or_never(&mut inbox) {
                return done;
            }
            is_continuing.set(true);
            if is_dropped {
                drop(inbox);
                return cx.continue_with(&Flow).await;
            }
            Ok(try_join(cx.continue_with(&Flow), inbox).await?.0)
        })
        .await;
        for cents in 1..=3 {
            test.mesh().signal(SendSignal::new(&ticket, &Paid(cents))).await.unwrap();
        }
        assert_eq!(result(&test, &ticket).await, "done");
        assert_eq!(log.take(), ["1 seen", "2 seen", "3 seen"]);
    }
}

#[test_macros::actix]
async fn drain_stops_a_flow_between_steps_even_if_a_continuation_is_pending() {
    let (folder, effects) = (meshwork_test_support::folder_in_memory(), Log::default());
    let start = async || {
        let node = node(&effects, async |cx: FlowContext, _| {
            if run(&cx).await? == 2 {
                return Ok("done".into());
            }
            let first = async |step: StepContext| {
                step.data::<Log>()?.add("first");
                step.job().shutting_down().await;
                Ok(())
            };
            let work = async {
                cx.step("first", first).await?;
                step(&cx, "second").await
            };
            Ok(try_join(cx.continue_with(&Flow), work).await?.0)
        });
        let store = Store::sqlite(folder.path().join("db"));
        node.store(store).bind("127.0.0.1:0").start().await.unwrap()
    };
    let mesh = start().await;
    let ticket = mesh.enqueue(Enqueue::new(&Flow)).await.unwrap();
    eventually("it works", async || effects.count("first") == 1).await;
    mesh.shutdown(HOUR).await;
    assert_eq!(effects.take(), ["first"]);
    assert_eq!(start().await.outcome(&ticket).await, Ok(Outcome::Succeeded("done".into())));
    assert_eq!(effects.take(), ["second"]);
}

#[test_macros::actix]
async fn flow_cannot_enqueue_a_job_with_its_own_unique_key() {
    let (test, ticket, _) = start_keyed(async |cx: FlowContext, _| {
        cx.step("again", async |step| {
            let single = step.job().enqueue(keyed()).await.err();
            let batch = step.job().enqueue_batch(Batch::new().with(keyed())).await.err();
            assert_eq!([single, batch], [const { Some(EnqueueError::OwnUniqueKey) }; 2]);
            Ok("refused".into())
        })
        .await
    })
    .await;
    assert_eq!(result(&test, &ticket).await, "refused");
}
