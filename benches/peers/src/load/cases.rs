//! Selects the measurements of a run, and the libraries that take part in each.

use std::fmt;

use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};
use meshwork_peers_driver::load::Workload;
use serde::Serialize;

/// A library with its settings.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Side {
    Meshwork,
    Baseline,
    Graphile,
    GraphileUnbatched,
    River,
    Awa,
}

impl Side {
    /// The libraries that a default run measures.
    pub(super) const ALL: [Self; 5] =
        [Self::Meshwork, Self::Graphile, Self::GraphileUnbatched, Self::River, Self::Awa];
    pub(super) const PEERS: [Self; 4] =
        [Self::Graphile, Self::GraphileUnbatched, Self::River, Self::Awa];

    /// Returns whether this side takes part in `case`.
    pub(super) fn runs(self, case: Case) -> bool {
        use Workload::{
            Backlog, Latency, NoOp, PlainInsert, Single, SingleTrips, Sql, SqlTrips, Transactions,
        };
        match (self, case.workload) {
            (Self::Meshwork | Self::Baseline, _) | (_, Single | SingleTrips) => true,
            (Self::GraphileUnbatched, workload) => matches!(workload, Sql | SqlTrips),
            (_, Backlog | Latency | NoOp) => true,
            (Self::Graphile, Sql | SqlTrips | Transactions | PlainInsert) => true,
            _ => false,
        }
    }
}

/// A workload at one size.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
pub(super) struct Case {
    pub(super) workload: Workload,
    pub(super) nodes: usize,
    pub(super) jobs: usize,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} nodes, {} jobs", name(&self.workload), self.nodes, self.jobs)
    }
}

/// The options that select the cases.
#[derive(Args)]
pub(super) struct Selection {
    /// The workloads to run. Defaults to all but the slow ones. `transactions` and `snapshot`
    /// include their controls.
    #[arg(long, value_delimiter = ',', value_name = "WORKLOAD")]
    only: Vec<Workload>,
    /// Also run the slow workloads, `snapshot` and `memory`.
    #[arg(long, conflicts_with = "only")]
    slow: bool,
    /// The numbers of nodes. Defaults to 4,16,32,64 for `backlog` and `latency`, 1 for `no-op` and
    /// `memory`, and 4 for the other workloads.
    #[arg(long, value_delimiter = ',', value_parser = positive())]
    nodes: Vec<usize>,
    /// Sizes each workload that is not slow to take about this long.
    #[arg(long, default_value_t = 7.0)]
    seconds: f64,
    /// The number of jobs in `snapshot`.
    #[arg(long, default_value_t = 500_000, value_parser = positive())]
    snapshot_jobs: usize,
    /// The queue lengths in `memory`.
    #[arg(long, value_delimiter = ',', default_value = "1000000,10000000", value_parser = positive())]
    queued: Vec<usize>,
}

impl Selection {
    pub(super) fn cases(&self) -> Vec<Case> {
        let mut cases = Vec::new();
        for &workload in Workload::value_variants().iter().filter(|&&it| self.includes(it)) {
            let nodes: &[usize] = match workload {
                _ if !self.nodes.is_empty() => &self.nodes,
                Workload::Backlog | Workload::Latency => &[4, 16, 32, 64],
                Workload::NoOp | Workload::Memory => &[1],
                _ => &[4],
            };
            for &nodes in nodes {
                let sizes = match workload {
                    Workload::Snapshot | Workload::NoSnapshot => vec![self.snapshot_jobs],
                    Workload::Memory => self.queued.clone(),
                    _ => vec![workload.jobs(nodes, self.seconds)],
                };
                cases.extend(sizes.into_iter().map(|jobs| Case { workload, nodes, jobs }));
            }
        }
        cases
    }

    fn includes(&self, workload: Workload) -> bool {
        if self.only.is_empty() {
            return self.slow || !workload.is_slow();
        }
        self.only.iter().any(|&chosen| chosen == workload || control(chosen) == Some(workload))
    }
}

/// Returns the workload that `workload` is compared with.
pub(super) fn control(workload: Workload) -> Option<Workload> {
    match workload {
        Workload::Transactions => Some(Workload::PlainInsert),
        Workload::Snapshot => Some(Workload::NoSnapshot),
        _ => None,
    }
}

/// Returns the name that `value` has on the command line.
pub(super) fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

fn positive() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..)
}
