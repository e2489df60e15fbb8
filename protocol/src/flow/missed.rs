//! Orders the events that a flow has missed while it was suspended.
//!
//! A flow can resume late, for example because of a backlog or a paused queue. Its sleeps and waits
//! then end in the order in which their events happened. The events are delivered at their original
//! intervals, or sooner if the handler is idle.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::HIDDEN_GRACE;
use crate::id::JobId;
use crate::store::flows::mailbox::MailSource;
use crate::store::flows::resume::{FlowEventTimes, ReadEvents};
use crate::time::Instant;

/// The wall-clock time of an event in milliseconds, and a tie-breaker among simultaneous events.
pub(super) type Moment = (u64, usize);

/// The events that may have ended a sleep or a wait before the handler reached it.
#[derive(Debug, Default)]
pub(super) struct Expected {
    /// The mailbox sources that might be ready.
    pub(super) sources: Vec<MailSource>,
    /// Whether the step's own deadline has passed.
    pub(super) is_overdue: bool,
    /// Whether the flow's deadline has passed. The event's time then matters even if there is only
    /// one branch.
    pub(super) is_late: bool,
}

/// The events whose times have to be read from the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventTimesQuery {
    sources: BTreeSet<MailSource>,
    steps: Vec<Arc<str>>,
}

impl EventTimesQuery {
    /// Returns the store request that reads the times.
    pub fn request(&self, job: JobId) -> ReadEvents {
        let sources = self.sources.iter().cloned().collect();
        ReadEvents { job, sources, steps: self.steps.clone() }
    }
}

/// The event times that the attempt has read. Every queried source and step has an entry, even if
/// it has no event.
#[derive(Debug, Default)]
pub(super) struct MissedEvents {
    arrivals: IndexMap<MailSource, VecDeque<Moment>>,
    deadlines: IndexMap<Arc<str>, Option<Moment>>,
    /// The wall-clock time of the latest delivered event, and when it was delivered.
    latest: Option<(u64, Instant)>,
}

impl MissedEvents {
    /// Returns the query for the event times that are needed before any of these steps proceeds.
    pub(super) fn question(&self, steps: &[(&Arc<str>, &Expected)]) -> Option<EventTimesQuery> {
        let mut question = EventTimesQuery::default();
        for (name, it) in steps.iter().filter(|(_, it)| it.is_late || steps.len() > 1) {
            let unknown = it.sources.iter().filter(|it| !self.arrivals.contains_key(*it));
            question.sources.extend(unknown.cloned());
            if it.is_overdue && !self.deadlines.contains_key(*name) {
                question.steps.push(Arc::clone(name));
            }
        }
        (question != EventTimesQuery::default()).then_some(question)
    }

    pub(super) fn record_event_times(&mut self, question: EventTimesQuery, events: FlowEventTimes) {
        self.arrivals.extend(question.sources.into_iter().map(|it| (it, VecDeque::new())));
        self.deadlines.extend(question.steps.into_iter().map(|it| (it, None)));
        for (nth, (source, at_ms)) in events.arrivals.into_iter().enumerate() {
            self.arrivals.entry(source).or_default().push_back((at_ms, nth));
        }
        // If a mailbox entry and a deadline have the same time, the entry comes first, as it does
        // within a single wait.
        for (step, at_ms) in events.deadlines {
            self.deadlines.insert(step, Some((at_ms, usize::MAX)));
        }
    }

    /// Returns the time of the earliest known event that ends a step.
    pub(super) fn moment(&self, name: &str, expected: &Expected) -> Option<Moment> {
        let arrivals = expected.sources.iter().filter_map(|it| self.arrivals.get(it)?.front());
        arrivals.chain(self.deadlines.get(name).into_iter().flatten()).min().copied()
    }

    /// Returns how long to delay this event while the handler is busy.
    ///
    /// `is_polling` means that the wait of an earlier event is still polling. The delay is then
    /// only a grace period, because that wait may be in a stream that the handler polls only after
    /// this event.
    pub(super) fn delay(&self, now: Instant, (at_ms, _): Moment, is_polling: bool) -> Duration {
        self.latest.map_or(Duration::ZERO, |(latest_ms, since)| {
            let distance = Duration::from_millis(at_ms.saturating_sub(latest_ms));
            let delay = if is_polling { HIDDEN_GRACE } else { distance };
            delay.saturating_sub(now.saturating_since(since))
        })
    }

    /// Records that this event is delivered to a step. A delivered signal is removed. Other events
    /// remain available to further steps.
    pub(super) fn pass(&mut self, now: Instant, expected: &Expected, moment: Moment) {
        self.latest = Some((self.latest.map_or(moment.0, |(ms, _)| ms.max(moment.0)), now));
        for source in expected.sources.iter().filter(|it| it.signal_name().is_some()) {
            if let Some(signals) = self.arrivals.get_mut(source) {
                signals.pop_front_if(|first| *first == moment);
            }
        }
    }
}
