//! Sums the figures of each handler over a period.

use std::time::Duration;

use indexmap::IndexMap;
use serde::Serialize;

use super::rollup::{Figures, OutcomeCounts, Rollup};
use super::selection::HistoryFilter;
use crate::sort::IntoSorted;
use crate::time::micros;

#[derive(Debug, Serialize)]
pub(super) struct HandlerFigures {
    handler: String,
    succeeded: u64,
    failed: u64,
    wait_p99_ms: Option<f64>,
    run_p50_ms: Option<f64>,
    run_p99_ms: Option<f64>,
    run_total_ms: Option<f64>,
}

impl HandlerFigures {
    /// Summarizes one handler. `untimed` counts its attempts for which no wait and run times were
    /// kept. If there are any, all times in the summary are `None`.
    fn new(handler: &str, timed: &Figures, untimed: OutcomeCounts) -> Self {
        let mut outcomes = timed.outcomes();
        outcomes.add(untimed);
        let ms = |time: Option<Duration>| {
            time.filter(|_| untimed == OutcomeCounts::default()).map(|it| micros(it) as f64 / 1e3)
        };
        Self {
            handler: handler.into(),
            succeeded: outcomes.0,
            failed: outcomes.1,
            wait_p99_ms: ms(timed.waits.quantile(0.99)),
            run_p50_ms: ms(timed.runs.quantile(0.5)),
            run_p99_ms: ms(timed.runs.quantile(0.99)),
            run_total_ms: ms((timed.runs.count() > 0).then(|| timed.runs.sum())),
        }
    }
}

/// Returns each handler's figures, sorted by name, for one queue or for all queues.
pub(super) fn by_handler(rollups: &[Rollup], queue: Option<String>) -> Vec<HandlerFigures> {
    let selection = HistoryFilter { queue, handler: None };
    let mut sums = IndexMap::<&str, (Figures, OutcomeCounts)>::new();
    for rollup in rollups {
        for (handler, _, figures) in selection.of(rollup) {
            sums.entry(handler).or_default().0.add(figures);
        }
        for (names, part) in selection.parts(rollup).into_iter().filter(|it| selection.admits(it.0))
        {
            sums.entry(names.0).or_default().1.add(part);
        }
    }
    sums.into_sorted()
        .into_iter()
        .map(|(handler, (timed, untimed))| HandlerFigures::new(handler, &timed, untimed))
        .collect()
}
