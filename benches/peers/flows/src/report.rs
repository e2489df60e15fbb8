//! Combines the rounds of each workload into a row of the results.

use meshwork_bench_instruments::median::median;
use serde::Serialize;

use crate::workload::{Measurement, Workload};

/// One measurement of each library.
pub(crate) struct Round {
    pub(crate) meshwork: Measurement,
    pub(crate) dbos: Measurement,
}

#[derive(Serialize)]
pub(crate) struct Row {
    workload: String,
    unit: &'static str,
    #[serde(flatten)]
    value: Comparison,
    server_cpu_ms: Comparison,
}

impl Row {
    pub(crate) fn new(workload: Workload, rounds: &[Round]) -> Self {
        Self {
            workload: workload.to_string(),
            unit: if workload.is_rate() { "per s" } else { "ms" },
            value: Comparison::new(rounds, |it| it.value),
            server_cpu_ms: Comparison::new(rounds, |it| it.server_cpu_ms),
        }
    }
}

#[derive(Serialize)]
struct Comparison {
    meshwork: f64,
    dbos: f64,
    ratio: f64,
}

impl Comparison {
    fn new(rounds: &[Round], figure: fn(&Measurement) -> f64) -> Self {
        Self {
            meshwork: median(rounds.iter().map(|it| figure(&it.meshwork))),
            dbos: median(rounds.iter().map(|it| figure(&it.dbos))),
            ratio: median(rounds.iter().map(|it| figure(&it.meshwork) / figure(&it.dbos))),
        }
    }

    fn cells(&self) -> String {
        format!("{:>10.2}{:>10.2}{:>8.2}", self.meshwork, self.dbos, self.ratio)
    }
}

pub(crate) fn table(rows: &[Row]) -> String {
    let line = |workload: &str, unit: &str, value: &str, cpu: &str| {
        format!("{workload:<15}{unit:<6}{value:>28}{cpu:>32}\n")
    };
    let sides = format!("{:>10}{:>10}{:>8}", "meshwork", "DBOS", "ratio");
    let mut table = line("", "", "", "server CPU in ms");
    table += &line("workload", "unit", &sides, &sides);
    for row in rows {
        table += &line(&row.workload, row.unit, &row.value.cells(), &row.server_cpu_ms.cells());
    }
    table
}
