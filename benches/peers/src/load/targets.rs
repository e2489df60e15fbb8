//! Compares meshwork's figures with its targets.

use std::fmt;

use meshwork_peers_driver::load::Figure::{
    self, Connections, JobsPerS, MedianStartMs, MemoryMib, RoundTrips, ServerCpuUs, WalFlushes,
};
use meshwork_peers_driver::load::{Workload, capacity};
use serde::Serialize;

use self::Bound::{AtLeast, AtMost};
use super::cases::{Case, Side, control, name};
use super::results::Results;

/// For single enqueues, another library's CPU time is compared with meshwork's only if that
/// library's median time from enqueue to start is within this limit.
const PROMPT_START_MS: f64 = 10.0;
/// The share of its slots' maximum throughput at which meshwork meets its throughput target, even
/// if another library is faster.
const CAPACITY_SHARE: f64 = 0.92;

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

#[derive(Serialize)]
struct Target {
    figure: String,
    /// `None` if the run lacks a measurement that the figure needs.
    reached: Option<f64>,
    target: Bound,
    is_met: Option<bool>,
}

/// The targets of the workloads that were run.
#[derive(Default, Serialize)]
pub(super) struct Targets(Vec<Target>);

pub(super) fn evaluate(results: &Results) -> Targets {
    let mut evaluation = Evaluation { results, targets: Targets::default() };
    evaluation.backlogs();
    evaluation.single_enqueues();
    evaluation.no_op();
    evaluation.against_control(Workload::Transactions, WalFlushes, "WAL flushes", AtMost(1.5));
    evaluation.against_control(Workload::Snapshot, JobsPerS, "final jobs/s", AtLeast(0.7));
    evaluation.resources();
    evaluation.targets
}

struct Evaluation<'a> {
    results: &'a Results,
    targets: Targets,
}

