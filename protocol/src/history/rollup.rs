//! The figures of the whole mesh for one interval, and how a node's figures are added to them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::period::Period;
use crate::activity::{Histogram, OTHER};
use crate::id::NodeId;
use crate::time::micros;

/// The most marks in a rollup of each kind, so that a deployment does not displace operators' actions.
const MARKS_MAX: usize = 16;
/// The most writers whose last write a rollup remembers. Only a write without a reply is repeated.
const WRITERS_MAX: usize = 128;

/// Values by handler and by a second name, such as a queue.
///
/// Beyond `MAX` values, further names share [`OTHER`]. Beyond twice as many, so do further handlers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Table<T, const MAX: usize = 100>(BTreeMap<String, BTreeMap<String, T>>);

impl<T: Default, const MAX: usize> Table<T, MAX> {
    /// Changes a value, which is added if it is missing.
    pub fn update(&mut self, handler: &str, name: &str, change: impl FnOnce(&mut T)) {
        if let Some(value) = self.0.get_mut(handler).and_then(|row| row.get_mut(name)) {
            return change(value);
        }
        let len: usize = self.0.values().map(BTreeMap::len).sum();
        let handler = if len < 2 * MAX || self.0.contains_key(handler) { handler } else { OTHER };
        let name = if len < MAX { name } else { OTHER };
        change(self.0.entry(handler.into()).or_default().entry(name.into()).or_default());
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
    /// The number of attempts that failed.
    pub failed: u64,
    /// The greatest number of due jobs that was counted.
    pub due: u64,
}

impl Figures {
    /// Adds the attempts of `other`, and combines the backlogs by `due`.
    pub(super) fn add(&mut self, other: &Self, due: fn(u64, u64) -> u64) {
        self.waits.merge(&other.waits);
        self.runs.merge(&other.runs);
        self.failed += other.failed;
        self.due = due(self.due, other.due);
    }
}

/// A number of attempts, and their total run time in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Work(pub(super) u64, u64);

impl Work {
    pub(super) fn add(&mut self, other: Self) {
        *self = Self(self.0 + other.0, self.1.saturating_add(other.1));
    }

    pub(super) fn mean_ms(self) -> Option<f64> {
        self.1.checked_div(self.0).map(|us| us as f64 / 1e3)
    }
}

/// What a [`Mark`] stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MarkKind {
    /// A node has started.
    Start,
    /// An operator has changed something.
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

/// The figures of one interval, or one node's addition to them.
///
/// Nodes of different versions rewrite each other's JSON, so every field has a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollup {
    /// The start of the interval by the store's clock. An addition has any time within it.
    pub at_ms: u64,
    /// The figures by handler and queue.
    pub queues: Table<Figures>,
    /// Whether the due jobs were counted.
    pub is_counted: bool,
    /// The first events of each kind.
    pub marks: Vec<Mark>,
    pub(super) nodes: Table<Work, 1_000>,
    /// The random id of each recent writer, and the number of its last addition.
    writers: Vec<(u64, u64)>,
}

impl Rollup {
    /// Returns the addition of `node`.
    pub fn of_node(node: &NodeId, queues: Table<Figures>) -> Self {
        let mut nodes = Table::<Work, 1_000>::default();
        for (handler, _, Figures { runs, .. }) in queues.iter().filter(|it| it.2.runs.count() > 0) {
            nodes.update(handler, node.as_str(), |it| {
                it.add(Work(runs.count(), micros(runs.sum())));
            });
        }
        Self { queues, nodes, ..Self::default() }
    }

    /// Returns the rollup that starts at `at_ms`, which is empty if its row has another or cannot be read.
    pub fn read(record: Option<&str>, at_ms: u64) -> Self {
        Self::parse(record).or_empty(at_ms)
    }

    fn parse(record: Option<&str>) -> Self {
        record.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    fn or_empty(self, at_ms: u64) -> Self {
        if self.at_ms == at_ms { self } else { Self { at_ms, ..Self::default() } }
    }

    /// Returns `record` with this addition, which is the `nth` of its `writer`.
    ///
    /// Returns `None` if the record already has it, or if the ring has passed its interval. A rollup from
    /// the future is replaced, because a wrong clock has written it.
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
            sum.queues.update(handler, queue, |it| it.add(figures, u64::max));
        }
        for (handler, node, work) in self.nodes.iter() {
            sum.nodes.update(handler, node, |it| it.add(*work));
        }
        sum.is_counted |= self.is_counted;
        self.marks.iter().for_each(|mark| sum.mark(mark.clone()));
        serde_json::to_string(&sum).ok()
    }

    /// Adds a mark if there is room, unless it repeats the last one within a minute.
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
