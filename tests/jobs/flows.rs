//! Tests flows that halt on a mistake, drop branches, continue in a new run, change their version
//! or miss a deadline. The `generated` module tests combinations of these.
#![allow(deprecated, reason = "tests the released steps of `JobContext`")]

use std::future::pending;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use meshwork::admin::JobState;
use meshwork::flows::SendFirstOf;
use meshwork::prelude::*;
use meshwork::testing::{self, TestMesh};
use meshwork::{Batch, EnqueueError, JobId, MeshBuilder, SendSignal, Signal, SignalError};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::{Call, StoreHandle, StoreRecipient};
use meshwork_protocol::store::flows::family::{Ancestry, ReadAncestry};
use meshwork_protocol::store::{StoreError, StoreResult};
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::waits::{Flow, HOUR, Log, Note, Paid, node, note, result, shared_store, start};

pub(crate) fn log(cx: &JobContext) -> Data<Log> {
    cx.data().unwrap()
}

pub(crate) async fn step(cx: &JobContext, name: &str) -> Result<usize, JobError> {
    cx.step(name, async { Ok(log(cx).add(name)) }).await
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PaidInWords(String);

impl Signal for PaidInWords {
    const NAME: &'static str = Paid::NAME;
}

/// Pays, sleeps and ships. After the sleep, it makes the given mistake until the log contains
/// `fixed`.
async fn mistaken(mistake: &str, cx: JobContext) -> Result<String, JobError> {
    let mistake = if log(&cx).count("deployed") > log(&cx).count("fixed") { mistake } else { "" };
    assert_ne!(mistake, "panicked", "before any step");
    cx.deadline(9 * HOUR).await?;
    cx.compensate("refund", note("refund")).await?;
    let is_paid = match mistake {
        "cannot be decoded" => cx.step("card", async { Ok(String::new()) }).await.is_ok(),
        "both a step and a sleep" => cx.sleep("card", HOUR).await.is_ok(),
        _ => step(&cx, "card").await.is_ok(),
    };
    if !is_paid {
        step(&cx, "wallet").await?;
    }
    cx.sleep("nap", HOUR).await?;
    match mistake {
        "becomes `None`" => _ = cx.step("lossy", async { Ok([Some(())]) }).await,
        "bytes for steps" => _ = cx.step("large", async { Ok("x".repeat(5 << 20)) }).await,
        "used twice" => _ = step(&cx, "card").await.map_err(JobError::permanent)?,
        "serial key" => {
            let inner = async { cx.start_child("a", note("a").serial("s")).await.map(drop) };
            cx.step("outer", inner).await?;
        }
        "continue_with" => _ = cx.enqueue(Enqueue::new(&Flow).tenant("acme").unique("k")).await?,
        "as a duplicate" => {
            cx.enqueue_batch(Batch::new().with(Enqueue::new(&Flow).tenant("acme").unique("k")))
                .await?;
        }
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
        "continue_with",
        "as a duplicate",
        "another job type",
        "the job's result",
    ];
    for (mistake, is_retried) in
        mistakes.map(|it| (it, true)).into_iter().chain([("panicked", false)])
    {
        let (test, ticket, log) = start(move |cx| mistaken(mistake, cx)).await;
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

#[test_macros::actix]
async fn undecodable_signal_is_received_after_code_is_fixed() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        if log(&cx).count("fixed") == 0 {
            cx.receive::<PaidInWords>("paid", HOUR).await?;
        }
        let paid = cx.receive::<Paid>("paid", HOUR).await?;
        cx.sleep("nap", HOUR).await.map(|()| format!("{paid:?}"))
    })
    .await;
    test.mesh().signal(SendSignal::new(&ticket, &Paid(7))).await.unwrap();
    assert!(result(&test, &ticket).await.contains("cannot be decoded"));
    assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
    assert_eq!(test.drain().await.snoozed, ["waiting for the signal `paid`"]);
    log.add("fixed");
    test.advance(HOUR);
    test.drain().await;
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "Some(Paid(7))");
}

#[test_macros::actix]
async fn flow_is_compensated_if_it_turns_a_malformed_signal_into_a_permanent_error() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        cx.compensate("refund", note("refund")).await?;
        let paid = cx.receive::<PaidInWords>("paid", HOUR).await;
        paid.map(|_| String::new()).map_err(|_| JobError::permanent("not paid"))
    })
    .await;
    test.mesh().signal(SendSignal::new(&ticket, &Paid(7))).await.unwrap();
    assert_eq!(
        (result(&test, &ticket).await, log.take()),
        ("not paid".into(), vec!["refund".into()])
    );
}

