//! A bounded cache of data about a node's recently used actors.

use std::collections::HashMap;

use super::bounds::CACHED_IDLE;
use crate::store::actors::state::StateKey;
use crate::time::Instant;

/// The maximum number of actors that a node keeps in memory. That many small actors take about 6
/// MB.
const CACHED_STATES_MAX: usize = 24_000;

/// The total size of cached actor states at which a node starts evicting actors early.
const CACHED_BYTES_MAX: usize = 64 << 20;

/// A cache with a young and an old generation of values. When the young generation is full or
/// reaches its maximum age, it replaces the old one. A turn removes its actor's entry, so eviction
/// never affects a busy actor.
#[derive(Debug)]
pub struct Cache<T> {
    young: HashMap<StateKey, (T, usize)>,
    old: HashMap<StateKey, (T, usize)>,
    young_bytes: usize,
    young_since: Instant,
    parts: usize,
}

impl<T> Cache<T> {
    /// Creates one of `parts` caches. Each cache gets an equal share of the node's bounds.
    pub fn new(parts: usize) -> Self {
        let (young, old) = Default::default();
        Self { young, old, young_bytes: 0, young_since: Instant::ZERO, parts }
    }

    /// Removes and returns the value of `key`.
    pub fn take(&mut self, key: &StateKey) -> Option<T> {
        let young = self.young.remove(key).inspect(|(_, bytes)| self.young_bytes -= bytes);
        young.or_else(|| self.old.remove(key)).map(|(value, _)| value)
    }

    /// Inserts a value. `bytes` is its size as JSON.
    pub fn put(&mut self, now: Instant, key: StateKey, value: T, bytes: usize) {
        self.take(&key);
        self.evict(now);
        self.young_bytes += bytes;
        self.young.insert(key, (value, bytes));
    }

    /// Drops the old generation if the young one is full or has reached its maximum age.
    pub fn evict(&mut self, now: Instant) {
        let is_full = self.young.len() * self.parts >= CACHED_STATES_MAX / 2
            || self.young_bytes * self.parts >= CACHED_BYTES_MAX / 2;
        if is_full || now >= self.young_since + CACHED_IDLE {
            std::mem::swap(&mut self.old, &mut self.young);
            // Reuse the allocation. Regrowing the table in every generation would fragment the
            // heap.
            self.young.clear();
            self.young.shrink_to(self.old.len());
            (self.young_bytes, self.young_since) = (0, now);
        }
    }

    /// Returns when [`evict`](Self::evict) is due.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        (self.young.len() + self.old.len() > 0).then(|| self.young_since + CACHED_IDLE)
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
    fn eviction_by_count_size_or_age_removes_only_unused_states() {
        for (bytes, kept_max) in [(1, CACHED_STATES_MAX), (1 << 20, CACHED_BYTES_MAX >> 20)] {
            let (mut cache, now) = (Cache::new(1), Instant::ZERO);
            for n in 0..2 * kept_max {
                cache.put(now, key(n), n, bytes);
                let busy = cache.take(&key(0)).expect("it is used all the time");
                cache.put(now, key(0), busy, bytes);
                assert!(cache.young.len() + cache.old.len() <= kept_max);
            }
            cache.evict(now + CACHED_IDLE);
            cache.evict(now + 2 * CACHED_IDLE);
            assert_eq!(cache.poll_timeout(), None);
        }
    }
}
