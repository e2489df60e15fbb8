//! Tests what retries, rewinds and new runs do to the output of a flow.

use std::assert_matches;

use futures_util::StreamExt;
use meshwork::flows::Step;
use meshwork::live::OutputUpdate;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_protocol::output::bounds::OUTPUT_BYTES_MAX;
use meshwork_protocol::output::writer::ITEM_BYTES_MAX;

use super::fixtures::*;
use crate::output::words;

fn emit(cx: &FlowContext, name: &str, item: usize) -> Step<()> {
    cx.step(name, async move |step| step.emit(&item).await)
}

#[test_macros::actix]
async fn retry_replaces_only_the_output_of_the_failed_step() {
    async fn flow(cx: FlowContext, _: Log) -> Returned {
        emit(&cx, "first", 0).await?;
        emit(&cx, "plan", 1).await?;
        let draft = async |step: StepContext| {
            let (output, attempt) = (step.emitter(), step.attempt());
            actix_rt::spawn(async move { output.emit(&attempt).await }).await.unwrap()?;
            if attempt == 1 { Err(JobError::retry("cut off")) } else { Ok(()) }
        };
        cx.step("draft", draft).await?;
        cx.sleep("nap", HOUR).await?;
        emit(&cx, "last", 3).await.map(|()| "done".into())
    }

    let test = TestMesh::start(node(&Log::default(), flow)).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
    let live = actix_rt::spawn(words(test.mesh().output(&ticket, 0)));
    for _ in 0..3 {
        test.drain().await;
        test.advance(HOUR);
    }
    let all = ["first:0", "plan:1", "draft:1", "draft<2", "draft:2", "last:3", "done"];
    assert_eq!(live.await.unwrap(), all.join(" "));
    let client = test.client().await;
    for from in 0..7_u8 {
        assert_eq!(
            words(client.output(&ticket, from.into())).await,
            all[usize::from(from)..].join(" ")
        );
    }
    // A step's tries all belong to one attempt of the job.
    let second = client.output::<usize, _>(&ticket, 4).next().await;
    assert_matches!(second, Some(Ok(OutputUpdate::Item(it))) if (it.value, it.attempt) == (2, 1));
    let mistyped: Vec<_> = client.output::<bool, _>(&ticket, 5).collect().await;
    assert_matches!(
        mistyped[..],
        [Err(OutcomeError::ItemNotDecoded(5, _)), Ok(OutputUpdate::Finished(_))]
    );
}

#[test_macros::actix]
async fn rewind_withdraws_only_the_output_of_discarded_steps() {
    let (test, ticket, _) = start_keyed(async |cx: FlowContext, log: Log| {
        let nth = log.add("ran");
        emit(&cx, "kept", nth).await?;
        if nth == 1 {
            emit(&cx, "gone", nth).await?;
            emit(&cx, "too", nth).await?;
            cx.sleep("nap", HOUR).await?;
        }
        if nth == 2 { cx.continue_with(&Flow).await } else { Ok("done".into()) }
    })
    .await;
    test.drain().await;
    test.mesh().rewind(&ticket, "gone").await.unwrap();
    assert_eq!(result(&test, &ticket).await, "done");
    assert_eq!(
        words(test.mesh().output(&ticket, 0)).await,
        "kept:1 gone:1 too:1 gone<1 too<2 kept:3 done"
    );
}

#[test_macros::actix]
async fn too_much_output_halts_the_flow_without_compensating_it() {
    let (test, _, log) = start_keyed(async |cx: FlowContext, _| {
        cx.compensate("refund", note("refund")).await?;
        let emit = cx.step("emit", async |step| {
            loop {
                step.emit(&"x".repeat(ITEM_BYTES_MAX - 2)).await?;
            }
        });
        emit.await
    })
    .await;
    assert!(halt(&test).await.contains(&OUTPUT_BYTES_MAX.to_string()));
    assert_eq!(log.count("refund"), 0);
}

#[test_macros::actix]
async fn output_size_limit_applies_until_the_flow_continues_in_a_new_run() {
    let (test, ticket, _) = start_keyed(async |cx: FlowContext, _| {
        let is_first = run(&cx).await? == 1;
        cx.step("emit", async move |step| {
            let item = "x".repeat(ITEM_BYTES_MAX - 2);
            if !is_first {
                step.emit(&item).await?;
                return step.emit(&item).await;
            }
            for _ in 1..OUTPUT_BYTES_MAX / ITEM_BYTES_MAX as u64 {
                step.emit(&item).await?;
            }
            Ok(())
        })
        .await?;
        if !is_first {
            return Ok("done".into());
        }
        cx.continue_with(&Flow).await
    })
    .await;
    assert_eq!(result(&test, &ticket).await, "done");
    let first = test.mesh().output::<String, _>(&ticket, 0).next().await;
    assert_matches!(first, Some(Ok(OutputUpdate::Missed(1))));
}
