//! Tests that a failed step is retried on its own, and that the handler sees only its final result.

use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::join_all;
use meshwork::admin::JobState;
use meshwork::live::OutputUpdate;
use meshwork::prelude::*;
use meshwork::testing::{self, TestMesh};
use meshwork_test_support::wait::eventually;

use super::fixtures::*;

#[test_macros::actix]
async fn backoff_of_a_step_is_visible_to_operators_and_can_be_skipped() {
    let (test, flow, log) = start(async |cx: FlowContext, _| flaky(&cx, "ship", 2).await).await;
    let error = "the step `ship` failed (attempt 1 of 3): unavailable";
    assert_eq!(test.drain().await.retried, [error]);
    let job = test.mesh().job_details(flow.id()).await.unwrap().unwrap();
    assert_eq!((job.summary.state, &*job.errors[0].error), (JobState::Failed, error));
    let [listed] = &test.mesh().steps(flow.id()).await.unwrap()[..] else { panic!("not one step") };
    assert_eq!(
        (&*listed.name, listed.error.as_deref(), listed.wakes_in),
        ("ship", Some(error), Some(HOUR))
    );

    test.mesh().run_now(vec![flow.id()]).await.unwrap();
    assert_eq!(test.drain().await.retried, [error.replace('1', "2")]);
    assert_eq!((&*finish(&test, &flow).await, log.count("ship")), ("ship", 3));
    assert_eq!(test.mesh().steps(flow.id()).await.unwrap().len(), 1);
}

#[test_macros::actix]
async fn tries_count_neither_as_steps_nor_as_attempts_of_the_job() {
    let handler = async |cx: FlowContext, _| {
        flaky(&cx, "poll", 1_100).max_attempts(2_000).backoff(Duration::ZERO, Duration::ZERO).await
    };
    for job in [Enqueue::new(&Flow).max_attempts(1), Enqueue::new(&Flow).at_most_once()] {
        let (test, flow, _) = start_as(job, handler).await;
        assert_eq!(finish(&test, &flow).await, "poll");
    }
}

#[test_macros::actix]
async fn signal_wakes_a_flow_without_ending_the_backoff_of_another_branch() {
    let (test, flow, log) = start(async |cx: FlowContext, _| {
        let thank =
            async { cx.receive::<Paid>("paid", 9 * HOUR).await.and(step(&cx, "thank").await) };
        Ok(tokio::try_join!(flaky(&cx, "ship", 1), thank)?.0)
    })
    .await;
    assert_eq!(
        test.drain().await.retried,
        ["the step `ship` failed (attempt 1 of 3): unavailable"]
    );
    pay(&test, &flow, 1).await;
    test.drain().await;
    assert_eq!((log.count("ship"), log.count("thank")), (1, 1));
    assert_eq!(finish(&test, &flow).await, "ship");
}

#[test_macros::actix]
async fn deadline_cuts_a_backoff_short() {
    let (test, _, log) = start(async |cx: FlowContext, _| {
        cx.deadline(HOUR / 2).await?;
        flaky(&cx, "ship", 1).await
    })
    .await;
    test.drain().await;
    test.advance(HOUR / 2);
    assert_eq!(test.drain().await.dead, ["the deadline of the flow has passed"]);
    assert_eq!(log.take(), ["ship"]);
}

#[tokio::test(start_paused = true)]
async fn timeout_of_the_job_applies_to_each_try() {
    let (test, flow, _) =
        start_as(Enqueue::new(&Flow).timeout(2 * HOUR), async |cx: FlowContext, _| {
            for (nth, hours) in [1, 1, 1, 3].into_iter().enumerate() {
                let work = async move |_| {
                    tokio::time::sleep(hours * HOUR).await;
                    Ok(())
                };
                cx.step(nth.to_string(), work).await?;
            }
            Ok(String::new())
        })
        .await;
    assert_eq!(
        finish(&test, &flow).await,
        "dead: the step `3` timed out after 7200s (attempt 3 of 3)"
    );
}