#[test_macros::actix]
async fn failures_in_many_branches_of_a_flow_use_only_one_attempt() {
    let log = Log::default();
    let node = node("a", &log, async |cx: JobContext| {
        let cx = &cx;
        let branches = (0..8).map(|nth| async move {
            cx.sleep(&format!("nap {nth}"), HOUR * nth).await?;
            let is_down =
                async { if cx.attempt() == 1 { Err(JobError::retry("down")) } else { Ok(nth) } };
            cx.step(&format!("call {nth}"), is_down).await
        });
        let sum: Result<u32, _> = join_all(branches).await.into_iter().sum();
        sum.map(|sum| sum.to_string())
    });
    let test = TestMesh::start(node).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow).max_attempts(2)).await.unwrap();
    for _ in 0..8 {
        test.drain().await;
        test.advance(HOUR);
    }
    assert_eq!(result(&test, &ticket).await, "28");
}

#[test_macros::actix]
async fn replay_does_not_run_the_dropped_branch_of_a_failed_join() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        let late = async {
            cx.sleep("later", 2 * HOUR).await?;
            step(&cx, "late").await
        };
        let refused = async {
            cx.sleep("soon", HOUR).await?;
            cx.step("check", async { Err::<(), _>(JobError::permanent("refused")) }).await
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

#[test_macros::actix]
async fn interrupted_undoable_step_is_recorded_as_failed() {
    let (test, ticket, _) = start(async |cx: JobContext| {
        let (begins, begun) = tokio::sync::oneshot::channel();
        let charge = async {
            begins.send(()).unwrap();
            pending::<Result<String, _>>().await
        };
        let check = cx.step("check", async {
            begun.await?;
            Err::<(), _>(JobError::permanent("fraud"))
        });
        Ok(tokio::try_join!(cx.step_with_undo("charge", charge, |id| note(id)), check)?.0)
    })
    .await;
    let error = "fraud; the step `charge` began but has no compensation, so check its effect";
    assert_eq!(result(&test, &ticket).await, error);
    let steps = test.mesh().steps(ticket.id()).await.unwrap();
    let steps: Vec<_> = steps.iter().map(|it| (&*it.name, it.error.is_some())).collect();
    assert_eq!(steps, [("charge", true)]);
}

#[tokio::test(start_paused = true)]
async fn flow_drops_a_branch_that_waits_too_long_outside_a_step() {
    async fn joined(Note(how): Note, cx: JobContext) -> Result<String, JobError> {
        let other = async {
            match &*how {
                "timer" => tokio::time::sleep(HOUR).await,
                _ => cx.shutting_down().await,
            }
        };
        let cx = &cx;
        let naps = (0..if how == "wide" { 40 } else { 1 })
            .map(|nth| async move { cx.sleep(&nth.to_string(), HOUR).await });
        tokio::join!(try_join_all(naps), other).0.map(|_| String::new())
    }
    let expected = [
        ("shutdown", 0, ""),
        ("timer", 30, "; a branch that awaited something outside a step was dropped"),
        ("wide", 0, "; anything that its join awaited outside a step was dropped"),
    ];
    for (how, seconds, remark) in expected {
        let (began, cx) = (tokio::time::Instant::now(), testing::context().build());
        let snooze = testing::run(joined, &Note(how.into()), &cx).await.unwrap_err();
        assert_eq!(snooze.message(), format!("sleeping in the step `0`{remark}"));
        assert_eq!(began.elapsed().as_secs(), seconds, "{how}");
    }
}

#[test_macros::actix]
async fn long_errors_of_children_leave_room_in_the_journal_for_further_steps() {
    let parent = node("a", &Log::default(), async |cx: JobContext| {
        cx.step("large", async { Ok("x".repeat((4 << 20) - 1_000)) }).await?;
        let children = cx.start_children("all", vec![Enqueue::new(&Month(0)); 20]).await?;
        let outcomes = cx.outcomes("outcomes", &children).await?;
        step(&cx, "before").await?;
        cx.sleep("nap", HOUR).await?;
        step(&cx, "after").await.map(|_| outcomes.len().to_string())
    });
    let child = async |_: Month| Err(JobError::permanent("e".repeat(4_000)));
    let test = TestMesh::start(parent.job(child)).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
    test.drain().await;
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "20");
}

#[test_macros::actix]
async fn signal_goes_to_the_tenant_of_its_sender_by_default() {
    let (test, ticket, _) = start(async |cx: JobContext| {
        let signal = || SendSignal::to_unique::<Flow>("k", &Paid(1));
        let elsewhere = cx.signal("named", signal().tenant("default")).await?;
        Ok(format!("{elsewhere} {}", cx.signal("own", signal()).await?))
    })
    .await;
    assert_eq!(result(&test, &ticket).await, "false true");
}

