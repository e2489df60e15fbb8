//! Checks a job's call to an actor for a [deadlock](meshwork_protocol::durable::deadlock).

use std::sync::Arc;
use std::time::Duration;

use actix_rt::Arbiter;
use indexmap::IndexSet;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::durable::deadlock::{
    DEADLOCK_CHECK_EVERY, WAITING_CALLS_MAX, WaitingCall, WaitingCalls, next_check_delay,
    shared_limits,
};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{ClaimedJob, JobSpec, JobState};
use meshwork_protocol::sort::IntoSorted;
use meshwork_protocol::store::jobs::serial_chunks::{
    CommitSerialChunk, Committed, ReadSerialChunk,
};
use meshwork_protocol::store::limits::rules::{LimitTarget, ListLimits};
use meshwork_protocol::store::{Lookup, ReadJob, StoreResult};

/// Watches a pending call for a deadlock. Dropping this removes the call from the store's records.
pub(crate) struct DeadlockWatch {
    store: StoreHandle,
    caller: Arc<JobSpec>,
    call: WaitingCall,
    recorded: IndexSet<LimitTarget>,
    check_delay: Duration,
}

impl DeadlockWatch {
    pub(crate) fn new(store: StoreHandle, caller: &ClaimedJob, message: JobId) -> Self {
        let call = WaitingCall { caller: caller.spec.id, attempt: caller.attempt, message };
        Self {
            store,
            caller: caller.spec.clone(),
            call,
            recorded: IndexSet::new(),
            check_delay: DEADLOCK_CHECK_EVERY,
        }
    }

    /// Returns the delay before the next check. Jitter keeps callers from writing the shared record
    /// at the same time.
    pub(crate) fn check_delay(&self) -> Duration {
        self.check_delay.mul_f64(0.5 + fastrand::f64())
    }

    /// Returns the limit on which the call is deadlocked, if any. Store errors are ignored, because
    /// the check is repeated.
    pub(crate) async fn check(&mut self) -> Option<LimitTarget> {
        let limits = self.store.call(ListLimits { waiting_max: Some(1) }).await.ok()?;
        self.check_delay = next_check_delay(&limits, &self.caller, self.check_delay);
        // Read the message from the store only if one of the caller's own limits is exhausted.
        if shared_limits(&limits, &self.caller, &self.caller).is_empty() {
            return None;
        }
        let message = self.store.call(ReadJob { job: self.call.message }).await.ok()??;
        if message.summary.state == JobState::Running {
            return None;
        }
        for (name, permits) in shared_limits(&limits, &self.caller, &message.spec) {
            self.recorded.insert(name.clone());
            let (calls, _) = record(&self.store, &name, self.call, true).await.ok()?;
            if calls.is_deadlock(&self.call, permits) {
                return Some(name);
            }
        }
        None
    }
}

impl Drop for DeadlockWatch {
    fn drop(&mut self) {
        let Some(arbiter) = Arbiter::try_current() else { return };
        for name in std::mem::take(&mut self.recorded).into_sorted() {
            let (store, call) = (self.store.clone(), self.call);
            arbiter.spawn(async move {
                for _ in 0..WAITING_CALLS_MAX {
                    let Ok((_, false)) = record(&store, &name, call, false).await else { break };
                }
            });
        }
    }
}

/// Adds a call to a limit's record if `is_waiting` is set, and otherwise removes the call. Returns
/// the calls that still wait, and a flag that is `false` if the write hit a conflict.
async fn record(
    store: &StoreHandle,
    name: &LimitTarget,
    call: WaitingCall,
    is_waiting: bool,
) -> StoreResult<(WaitingCalls, bool)> {
    let key = WaitingCalls::key(name);
    let (old, _) = store.call(ReadSerialChunk::state(key.clone())).await?;
    let mut calls = WaitingCalls::decode(&old);
    if is_waiting {
        calls.add(call);
    } else {
        calls.remove(&call);
    }
    let rows = store.call(Lookup { jobs: calls.jobs() }).await?;
    calls.confirm(&rows);
    let new = old.with(calls.encode(), fastrand::i64(..));
    if new == old {
        return Ok((calls, true));
    }
    let change = Some((key, old.version, new));
    let committed =
        store.call(CommitSerialChunk { change, ..CommitSerialChunk::default() }).await?;
    Ok((calls, committed != Committed::Conflict))
}
