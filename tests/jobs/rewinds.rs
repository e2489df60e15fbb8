//! Tests operators' actions on flows, and the validation of children's arguments.
#![allow(deprecated, reason = "tests the released steps of `JobContext`")]

use std::sync::{Arc, OnceLock};

use meshwork::admin::JobState;
use meshwork::flows::RewindError;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork::{JobId, SendSignal, Signal};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::waits::{Flow, HOUR, Log, Paid, node, note, result, start};

fn log(cx: &JobContext) -> Data<Log> {
    cx.data().unwrap()
}

#[derive(Serialize, Deserialize)]
struct Mistyped(String);

impl Signal for Mistyped {
    const NAME: &'static str = Paid::NAME;
}

#[test_macros::actix]
async fn rewind_restores_signal_that_buggy_code_failed_to_decode() {
    async fn order(cx: JobContext) -> Result<String, JobError> {
        cx.compensate("refund", note("refund")).await?;
        cx.step("quote", async { Ok(()) }).await?;
        if log(&cx).count("fixed") == 0 {
            cx.receive::<Mistyped>("paid", HOUR).await?;
        }
        let first = cx.receive::<Paid>("paid", HOUR).await?;
        Ok(format!("{first:?} {:?}", cx.receive::<Paid>("again", HOUR).await?))
    }

    for (is_retried, from) in [(false, "quote"), (true, "quote"), (true, "paid"), (true, "again")] {
        let (test, ticket, log) = start(order).await;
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

/// Lets the test block a job in its last step.
#[derive(Default)]
struct LastStep {
    job: OnceLock<JobId>,
    has_begun: Notify,
    may_end: Notify,
}

/// Starts one level of descendants for each `>` in the job's plan. The deepest descendant runs the
/// booking step.
async fn family(cx: JobContext) -> Result<String, JobError> {
    let plan = cx.metadata("plan").unwrap().to_owned();
    if let Some((own, rest)) = plan.split_once('>') {
        if own == "pay" {
            cx.compensate("refund", note("refund")).await?;
        }
        cx.start_child("child", Enqueue::new(&Flow).metadata("plan", rest)).await?;
        if own != "leave" {
            cx.sleep("rest", HOUR).await?;
        }
        return Ok(String::new());
    }
    let last: Data<Arc<LastStep>> = cx.data().unwrap();
    let book = async {
        last.job.set(cx.id()).unwrap();
        last.has_begun.notify_one();
        last.may_end.notified().await;
        Ok(String::new())
    };
    if plan == "book" {
        cx.step_with_undo("book", book, |_| note("unbook")).await
    } else {
        cx.step("look", book).await
    }
}

#[test_macros::actix]
async fn cancelling_a_flow_compensates_a_descendant_that_is_about_to_finish() {
    for (plan, action, undone) in [
        ("pay>book", "cancel", "unbook refund"),
        ("pay>book", "delete", "unbook refund"),
        ("wait>book", "cancel", "unbook"),
        ("wait>leave>book", "cancel", "unbook"),
        ("pay>look", "cancel", "refund"),
        ("pay>book", "cancel the child", ""),
        ("book", "cancel", ""),
    ] {
        let (log, last) = (Log::default(), Arc::new(LastStep::default()));
        let test = TestMesh::start(node("a", &log, family).data(last.clone())).await.unwrap();
        let mesh = test.mesh();
        let root = mesh.enqueue(Enqueue::new(&Flow).metadata("plan", plan)).await.unwrap().id();
        let operator = async {
            last.has_begun.notified().await;
            let child = *last.job.get().unwrap();
            let changed = match action {
                "cancel" => mesh.cancel_all(vec![root]).await,
                "delete" => mesh.delete_jobs(vec![root]).await,
                _ => mesh.cancel_all(vec![child]).await,
            };
            assert_eq!(changed.unwrap().len(), 1);
            last.may_end.notify_one();
            child
        };
        let (_, child) = tokio::join!(test.drain(), operator);
        assert_eq!(log.take().join(" "), undone, "{plan}, {action}");
        let state = mesh.lookup(vec![child]).await.unwrap()[0].state;
        assert_eq!(state == JobState::Cancelled, undone.contains("unbook"), "{plan}, {action}");
    }
}

#[derive(Serialize, Deserialize)]
struct Discount(Option<f64>);

impl Job for Discount {
    const NAME: &'static str = "discount";
    type Output = ();
}

#[test_macros::actix]
async fn children_and_compensations_reject_arguments_that_do_not_round_trip() {
    async fn order(cx: JobContext) -> Result<String, JobError> {
        for (rate, is_refused) in [(None, false), (Some(0.5), false), (Some(f64::NAN), true)] {
            let job = || Enqueue::new(&Discount(rate)).run_after(HOUR);
            let errors = [
                cx.start_child(&format!("child {rate:?}"), job()).await.err(),
                cx.start_detached(&format!("detached {rate:?}"), job()).await.err(),
                cx.start_children(&format!("children {rate:?}"), [job()]).await.err(),
                cx.compensate(&format!("undo {rate:?}"), job()).await.err(),
            ];
            let refusals = errors.map(|it| it.map(|it| it.message().contains("becomes `None`")));
            assert_eq!(refusals, [is_refused.then_some(true); 4], "{rate:?}");
            cx.enqueue(job()).await?;
        }
        Ok("checked".into())
    }

    let builder = node("a", &Log::default(), order).job(async |_: Discount| Ok(()));
    let test = TestMesh::start(builder).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
    assert_eq!(result(&test, &ticket).await, "checked");
}

#[test_macros::actix]
async fn a_paused_flow_can_be_rewound_past_a_child_with_compensations() {
    async fn trip(cx: JobContext) -> Result<String, JobError> {
        if cx.metadata("room").is_some() {
            cx.compensate("unbook", note("unbook")).await?;
            return cx.sleep("book", HOUR).await.map(|()| "booked".into());
        }
        cx.compensate("refund", note("refund")).await?;
        let room = cx.start_child("room", Enqueue::new(&Flow).metadata("room", "1")).await?;
        log(&cx).add(&room.ticket().id().to_string());
        cx.outcome("booked", &room).await?.into_result().map_err(JobError::permanent)
    }

    let log = Log::default();
    let test = TestMesh::start(node("a", &log, trip)).await.unwrap();
    let mesh = test.mesh();
    let ticket = mesh.enqueue(Enqueue::new(&Flow).queue("trips")).await.unwrap();
    test.drain().await;
    assert!(matches!(mesh.rewind(&ticket, "room").await, Err(RewindError::Refused { .. })));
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