#[derive(Clone, Serialize, Deserialize)]
struct Month(u32);

impl Job for Month {
    const NAME: &'static str = "month";
    type Output = u32;
}

async fn month(Month(month): Month, cx: JobContext) -> Result<u32, JobError> {
    cx.compensate("refund", note(&format!("refund {month}"))).await?;
    let Paid(cents) = cx.receive("paid", HOUR).await?.ok_or(JobError::permanent("not paid"))?;
    let key = cx.idempotency_key("bill").replace(&cx.id().to_string(), "ID");
    let bill = cx.start_child("bill", note(&format!("{key} {cents}"))).await?;
    cx.outcome("billed", &bill).await?;
    cx.enqueue_detached("mail", note("mail")).await?;
    if month == 3 { Ok(cx.run()) } else { cx.continue_with(&Month(month + 1)).await }
}

#[test_macros::actix]
async fn continued_flow_keeps_its_parent_and_its_unread_signals() {
    for (payments, end) in [(3, "Ok(3)"), (2, "not paid")] {
        let log = Log::default();
        let parent = node("a", &log, move |cx: JobContext| async move {
            let child = cx.start_child("months", Enqueue::new(&Month(1)).max_attempts(1)).await?;
            for cents in 1..=payments {
                cx.signal(&cents.to_string(), SendSignal::new(&child.ticket(), &Paid(cents)))
                    .await?;
            }
            Ok(format!("{:?}", cx.outcome("end", &child).await?.into_result()))
        });
        let test = TestMesh::start(parent.job(month)).await.unwrap();
        let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
        test.drain().await;
        test.advance(HOUR);
        assert!(result(&test, &ticket).await.contains(end));
        assert_eq!(log.count("mail") as u64, payments);
        let last = if payments == 3 { "ID.3/bill 3" } else { "refund 3" };
        let bills: Vec<_> = log.take().into_iter().filter(|it| it != "mail").collect();
        assert_eq!(bills, ["ID/bill 1", "ID.2/bill 2", last]);
    }
}

#[test_macros::actix]
async fn flow_can_be_rewound_to_a_step_whose_error_was_caught() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        cx.enqueue_detached("outside", note("outside")).await?;
        let before = cx.start_child("before", note("before")).await?;
        let id: JobId = cx.step("id", async { Ok(before.ticket().id()) }).await?;
        assert_eq!(id, before.ticket().id());
        assert_eq!(cx.idempotency_key("quote"), format!("{}/quote", cx.id()));
        let quote = async { if cx.run() == 1 { Err(JobError::retry("no quote")) } else { Ok(9) } };
        let quote = cx.step("quote", quote).await.unwrap_or(0);
        let paid = cx.receive::<Paid>("paid", HOUR).await?;
        let after =
            cx.start_child("after", note(&format!("after {quote}")).run_after(HOUR)).await?;
        cx.outcome("done", &after).await.map(|_| format!("{quote} {paid:?}"))
    })
    .await;
    test.mesh().signal(SendSignal::new(&ticket, &Paid(1))).await.unwrap();
    test.drain().await;
    let steps = test.mesh().steps(ticket.id()).await.unwrap();
    assert_eq!((&*steps[2].name, steps[2].error.as_deref()), ("quote", Some("no quote")));
    test.mesh().rewind(&ticket, "quote").await.unwrap();
    test.drain().await;
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "9 Some(Paid(1))");
    assert_eq!(log.take(), ["outside", "before", "after 9"]);
}

#[test_macros::actix]
async fn flow_keeps_its_version_and_does_not_run_on_a_node_with_an_older_one() {
    let store = shared_store();
    let deploy = async |version| {
        let flow = async |Flow, cx: JobContext| {
            cx.receive::<Paid>("paid", HOUR).await.map(|_| cx.version().to_string())
        };
        let node = Mesh::builder("a").bind("127.0.0.1:0").store(store.clone());
        node.job_with(flow, JobOptions::new().version(version)).start().await.unwrap()
    };
    let mut tickets = Vec::new();
    for version in [0, 2] {
        let mesh = deploy(version).await;
        tickets.push(mesh.enqueue(Enqueue::new(&Flow)).await.unwrap());
        let waiting = async || mesh.counts().await.unwrap().of(JobState::Scheduled);
        eventually("it waits", async || waiting().await == tickets.len() as u64).await;
        mesh.shutdown(HOUR).await;
    }
    let older = deploy(1).await;
    for ticket in &tickets {
        older.signal(SendSignal::new(ticket, &Paid(1))).await.unwrap();
    }
    assert_eq!(older.outcome(&tickets[0]).await, Ok(Outcome::Succeeded("0".into())));
    eventually("the newer flow halts", async || {
        let error = older.lookup(vec![tickets[1].id()]).await.unwrap().remove(0).last_error;
        error.is_some_and(|it| it.ends_with("deploy the newer version"))
    })
    .await;
    older.shutdown(HOUR).await;
    let newer = deploy(3).await;
    assert_eq!(newer.retry(&tickets[1]).await, Ok(true));
    assert_eq!(newer.outcome(&tickets[1]).await, Ok(Outcome::Succeeded("2".into())));
}

