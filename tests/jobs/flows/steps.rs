//! Tests steps and durable sleeps in a `TestMesh`, in a test context and on real nodes.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join3, try_join_all};
use meshwork::MeshBuilder;
use meshwork::admin::JobState;
use meshwork::flows::Step;
use meshwork::prelude::*;
use meshwork::testing::{self, TestMesh};
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use super::fixtures::{Flow, HOUR, halt};

type Failure = (&'static str, JobError);

/// The steps that have run, and the one that fails next.
#[derive(Clone, Default)]
struct Script(Arc<Mutex<(Vec<&'static str>, Option<Failure>)>>);

impl Script {
    async fn run(&self, step: &'static str) -> Result<usize, JobError> {
        tokio::task::yield_now().await;
        let (runs, failure) = &mut *self.0.lock().unwrap();
        runs.push(step);
        failure.take_if(|(name, _)| *name == step).map_or(Ok(runs.len()), |(_, error)| Err(error))
    }

    fn fail(&self, step: &'static str, error: JobError) {
        self.0.lock().unwrap().1 = Some((step, error));
    }

    fn runs(&self) -> Vec<&'static str> {
        self.0.lock().unwrap().0.clone()
    }
}

fn scripted(cx: &FlowContext, name: &'static str) -> Step<usize> {
    cx.step(name, async move |step| step.data::<Script>()?.run(name).await)
}

/// Charges, sleeps for this long, and ships.
#[derive(Serialize, Deserialize)]
struct Order(Duration);

impl Job for Order {
    const NAME: &'static str = "order";
    type Output = (usize, usize);
}

async fn order(job: Order, cx: FlowContext) -> Result<(usize, usize), JobError> {
    let charged = scripted(&cx, "charge").await?;
    cx.sleep("wait", job.0).await?;
    Ok((charged, scripted(&cx, "ship").await?))
}

fn node(name: &str, log: &Script) -> MeshBuilder {
    Mesh::builder(name).store(Store::memory()).data(log.clone()).job(order)
}

#[test_macros::actix]
async fn finished_steps_and_sleeps_are_not_repeated() {
    let log = Script::default();
    let test = TestMesh::start(node("a", &log)).await.unwrap();
    let job = Enqueue::new(&Order(HOUR)).max_attempts(2).expires_in(HOUR / 4);
    let ticket = test.mesh().enqueue(job).await.unwrap();
    assert_eq!(test.drain().await.snoozed, ["sleeping in the step `wait`"]);
    test.advance(HOUR / 2);
    let summary = test.assert_enqueued(&Order(HOUR)).await;
    assert_eq!((summary.attempts, summary.due_in), (0, Some(HOUR / 2)));

    test.advance(HOUR / 2);
    log.fail("ship", JobError::retry_after(Duration::ZERO, "no courier"));
    let drained = test.drain().await;
    assert_eq!((drained.retried.len(), drained.snoozed.len(), drained.succeeded), (1, 0, 1));
    assert_eq!(test.outcome(&ticket).await, Some(Outcome::Succeeded((1, 3))));
    assert_eq!(log.runs(), ["charge", "ship", "ship"]);
    let steps = test.mesh().steps(ticket.id()).await.unwrap();
    let steps: Vec<_> =
        steps.iter().map(|it| (&*it.name, it.attempt, it.result.as_deref(), it.wakes_in)).collect();
    let slept = ("wait", 1, None, Some(Duration::ZERO));
    assert_eq!(steps, [("charge", 1, Some("1"), None), slept, ("ship", 1, Some("3"), None)]);
}

#[test_macros::actix]
async fn a_manual_retry_keeps_the_steps_and_the_deadline_of_a_sleep() {
    let log = Script::default();
    let test = TestMesh::start(node("a", &log)).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Order(HOUR))).await.unwrap();
    test.drain().await;
    test.mesh().cancel(&ticket).await.unwrap();
    test.advance(HOUR / 4);
    assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
    assert_eq!(test.drain().await.snoozed.len(), 1);
    assert_eq!(test.assert_enqueued(&Order(HOUR)).await.due_in, Some(HOUR * 3 / 4));

    test.advance(HOUR);
    log.fail("ship", JobError::permanent("no address"));
    assert_eq!(test.drain().await.dead, ["no address"]);
    assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
    assert_eq!(test.drain().await.succeeded, 1);
    assert_eq!(log.runs(), ["charge", "ship", "ship"]);
}

#[test_macros::actix]
async fn an_at_most_once_job_cannot_sleep() {
    let test = TestMesh::start(node("a", &Script::default())).await.unwrap();
    test.mesh().enqueue(Enqueue::new(&Order(HOUR)).at_most_once()).await.unwrap();
    let error = halt(&test).await;
    assert!(error.contains("which an at-most-once job cannot have"), "{error}");
}

