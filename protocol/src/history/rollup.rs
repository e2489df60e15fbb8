//! The figures of the whole mesh for one interval, and how a node's figures are added to them.

use std::time::Duration;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use super::period::Period;
use crate::activity::{Histogram, OTHER};
use crate::id::NodeId;
use crate::sort::{IntoSorted, SortedEntry};
use crate::time::micros;

/// The number of name pairs, such as a handler and a queue, that get their own row in a
/// `HandlerTable`. Their stored counts take about 30 KB.
pub(super) const PAIRS_MAX: usize = 1_000;

/// The number of (handler, queue) pairs that get their own histograms in a stored rollup. Each pair
/// takes up to 1 KB.
pub(super) const TIMED_PAIRS_MAX: usize = 100;

/// The maximum number of marks (recorded events) of each kind in a rollup. The limit is per kind so
/// that the many node starts of a deployment cannot displace operators' actions.
pub(super) const MARKS_MAX: usize = 16;

/// The maximum number of writers whose last write a rollup remembers, to detect duplicates. A write
/// is repeated only if its reply was lost.
const WRITERS_MAX: usize = 128;

/// Values by handler and by a second name, such as a queue.
///
/// Once the table has `PAIRS_MAX` values, any new second name is counted under `OTHER`. Once
/// the table has twice as many values, any new handler is counted under `OTHER` too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HandlerTable<T>(
    #[serde(deserialize_with = "deserialize_rows", bound(deserialize = "T: Deserialize<'de>"))]
    Rows<T>,
);

/// The rows of a [`HandlerTable`]. Both levels are sorted by name.
type Rows<T> = IndexMap<String, IndexMap<String, T>>;

fn deserialize_rows<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Rows<T>, D::Error> {
    let mut rows = Rows::deserialize(deserializer)?;
    for row in rows.values_mut() {
        *row = std::mem::take(row).into_sorted();
    }
    Ok(rows.into_sorted())
}

impl<T: Default> HandlerTable<T> {
    /// Changes a value, which is added if it is missing.
    pub fn update(&mut self, handler: &str, name: &str, change: impl FnOnce(&mut T)) {
        if let Some(value) = self.0.get_mut(handler).and_then(|row| row.get_mut(name)) {
            return change(value);
        }
        let (handler, name) = self.row_key(handler, name, PAIRS_MAX);
        change(
            self.0.entry(handler.into()).or_default_sorted().entry(name.into()).or_default_sorted(),
        );
    }

    /// Returns the names of the row in which `handler` and `name` are counted. Only `max` pairs get
    /// their own row, and later pairs share overflow rows.
    pub(super) fn row_key<'a>(
        &self,
        handler: &'a str,
        name: &'a str,
        max: usize,
    ) -> (&'a str, &'a str) {
        if self.get(handler, name).is_some() || self.pairs() < max {
            (handler, name)
        } else if self.0.contains_key(handler) || self.pairs() < 2 * max {
            (handler, OTHER)
        } else {
            (OTHER, OTHER)
        }
    }

    pub(super) fn get(&self, handler: &str, name: &str) -> Option<&T> {
        self.0.get(handler)?.get(name)
    }

    pub(super) fn pairs(&self) -> usize {
        self.0.values().map(IndexMap::len).sum()
    }

    /// Iterates over the handlers, names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, &T)> {
        self.0.iter().flat_map(|(handler, row)| {
            row.iter().map(|(name, it)| (handler.as_str(), name.as_str(), it))
        })
    }
}

/// The figures of one handler in one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// How long jobs were due before their attempts started.
    pub waits: Histogram,
    /// The run times of the attempts that succeeded or failed.
    pub runs: Histogram,
    /// The number of attempts in `runs` that failed.
    pub failed: u64,
    /// The number of attempts aborted because their node's lease ended. They have no run time.
    pub interrupted: u64,
    /// The greatest number of due jobs that was counted.
    pub due: u64,
    /// The count and run time of the failed attempts in `runs`. Known only on the local node.
    #[serde(skip)]
    wasted: RunTotals,
}

