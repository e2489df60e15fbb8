//! Tests which sleeps a flow spends in memory.

use std::time::Duration;

use meshwork::prelude::*;

use super::fixtures::*;

const STEPS: usize = 100;

/// Stores `STEPS` steps, and then sleeps ten times.
async fn watch(cx: FlowContext, log: Log, pause: Duration) -> Returned {
    log.add("attempt");
    for nth in 0..STEPS {
        cx.step(nth.to_string(), async |_| Ok(())).await?;
    }
    for nth in 0..10 {
        cx.sleep(format!("pause {nth}"), pause).await?;
    }
    Ok(String::new())
}

#[test_macros::actix]
async fn long_flow_is_replayed_after_long_sleeps_but_not_after_short_ones() {
    // A slow machine can add a replay, because a flow stays in memory for at most 10 s.
    for (ms, attempts) in [(50, 1..=2), (400, 6..=11)] {
        let (log, pause) = (Log::default(), Duration::from_millis(ms));
        let mesh =
            node(&log, async move |cx, log| watch(cx, log, pause).await).start().await.unwrap();
        mesh.call(Flow).await.unwrap();
        let count = log.count("attempt");
        assert!(attempts.contains(&count), "{count} attempts with sleeps of {ms} ms");
        mesh.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn only_the_simulated_clock_ends_a_short_sleep_under_test() {
    let pause = Duration::from_millis(1);
    let (test, flow, log) = start(async move |cx, log| watch(cx, log, pause).await).await;
    for attempts in 1..=10 {
        test.drain().await;
        assert_eq!(log.count("attempt"), attempts);
        test.advance(pause);
    }
    assert_eq!(result(&test, &flow).await, "");
}
