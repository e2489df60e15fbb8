//! Leaves flows, actors and output in flight in a new store. It compiles only with release 0.1.4.
#![allow(deprecated)]

use std::time::Duration;

use meshwork::prelude::*;
use meshwork::{Client, JobId};
use serde::{Deserialize, Serialize};

const DECADES: Duration = Duration::from_secs(70 * 365 * 86_400);

/// The cases that both kinds of flow have.
const BOTH: [&str; 12] = [
    "sleep",
    "signal",
    "unread",
    "woken",
    "children",
    "handled",
    "backoff",
    "undoing",
    "undoable",
    "halted",
    "joined",
    "continued",
];
/// The cases that only the steps of `JobContext` can express.
const OLD: [&str; 8] =
    ["race", "race-sleep", "nested", "nested-open", "reused", "caught", "call", "race-open"];

#[derive(Serialize, Deserialize, Job)]
#[job(name = "flow", output = String)]
struct Flow(String);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "old-flow", output = String)]
struct OldFlow(String);

/// Has steps, and its later handler takes no `FlowContext`.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "unconverted", output = String)]
struct Unconverted(String);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "talk")]
struct Talk;

#[derive(Serialize, Deserialize, Job)]
#[job(name = "task", output = String)]
struct Task(String);

#[derive(Serialize, Deserialize, Signal)]
#[signal(name = "paid")]
struct Paid(u64);

#[derive(Serialize, Deserialize, Signal)]
#[signal(name = "paid")]
struct Garbled(String);

#[derive(Default, Serialize, Deserialize, DurableActor)]
#[actor(name = "ledger", messages(Entry))]
struct Ledger {
    entries: Vec<String>,
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "entry", output = usize)]
struct Entry(String);

impl Handles<Entry> for Ledger {
    async fn handle(
        &mut self,
        Entry(text): Entry,
        cx: &mut DurableContext<Self>,
    ) -> Result<usize, JobError> {
        match &*text {
            "set timer" => cx.set_timer("once", DECADES, &Entry("timer".into()))?,
            "set interval" => cx.set_interval("again", DECADES, &Entry("tick".into()))?,
            _ => {}
        }
        self.entries.push(text);
        Ok(self.entries.len())
    }
}

fn old(name: &str) -> Result<String, JobError> {
    Ok(format!("old {name}"))
}

fn task(flow: &str, name: &str, queue: &str) -> Enqueue<Task> {
    Enqueue::new(&Task(format!("{flow} {name}"))).queue(queue)
}

/// The body of both kinds of flow. `$work` adapts a step's result to the kind.
macro_rules! both {
    ($cx:ident, $job:ident, $case:ident, $work:ident) => {{
        let me = format!("{}/{}", <$job as Job>::NAME, $case);
        match &*$case {
            "sleep" | "unread" => $cx.sleep("nap", DECADES).await?,
            "children" => {
                let jobs = [task(&me, "early", "default"), task(&me, "late", "held")];
                let children = $cx.start_children("start", jobs).await?;
                $cx.outcomes("await", &children).await?;
            }
            "handled" => {
                let card: Result<String, _> =
                    $cx.step("card", $work!(Err(JobError::permanent("declined")))).await;
                assert!(card.is_err());
                $cx.step("wallet", $work!(old("wallet"))).await?;
            }
            "backoff" => $cx.step("flaky", $work!(Err(JobError::retry("unavailable")))).await?,
            "undoing" | "undoable" => {
                $cx.compensate("refund", task(&me, "refund", "held")).await?;
                let undo = move |room: &String| task(&me, &format!("cancel {room}"), "default");
                $cx.step_with_undo("room", $work!(old("room")), undo).await?;
            }
            "halted" => {
                $cx.compensate("refund", task(&me, "refund", "default")).await?;
                panic!("a bug");
            }
            "joined" => {
                tokio::try_join!(
                    $cx.step("left", $work!(old("left"))),
                    $cx.step("right", $work!(old("right")))
                )?;
                let events = FirstOf::new().signal(|Paid(cents)| cents).timeout(DECADES, 0);
                $cx.first_of("paid", events).await?;
            }
            "continued" => return $cx.continue_with(&$job("second run".into())).await,
            _ => {}
        }
        $cx.receive::<Paid>("paid", DECADES).await?;
        unreachable!("no flow gets past this wait")
    }};
}

async fn flow(Flow(case): Flow, cx: FlowContext) -> Result<String, JobError> {
    macro_rules! work {
        ($it:expr) => {
            async |_| $it
        };
    }
    cx.step("first", async |step| step.emit("old first").await.and(old("first"))).await?;
    both!(cx, Flow, case, work)
}

