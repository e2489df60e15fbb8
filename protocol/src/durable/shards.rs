//! Chooses the thread for an actor's turn.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::record::type_of;
use crate::store::actors::state::StateKey;

/// Returns the shard for a turn. `blocker` returns the actor whose handler blocks a shard's thread, if any.
///
/// An actor stays on the shard that caches its decoded state, unless that shard is blocked. The
/// actors of each tenant and type leave one shard unused, unless unrelated actors block all the
/// other shards. The handlers of one tenant and type can therefore never block every thread.
pub fn shard_of<'a>(
    actor: &StateKey,
    shards: usize,
    blocker: impl Fn(usize) -> Option<&'a StateKey>,
) -> usize {
    let kind = |it: &StateKey| {
        xxh3_64_with_seed(type_of(&it.key).as_bytes(), xxh3_64(it.tenant.as_str().as_bytes()))
    };
    let (own, usual) = (kind(actor), shards.max(2) - 1);
    let spared = (own % shards as u64) as usize;
    let first = (xxh3_64(actor.key.as_bytes()) % usual as u64) as usize;
    let nth = |nth: usize| (spared + 1 + (first + nth) % usual) % shards;
    let is_blocking = || (0..shards).filter_map(&blocker).any(|it| kind(it) == own);
    let free = (0..usual).map(nth).find(|shard| blocker(*shard).is_none());
    free.unwrap_or_else(|| if is_blocking() { nth(0) } else { spared })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Tenant;

    #[test]
    fn blocking_actors_leave_a_thread_to_other_types_and_tenants() {
        let key = |tenant, kind, n: usize| StateKey {
            tenant: Tenant::new(tenant).unwrap(),
            key: format!("{kind}/{n}").into(),
        };
        assert_eq!(shard_of(&key("a", "slow", 0), 1, |_| None), 0);
        for shards in 2..9 {
            let mut blockers: Vec<Option<StateKey>> = vec![None; shards];
            for slow in (0..100).map(|n| key("a", "slow", n)) {
                let shard = shard_of(&slow, shards, |at| blockers[at].as_ref());
                blockers[shard] = Some(slow);
            }
            for other in (0..100).flat_map(|n| [key("a", "fast", n), key("b", "slow", n)]) {
                assert_eq!(blockers[shard_of(&other, shards, |at| blockers[at].as_ref())], None);
            }
        }
    }
}
