//! Turns the rollups of a period into the data series that charts display.

use std::collections::BTreeSet;

use indexmap::{IndexMap, IndexSet};
use serde::Serialize;

use super::handlers::{HandlerFigures, by_handler};
use super::period::Period;
use super::rollup::{Mark, MarkKind, Rollup, RunTotals};
use super::selection::{HistoryFilter, HistoryPoint};
use super::slowdown::{Slowdown, slowdowns};
use crate::sort::{CollectOrdered, IntoSorted, OrderBy};

/// The maximum number of nodes in a chart. More lines would be hard to distinguish.
const NODES_MAX: usize = 6;

/// The body of `GET /api/v1/history`, whose fields the OpenAPI file describes.
#[derive(Debug, Serialize)]
pub struct History {
    now_ms: u64,
    step_ms: u64,
    points: Vec<HistoryPoint>,
    nodes: Vec<NodeLine>,
    marks: Vec<Mark>,
    slowdowns: Vec<Slowdown>,
    queues: BTreeSet<String>,
    handlers: BTreeSet<String>,
    by_handler: Vec<HandlerFigures>,
}

#[derive(Debug, Serialize)]
struct NodeLine {
    node: String,
    run_mean_ms: Vec<Option<f64>>,
}

impl History {
    /// Builds the history from `rollups`, one for each of the period's [starts](Period::starts).
    pub fn new(now_ms: u64, period: Period, rollups: &[Rollup], selection: &HistoryFilter) -> Self {
        let all = || rollups.iter().flat_map(Rollup::names);
        let selected: IndexSet<_> =
            all().filter(|it| selection.admits(*it)).map(|it| it.0).collect();
        let mut marks: Vec<_> = rollups.iter().flat_map(|it| it.marks.clone()).collect();
        marks.order_by_key(|mark| mark.at_ms);
        for mark in marks.iter_mut().filter(|it| it.kind == MarkKind::Job) {
            mark.kind = MarkKind::Action;
        }
        Self {
            now_ms,
            step_ms: period.step_ms(),
            points: rollups.iter().map(|rollup| selection.point(rollup)).collect(),
            nodes: slowest_nodes(rollups, &selected),
            marks,
            slowdowns: slowdowns(rollups, |handler| selected.contains(handler)),
            queues: all().map(|it| it.1.into()).collect_ordered(),
            handlers: all().map(|it| it.0.into()).collect_ordered(),
            by_handler: by_handler(rollups, selection.queue.clone()),
        }
    }
}

/// Returns the chart lines of the nodes whose most recent mean run time is highest, sorted by node
/// name.
fn slowest_nodes(rollups: &[Rollup], handlers: &IndexSet<&str>) -> Vec<NodeLine> {
    let mut nodes = IndexMap::new();
    for (nth, rollup) in rollups.iter().enumerate() {
        for (_, node, work) in rollup.nodes.iter().filter(|it| handlers.contains(it.0)) {
            nodes.entry(node).or_insert_with(|| vec![RunTotals::default(); rollups.len()])[nth]
                .add(*work);
        }
    }
    let line = |(node, work): (&str, Vec<RunTotals>)| NodeLine {
        node: node.into(),
        run_mean_ms: work.into_iter().map(RunTotals::mean_ms).collect(),
    };
    let mut lines: Vec<_> = nodes.into_sorted().into_iter().map(line).collect();
    let latest = |line: &NodeLine| line.run_mean_ms.iter().rev().find_map(|ms| *ms).unwrap_or(0.0);
    lines.order_by(|a, b| latest(b).total_cmp(&latest(a)));
    lines.truncate(NODES_MAX);
    lines.order_by(|a, b| a.node.cmp(&b.node));
    lines
}
