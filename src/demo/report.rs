//! Summarizes the results of a run as a table or as JSON, and writes the per-job rows for `--out`.

use std::io::{self, Write};
use std::path::Path;

use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};
use serde::Serialize;

use crate::cli::digest::Xxh3Digest;
use crate::cli::text::push;
use crate::demo::ledger::{DigestOutcome, JobEntry, RunLedger, wait_ms};
use crate::demo::tenants::{JobGroup, TenantPlan};
use crate::demo::verify::{ReferenceDigests, Verification};

/// The result of a run. Scripts depend on these field names. Add new fields at the end.
#[derive(Debug, Serialize)]
pub(crate) struct DemoReport {
    pub(crate) nodes: usize,
    pub(crate) jobs: usize,
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
    /// Jobs without an outcome.
    pub(crate) lost: u64,
    /// Jobs with two recorded outcomes.
    pub(crate) duplicates: u64,
    /// The number of starts beyond each job's first.
    pub(crate) reruns: u64,
    pub(crate) requeued: u64,
    pub(crate) steals: u64,
    pub(crate) stolen: u64,
    /// The time from the start of the mesh until every node saw every other.
    pub(crate) converged_ms: Option<f64>,
    /// The time from the first enqueue to the first start of a stolen job.
    pub(crate) first_steal_ms: Option<f64>,
    /// The time from the first enqueue to the last outcome.
    pub(crate) elapsed_ms: Option<f64>,
    /// The fraction of total slot time that jobs spent in simulated I/O.
    pub(crate) efficiency: Option<f64>,
    pub(crate) per_node: Vec<NodeResults>,
    pub(crate) verified: bool,
    pub(crate) slots_per_node: u64,
    pub(crate) work_ms: u64,
    /// Whether latency was emulated. Like `stealing`, this is the value at the start of the run.
    pub(crate) latency: bool,
    pub(crate) stealing: bool,
    /// The most recently killed node.
    pub(crate) killed: Option<String>,
    /// The number of outcomes read from the database because their node was killed before it
    /// reported them.
    pub(crate) looked_up: u64,
    pub(crate) problems: Vec<String>,
    /// The wait times per tenant, with `--tenants`.
    pub(crate) tenants: Option<TenantsReport>,
    /// The number of jobs added with the web page's burst button.
    pub(crate) added: u64,
    /// The number of jobs cancelled from the web page.
    pub(crate) cancelled: u64,
}

/// The small tenant's wait times with and without the large tenant's load.
#[derive(Debug, Serialize)]
pub(crate) struct TenantsReport {
    pub(crate) small_alone: PartReport,
    pub(crate) small_beside: PartReport,
    pub(crate) large: PartReport,
    /// The small tenant's median time to an outcome under load, divided by its median when alone.
    pub(crate) ratio_median: Option<f64>,
    pub(crate) ratio_p99: Option<f64>,
}

/// The times from enqueue to first start and to outcome, for one group of jobs.
#[derive(Debug, Serialize)]
pub(crate) struct PartReport {
    pub(crate) jobs: usize,
    pub(crate) start_ms_median: Option<f64>,
    pub(crate) start_ms_p99: Option<f64>,
    pub(crate) outcome_ms_median: Option<f64>,
    pub(crate) outcome_ms_p99: Option<f64>,
}

/// The results of one node.
#[derive(Debug, Serialize)]
pub(crate) struct NodeResults {
    #[serde(skip)]
    was_killed: bool,
    pub(crate) node: String,
    pub(crate) enqueued: u64,
    pub(crate) ran: u64,
    pub(crate) stolen_in: u64,
    pub(crate) stolen_out: u64,
    /// The median time from a job's enqueue to its first start on this node.
    pub(crate) wait_ms_median: Option<f64>,
    pub(crate) wait_ms_p99: Option<f64>,
}

/// How the run was set up.
#[derive(Clone, Debug)]
pub(crate) struct Conditions {
    pub(crate) names: Vec<String>,
    pub(crate) slots: u64,
    pub(crate) work_ms: u64,
    pub(crate) latency: bool,
    pub(crate) stealing: bool,
    pub(crate) killed: Option<usize>,
    pub(crate) converged_ms: Option<f64>,
    pub(crate) tenants: Option<TenantPlan>,
}

