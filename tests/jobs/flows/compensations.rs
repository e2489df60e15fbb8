//! Tests when compensations run, and which serial keys they can have.

use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meshwork::JobId;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_test_support::wait::eventually;
use tokio::sync::Notify;

use super::fixtures::*;

#[test_macros::actix]
async fn a_job_that_is_cancelled_while_it_waits_is_undone_and_cannot_be_retried() {
    let (test, ticket, log) = start_keyed(async |cx: FlowContext, _| {
        cx.compensate("stock", note("release").serial("s")).await?;
        cx.step_with_undo("charge", async |_| Ok(7), |id| note(&format!("refund {id}"))).await?;
        cx.start_detached("audit", note("audit").run_after(HOUR)).await?;
        let ship = cx.start_child("ship", note("ship").run_after(HOUR)).await?;
        cx.outcome("shipped", &ship).await.map(|_| String::new())
    })
    .await;
    assert_eq!((test.drain().await.snoozed.len(), log.take()), (1, vec![]));
    test.mesh().cancel(&ticket).await.unwrap();
    assert_eq!(test.mesh().retry(&ticket).await, Ok(false));
    test.drain().await;
    test.advance(HOUR);
    test.drain().await;
    assert_eq!(log.take(), ["refund 7", "release", "audit"]);
}

#[test_macros::actix]
async fn interrupted_undoable_step_is_recorded_as_failed() {
    let (test, ticket, _) = start_keyed(async |cx: FlowContext, _| {
        let charge = cx.step_with_undo("charge", async |_| pending().await, |id: &String| note(id));
        charge.timeout(Duration::from_millis(20)).await
    })
    .await;
    assert_eq!(
        result(&test, &ticket).await,
        "the step `charge` timed out after 20ms; the step `charge` began but has no compensation, so check its effect"
    );
    let steps = test.mesh().steps(ticket.id()).await.unwrap();
    let steps: Vec<_> = steps.iter().map(|it| (&*it.name, it.error.is_some())).collect();
    // One entry is the failure, and the other shows that the step has no compensation.
    assert_eq!(steps, [("charge", true); 2]);
}

/// Lets the test block a job in its last step.
#[derive(Default)]
struct LastStep {
    job: OnceLock<JobId>,
    has_begun: Notify,
    may_end: Notify,
}

/// Starts one level of descendants for each `>` in the job's plan. The deepest descendant runs the
/// booking step.
async fn family(cx: FlowContext, _: Log) -> Returned {
    let plan = cx.metadata("plan").unwrap().to_owned();
    if let Some((own, rest)) = plan.split_once('>') {
        if own == "pay" {
            cx.compensate("refund", note("refund")).await?;
        }
        cx.start_child("child", Enqueue::new(&Flow).metadata("plan", rest)).await?;
        if own != "leave" {
            cx.sleep("rest", HOUR).await?;
        }
        return Ok(String::new());
    }
    let book = async |step: StepContext| {
        let last = step.data::<Arc<LastStep>>()?;
        last.job.set(step.job().id()).unwrap();
        last.has_begun.notify_one();
        last.may_end.notified().await;
        Ok(String::new())
    };
    if plan == "book" {
        cx.step_with_undo("book", book, |_| note("unbook")).await
    } else {
        cx.step("look", book).await
    }
}