#[test_macros::actix]
async fn manual_retry_gives_new_attempts_only_to_the_steps_that_failed_last() {
    let (test, flow, log) = start(async |cx: FlowContext, _| {
        flaky(&cx, "card", 1).max_attempts(1).await.unwrap_err();
        let (ship, mail) =
            tokio::join!(flaky(&cx, "ship", 5), flaky(&cx, "mail", 1).max_attempts(1));
        ship.and(mail).map_err(|_| JobError::permanent("unrelated text"))
    })
    .await;
    assert_eq!(finish(&test, &flow).await, "dead: unrelated text");
    let steps = test.mesh().steps(flow.id()).await.unwrap();
    assert_eq!(steps.iter().filter(|it| it.error.is_some()).count(), 3);
    assert_eq!(retry(&test, &flow).await, "mail");
    assert_eq!(["card", "ship", "mail"].map(|it| log.count(it)), [1, 6, 2]);
    assert_eq!(test.mesh().steps(flow.id()).await.unwrap().len(), 3);
}

#[test_macros::actix]
async fn retry_does_not_run_a_failed_step_again_once_a_later_step_has_started() {
    let (test, flow, log) = start(async |cx: FlowContext, _| match flaky(&cx, "ship", 5).await {
        Err(error) => step(&cx, "refund").await.and(Err(error)),
        shipped => shipped,
    })
    .await;
    assert!(finish(&test, &flow).await.starts_with("dead: unavailable (attempt 3 of 3); "));
    assert!(!test.mesh().retry(&flow).await.unwrap());
    assert_eq!((log.count("ship"), log.count("refund")), (3, 1));
    test.mesh().rewind(&flow, "ship").await.unwrap();
    assert_eq!(finish(&test, &flow).await, "ship");
}

#[test_macros::actix]
async fn retry_reads_the_new_outcome_of_a_child_that_failed_or_panicked() {
    for (text, stopped) in [("fails", "dead: refused"), ("panics", "Failed: a child that the wait")]
    {
        let (test, flow, log) =
            start(async move |cx: FlowContext, _| cx.call("ask", note(text)).await).await;
        assert!(finish(&test, &flow).await.starts_with(stopped));
        log.add("fixed");
        assert!(retry(&test, &flow).await.starts_with(stopped), "the child is still dead");
        let jobs = test.mesh().search(&Default::default(), None, 9).await.unwrap().jobs;
        let children = jobs.iter().map(|it| it.id).filter(|id| *id != flow.id());
        test.mesh().retry_all(children.collect()).await.unwrap();
        assert_eq!(retry(&test, &flow).await, "1");
    }
}

#[test_macros::actix]
async fn retried_step_replaces_the_output_of_its_previous_try() {
    let (test, flow, _) = start(async |cx: FlowContext, _| {
        cx.step("first", async |step| step.emit(&0).await).await?;
        cx.step("second", async |step| {
            step.emit(&step.attempt()).await?;
            if step.attempt() < 3 { Err("again".into()) } else { Ok(step.idempotency_key()) }
        })
        .await
    })
    .await;
    assert_eq!(finish(&test, &flow).await, format!("{}/second", flow.id()));
    let (mut output, mut items) = (test.mesh().output::<u32, _>(&flow, 0), Vec::new());
    while let Some(update) = output.try_next().await.unwrap() {
        match update {
            OutputUpdate::Item(item) => items.push(item),
            OutputUpdate::Reset(reset) => items.retain(|item| !reset.replaces(item)),
            _ => {}
        }
    }
    assert_eq!(items.iter().map(|it| it.value).collect::<Vec<_>>(), [0, 3]);
}