#[test_macros::actix]
async fn deadline_interrupts_sleep_wait_and_backoff() {
    for how in ["sleep", "wait", "backoff", "snooze"] {
        let log = Log::default();
        let node = node("a", &log, move |cx: JobContext| async move {
            cx.deadline(2 * HOUR).await?;
            cx.compensate("refund", note("refund")).await?;
            match how {
                "sleep" => cx.sleep("nap", 9 * HOUR).await?,
                "wait" => _ = cx.receive::<Paid>("paid", 9 * HOUR).await?,
                "backoff" => return Err(JobError::retry_after(9 * HOUR, "down")),
                _ => return Err(JobError::snooze(9 * HOUR, "later")),
            }
            Ok(String::new())
        });
        let test = TestMesh::start(node).await.unwrap();
        let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
        test.drain().await;
        assert_eq!(test.assert_enqueued(&Flow).await.due_in, Some(2 * HOUR), "{how}");
        test.advance(2 * HOUR);
        assert_eq!(result(&test, &ticket).await, "the deadline of the flow has passed");
        assert_eq!(log.take(), ["refund"]);
    }
}

#[test_macros::actix]
async fn manual_retry_renews_a_deadline_that_expired_while_the_flow_slept() {
    let time = std::time::SystemTime::now() + 10 * HOUR;
    let (test, ticket, _) = start(move |cx: JobContext| async move {
        cx.deadline(2 * HOUR).await?;
        cx.sleep_until("departure", time).await.map(|()| "left".into())
    })
    .await;
    test.advance(7 * HOUR);
    test.drain().await;
    test.advance(2 * HOUR);
    assert_eq!(result(&test, &ticket).await, "the deadline of the flow has passed");
    assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
    assert_eq!(test.drain().await.snoozed.len(), 1);
    test.advance(HOUR + Duration::from_millis(1));
    assert_eq!(result(&test, &ticket).await, "left");
}

/// Returns how often a node with one slot starts the handler of a flow that awaits 50 children
/// sequentially.
async fn starts_of_a_parent(configure: fn(MeshBuilder) -> MeshBuilder) -> usize {
    fn sendable<F: Send>(future: F) -> F {
        future
    }
    let log = Log::default();
    let node = node("a", &log, async |cx: JobContext| {
        self::log(&cx).add("start");
        for nth in 0..50 {
            let child = sendable(cx.start_child(&format!("child {nth}"), note("a"))).await?;
            sendable(cx.outcome(&format!("outcome {nth}"), &child)).await?;
        }
        sendable(cx.compensate("refund", note("refund"))).await?;
        let events = SendFirstOf::new().signal(|Paid(cents)| cents).timeout(Duration::ZERO, 7);
        assert_eq!(sendable(cx.first_of_send("first", events)).await?, 7);
        sendable(cx.receive::<Paid>("paid", Duration::ZERO)).await.map(|_| String::new())
    });
    let mesh = configure(node.bind("127.0.0.1:0").slots(1)).start().await.unwrap();
    mesh.call(Enqueue::new(&Flow)).await.unwrap();
    assert_eq!(log.count("a"), 50);
    log.count("start")
}

#[test_macros::actix]
async fn waiting_flow_stays_in_memory_unless_its_queue_has_a_slot_limit() {
    assert!(starts_of_a_parent(|node| node).await < 51);
    assert_eq!(starts_of_a_parent(|node| node.slots(2).queue_slots("default", 1)).await, 51);
}

#[test_macros::actix]
async fn race_stores_no_winner_if_a_branch_has_a_programming_error() {
    let (test, ticket, _) = start(async |cx: JobContext| {
        let limit = async { cx.sleep("limit", Duration::from_millis(50)).await.map(|()| None) };
        cx.race("pay", cx.step("card", async { Ok(Some(())) }), limit).await.map(|_| String::new())
    })
    .await;
    assert!(result(&test, &ticket).await.contains("becomes `None`"));
    assert!(test.mesh().steps(ticket.id()).await.unwrap().iter().all(|it| &*it.name != "pay"));
}

