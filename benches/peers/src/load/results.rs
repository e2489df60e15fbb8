//! Collects the figures of all rounds, and prints their medians.

use std::fmt;

use meshwork_bench_instruments::median::median;
use meshwork_peers_driver::load::{Figure, Figures, Workload};
use serde::Serialize;

use super::cases::{Case, Side, name};

/// Each figure's heading and number of decimals.
const COLUMNS: [(Figure, &str, usize); 9] = [
    (Figure::JobsPerS, "jobs/s", 0),
    (Figure::ServerCpuUs, "CPU µs/job", 0),
    (Figure::WalBytes, "WAL B/job", 0),
    (Figure::MedianStartMs, "start ms", 1),
    (Figure::RoundTrips, "trips/job", 2),
    (Figure::Connections, "conns/node", 1),
    (Figure::CommitsPerS, "commits/s", 0),
    (Figure::WalFlushes, "flushes/1000", 0),
    (Figure::MemoryMib, "memory MiB", 1),
];

/// The measured figures of one library for one workload at one size.
#[derive(Serialize)]
pub(super) struct Row {
    #[serde(flatten)]
    case: Case,
    side: Side,
    figures: Figures,
}

/// The measurements of a run, in the order in which they were taken.
#[derive(Default)]
pub(super) struct Results(Vec<Row>);

impl Results {
    pub(super) fn add(&mut self, case: Case, side: Side, figures: Figures) {
        self.0.push(Row { case, side, figures });
    }

    /// Records a round that failed or timed out, as a row without figures.
    pub(super) fn add_failure(&mut self, case: Case, side: Side) {
        self.add(case, side, Figures::new());
    }

    fn rounds(&self, case: Case, side: Side) -> impl Iterator<Item = &Figures> {
        let rows = self.0.iter().filter(move |row| row.case == case && row.side == side);
        rows.map(|row| &row.figures)
    }

    /// Returns the median of a figure over the rounds, if it was measured.
    pub(super) fn get(&self, case: Case, side: Side, figure: Figure) -> Option<f64> {
        let values = self.rounds(case, side).filter_map(|figures| figures.get(&figure).copied());
        Some(median(values)).filter(|median| !median.is_nan())
    }

    /// Returns the measured cases of `workload`, smallest first.
    pub(super) fn cases(&self, workload: Workload) -> Vec<Case> {
        let cases = self.0.iter().map(|row| row.case);
        let mut cases: Vec<_> = cases.filter(|case| case.workload == workload).collect();
        cases.sort_by_key(|case| (case.nodes, case.jobs));
        cases.dedup();
        cases
    }

    /// Returns one row of medians for each case and side.
    pub(super) fn medians(&self) -> Vec<Row> {
        let mut rows: Vec<Row> = Vec::new();
        for &Row { case, side, .. } in &self.0 {
            if !rows.iter().any(|row| row.case == case && row.side == side) {
                let medians =
                    COLUMNS.iter().filter_map(|&(it, ..)| Some((it, self.get(case, side, it)?)));
                rows.push(Row { case, side, figures: medians.collect() });
            }
        }
        rows
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for rows in self.medians().chunk_by(|a, b| a.case.workload == b.case.workload) {
            let first = &rows[0];
            let columns = COLUMNS
                .iter()
                .filter(|column| rows.iter().any(|row| row.figures.contains_key(&column.0)));
            write!(f, "\n{:<20}{:>6}{:>10}", name(&first.case.workload), "nodes", "jobs")?;
            for (_, heading, _) in columns.clone() {
                write!(f, "{heading:>14}")?;
            }
            for Row { case, side, figures } in rows {
                write!(f, "\n  {:<18}{:>6}{:>10}", name(side), case.nodes, case.jobs)?;
                for &(figure, _, decimals) in columns.clone() {
                    match figures.get(&figure) {
                        Some(value) => write!(f, "{value:>14.decimals$}")?,
                        None => write!(f, "{:>14}", "-")?,
                    }
                }
                let failed = self.rounds(*case, *side).filter(|round| round.is_empty()).count();
                if failed > 0 {
                    let rounds = self.rounds(*case, *side).count();
                    write!(f, "  FAILED in {failed} of {rounds} rounds")?;
                }
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

/// Formats the figures of one measurement for the progress log.
pub(super) fn summary(figures: &Figures) -> String {
    let parts = COLUMNS.iter().filter_map(|&(figure, heading, decimals)| {
        Some(format!("{:.decimals$} {heading}", figures.get(&figure)?))
    });
    parts.collect::<Vec<_>>().join(", ")
}
