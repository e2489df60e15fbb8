//! A flow that continues, handles a failure, awaits signals and children, and is compensated if it
//! fails or is cancelled. Some instances are started by a signal, and some are rewound.
//!
//! Its children are jobs of a batch handler and a message to a durable actor, and its compensation
//! is another message. It also calls an actor. The actors' states therefore show how many times
//! each effect happened.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meshwork::admin::{JobQuery, JobRow, JobState};
use meshwork::flows::RewindError;
use meshwork::prelude::*;
use meshwork::{
    Chunk, DurableActor, DurableContext, Failure, Handles, JobId, MeshBuilder, SendSignal, Signal,
    SignalError, Tenant,
};
use serde::{Deserialize, Serialize};

use super::enqueue_one;

const PAUSE: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
struct Flow {
    fails: bool,
    run: u32,
    is_rewound: bool,
}

impl Job for Flow {
    const NAME: &'static str = "flow";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Number(u32);

impl Signal for Number {
    const NAME: &'static str = "number";
}

impl Job for Number {
    const NAME: &'static str = "number";
    type Output = u32;
}

#[derive(Serialize, Deserialize)]
struct Entry(JobId, String);

impl Job for Entry {
    const NAME: &'static str = "entry";
    type Output = ();
}

#[derive(Default, Serialize, Deserialize)]
struct Book(Vec<Entry>);

impl DurableActor for Book {
    const NAME: &'static str = "book";
}

impl Handles<Entry> for Book {
    async fn handle(&mut self, entry: Entry, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        self.0.push(entry);
        Ok(())
    }
}

pub(crate) fn register(node: MeshBuilder) -> MeshBuilder {
    let options = JobOptions::new().max_attempts(1_000).backoff(PAUSE, 10 * PAUSE);
    let echo =
        async |jobs: Chunk<Number>| Ok(jobs.iter().map(|(number, _)| Ok(number.0)).collect());
    node.job_with(flow, options.clone())
        .job_with(async |_: Failure<Flow>| Ok(()), options.clone())
        .job_chunked(echo, options.clone())
        .actor_with::<Book, Entry>(options)
}

/// Besides its effects, the flow retries a step, and drops a wait that races a sleep.
async fn flow(job: Flow, cx: FlowContext) -> Result<(), JobError> {
    let entry = |text: &str| Book::message("all", &Entry(cx.id(), text.into()));
    if job.run == 1 {
        return cx.continue_with(&Flow { run: 2, ..job }).await;
    }
    cx.compensate("undo", entry("undone")).await?;
    cx.call("call", Book::message("calls", &Entry(cx.id(), String::new()))).await?;
    // The rewind keeps this step, so a rewound flow repeats the direct call below with the same id.
    let (id, run) = cx.step("id", async |step| Ok((JobId::new(), step.job().run()))).await?;
    // The error text differs in each attempt, which reveals a step that reruns instead of
    // replaying.
    let card = cx.step::<()>("card", async |step| {
        Err(JobError::retry(step.job().fencing_token().to_string()))
    });
    let declined = card.max_attempts(2).await.unwrap_err().to_string();
    let seen = declined.clone();
    let wallet = cx.step("wallet", async move |step| Ok((seen.clone(), step.job().run())));
    let (seen, later_run) = wallet.await?;
    let runs = job.run..=job.run + u32::from(job.is_rewound);
    if seen != declined || run != job.run || !runs.contains(&later_run) {
        cx.start_detached("wrong", entry("diverged")).await?;
    }
    // On the first try, the id is recent, so the call goes straight to the actor without being
    // stored first.
    let call = Book::message("direct", &Entry(cx.id(), String::new())).id(id);
    cx.step("direct", async move |step| Ok(step.job().mesh()?.call(call.clone()).await?)).await?;
    // If a signal is lost, the flow waits for longer than the test runs.
    let hour = Duration::from_secs(3_600);
    let mut numbers = tokio::select! {
        number = cx.receive::<Number>("early", hour) => Vec::from_iter(number?),
        _ = cx.sleep("impatience", Duration::ZERO) => Vec::new(),
    };
    for nth in numbers.len()..2 {
        numbers.extend(cx.receive(format!("late {nth}"), hour).await?);
    }
    let echoes = cx.start_children("echo", numbers.iter().map(Enqueue::new)).await?;
    let echoes = cx.outcomes("echoed", &echoes).await?.into_iter().map(Outcome::into_result);
    let echoes: Vec<u32> = echoes.collect::<Result<_, _>>()?;
    cx.call("write", entry(&format!("{echoes:?}"))).await?;
    if job.fails { Err(JobError::permanent("planned")) } else { Ok(()) }
}

/// Runs one flow after another, until the faults are over.
pub(crate) async fn enqueue(front: &Mesh, caller: usize, is_over: &AtomicBool) -> Vec<JobId> {
    let mut accepted = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let (id, nth) = (JobId::new(), caller + accepted.len());
        let is_rewound = nth % 3 == 0;
        let job = Enqueue::new(&Flow { fails: nth % 4 == 2, run: 1, is_rewound })
            .id(id)
            .unique(id.to_string());
        if nth % 5 < 2 {
            // It is safe to ignore the result, because the enqueue and the first signal below
            // repeat this request anyway.
            let signal = SendSignal::to_unique::<Flow>(id.to_string(), &Number(1)).id("1");
            let _ = front.signal_or_start(signal, job.clone()).await;
        }
        let signals = async {
            for n in [1, 1, 2] {
                if is_rewound && n == 2 {
                    rewind(front, id).await;
                }
                for _ in 0..6_000 {
                    actix_rt::time::sleep(PAUSE).await;
                    let sent =
                        front.signal(SendSignal::new(id, &Number(n)).id(n.to_string())).await;
                    if matches!(sent, Ok(_) | Err(SignalError::Finished(_))) {
                        break;
                    }
                }
            }
            if nth % 4 == 1 {
                // It is safe to ignore the result, because `find_wrong` sees from the job's state
                // whether the cancellation took effect.
                let _ = front.cancel_all(vec![id]).await;
            }
        };
        accepted.push(tokio::join!(enqueue_one(front, job, is_over), signals).0);
    }
    accepted
}