impl PartReport {
    fn new(part: JobGroup, tenants: &TenantPlan, ledger: &RunLedger) -> Self {
        let numbered = ledger.jobs.iter().enumerate();
        let jobs: Vec<_> =
            numbered.filter(|(seq, _)| tenants.part(*seq) == part).map(|(_, job)| job).collect();
        let wait = |wait_us: fn(&JobEntry) -> Option<u64>, percent| {
            let waits = jobs.iter().filter_map(|job| wait_us(job)).collect();
            wait_ms(waits, percent).map(tenths)
        };
        Self {
            jobs: jobs.len(),
            start_ms_median: wait(|job| job.start_after_us, 50),
            start_ms_p99: wait(|job| job.start_after_us, 99),
            outcome_ms_median: wait(|job| job.outcome_after_us, 50),
            outcome_ms_p99: wait(|job| job.outcome_after_us, 99),
        }
    }
}

impl TenantsReport {
    fn new([small_alone, small_beside, large]: [PartReport; 3]) -> Self {
        let ratio = |beside: Option<f64>, alone: Option<f64>| {
            alone
                .filter(|ms| *ms > 0.0)
                .zip(beside)
                .map(|(alone, beside)| hundredths(beside / alone))
        };
        Self {
            ratio_median: ratio(small_beside.outcome_ms_median, small_alone.outcome_ms_median),
            ratio_p99: ratio(small_beside.outcome_ms_p99, small_alone.outcome_ms_p99),
            small_alone,
            small_beside,
            large,
        }
    }

    fn text(&self) -> String {
        let mut table = Table::new();
        table.load_style(NOTHING);
        table.set_header([
            "tenant",
            "jobs",
            "median to start",
            "p99 to start",
            "median to outcome",
            "p99 to outcome",
        ]);
        for (name, part) in [
            ("small, alone", &self.small_alone),
            ("small, beside large", &self.small_beside),
            ("large", &self.large),
        ] {
            table.add_row([
                name.into(),
                grouped(part.jobs as u64),
                milliseconds(part.start_ms_median),
                milliseconds(part.start_ms_p99),
                milliseconds(part.outcome_ms_median),
                milliseconds(part.outcome_ms_p99),
            ]);
        }
        let times = |ratio: Option<f64>| ratio.map_or("-".into(), |ratio| format!("{ratio:.2}"));
        format!(
            "{}\nslowdown of the small tenant under load (enqueue to outcome): median {}, p99 {}\n",
            lines(table),
            times(self.ratio_median),
            times(self.ratio_p99),
        )
    }
}

impl DemoReport {
    pub(crate) fn new(
        conditions: &Conditions,
        ledger: &RunLedger,
        findings: &Verification,
    ) -> Self {
        let node = |(name, node): (&String, &crate::demo::ledger::NodeEntry)| NodeResults {
            was_killed: node.was_killed,
            node: name.clone(),
            enqueued: node.enqueued,
            ran: node.ran,
            stolen_in: node.stolen_in,
            stolen_out: node.stolen_out,
            wait_ms_median: node.wait_ms(50).map(tenths),
            wait_ms_p99: node.wait_ms(99).map(tenths),
        };
        let slots = conditions.slots * conditions.names.len() as u64;
        let elapsed_ms = ledger.elapsed_ms();
        Self {
            nodes: conditions.names.len(),
            jobs: ledger.jobs.len(),
            succeeded: findings.succeeded,
            failed: findings.failed,
            lost: findings.lost,
            duplicates: findings.duplicates,
            reruns: findings.reruns,
            requeued: ledger.requeued,
            steals: ledger.steals,
            stolen: ledger.stolen,
            converged_ms: conditions.converged_ms.map(tenths),
            first_steal_ms: ledger.first_steal_ms().map(tenths),
            elapsed_ms: elapsed_ms.map(tenths),
            efficiency: elapsed_ms.map(|ms| {
                // Count only succeeded jobs, because lost or failed ones may never have reached
                // their simulated I/O.
                let work_ms = findings.succeeded as f64 * conditions.work_ms as f64;
                (work_ms / (ms * slots as f64) * 10_000.0).round() / 10_000.0
            }),
            per_node: conditions.names.iter().zip(&ledger.nodes).map(node).collect(),
            verified: findings.verified(),
            slots_per_node: conditions.slots,
            work_ms: conditions.work_ms,
            latency: conditions.latency,
            stealing: conditions.stealing,
            killed: conditions.killed.map(|node| conditions.names[node].clone()),
            looked_up: ledger.looked_up,
            added: ledger.added,
            cancelled: findings.cancelled,
            problems: findings.problems.clone(),
            tenants: conditions.tenants.map(|tenants| {
                let parts = [JobGroup::Alone, JobGroup::Beside, JobGroup::Flood];
                TenantsReport::new(parts.map(|part| PartReport::new(part, &tenants, ledger)))
            }),
        }
    }

