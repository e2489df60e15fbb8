//! Tests that a programming mistake halts the flow, even if the handler ignores the error.

use std::future::pending;
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::testing::TestMesh;

use super::fixtures::*;

/// Makes the programming mistake whose error message contains `mistake`, and ignores the error.
async fn make(mistake: &str, cx: &FlowContext, job: &JobContext) {
    let inner = cx.clone();
    match mistake {
        "handler panicked" => panic!("a bug"),
        "`x` panicked" => _ = cx.step::<()>("x", async |_| panic!("a bug")).await,
        "used twice" => _ = step(cx, "failed").await,
        "is invalid" => _ = step(cx, "").await,
        "no attempts" => _ = step(cx, "x").max_attempts(0).await,
        "becomes `None`" => _ = cx.step("x", async |_| Ok(Some(()))).await,
        "needs Data<u8>" => _ = cx.step("x", async |step| Ok(step.data::<u8>().is_ok())).await,
        "inside another step" => {
            _ = cx.step("x", async move |_| Ok(step(&inner, "y").await.is_ok())).await;
        }
        "a spawned task" => _ = actix_rt::spawn(step(cx, "x")).await,
        "emitted output outside" => _ = job.emit("loose").await,
        "unique key" => _ = cx.start_child("x", note("child").unique("k")).await,
        "another job type" => _ = cx.continue_with(&Note(String::new())).await,
        "dropped by a timer" => {
            _ = tokio::time::timeout(Duration::from_millis(200), cx.receive::<Paid>("y", HOUR))
                .await;
        }
        "outside its steps for" => pending().await,
        _ => unreachable!(),
    }
}

#[test_macros::actix]
async fn mistake_halts_a_flow_without_compensations_until_it_is_fixed() {
    for mistake in [
        "handler panicked",
        "`x` panicked",
        "used twice",
        "is invalid",
        "no attempts",
        "becomes `None`",
        "needs Data<u8>",
        "inside another step",
        "a spawned task",
        "emitted output outside",
        "unique key",
        "another job type",
        "dropped by a timer",
        "outside its steps for",
    ] {
        let handler = move |Flow, cx: FlowContext, job: JobContext, log: Data<Log>| async move {
            flaky(&cx, "failed", 1).max_attempts(1).await.unwrap_err();
            step(&cx, "before").await?;
            if log.count("fixed") == 0 {
                make(mistake, &cx, &job).await;
            }
            step(&cx, "x").await
        };
        let log = Log::default();
        let test =
            TestMesh::start(Mesh::builder("a").data(log.clone()).job(handler)).await.unwrap();
        let flow = test
            .mesh()
            .enqueue(Enqueue::new(&Flow).timeout(Duration::from_millis(300)))
            .await
            .unwrap();
        let drained = test.drain().await;
        assert!(drained.halted.concat().contains(mistake), "{mistake}: {drained:?}");
        log.add("fixed");
        assert_eq!(retry(&test, &flow).await, "x", "{mistake}");
        assert_eq!(log.take(), ["failed", "before", "fixed", "x"], "{mistake}");
    }
}

#[test_macros::actix]
async fn undecodable_signal_is_discarded_only_if_no_attempt_has_accepted_it() {
    let (test, flow, log) = start(async |cx: FlowContext, log: Log| {
        if log.count("broken") > log.count("fixed") {
            return Ok(cx.receive::<PaidInWords>("paid", HOUR).await.is_ok().to_string());
        }
        let paid = cx.receive::<Paid>("paid", HOUR).await.ok();
        cx.sleep("nap", HOUR).await.map(|()| format!("{paid:?}"))
    })
    .await;
    test.mesh().signal(SendSignal::new(&flow, &PaidInWords("one".into()))).await.unwrap();
    assert!(test.drain().await.halted[0].contains("cannot be decoded"));
    pay(&test, &flow, 1).await;
    pay(&test, &flow, 2).await;
    test.mesh().retry(&flow).await.unwrap();
    test.drain().await;
    log.add("broken");
    assert!(finish(&test, &flow).await.starts_with("Failed: the wait `paid` cannot be decoded"));
    log.add("fixed");
    assert_eq!(retry(&test, &flow).await, "Some(Some(Paid(1)))");
}

#[test_macros::actix]
async fn replay_may_change_the_arguments_of_children_but_not_their_order_or_number() {
    for (replayed, expected) in [
        ("ba cd", "the same children in another order"),
        ("abx cd", "3 children instead of 2"),
        ("cd ab", "the children that `1` has started"),
        ("AB CD", "finished"),
    ] {
        let (test, flow, _) = start(async move |cx: FlowContext, log: Log| {
            let groups = if log.add("attempt") == 1 { "ab cd" } else { replayed };
            for (nth, group) in groups.split(' ').enumerate() {
                cx.start_children(nth.to_string(), group.chars().map(|it| note(&it.to_string())))
                    .await?;
            }
            cx.sleep("nap", HOUR).await.map(|()| "finished".into())
        })
        .await;
        let end = finish(&test, &flow).await;
        assert!(end.contains(expected), "{end}");
    }
}

