//! Lets tenants take turns at a limit key.
//!
//! A *turn* is the permits that are free at one claim. Tenants follow each other in name order, each
//! with as many turns as its weight. A round ends at the last name that had parked jobs when it began,
//! so that a stream of new tenants cannot prolong it.
//!
//! The rounds serve the highest priority. While lower ones wait too, every
//! [eighth](crate::store::bounds::LOWER_EVERY) turn begins with one of their jobs. These turns pass through
//! the lower priorities, and through the tenants of each.

use std::hash::Hash;
use std::sync::Arc;

use indexmap::IndexMap;

use crate::id::Tenant;
use crate::store::jobs::queues::HandlerQueue;

/// The maximum number of unfinished rounds. Beyond it, all rounds restart.
const KEY_ROUNDS_MAX: usize = 4_096;

/// The unfinished rounds, by lane, limit key and priority. A key with one tenant has none.
#[derive(Clone, Debug, Default)]
pub struct KeyRounds {
    rounds: IndexMap<(HandlerQueue, Arc<str>, i16), KeyRound>,
    lower: IndexMap<(HandlerQueue, Arc<str>), LowerTurns>,
}

/// The turns of the lower priorities at a limit key. A key with one priority has none.
#[derive(Clone, Debug, Default)]
pub struct LowerTurns {
    /// The number of turns that the highest priority has had since the last of these.
    pub waited: u64,
    /// The priority and tenant that had the last of these turns.
    pub last: Option<(i16, Tenant)>,
}

/// An unfinished round at a limit key.
#[derive(Clone, Debug)]
pub struct KeyRound {
    /// The last tenant that has had all its turns.
    pub served: Option<Tenant>,
    /// The number of turns that the next tenant has had.
    pub turns: usize,
    /// The last tenant of the round.
    pub last: Tenant,
}

impl KeyRound {
    /// Returns what remains of the round after a turn of `tenant`.
    pub(super) fn after_turn(self, tenant: &Tenant, weight: usize) -> Option<Self> {
        let has_followers = *tenant < self.last;
        if self.turns + 1 < weight && (has_followers || self.served.is_some()) {
            return Some(Self { turns: self.turns + 1, ..self });
        }
        has_followers.then(|| Self { served: Some(tenant.clone()), turns: 0, ..self })
    }
}

impl KeyRounds {
    /// Replaces the round of a key in a lane and priority, and returns the old one.
    pub fn replace(
        &mut self,
        lane: &HandlerQueue,
        key: &Arc<str>,
        priority: i16,
        round: Option<KeyRound>,
    ) -> Option<KeyRound> {
        replace(&mut self.rounds, (lane.clone(), key.clone(), priority), round)
    }

    /// Replaces the turns of the lower priorities at a key in a lane, and returns the old ones.
    pub fn replace_lower(
        &mut self,
        lane: &HandlerQueue,
        key: &Arc<str>,
        turns: Option<LowerTurns>,
    ) -> Option<LowerTurns> {
        replace(&mut self.lower, (lane.clone(), key.clone()), turns)
    }
}

fn replace<K: Hash + Eq, V>(map: &mut IndexMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    if map.len() >= KEY_ROUNDS_MAX {
        map.clear();
    }
    match value {
        Some(value) => map.insert(key, value),
        None => map.swap_remove(&key),
    }
}
