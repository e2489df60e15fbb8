//! Tests that only a decision compensates a flow, that a replay accounts for its journal, and that
//! a retry never just replays the error that it should remove.

use meshwork::prelude::*;

use super::fixtures::*;

#[test_macros::actix]
async fn passing_error_of_the_handler_is_retried_and_then_halts_the_flow() {
    let (test, flow, log) = start(async |cx: FlowContext, log: Log| {
        cx.compensate("refund", note("refund")).await?;
        if log.count("fixed") == 0 {
            log.add("failed");
            return Err(JobError::retry("no such file"));
        }
        step(&cx, "ship").await
    })
    .await;
    assert!(finish(&test, &flow).await.starts_with("Failed: no such file"));
    assert_eq!(log.take(), ["failed"; 3]);
    log.add("fixed");
    assert_eq!(retry(&test, &flow).await, "ship");
    assert_eq!(log.count("refund"), 0);
}

#[test_macros::actix]
async fn final_error_of_a_step_or_child_compensates_at_once() {
    for is_child in [false, true] {
        let (test, flow, log) = start(async move |cx: FlowContext, _| {
            cx.compensate("refund", note("refund")).await?;
            if is_child {
                let child = cx.start_child("child", note("fails")).await?;
                cx.outcome("outcome", &child).await?.into_result()?;
            }
            flaky(&cx, "ship", 9).max_attempts(1).await
        })
        .await;
        result(&test, &flow).await;
        assert_eq!(log.count("refund"), 1);
    }
}

#[test_macros::actix]
async fn step_sends_only_jobs_with_a_stable_id() {
    for way in 0..6 {
        let (test, flow, log) = start(async move |cx: FlowContext, _| {
            let send = cx.step("send", async move |step| {
                let (job, mail) = (step.job(), note("mail"));
                let mail = if way < 3 { mail } else { job.child("mail", mail) };
                match way % 3 {
                    0 => _ = job.enqueue(mail).await?,
                    1 => _ = job.mesh()?.enqueue(mail).await?,
                    _ => _ = job.enqueue_batch(Batch::new().with(mail)).await?,
                }
                if step.attempt() == 1 { Err(JobError::retry("down")) } else { Ok("sent".into()) }
            });
            send.await
        })
        .await;
        let end = finish(&test, &flow).await;
        let expected = if way < 3 { "Failed: each try of a step would enqueue" } else { "sent" };
        assert!(end.starts_with(expected), "{way}: {end}");
        assert_eq!(log.count("mail"), usize::from(way >= 3));
    }
}

/// Charges, waits and ships. The log says how a deployment has changed the code.
async fn order(cx: FlowContext, log: Log) -> Returned {
    let is = |change| log.count(change) > 0;
    if is("declare the removal") {
        cx.drop_step("charge");
    }
    if is("rename") {
        let is_declared = is("declare the name");
        step(&cx, if is_declared { cx.renamed("charge", "charge card") } else { "charge card" })
            .await?;
    } else if !is("remove") {
        step(&cx, "charge").await?;
    }
    cx.sleep("pack", HOUR).await?;
    step(&cx, "ship").await
}

#[test_macros::actix]
async fn replay_halts_before_new_work_until_every_stored_step_is_accounted_for() {
    for (change, new, remedy) in [
        ("rename", "charge card", Some("declare the name")),
        ("remove", "ship", Some("declare the removal")),
        ("remove", "ship", None),
    ] {
        let (test, flow, log) = start(order).await;
        test.drain().await;
        log.add(change);
        for error in [finish(&test, &flow).await, retry(&test, &flow).await] {
            let names = format!(
                "`{new}` would begin, but the handler has not asked for the stored step `charge`"
            );
            assert!(error.starts_with("Failed") && error.contains(&names), "{error}");
        }
        match remedy {
            Some(remedy) => _ = (log.add(remedy), test.mesh().retry(&flow).await.unwrap()),
            None => test.mesh().retry_accepting_changes(&flow).await.unwrap(),
        }
        assert_eq!(finish(&test, &flow).await, "ship");
        assert_eq!((log.count("charge"), log.count("charge card")), (1, 0));
    }
}

#[test_macros::actix]
async fn retry_is_refused_until_the_followed_failure_is_reopened() {
    for is_own_error in [false, true] {
        let (test, flow, log) = start(async move |cx: FlowContext, _| {
            let mut results = Vec::new();
            for (name, failures) in [("ada", 0), ("bob", 3), ("eve", 0)] {
                results.push(flaky(&cx, name, failures).max_attempts(2).await);
            }
            if results[1].is_err() {
                step(&cx, "apologise").await?;
            } else {
                step(&cx, "thank").await?;
            }
            let paid = results.into_iter().collect::<Returned>();
            paid.map_err(|it| if is_own_error { JobError::permanent("1 unpaid") } else { it })
        })
        .await;
        assert!(finish(&test, &flow).await.contains("the failure of the step `bob` is kept"));
        assert!(!test.mesh().retry(&flow).await.unwrap());
        let error = test.mesh().retry_step(&flow, "ada").await.unwrap_err().to_string();
        assert!(error.contains("no failed step of that name"), "{error}");
        test.mesh().retry_step(&flow, "bob").await.unwrap();
        assert_eq!(finish(&test, &flow).await, "adabobeve");
        assert_eq!(["ada", "bob", "eve"].map(|it| log.count(it)), [1, 4, 1]);
    }
}

#[test_macros::actix]
async fn flow_is_told_to_continue_at_the_same_step_in_every_replay() {
    for (bytes, steps) in [(0, "512"), (100_000, "21")] {
        let (test, flow, _) = start(async move |cx: FlowContext, _| {
            let mut count = 0;
            while !cx.should_continue() {
                cx.step(count.to_string(), async move |_| Ok("x".repeat(bytes))).await?;
                count += 1;
            }
            cx.sleep("replay", HOUR).await?;
            Ok(count.to_string())
        })
        .await;
        assert_eq!(finish(&test, &flow).await, steps);
    }
}