impl Figures {
    /// Counts an attempt that has succeeded or failed.
    pub fn observe(&mut self, ran: Duration, has_failed: bool) {
        self.runs.observe(ran);
        if has_failed {
            self.failed += 1;
            self.wasted.add(RunTotals(1, micros(ran)));
        }
    }

    /// Returns the number of attempts that failed, for any cause.
    pub fn failures(&self) -> u64 {
        self.failed + self.interrupted
    }

    pub(super) fn outcomes(&self) -> OutcomeCounts {
        OutcomeCounts(self.runs.count().saturating_sub(self.failed), self.failures())
    }

    /// Adds the attempts of `other`, and keeps the greater backlog.
    pub(super) fn add(&mut self, other: &Self) {
        self.waits.merge(&other.waits);
        self.runs.merge(&other.runs);
        self.failed += other.failed;
        self.interrupted += other.interrupted;
        self.due = self.due.max(other.due);
    }
}

/// The numbers of attempts that succeeded and that failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OutcomeCounts(pub(super) u64, pub(super) u64);

impl OutcomeCounts {
    pub(super) fn add(&mut self, other: Self) {
        *self = Self(self.0 + other.0, self.1 + other.1);
    }
}

/// A number of attempts, and their total run time in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunTotals(pub(super) u64, u64);

impl RunTotals {
    pub(super) fn add(&mut self, other: Self) {
        *self = Self(self.0 + other.0, self.1.saturating_add(other.1));
    }

    pub(super) fn mean_ms(self) -> Option<f64> {
        self.1.checked_div(self.0).map(|us| us as f64 / 1e3)
    }
}

/// The kind of event that a [`Mark`] records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MarkKind {
    /// A node has started.
    Start,
    /// An operator has changed jobs or an actor. These marks are frequent, so they have a separate
    /// limit.
    Job,
    /// An operator has changed something else, such as a queue or a node.
    #[serde(other)]
    Action,
}

/// An event that may explain a change in the figures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "described above")]
pub struct Mark {
    pub at_ms: u64,
    pub kind: MarkKind,
    pub text: String,
}

/// The figures of one interval, or a delta that one node adds to them.
///
/// Nodes of different versions rewrite each other's JSON, so every field has a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollup {
    /// The start of the interval on the store's clock. In a delta, any time within the interval.
    pub at_ms: u64,
    /// The figures by handler and queue.
    pub queues: HandlerTable<Figures>,
    /// Whether the due jobs were counted.
    pub is_counted: bool,
    /// The events of this interval. Only the first `MARKS_MAX` of each kind are kept.
    pub marks: Vec<Mark>,
    /// The successful attempts by handler and node. Failures are excluded, because a recovery from
    /// quick failures would look like a slowdown.
    pub(super) nodes: HandlerTable<RunTotals>,
    /// The outcome counts of each (handler, queue) pair that was merged into an overflow row of
    /// `queues`.
    pub(super) folded: HandlerTable<OutcomeCounts>,
    /// The peak backlogs by handler and queue. An empty name means all handlers or all queues.
    /// Queues peak at different times, so these cannot be summed from `queues`.
    pub(super) peaks: HandlerTable<u64>,
    /// The random id of each recent writer, and the sequence number of its last delta.
    writers: Vec<(u64, u64)>,
}

impl Rollup {
    /// Creates a delta from the figures of `node`.
    pub fn of_node(node: &NodeId, queues: HandlerTable<Figures>) -> Self {
        let mut nodes = HandlerTable::<RunTotals>::default();
        for (handler, _, Figures { runs, wasted, .. }) in queues.iter() {
            let work =
                RunTotals(runs.count() - wasted.0, micros(runs.sum()).saturating_sub(wasted.1));
            if work.0 > 0 {
                nodes.update(handler, node.as_str(), |it| it.add(work));
            }
        }
        Self { queues, nodes, ..Self::default() }
    }

