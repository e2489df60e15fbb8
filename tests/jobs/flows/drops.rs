//! Tests handlers that drop a step or a wait. The step's running try must still finish, and the
//! wait must lose no signal.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{select, try_join_all};
use meshwork::prelude::*;
use meshwork::testing;
use meshwork_test_support::wait::eventually;
use tokio::time::{sleep, timeout};

use super::fixtures::*;

const MOMENT: Duration = Duration::from_millis(50);

#[test_macros::actix]
async fn running_step_finishes_and_is_undone_if_a_concurrent_step_fails_or_panics() {
    for panics in [false, true] {
        let (test, flow, log) = start(async move |cx: FlowContext, _| {
            let room = async |step: StepContext| {
                step.data::<Log>()?.add("asked");
                until(&step, "sold out").await;
                sleep(MOMENT).await;
                Ok(step.data::<Log>()?.add("booked"))
            };
            let flight = cx.step("flight", async move |step| {
                until(&step, "asked").await;
                step.data::<Log>()?.add("sold out");
                assert!(!panics);
                Err::<(), _>(JobError::permanent("sold out"))
            });
            let error =
                tokio::try_join!(cx.step_with_undo("room", room, |_| note("undone")), flight)
                    .unwrap_err();
            step(&cx, "sorry").await.and(Err(error))
        })
        .await;
        assert_eq!(test.drain().await.halted.len(), usize::from(panics));
        test.mesh().cancel(&flow).await.unwrap();
        test.drain().await;
        let sorry = if panics { "" } else { "sorry, " };
        assert_eq!(log.take().join(", "), format!("asked, sold out, booked, {sorry}undone"));
    }
}

#[test_macros::actix]
async fn step_is_not_retried_if_a_select_drops_it_during_its_backoff() {
    let (test, flow, log) = start(async |cx: FlowContext, _| {
        let paid = tokio::select! {
            paid = flaky(&cx, "card", 1) => paid,
            _ = cx.sleep("patience", HOUR / 2) => step(&cx, "wallet").await,
        };
        cx.sleep("later", 2 * HOUR).await.and(paid)
    })
    .await;
    assert_eq!(finish(&test, &flow).await, "wallet");
    assert_eq!(log.take(), ["card", "wallet"]);
}

#[test_macros::actix]
async fn signal_taken_by_an_abandoned_wait_goes_to_the_next_wait() {
    for continues in [false, true] {
        let (test, flow, _) = start(async move |cx: FlowContext, log: Log| {
            if log.count("continued") == 0 {
                let unread = pin!(cx.receive::<Paid>("unread", 9 * HOUR));
                drop(select(unread, step(&cx, "work")).await);
                cx.sleep("meanwhile", HOUR).await?;
                if continues {
                    log.add("continued");
                    return cx.continue_with(&Flow).await;
                }
            }
            cx.sleep("replay", HOUR).await?;
            let first = cx.receive::<Paid>("first", HOUR).await?;
            Ok(format!("{first:?} {:?}", cx.receive::<Paid>("second", HOUR).await?))
        })
        .await;
        test.drain().await;
        pay(&test, &flow, 1).await;
        pay(&test, &flow, 2).await;
        assert_eq!(finish(&test, &flow).await, "Some(Paid(1)) Some(Paid(2))");
    }
}

#[test_macros::actix]
async fn flow_continues_only_after_other_branches_finish_their_retries_and_calls() {
    let (test, _, log) = start(async |cx: FlowContext, _| {
        let work = async {
            flaky(&cx, "ship", 1).await?;
            cx.call("call", note("called").run_after(HOUR)).await?;
            step(&cx, "mail").await?;
            cx.sleep("rest", Duration::ZERO).await?;
            step(&cx, "never").await
        };
        Ok(tokio::try_join!(work, cx.continue_with(&Flow))?.0)
    })
    .await;
    for _ in 0..3 {
        test.drain().await;
        test.advance(HOUR);
    }
    assert_eq!(log.take(), ["ship", "ship", "called", "mail", "ship"]);
}

