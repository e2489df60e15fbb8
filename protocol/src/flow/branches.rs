//! Tracks a handler's active steps, and decides which of them proceed.
//!
//! A signal answers only one wait. Waits for the same signals therefore form a *line*, in the order
//! in which the handler reached them. Only the first wait, the *head*, polls for a new signal.

use std::sync::Arc;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::bounds::{HIDDEN_GRACE, RESIDENCY, WAIT_POLL_EVERY};
use super::event_times::{Awaited, EventTimes, EventTimesQuery};
use crate::job::Postponement;
use crate::job::encoding::{MailKind, Suspension};
use crate::store::flows::mailbox::MailSource;
use crate::time::Instant;

/// An attempt that has lasted this long is suspended at its next wait. That way, a paused queue or
/// a new limit affects even a flow that is always busy.
const RESIDENT_RUN_MAX: Duration = Duration::from_secs(10);

/// How long the suspension of a sleeping flow is delayed while another branch awaits something
/// outside a step. The delay must be bounded, because that branch might be waiting for the code
/// after the sleep.
const SUSPEND_GRACE: Duration = Duration::from_secs(30);

/// The rank of a step that has nothing to replay. A *rank* is a position in the replay order, so
/// such a step comes last.
pub(super) const NEW: u64 = u64::MAX;

/// The next action for a handler that cannot make progress by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BranchAction {
    /// Let these steps proceed.
    Release(Vec<Arc<str>>),
    /// Read these event times from the store, and
    /// [pass them to the journal](super::Journal::record_event_times).
    ReadEventTimes(EventTimesQuery),
    /// A step is working, or the handler is not in any step.
    Busy,
    /// Every step is a sleep or a wait, so the flow may be suspended.
    Idle,
    /// A step was refused, and no other is working. The attempt ends.
    Stop,
}

/// Whether an idle handler awaits futures outside its steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutsideAwaits {
    /// The handler awaits only steps.
    Absent,
    /// A combinator with its own wakers, such as `FuturesUnordered`, may be hiding other futures.
    Hidden,
    /// The handler awaits a future outside its steps.
    Present,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BranchState {
    /// The step has this rank in the replay order, and waits for all steps with a lower rank.
    Queued(u64),
    /// The event that ends the sleep or wait might have happened. The step waits until all earlier
    /// events have been delivered.
    Expecting,
    /// The step is new, and waits until the handler has requested all stored steps.
    Held,
    Working,
    Waiting,
    /// The step will not proceed in this attempt.
    Blocked,
}

#[derive(Debug)]
pub(super) struct Branch {
    pub(super) state: BranchState,
    /// Whether the step's work has made a mistake. Its result must then not be stored.
    is_spoiled: bool,
    /// The wall-clock time of the event that has ended the sleep or wait, in milliseconds.
    pub(super) event_ms: Option<u64>,
    /// Set for a sleep or a wait.
    pub(super) awaited: Option<Awaited>,
    /// The error of the step's latest try, if the try failed during this attempt.
    pub(super) failed_try: Option<String>,
    /// The order in which the handler reached the step.
    pub(super) nth: u64,
    /// The mailbox sources (signals or children) that a wait awaits. Empty for a sleep.
    sources: Vec<MailSource>,
    /// Whether one of the sources may have become ready since the last poll was sent.
    is_hinted: bool,
    /// Whether the wait has [skipped](Branches::line_up) polling the store. Until it polls, its
    /// signal might fail to wake the flow from a suspension.
    owes_poll: bool,
    /// Whether the flow cannot be suspended during this pause.
    stays_in_memory: bool,
    /// When the step was last reached, parked or woken.
    pub(super) since: Instant,
    length: Duration,
}

/// The first wait of each line, keyed by the signals that the line waits for.
type Heads<'a> = IndexMap<&'a [MailSource], &'a Branch>;

impl Branch {
    fn is_in_line(&self) -> bool {
        matches!(self.state, BranchState::Working | BranchState::Waiting)
            && !self.sources.is_empty()
            && self.sources.iter().all(|it| it.signal_name().is_some())
    }