#[test_macros::actix]
async fn replay_after_every_step_finds_values_that_are_not_stored() {
    for expected in ["not asked for the stored step `1`", "other arguments", "finished"] {
        let handler = async move |cx: FlowContext, log: Log| {
            let unstable = log.add("attempt").to_string();
            match expected {
                "finished" => {
                    _ = cx
                        .start_child("child", note(&format!("{:?}", cx.now("now").await?)))
                        .await?;
                }
                "other arguments" => _ = cx.start_child("child", note(&unstable)).await?,
                _ => cx.step(unstable, async |_| Ok(())).await?,
            }
            Ok("finished".into())
        };
        let (test, flow, log) = start(handler).await;
        assert_eq!((&*finish(&test, &flow).await, log.count("attempt")), ("finished", 1));
        let (test, flow, log) = start(handler).await;
        let end = finish(&test.replay_every_step(), &flow).await;
        assert!(end.contains(expected), "{end}");
        assert_eq!(log.count("attempt"), if expected == "finished" { 3 } else { 2 });
    }
}

#[test_macros::actix]
async fn blocking_handler_cannot_be_a_flow() {
    let node = Mesh::builder("a")
        .store(Store::memory())
        .job_blocking(|Flow, _: FlowContext| Ok(String::new()));
    let error = TestMesh::start(node).await.err().unwrap().to_string();
    assert!(error.contains("cannot take a FlowContext"), "{error}");
}

/// Pays, sleeps and ships. After the sleep, it makes the given mistake until the log contains
/// `fixed`.
async fn mistaken(mistake: &str, cx: FlowContext, log: Log) -> Returned {
    let mistake = if log.count("deployed") > log.count("fixed") { mistake } else { "" };
    assert_ne!(mistake, "panicked", "before any step");
    cx.deadline(9 * HOUR).await?;
    cx.compensate("refund", note("refund")).await?;
    let is_paid = match mistake {
        "cannot be decoded" => cx.step("card", async |_| Ok(0_u8)).await.is_ok(),
        "both a step and a sleep" => cx.sleep("card", HOUR).await.is_ok(),
        _ => step(&cx, "card").await.is_ok(),
    };
    if !is_paid {
        step(&cx, "wallet").await?;
    }
    cx.sleep("nap", HOUR).await?;
    match mistake {
        "becomes `None`" => _ = cx.step("lossy", async |_| Ok([Some(())])).await,
        "bytes for steps" => _ = cx.step("large", async |_| Ok("x".repeat(5 << 20))).await,
        "used twice" => _ = step(&cx, "card").await.map_err(JobError::permanent)?,
        "serial key" => _ = cx.start_child("a", note("a").serial("s")).await,
        "another job type" => _ = cx.continue_with(&Note(String::new())).await?,
        "the job's result" => return Ok("x".repeat(5 << 20)),
        _ => {}
    }
    cx.receive::<Paid>("paid", HOUR).await.map(|paid| format!("{paid:?}"))
}

#[test_macros::actix]
async fn programming_error_halts_a_flow_until_a_manual_retry_or_cancellation() {
    let mistakes = [
        "panicked",
        "cannot be decoded",
        "both a step and a sleep",
        "becomes `None`",
        "bytes for steps",
        "used twice",
        "serial key",
        "another job type",
        "the job's result",
    ];
    for (mistake, is_retried) in
        mistakes.map(|it| (it, true)).into_iter().chain([("panicked", false)])
    {
        let (test, ticket, log) =
            start_keyed(async move |cx, log| mistaken(mistake, cx, log).await).await;
        test.drain().await;
        log.add("deployed");
        test.advance(HOUR);
        let drained = test.drain().await;
        assert!(drained.halted.concat().contains(mistake), "{mistake}: {drained:?}");

        test.advance(100_000 * HOUR);
        test.mesh().enqueue(note("next").tenant("acme").serial("s")).await.unwrap();
        let by_key = SendSignal::to_unique::<Flow>("k", &Paid(1)).tenant("acme");
        assert_eq!(test.mesh().signal(by_key).await, Ok(ticket.id()));
        assert_eq!(test.drain().await, Default::default());
        log.add("fixed");
        if is_retried {
            assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
            assert_eq!(result(&test, &ticket).await, "Some(Paid(1))");
            assert_eq!(log.take(), ["card", "deployed", "fixed", "next"]);
        } else {
            assert_eq!(test.mesh().cancel(&ticket).await, Ok(true));
            test.drain().await;
            assert_eq!(log.take(), ["card", "deployed", "fixed", "refund", "next"]);
        }
    }
}