impl Evaluation<'_> {
    fn backlogs(&mut self) {
        let cases = self.results.cases(Workload::Backlog);
        for &case in &cases {
            let ratio = self.ratio(case, ServerCpuUs, &Side::PEERS);
            self.add(case, "CPU / best peer's", ratio, AtMost(0.7));
        }
        if let [first, .., last] = cases[..] {
            let ratio = divide(self.ours(last, ServerCpuUs), self.ours(first, ServerCpuUs));
            self.add(last, &format!("CPU / CPU at {} nodes", first.nodes), ratio, AtMost(1.3));
        }
        for case in cases.into_iter().chain(self.results.cases(Workload::Latency)) {
            let enough = CAPACITY_SHARE * capacity(case.nodes);
            let bar = self.best(case, JobsPerS, &Side::PEERS).unwrap_or(enough).min(enough);
            let ratio = divide(self.ours(case, JobsPerS), Some(bar));
            self.add(case, "jobs/s / min(best peer's, 92 % of capacity)", ratio, AtLeast(1.0));
        }
    }

    fn single_enqueues(&mut self) {
        for case in self.results.cases(Workload::SingleTrips) {
            self.add(case, "round trips per job", self.ours(case, RoundTrips), AtMost(2.5));
        }
        for case in self.results.cases(Workload::Single) {
            let mut prompt = Side::PEERS.to_vec();
            prompt.retain(|&side| {
                self.results.get(case, side, MedianStartMs).is_some_and(|ms| ms <= PROMPT_START_MS)
            });
            let ratio = self.ratio(case, ServerCpuUs, &prompt);
            self.add(case, "CPU / best peer's that starts within 10 ms", ratio, AtMost(0.25));
            let ratio = self.ratio(case, MedianStartMs, &[Side::Baseline]);
            self.add(case, "median start / that of --baseline", ratio, AtMost(1.0));
        }
        for case in self.results.cases(Workload::Sql) {
            let ratio = self.ratio(case, ServerCpuUs, &[Side::Graphile, Side::GraphileUnbatched]);
            self.add(case, "CPU / graphile_worker's best", ratio, AtMost(0.3));
            let start = self.ours(case, MedianStartMs);
            self.add(case, "median start in ms", start, AtMost(PROMPT_START_MS));
        }
    }

    fn no_op(&mut self) {
        for case in self.results.cases(Workload::NoOp) {
            for (peer, least) in [(Side::Graphile, 1.5), (Side::River, 1.0), (Side::Awa, 1.0)] {
                let ratio = self.ratio(case, JobsPerS, &[peer]);
                self.add(case, &format!("jobs/s / {}'s", name(&peer)), ratio, AtLeast(least));
            }
        }
    }

    fn against_control(&mut self, workload: Workload, figure: Figure, label: &str, bound: Bound) {
        let Some(control) = control(workload) else { return };
        for case in self.results.cases(workload) {
            let without = self.ours(Case { workload: control, ..case }, figure);
            let ratio = divide(self.ours(case, figure), without);
            self.add(case, &format!("{label} / {}", name(&control)), ratio, bound);
        }
    }

    fn resources(&mut self) {
        let workloads =
            [Workload::Backlog, Workload::Latency, Workload::Single, Workload::Sql, Workload::NoOp];
        let cases = workloads.into_iter().flat_map(|workload| self.results.cases(workload));
        let connections = cases.filter_map(|case| Some((case, self.ours(case, Connections)?)));
        if let Some((case, most)) = connections.max_by(|a, b| a.1.total_cmp(&b.1)) {
            self.add(case, "connections per node, highest of the run", Some(most), AtMost(3.0));
        }
        for cases in self.results.cases(Workload::Memory).chunk_by(|a, b| a.nodes == b.nodes) {
            if let [short, .., long] = *cases {
                let ratio = divide(self.ours(long, MemoryMib), self.ours(short, MemoryMib));
                let label = format!("change from {} to {} jobs, in %", short.jobs, long.jobs);
                let change = ratio.map(|ratio| (ratio - 1.0).abs() * 100.0);
                self.add(long, &label, change, AtMost(10.0));
            }
        }
    }

    fn ours(&self, case: Case, figure: Figure) -> Option<f64> {
        self.results.get(case, Side::Meshwork, figure)
    }

    /// Returns the highest throughput, or the lowest cost, among `sides`.
    fn best(&self, case: Case, figure: Figure, sides: &[Side]) -> Option<f64> {
        let values = sides.iter().filter_map(|&side| self.results.get(case, side, figure));
        values.reduce(if figure == JobsPerS { f64::max } else { f64::min })
    }

    fn ratio(&self, case: Case, figure: Figure, sides: &[Side]) -> Option<f64> {
        divide(self.ours(case, figure), self.best(case, figure, sides))
    }

    fn add(&mut self, case: Case, label: &str, reached: Option<f64>, target: Bound) {
        let is_met = reached.map(|reached| match target {
            AtMost(most) => reached <= most,
            AtLeast(least) => reached >= least,
        });
        let figure = format!("{} on {}: {label}", name(&case.workload), case.nodes);
        self.targets.0.push(Target { figure, reached, target, is_met });
    }
}

fn divide(dividend: Option<f64>, divisor: Option<f64>) -> Option<f64> {
    Some(dividend? / divisor?)
}

impl fmt::Display for Targets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<62}{:>8}  target", "meshwork, by workload and number of nodes", "reached")?;
        for Target { figure, reached, target, is_met } in &self.0 {
            let reached = reached.map_or_else(|| "-".to_owned(), |value| format!("{value:.2}"));
            let target = match target {
                AtMost(most) => format!("at most {most}"),
                AtLeast(least) => format!("at least {least}"),
            };
            let verdict = is_met.map_or("not measured", |it| if it { "met" } else { "MISSED" });
            writeln!(f, "  {figure:<60}{reached:>8}  {target:<14}{verdict}")?;
        }
        Ok(())
    }
}