#[test_macros::actix]
async fn test_context_keeps_steps_between_runs_and_accepts_preset_steps() {
    let log = Script::default();
    let cx = testing::context().data(log.clone()).build();
    let snooze = testing::run(order, &Order(HOUR), &cx).await.unwrap_err();
    assert_eq!((snooze.is_snooze(), snooze.delay()), (true, Some(HOUR)));
    assert_eq!(testing::run(order, &Order(HOUR), &cx).await, Ok((1, 2)));

    let cx = testing::context().data(log.clone()).step("charge", &7).slept("wait").build();
    assert_eq!(testing::run(order, &Order(HOUR), &cx).await, Ok((7, 3)));
    assert_eq!(log.runs(), ["charge", "ship", "ship"]);
}

#[test_macros::actix]
async fn step_result_passes_through_json_even_on_the_first_attempt() {
    #[derive(Serialize, Deserialize)]
    struct Cached {
        #[serde(skip)]
        skipped: u8,
    }
    let flow = async |Flow, cx: FlowContext| {
        Ok(cx.step("cached", async |_| Ok(Cached { skipped: 7 })).await?.skipped.to_string())
    };
    assert_eq!(testing::run(flow, &Flow, &testing::context().build()).await.unwrap(), "0");
    let cx = testing::context().step("cached", &"text").build();
    let error = testing::run(flow, &Flow, &cx).await.unwrap_err();
    assert!(
        error.is_permanent() && error.message().contains("step `cached` cannot be decoded as"),
        "{error}"
    );
}

/// A way to call `sleep` other than directly propagating its error with `?`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Nap {
    Ignored,
    Wrapped,
    BesideSteps,
}

impl Job for Nap {
    const NAME: &'static str = "nap";
    type Output = usize;
}

async fn nap(how: Nap, cx: FlowContext) -> Result<usize, JobError> {
    match how {
        Nap::Ignored => _ = cx.sleep("nap", HOUR).await,
        Nap::Wrapped => cx.sleep("nap", HOUR).await.map_err(JobError::permanent)?,
        Nap::BesideSteps => {
            let steps = async {
                scripted(&cx, "a").await?;
                scripted(&cx, "b").await
            };
            _ = join3(cx.sleep("longer", 2 * HOUR), cx.sleep("nap", HOUR), steps).await;
        }
    }
    scripted(&cx, "after").await
}

