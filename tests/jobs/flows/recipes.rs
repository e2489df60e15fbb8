//! The recipes of `docs/flows/recipes.md`, which is generated from the parts below.

use std::time::{Duration, SystemTime};

use futures_util::stream::{self, StreamExt, TryStreamExt};
use meshwork::prelude::*;
use meshwork::{JobId, MeshBuilder, SignalError, StoreError};
use serde::{Deserialize, Serialize};

use crate::fixtures::Log;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const DAY: Duration = Duration::from_secs(86_400);

macro_rules! types {
    ($($kind:ident $name:ident($field:ty) $(-> $output:ty)?;)*) => {$(
        #[derive(Serialize, Deserialize)]
        pub(super) struct $name(pub(super) $field);

        impl $kind for $name {
            const NAME: &'static str = stringify!($name);
            $(type Output = $output;)?
        }
    )*};
}

types! {
    Job Trip(u64) -> ();
    Job Refund(u64) -> ();
    Job CancelRoom(u64) -> ();
    Job CancelFlight(u64) -> ();
    Job Expense(u64) -> bool;
    Signal Decision(bool);
    Job Agent(Vec<u64>) -> ();
    Job Export(u64) -> ();
    Job Trial(SystemTime) -> ();
    Signal Moved(SystemTime);
    Job Album(Vec<u64>) -> u64;
    Job Resize(u64) -> u64;
    Job Chat(Vec<String>) -> ();
    Signal Message(String);
    Job Release(u64) -> ();
    Job Deploy(u64) -> ();
    Job Order(u64) -> ();
}

#[derive(Serialize, Deserialize)]
pub(super) struct Approved {
    pub(super) request: String,
}

impl Signal for Approved {
    const NAME: &'static str = "Approved";
}

/// Logs the request, which the approver sends back.
async fn ask(step: &StepContext, payment: u64) -> Result<String, JobError> {
    let request = step.idempotency_key();
    step.data::<Log>()?.add(&format!("may I pay {payment}? {request}"));
    Ok(request)
}

/// Simulates a request to another service, and returns the number of requests so far with this
/// `path` and `id`. The first request for each flight fails, and flight 13 is sold out. Room 21 is
/// refused after a day, by which time its flight is booked.
async fn post(step: &StepContext, path: &str, id: u64) -> Result<u64, JobError> {
    match (path, id, step.data::<Log>()?.add(&format!("{path} {id}"))) {
        ("/flights", _, 1) => Err(JobError::retry("status 503")),
        ("/rooms", 21, 1) => Err(JobError::snooze(DAY, "on the waiting list")),
        ("/flights", 13, _) | ("/rooms", 21, _) => Err(JobError::permanent("sold out")),
        (.., count) => Ok(count as u64),
    }
}

async fn is_ready(step: &StepContext, export: u64) -> Result<bool, JobError> {
    Ok(post(step, "/status", export).await? == 20)
}

async fn answer(step: &StepContext, history: &[String]) -> Result<String, JobError> {
    post(step, "/answers", history.len() as u64).await.map(|_| "Indeed.".into())
}

pub(super) fn node(log: &Log) -> MeshBuilder {
    let refund = async |Refund(id), log: Data<Log>| {
        log.add(&format!("refund {id}"));
        Ok(())
    };
    let cancel = async |CancelRoom(id), log: Data<Log>| {
        log.add(&format!("cancel {id}"));
        Ok(())
    };
    let cancel_flight = async |CancelFlight(id), log: Data<Log>| {
        log.add(&format!("cancel flight {id}"));
        Ok(())
    };
    let resize =
        async |Resize(photo), cx: FlowContext| cx.sleep("work", MINUTE).await.map(|()| photo);
    let node = Mesh::builder("a")
        .store(Store::memory())
        .data(log.clone())
        .job(refund)
        .job(cancel)
        .job(resize);
    node.job(trip)
        .job(cancel_flight)
        .job(expense)
        .job(agent)
        .job(export)
        .job(trial)
        .job(album)
        .job(chat)
        .job(release)
        .job(deploy)
        .job(order)
}

// Recipe: saga
async fn trip(Trip(id): Trip, cx: FlowContext) -> Result<(), JobError> {
    cx.compensate("refund", Refund(id)).await?;
    cx.step("charge", async move |step| post(&step, "/charges", id).await).await?;

    let room = cx.step_with_undo(
        "room",
        async move |step| post(&step, "/rooms", id).await,
        |&booking| CancelRoom(booking),
    );
    let flight = cx.step_with_undo(
        "flight",
        async move |step| post(&step, "/flights", id).await,
        |&booking| CancelFlight(booking),
    );
    tokio::try_join!(room, flight.max_attempts(10))?;
    Ok(())
}