async fn old_flow(OldFlow(case): OldFlow, cx: JobContext) -> Result<String, JobError> {
    macro_rules! work {
        ($it:expr) => {
            async { $it }
        };
    }
    cx.step("first", async { cx.emit("old first").await.and(old("first")) }).await?;
    match &*case {
        "signal" => cx.emit("outside a step").await?,
        "race" => drop(cx.race("quote", async { old("quote") }, std::future::pending()).await?),
        "race-sleep" => {
            let timeout =
                async { cx.sleep("timeout", Duration::from_millis(50)).await.and(old("quote")) };
            let slow = async {
                cx.step("ask", async { old("ask") }).await?;
                std::future::pending().await
            };
            cx.race("quote", slow, timeout).await?;
        }
        "race-open" => {
            let failing = async {
                cx.step("ask", async { old("ask") }).await?;
                Err::<String, _>(JobError::retry("unavailable"))
            };
            cx.race("quote", failing, std::future::pending()).await?;
        }
        "nested" => drop(cx.step("outer", cx.step("inner", async { old("inner") })).await?),
        "nested-open" => {
            let outer = async {
                cx.step("inner", async { old("inner") }).await?;
                cx.receive::<Paid>("paid", DECADES).await.map(drop)
            };
            cx.step("outer", outer).await?;
        }
        "reused" => {
            assert!(
                cx.step("pay", async { Err::<String, _>(JobError::permanent("declined")) })
                    .await
                    .is_err()
            );
            cx.step("pay", async { old("pay") }).await?;
        }
        "caught" => {
            assert!(cx.receive::<Paid>("garbled", DECADES).await.is_err());
            cx.step("complain", async { old("complain") }).await?;
        }
        "call" => {
            let entry = Ledger::message("called", &Entry("from a flow".into()));
            cx.step("call", async { cx.mesh()?.call(entry).await.map_err(JobError::permanent) })
                .await?;
        }
        _ => {}
    }
    both!(cx, OldFlow, case, work)
}

async fn unconverted(Unconverted(case): Unconverted, cx: JobContext) -> Result<String, JobError> {
    cx.step("first", async { old("first") }).await?;
    match &*case {
        "sleep" => cx.sleep("nap", DECADES).await.and(old("nap")),
        _ => Err(JobError::retry("unavailable")),
    }
}

async fn talk(_: Talk, cx: JobContext) -> Result<(), JobError> {
    cx.emit("one").await?;
    cx.emit("two").await
}

fn id(group: usize, nth: usize) -> JobId {
    format!("00000000-0000-7000-8000-{group:06}{nth:06}").parse().unwrap()
}

fn both(case: &str) -> [JobId; 2] {
    [1, 2].map(|group| id(group, BOTH.iter().position(|it| *it == case).unwrap()))
}

async fn fill(store: Store) -> Result<(), Box<dyn std::error::Error>> {
    let options = || JobOptions::new().max_attempts(3).backoff_by(|_| DECADES);
    let node =
        Mesh::builder("old").bind("127.0.0.1:0").store(store.clone()).durable_actor::<Ledger>();
    let node = node.job_with(flow, options().version(1)).job_with(old_flow, options());
    let node = node
        .job_with(unconverted, options())
        .job(talk)
        .job(async |Task(text)| Ok(format!("old {text}")));
    let mesh = node.start().await?;
    let settle = async || mesh.idle_for(Duration::from_secs(3)).await;
    mesh.pause_queue("held").await?;
    for (nth, case) in BOTH.iter().enumerate() {
        mesh.enqueue(Enqueue::new(&Flow((*case).into())).id(id(1, nth)).unique(*case)).await?;
    }
    for (nth, case) in BOTH.iter().chain(&OLD).enumerate() {
        mesh.enqueue(Enqueue::new(&OldFlow((*case).into())).id(id(2, nth)).unique(*case)).await?;
    }
    for (nth, case) in ["sleep", "backoff"].into_iter().enumerate() {
        mesh.enqueue(Enqueue::new(&Unconverted(case.into())).id(id(3, nth))).await?;
    }
    mesh.enqueue(Enqueue::new(&Talk).id(id(4, 0))).await?;
    for (key, text) in [("queued", "stored"), ("timer", "set timer"), ("interval", "set interval")]
    {
        mesh.call(Ledger::message(key, &Entry(text.into()))).await?;
    }
    settle().await;
    mesh.signal(SendSignal::to_unique::<OldFlow>("caught", &Garbled("ten".into()))).await?;
    for flow in both("unread") {
        mesh.signal(SendSignal::new(flow, &Paid(7)).id("payment")).await?;
    }
    for flow in both("undoing") {
        mesh.cancel(&Ticket::<Flow>::of(flow)).await?;
    }
    settle().await;
    mesh.shutdown(Duration::from_secs(30)).await;

    let client = Client::connect(store).await?;
    for flow in both("woken") {
        client.signal(SendSignal::new(flow, &Paid(7)).id("payment")).await?;
    }
    client.enqueue(Ledger::message("queued", &Entry("queued".into()))).await?;
    Ok(())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = std::env::args().nth(1).ok_or("name a SQLite file or a PostgreSQL URL")?.parse()?;
    actix::System::new().block_on(fill(store))
}