    /// Returns the first wait for the same signals, unless this wait is the first.
    fn ahead<'a>(&self, heads: &Heads<'a>) -> Option<&'a Self> {
        heads.get(self.sources.as_slice()).copied().filter(|head| head.nth != self.nth)
    }

    /// Returns `true` if the wait has skipped its poll and is now first in its line. Such a wait
    /// must poll before the flow is suspended.
    fn must_poll(&self, heads: &Heads<'_>) -> bool {
        self.owes_poll && self.ahead(heads).is_none()
    }

    fn left(&self, now: Instant) -> Duration {
        self.length.saturating_sub(now.saturating_since(self.since))
    }

    /// Returns the time until the branch must be woken.
    fn time_until_wake(&self, now: Instant, polls: bool, heads: &Heads<'_>) -> Duration {
        let poll = WAIT_POLL_EVERY.saturating_sub(now.saturating_since(self.since));
        let alone = match self.left(now) {
            _ if self.is_hinted => Duration::ZERO,
            left if polls && !self.sources.is_empty() => left.min(poll),
            left => left,
        };
        match self.ahead(heads) {
            None => alone,
            Some(head) if head.state == BranchState::Waiting => self.left(now),
            // The head of the line might be stalled in a stream that the handler polls only after
            // this wait has ended. The head therefore has precedence only for a grace period.
            Some(head) => {
                let grace = HIDDEN_GRACE.saturating_sub(now.saturating_since(head.since));
                alone.max(grace).min(self.left(now))
            }
        }
    }
}

/// A handler's active steps. Times are relative to the start of the attempt's first step.
#[derive(Debug)]
pub struct Branches {
    /// Sorted by name.
    pub(super) all: IndexMap<Arc<str>, Branch>,
    /// When the handler last reached or left a step.
    moved_at: Instant,
    moves: u64,
    /// Whether this attempt has finished a new step, as opposed to only replaying steps.
    pub(super) has_advanced: bool,
    reopened_wait: Option<Arc<str>>,
    /// The sleeps and waits that the handler has requested, and has not left.
    pub(super) rivals: IndexSet<Arc<str>>,
    pub(super) times: EventTimes,
    /// Whether the `Held` steps may begin.
    pub(super) is_accounted: bool,
}

impl Branches {
    pub(super) fn new() -> Self {
        Self {
            all: IndexMap::new(),
            moved_at: Instant::ZERO,
            moves: 0,
            has_advanced: false,
            reopened_wait: None,
            rivals: IndexSet::new(),
            times: EventTimes::default(),
            is_accounted: true,
        }
    }

    pub(super) fn add(&mut self, now: Instant, name: &str, state: BranchState) {
        let (sources, length) = (Vec::new(), Duration::ZERO);
        let branch = Branch {
            state,
            is_spoiled: false,
            event_ms: None,
            awaited: None,
            failed_try: None,
            nth: self.moves,
            sources,
            is_hinted: false,
            owes_poll: false,
            stays_in_memory: false,
            since: now,
            length,
        };
        self.all.insert_sorted(name.into(), branch);
        (self.moved_at, self.moves) = (now, self.moves + 1);
    }

    pub(super) fn remove(&mut self, now: Instant, name: &str) {
        self.all.shift_remove(name);
        self.rivals.swap_remove(name);
        (self.moved_at, self.moves) = (now, self.moves + 1);
    }

    /// Returns how many times the handler has reached or left a step.
    pub fn moves(&self) -> u64 {
        self.moves
    }

    /// Returns `true` if the step has to wait until it is released or woken.
    pub fn is_parked(&self, name: &str) -> bool {
        self.all.get(name).is_some_and(|it| it.state != BranchState::Working)
    }

    /// Returns `true` if the step is active and not parked, so that it may be in a try or a write.
    pub fn is_working(&self, name: &str) -> bool {
        self.all.get(name).is_some_and(|it| it.state == BranchState::Working)
    }

