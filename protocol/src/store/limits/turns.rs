//! Lets tenants take turns at a limit key.
//!
//! A *turn* is the permits that are free at one claim. Tenants take their turns in name order. A round
//! ends at the last name that had parked jobs when it began, so that a stream of new tenants cannot
//! prolong it.

use std::sync::Arc;

use indexmap::IndexMap;

use crate::id::Tenant;
use crate::store::jobs::queues::HandlerQueue;

/// The maximum number of unfinished rounds. Beyond it, all rounds restart.
const KEY_ROUNDS_MAX: usize = 4_096;

/// The unfinished rounds, by lane and limit key. A key with one tenant has none.
#[derive(Clone, Debug, Default)]
pub struct KeyRounds(IndexMap<(HandlerQueue, Arc<str>), KeyRound>);

/// An unfinished round at a limit key.
#[derive(Clone, Debug)]
pub struct KeyRound {
    /// The tenant that had the last turn.
    pub served: Tenant,
    /// The last tenant of the round.
    pub last: Tenant,
}

impl KeyRounds {
    /// Replaces the round of a key in a lane, and returns the old one.
    pub fn replace(
        &mut self,
        lane: &HandlerQueue,
        key: &Arc<str>,
        round: Option<KeyRound>,
    ) -> Option<KeyRound> {
        if self.0.len() >= KEY_ROUNDS_MAX {
            self.0.clear();
        }
        match round {
            Some(round) => self.0.insert((lane.clone(), key.clone()), round),
            None => self.0.swap_remove(&(lane.clone(), key.clone())),
        }
    }
}