#[test_macros::actix]
async fn earlier_failed_step_is_retried_only_if_its_error_is_propagated() {
    for (how, cards) in [("returned", 2), ("quoted", 2), ("unwrapped", 2), ("same text", 1)] {
        let (test, ticket, log) = start(move |cx: JobContext| async move {
            let card = async { Err(JobError::retry((log(&cx).add("card"), "timeout").1)) };
            let card: Result<String, _> = cx.step("card", card).await;
            log(&cx).add(card.as_ref().unwrap_err().message());
            step(&cx, "wallet").await?;
            match how {
                "returned" => card,
                "quoted" => card.map_err(|error| format!("the card failed: {error}").into()),
                "unwrapped" => Ok(card.unwrap()),
                _ => Err(std::io::Error::other("timeout").into()),
            }
        })
        .await;
        test.drain().await;
        assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
        test.drain().await;
        assert_eq!((log.count("card"), log.count("wallet")), (cards, 1), "{how}");
    }
}

#[test_macros::actix]
async fn flow_receives_a_valid_signal_after_several_attempts_failed_on_a_malformed_one() {
    let node = node("a", &Log::default(), async |cx: JobContext| {
        let both =
            futures_util::future::try_join(cx.receive::<Paid>("paid", HOUR), cx.sleep("nap", HOUR));
        let (paid, ()) =
            both.await.map_err(|error| JobError::retry_after(Duration::ZERO, error))?;
        Ok(format!("{paid:?}"))
    });
    let test = TestMesh::start(node).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
    test.drain().await;
    test.mesh().signal(SendSignal::new(&ticket, &PaidInWords("five".into()))).await.unwrap();
    assert!(result(&test, &ticket).await.ends_with("(attempt 5 of 5)"));
    assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
    test.mesh().signal(SendSignal::new(&ticket, &Paid(5))).await.unwrap();
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "Some(Paid(5))");
}

#[test_macros::actix]
async fn wait_in_a_spawned_task_does_not_interrupt_a_running_step() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        let waiter = cx.clone();
        let paid = tokio::spawn(async move { waiter.receive::<Paid>("paid", HOUR).await });
        let charge = async {
            log(&cx).add("charge");
            tokio::time::sleep(Duration::from_millis(100)).await;
            cx.signal("webhook", SendSignal::new(cx.id(), &Paid(5))).await
        };
        cx.step("charge", charge).await?;
        Ok(format!("{:?}", paid.await??))
    })
    .await;
    assert_eq!((result(&test, &ticket).await, log.count("charge")), ("Some(Paid(5))".into(), 1));
}

#[test_macros::actix]
async fn flow_continues_in_a_new_run_only_after_branches_handle_their_signals() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        if cx.run() == 3 {
            return Ok("done".into());
        }
        let received = tokio::sync::Notify::new();
        let handle = async {
            let paid = cx.receive::<Paid>("paid", HOUR).await?;
            received.notify_one();
            step(&cx, "check").await?;
            step(&cx, &format!("{paid:?}")).await
        };
        let end = async {
            received.notified().await;
            cx.continue_with(&Flow).await
        };
        Ok(futures_util::future::try_join(handle, end).await?.1)
    })
    .await;
    for cents in 1..=2 {
        test.mesh().signal(SendSignal::new(&ticket, &Paid(cents))).await.unwrap();
    }
    assert_eq!(result(&test, &ticket).await, "done");
    assert_eq!(log.take(), ["check", "Some(Paid(1))", "check", "Some(Paid(2))"]);
}

#[test_macros::actix]
async fn signal_that_answers_a_wait_after_continue_with_is_left_to_the_next_run() {
    for is_dropped in [false, true] {
        let (test, ticket, log) = start(move |cx: JobContext| async move {
            let is_continuing = std::cell::Cell::new(false);
            let mut inbox = Box::pin(async {
                for turn in 0..9 {
                    let Some(Paid(cents)) = cx.receive(&turn.to_string(), Duration::ZERO).await?
                    else {
                        break;
                    };
                    log(&cx).add(&format!(
                        "{cents} {}",
                        if is_continuing.get() { "late" } else { "seen" }
                    ));
                }
                Ok::<_, JobError>("done".to_owned())
            });
            if cx.run() == 4 {
                return inbox.await;
            }
            // Poll `inbox` once, so that one of its waits is in flight when the flow continues. It
            // finishes here only if the store has already answered all its waits.
            if let Some(done) = futures_util::FutureExt::now_or_never(&mut inbox) {
                return done;
            }
            is_continuing.set(true);
            if is_dropped {
                drop(inbox);
                return cx.continue_with(&Flow).await;
            }
            Ok(futures_util::future::try_join(cx.continue_with(&Flow), inbox).await?.0)
        })
        .await;
        for cents in 1..=3 {
            test.mesh().signal(SendSignal::new(&ticket, &Paid(cents))).await.unwrap();
        }
        assert_eq!(result(&test, &ticket).await, "done");
        assert_eq!(log.take(), ["1 seen", "2 seen", "3 seen"]);
    }
}

