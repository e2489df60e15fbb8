//! Tests signals, children, compensation, middleware and metadata, in a `TestMesh` and on real
//! nodes.
#![allow(deprecated, reason = "tests the released steps of `JobContext`")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use meshwork::admin::JobState;
use meshwork::handlers::{Middleware, Next};
use meshwork::jobs::JobUpdate;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork::{FirstOf, JobId, MeshBuilder, SendSignal, Signal, SignalError};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_test_support::sized;
use meshwork_test_support::unless_unlinked;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    /// Adds a line, and returns how many times the log now contains it.
    pub(crate) fn add(&self, line: &str) -> usize {
        self.0.lock().unwrap().push(line.into());
        self.count(line)
    }

    pub(crate) fn count(&self, line: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|it| *it == line).count()
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

pub(crate) fn shared_store() -> Store {
    Store::shared(StoreHandle::of(&MemoryStore::default().start_fair().into_addr()))
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Paid(pub(crate) u64);

impl Signal for Paid {
    const NAME: &'static str = "paid";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Flow;

impl Job for Flow {
    const NAME: &'static str = "flow";
    type Output = String;
}

/// Logs its text, and returns its tenant and metadata. It fails if the text is empty.
#[derive(Serialize, Deserialize)]
pub(crate) struct Note(pub(crate) String);

impl Job for Note {
    const NAME: &'static str = "note";
    type Output = String;
}

pub(crate) fn note(text: &str) -> Enqueue<Note> {
    Enqueue::new(&Note(text.into()))
}

pub(crate) fn node<F>(
    name: &str,
    log: &Log,
    flow: impl Fn(JobContext) -> F + Clone + Send + Sync + 'static,
) -> MeshBuilder
where
    F: Future<Output = Result<String, JobError>> + 'static,
{
    let note = async |Note(text), cx: JobContext, log: Data<Log>| {
        log.add(&text);
        let seen = format!("{} {:?}", cx.tenant(), [cx.metadata("a"), cx.metadata("b")]);
        if text.is_empty() { Err(JobError::permanent("empty")) } else { Ok(seen) }
    };
    Mesh::builder(name).data(log.clone()).job(note).job(move |Flow, cx: JobContext| flow(cx))
}

pub(crate) async fn start<F>(
    flow: impl Fn(JobContext) -> F + Clone + Send + Sync + 'static,
) -> (TestMesh, Ticket<Flow>, Log)
where
    F: Future<Output = Result<String, JobError>> + 'static,
{
    let log = Log::default();
    let test = TestMesh::start(node("a", &log, flow)).await.unwrap();
    let job = Enqueue::new(&Flow).tenant("acme").unique("k").serial("s").max_attempts(1);
    let ticket = test.mesh().enqueue(job.metadata("a", "1").metadata("b", "2")).await.unwrap();
    (test, ticket, log)
}

pub(crate) async fn result(test: &TestMesh, ticket: &Ticket<Flow>) -> String {
    test.drain().await;
    test.outcome(ticket).await.unwrap().into_result().unwrap_or_else(|error| error.to_string())
}

#[test_macros::actix]
async fn a_handler_can_skip_a_malformed_signal() {
    #[derive(Serialize, Deserialize)]
    struct Empty;
    impl Signal for Empty {
        const NAME: &'static str = Paid::NAME;
    }

    let (test, ticket, _) = start(async |cx: JobContext| {
        assert!(cx.receive::<Paid>("first", HOUR).await.unwrap_err().is_permanent());
        Ok(format!("{:?}", cx.receive::<Paid>("second", HOUR).await?))
    })
    .await;
    for signal in [SendSignal::new(&ticket, &Empty), SendSignal::new(&ticket, &Paid(5))] {
        test.drain().await;
        test.mesh().signal(signal).await.unwrap();
    }
    assert_eq!(result(&test, &ticket).await, "Some(Paid(5))");
}

#[test_macros::actix]
async fn signal_that_arrives_after_a_wait_has_timed_out_goes_to_the_next_wait() {
    let (test, ticket, _) = start(async |cx: JobContext| {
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
    assert!(matches!(test.mesh().signal(by_key.clone()).await, Err(SignalError::NoSuchJob(_))));
    assert_eq!(test.client().await.signal(by_key.tenant("acme")).await, Ok(ticket.id()));
    assert_eq!(result(&test, &ticket).await, "[None, Some(Paid(1)), Some(Paid(2))]");
    let finished = test.mesh().signal(SendSignal::new(&ticket, &Paid(3))).await;
    assert_eq!(finished, Err(SignalError::Finished(ticket.id())));
}

#[test_macros::actix]
async fn children_inherit_tenant_and_metadata_and_outlive_a_lost_race() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        let slow = cx.start_child("slow", note("slow").run_after(HOUR)).await?;
        let quick =
            cx.start_children("quick", [note("quick").metadata("b", "3"), note("")]).await?;
        let none = cx.start_children::<Note>("none", []).await?;
        assert!(cx.outcomes("nobody", &none).await?.is_empty());
        let race = FirstOf::new().outcome(&slow, |it| vec![it]).outcomes(&quick, |all| all);
        let mut all = cx.first_of("race", race).await?;
        all.push(cx.outcome("loser", &slow).await?);
        let all = all.into_iter().map(|it| it.into_result().unwrap_or_else(|e| e.to_string()));
        Ok(all.collect::<Vec<_>>().join("; "))
    })
    .await;
    assert_eq!(test.drain().await.snoozed[1], "waiting for the children of `slow`");
    test.advance(HOUR);
    let expected = r#"acme [Some("1"), Some("3")]; empty; acme [Some("1"), Some("2")]"#;
    assert_eq!(result(&test, &ticket).await, expected);
    assert_eq!(log.take(), ["quick", "", "slow"]);
}

#[test_macros::actix]
async fn a_job_that_is_cancelled_while_it_waits_is_undone_and_cannot_be_retried() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        cx.compensate("stock", note("release").serial("s")).await?;
        cx.step_with_undo("charge", async { Ok(7) }, |id| note(&format!("refund {id}"))).await?;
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
async fn waiting_for_a_signal_does_not_interrupt_a_concurrent_step() {
    let (test, ticket, _) = start(async |cx: JobContext| {
        let send = cx.step("slow", async {
            actix_rt::time::sleep(Duration::from_millis(20)).await;
            let lost = cx.signal("lost", SendSignal::new(JobId::new(), &Paid(1))).await?;
            Ok((lost, cx.signal("send", SendSignal::new(cx.id(), &Paid(5))).await?))
        });
        Ok(format!("{:?}", tokio::try_join!(cx.receive::<Paid>("paid", HOUR), send)?))
    })
    .await;
    assert_eq!(result(&test, &ticket).await, "(Some(Paid(5)), (false, true))");
}

#[test_macros::actix]
async fn waits_and_children_that_could_hang_or_exceed_a_limit_are_refused() {
    let (test, ticket, log) = start(async |cx: JobContext| {
        let large = "x".repeat(1_000_000);
        let errors = [
            (cx.start_child("a", note("").serial("s")).await.err(), "its parent's serial key"),
            (cx.start_child("a", note("").unique("u")).await.err(), "cannot have a unique key"),
            (cx.start_child("a", note("").after(cx.id())).await.err(), "or prerequisites"),
            (cx.compensate("a", note("").key("\0")).await.err(), "NUL"),
            (cx.start_child("a", note("").metadata("c", &large)).await.err(), "at most 2048"),
            (cx.start_children("a", std::iter::repeat(note(""))).await.err(), "10000 children"),
            (cx.start_children("a", vec![note(&large); 17]).await.err(), "16 MiB"),
            (cx.first_of("a", FirstOf::<()>::new()).await.err(), "has no signal or child"),
            (
                cx.race("a", cx.receive::<Paid>("b", HOUR), async { Ok(None) }).await.err(),
                "in a race",
            ),
            (
                cx.signal("a", SendSignal::new(cx.id(), &Paid(1)).id("")).await.err(),
                "id is invalid",
            ),
        ];
        for (error, part) in errors {
            assert!(
                error.as_ref().is_some_and(|it| it.is_permanent() && it.message().contains(part)),
                "{error:?}"
            );
        }
        Ok("refused".into())
    })
    .await;
    assert_eq!((result(&test, &ticket).await, log.take()), ("refused".into(), vec![]));

    let (test, ..) =
        start(async |cx: JobContext| cx.receive::<Paid>("a", HOUR).await.map(|_| String::new()))
            .await;
    let flow = || Enqueue::new(&Flow);
    for (job, remedy) in
        [(flow().at_most_once(), "at_most_once"), (flow().debounce("d", HOUR), "debounce key")]
    {
        let ticket = test.mesh().enqueue(job).await.unwrap();
        test.advance(HOUR);
        assert!(result(&test, &ticket).await.ends_with(remedy));
    }
}

#[test_macros::actix]
async fn attempt_limit_can_apply_to_each_step_separately() {
    async fn flow(_: Flow, cx: JobContext, log: Data<Log>) -> Result<String, JobError> {
        for (name, failures) in [("a", 2), ("b", 2), ("c", 2), ("d", 3)] {
            let error = JobError::retry_after(Duration::ZERO, name);
            cx.step(name, async { if log.add(name) > failures { Ok(()) } else { Err(error) } })
                .await?;
        }
        Ok(String::new())
    }
    let shared = JobOptions::new().max_attempts(3);
    for (options, step, runs) in [(shared.clone(), "b", 4), (shared.attempts_per_step(), "d", 12)] {
        let log = Log::default();
        let node = Mesh::builder("a").bind("127.0.0.1:0").data(log.clone()).job_with(flow, options);
        let mesh = node.start().await.unwrap();
        let outcome = mesh.outcome(&mesh.enqueue(Enqueue::new(&Flow)).await.unwrap()).await;
        let failed = Outcome::Failed { error: format!("{step} (attempt 3 of 3)"), attempts: 3 };
        assert_eq!((outcome, log.take().len()), (Ok(failed), runs));
    }
}

/// A middleware that logs each attempt and makes errors permanent. It rejects jobs whose metadata
/// has the middleware's name as a key.
struct Strict(&'static str, Log);

impl Middleware for Strict {
    async fn around(&self, cx: &JobContext, next: Next<'_>) -> Result<(), JobError> {
        self.1.add(self.0);
        match cx.metadata(self.0) {
            Some("skip") => Ok(()),
            Some(_) => Err(JobError::permanent("refused")),
            None => next.run().await.map_err(|e| JobError::permanent(format!("{}: {e}", self.0))),
        }
    }
}

#[test_macros::actix]
async fn middleware_wraps_every_attempt_in_order_and_cannot_swallow_a_suspension() {
    let log = Log::default();
    let node = node("a", &log, async |cx: JobContext| {
        cx.sleep("nap", HOUR).await.and(Err(JobError::retry("no")))
    });
    let node = node.wrap(Strict("outer", log.clone())).wrap(Strict("inner", log.clone()));
    let test = TestMesh::start(node).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
    assert_eq!(test.drain().await.snoozed, ["sleeping in the step `nap`"]);
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "outer: inner: no");
    assert_eq!(log.take(), ["outer", "inner", "outer", "inner"]);
    for (value, error) in [("1", "refused"), ("skip", "await Next::run")] {
        test.mesh().enqueue(note("ran").metadata("outer", value)).await.unwrap();
        assert!(test.drain().await.dead[0].contains(error));
        assert_eq!(log.take(), ["outer"]);
    }
}

#[test_macros::actix]
async fn many_parents_and_their_children_finish_on_a_node_with_one_slot() {
    let log = Log::default();
    let node = node("a", &log, async |cx: JobContext| {
        let children = cx.start_children("start", [note("a"), note("b")]).await?;
        Ok(cx.outcomes("await", &children).await?.len().to_string())
    });
    let mesh = node.bind("127.0.0.1:0").slots(1).start().await.unwrap();
    let (parents, mut tickets) = (sized(100, 1_000), Vec::new());
    for _ in 0..parents {
        tickets.push(mesh.enqueue(Enqueue::new(&Flow)).await.unwrap());
    }
    for ticket in tickets {
        assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded("2".into())));
    }
    assert_eq!(log.take().len(), 2 * parents);
}