    /// Returns `true` if the step must not finish, because its work has made a mistake.
    pub fn is_spoiled(&self, name: &str) -> bool {
        self.all.get(name).is_some_and(|it| it.is_spoiled)
    }

    pub(super) fn spoil(&mut self, name: &str) {
        self.all.get_mut(name).into_iter().for_each(|it| it.is_spoiled = true);
    }

    /// Parks a step for the rest of the attempt.
    pub fn block(&mut self, name: &str) {
        self.all.get_mut(name).into_iter().for_each(|it| it.state = BranchState::Blocked);
    }

    /// Records that a wait is about to poll the store for these mailbox sources.
    pub fn poll(&mut self, name: &str, sources: &[MailSource]) {
        if let Some(branch) = self.all.get_mut(name) {
            (branch.state, branch.sources, branch.is_hinted) =
                (BranchState::Working, sources.into(), false);
            branch.owes_poll = false;
        }
    }

    /// Tries to queue an already stored wait behind another wait for the same signals. Returns
    /// `true` on success. The queued wait can then skip its poll, and the caller parks it until its
    /// deadline. The wait is released earlier if it becomes first in line.
    pub fn line_up(&mut self, name: &str, sources: &[MailSource]) -> bool {
        let may_skip = self.reopened_wait.as_deref() != Some(name)
            && self.all.values().any(|it| it.sources == sources && it.is_in_line());
        let branch = self.all.get_mut(name).filter(|it| may_skip && it.event_ms.is_none());
        let Some(branch) = branch else { return false };
        (branch.sources, branch.is_hinted, branch.owes_poll) = (sources.to_vec(), true, true);
        true
    }