#[test_macros::actix]
async fn flow_can_continue_in_a_new_run_after_its_deadline() {
    let (test, ticket, _) = start(async |cx: JobContext| {
        cx.deadline(Duration::ZERO).await?;
        if cx.run() == 1 { cx.continue_with(&Flow).await } else { Ok("done".into()) }
    })
    .await;
    assert_eq!(result(&test, &ticket).await, "done");
}

#[derive(Serialize, Deserialize)]
struct Divide(f64);

impl Job for Divide {
    const NAME: &'static str = "divide";
    type Output = Option<f64>;
}

#[test_macros::actix]
async fn only_child_jobs_must_return_results_that_round_trip_through_json() {
    let kinds: [fn(MeshBuilder) -> MeshBuilder; 3] = [
        |node| node.job(async |Divide(by)| Ok(Some(0.0 / by))),
        |node| node.job_blocking(|Divide(by)| Ok(Some(0.0 / by))),
        |node| {
            let all = async |jobs: meshwork::Chunk<Divide>| {
                Ok(jobs.iter().map(|(by, _)| Ok(Some(0.0 / by.0))).collect())
            };
            node.job_chunked(all, JobOptions::new())
        },
    ];
    for register in kinds {
        let parent = node("a", &Log::default(), async |cx: JobContext| {
            let detached = cx.start_detached("apart", Enqueue::new(&Divide(0.0))).await?;
            let end = format!("{:?}", cx.outcome("end", &detached).await?);
            assert!(end.contains("becomes `None`"), "{end}");
            let exact = cx.start_detached("exact", Enqueue::new(&Divide(1.0))).await?;
            assert_eq!(cx.outcome("kept", &exact).await?, Outcome::Succeeded(Some(0.0)));
            let children =
                cx.start_children("all", [1.0, 0.0].map(|by| Enqueue::new(&Divide(by)))).await?;
            Ok(format!("{:?}", cx.outcomes("ends", &children).await?))
        });
        let mesh = register(parent).bind("127.0.0.1:0").start().await.unwrap();
        let seen = mesh.call(Enqueue::new(&Flow)).await.unwrap();
        assert!(seen.contains("Some(0.0)") && seen.contains("becomes `None`"), "{seen}");
        assert_eq!(mesh.call(Enqueue::new(&Divide(0.0))).await.unwrap(), None);
    }
}

/// A store proxy that fails the first reads of a job's ancestry, and forwards later ones.
struct FlakyAncestry(StoreHandle, Vec<StoreError>);

impl actix::Actor for FlakyAncestry {
    type Context = actix::Context<Self>;
}

impl actix::Handler<Call<ReadAncestry>> for FlakyAncestry {
    type Result = actix::ResponseFuture<StoreResult<Ancestry>>;

    fn handle(&mut self, Call(read): Call<ReadAncestry>, _: &mut Self::Context) -> Self::Result {
        if let Some(error) = self.1.pop() {
            return Box::pin(std::future::ready(Err(error)));
        }
        Box::pin(self.0.call(read))
    }
}

/// Starts a node whose store returns `errors` when the node checks whether a job's result goes to a
/// parent. The node's flow returns the outcome of a child. That child has `attempts` attempts, and
/// its result does not survive a JSON round trip.
async fn with_failing_checks(errors: Vec<StoreError>, attempts: u32) -> (Mesh, Log) {
    let mut store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
    store.ancestry =
        StoreRecipient::through(actix::Actor::start(FlakyAncestry(store.clone(), errors)));
    let calls = Log::default();
    let parent = node("a", &calls, move |cx: JobContext| async move {
        let child = Enqueue::new(&Divide(0.0)).max_attempts(attempts);
        let child = cx.start_child("child", child).await?;
        Ok(format!("{:?}", cx.outcome("end", &child).await?))
    });
    let both = parent.job(async |Divide(by), cx: JobContext| {
        log(&cx).add("divide");
        Ok(Some(0.0 / by))
    });
    (both.store(Store::shared(store)).bind("127.0.0.1:0").start().await.unwrap(), calls)
}