    /// Parses the rollup that starts at `at_ms`. Returns an empty rollup if `record` is missing,
    /// invalid or from another interval.
    pub fn read(record: Option<&str>, at_ms: u64) -> Self {
        Self::parse(record).or_empty(at_ms)
    }

    fn parse(record: Option<&str>) -> Self {
        record.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    fn or_empty(self, at_ms: u64) -> Self {
        if self.at_ms == at_ms { self } else { Self { at_ms, ..Self::default() } }
    }

    /// Adds this delta, the `nth` from `writer`, to the stored `record`, and returns the new JSON.
    ///
    /// Returns `None` if the record already includes the delta, or holds a later interval. A record
    /// dated in the future is replaced, because it was written with a wrong clock.
    pub fn added_to(
        &self,
        record: Option<&str>,
        period: Period,
        (writer, nth): (u64, u64),
        now_ms: u64,
    ) -> Option<String> {
        let (stored, at_ms) = (Self::parse(record), period.start_of(self.at_ms));
        let is_repeat = stored.writers.iter().any(|it| it.0 == writer && it.1 >= nth);
        if is_repeat || (at_ms < stored.at_ms && stored.at_ms <= now_ms) {
            return None;
        }
        let mut sum = stored.or_empty(at_ms);
        sum.writers.retain(|it| it.0 != writer);
        sum.writers.insert(0, (writer, nth));
        sum.writers.truncate(WRITERS_MAX);
        for (handler, queue, figures) in self.queues.iter() {
            let row_key = sum.queues.row_key(handler, queue, TIMED_PAIRS_MAX);
            sum.queues.update(row_key.0, row_key.1, |it| it.add(figures));
            if row_key != (handler, queue) {
                sum.folded.update(handler, queue, |it| it.add(figures.outcomes()));
            }
        }
        sum.raise_peaks(&self.queues);
        for (handler, node, work) in self.nodes.iter() {
            sum.nodes.update(handler, node, |it| it.add(*work));
        }
        sum.is_counted |= self.is_counted;
        self.marks.iter().for_each(|mark| sum.mark(mark.clone()));
        serde_json::to_string(&sum).ok()
    }

    fn raise_peaks(&mut self, counted: &HandlerTable<Figures>) {
        let mut sums = IndexMap::<_, u64>::new();
        for (handler, queue, figures) in counted.iter().filter(|it| it.2.due > 0) {
            for names in [("", ""), ("", queue), (handler, ""), (handler, queue)] {
                *sums.entry(names).or_default() += figures.due;
            }
        }
        for ((handler, queue), due) in sums.into_sorted() {
            if self.peaks.get(handler, queue).is_some() || self.peaks.pairs() < PAIRS_MAX {
                self.peaks.update(handler, queue, |it| *it = due.max(*it));
            }
        }
    }

    /// Returns `true` if any process has written to this interval.
    pub(super) fn is_recorded(&self) -> bool {
        !self.writers.is_empty()
    }

    /// Iterates over all (handler, queue) pairs in the rollup, including those merged into overflow
    /// rows.
    pub(super) fn names(&self) -> impl Iterator<Item = (&str, &str)> {
        self.queues.iter().map(|it| (it.0, it.1)).chain(self.folded.iter().map(|it| (it.0, it.1)))
    }

    /// Adds a mark if there is room. Skips a mark that repeats the previous mark within a minute.
    pub fn mark(&mut self, mark: Mark) {
        let is_repeat = self
            .marks
            .last()
            .is_some_and(|it| it.text == mark.text && it.at_ms.abs_diff(mark.at_ms) < 60_000);
        if !is_repeat && self.marks.iter().filter(|it| it.kind == mark.kind).count() < MARKS_MAX {
            self.marks.push(mark);
        }
    }
}
