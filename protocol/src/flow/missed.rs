//! Orders the events that a flow has missed while it was suspended.
//!
//! A flow can wake late, behind a backlog or after a pause. Its sleeps and waits then end in the order in
//! which their events happened. Each event follows the one before at their original distance, or as soon
//! as the handler has nothing else to do.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::id::JobId;
use crate::store::limits::HIDDEN_GRACE;
use crate::store::mailbox::Source;
use crate::store::resume::{Events, ReadEvents};
use crate::time::Instant;

/// The wall-clock time of an event in milliseconds, and its place among the events of that time.
pub(super) type Moment = (u64, usize);

/// What may have ended a sleep or a wait before the handler reached it.
#[derive(Debug, Default)]
pub(super) struct Expected {
    /// The sources that may be ready.
    pub(super) sources: Vec<Source>,
    /// Whether the step's own deadline has passed.
    pub(super) is_overdue: bool,
    /// Whether the flow's deadline has passed, so that the time matters even without another branch.
    pub(super) is_late: bool,
}

/// The events whose times have to be read from the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    sources: BTreeSet<Source>,
    steps: Vec<Arc<str>>,
}

impl Question {
    /// Returns the request that answers it.
    pub fn request(&self, job: JobId) -> ReadEvents {
        let sources = self.sources.iter().cloned().collect();
        ReadEvents { job, sources, steps: self.steps.clone() }
    }
}

/// The times that the attempt has read. Everything that it has asked about has an entry.
#[derive(Debug, Default)]
pub(super) struct Missed {
    arrivals: BTreeMap<Source, VecDeque<Moment>>,
    deadlines: BTreeMap<Arc<str>, Option<Moment>>,
    /// The time of the latest event that the handler has got, and when it got it.
    latest: Option<(u64, Instant)>,
}

impl Missed {
    /// Returns what has to be read before any of these steps goes on.
    pub(super) fn question(&self, steps: &[(&Arc<str>, &Expected)]) -> Option<Question> {
        let mut question = Question::default();
        for (name, it) in steps.iter().filter(|(_, it)| it.is_late || steps.len() > 1) {
            let unknown = it.sources.iter().filter(|it| !self.arrivals.contains_key(it));
            question.sources.extend(unknown.cloned());
            if it.is_overdue && !self.deadlines.contains_key(*name) {
                question.steps.push(Arc::clone(name));
            }
        }
        (question != Question::default()).then_some(question)
    }

    pub(super) fn learn(&mut self, question: Question, events: Events) {
        self.arrivals.extend(question.sources.into_iter().map(|it| (it, VecDeque::new())));
        self.deadlines.extend(question.steps.into_iter().map(|it| (it, None)));
        for (nth, (source, at_ms)) in events.arrivals.into_iter().enumerate() {
            self.arrivals.entry(source).or_default().push_back((at_ms, nth));
        }
        // As within one wait, an arrival at the time of a deadline has met it.
        for (step, at_ms) in events.deadlines {
            self.deadlines.insert(step, Some((at_ms, usize::MAX)));
        }
    }

    /// Returns the first event that ends a step, if it is known to have one.
    pub(super) fn moment(&self, name: &str, expected: &Expected) -> Option<Moment> {
        let arrivals = expected.sources.iter().filter_map(|it| self.arrivals.get(it)?.front());
        arrivals.chain(self.deadlines.get(name).into_iter().flatten()).min().copied()
    }

    /// Returns how long a busy handler goes on before it gets this event.
    ///
    /// While the wait of an earlier event `is_polling`, that is only a grace. The wait may be in a stream
    /// that the handler will not poll again before it has this event.
    pub(super) fn delay(&self, now: Instant, (at_ms, _): Moment, is_polling: bool) -> Duration {
        self.latest.map_or(Duration::ZERO, |(latest_ms, since)| {
            let distance = Duration::from_millis(at_ms.saturating_sub(latest_ms));
            let delay = if is_polling { HIDDEN_GRACE } else { distance };
            delay.saturating_sub(now.saturating_since(since))
        })
    }

    /// Notes that a step gets this event. Only a signal is used up by that.
    pub(super) fn pass(&mut self, now: Instant, expected: &Expected, moment: Moment) {
        self.latest = Some((self.latest.map_or(moment.0, |(ms, _)| ms.max(moment.0)), now));
        for source in expected.sources.iter().filter(|it| it.signal_name().is_some()) {
            if let Some(signals) = self.arrivals.get_mut(source) {
                signals.pop_front_if(|first| *first == moment);
            }
        }
    }
}