    /// Returns `true` if the run was verified and no job failed or was lost. This decides the exit
    /// status.
    pub(crate) fn is_success(&self) -> bool {
        self.verified && self.failed == 0 && self.lost == 0
    }

    /// Formats the per-node table and the totals.
    pub(crate) fn text(&self) -> String {
        let mut table = Table::new();
        table.load_style(NOTHING);
        table.set_header([
            "region",
            "enqueued",
            "ran",
            "stolen in",
            "stolen out",
            "median wait",
            "p99 wait",
        ]);
        for node in &self.per_node {
            let killed = node.was_killed || self.killed.as_ref() == Some(&node.node);
            table.add_row([
                format!("{}{}", node.node, if killed { " (killed)" } else { "" }),
                grouped(node.enqueued),
                grouped(node.ran),
                grouped(node.stolen_in),
                grouped(node.stolen_out),
                milliseconds(node.wait_ms_median),
                milliseconds(node.wait_ms_p99),
            ]);
        }
        let total = |field: fn(&NodeResults) -> u64| grouped(self.per_node.iter().map(field).sum());
        table.add_row([
            "total".into(),
            total(|node| node.enqueued),
            total(|node| node.ran),
            total(|node| node.stolen_in),
            total(|node| node.stolen_out),
            String::new(),
            String::new(),
        ]);
        let mut text = lines(table);
        let mut line = |words: String| {
            text.push_str(&words);
            text.push('\n');
        };
        line(String::new());
        line(format!(
            "{}: {} succeeded, {} failed, {} lost, {} with two outcomes; {} rerun, {} requeued",
            counted(self.jobs as u64, "job"),
            grouped(self.succeeded),
            grouped(self.failed),
            grouped(self.lost),
            grouped(self.duplicates),
            grouped(self.reruns),
            grouped(self.requeued),
        ));
        if self.added + self.cancelled > 0 {
            line(format!(
                "from the web page: {} added, {} cancelled",
                grouped(self.added),
                grouped(self.cancelled)
            ));
        }
        line(format!(
            "{} moved {}; membership converged in {}, first stolen job started after {}",
            counted(self.steals, "steal"),
            counted(self.stolen, "job"),
            milliseconds(self.converged_ms),
            milliseconds(self.first_steal_ms),
        ));
        line(format!(
            "elapsed {}, {} utilization of {} slots",
            milliseconds(self.elapsed_ms),
            self.efficiency.map_or("-".into(), |e| format!("{:.1} %", e * 100.0)),
            self.slots_per_node * self.nodes as u64,
        ));
        if let Some(tenants) = &self.tenants {
            line(String::new());
            text.push_str(&tenants.text());
        }
        text
    }
}

/// Renders a table with its numeric columns right-aligned.
fn lines(mut table: Table) -> String {
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    let mut text = String::new();
    push(&mut text, &table);
    text
}

fn hundredths(ratio: f64) -> f64 {
    (ratio * 100.0).round() / 100.0
}

fn tenths(ms: f64) -> f64 {
    (ms * 10.0).round() / 10.0
}

fn milliseconds(ms: Option<f64>) -> String {
    match ms {
        None => "-".into(),
        Some(ms) if ms < 10.0 => format!("{ms:.1} ms"),
        Some(ms) => format!("{} ms", grouped(ms.round() as u64)),
    }
}

/// Formats a count with its noun, such as `2 jobs`.
pub(crate) fn counted(n: u64, what: &str) -> String {
    format!("{} {what}{}", grouped(n), if n == 1 { "" } else { "s" })
}

