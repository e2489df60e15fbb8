//! Tests flows that resume long after their events.

use std::time::{Duration, SystemTime};

use futures_util::future::{try_join, try_join_all};
use futures_util::stream::{FuturesUnordered, TryStreamExt};
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

use super::fixtures::*;

#[derive(Serialize, Deserialize)]
struct Go<const N: usize>;

impl<const N: usize> Signal for Go<N> {
    const NAME: &'static str = ["a", "b", "c"][N];
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Sleep,
    SleepUntil,
    Timeout,
    Signal,
    Child,
}

/// For each of three branches, the events that it awaits and the hour at which each occurs. The
/// second field is an hour too: the branch that receives an event at that hour fails.
#[derive(Clone, Debug)]
struct Plan([Vec<(u32, Event)>; 3], u32);

impl Plan {
    fn new(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut plan = Self(Default::default(), rng.u32(1..=12));
        for hour in 1..=8 {
            let branch = &mut plan.0[rng.usize(..3)];
            let all =
                [Event::Signal, Event::Child, Event::Sleep, Event::SleepUntil, Event::Timeout];
            // A timer only starts when the handler reaches it, so only a branch's first event can
            // be a timer.
            branch.push((hour, all[rng.usize(..if branch.is_empty() { 5 } else { 2 })]));
        }
        plan
    }

    async fn run(self, began: SystemTime, cx: FlowContext) -> Result<String, JobError> {
        let mut children = Vec::new();
        for hour in 0..=8 {
            let child = note("child").queue("children").run_after(HOUR * hour);
            children.push(cx.start_child(format!("child {hour}"), child).await?);
        }
        let branch = async |nth: usize| {
            for &(hour, event) in &self.0[nth] {
                let (name, limit) = (&format!("event {hour}"), 99 * HOUR);
                match (event, nth) {
                    (Event::Sleep, _) => cx.sleep(name, HOUR * hour).await?,
                    (Event::SleepUntil, _) => cx.sleep_until(name, began + HOUR * hour).await?,
                    (Event::Timeout, _) => _ = cx.receive::<Paid>(name, HOUR * hour).await?,
                    (Event::Child, _) => _ = cx.outcome(name, &children[hour as usize]).await?,
                    (_, 0) => _ = cx.receive::<Go<0>>(name, limit).await?,
                    (_, 1) => _ = cx.receive::<Go<1>>(name, limit).await?,
                    _ => _ = cx.receive::<Go<2>>(name, limit).await?,
                }
                step(&cx, format!("{hour}a")).await?;
                step(&cx, format!("{hour}b")).await?;
                if hour == self.1 {
                    return Err(JobError::permanent("withdrawn"));
                }
            }
            Ok(())
        };
        try_join_all((0..3).map(branch)).await.map(|_| "done".into())
    }
}

#[test_macros::actix]
async fn delayed_flow_receives_its_events_in_chronological_order() {
    for seed in 0..40 {
        // The test clock truncates to whole milliseconds, so it may start slightly in the past.
        let (plan, began) = (Plan::new(seed), SystemTime::now() - Duration::from_secs(1));
        let (test, ticket, log) =
            start_keyed(async move |cx, _| Plan::new(seed).run(began, cx).await).await;
        test.drain().await;
        for hour in 1..=8 {
            if u64::from(hour) == 1 + seed % 4 {
                test.mesh().pause_queue("default").await.unwrap();
            }
            test.advance(HOUR);
            let signal = match plan.0.iter().position(|it| it.contains(&(hour, Event::Signal))) {
                Some(0) => Some(SendSignal::new(&ticket, &Go::<0>)),
                Some(1) => Some(SendSignal::new(&ticket, &Go::<1>)),
                other => other.map(|_| SendSignal::new(&ticket, &Go::<2>)),
            };
            if let Some(signal) = signal {
                assert!(test.mesh().signal(signal).await.is_ok() || hour > plan.1);
            }
            test.drain().await;
        }
        test.mesh().resume_queue("default").await.unwrap();
        let end = if plan.1 <= 8 { "withdrawn" } else { "done" };
        assert_eq!(result(&test, &ticket).await, end, "seed {seed}: {plan:?}");
        let expected: String = (1..=plan.1.min(8)).map(|hour| format!("{hour}a{hour}b")).collect();
        assert_eq!(log.take().concat().replace("child", ""), expected, "seed {seed}: {plan:?}");
    }
}

