//! Checks the waiting calls of a node or client for [stalls](meshwork_protocol::durable::stall).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;

use actix_rt::time::sleep;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::task::spawn;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::durable::stall::{
    self, ActorStall, STALL_CHECK_CALLS_MAX, STALL_CHECK_EVERY,
};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::encoding::Unreadable;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::{Lookup, ReadJob, ReadWaits, StoreResult};
use meshwork_protocol::time::Instant;
use tokio::sync::{mpsc, oneshot};

use super::withdraw::withdraw;
use crate::jobs::calls::CallError;

struct WatchedCall {
    message: JobId,
    stalled_since: Option<Instant>,
    caller: oneshot::Sender<ActorStall>,
}

/// A handle to the task that checks the calls. The task ends when the handle is dropped.
pub(crate) struct StallWatch {
    store: StoreHandle,
    /// Sends new calls to the task. The channel needs no bound of its own, because each check
    /// empties it and the number of waiting callers is limited.
    calls: mpsc::UnboundedSender<WatchedCall>,
}

impl StallWatch {
    /// Starts the task on the current arbiter.
    pub(crate) fn start(store: &StoreHandle) -> Self {
        let (calls, arrivals) = mpsc::unbounded_channel();
        spawn(watch(store.clone(), arrivals));
        Self { store: store.clone(), calls }
    }

    /// Awaits the `reply` to a stored message, unless its actor stalls. The message is then
    /// withdrawn, unless `is_shared` says that other producers can enqueue the same one.
    pub(crate) async fn guard<T>(
        &self,
        message: JobId,
        is_shared: bool,
        reply: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let mut reply = pin!(reply);
        loop {
            let (caller, stalled) = oneshot::channel();
            _ = self.calls.send(WatchedCall { message, stalled_since: None, caller });
            let stall = tokio::select! {
                biased;
                reply = &mut reply => return reply,
                Ok(stall) = stalled => stall,
            };
            if is_shared || withdraw(&self.store, message).await {
                return Err(CallError::Stalled(stall));
            }
        }
    }
}

async fn watch(store: StoreHandle, mut arrivals: mpsc::UnboundedReceiver<WatchedCall>) {
    let mut calls = VecDeque::new();
    loop {
        if calls.is_empty() {
            let Some(call) = arrivals.recv().await else { return };
            calls.push_back(call);
        }
        calls.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
        sleep(STALL_CHECK_EVERY).await;
        calls.retain(|call| !call.caller.is_closed());
        let batch: Vec<_> = calls.drain(..calls.len().min(STALL_CHECK_CALLS_MAX)).collect();
        if batch.is_empty() {
            continue;
        }
        // A store error is ignored, because the check is repeated.
        let (began, messages) = (Clock.now(), batch.iter().map(|it| it.message).collect());
        let stalls = read_stalls(&store, messages).await.unwrap_or_default();
        for mut call in batch {
            if let Some(stall) = stalls.get(&call.message)
                && stall::is_confirmed(*call.stalled_since.get_or_insert(Clock.now()), began)
            {
                _ = call.caller.send(stall.clone());
            } else {
                calls.push_back(call);
            }
        }
    }
}

/// Returns the stall of each call that has one.
async fn read_stalls(
    store: &StoreHandle,
    calls: Vec<JobId>,
) -> StoreResult<BTreeMap<JobId, ActorStall>> {
    let waits = store
        .call(ReadWaits { jobs: calls.clone() })
        .await?
        .into_iter()
        .collect_ordered::<BTreeMap<_, _>>();
    let next =
        |call: &JobId| stall::next_message(*call, waits.get(call).map_or(&[], Vec::as_slice));
    let jobs = Vec::from_iter(calls.iter().filter_map(next).collect_ordered::<BTreeSet<_>>());
    let mut stalls = BTreeMap::new();
    for row in store.call(Lookup { jobs: jobs.clone() }).await? {
        if row.last_error.as_deref().is_some_and(Unreadable::matches)
            && let Some(message) = store.call(ReadJob { job: row.id }).await?
        {
            stalls.extend(stall::unreadable(message.summary).map(|it| (row.id, it)));
        }
    }
    for (job, waits) in store.call(ReadWaits { jobs }).await? {
        stalls.extend(stall::unserved(job, &waits).map(|it| (job, it)));
    }
    Ok(calls
        .iter()
        .filter_map(|call| Some((*call, stalls.get(&next(call)?)?.clone())))
        .collect_ordered())
}
