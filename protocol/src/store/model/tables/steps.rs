//! The steps of one job in the in-memory table, with their indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use indexmap::IndexMap;

use crate::id::FencingToken;
use crate::store::clock::{DueTime, StoreTime};
use crate::store::flows::mailbox::{Arrival, MailSource};
use crate::store::flows::steps::StepRecord;
use crate::store::jobs::bulk::skipped_ms;

#[derive(Clone, Debug)]
pub(crate) struct StoredStep {
    pub(crate) name: Arc<str>,
    pub(crate) attempt: u32,
    pub(crate) at_ms: u64,
    pub(crate) ran_ms: Option<u64>,
    pub(crate) answered_ms: Option<u64>,
    pub(crate) has_undo: bool,
    pub(crate) result: Option<Arc<str>>,
    /// The deadline of a sleep or an open wait.
    pub(crate) wakes: Option<DueTime>,
    /// The mailbox sources that the step waits for, if it is an unanswered wait.
    pub(crate) awaits: Vec<MailSource>,
    /// The token under which the step was last changed or polled.
    pub(crate) token: FencingToken,
    /// Whether this is a [quiet](crate::store::flows::resume) wait.
    pub(crate) is_quiet: bool,
    /// If this is a wait that has received a signal, the number of that signal's mailbox entry.
    pub(crate) received: Option<u64>,
    /// The [signals](Self::into_signals) of the steps that this one has deleted.
    pub(crate) inherited: Vec<(u64, Arc<str>)>,
}

impl StoredStep {
    /// Returns the number and payload of each signal that counts as received by this step.
    pub(crate) fn into_signals(mut self) -> Vec<(u64, Arc<str>)> {
        if let (Some(nth), Some(result)) = (self.received, &self.result) {
            self.inherited.extend(Arrival::payload(result).map(|it| (nth, Arc::<str>::from(it))));
        }
        self.inherited
    }

    pub(crate) fn record(&self, now: StoreTime) -> StepRecord {
        let left_ms = self.wakes.map(|due| now.until(due));
        StepRecord::new(self.name.clone(), self.attempt, self.at_ms, self.result.clone(), left_ms)
            .awaiting(Some(&MailSource::join(&self.awaits)))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct StepList {
    /// The steps, numbered in the order in which they were stored.
    steps: BTreeMap<u64, StoredStep>,
    numbers: IndexMap<Arc<str>, u64>,
    /// Each has the number of its token and the number of its step.
    open_waits: BTreeSet<(u64, u64)>,
}

impl StepList {
    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &StoredStep> + Clone {
        self.steps.values()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&StoredStep> {
        self.steps.get(self.numbers.get(name)?)
    }

    /// Iterates over the open waits that were last polled under `token`.
    pub(crate) fn polled(&self, token: FencingToken) -> impl Iterator<Item = &StoredStep> {
        self.open_waits.range((token.0, 0)..=(token.0, u64::MAX)).map(|(_, nth)| &self.steps[nth])
    }

    /// Rouses the quiet waits that list the newly ready `source`, so that they count as polled
    /// under `token`. A wait is quiet if attempts have stopped polling it.
    pub(crate) fn rouse(&mut self, source: &MailSource, token: FencingToken) {
        self.rouse_if(|wait| wait.awaits.contains(source), token);
    }

    pub(crate) fn rouse_if(&mut self, applies: impl Fn(&StoredStep) -> bool, token: FencingToken) {
        let open = self.open_waits.iter().map(|(_, nth)| &self.steps[nth]);
        let quiet: Vec<_> = open.filter(|it| it.is_quiet && applies(it)).cloned().collect();
        for wait in quiet {
            self.put(StoredStep { token, is_quiet: false, ..wait });
        }
    }

    /// Replaces the step of the same name. If there is no such step, appends `step`.
    pub(crate) fn put(&mut self, step: StoredStep) {
        let next = self.steps.last_key_value().map_or(0, |(last, _)| last + 1);
        let nth = *self.numbers.entry(step.name.clone()).or_insert(next);
        let open = (!step.awaits.is_empty()).then_some((step.token.0, nth));
        if let Some(replaced) = self.steps.insert(nth, step) {
            self.open_waits.remove(&(replaced.token.0, nth));
        }
        self.open_waits.extend(open);
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<StoredStep> {
        let nth = self.numbers.swap_remove(name)?;
        let step = self.steps.remove(&nth)?;
        self.open_waits.remove(&(step.token.0, nth));
        Some(step)
    }

    /// Removes the step `name` and all later ones, for a rewind.
    pub(crate) fn split_off(&mut self, name: &str) -> Vec<StoredStep> {
        self.steps.values_mut().for_each(|step| step.is_quiet = false);
        let steps = self.numbers.get(name).into_iter().flat_map(|nth| self.steps.range(nth..));
        let names: Vec<_> = steps.map(|(_, step)| step.name.clone()).collect();
        names.iter().filter_map(|name| self.remove(name)).collect()
    }

    pub(crate) fn end_backoffs(&mut self, now: StoreTime, token: FencingToken) {
        for step in self.steps.values_mut() {
            if step.result.is_some() && step.wakes.is_some_and(|wakes| now.until(wakes) > 0) {
                (step.wakes, step.token) = (Some(now.after(0)), token);
            }
        }
    }

    /// Ends the [next sleeps](skipped_ms) of a job that was due in `snooze_ms`.
    pub(crate) fn end_next_sleeps(&mut self, now: StoreTime, snooze_ms: u64, token: FencingToken) {
        let left_ms = |step: &StoredStep| {
            step.wakes.map(|wakes| now.until(wakes)).filter(|ms| step.awaits.is_empty() && *ms > 0)
        };
        let sleeps_ms: Vec<u64> = self.iter().filter_map(left_ms).collect();
        let Some(skipped) = skipped_ms(&sleeps_ms, snooze_ms) else { return };
        for step in self.steps.values_mut().filter(|it| left_ms(it).is_some_and(|ms| ms <= skipped))
        {
            (step.wakes, step.token) = (Some(now.after(0)), token);
        }
    }
}
