//! Tests sending signals to flows, and waiting for them.

use std::assert_matches;
use std::time::Duration;

use futures_util::StreamExt;
use meshwork::admin::JobState;
use meshwork::jobs::JobUpdate;
use meshwork::prelude::*;
use meshwork::{JobId, SignalError};
use meshwork_test_support::wait::eventually;

use super::fixtures::*;

#[test_macros::actix]
async fn signal_that_arrives_after_a_wait_has_timed_out_goes_to_the_next_wait() {
    let (test, ticket, _) = start_keyed(async |cx: FlowContext, _| {
        let mut got = Vec::new();
        for name in ["first", "second", "third"] {
            // A handler that swallows errors is still suspended.
            got.push(cx.receive::<Paid>(name, HOUR).await.unwrap_or(Some(Paid(0))));
        }
        Ok(format!("{got:?}"))
    })
    .await;
    assert_eq!(test.drain().await.snoozed, ["waiting for the signal `paid`"]);
    let step = test.mesh().steps(ticket.id()).await.unwrap().remove(0);
    assert_eq!((step.awaits, step.wakes_in), (vec!["signal paid".into()], Some(HOUR)));
    test.advance(2 * HOUR);
    let late = SendSignal::new(&ticket, &Paid(1));
    for _ in 0..2 {
        assert_eq!(test.mesh().signal(late.clone()).await, Ok(ticket.id()));
    }
    assert_eq!(test.drain().await.snoozed.len(), 1);
    let by_key = SendSignal::to_unique::<Flow>("k", &Paid(2));
    assert_matches!(test.mesh().signal(by_key.clone()).await, Err(SignalError::NoSuchJob(_)));
    assert_eq!(test.client().await.signal(by_key.tenant("acme")).await, Ok(ticket.id()));
    assert_eq!(result(&test, &ticket).await, "[None, Some(Paid(1)), Some(Paid(2))]");
    let finished = test.mesh().signal(SendSignal::new(&ticket, &Paid(3))).await;
    assert_eq!(finished, Err(SignalError::Finished(ticket.id())));
}

#[test_macros::actix]
async fn waiting_for_a_signal_does_not_interrupt_a_concurrent_step() {
    let (test, ticket, _) = start_keyed(async |cx: FlowContext, _| {
        let send = async {
            let slow = async |step: StepContext| {
                tokio::time::sleep(Duration::from_millis(20)).await;
                Ok(step.data::<Log>()?.add("slow"))
            };
            assert_eq!(cx.step("slow", slow).await?, 1);
            let lost = cx.signal("lost", SendSignal::new(JobId::new(), &Paid(1))).await?;
            Ok((lost, cx.signal("send", SendSignal::new(cx.id(), &Paid(5))).await?))
        };
        Ok(format!("{:?}", tokio::try_join!(cx.receive::<Paid>("paid", HOUR), send)?))
    })
    .await;
    assert_eq!(result(&test, &ticket).await, "(Some(Paid(5)), (false, true))");
}

#[test_macros::actix]
async fn signal_goes_to_the_tenant_of_its_sender_by_default() {
    let (test, ticket, _) = start_keyed(async |cx: FlowContext, _| {
        let signal = || SendSignal::to_unique::<Flow>("k", &Paid(1));
        let elsewhere = cx.signal("named", signal().tenant("default")).await?;
        Ok(format!("{elsewhere} {}", cx.signal("own", signal()).await?))
    })
    .await;
    assert_eq!(result(&test, &ticket).await, "false true");
}

#[test_macros::actix]
async fn starting_a_flow_by_signal_fails_if_the_handler_is_unknown() {
    let mesh = Mesh::builder("a")
        .store(Store::memory())
        .job(async |_: Note| Ok(String::new()))
        .bind("127.0.0.1:0")
        .start()
        .await
        .unwrap();
    let signal = SendSignal::to_unique::<Flow>("k", &Paid(1));
    let sent = mesh.signal_or_start(signal, Enqueue::new(&Flow).unique("k")).await;
    assert_matches!(sent, Err(SignalError::Rejected(EnqueueError::UnknownHandler(_))));
}

#[test_macros::actix]
async fn job_progress_and_outcome_can_be_followed_from_another_node() {
    let worker = node(&Log::default(), async |cx: FlowContext, _| {
        cx.step("report", async |step| {
            step.progress(1, 2, "waiting");
            Ok(())
        })
        .await?;
        cx.receive::<Paid>("paid", HOUR).await.map(|paid| format!("{paid:?}"))
    });
    let store = shared_store();
    let worker = worker.bind("127.0.0.1:0").store(store.clone()).start().await.unwrap();
    let other = Mesh::builder("b").bind("127.0.0.1:0").store(store);
    let (other, ticket) =
        (other.start().await.unwrap(), worker.enqueue(Enqueue::new(&Flow)).await.unwrap());
    eventually("it waits", async || worker.counts().await.unwrap().of(JobState::Scheduled) == 1)
        .await;
    let mut updates = other.follow(&ticket).map(Result::unwrap);
    assert_eq!(updates.next().await, Some(JobUpdate::State(JobState::Scheduled)));
    assert_matches!(updates.next().await, Some(JobUpdate::Progress(it)) if it.to_string() == "1/2 waiting");
    other.signal(SendSignal::new(&ticket, &Paid(4))).await.unwrap();
    let last = updates.collect::<Vec<_>>().await.pop();
    assert_eq!(last, Some(JobUpdate::Finished(Outcome::Succeeded("Some(Paid(4))".into()))));
    let unknown = Ticket::<Flow>::of(JobId::new());
    assert_eq!(
        other.follow(&unknown).collect::<Vec<_>>().await,
        [Err(OutcomeError::NoSuchJob(unknown.id()))]
    );
}
