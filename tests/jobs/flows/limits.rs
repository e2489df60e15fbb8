//! Tests the limits on steps, waits and children.

use meshwork::prelude::*;

use super::fixtures::*;

#[test_macros::actix]
async fn request_that_could_hang_or_exceed_a_limit_halts_the_flow() {
    for refusal in [
        "its parent's serial key",
        "cannot have a unique key",
        "or prerequisites",
        "NUL",
        "at most 2048",
        "10000 children",
        "16 MiB",
        "has no signal or child",
        "id is invalid",
        "`a` cannot be read back",
        "`a` is 4194306 bytes as JSON, but only 4194304",
        "`1024` exceeds the limit of 1024 steps",
    ] {
        let (test, _, log) = start_keyed(async move |cx: FlowContext, _| {
            let large = "x".repeat(1_000_000);
            match refusal {
                "its parent's serial key" => _ = cx.start_child("a", note("").serial("s")).await,
                "cannot have a unique key" => _ = cx.start_child("a", note("").unique("u")).await,
                "or prerequisites" => _ = cx.start_child("a", note("").after(cx.id())).await,
                "NUL" => _ = cx.compensate("a", note("").key("\0")).await,
                "at most 2048" => _ = cx.start_child("a", note("").metadata("c", &large)).await,
                "10000 children" => _ = cx.start_children("a", std::iter::repeat(note(""))).await,
                "16 MiB" => _ = cx.start_children("a", vec![note(&large); 17]).await,
                "has no signal or child" => _ = cx.first_of("a", FirstOf::<()>::new()).await,
                "id is invalid" => {
                    _ = cx.signal("a", SendSignal::new(cx.id(), &Paid(1)).id("")).await;
                }
                "`a` cannot be read back" => _ = cx.step("a", async |_| Ok(f64::NAN)).await,
                _ if refusal.contains("JSON") => {
                    _ = cx.step("a", async |_| Ok("x".repeat(4 << 20))).await;
                }
                _ => {
                    for nth in 0..=1_024 {
                        _ = cx.step(nth.to_string(), async |_| Ok(())).await;
                    }
                }
            }
            Ok("accepted".into())
        })
        .await;
        let error = halt(&test).await;
        assert!(error.contains(refusal) && log.take().is_empty(), "{refusal}: {error}");
    }
}

#[test_macros::actix]
async fn at_most_once_and_debounced_flows_cannot_wait() {
    let flow = || Enqueue::new(&Flow);
    for (job, remedy) in
        [(flow().at_most_once(), "at_most_once"), (flow().debounce("d", HOUR), "debounce key")]
    {
        let (test, ..) = start_as(job, async |cx: FlowContext, _| {
            cx.receive::<Paid>("a", HOUR).await.map(|_| String::new())
        })
        .await;
        test.advance(HOUR);
        let error = halt(&test).await;
        assert!(error.contains(remedy), "{error}");
    }
}