    fn heads(&self) -> Heads<'_> {
        let mut heads = Heads::new();
        for branch in self.all.values().filter(|it| it.is_in_line()) {
            let head = heads.entry(branch.sources.as_slice()).or_insert(branch);
            if branch.nth < head.nth {
                *head = branch;
            }
        }
        heads
    }

    /// Keeps all queued steps parked until this reopened wait has been polled.
    pub(super) fn prioritize_reopened(&mut self, name: &str) {
        self.reopened_wait = Some(name.into());
    }

    pub(super) fn wait(
        &mut self,
        now: Instant,
        name: &str,
        length: Duration,
        stays_in_memory: bool,
    ) {
        if let Some(branch) = self.all.get_mut(name) {
            branch.stays_in_memory = stays_in_memory;
            // A chosen wait that finds nothing has outlived its event, such as a child's outcome.
            if branch.awaited.as_mut().is_some_and(|it| std::mem::take(&mut it.is_chosen)) {
                self.times.forget();
            }
            (branch.state, branch.since, branch.length) = (BranchState::Waiting, now, length);
        }
    }

    /// Records a hint that the mailbox source with this [digest](MailSource::digest) might be
    /// ready.
    pub fn hint(&mut self, digest: u32) {
        for branch in self.all.values_mut() {
            branch.is_hinted |= branch.sources.iter().any(|it| it.digest() == digest);
        }
    }

    fn waiting(&self) -> impl Iterator<Item = (&Arc<str>, &Branch)> {
        self.all.iter().filter(|(_, it)| it.state == BranchState::Waiting)
    }

    /// Returns the time until a sleep or a wait has to be [woken](Self::wake_due). Set `polls` if the
    /// flow will not be suspended soon. Its waits are then polled regularly, because a hint can be
    /// lost.
    pub fn time_until_wake(&self, now: Instant, polls: bool) -> Option<Duration> {
        let has_caught_up = self.oldest_event().is_none();
        let live = self.waiting().filter(|(_, it)| it.stays_in_memory || has_caught_up);
        let missed = self.time_until_event(now).filter(|_| self.reopened_wait.is_none());
        let heads = self.heads();
        live.map(|(_, it)| it.time_until_wake(now, polls, &heads)).chain(missed).min()
    }

    /// Wakes the sleeps and waits that are due, and returns their names. Missed events are
    /// delivered first.
    pub fn wake_due(&mut self, now: Instant, polls: bool) -> Vec<Arc<str>> {
        let has_caught_up = self.oldest_event().is_none();
        self.wake_if(now, |it, heads| {
            (has_caught_up || it.stays_in_memory) && it.time_until_wake(now, polls, heads).is_zero()
        })
    }

    fn wake_if(
        &mut self,
        now: Instant,
        is_due: impl Fn(&Branch, &Heads<'_>) -> bool,
    ) -> Vec<Arc<str>> {
        let heads = self.heads();
        let woken: Vec<_> = self
            .waiting()
            .filter(|(_, it)| is_due(it, &heads))
            .map(|(name, _)| Arc::clone(name))
            .collect();
        drop(heads);
        for name in &woken {
            if let Some(branch) = self.all.get_mut(name) {
                (branch.state, branch.since) = (BranchState::Working, now);
            }
        }
        woken
    }

    fn release(&mut self, is_due: impl Fn(&Branch) -> bool) -> Vec<Arc<str>> {
        let mut released = Vec::new();
        for (name, branch) in self.all.iter_mut().filter(|(_, it)| is_due(it)) {
            branch.state = BranchState::Working;
            released.push(name.clone());
        }
        released
    }

    /// Decides the next action, after all branches of the handler have been polled.
    pub fn advance(&mut self, now: Instant) -> BranchAction {
        self.reopened_wait
            .take_if(|name| self.all.get(name).is_none_or(|it| it.state != BranchState::Working));
        if self.reopened_wait.is_some() {
            return BranchAction::Busy;
        }
        let mut released = self.wake_if(now, Branch::must_poll);
        if self.is_accounted {
            released.extend(self.release(|it| it.state == BranchState::Held));
        }
        if !released.is_empty() {
            return BranchAction::Release(released);
        }
        let rank =
            |it: &Branch| if let BranchState::Queued(rank) = it.state { Some(rank) } else { None };
        let first = self.all.values().filter_map(rank).min();
        let next = if first.is_some() || !self.is_idle() {
            BranchAction::Busy
        } else if self.all.values().any(|it| it.state == BranchState::Blocked) {
            BranchAction::Stop
        } else {
            BranchAction::Idle
        };
        if first.is_none_or(|rank| rank == NEW)
            && let Some(missed) = self.next_event(now, next == BranchAction::Idle)
        {
            return missed;
        }
        first.map_or(next, |rank| {
            BranchAction::Release(self.release(|it| it.state == BranchState::Queued(rank)))
        })
    }

    /// Returns `true` if the handler has active steps and none is working.
    pub fn is_idle(&self) -> bool {
        let works = |it: &Branch| match it.state {
            BranchState::Working => true,
            BranchState::Waiting => it.stays_in_memory,
            _ => false,
        };
        !self.all.is_empty() && !self.all.values().any(works)
    }

    /// Returns how much longer an idle flow should stay in memory.
    pub(super) fn idle_timeout(&self, now: Instant, outside_awaits: OutsideAwaits) -> Duration {
        let may_end = |it: &Branch| !it.sources.is_empty() || it.left(now) <= RESIDENCY;
        let has_time = now.saturating_since(Instant::ZERO) + RESIDENCY <= RESIDENT_RUN_MAX;
        let idle_timeout = match outside_awaits {
            OutsideAwaits::Present => SUSPEND_GRACE,
            OutsideAwaits::Hidden => HIDDEN_GRACE,
            OutsideAwaits::Absent if has_time && self.waiting().any(|(_, it)| may_end(it)) => {
                RESIDENCY
            }
            OutsideAwaits::Absent => Duration::ZERO,
        };
        idle_timeout.saturating_sub(now.saturating_since(self.moved_at))
    }

    /// Returns the time until the first sleep ends, if the flow may stay in memory until then. A
    /// step's backoff does not count, because only a suspension shows the flow as retrying.
    pub(super) fn next_sleep(&self, now: Instant) -> Option<Duration> {
        let sleeps = self.waiting().filter(|(_, it)| it.sources.is_empty() && it.awaited.is_some());
        let left = sleeps.map(|(_, it)| it.left(now)).min()?;
        (now.saturating_since(Instant::ZERO).saturating_add(left) <= RESIDENT_RUN_MAX)
            .then_some(left)
    }

    /// If a step is waiting for its next try, returns the error of its last try. The suspended flow
    /// is then stored as failed with this error.
    pub(super) fn failed_try(&self) -> Option<String> {
        self.waiting().find_map(|(_, it)| it.failed_try.clone())
    }

    /// Returns the kind of a suspension, its reason, and the time until the first sleep or wait ends.
    pub(super) fn suspension(&self, now: Instant) -> Option<(Postponement, String, Duration)> {
        let heads = self.heads();
        let delay = |it: &Branch| if it.must_poll(&heads) { Duration::ZERO } else { it.left(now) };
        let (left, name) = self.waiting().map(|(name, it)| (delay(it), name)).min()?;
        let sources = || self.waiting().flat_map(|(_, it)| &it.sources);
        let kind = match sources().next().map(MailSource::kind) {
            None => Postponement::Sleep,
            Some(Some(MailKind::Signal)) => Postponement::Signal,
            Some(Some(MailKind::Child | MailKind::Adopted)) => Postponement::Children,
            Some(_) => Postponement::Replay,
        };
        let sources: Vec<String> = sources().map(ToString::to_string).collect();
        Some(match &sources[..] {
            [] => (kind, Suspension::sleeping_in(name), left),
            [first, others @ ..] if others.len() >= 8 => {
                let events = format!("{first} or {} other events", others.len());
                (kind, Suspension::waiting_for(&events), left)
            }
            sources => (kind, Suspension::waiting_for(&sources.join(" or ")), left),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::ZERO;
    const HOUR: Duration = Duration::from_secs(3_600);

    /// Returns three waits for one signal, in the order `z`, `a`, `b`, after a hint that the signal
    /// has arrived.
    fn line(is_resumed: bool) -> Branches {
        let (mut branches, sources) = (Branches::new(), [MailSource("signal go".into())]);
        for name in ["z", "a", "b"] {
            branches.add(NOW, name, BranchState::Working);
            if !(is_resumed && branches.line_up(name, &sources)) {
                branches.poll(name, &sources);
            }
            branches.wait(NOW, name, HOUR, false);
        }
        branches.hint(sources[0].digest());
        branches
    }

    #[test]
    fn waits_for_the_same_signal_are_woken_in_the_order_they_were_reached() {
        for mut branches in [false, true].map(line) {
            for name in ["z", "a", "b"] {
                assert_eq!(branches.wake_due(NOW, true).join(" "), name);
                branches.remove(NOW, name);
            }
        }
    }

    #[test]
    fn next_signal_waiter_is_polled_before_the_flow_is_suspended() {
        let mut branches = line(true);
        assert_eq!(branches.advance(NOW), BranchAction::Idle);
        branches.remove(NOW, "z");
        assert_eq!(branches.suspension(NOW).map(|it| it.2), Some(Duration::ZERO));
        assert_eq!(branches.advance(NOW), BranchAction::Release(vec!["a".into()]));
    }

    #[test]
    fn queued_signal_waiters_wake_at_their_deadline_or_after_a_grace_period() {
        assert_eq!(line(true).wake_due(NOW + HOUR, false).join(" "), "a b z");
        let mut branches = line(true);
        assert_eq!(branches.wake_due(NOW, true).join(" "), "z");
        assert_eq!(branches.time_until_wake(NOW, true), Some(HIDDEN_GRACE));
        assert_eq!(branches.wake_due(NOW + HIDDEN_GRACE, true).join(" "), "a b");
    }
}
