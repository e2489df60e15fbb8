//! Detects a deadlock on a mesh-wide limit: every permit is held by a job that awaits an actor
//! call, and those calls need a permit too.
//!
//! The jobs can be on several nodes, so each job adds its call to a per-limit record in the store.

use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::id::{JobId, Tenant};
use crate::job::{JobSpec, JobState};
use crate::store::JobRow;
use crate::store::actors::state::{State, StateKey};
use crate::store::limits::gates::Names;
use crate::store::limits::rules::{LimitScope, LimitStatus, LimitTarget};

/// How often, on average, a job checks for a deadlock while it awaits the result of a stored
/// message. Most calls finish before the first check.
pub const DEADLOCK_CHECK_EVERY: Duration = Duration::from_secs(1);

/// The maximum interval between deadlock checks. The interval doubles while the job has no
/// concurrency limit, because only a newly set limit could cause a deadlock.
const DEADLOCK_CHECK_EVERY_MAX: Duration = Duration::from_secs(30);

/// The maximum number of calls that are recorded as waiting for one limit. It is bounded because
/// each deadlock check reads the jobs of all recorded calls.
pub const WAITING_CALLS_MAX: usize = 256;

/// Returns the concurrency limits that apply to both `caller` and `message` and that might be
/// exhausted, each with its number of permits.
pub fn shared_limits(
    limits: &[LimitStatus],
    caller: &JobSpec,
    message: &JobSpec,
) -> Vec<(LimitTarget, u32)> {
    let shared = |(scope, name): (LimitScope, &str)| {
        scope.names(message).find(|other| *other == name)?;
        let rules = limits.iter().filter(|it| it.target.scope == scope && it.target.matches(name));
        let rule = rules.max_by_key(|it| it.target.prefix().map_or(usize::MAX, str::len))?;
        let permits =
            rule.limit.concurrency.filter(|permits| rule.in_use >= u64::from(*permits))?;
        Some((LimitTarget::new(scope, name), permits))
    };
    Names::of(caller).iter().filter_map(shared).collect()
}

/// Returns the delay before the next deadlock check of `caller`, given the `last` delay.
pub fn next_check_delay(limits: &[LimitStatus], caller: &JobSpec, last: Duration) -> Duration {
    let is_limited = limits.iter().any(|it| {
        it.limit.concurrency.is_some()
            && it.target.scope.names(caller).any(|name| it.target.matches(name))
    });
    if is_limited { DEADLOCK_CHECK_EVERY } else { (last * 2).min(DEADLOCK_CHECK_EVERY_MAX) }
}

/// An attempt that awaits the result of an actor's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WaitingCall {
    /// The calling job.
    pub caller: JobId,
    /// The caller's attempt number.
    pub attempt: u32,
    /// The message.
    pub message: JobId,
}

/// The calls that wait for a permit of one limit, while their callers hold permits of the same
/// limit.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct WaitingCalls {
    /// Sorted, with at most one call per caller.
    calls: Vec<WaitingCall>,
}

impl WaitingCalls {
    /// Returns the key of the record. The space in the key prevents collisions with actors'
    /// addresses.
    pub fn key(name: &LimitTarget) -> StateKey {
        StateKey { tenant: Tenant::default_tenant(), key: format!("callers {name}").into() }
    }

    /// Decodes the record. A damaged record counts as empty, and the waiting jobs then add their
    /// calls again.
    pub fn decode(state: &State) -> Self {
        state.record.as_deref().and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
    }

    /// Returns the record, unless it is empty.
    pub fn encode(&self) -> Option<Arc<str>> {
        (!self.calls.is_empty()).then(|| serde_json::json!(self).to_string().into())
    }

    /// Adds a call, unless the calling job already has one in the record.
    pub fn add(&mut self, call: WaitingCall) {
        let is_new = self.calls.iter().all(|it| it.caller != call.caller);
        if is_new && self.calls.len() < WAITING_CALLS_MAX {
            self.calls.insert(self.calls.partition_point(|it| *it < call), call);
        }
    }

    /// Removes a call.
    pub fn remove(&mut self, call: &WaitingCall) {
        self.calls.retain(|it| it != call);
    }

    /// Returns the jobs whose rows [`confirm`](Self::confirm) needs.
    pub fn jobs(&self) -> Vec<JobId> {
        self.calls.iter().flat_map(|it| [it.caller, it.message]).collect()
    }

    /// Keeps the calls whose attempt is still running, and whose message still needs a permit.
    pub fn confirm(&mut self, rows: &[JobRow]) {
        use JobState::{Failed, Queued, Running, Scheduled};

        let jobs: IndexMap<_, _> = rows.iter().map(|it| (it.id, (it.state, it.attempts))).collect();
        self.calls.retain(|it| {
            // Accept a lower attempt count too, because a step can reset the count during an
            // attempt.
            matches!(jobs.get(&it.caller), Some((Running, attempts)) if *attempts <= it.attempt)
                && matches!(jobs.get(&it.message), Some((Scheduled | Queued | Failed, _)))
        });
    }

    /// Returns `true` if the confirmed calls include `call`, and their callers hold all permits.
    pub fn is_deadlock(&self, call: &WaitingCall, permits: u32) -> bool {
        self.calls.len() >= permits as usize && self.calls.contains(call)
    }
}
