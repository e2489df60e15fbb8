//! Reads the figures of one queue or handler from a rollup, and determines which are unknown.

use serde::Serialize;

use super::rollup::{Figures, OutcomeCounts, PAIRS_MAX, Rollup, TIMED_PAIRS_MAX};
use crate::activity::{Histogram, OTHER};
use crate::time::micros;

/// Filters a history by queue and handler. The default selects all jobs.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "described above")]
pub struct HistoryFilter {
    pub queue: Option<String>,
    pub handler: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct HistoryPoint {
    at_ms: u64,
    succeeded: u64,
    failed: u64,
    /// Whether `succeeded` and `failed` are exact. If not, they are lower bounds.
    complete: bool,
    due: Option<u64>,
    wait_p50_ms: Option<f64>,
    wait_p99_ms: Option<f64>,
    run_p50_ms: Option<f64>,
    run_p99_ms: Option<f64>,
}

fn admits(wanted: Option<&str>, name: &str) -> bool {
    wanted.is_none_or(|it| it == name)
}

impl HistoryFilter {
    pub(super) fn admits(&self, (handler, queue): (&str, &str)) -> bool {
        admits(self.handler.as_deref(), handler) && admits(self.queue.as_deref(), queue)
    }

    /// Returns `true` if the names identify an overflow row that may count both selected and
    /// unselected jobs.
    fn is_mixed(&self, (handler, queue): (&str, &str)) -> bool {
        let may_admit = handler == OTHER || admits(self.handler.as_deref(), handler);
        queue == OTHER && may_admit && !self.admits((handler, queue))
    }

    /// Iterates over the rows of `rollup` that count only selected jobs.
    pub(super) fn of<'a>(
        &self,
        rollup: &'a Rollup,
    ) -> impl Iterator<Item = (&'a str, &'a str, &'a Figures)> {
        rollup.queues.iter().filter(move |it| self.admits((it.0, it.1)))
    }

    /// Returns the outcome counts of each (handler, queue) pair that was merged into a mixed row
    /// (see `is_mixed`). Includes pairs that the filter does not select.
    pub(super) fn parts<'a>(&self, rollup: &'a Rollup) -> Vec<((&'a str, &'a str), OutcomeCounts)> {
        let is_part = |names: (&str, &str)| {
            !self.is_mixed(names)
                && self.is_mixed(rollup.queues.row_key(names.0, names.1, TIMED_PAIRS_MAX))
        };
        rollup.folded.iter().map(|it| ((it.0, it.1), *it.2)).filter(|it| is_part(it.0)).collect()
    }

    pub(super) fn point(&self, rollup: &Rollup) -> HistoryPoint {
        let (mut own, mut mixed) = (Figures::default(), Figures::default());
        self.of(rollup).for_each(|(.., figures)| own.add(figures));
        if rollup.queues.pairs() > TIMED_PAIRS_MAX {
            let rows = rollup.queues.iter().filter(|it| self.is_mixed((it.0, it.1)));
            rows.for_each(|(.., figures)| mixed.add(figures));
        }
        let (mut outcomes, mut explained, mut is_timed) =
            (own.outcomes(), OutcomeCounts::default(), true);
        for (names, part) in self.parts(rollup) {
            explained.add(part);
            if self.admits(names) {
                outcomes.add(part);
                is_timed = false;
            }
        }
        let is_explained = explained == mixed.outcomes();
        let ms = |times: &Histogram, share| {
            times
                .quantile(share)
                .filter(|_| is_timed && is_explained)
                .map(|it| micros(it) as f64 / 1e3)
        };
        HistoryPoint {
            at_ms: rollup.at_ms,
            succeeded: outcomes.0,
            failed: outcomes.1,
            complete: is_explained && rollup.is_recorded(),
            due: self.peak(rollup, own.due, mixed.due),
            wait_p50_ms: ms(&own.waits, 0.5),
            wait_p99_ms: ms(&own.waits, 0.99),
            run_p50_ms: ms(&own.runs, 0.5),
            run_p99_ms: ms(&own.runs, 0.99),
        }
    }

    /// Returns the peak backlog of the selected jobs, if known. `own` is the highest backlog of any
    /// selected row. `mixed` is the highest backlog of any overflow row that may also count other
    /// jobs.
    fn peak(&self, rollup: &Rollup, own: u64, mixed: u64) -> Option<u64> {
        let [handler, queue] =
            [&self.handler, &self.queue].map(|it| it.as_deref().unwrap_or_default());
        let peak = own.max(rollup.peaks.get(handler, queue).copied().unwrap_or(0));
        let has_all_peaks = (1..PAIRS_MAX).contains(&rollup.peaks.pairs());
        (rollup.is_counted && (peak > 0 || mixed == 0 || has_all_peaks)).then_some(peak)
    }
}
