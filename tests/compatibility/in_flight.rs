//! Finishes the flows and actors that release 0.1.4 left in flight, and checks that no work is lost
//! or repeated. `tests/released/stores/fill.rs` wrote the stores.
//!
//! The results of that release begin with `old`. Work that runs here adds itself to a log.

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use meshwork::admin::{FoundJob, JobQuery};
use meshwork::flows::Step;
use meshwork::live::OutputUpdate;
use meshwork::prelude::*;
use meshwork::stores::Retention;
use meshwork::{JobId, Tenant};
use meshwork_test_support::postgres::Server;
use meshwork_test_support::released::store_file;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

const DECADES: Duration = Duration::from_secs(70 * 365 * 86_400);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "flow", output = String)]
struct Flow(String);

/// Began with the steps of `JobContext`.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "old-flow", output = String)]
struct OldFlow(String);

/// Has stored steps, but its handler takes no `FlowContext`.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "unconverted", output = String)]
struct Unconverted(String);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "task", output = String)]
struct Task(String);

#[derive(Serialize, Deserialize, Signal)]
#[signal(name = "paid")]
struct Paid(u64);

#[derive(Default, Serialize, Deserialize, DurableActor)]
#[actor(name = "ledger", messages(Entry))]
struct Ledger {
    entries: Vec<String>,
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "entry", output = usize)]
struct Entry(String);