#[test_macros::actix]
async fn job_succeeds_despite_transient_store_errors_while_checking_for_a_parent() {
    let (mesh, calls) = with_failing_checks(vec![StoreError::Busy("locked".into()); 4], 1).await;
    assert_eq!(mesh.call(Enqueue::new(&Divide(0.0))).await.unwrap(), None);
    assert_eq!(calls.take(), ["divide"]);
}

#[test_macros::actix]
async fn store_errors_do_not_bypass_the_round_trip_check_of_a_child_result() {
    for (errors, attempts, runs, phrase) in [
        (vec![StoreError::Failed("reset".into()); 4], 2, 1, "would change on its way"),
        (vec![StoreError::Stopped], 2, 2, "would change on its way"),
        (vec![StoreError::Stopped], 1, 1, "failed to check whether a parent"),
    ] {
        let (mesh, calls) = with_failing_checks(errors, attempts).await;
        let seen = mesh.call(Enqueue::new(&Flow)).await.unwrap();
        assert!(seen.contains(phrase) && seen.contains("becomes `None`"), "{seen}");
        assert_eq!(calls.count("divide"), runs, "{seen}");
    }
}

#[test_macros::actix]
async fn error_for_invalid_continuation_arguments_keeps_its_redactable_wording() {
    let node = Mesh::builder("a")
        .job(async |Divide(by), cx: JobContext| cx.continue_with(&Divide(0.0 / by)).await);
    let mesh = node.bind("127.0.0.1:0").start().await.unwrap();
    let end = format!("{:?}", mesh.call(Enqueue::new(&Divide(0.0))).await);
    assert!(end.contains("cannot be read back from its own JSON: "), "{end}");
}