#[test_macros::actix]
async fn deadline_is_compared_with_event_time_not_wake_time() {
    for event in [Event::Sleep, Event::Timeout, Event::Signal, Event::Child] {
        for (hours, end) in [(1, "done"), (3, "the deadline of the flow has passed")] {
            let (test, ticket, _) = start_keyed(async move |cx: FlowContext, _| {
                cx.deadline(2 * HOUR).await?;
                let child = note("child").queue("children").run_after(HOUR * hours);
                let child = cx.start_child("child", child).await?;
                match event {
                    Event::Sleep => cx.sleep("event", HOUR * hours).await?,
                    Event::Timeout => _ = cx.receive::<Go<0>>("event", HOUR * hours).await?,
                    Event::Signal => _ = cx.receive::<Paid>("event", 99 * HOUR).await?,
                    _ => _ = cx.outcome("event", &child).await?,
                }
                Ok("done".into())
            })
            .await;
            test.drain().await;
            test.mesh().pause_queue("default").await.unwrap();
            test.advance(HOUR * hours);
            test.mesh().signal(SendSignal::new(&ticket, &Paid(1))).await.unwrap();
            test.drain().await;
            test.advance(9 * HOUR);
            test.mesh().resume_queue("default").await.unwrap();
            assert_eq!(result(&test, &ticket).await, end, "{event:?} after {hours} h");
        }
    }
}

#[test_macros::actix]
async fn joined_branches_receive_buffered_signals_in_arrival_order() {
    let (test, ticket, log) = start_keyed(async |cx: FlowContext, _| {
        cx.sleep("nap", HOUR).await?;
        let ship = async {
            cx.receive::<Go<0>>("approved", HOUR).await?;
            step(&cx, "ship").await
        };
        let withdraw = async {
            cx.receive::<Go<1>>("withdrawn", HOUR).await?;
            Err(JobError::permanent("withdrawn"))
        };
        Ok(try_join(ship, withdraw).await?.1)
    })
    .await;
    test.drain().await;
    for signal in [SendSignal::new(&ticket, &Go::<1>), SendSignal::new(&ticket, &Go::<0>)] {
        test.advance(2 * HOUR);
        test.mesh().signal(signal).await.unwrap();
    }
    assert_eq!((result(&test, &ticket).await, log.take()), ("withdrawn".into(), vec![]));
}

#[test_macros::actix]
async fn delayed_flow_still_handles_an_event_from_before_its_deadline() {
    let (test, ticket, _) = start_keyed(async |cx: FlowContext, _| {
        let run = run(&cx).await?;
        cx.deadline(2 * HOUR).await?;
        let month = async {
            cx.sleep("month", HOUR).await?;
            cx.continue_with(&Flow).await
        };
        match run {
            1 => Ok(try_join(cx.receive::<Paid>("end", 9 * HOUR), month).await?.1),
            _ => Ok("done".into()),
        }
    })
    .await;
    test.drain().await;
    test.advance(3 * HOUR);
    assert_eq!(result(&test, &ticket).await, "done");
}

#[test_macros::actix]
async fn overdue_sleep_in_an_unpolled_stream_blocks_no_other_step() {
    let (test, ticket, log) = start_keyed(async |cx: FlowContext, _| {
        let nap = async |name| cx.sleep(name, HOUR).await.map(|()| name);
        let mut naps: FuturesUnordered<_> = [nap("a"), nap("b"), nap("c")].into_iter().collect();
        while let Some(name) = naps.try_next().await? {
            step(&cx, format!("after {name}")).await?;
            cx.receive::<Paid>(format!("paid {name}"), Duration::ZERO).await?;
        }
        Ok("done".into())
    })
    .await;
    test.drain().await;
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "done");
    assert_eq!(log.take(), ["after a", "after b", "after c"]);
}
