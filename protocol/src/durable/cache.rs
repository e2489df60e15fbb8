//! Keeps the states of a node's recently used actors in bounded memory.

use std::collections::HashMap;

use crate::store::limits::{CACHED_BYTES_MAX, CACHED_IDLE, CACHED_STATES_MAX};
use crate::store::turns::{State, StateKey};
use crate::time::Instant;

/// Two generations of committed states. When the young one is full or has reached its age, it replaces
/// the old one. A turn takes its entry out, so an eviction never affects a busy actor.
#[derive(Debug, Default)]
pub struct StateCache {
    young: HashMap<StateKey, (State, Instant)>,
    old: HashMap<StateKey, (State, Instant)>,
    young_bytes: usize,
    young_since: Instant,
}

fn size(state: &State) -> usize {
    state.record.as_deref().map_or(0, str::len)
}

impl StateCache {
    /// Removes and returns the state of `key`, with the end of its last turn.
    pub fn take(&mut self, key: &StateKey) -> Option<(State, Instant)> {
        let young = self.young.remove(key).inspect(|(state, _)| self.young_bytes -= size(state));
        young.or(self.old.remove(key))
    }

    /// Keeps a committed state.
    pub fn put(&mut self, now: Instant, key: StateKey, state: State) {
        self.take(&key);
        self.evict(now);
        self.young_bytes += size(&state);
        self.young.insert(key, (state, now));
    }

    /// Drops the old generation if the young one is full or has reached its age.
    pub fn evict(&mut self, now: Instant) {
        let is_full =
            self.young.len() >= CACHED_STATES_MAX / 2 || self.young_bytes >= CACHED_BYTES_MAX / 2;
        if is_full || now.saturating_since(self.young_since) >= CACHED_IDLE {
            std::mem::swap(&mut self.old, &mut self.young);
            // A table that grew again in every generation would fragment the heap.
            self.young.clear();
            self.young.shrink_to(self.old.len());
            (self.young_bytes, self.young_since) = (0, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Tenant;

    fn key(n: usize) -> StateKey {
        StateKey { tenant: Tenant::default_tenant(), key: n.to_string().into() }
    }

    #[test]
    fn only_unused_states_are_evicted_by_count_size_and_age() {
        for (bytes, kept_max) in [(1, CACHED_STATES_MAX), (1 << 20, CACHED_BYTES_MAX >> 20)] {
            let state = State { version: 1, record: Some("x".repeat(bytes).into()) };
            let (mut cache, now) = (StateCache::default(), Instant::ZERO);
            for n in 0..2 * kept_max {
                cache.put(now, key(n), state.clone());
                let (busy, _) = cache.take(&key(0)).expect("it is used all the time");
                cache.put(now, key(0), busy);
                assert!(cache.young.len() + cache.old.len() <= kept_max);
            }
            cache.evict(now + CACHED_IDLE);
            cache.evict(now + 2 * CACHED_IDLE);
            assert!(cache.young.is_empty() && cache.old.is_empty());
        }
    }
}