/// The root flow has the serial key `s`, and its grandchild registers a compensation with that key.
/// This must be refused if the child, the grandchild or an earlier compensation has the serial key
/// `other`, which the root's next child needs.
#[test_macros::actix]
async fn compensation_is_refused_if_its_serial_key_could_cause_a_deadlock() {
    for other in ["nobody", "child", "grandchild", "compensation"] {
        let month = move |name, nth| {
            let job = Enqueue::new(&Month(nth));
            if name == other { job.serial("other") } else { job }
        };
        let log = Log::default();
        let root = || {
            node("a", &log, move |cx: JobContext| async move {
                cx.outcome("tried", &cx.start_child("try", month("child", 1)).await?).await?;
                let next = cx.start_child("next", note("next").serial("other")).await?;
                cx.outcome("done", &next).await.map(|_| "done".into())
            })
        };
        let descendant = move |Month(nth), cx: JobContext| async move {
            if nth == 1 {
                let child = cx.start_child("try", month("grandchild", 2)).await?;
                return cx.outcome("tried", &child).await.map(|_| 0);
            }
            if other == "compensation" {
                cx.compensate("release", note("release").serial("other")).await?;
            }
            if let Err(error) = cx.compensate("refund", note("refund").serial("s")).await {
                assert!(error.message().contains(r#"block the key "other""#), "{error}");
            }
            Err(JobError::permanent("declined"))
        };
        let folder = meshwork_test_support::folder_in_memory();
        for store in [shared_store(), Store::sqlite(folder.path().join("db"))] {
            let mesh =
                root().job(descendant).store(store).bind("127.0.0.1:0").start().await.unwrap();
            assert_eq!(mesh.call(Enqueue::new(&Flow).serial("s")).await.unwrap(), "done");
            mesh.call(note("last").serial("s")).await.unwrap();
            assert_eq!(log.take().contains(&"refund".into()), other == "nobody", "{other}");
            mesh.shutdown(HOUR).await;
        }
    }
}

/// The root flow has the serial key `s`. A deeper descendant registers a compensation with that
/// key. The root's child then registers a compensation with the serial key `other`.
#[test_macros::actix]
async fn compensation_using_the_root_serial_key_forbids_other_serial_keys() {
    for (case, depth, is_refused) in [
        ("fails", 2, true),
        ("fails", 3, true),
        ("sleeps", 2, true),
        ("succeeds", 2, false),
        ("detached", 2, false),
    ] {
        let descendant = move |Month(nth), cx: JobContext| async move {
            if nth == depth {
                cx.compensate("refund", note("refund").serial("s")).await?;
                log(&cx).add("registered");
                if case == "sleeps" {
                    cx.sleep("nap", HOUR).await?;
                }
                return if case == "succeeds" {
                    Ok(0)
                } else {
                    Err(JobError::permanent("declined"))
                };
            }
            let child = match case {
                "detached" => cx.start_detached("try", Enqueue::new(&Month(nth + 1))).await?,
                _ => cx.start_child("try", Enqueue::new(&Month(nth + 1))).await?,
            };
            if case == "sleeps" {
                while log(&cx).count("registered") == 0 {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            } else {
                cx.outcome("tried", &child).await?;
            }
            if nth > 1 {
                return Ok(0);
            }
            if let Err(error) = cx.compensate("release", note("release").serial("other")).await {
                assert!(error.message().contains(r#"block the key "other""#), "{error}");
                log(&cx).add("refused");
            }
            Err(JobError::permanent("declined"))
        };
        let folder = meshwork_test_support::folder_in_memory();
        for store in [shared_store(), Store::sqlite(folder.path().join("db"))] {
            let log = Log::default();
            let root = node("a", &log, async |cx: JobContext| {
                cx.outcome("tried", &cx.start_child("try", Enqueue::new(&Month(1))).await?).await?;
                let next = cx.start_child("next", note("next").serial("other")).await?;
                cx.outcome("done", &next).await.map(|_| "done".into())
            });
            let root = root.job(descendant).slots(4).store(store);
            let mesh = root.bind("127.0.0.1:0").start().await.unwrap();
            assert_eq!(mesh.call(Enqueue::new(&Flow).serial("s")).await.unwrap(), "done");
            assert_eq!(log.count("refused") > 0, is_refused, "{case} at {depth}");
            mesh.shutdown(HOUR).await;
        }
    }
}

/// Sends `malformed` undecodable signals to a flow on two nodes, and checks that the flow only
/// finishes after a valid signal follows.
async fn correct_after(malformed: usize) -> ([Mesh; 2], Ticket<Flow>) {
    let (log, store) = (Log::default(), shared_store());
    let start = |name| {
        let node = node(name, &log, async |cx: JobContext| {
            Ok(format!("{:?}", cx.receive::<Paid>("paid", HOUR).await?))
        });
        node.store(store.clone()).bind("127.0.0.1:0").start()
    };
    let (mesh, other) = (start("a").await.unwrap(), start("b").await.unwrap());
    mesh.pause_queue("default").await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Flow)).await.unwrap();
    for _ in 0..malformed {
        mesh.signal(SendSignal::new(&ticket, &PaidInWords("seven".into()))).await.unwrap();
    }
    mesh.resume_queue("default").await.unwrap();
    eventually("it is left to other nodes", async || {
        format!("{:?}", mesh.lookup(vec![ticket.id()]).await).contains("within 15 min")
    })
    .await;
    mesh.signal(SendSignal::new(&ticket, &Paid(7))).await.unwrap();
    assert!(mesh.outcome_within(&ticket, HOUR / 60).await.unwrap().is_some());
    ([mesh, other], ticket)
}

#[test_macros::actix]
async fn flow_with_many_malformed_signals_keeps_waiting_until_a_valid_one_arrives() {
    let _ended = correct_after(120).await;
}

#[test_macros::actix]
async fn valid_signal_replaces_a_malformed_one_in_a_mesh_of_two_nodes() {
    let ([mesh, _other], ticket) = correct_after(1).await;
    assert_eq!(mesh.retry(&ticket).await, Ok(true));
    assert_eq!(mesh.outcome(&ticket).await.unwrap().into_result().unwrap(), "Some(Paid(7))");
}

#[test_macros::actix]
async fn starting_a_flow_by_signal_fails_if_the_handler_is_unknown() {
    let mesh = Mesh::builder("a").job(month).bind("127.0.0.1:0").start().await.unwrap();
    let signal = SendSignal::to_unique::<Flow>("k", &Paid(1));
    let sent = mesh.signal_or_start(signal, Enqueue::new(&Flow).unique("k")).await;
    assert!(
        matches!(sent, Err(SignalError::Rejected(EnqueueError::UnknownHandler(_)))),
        "{sent:?}"
    );
}

#[test_macros::actix]
async fn rewind_to_an_interrupted_step_does_not_rerun_an_earlier_failed_step() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        let card = async { Err::<(), _>(JobError::permanent(log(&cx).add("card").to_string())) };
        cx.step("card", card).await.unwrap_err();
        let wallet = async {
            assert_eq!(step(&cx, "wallet").await?, 2);
            Ok("paid".to_owned())
        };
        cx.step_with_undo("fallback", wallet, |_| note("refund")).await
    })
    .await;
    assert_eq!(test.drain().await.halted.len(), 1);
    test.mesh().rewind(&ticket, "fallback").await.unwrap();
    assert_eq!(result(&test, &ticket).await, "paid");
    assert_eq!(log.take(), ["card", "wallet", "wallet"]);
}
