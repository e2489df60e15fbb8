//! The stored form of an actor, and its address.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::id::{JobId, NodeId};

/// Returns the serial key of the messages to the actor of type `name` with this `key`.
pub fn address(name: &str, key: &str) -> String {
    format!("{name}/{key}")
}

/// Returns the origin of the jobs of timers.
///
/// A delayed job would block its serial key, so a timer is a delayed job without one. When that is due,
/// it enqueues the message, which is void unless the actor's record still lists its id.
pub fn timer_origin() -> NodeId {
    NodeId::new("(timer)").expect("visible text")
}

/// The committed state of an actor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The format number of `state`.
    pub format: u32,
    /// The user's value.
    pub state: Box<RawValue>,
    /// The id that the message of each pending timer will have, by the timer's name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub timers: BTreeMap<String, JobId>,
}