#[test_macros::actix]
async fn test_context_makes_one_try_per_run() {
    let handler =
        async |Flow, cx: FlowContext| Ok(step(&cx, "pay").await? + &flaky(&cx, "ship", 1).await?);
    let cx = testing::context().data(Log::default()).step("pay", &"preset ").build();
    assert!(
        testing::run(handler, &Flow, &cx).await.unwrap_err().message().ends_with("unavailable")
    );
    assert_eq!(testing::run(handler, &Flow, &cx).await.unwrap(), "preset ship");
}

#[test_macros::actix]
async fn each_retry_is_counted_once_whatever_runs_beside_it() {
    let handler = async |cx: FlowContext, _| {
        let render = cx.step("render", async |step| {
            while step.data::<Log>()?.count("counted") == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Ok(())
        });
        let paid = cx.receive::<Paid>("paid", HOUR);
        let mail = flaky(&cx, "mail", 2).backoff(Duration::ZERO, Duration::ZERO);
        Ok(tokio::try_join!(flaky(&cx, "ship", 1), mail, render, paid)?.0)
    };
    let log = Log::default();
    let mesh = node(&log, handler).bind("127.0.0.1:0").start().await.unwrap();
    let flow = mesh.enqueue(Flow).await.unwrap();
    eventually("three retries", async || mesh.metrics().jobs_retried == 3).await;
    log.add("counted");
    eventually("the flow to be listed as failed", async || {
        mesh.job_details(flow.id()).await.unwrap().unwrap().summary.state == JobState::Failed
    })
    .await;
    mesh.shutdown(HOUR).await;
    assert_eq!(mesh.metrics().jobs_retried, 3);
}

#[test_macros::actix]
async fn attempt_limit_applies_to_each_step_separately() {
    let (test, flow, log) = start(async |cx: FlowContext, _| {
        for (name, failures) in [("a", 2), ("b", 2), ("c", 2), ("d", 3)] {
            flaky(&cx, name, failures).await?;
        }
        Ok(String::new())
    })
    .await;
    assert_eq!(finish(&test, &flow).await, "dead: unavailable (attempt 3 of 3)");
    assert_eq!(log.take().concat(), "aaabbbcccddd");
}

#[test_macros::actix]
async fn steps_of_many_branches_do_not_share_their_attempts() {
    let log = Log::default();
    let node = node(&log, async |cx: FlowContext, _| {
        let cx = &cx;
        let branches = (0..8).map(|nth| async move {
            cx.sleep(format!("nap {nth}"), HOUR * nth).await?;
            let is_down = async move |step: StepContext| {
                if step.attempt() == 1 { Err(JobError::retry("down")) } else { Ok(nth) }
            };
            cx.step(format!("call {nth}"), is_down).await
        });
        let sum: Result<u32, _> = join_all(branches).await.into_iter().sum();
        sum.map(|sum| sum.to_string())
    });
    let test = TestMesh::start(node).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow).max_attempts(2)).await.unwrap();
    for _ in 0..9 {
        test.drain().await;
        test.advance(HOUR);
    }
    assert_eq!(result(&test, &ticket).await, "28");
}

#[test_macros::actix]
async fn failed_step_is_not_retried_once_its_fallback_step_has_started() {
    for (panics, is_joined) in [(false, false), (true, false), (false, true), (true, true)] {
        let (test, ticket, log) = start_keyed(async move |cx: FlowContext, log: Log| {
            let card = flaky(&cx, "card", 1);
            if is_joined {
                drop(tokio::join!(cx.sleep("nap", HOUR), card));
            } else {
                drop(card.await);
            }
            if log.add("between") == 2 {
                assert!(!panics, "a bug");
                return Err(JobError::retry("no connection"));
            }
            flaky(&cx, "wallet", 1).await
        })
        .await;
        for _ in 0..4 {
            test.drain().await;
            test.advance(HOUR);
            test.mesh().retry(&ticket).await.unwrap();
        }
        assert_eq!(result(&test, &ticket).await, "wallet");
        assert_eq!((log.count("card"), log.count("wallet")), (1, 2), "{panics} {is_joined}");
    }
}
