//! The pause of a store that was restored from a backup.
//!
//! Jobs that finished after the backup would run again. A restore therefore pauses every known queue if
//! the store has unfinished jobs or schedules, and lists those queues in one record. No schedule ticks
//! while that record exists. Resuming the queues leaves those that an operator had paused as they are.

use std::collections::BTreeSet;

use super::actors::state::{State, StateKey};
use super::{StoreError, StoreResult};
use crate::id::{QueueName, Tenant};

/// The key of the record in the table of states. No actor's address lacks a `/`.
pub const RESTORE_KEY: &str = "restored queues";

/// Describes the pause and its remedy.
pub const PAUSED_BY_RESTORE: &str = "the store was restored from a backup, and is paused; cancel the \
    jobs that must not run again, then run `meshwork resume --restored`";

/// Returns the key of the record.
pub fn key() -> StateKey {
    StateKey { tenant: Tenant::default_tenant(), key: RESTORE_KEY.into() }
}

/// Reads the queues that a restore has paused.
///
/// # Errors
/// Fails if the record is damaged.
pub fn decode(state: &State) -> StoreResult<BTreeSet<QueueName>> {
    serde_json::from_str(state.record.as_deref().unwrap_or("[]")).map_err(|error| {
        StoreError::Unusable(format!("the record `{RESTORE_KEY}` is damaged: {error}"))
    })
}

/// Returns `old` with a record of `queues`, or without a record if there are none.
pub fn encode(old: &State, queues: &BTreeSet<QueueName>, random: i64) -> State {
    let record = serde_json::to_string(queues).ok().filter(|_| !queues.is_empty());
    old.with(record.map(Into::into), random)
}
