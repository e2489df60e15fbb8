//! Delivers a flow's events in the order in which they happened.
//!
//! An *event* ends a sleep or a wait. While a handler is in several of those, they are *rivals*: a
//! wait only asks the store whether it is ready, and takes nothing. Once all rivals are parked, one
//! read gets the times of all their events, and only the step with the oldest one is *chosen* to end.
//!
//! A flow can wake late, for example because of a backlog. The events that it has missed are then
//! delivered at their original intervals, or sooner if the handler is idle.

use std::sync::Arc;
use std::time::Duration;

use super::branches::{Branch, BranchAction, BranchState, Branches};
use super::event_times::{Awaited, EventTimes, EventTimesQuery, Moment};
use crate::time::Instant;

impl Branches {
    /// Notes that the handler has requested a sleep or a wait. It is a rival from now on, although
    /// it is entered only after the handler's turn.
    pub fn add_rival(&mut self, name: &Arc<str>) {
        self.rivals.insert(name.clone());
    }

    /// Returns `true` if the sleep or wait may end as soon as its event has happened.
    pub fn may_end(&self, name: &str) -> bool {
        let awaited = self.all.get(name).and_then(|it| it.awaited.as_ref());
        self.rivals.len() < 2 || awaited.is_none_or(|it| it.is_chosen)
    }

    /// Parks a sleep or wait whose event has happened until it is chosen, unless it
    /// [may end](Self::may_end) now.
    pub fn await_turn(&mut self, name: &str) {
        if !self.may_end(name)
            && let Some(Branch { state, awaited: Some(it), .. }) = self.all.get_mut(name)
        {
            (*state, it.is_ready, it.is_overdue) = (BranchState::Expecting, true, true);
            // The event is newer than the latest read, so the flow has caught up with the present.
            self.times = EventTimes::default();
        }
    }

    fn events(&self) -> impl Iterator<Item = (&Arc<str>, &Branch, &Awaited)> {
        self.all.iter().filter_map(|(name, it)| Some((name, it, it.awaited.as_ref()?)))
    }

    pub(super) fn expecting(&self) -> impl Iterator<Item = (&Arc<str>, &Branch, &Awaited)> {
        self.events().filter(|(_, it, _)| it.state == BranchState::Expecting)
    }

    /// Returns `true` if every rival has been entered, and none is in a request to the store.
    fn are_rivals_parked(&self) -> bool {
        let is_parked =
            |name| self.all.get(name).is_some_and(|it| it.state != BranchState::Working);
        self.rivals.iter().all(is_parked)
    }

    /// Returns the oldest known event that ends a parked step, with that step.
    pub(super) fn oldest_event(&self) -> Option<(Moment, Arc<str>)> {
        let is_parked =
            |it: &Branch| matches!(it.state, BranchState::Expecting | BranchState::Waiting);
        let timed =
            self.events().filter(|(_, it, _)| is_parked(it)).filter_map(|(name, it, awaited)| {
                Some((self.times.moment(name, awaited)?, it.nth, name))
            });
        timed.min().map(|(moment, _, name)| (moment, name.clone()))
    }

    /// Returns the time until the oldest known event is delivered to a busy handler.
    pub(super) fn time_until_event(&self, now: Instant) -> Option<Duration> {
        let (moment, _) = self.oldest_event().filter(|_| self.are_rivals_parked())?;
        Some(self.times.delay(now, moment))
    }

    fn question(&self) -> Option<EventTimesQuery> {
        let needs_time = |it: &Awaited| it.is_late || self.rivals.len() > 1;
        self.expecting().find(|(name, _, it)| needs_time(it) && !self.times.covers(name, it))?;
        let mut question = EventTimesQuery::default();
        for (name, _, it) in self.events() {
            question.sources.extend(it.sources.iter().cloned());
            question.steps.push(name.clone());
        }
        Some(question)
    }

    /// Releases the `Expecting` steps that turn out to have no event. If there are none, chooses the
    /// step with the oldest event once that is due. After the flow's deadline, events come first,
    /// because starting any other step would end the flow.
    pub(super) fn next_event(&mut self, now: Instant, is_idle: bool) -> Option<BranchAction> {
        if !self.are_rivals_parked() {
            return None;
        }
        if let Some(question) = self.question() {
            return Some(BranchAction::ReadEventTimes(question));
        }
        let oldest = self.oldest_event();
        let has_none = self.expecting().filter(|(name, _, it)| {
            !it.is_ready
                && self.times.moment(name, it).is_none()
                && (!it.is_late || (is_idle && oldest.is_none()))
        });
        let mut released: Vec<_> = has_none.map(|(name, ..)| Arc::clone(name)).collect();
        if released.is_empty() {
            released.push(self.choose(now, is_idle, oldest)?);
        }
        for name in &released {
            let branch = self.all.get_mut(name)?;
            (branch.state, branch.since) = (BranchState::Working, now);
        }
        Some(BranchAction::Release(released))
    }

    fn choose(
        &mut self,
        now: Instant,
        is_idle: bool,
        oldest: Option<(Moment, Arc<str>)>,
    ) -> Option<Arc<str>> {
        let (moment, name) = match oldest {
            Some((moment, _)) if !is_idle && !self.times.delay(now, moment).is_zero() => {
                return None;
            }
            Some((moment, name)) => (Some(moment), name),
            // A sleep can end on this node's clock just before it does on the store's.
            None => {
                let ready = self.expecting().filter(|(.., it)| it.is_ready);
                (None, ready.min_by_key(|(_, it, _)| it.nth)?.0.clone())
            }
        };
        let branch = self.all.get_mut(&name)?;
        let awaited = branch.awaited.as_mut()?;
        (awaited.is_chosen, awaited.is_ready) = (true, false);
        branch.event_ms = moment.map(|it| it.0);
        moment.into_iter().for_each(|moment| self.times.pass(now, awaited, moment));
        Some(name)
    }
}