// Recipe: approval
async fn expense(Expense(id): Expense, cx: FlowContext) -> Result<bool, JobError> {
    for (mail, patience) in [("/requests", 2 * DAY), ("/reminders", 5 * DAY)] {
        cx.step(mail, async move |step| post(&step, mail, id).await).await?;
        if let Some(Decision(approved)) = cx.receive(format!("reply to {mail}"), patience).await? {
            return Ok(approved);
        }
    }
    Ok(false)
}

// Recipe: requests
async fn agent(Agent(payments): Agent, cx: FlowContext) -> Result<(), JobError> {
    for id in payments {
        let request = cx.step(format!("ask {id}"), async move |step| ask(&step, id).await).await?;
        let approval = async {
            for nth in 0.. {
                let reply = cx.receive::<Approved>(format!("reply {id} {nth}"), 2 * DAY).await?;
                if reply.is_some_and(|it| it.request == request) {
                    break;
                }
            }
            Ok::<_, JobError>(())
        };
        tokio::select! {
            approved = approval => approved?,
            _ = cx.sleep(format!("patience {id}"), DAY) => continue,
        }
        cx.step(format!("pay {id}"), async move |step| post(&step, "/payments", id).await).await?;
    }
    Ok(())
}

// Recipe: polling
async fn export(Export(id): Export, cx: FlowContext) -> Result<(), JobError> {
    cx.step("start", async move |step| post(&step, "/exports", id).await).await?;
    let ready = cx.step("ready", async move |step| match is_ready(&step, id).await? {
        true => Ok(()),
        false => Err(JobError::snooze(MINUTE, "the export is not ready")),
    });
    tokio::select! {
        result = ready => result,
        _ = cx.sleep("patience", DAY) => Err(JobError::permanent("the export took too long")),
    }
}

// Recipe: timer
async fn trial(Trial(end): Trial, cx: FlowContext) -> Result<(), JobError> {
    let left = end.duration_since(cx.now("now").await?).unwrap_or_default();
    match cx.receive("moved", left).await? {
        Some(Moved(end)) => cx.continue_with(&Trial(end)).await,
        None => cx.step("end", async |step| step.emit("Your trial has ended.").await).await,
    }
}

// Recipe: fan-out
async fn album(Album(photos): Album, cx: FlowContext) -> Result<u64, JobError> {
    let sizes: Vec<u64> = stream::iter(photos)
        .map(|photo| cx.call(format!("resize {photo}"), Resize(photo)))
        .buffer_unordered(3)
        .try_collect()
        .await?;
    Ok(sizes.iter().sum())
}

// Recipe: session
async fn chat(Chat(mut history): Chat, cx: FlowContext) -> Result<(), JobError> {
    for turn in 0.. {
        let question = cx.receive(format!("question {turn}"), 30 * MINUTE).await?;
        let Some(Message(question)) = question else { return Ok(()) };
        history.push(question);
        let prompt = history.clone();
        let reply =
            cx.step(format!("answer {turn}"), async move |step| answer(&step, &prompt).await);
        history.push(reply.await?);
        if cx.should_continue() {
            break;
        }
    }
    history.drain(..history.len().saturating_sub(20));
    cx.continue_with(&Chat(history)).await
}

pub(super) async fn say(mesh: &Mesh, user: &str, text: &str) -> Result<(), SignalError> {
    let message = SendSignal::to_unique::<Chat>(user, &Message(text.into()));
    mesh.signal_or_start(message, Enqueue::new(&Chat(Vec::new())).unique(user)).await?;
    Ok(())
}

// Recipe: lock
async fn release(Release(id): Release, cx: FlowContext) -> Result<(), JobError> {
    cx.step("build", async move |step| post(&step, "/builds", id).await).await?;
    cx.call("deploy", Enqueue::new(&Deploy(id)).serial("production")).await
}

async fn deploy(Deploy(id): Deploy, cx: FlowContext) -> Result<(), JobError> {
    cx.step("canary", async move |step| post(&step, "/canaries", id).await).await?;
    cx.sleep("observe", 10 * MINUTE).await?;
    cx.step("roll out", async move |step| post(&step, "/rollouts", id).await).await?;
    Ok(())
}

// Recipe: status
async fn order(Order(id): Order, cx: FlowContext) -> Result<(), JobError> {
    cx.step("pack", async move |step| {
        post(&step, "/parcels", id).await?;
        step.progress(1, 2, "waiting for the courier");
        Ok(())
    })
    .await?;
    cx.sleep("pickup", DAY).await
}

pub(super) async fn status(mesh: &Mesh, order: JobId) -> Result<Option<String>, StoreError> {
    Ok(mesh.job_details(order).await?.and_then(|job| job.progress).map(|it| it.note))
}
