//! Checks the waiting calls of a node or client for [stalls and failures](meshwork_protocol::durable::stall).

use std::collections::{HashMap, VecDeque};
use std::pin::pin;

use actix_rt::time::sleep;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::task::spawn;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::durable::stall::{
    self, ActorStall, FailureStreak, STALL_CHECK_CALLS_MAX, STALL_CHECK_EVERY,
};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::{JobRow, Lookup, ReadWaits, StoreResult};
use meshwork_protocol::time::Instant;
use tokio::sync::{mpsc, oneshot};

use super::withdraw::withdraw;
use crate::jobs::calls::CallError;

struct WatchedCall {
    job: JobId,
    is_message: bool,
    stalled_since: Option<Instant>,
    failures: FailureStreak,
    caller: oneshot::Sender<CallError>,
}

impl WatchedCall {
    fn failed(&self, next: JobId, error: &str) -> CallError {
        match (self.is_message, error.to_owned()) {
            (true, error) => CallError::Stalled(ActorStall::Failing { message: next, error }),
            (false, error) => CallError::Retrying { job: self.job, error },
        }
    }
}

enum Arrival {
    Call(WatchedCall),
    /// A simulated clock has skipped the time for which the callers of this job wait for its retries.
    Skipped(JobId),
}

/// A handle to the task that checks the calls. The task ends when the handle is dropped.
pub(crate) struct StallWatch {
    store: StoreHandle,
    /// Sends new calls to the task. The channel needs no bound of its own, because each check
    /// empties it and the number of waiting callers is limited.
    calls: mpsc::UnboundedSender<Arrival>,
}

impl StallWatch {
    /// Starts the task on the current arbiter.
    pub(crate) fn start(store: &StoreHandle) -> Self {
        let (calls, arrivals) = mpsc::unbounded_channel();
        spawn(watch(store.clone(), arrivals));
        Self { store: store.clone(), calls }
    }

    /// Ends the calls for `job` at the next check that finds it, or a message ahead of it, failing.
    pub(crate) fn skip_failures(&self, job: JobId) {
        _ = self.calls.send(Arrival::Skipped(job));
    }

    fn add(&self, job: JobId, is_message: bool) -> oneshot::Receiver<CallError> {
        let ((caller, ended), failures) = (oneshot::channel(), FailureStreak::default());
        let call = WatchedCall { job, is_message, stalled_since: None, failures, caller };
        _ = self.calls.send(Arrival::Call(call));
        ended
    }

    /// Awaits the `reply` to a job, unless the job keeps failing.
    pub(crate) async fn guard_job<T>(
        &self,
        job: JobId,
        reply: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        tokio::select! {
            biased;
            reply = reply => reply,
            Ok(error) = self.add(job, false) => Err(error),
        }
    }

    /// Awaits the `reply` to a stored message, unless its actor stalls. The message is then
    /// withdrawn, unless `is_shared` says that other producers can enqueue the same one.
    pub(crate) async fn guard_message<T>(
        &self,
        message: JobId,
        is_shared: bool,
        reply: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let mut reply = pin!(reply);
        loop {
            let error = tokio::select! {
                biased;
                reply = &mut reply => return reply,
                Ok(error) = self.add(message, true) => error,
            };
            if is_shared || withdraw(&self.store, message).await {
                return Err(error);
            }
        }
    }
}

async fn watch(store: StoreHandle, mut arrivals: mpsc::UnboundedReceiver<Arrival>) {
    let mut calls = VecDeque::new();
    let mut skipped = Vec::new();
    loop {
        let first = if calls.is_empty() { arrivals.recv().await } else { None };
        if calls.is_empty() && first.is_none() {
            return;
        }
        for arrival in first.into_iter().chain(std::iter::from_fn(|| arrivals.try_recv().ok())) {
            match arrival {
                Arrival::Call(call) => calls.push_back(call),
                Arrival::Skipped(job) => skipped.push(job),
            }
        }
        sleep(STALL_CHECK_EVERY).await;
        calls.retain(|call| !call.caller.is_closed());
        let batch: Vec<_> = calls.drain(..calls.len().min(STALL_CHECK_CALLS_MAX)).collect();
        if batch.is_empty() {
            continue;
        }
        // A store error is ignored, because the check is repeated.
        let began = Clock.now();
        let found = read_obstacles(&store, &batch).await.unwrap_or_default();
        for mut call in batch {
            match check(&mut call, &found, began, skipped.as_slice()) {
                Some(error) => _ = call.caller.send(error),
                None => calls.push_back(call),
            }
        }
    }
}

/// Returns the error with which `call` ends, if any. `found` was read after `began`.
fn check(
    call: &mut WatchedCall,
    found: &Obstacles,
    began: Instant,
    skipped: &[JobId],
) -> Option<CallError> {
    let next = *found.next.get(&call.job)?;
    if let Some(stall) = found.stalls.get(&next).filter(|_| call.is_message) {
        let since = *call.stalled_since.get_or_insert(Clock.now());
        return stall::is_confirmed(since, began).then(|| CallError::Stalled(stall.clone()));
    }
    let row = found.rows.get(&next)?;
    let error = match skipped.contains(&call.job) {
        true => row.last_error.as_deref(),
        false => call.failures.observe(row, began),
    };
    // A message that is running cannot be withdrawn.
    let must_wait = call.is_message && next == call.job && row.state == JobState::Running;
    Some(call.failed(next, error.filter(|_| !must_wait)?))
}

#[derive(Default)]
struct Obstacles {
    /// The job that has to run for each call to advance, which may be the call itself.
    next: HashMap<JobId, JobId>,
    /// The rows of those jobs.
    rows: HashMap<JobId, JobRow>,
    /// The stalls that those jobs cause.
    stalls: HashMap<JobId, ActorStall>,
}

async fn read_obstacles(store: &StoreHandle, calls: &[WatchedCall]) -> StoreResult<Obstacles> {
    let mut found = Obstacles::default();
    found.next.extend(calls.iter().map(|it| (it.job, it.job)));
    let mut messages: Vec<_> = calls.iter().filter(|it| it.is_message).map(|it| it.job).collect();
    if !messages.is_empty() {
        for (call, waits) in store.call(ReadWaits { jobs: messages.clone() }).await? {
            found.next.remove(&call);
            found.next.extend(stall::next_message(call, &waits).map(|next| (call, next)));
        }
        messages = messages.iter().filter_map(|call| found.next.get(call).copied()).collect();
        for (job, waits) in store.call(ReadWaits { jobs: messages }).await? {
            found.stalls.extend(stall::of_message(job, &waits).map(|it| (job, it)));
        }
    }
    for row in store.call(Lookup { jobs: found.next.values().copied().collect() }).await? {
        found.rows.insert(row.id, row);
    }
    Ok(found)
}
