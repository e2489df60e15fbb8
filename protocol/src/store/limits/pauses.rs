//! Pauses of limit keys and tenants over the whole mesh, and the store requests that change and list
//! them.
//!
//! A paused gate has a concurrency of 0, whatever its rule says, so the code that enforces
//! [limits](super::rules) also enforces pauses. A pause is stored apart from the rules, and leaves them
//! as they are.

use std::sync::Arc;
use std::time::Duration;

use serde::{Serialize, Serializer};

use super::rules::{
    Gate, InvalidLimit, LIMIT_KEY_RULE, LimitScope, LimitTarget, excerpt, is_limit_key,
};
use crate::id::Tenant;
use crate::store::bounds::NUMBER_MAX;
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;
use crate::time::micros;

/// The scopes whose gates can be paused. Queues have [a pause of their own](crate::store::SetPaused).
pub const PAUSED_SCOPES: [LimitScope; 2] = [LimitScope::Key, LimitScope::Tenant];

/// The longest time of a pause. A longer one is probably a timestamp or has the wrong unit.
pub const PAUSE_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The stored end of a pause that has no time. It sorts after every real time.
pub const UNTIL_RESUMED: u64 = NUMBER_MAX - 1;

/// What a [`PauseGate`] request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseChange {
    /// Pauses the gate for at least this long.
    For(Duration),
    /// Pauses the gate until it is resumed.
    UntilResumed,
    /// Ends the pause.
    Resume,
}

impl PauseChange {
    /// Returns the change that pauses a gate for `time`, or until it is resumed.
    pub fn pause(time: Option<Duration>) -> Self {
        time.map_or(Self::UntilResumed, Self::For)
    }

    /// Returns the monotonic time at which the requested pause ends, or `None` for [`Self::Resume`].
    pub fn end_ms(self, now_ms: u64) -> Option<u64> {
        match self {
            Self::For(time) => {
                Some(now_ms.saturating_add(micros(time).div_ceil(1_000)).min(UNTIL_RESUMED))
            }
            Self::UntilResumed => Some(UNTIL_RESUMED),
            Self::Resume => None,
        }
    }
}

/// Pauses or resumes a limit key or a tenant. The caller has [checked](Self::check) the request.
///
/// A pause never shortens an earlier one. Running jobs are not affected. Unstarted claims under the
/// gate are revoked, and none of its jobs is claimed until the pause ends.
///
/// The store nudges the nodes after every change. They cache when the next job is due, and would
/// otherwise notice the end of a short pause only at their next poll.
#[derive(Clone, Debug)]
pub struct PauseGate {
    /// The limit key or tenant.
    pub gate: Gate,
    /// The change.
    pub change: PauseChange,
}

impl Request for PauseGate {
    /// Whether a pause has begun, was extended or has ended.
    type Response = bool;
    const CLASS: TrafficClass = TrafficClass::Control;
}

impl PauseGate {
    /// Creates a request for a limit key.
    pub fn key(key: &str, change: PauseChange) -> Self {
        Self { gate: (LimitScope::Key, key.into()), change }
    }

    /// Creates a request for a tenant.
    pub fn tenant(tenant: &Tenant, change: PauseChange) -> Self {
        Self { gate: (LimitScope::Tenant, tenant.as_str().into()), change }
    }

    /// Returns the target that matches only this gate.
    pub fn target(&self) -> LimitTarget {
        LimitTarget::new(self.gate.0, &self.gate.1)
    }

    /// Checks the name and the time.
    ///
    /// # Errors
    /// Returns [`InvalidLimit::PausedName`] or [`InvalidLimit::PauseTime`].
    pub fn check(&self) -> Result<(), InvalidLimit> {
        let refuse = |rule| Err(InvalidLimit::PausedName { name: excerpt(&self.gate.1), rule });
        match (&self.gate, self.change) {
            ((_, name), _) if name.ends_with('*') => refuse("one exact name, without a final `*`"),
            ((LimitScope::Key, key), _) if !is_limit_key(key) => refuse(LIMIT_KEY_RULE),
            (_, PauseChange::For(time)) if time > PAUSE_MAX => Err(InvalidLimit::PauseTime(time)),
            _ => Ok(()),
        }
    }

    /// Describes the gate's state after the request, for an operator.
    pub fn outcome(&self) -> String {
        let state = if self.change == PauseChange::Resume { "resumed" } else { "paused" };
        format!("{} is {state}", self.target())
    }
}

/// Lists the pauses that have not ended.
#[derive(Clone, Copy, Debug)]
pub struct ListPauses;

impl Request for ListPauses {
    /// The pauses, ordered by scope and name.
    type Response = Vec<Pause>;
}

/// A paused limit key or tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Pause {
    /// [`LimitScope::Key`] or [`LimitScope::Tenant`].
    pub scope: LimitScope,
    /// The limit key or tenant.
    pub name: Arc<str>,
    /// The remaining time, or `None` if the pause lasts until it is resumed.
    #[serde(rename = "ends_in_ms", serialize_with = "as_millis")]
    pub ends_in: Option<Duration>,
}

impl Pause {
    /// Describes a stored pause that ends at the monotonic time `end_ms`.
    #[doc(hidden)]
    pub fn new((scope, name): Gate, end_ms: u64, now_ms: u64) -> Self {
        let left = Duration::from_millis(end_ms.saturating_sub(now_ms));
        Self { scope, name, ends_in: (end_ms < UNTIL_RESUMED).then_some(left) }
    }
}

fn as_millis<S: Serializer>(time: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    time.map(|time| micros(time) / 1_000).serialize(to)
}
