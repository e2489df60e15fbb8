//! The times at which claims recheck the parked jobs of each limit key (its *wakes*), indexed by
//! key and by time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::sets::remove_from;
use crate::store::jobs::queues::HandlerQueue;
use crate::store::limits::gates::{ON_PERMIT, Saving, Wake};

#[derive(Clone, Debug, Default)]
pub(crate) struct WakeIndex {
    by_key: BTreeMap<Arc<str>, BTreeMap<HandlerQueue, u64>>,
    pub(crate) by_lane: BTreeMap<HandlerQueue, BTreeSet<(u64, Arc<str>)>>,
    savings: BTreeMap<Arc<str>, Vec<Saving>>,
}

impl WakeIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(crate) fn contains(&self, lane: &HandlerQueue, key: &str) -> bool {
        self.by_key.get(key).is_some_and(|lanes| lanes.contains_key(lane))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_key.keys()
    }

    pub(crate) fn lanes_of(&self, key: &str) -> impl Iterator<Item = &HandlerQueue> {
        self.by_key.get(key).into_iter().flat_map(BTreeMap::keys)
    }

    pub(crate) fn set(&mut self, wake: &Wake) {
        self.unlist(wake);
        let Wake { lane, key, at_ms } = wake.clone();
        self.by_key.entry(key.clone()).or_default().insert(lane.clone(), at_ms);
        self.by_lane.entry(lane).or_default().insert((at_ms, key));
    }

    pub(crate) fn remove(&mut self, wake: &Wake) {
        self.save(&wake.key, &wake.lane, None);
        self.unlist(wake);
    }

    pub(crate) fn savings(&self, key: &str) -> &[Saving] {
        self.savings.get(key).map_or(&[], Vec::as_slice)
    }

    /// Sets or removes the saving of a wake, if that wake exists.
    pub(crate) fn save(&mut self, key: &str, lane: &HandlerQueue, saving: Option<&Saving>) {
        let mut savings = self.savings.remove(key).unwrap_or_default();
        savings.retain(|it| it.lane != *lane);
        savings.extend(saving.filter(|_| self.contains(lane, key)).cloned());
        if !savings.is_empty() {
            self.savings.insert(key.into(), savings);
        }
    }

    fn unlist(&mut self, Wake { lane, key, .. }: &Wake) {
        let Some(lanes) = self.by_key.get_mut(key) else { return };
        let Some(at_ms) = lanes.remove(lane) else { return };
        if lanes.is_empty() {
            self.by_key.remove(key);
        }
        remove_from(&mut self.by_lane, lane, &(at_ms, key.clone()));
    }

    /// Sets the time of a limit key's wakes in all lanes, and returns whether the key has any
    /// wakes.
    pub(crate) fn move_all(&mut self, key: &str, at_ms: u64) -> bool {
        let Some((key, lanes)) = self.by_key.get_key_value(key) else { return false };
        let moved = |lane: &HandlerQueue| Wake { lane: lane.clone(), key: key.clone(), at_ms };
        let wakes: Vec<Wake> = lanes.keys().map(moved).collect();
        wakes.iter().for_each(|wake| self.set(wake));
        true
    }

    /// Iterates over a lane's wakes as [`GatedJobs::wakes`](crate::store::limits::gates::GatedJobs::wakes)
    /// lists them.
    pub(crate) fn due(
        &self,
        lane: &HandlerQueue,
        now_ms: u64,
        max: usize,
    ) -> impl Iterator<Item = Wake> {
        let wakes = self.by_lane.get(lane).into_iter().flat_map(move |wakes| {
            let due = wakes.iter().take_while(move |(at_ms, _)| *at_ms <= now_ms).take(max);
            wakes.range((ON_PERMIT, Arc::from(""))..).chain(due)
        });
        wakes.map(|(at_ms, key)| Wake { lane: lane.clone(), key: key.clone(), at_ms: *at_ms })
    }
}