#[test_macros::actix]
async fn cancelling_a_flow_compensates_a_descendant_that_is_about_to_finish() {
    for (plan, action, undone) in [
        ("pay>book", "cancel", "unbook refund"),
        ("pay>book", "delete", "unbook refund"),
        ("wait>book", "cancel", "unbook"),
        ("wait>leave>book", "cancel", "unbook"),
        ("pay>look", "cancel", "refund"),
        ("pay>book", "cancel the child", ""),
        ("book", "cancel", ""),
    ] {
        let (log, last) = (Log::default(), Arc::new(LastStep::default()));
        let test = TestMesh::start(node(&log, family).data(last.clone())).await.unwrap();
        let mesh = test.mesh();
        let root = mesh.enqueue(Enqueue::new(&Flow).metadata("plan", plan)).await.unwrap().id();
        let operator = async {
            last.has_begun.notified().await;
            let child = *last.job.get().unwrap();
            let changed = match action {
                "cancel" => mesh.cancel_all(vec![root]).await,
                "delete" => mesh.delete_jobs(vec![root]).await,
                _ => mesh.cancel_all(vec![child]).await,
            };
            assert_eq!(changed.unwrap().len(), 1);
            last.may_end.notify_one();
            child
        };
        let (_, child) = tokio::join!(test.drain(), operator);
        assert_eq!(log.take().join(" "), undone, "{plan}, {action}");
        let state = mesh.lookup(vec![child]).await.unwrap()[0].state;
        assert_eq!(state == JobState::Cancelled, undone.contains("unbook"), "{plan}, {action}");
    }
}

/// Runs a root flow with the serial key `s`, and cancels each descendant that halts. Returns the
/// number of halts.
async fn halts_of_family(mesh: &Mesh) -> usize {
    let root = mesh.enqueue(Enqueue::new(&Flow).serial("s")).await.unwrap();
    let mut halts = 0;
    eventually("the root flow succeeds", async || {
        let jobs = mesh.search(&Default::default(), None, 99).await.unwrap().jobs;
        for job in jobs.iter().filter(|it| it.state == JobState::Failed) {
            assert!(job.error.as_ref().unwrap().contains(r#"block the key "other""#), "{job:?}");
            halts += mesh.cancel_all(vec![job.id]).await.unwrap().len();
        }
        jobs.iter().any(|it| it.id == root.id() && it.state == JobState::Succeeded)
    })
    .await;
    halts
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
            node(&log, async move |cx: FlowContext, _| {
                cx.outcome("tried", &cx.start_child("try", month("child", 1)).await?).await?;
                let next = cx.start_child("next", note("next").serial("other")).await?;
                cx.outcome("done", &next).await.map(|_| "done".into())
            })
        };
        let descendant = move |Month(nth), cx: FlowContext| async move {
            if nth == 1 {
                let child = cx.start_child("try", month("grandchild", 2)).await?;
                return cx.outcome("tried", &child).await.map(|_| 0);
            }
            if other == "compensation" {
                cx.compensate("release", note("release").serial("other")).await?;
            }
            cx.compensate("refund", note("refund").serial("s")).await?;
            Err(JobError::permanent("declined"))
        };
        let folder = meshwork_test_support::folder_in_memory();
        for store in [shared_store(), Store::sqlite(folder.path().join("db"))] {
            let mesh =
                root().job(descendant).store(store).bind("127.0.0.1:0").start().await.unwrap();
            assert_eq!(halts_of_family(&mesh).await, usize::from(other != "nobody"), "{other}");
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
        let descendant = move |Month(nth), cx: FlowContext| async move {
            if nth == depth {
                cx.compensate("refund", note("refund").serial("s")).await?;
                step(&cx, "registered").await?;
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
                cx.step("wait", async |step| {
                    until(&step, "registered").await;
                    Ok(())
                })
                .await?;
            } else {
                cx.outcome("tried", &child).await?;
            }
            if nth > 1 {
                return Ok(0);
            }
            cx.compensate("release", note("release").serial("other")).await?;
            Err(JobError::permanent("declined"))
        };
        let folder = meshwork_test_support::folder_in_memory();
        for store in [shared_store(), Store::sqlite(folder.path().join("db"))] {
            let log = Log::default();
            let root = node(&log, async |cx: FlowContext, _| {
                cx.outcome("tried", &cx.start_child("try", Enqueue::new(&Month(1))).await?).await?;
                let next = cx.start_child("next", note("next").serial("other")).await?;
                cx.outcome("done", &next).await.map(|_| "done".into())
            });
            let root = root.job(descendant).slots(4).store(store);
            let mesh = root.bind("127.0.0.1:0").start().await.unwrap();
            assert_eq!(halts_of_family(&mesh).await, usize::from(is_refused), "{case} at {depth}");
            mesh.shutdown(HOUR).await;
        }
    }
}