/// Rewinds a flow at most once, before its second signal is sent. The flow must then receive the
/// first signal again.
async fn rewind(front: &Mesh, flow: JobId) {
    for _ in 0..25 {
        let Err(RewindError::Running(_) | RewindError::NoSuchStep { .. }) =
            front.rewind(flow, "card").await
        else {
            return;
        };
        actix_rt::time::sleep(PAUSE).await;
    }
}

/// Returns the flow that each job of the failure handler reports.
async fn reported(front: &Mesh) -> Vec<JobId> {
    let (mut query, mut cursor, mut flows) = (JobQuery::default(), None, Vec::new());
    query.handler = Failure::<Flow>::NAME.parse().ok();
    loop {
        let page = front.search(&query, cursor, 100).await.unwrap();
        for job in page.jobs {
            let arguments = front.job_details(job.id).await.unwrap().unwrap().arguments;
            flows.push(serde_json::from_str::<Failure<Flow>>(&arguments).unwrap().id);
        }
        cursor = page.next;
        if cursor.is_none() {
            return flows;
        }
    }
}

/// Describes the first finished flow whose recorded effects do not match its outcome.
pub(crate) async fn find_wrong(front: &Mesh, rows: &[JobRow]) -> Option<String> {
    let read = async |key| {
        front.actor_state::<Book>(&Tenant::default_tenant(), key).await.unwrap().unwrap_or_default()
    };
    let (book, calls) = (read("all").await, [read("calls").await, read("direct").await]);
    let reported = reported(front).await;
    for row in rows {
        let reports = reported.iter().filter(|it| **it == row.id).count();
        if reports != usize::from(row.state == JobState::Dead) {
            return Some(format!("{reports} reports of {row:?}"));
        }
        for calls in &calls {
            let calls = calls.0.iter().filter(|it| it.0 == row.id).count();
            if calls > 1 || (calls == 0 && row.state == JobState::Succeeded) {
                return Some(format!("{calls} calls of {row:?}"));
            }
        }
        let entries: Vec<&str> =
            book.0.iter().filter(|it| it.0 == row.id).map(|it| &*it.1).collect();
        let has_begun = !front.steps(row.id).await.unwrap().is_empty();
        match (row.state == JobState::Succeeded, has_begun, &entries[..]) {
            (true, _, ["[1, 2]"])
            | (false, false, [])
            | (false, true, ["undone"] | ["[1, 2]", "undone"]) => {}
            _ => return Some(format!("{entries:?} of {row:?}")),
        }
    }
    None
}
