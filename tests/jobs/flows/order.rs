//! Tests that a handler receives results in the order in which they arrived, even if it was
//! awaiting something else at the time.

use std::pin::pin;

use futures_util::stream::{self, StreamExt};
use meshwork::prelude::*;

use super::fixtures::*;

#[test_macros::actix]
async fn select_between_two_finished_steps_takes_the_earlier_result() {
    let (test, flow, _) = start(async |cx: FlowContext, _| {
        let (mut early, mut late) =
            (pin!(cx.sleep("early", HOUR)), pin!(cx.sleep("late", 2 * HOUR)));
        for tick in 0..2 {
            tokio::select! {
                // Poll the later sleep first, so that an ordering bug shows in every replay.
                biased;
                _ = &mut late => return Ok("late".to_owned()),
                _ = &mut early => return Ok("early".to_owned()),
                _ = cx.sleep(format!("tick {tick}"), HOUR / 2) => cx.sleep("busy", 3 * HOUR).await?,
            }
        }
        Ok("neither".to_owned())
    })
    .await;
    assert_eq!(finish(&test, &flow).await, "early");
}

#[test_macros::actix]
async fn stream_yields_results_in_completion_order_even_if_it_is_polled_late() {
    let (test, flow, _) = start(async |cx: FlowContext, _| {
        let cx = &cx;
        let sleep =
            |nth: u32| async move { cx.sleep(nth.to_string(), nth * HOUR / 4).await.map(|()| nth) };
        let mut sleeps = stream::iter([1, 6, 5, 4, 3, 2]).map(sleep).buffer_unordered(6);
        let mut order = Vec::new();
        while let Some(nth) = sleeps.next().await {
            order.push(nth?);
            if order.len() == 1 {
                cx.sleep("busy", 2 * HOUR).await?;
            }
        }
        Ok(format!("{order:?}"))
    })
    .await;
    assert_eq!(finish(&test, &flow).await, "[1, 2, 3, 4, 5, 6]");
}
