//! The steps of one job in the in-memory table, with their indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::id::FencingToken;
use crate::store::clock::{DueTime, StoreTime};
use crate::store::mailbox::Source;

#[derive(Clone, Debug)]
pub(super) struct StoredStep {
    pub(super) name: Arc<str>,
    pub(super) attempt: u32,
    pub(super) at_ms: u64,
    pub(super) result: Option<Arc<str>>,
    /// The deadline of a sleep or an open wait.
    pub(super) wakes: Option<DueTime>,
    /// The sources of an open wait, and the token under which it was last polled.
    pub(super) awaits: Vec<Source>,
    pub(super) token: FencingToken,
    /// The number of the signal's entry, if this is a wait that has received one.
    pub(super) received: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct StepList {
    /// Numbered in the order in which they were stored.
    steps: BTreeMap<u64, StoredStep>,
    numbers: BTreeMap<Arc<str>, u64>,
    open_waits: BTreeSet<(FencingToken, u64)>,
}

impl StepList {
    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &StoredStep> + Clone {
        self.steps.values()
    }

    pub(super) fn get(&self, name: &str) -> Option<&StoredStep> {
        self.steps.get(self.numbers.get(name)?)
    }

    /// Iterates over the open waits that were last polled under `token`.
    pub(super) fn polled(&self, token: FencingToken) -> impl Iterator<Item = &StoredStep> {
        self.open_waits.range((token, 0)..=(token, u64::MAX)).map(|(_, nth)| &self.steps[nth])
    }

    /// Replaces the step of the same name, or else adds the step as the last.
    pub(super) fn put(&mut self, step: StoredStep) {
        let next = self.steps.last_key_value().map_or(0, |(last, _)| last + 1);
        let nth = *self.numbers.entry(step.name.clone()).or_insert(next);
        let open = (!step.awaits.is_empty()).then_some((step.token, nth));
        if let Some(replaced) = self.steps.insert(nth, step) {
            self.open_waits.remove(&(replaced.token, nth));
        }
        self.open_waits.extend(open);
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<StoredStep> {
        let nth = self.numbers.remove(name)?;
        let step = self.steps.remove(&nth)?;
        self.open_waits.remove(&(step.token, nth));
        Some(step)
    }

    /// Removes the step `name` and all later ones.
    pub(super) fn split_off(&mut self, name: &str) -> Vec<StoredStep> {
        let steps = self.numbers.get(name).into_iter().flat_map(|nth| self.steps.range(nth..));
        let names: Vec<_> = steps.map(|(_, step)| step.name.clone()).collect();
        names.iter().filter_map(|name| self.remove(name)).collect()
    }

    /// Ends the sleeps that have the earliest future deadline.
    pub(super) fn end_next_sleeps(&mut self, now: StoreTime) {
        let deadline = |step: &StoredStep| {
            step.wakes.filter(|wakes| step.awaits.is_empty() && now.until(*wakes) > 0)
        };
        let Some(next) = self.iter().filter_map(deadline).min() else { return };
        for step in self.steps.values_mut().filter(|step| deadline(step) == Some(next)) {
            step.wakes = Some(now.after(0));
        }
    }
}