impl Handles<Entry> for Ledger {
    async fn handle(&mut self, it: Entry, _: &mut DurableContext<Self>) -> Result<usize, JobError> {
        self.entries.push(it.0);
        Ok(self.entries.len())
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    fn add(&self, work: String) -> Result<String, JobError> {
        self.0.lock().unwrap().push(work.clone());
        Ok(work)
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

fn step(cx: &FlowContext, name: &'static str) -> Step<String> {
    cx.step(name, async move |step| {
        step.emit(name).await?;
        step.data::<Log>()?.add(name.into())
    })
}

/// The handler of both kinds of flow. Returns the results of its steps.
async fn flow(kind: &str, case: &str, cx: FlowContext) -> Result<String, JobError> {
    let task =
        |name: &str, queue: &str| Enqueue::new(&Task(format!("{kind}/{case} {name}"))).queue(queue);
    let mut seen = vec![step(&cx, "first").await?];
    match case {
        "sleep" | "unread" => cx.sleep("nap", DECADES).await?,
        "children" => {
            let jobs = [task("early", "default"), task("late", "held")];
            let children = cx.start_children("start", jobs).await?;
            for outcome in cx.outcomes("await", &children).await? {
                seen.push(outcome.into_result().map_err(JobError::permanent)?);
            }
        }
        "handled" => {
            seen.push(step(&cx, "card").await.unwrap_or_else(|error| error.to_string()));
            seen.push(step(&cx, "wallet").await?);
        }
        "backoff" => seen.push(step(&cx, "flaky").await?),
        "undoing" | "undoable" => {
            cx.compensate("refund", task("refund", "held")).await?;
            let book = async |step: StepContext| step.data::<Log>()?.add("room".into());
            let undo = |room: &String| Enqueue::new(&Task(format!("cancel {room}")));
            seen.push(cx.step_with_undo("room", book, undo).await?);
        }
        "halted" => cx.compensate("refund", task("refund", "default")).await?,
        "joined" => {
            let (left, right) = tokio::try_join!(step(&cx, "left"), step(&cx, "right"))?;
            seen.extend([left, right]);
        }
        "second run" => seen.push(format!("version {}", cx.version())),
        "race" | "race-sleep" | "race-open" => seen.push(step(&cx, "quote").await?),
        "nested" | "nested-open" => {
            let inner = cx.clone();
            seen.push(cx.step("outer", async move |_| step(&inner, "inner").await).await?);
        }
        "reused" if step(&cx, "pay").await.is_err() => seen.push(step(&cx, "pay").await?),
        "caught" if cx.receive::<Paid>("garbled", DECADES).await.is_err() => {
            seen.push(step(&cx, "complain").await?);
        }
        "call" => {
            cx.call("call", Ledger::message("called", &Entry("from a flow".into()))).await?;
        }
        _ => {}
    }
    let cents = cx.first_of("paid", FirstOf::new().signal(|Paid(cents)| cents).timeout(DECADES, 0));
    seen.push(format!("paid {}", cents.await?));
    seen.push(step(&cx, "last").await?);
    Ok(seen.join(", "))
}

struct Resumed {
    mesh: Mesh,
    log: Log,
}

impl Resumed {
    async fn start(store: Store) -> Self {
        let log = Log::default();
        let mesh = Mesh::builder("new")
            .bind("127.0.0.1:0")
            .store(store)
            .retention(Retention::new().succeeded(None).cancelled(None).dead(None))
            .data(log.clone())
            .durable_actor::<Ledger>()
            .job_with(
                async |Flow(case), cx| flow(Flow::NAME, &case, cx).await,
                JobOptions::new().version(1),
            )
            .job(async |OldFlow(case), cx| flow(OldFlow::NAME, &case, cx).await)
            .job(async |Unconverted(case), log: Data<Log>| log.add(format!("unconverted {case}")))
            .job(async |Task(text), log: Data<Log>| log.add(text));
        Self { mesh: mesh.start().await.unwrap(), log }
    }

    async fn find(&self, narrow: impl FnOnce(&mut JobQuery)) -> Vec<FoundJob> {
        let mut query = JobQuery::default();
        narrow(&mut query);
        // On a busy machine, a search runs out of time and returns a part of the jobs.
        let mut page = self.mesh.search(&query, None, 200).await.unwrap();
        let mut jobs = page.jobs;
        while page.next.is_some() {
            page = self.mesh.search(&query, page.next, 200).await.unwrap();
            jobs.append(&mut page.jobs);
        }
        jobs
    }

    /// Returns the flow of one case. Both kinds of flow have the same output, so one type of ticket
    /// serves for both.
    async fn flow(&self, kind: &str, case: &str) -> Ticket<Flow> {
        let found = self.find(|it| it.unique = Some(case.into())).await;
        Ticket::of(found.iter().find(|it| it.handler.as_str() == kind).unwrap().id)
    }

    async fn pay(&self, flow: &Ticket<Flow>) {
        self.mesh.signal(SendSignal::new(flow, &Paid(9)).id("payment")).await.unwrap();
    }

    async fn wake(&self, job: JobId) {
        self.mesh.run_now(vec![job]).await.unwrap();
    }

    /// Waits until the job has finished or halted, and returns its result or its error.
    async fn end(&self, flow: &Ticket<Flow>) -> String {
        let read = async || self.mesh.job_details(flow.id()).await.unwrap().unwrap().summary;
        eventually(&format!("{} has finished or halted", flow.id()), async || {
            let job = read().await;
            job.is_halted() || job.state.is_final()
        })
        .await;
        let job = read().await;
        if job.is_halted() {
            return format!("halted: {}", job.error.unwrap());
        }
        match self.mesh.outcome(flow).await.unwrap() {
            Outcome::Succeeded(result) => result,
            other => format!("{other:?}"),
        }
    }

    async fn output(&self, job: JobId) -> Vec<String> {
        let item = |update| match update {
            OutputUpdate::Item(item) => Some(item.value),
            OutputUpdate::Finished(_) => None,
            _ => Some("a reset or a gap".to_owned()),
        };
        let ticket = Ticket::<Anything>::of(job);
        let updates = self.mesh.output::<String, _>(&ticket, 0).map_ok(item).map(Result::unwrap);
        updates.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    async fn entries(&self, key: &str) -> Option<Vec<String>> {
        let state = self.mesh.actor_state::<Ledger>(&Tenant::default_tenant(), key).await;
        state.unwrap().map(|it| it.entries)
    }

    /// Returns the work that has run since the last call, sorted.
    async fn ran(&self) -> Vec<String> {
        self.mesh.idle().await;
        let mut ran = self.log.take();
        ran.sort();
        ran
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "anything", output = serde_json::Value)]
struct Anything;

const KINDS: [&str; 2] = [Flow::NAME, OldFlow::NAME];
const NOTHING: [&str; 0] = [];

/// Returns the id that `fill.rs` gave to a job without a unique key.
fn id(group: usize, nth: usize) -> JobId {
    format!("00000000-0000-7000-8000-{group:06}{nth:06}").parse().unwrap()
}

async fn finish_the_work(store: Store) {
    let it = Resumed::start(store).await;
    due_work_goes_on(&it).await;
    held_jobs_run(&it).await;
    for kind in KINDS {
        flows_resume(&it, kind).await;
    }
    only_convertible_journals_resume(&it).await;
    timers_fire(&it).await;
    assert_eq!(it.output(id(4, 0)).await, ["one", "two"]);
    assert_eq!(it.ran().await, NOTHING);
    it.mesh.shutdown(DECADES).await;
}

async fn due_work_goes_on(it: &Resumed) {
    for kind in KINDS {
        assert_eq!(it.end(&it.flow(kind, "woken").await).await, "old first, paid 7, last");
    }
    assert_eq!(it.ran().await, ["last", "last"]);
    assert_eq!(it.entries("queued").await.unwrap(), ["stored", "queued"]);
}

/// The paused queue holds the second child, and the compensation that runs second.
async fn held_jobs_run(it: &Resumed) {
    it.mesh.resume_queue("held").await.unwrap();
    let held = ["flow/children late", "flow/undoing refund"];
    let old = held.map(|task| format!("old-{task}"));
    assert_eq!(it.ran().await, [held[0], held[1], &old[0], &old[1]]);
    for kind in KINDS {
        assert_eq!(it.end(&it.flow(kind, "undoing").await).await, "Cancelled");
    }
}

async fn flows_resume(it: &Resumed, kind: &str) {
    let children = format!("old {kind}/children early, {kind}/children late, paid 9");
    let version = format!("version {}, paid 9", u8::from(kind == Flow::NAME));
    for (case, results, ran) in [
        ("sleep", "paid 9", &["last"][..]),
        ("signal", "paid 9", &["last"]),
        // The stored signal has the same id as the new one, and wins.
        ("unread", "paid 7", &["last"]),
        ("children", &children, &["last"]),
        ("handled", "declined, old wallet, paid 9", &["last"]),
        ("backoff", "flaky, paid 9", &["flaky", "last"]),
        ("halted", "paid 9", &["last"]),
        ("joined", "old left, old right, paid 9", &["last"]),
        ("continued", &version, &["last"]),
    ] {
        let flow = it.flow(kind, case).await;
        if let "sleep" | "signal" = case {
            let waiting = it.find(|query| query.waits_for = Some(case.into())).await;
            assert!(waiting.iter().any(|job| job.id == flow.id()), "{kind} {case}");
        }
        it.pay(&flow).await;
        it.mesh.idle().await;
        match case {
            "sleep" | "unread" | "backoff" => it.wake(flow.id()).await,
            "halted" => {
                assert_eq!(it.end(&flow).await, "halted: handler panicked: a bug");
                it.mesh.retry(&flow).await.unwrap();
            }
            _ => {}
        }
        assert_eq!(it.end(&flow).await, format!("old first, {results}, last"), "{kind} {case}");
        assert_eq!(it.ran().await, ran, "{kind} {case}");
        let earlier = match (kind, case) {
            (OldFlow::NAME, "signal") => &["old first", "outside a step"][..],
            (_, "continued") => &["old first", "old first"],
            _ => &["old first"],
        };
        assert_eq!(it.output(flow.id()).await, [earlier, ran].concat(), "{kind} {case}");
    }

    it.mesh.cancel(&it.flow(kind, "undoable").await).await.unwrap();
    it.mesh.idle().await;
    let undone = ["cancel old room", "refund"].map(|task| format!("{kind}/undoable {task}"));
    assert_eq!(it.log.take(), undone);
}

async fn only_convertible_journals_resume(it: &Resumed) {
    for (case, result) in
        [("race", "old quote"), ("race-sleep", "old quote"), ("nested", "old inner")]
    {
        let flow = it.flow(OldFlow::NAME, case).await;
        it.pay(&flow).await;
        assert_eq!(it.end(&flow).await, format!("old first, {result}, paid 9, last"), "{case}");
        assert_eq!(it.ran().await, ["last"], "{case}");
    }

    // The step of a race without a winner would repeat the step that its branch has finished.
    let flow = it.flow(OldFlow::NAME, "race-open").await;
    it.wake(flow.id()).await;
    assert_halts(it, &flow, "`quote`").await;

    for (case, culprit) in [
        ("nested-open", "`outer`"),
        ("reused", "`pay`"),
        ("caught", "`garbled`"),
        ("call", "`call`"),
    ] {
        let flow = it.flow(OldFlow::NAME, case).await;
        it.pay(&flow).await;
        assert_halts(it, &flow, culprit).await;
    }
    assert_eq!(it.entries("called").await.unwrap(), ["from a flow"]);

    for job in [id(3, 0), id(3, 1)] {
        it.wake(job).await;
        assert_halts(it, &Ticket::of(job), "FlowContext").await;
    }
}

async fn assert_halts(it: &Resumed, flow: &Ticket<Flow>, cause: &str) {
    let end = it.end(flow).await;
    assert!(end.starts_with("halted: ") && end.contains(cause), "{cause}: {end}");
    assert_eq!(it.ran().await, NOTHING, "{cause}");
}

async fn timers_fire(it: &Resumed) {
    let timers = async |key: &str| -> Vec<_> {
        let jobs = it.find(|query| query.key = Some(format!("ledger/{key}"))).await;
        jobs.iter().filter(|job| !job.state.is_final()).map(|job| job.id).collect()
    };
    for (key, fired, left) in [("timer", "timer", 0), ("interval", "tick", 1)] {
        let set = format!("set {key}");
        assert_eq!(it.entries(key).await.unwrap(), [&*set]);
        let [timer] = timers(key).await[..] else { panic!("{key} has no single timer") };
        it.wake(timer).await;
        it.mesh.idle().await;
        assert_eq!(it.entries(key).await.unwrap(), [&*set, fired]);
        assert_eq!(timers(key).await.len(), left, "{key}");
    }
}

#[test_macros::actix]
async fn work_in_flight_in_sqlite_10_is_finished_exactly_once() {
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("jobs.db");
    fs::write(&copy, fs::read(store_file("sqlite-10-in-flight.db")).unwrap()).unwrap();
    finish_the_work(Store::sqlite(copy)).await;
}

#[test_macros::actix]
async fn work_in_flight_in_postgres_5_is_finished_exactly_once() {
    let server = Server::start(false);
    server.create("copy", None);
    server.load("copy", &store_file("postgres-5-in-flight.sql"));
    finish_the_work(Store::postgres(&server.url("copy")).unwrap()).await;
}