#[test_macros::actix]
async fn sleep_suspends_the_job_even_if_the_handler_ignores_or_wraps_the_error() {
    for how in [Nap::Ignored, Nap::Wrapped, Nap::BesideSteps] {
        let log = Script::default();
        let test = TestMesh::start(node("a", &log).job(nap)).await.unwrap();
        test.mesh().enqueue(Enqueue::new(&how).max_attempts(1)).await.unwrap();
        assert_eq!(test.drain().await.snoozed, ["sleeping in the step `nap`"], "{how:?}");
        let mut runs = if matches!(how, Nap::BesideSteps) { vec!["a", "b"] } else { vec![] };
        assert_eq!(log.runs(), runs, "{how:?}");
        test.advance(2 * HOUR);
        assert_eq!(test.drain().await.succeeded, 1, "{how:?}");
        runs.push("after");
        assert_eq!(log.runs(), runs, "{how:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn sleep_elapses_in_memory_while_another_step_runs() {
    async fn flow(Order(length): Order, cx: FlowContext) -> Result<(usize, usize), JobError> {
        let began = tokio::time::Instant::now();
        let seconds = || began.elapsed().as_secs() as usize;
        let slow = cx.step("slow", async move |_| {
            tokio::time::sleep(2 * length).await;
            Ok(())
        });
        let nap = async { cx.sleep("nap", length).await.map(|()| seconds()) };
        Ok((tokio::try_join!(slow.no_timeout(), nap)?.1, seconds()))
    }
    for seconds in [3_600, 10] {
        let order = Order(Duration::from_secs(seconds as u64));
        let returned = testing::run(flow, &order, &testing::context().build()).await;
        assert_eq!(returned, Ok((seconds, 2 * seconds)));
    }
}

#[tokio::test(start_paused = true)]
async fn select_has_same_winner_on_replay() {
    async fn racing(Order(length): Order, cx: FlowContext) -> Result<(usize, usize), JobError> {
        let timeout = async { cx.sleep("timeout", HOUR).await.map(|()| (0, 0)) };
        let work = cx.step("work", async move |_| {
            tokio::time::sleep(length).await;
            Ok((1, 1))
        });
        let winner = tokio::select! {
            result = timeout => result?,
            result = work.no_timeout() => result?,
        };
        cx.step("next", async |_| Ok(())).await.map(|()| winner)
    }
    for (length, winner) in [(HOUR / 2, (1, 1)), (2 * HOUR, (0, 0))] {
        let cx = testing::context().build();
        assert_eq!(testing::run(racing, &Order(length), &cx).await, Ok(winner));
        // On this replay both branches could finish immediately, so only the stored order can
        // decide the winner.
        assert_eq!(testing::run(racing, &Order(Duration::ZERO), &cx).await, Ok(winner));
    }
}

#[test_macros::actix]
async fn the_last_progress_before_a_sleep_or_a_snooze_is_stored() {
    async fn report(Order(length): Order, cx: FlowContext) -> Result<(usize, usize), JobError> {
        for (done, note) in [(1, "charging"), (2, "waiting")] {
            cx.step(note, async move |step| {
                step.progress(done, 3, note);
                Ok(())
            })
            .await?;
        }
        cx.sleep("nap", length).await?;
        cx.step("poll", async |_| Err(JobError::snooze(HOUR, "later"))).await
    }
    let mesh = Mesh::builder("a").store(Store::memory()).job(report).start().await.unwrap();
    for length in [HOUR, Duration::ZERO, HOUR] {
        let job = mesh.enqueue(Enqueue::new(&Order(length))).await.unwrap().id();
        let row = async || mesh.lookup(vec![job]).await.unwrap().remove(0);
        eventually("the job sleeps", async || row().await.state == JobState::Scheduled).await;
        assert_eq!(row().await.progress.map(|it| it.to_string()).as_deref(), Some("2/3 waiting"));
    }
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[derive(Serialize, Deserialize)]
struct Spread;

impl Job for Spread {
    const NAME: &'static str = "spread";
    type Output = Vec<usize>;
}

#[test_macros::actix]
async fn concurrent_steps_are_stored_and_resumed() {
    async fn spread(_: Spread, cx: FlowContext) -> Result<Vec<usize>, JobError> {
        let results = try_join_all(["a", "b", "c"].map(|name| scripted(&cx, name))).await?;
        cx.sleep("replay", Duration::from_millis(20)).await?;
        scripted(&cx, "end").await?;
        Ok(results)
    }
    let log = Script::default();
    log.fail("end", JobError::retry_after(Duration::ZERO, "again"));
    let mesh = node("a", &log).job(spread).start().await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Spread)).await.unwrap();
    // Each step returns its position in the log.
    let positions = mesh.outcome(&ticket).await.unwrap().into_result().unwrap();
    let runs = log.runs();
    assert_eq!(Vec::from_iter(positions.iter().map(|it| runs[it - 1])), ["a", "b", "c"]);
    assert_eq!(runs[3..], ["end", "end"]);
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn a_sleeping_job_frees_its_slot_and_another_node_resumes_it() {
    let (folder, log) = (tempfile::tempdir().unwrap(), Script::default());
    let start = async |name| {
        let store = Store::sqlite(folder.path().join("jobs.db"));
        node(name, &log).store(store).slots(1).start().await.unwrap()
    };
    let a = start("a").await;
    let sleeper = a.enqueue(Enqueue::new(&Order(HOUR))).await.unwrap();
    eventually("the job sleeps", async || {
        a.lookup(vec![sleeper.id()]).await.unwrap()[0].state == JobState::Scheduled
    })
    .await;
    log.fail("ship", JobError::permanent("no address"));
    let ticket = a.enqueue(Enqueue::new(&Order(Duration::from_millis(20)))).await.unwrap();
    assert_matches!(a.outcome(&ticket).await, Ok(Outcome::Failed { attempts: 1, .. }));
    a.shutdown(Duration::from_secs(5)).await;

    let b = start("b").await;
    assert_eq!(b.retry(&ticket).await, Ok(true));
    assert_eq!(b.outcome(&ticket).await, Ok(Outcome::Succeeded((2, 4))));
    assert_eq!(log.runs(), ["charge", "charge", "ship", "ship"]);
    b.shutdown(Duration::from_secs(5)).await;
}

#[cfg(feature = "postgres")]
#[test_macros::actix]
async fn user_managed_step_transaction_requires_postgres_or_a_test_mesh() {
    async fn own(_: Spread, cx: FlowContext) -> Result<Vec<usize>, JobError> {
        cx.step_in_own_transaction("own", async |_, recorder| recorder.statement(&vec![7])).await
    }
    let test = TestMesh::start(Mesh::builder("a").job(own)).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Spread)).await.unwrap();
    assert_eq!(test.drain().await.succeeded, 1);
    assert_eq!(test.mesh().steps(ticket.id()).await.unwrap()[0].result.as_deref(), Some("[7]"));

    let mesh = Mesh::builder("b").store(Store::memory()).job(own).start().await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Spread)).await.unwrap();
    let row = async || mesh.lookup(vec![ticket.id()]).await.unwrap().remove(0);
    eventually("the flow halts", async || row().await.state == JobState::Failed).await;
    let error = row().await.last_error.unwrap();
    assert!(error.contains("the node's store is not PostgreSQL"), "{error}");
    mesh.shutdown(Duration::from_secs(5)).await;
}