/// Formats a number with thousands separators, such as `1,234,567`.
pub(crate) fn grouped(n: u64) -> String {
    let digits = n.to_string();
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[derive(Serialize)]
struct OutputRow<'a> {
    seq: usize,
    path: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    path_bytes: Option<&'a [u8]>,
    xxh3: Option<Xxh3Digest>,
    bytes: Option<u64>,
    lines: Option<u64>,
    node: Option<&'a str>,
    stolen: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

/// Writes one line of JSON per job. A failed job has an error instead of a digest. A non-UTF-8 path
/// is also written as bytes.
///
/// # Errors
/// Returns any error of `writer`.
pub(crate) fn write_rows<W: Write>(
    writer: &mut W,
    names: &[String],
    ledger: &RunLedger,
    direct: &ReferenceDigests,
) -> io::Result<()> {
    for (seq, job) in ledger.jobs.iter().enumerate() {
        let path: &Path = direct.file(seq);
        let text = path.to_string_lossy();
        let answer = match &job.outcome {
            Some(DigestOutcome::Succeeded(answer)) => Some(answer),
            _ => None,
        };
        let row = OutputRow {
            seq,
            path: &text,
            path_bytes: path.to_str().is_none().then_some(path.as_os_str().as_encoded_bytes()),
            xxh3: answer.map(|a| a.xxh3),
            bytes: answer.map(|a| a.bytes),
            lines: answer.map(|a| a.lines),
            node: job.ran.map(|(node, _)| names[node].as_str()),
            stolen: job.ran.is_some_and(|(_, stolen)| stolen),
            error: match &job.outcome {
                Some(DigestOutcome::Succeeded(_)) => None,
                Some(DigestOutcome::Failed(reason) | DigestOutcome::Garbled(reason)) => {
                    Some(reason)
                }
                Some(DigestOutcome::Cancelled) => Some("cancelled"),
                None => Some("no outcome"),
            },
        };
        serde_json::to_writer(&mut *writer, &row)?;
        writer.write_all(b"\n")?;
    }
    writer.flush()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meshwork_protocol::id::{JobId, NodeId};
    use meshwork_protocol::job::Recorded;

    use super::*;
    use crate::node::control::protocol::ControlJobEvent;

    fn run() -> (Conditions, RunLedger) {
        let names = ["us-east-1", "us-west-2"].map(String::from).to_vec();
        let ids = [0, 1].map(|n| JobId::from_bytes([n; 16]));
        let nodes: Vec<_> = names.iter().map(|n| NodeId::new(n).unwrap()).collect();
        let mut ledger = RunLedger::new(&nodes, ids.to_vec());
        ledger.sent(0, &[0, 1], 0);
        let from = nodes[0].clone();
        ledger.record_event(1, &ControlJobEvent::Stolen { at_us: 1_000, from, jobs: 1 });
        let answer = r#"{"xxh3":"00000000000000ab","bytes":3,"lines":1}"#;
        let ends = [
            Recorded::Succeeded(Arc::from(answer)),
            Recorded::Dead { error: "x: gone".into(), attempts: 1 },
        ];
        for (node, (job, recorded)) in ids.into_iter().zip(ends).enumerate() {
            let (attempt, stolen) = (1, node == 1);
            ledger.record_event(
                node,
                &ControlJobEvent::Started { at_us: 2_040, job, attempt, stolen },
            );
            let (recorded, error, at_us, ran_us) = (Some(recorded), None, 25_000, 1);
            let ended =
                ControlJobEvent::Ended { at_us, job, attempt, stolen, ran_us, recorded, error };
            ledger.record_event(node, &ended);
        }
        let conditions = Conditions {
            names,
            slots: 4,
            work_ms: 20,
            latency: true,
            stealing: true,
            killed: None,
            converged_ms: Some(700.04),
            tenants: None,
        };
        (conditions, ledger)
    }

    #[test]
    fn json_report_has_stable_fields_in_order() {
        let (conditions, ledger) = run();
        let findings = Verification { succeeded: 1, failed: 1, ..Verification::default() };
        let report = DemoReport::new(&conditions, &ledger, &findings);
        assert_eq!(
            serde_json::to_string(&report).unwrap(),
            concat!(
                r#"{"nodes":2,"jobs":2,"succeeded":1,"failed":1,"lost":0,"duplicates":0,"reruns":0,"#,
                r#""requeued":0,"steals":1,"stolen":1,"converged_ms":700.0,"first_steal_ms":2.0,"#,
                r#""elapsed_ms":25.0,"efficiency":0.1,"per_node":["#,
                r#"{"node":"us-east-1","enqueued":2,"ran":1,"stolen_in":0,"stolen_out":1,"wait_ms_median":2.0,"wait_ms_p99":2.0},"#,
                r#"{"node":"us-west-2","enqueued":0,"ran":1,"stolen_in":1,"stolen_out":0,"wait_ms_median":2.0,"wait_ms_p99":2.0}],"#,
                r#""verified":true,"slots_per_node":4,"work_ms":20,"latency":true,"stealing":true,"#,
                r#""killed":null,"looked_up":0,"problems":[],"tenants":null,"added":0,"cancelled":0}"#,
            )
        );
        assert!(!report.is_success(), "a job failed");
    }

    #[test]
    fn text_report_lists_each_node_and_the_totals() {
        let (conditions, ledger) = run();
        let findings = Verification { succeeded: 1, failed: 1, ..Verification::default() };
        let conditions = Conditions { killed: Some(1), ..conditions };
        let text = DemoReport::new(&conditions, &ledger, &findings).text();
        assert_eq!(
            text.lines().map(str::trim_end).collect::<Vec<_>>(),
            [
                " region              enqueued  ran  stolen in  stolen out  median wait  p99 wait",
                " us-east-1                  2    1          0           1       2.0 ms    2.0 ms",
                " us-west-2 (killed)         0    1          1           0       2.0 ms    2.0 ms",
                " total                      2    2          1           1",
                "",
                "2 jobs: 1 succeeded, 1 failed, 0 lost, 0 with two outcomes; 0 rerun, 0 requeued",
                "1 steal moved 1 job; membership converged in 700 ms, first stolen job started after 2.0 ms",
                "elapsed 25 ms, 10.0 % utilization of 8 slots",
            ]
        );
    }

    #[test]
    fn tenant_slowdown_is_the_ratio_of_its_latency_under_load_to_its_latency_alone() {
        let part = |jobs, outcome_ms| PartReport {
            jobs,
            start_ms_median: Some(1.0),
            start_ms_p99: Some(12.0),
            outcome_ms_median: outcome_ms,
            outcome_ms_p99: outcome_ms,
        };
        let parts = [part(1, Some(20.0)), part(1, Some(25.0)), part(100, None)];
        let text = TenantsReport::new(parts).text();
        assert_eq!(
            text.lines().collect::<Vec<_>>(),
            [
                " tenant               jobs  median to start  p99 to start  median to outcome  p99 to outcome",
                " small, alone            1           1.0 ms         12 ms              20 ms           20 ms",
                " small, beside large     1           1.0 ms         12 ms              25 ms           25 ms",
                " large                 100           1.0 ms         12 ms                  -               -",
                "",
                "slowdown of the small tenant under load (enqueue to outcome): median 1.25, p99 1.25",
            ]
        );
    }

    #[test]
    fn output_has_one_row_per_job() {
        let (conditions, ledger) = run();
        let direct = ReferenceDigests::compute(vec!["/nowhere".into()]);
        let mut rows = Vec::new();
        write_rows(&mut rows, &conditions.names, &ledger, &direct).unwrap();
        assert_eq!(
            String::from_utf8(rows).unwrap(),
            concat!(
                r#"{"seq":0,"path":"/nowhere","xxh3":"00000000000000ab","bytes":3,"lines":1,"node":"us-east-1","stolen":false}"#,
                "\n",
                r#"{"seq":1,"path":"/nowhere","xxh3":null,"bytes":null,"lines":null,"node":"us-west-2","stolen":true,"error":"x: gone"}"#,
                "\n",
            )
        );
    }

    #[test]
    fn numbers_are_formatted_with_thousands_separators() {
        for (n, text) in [(0, "0"), (999, "999"), (1_000, "1,000"), (1_234_567, "1,234,567")] {
            assert_eq!(grouped(n), text);
        }
        assert_eq!(
            (counted(1, "job"), counted(2_000, "job")),
            ("1 job".into(), "2,000 jobs".into())
        );
    }
}
