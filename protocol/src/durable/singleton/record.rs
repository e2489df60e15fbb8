//! The stored record of a singleton.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{Generation, NodeId, Tenant};
use crate::store::actors::state::{State, StateKey};
use crate::store::{LeaseRow, StoreError, StoreResult};

/// How often a node checks whether a singleton is free. It is also the first backoff after a failure.
pub(super) const POLL_EVERY: Duration = Duration::from_millis(500);

/// The longest backoff between two starts, and so the longest outage after the cause is fixed.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The number of consecutive failures at which a singleton needs attention. By then it has been
/// tried on other nodes.
const FAILURES_NOTABLE: u32 = 5;

/// The maximum number of nodes with recent failures that a record lists. Each listed node adds a
/// second to the longest backoff.
const FAILED_NODES_MAX: usize = 8;

/// The maximum length of the error in a record, which every candidate reads twice per second.
const ERROR_BYTES_MAX: usize = 512;

/// How long a singleton is halted when it first uses up its crash budget. This is short, because a
/// process that exits without a graceful shutdown also looks like a crash.
const HALT_MIN: Duration = Duration::from_secs(2);

/// How many times the length of a halt is doubled. At the maximum of 18 hours, a faulty singleton
/// causes about one crash per day.
const HALT_DOUBLINGS_MAX: usize = 15;

/// The stored record of a singleton. It is replaced by a compare-and-set.
///
/// A record that version 0.1.2 stored has only `lease` and `token`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Holder {
    /// The lease under which the actor runs. `None` once the node has released the singleton.
    pub lease: Option<(NodeId, Generation)>,
    /// The fencing token of the latest start.
    pub token: u64,
    /// The wall-clock time of the latest start.
    pub started_ms: Option<u64>,
    /// The number of starts after the first, for any reason.
    pub restarts: u64,
    /// The code revision of the latest start.
    pub revision: u32,
    /// Whether the holding node is draining. If the node is then killed, that does not count as a
    /// crash.
    pub is_stopping: bool,
    /// The consecutive leases that ended while the actor was running, oldest first.
    pub crashes: Vec<(NodeId, Generation)>,
    /// The wall-clock time of the next start, if the crash budget is used up.
    pub halted_until_ms: Option<u64>,
    /// How many times in a row the actor has panicked or stopped by itself.
    pub failures: u32,
    /// The nodes on which the actor has failed, with the most recent one last.
    pub failed_on: Vec<NodeId>,
    /// The reason for the latest failure.
    pub error: Option<String>,
    /// The value of `token` when an operator acknowledged that no node runs the singleton.
    pub dismissed: u64,
}

impl Holder {
    /// The prefix of every record's key. It cannot collide with an actor's address, which has no
    /// space before its first slash.
    pub const KEY_PREFIX: &str = "singleton ";

    /// Returns the key of the record of the singleton `name`.
    pub fn key(name: &str) -> StateKey {
        let key = format!("{}{name}", Self::KEY_PREFIX).into();
        StateKey { tenant: Tenant::default_tenant(), key }
    }

    /// Decodes a record. A singleton that has never started has the default one.
    ///
    /// # Errors
    /// Returns [`StoreError::Unusable`] if the state is not a singleton's record.
    pub fn decode(state: &State) -> StoreResult<Self> {
        serde_json::from_str(state.record.as_deref().unwrap_or("{}")).map_err(|error| {
            StoreError::Unusable(format!("the record of a singleton is damaged: {error}"))
        })
    }

    /// Returns the state that replaces `old` with this record.
    pub fn encode(&self, old: &State, random: i64) -> State {
        old.with(Some(serde_json::json!(self).to_string().into()), random)
    }

    /// Returns whether the crash budget keeps the singleton from running.
    pub fn is_halted(&self) -> bool {
        self.halted_until_ms.is_some()
    }

    /// Returns whether the actor keeps failing despite restarts.
    pub fn is_failing(&self) -> bool {
        self.failures >= FAILURES_NOTABLE
    }

    /// Returns `true` if no node runs the singleton, even though the singleton is not halted,
    /// failing or dismissed by an operator.
    pub fn is_absent(&self, leases: &[LeaseRow]) -> bool {
        let mut live = leases.iter().filter(|it| !it.reaped).map(|it| &it.owner);
        let runs = self
            .lease
            .as_ref()
            .is_some_and(|(node, of)| live.any(|it| it.node == *node && it.generation == *of));
        !(runs || self.is_halted() || self.is_failing() || self.dismissed == self.token)
    }

    /// Forgets all crashes and failures, which ends a halt or a backoff.
    pub fn resume(&mut self) {
        self.crashes.clear();
        self.halted_until_ms = None;
        self.forget_failures();
    }

    pub(super) fn forget_failures(&mut self) {
        (self.failures, self.failed_on, self.error) = (0, Vec::new(), None);
    }

    pub(super) fn release(&mut self) {
        (self.lease, self.is_stopping) = (None, false);
    }

    pub(super) fn charge_failure(&mut self, node: &NodeId, error: &str) {
        self.failures = self.failures.saturating_add(1);
        self.error = Some(error[..error.floor_char_boundary(ERROR_BYTES_MAX)].into());
        self.failed_on.retain(|other| other != node);
        self.failed_on.push(node.clone());
        keep_last(&mut self.failed_on, FAILED_NODES_MAX);
    }

    pub(super) fn charge_crash(&mut self, budget: usize, unix_ms: u64) {
        self.crashes.extend(self.lease.clone());
        keep_last(&mut self.crashes, budget.saturating_add(HALT_DOUBLINGS_MAX));
        let steps = self.crashes.len().checked_sub(budget);
        self.halted_until_ms = steps.map(|n| unix_ms + ((HALT_MIN.as_millis() as u64) << n));
    }

    /// Returns how long `node` waits after it has found the singleton free.
    ///
    /// From the second failure on, the nodes' waits are staggered, so that the node that failed
    /// least recently starts first. The waits differ by two poll intervals, because nodes can
    /// notice the failure up to one interval apart.
    pub(super) fn backoff(&self, node: &NodeId) -> Duration {
        let Some(repeats) = self.failures.checked_sub(1) else { return Duration::ZERO };
        let position = self.failed_on.iter().position(|it| it == node).filter(|_| repeats > 0);
        let stagger = POLL_EVERY * position.map_or(0, |position| 2 * (position as u32 + 1));
        (POLL_EVERY * 2_u32.saturating_pow(repeats)).min(BACKOFF_MAX) + stagger
    }
}

fn keep_last<T>(list: &mut Vec<T>, max: usize) {
    list.drain(..list.len().saturating_sub(max));
}