#[test_macros::actix]
async fn job_progress_and_outcome_can_be_followed_from_another_node() {
    let worker = node("a", &Log::default(), async |cx: JobContext| {
        cx.progress(1, 2, "waiting");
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
    assert!(
        matches!(updates.next().await, Some(JobUpdate::Progress(it)) if it.to_string() == "1/2 waiting")
    );
    other.signal(SendSignal::new(&ticket, &Paid(4))).await.unwrap();
    let last = updates.collect::<Vec<_>>().await.pop();
    assert_eq!(last, Some(JobUpdate::Finished(Outcome::Succeeded("Some(Paid(4))".into()))));
    let unknown = Ticket::<Flow>::of(JobId::new());
    assert_eq!(
        other.follow(&unknown).collect::<Vec<_>>().await,
        [Err(OutcomeError::NoSuchJob(unknown.id()))]
    );
}

#[test_macros::actix]
async fn undecodable_job_waits_for_a_node_with_a_newer_handler() {
    let log = Log::default();
    let old = Mesh::builder("old").bind("127.0.0.1:0").job(async |Flow, cx: JobContext| {
        cx.receive::<Paid>("paid", HOUR).await.map(|_| "old".into())
    });
    let old = old.job_named(Note::NAME, async |Flow| Ok("old".into()), JobOptions::new());
    let store = shared_store();
    let old = old.store(store.clone()).start().await.unwrap();
    let _idle =
        Mesh::builder("idle").bind("127.0.0.1:0").store(store.clone()).start().await.unwrap();

    #[derive(Serialize, Deserialize)]
    struct PaidInWords(String);
    impl Signal for PaidInWords {
        const NAME: &'static str = Paid::NAME;
    }
    let flow = old.enqueue(Enqueue::new(&Flow).max_attempts(1)).await.unwrap();
    old.signal(SendSignal::new(&flow, &PaidInWords("five".into()))).await.unwrap();
    let of_note = old.enqueue(note("new").max_attempts(1)).await.unwrap();
    eventually("both are reported", async || {
        let rows = old.lookup(vec![flow.id(), of_note.id()]).await.unwrap();
        rows.iter()
            .all(|row| row.last_error.as_ref().is_some_and(|it| it.ends_with("within 15 min)")))
    })
    .await;
    let new = node("new", &log, async |cx: JobContext| {
        Ok(cx.receive::<PaidInWords>("paid", HOUR).await?.unwrap().0)
    });
    let new = new
        .bind("127.0.0.1:0")
        .seeds(unless_unlinked([old.gossip_addr().to_string()]))
        .store(store.clone())
        .start()
        .await
        .unwrap();
    assert_eq!(new.outcome(&flow).await, Ok(Outcome::Succeeded("five".into())));
    assert!(new.outcome(&of_note).await.unwrap().succeeded().is_some());
}
