//! The times of a flow's events, as the store has reported them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use crate::id::JobId;
use crate::store::flows::mailbox::MailSource;
use crate::store::flows::resume::{FlowEventTimes, ReadEvents};
use crate::time::Instant;

/// The wall-clock time of an event in milliseconds, and a tie-breaker among simultaneous events.
pub(super) type Moment = (u64, usize);

/// What a sleep or a wait knows about the event that ends it.
#[derive(Debug, Default)]
pub(super) struct Awaited {
    /// The mailbox sources of a wait.
    pub(super) sources: Vec<MailSource>,
    /// Whether the step's own deadline may have passed.
    pub(super) is_overdue: bool,
    /// Whether the flow's deadline has passed. The event's time then matters even without rivals.
    pub(super) is_late: bool,
    /// Whether the step has seen that its event has happened.
    pub(super) is_ready: bool,
    /// Whether the step may end, although it has rivals.
    pub(super) is_chosen: bool,
}

impl Awaited {
    pub(super) fn new(sources: Vec<MailSource>) -> Self {
        Self { sources, ..Self::default() }
    }
}

/// The events whose times have to be read from the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventTimesQuery {
    pub(super) sources: BTreeSet<MailSource>,
    pub(super) steps: Vec<Arc<str>>,
}

impl EventTimesQuery {
    /// Returns the store request that reads the times.
    pub fn request(&self, job: JobId) -> ReadEvents {
        let sources = self.sources.iter().cloned().collect();
        ReadEvents { job, sources, steps: self.steps.clone() }
    }
}

/// The event times of the latest read. Every queried source and step has an entry, even if it has
/// no event. Times from different reads are never compared, because an event could lie between them.
#[derive(Debug, Default)]
pub(super) struct EventTimes {
    arrivals: IndexMap<MailSource, VecDeque<Moment>>,
    deadlines: IndexMap<Arc<str>, Option<Moment>>,
    /// The wall-clock time of the latest delivered event, and when it was delivered.
    latest: Option<(u64, Instant)>,
}

impl EventTimes {
    pub(super) fn forget(&mut self) {
        self.arrivals.clear();
        self.deadlines.clear();
    }

    pub(super) fn record(&mut self, question: EventTimesQuery, events: FlowEventTimes) {
        self.arrivals = question.sources.into_iter().map(|it| (it, VecDeque::new())).collect();
        self.deadlines = question.steps.into_iter().map(|it| (it, None)).collect();
        for (nth, (source, at_ms)) in events.arrivals.into_iter().enumerate() {
            self.arrivals.entry(source).or_default().push_back((at_ms, nth));
        }
        // If a mailbox entry and a deadline have the same time, the entry comes first, as it does
        // within a single wait.
        for (step, at_ms) in events.deadlines {
            self.deadlines.insert(step, Some((at_ms, usize::MAX)));
        }
    }

    pub(super) fn covers(&self, name: &str, it: &Awaited) -> bool {
        it.sources.iter().all(|source| self.arrivals.contains_key(source))
            && (!it.is_overdue || self.deadlines.contains_key(name))
    }

    /// Returns the time of the earliest known event that ends a step.
    pub(super) fn moment(&self, name: &str, it: &Awaited) -> Option<Moment> {
        let arrivals = it.sources.iter().filter_map(|it| self.arrivals.get(it)?.front());
        arrivals.chain(self.deadlines.get(name).into_iter().flatten()).min().copied()
    }

    /// Returns how long to delay this event while the handler is busy.
    pub(super) fn delay(&self, now: Instant, (at_ms, _): Moment) -> Duration {
        self.latest.map_or(Duration::ZERO, |(latest_ms, since)| {
            let distance = Duration::from_millis(at_ms.saturating_sub(latest_ms));
            distance.saturating_sub(now.saturating_since(since))
        })
    }

    /// Records that this event is delivered to a step. A delivered signal is removed. Other events
    /// remain available to further steps.
    pub(super) fn pass(&mut self, now: Instant, it: &Awaited, moment: Moment) {
        self.latest = Some((self.latest.map_or(moment.0, |(ms, _)| ms.max(moment.0)), now));
        for source in it.sources.iter().filter(|it| it.signal_name().is_some()) {
            if let Some(signals) = self.arrivals.get_mut(source) {
                signals.pop_front_if(|first| *first == moment);
            }
        }
    }
}