#[test_macros::actix]
async fn tokio_timeout_around_a_step_halts_the_flow_but_keeps_the_result_of_the_step() {
    let (test, flow, log) = start(async |cx: FlowContext, log: Log| {
        let card = cx.step("card", async |step| {
            until(&step, "timed out").await;
            Ok(step.data::<Log>()?.add("card").to_string())
        });
        if let Ok(paid) = timeout(MOMENT, card).await {
            return paid;
        }
        log.add("timed out");
        step(&cx, "wallet").await
    })
    .await;
    assert!(test.drain().await.halted[0].starts_with("the step `card` was dropped by a timer"));
    assert_eq!(retry(&test, &flow).await, "1");
    assert_eq!(log.take(), ["timed out", "card"]);
}

#[test_macros::actix]
async fn interrupted_try_of_a_dropped_step_runs_again_and_is_undone() {
    for (wins, goes_on) in [(true, true), (true, false), (false, true), (false, false)] {
        let handler = async move |cx: FlowContext, log: Log| {
            let room = async |step: StepContext| {
                step.data::<Log>()?.add("asked");
                until(&step, "restarted").await;
                Ok(step.data::<Log>()?.add("booked"))
            };
            let rival = cx.step("rival", async move |step| {
                until(&step, "asked").await;
                if wins { Ok(()) } else { Err(JobError::permanent("sold out")) }
            });
            drop(select(rival, cx.step_with_undo("room", room, |_| note("undone"))).await);
            log.add("dropped");
            if goes_on {
                cx.sleep("replay", 4 * MOMENT).await?;
            }
            Err(JobError::permanent("withdrawn"))
        };
        let (log, store) = (Log::default(), shared_store());
        for (before, awaited) in [("started", "dropped"), ("restarted", "undone")] {
            log.add(before);
            let mesh =
                node(&log, handler).bind("127.0.0.1:0").store(store.clone()).start().await.unwrap();
            if before == "started" {
                mesh.enqueue(Flow).await.unwrap();
            }
            eventually(awaited, async || log.count(awaited) > 0).await;
            mesh.shutdown(Duration::ZERO).await;
        }
        assert_eq!(["asked", "booked", "undone"].map(|it| log.count(it)), [2, 1, 1]);
    }
}

#[test_macros::actix]
async fn replay_does_not_run_the_dropped_branch_of_a_failed_join() {
    let (test, ticket, log) = start_keyed(async |cx: FlowContext, _| {
        let late = async {
            cx.sleep("later", 2 * HOUR).await?;
            step(&cx, "late").await
        };
        let refused = async {
            cx.sleep("soon", HOUR).await?;
            cx.step("check", async |_| Err::<(), _>(JobError::permanent("refused"))).await
        };
        let error = futures_util::future::try_join(late, refused).await.unwrap_err();
        cx.sleep("nap", 3 * HOUR).await.map(|()| error.to_string())
    })
    .await;
    for _ in 0..4 {
        test.drain().await;
        test.advance(HOUR);
    }
    assert_eq!((result(&test, &ticket).await, log.take()), ("refused".into(), vec![]));
}

#[tokio::test(start_paused = true)]
async fn flow_drops_a_branch_that_waits_too_long_outside_a_step() {
    async fn joined(Note(how): Note, cx: FlowContext, job: JobContext) -> Result<String, JobError> {
        let other = async {
            match &*how {
                "timer" => sleep(HOUR).await,
                _ => job.shutting_down().await,
            }
        };
        let cx = &cx;
        let naps = (0..if how == "wide" { 40 } else { 1 })
            .map(|nth| async move { cx.sleep(nth.to_string(), HOUR).await });
        tokio::join!(try_join_all(naps), other).0.map(|_| String::new())
    }
    let expected = [
        ("shutdown", 0, ""),
        ("timer", 30, "; a branch that awaited something outside a step was dropped"),
        ("wide", 0, ""),
    ];
    for (how, seconds, remark) in expected {
        let (began, cx) = (tokio::time::Instant::now(), testing::context().build());
        let snooze = testing::run(joined, &Note(how.into()), &cx).await.unwrap_err();
        assert_eq!(snooze.message(), format!("sleeping in the step `0`{remark}"));
        assert_eq!(began.elapsed().as_secs(), seconds, "{how}");
    }
}
