//! Plots a run, as separate SVG files for `--svg` and as a self-contained HTML page for `--report`.

use std::fs;

use crate::cli::args::DemoArgs;
use crate::cli::plot::{Axis, Curve, Plot, heading, image, text};
use crate::demo::ledger::{NodeEntry, RunLedger};
use crate::demo::regions::REGIONS;
use crate::demo::report::{DemoReport, grouped};

/// The opening text of every HTML report.
pub(super) const REPORT_START: &str =
    "<!doctype html>\n<html lang=\"en\" data-meshwork=\"report\">";
/// The files of `--svg`.
pub(super) const FILES: [&str; 3] = ["slots.svg", "steals.svg", "waits.svg"];
/// The number of time buckets into which a run is divided.
const BUCKETS: usize = 120;

/// Writes the plots requested by `--svg` and `--report`. An error names the flag.
pub(super) fn write(
    args: &DemoArgs,
    report: &DemoReport,
    ledger: &RunLedger,
) -> Result<(), String> {
    let plots = || [slots(report, ledger), steals(ledger), waits(report, ledger)];
    if let Some(folder) = &args.svg {
        for (path, plot) in FILES.map(|name| folder.join(name)).iter().zip(plots()) {
            fs::write(path, plot).map_err(|e| format!("--svg: {}: {e}", path.display()))?;
        }
    }
    let Some(path) = &args.report else { return Ok(()) };
    fs::write(path, page(report, &plots()))
        .map_err(|e| format!("--report: {}: {e}", path.display()))
}

fn page(report: &DemoReport, plots: &[String]) -> String {
    format!(
        "{REPORT_START}
<meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">
<title>meshwork demo report</title>
<style>
  :root {{ color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif }}
  body {{ max-width: 100rem; margin: auto; padding: 1rem }} pre {{ overflow-x: auto }}
  main {{ display: grid; grid-template-columns: repeat(auto-fit, minmax(min(100%, 26rem), 1fr)) }}
</style>
<h1>Demo report: {}</h1>
<p>Dashed lines show the theoretical best case: all jobs are available at the start, no slot is ever idle,
and there is no overhead.
<main>\n{}</main>\n<pre>\n{}</pre>\n</html>\n",
        if report.verified { "verified" } else { "NOT verified" },
        plots.concat(),
        report.text(),
    )
}

/// Returns the indexes and names of the regions that have nodes.
fn regions(ledger: &RunLedger) -> impl Iterator<Item = (usize, &'static str)> {
    REGIONS.into_iter().enumerate().take(ledger.nodes.len())
}

fn nodes_of(ledger: &RunLedger, region: usize) -> impl Iterator<Item = &NodeEntry> {
    ledger.nodes.iter().skip(region).step_by(REGIONS.len())
}

/// Returns the total number of slots, and the minimum time in which they can do the work, in
/// milliseconds.
fn bound(report: &DemoReport) -> (f64, f64) {
    let slots = report.slots_per_node * report.nodes as u64;
    (slots as f64, (report.succeeded.div_ceil(slots) * report.work_ms) as f64)
}

/// Spreads an interval over buckets of length `bucket_us`. Each bucket grows by the fraction of its
/// length that the interval covers.
fn spread(buckets: &mut [f64], bucket_us: u64, (from_us, to_us): (u64, u64)) {
    for bucket in from_us / bucket_us..to_us.div_ceil(bucket_us) {
        let within = to_us.min((bucket + 1) * bucket_us) - from_us.max(bucket * bucket_us);
        buckets[bucket as usize] += within as f64 / bucket_us as f64;
    }
}

fn slots(report: &DemoReport, ledger: &RunLedger) -> String {
    const TITLE: &str = "Slots in use, stacked by region";
    let ends = ledger.nodes.iter().flat_map(|node| &node.runs_us).map(|(_, end)| *end);
    let bucket_us = ends.max().unwrap_or(0) / BUCKETS as u64 + 1;
    let ms = |bucket: usize| (bucket as f64 + 0.5) * bucket_us as f64 / 1e3;
    let (slots, bound_ms) = bound(report);
    let mut plot = Plot::new(TITLE, Axis::up_to(ms(BUCKETS), " ms"), Axis::up_to(slots * 1.05, ""));
    let mut used = [0.0; BUCKETS];
    for (region, name) in regions(ledger) {
        let below = used;
        for run in nodes_of(ledger, region).flat_map(|node| &node.runs_us) {
            spread(&mut used, bucket_us, *run);
        }
        let outline = used.into_iter().enumerate().chain(below.into_iter().enumerate().rev());
        let outline: Curve = outline.map(|(bucket, slots)| (ms(bucket), slots)).collect();
        plot.curve(&format!("area c{region}"), &outline);
        plot.name(&format!("c{region}"), name);
    }
    plot.curve("bound", &[(0.0, slots), (bound_ms, slots), (bound_ms, 0.0)]);
    plot.name("bound", &format!("ideal: {} ms", grouped(bound_ms as u64)));
    image(TITLE, &[plot.svg])
}

fn steals(ledger: &RunLedger) -> String {
    const TITLE: &str = "Jobs stolen (row: victim, column: thief)";
    let mut stolen = [[0; REGIONS.len()]; REGIONS.len()];
    for (&(victim, thief), jobs) in &ledger.stolen_between {
        stolen[victim % REGIONS.len()][thief % REGIONS.len()] += jobs;
    }
    let most = stolen.as_flattened().iter().copied().fold(1, u64::max) as f64;
    let (x, y) = (|at: usize| 150.0 + 78.0 * at as f64, |at: usize| 72.0 + 48.0 * at as f64);
    let mut svg = heading(TITLE);
    for (row, name) in regions(ledger) {
        svg += &text((105.0, y(row) + 4.0), "end", name);
        svg += &text(
            (x(row), y(regions(ledger).count()) - 6.0 + 14.0 * (row % 2) as f64),
            "middle",
            name,
        );
        for (column, _) in regions(ledger) {
            let (jobs, x, y) = (stolen[row][column], x(column), y(row));
            svg += &format!(
                "<rect class=\"c0\" x=\"{}\" y=\"{}\" width=\"76\" height=\"46\" opacity=\"{:.2}\"/>",
                x - 38.0,
                y - 23.0,
                0.06 + 0.5 * jobs as f64 / most,
            );
            svg += &text((x, y + 4.0), "middle", &grouped(jobs));
        }
    }
    image(TITLE, &[svg])
}

fn waits(report: &DemoReport, ledger: &RunLedger) -> String {
    const TITLE: &str = "Cumulative distribution of wait times, by region";
    let longest_us = ledger.nodes.iter().flat_map(|node| &node.waits_us).copied().fold(0, u64::max);
    let (_, bound_ms) = bound(report);
    let x = Axis::up_to(bound_ms.max(longest_us as f64 / 1e3), " ms");
    let mut plot = Plot::new(TITLE, x, Axis::up_to(100.0, " %"));
    for (region, name) in regions(ledger) {
        let mut waits: Vec<_> = nodes_of(ledger, region).flat_map(|node| &node.waits_us).collect();
        waits.sort_unstable();
        let percent = |nth: usize| 100.0 * (nth + 1) as f64 / waits.len() as f64;
        let curve = waits.iter().enumerate().map(|(nth, us)| (**us as f64 / 1e3, percent(nth)));
        plot.curve(&format!("c{region}"), &curve.collect::<Curve>());
        plot.name(&format!("c{region}"), name);
    }
    plot.curve("bound", &[(0.0, 0.0), (bound_ms, 100.0)]);
    plot.name("bound", "ideal, all jobs");
    image(TITLE, &[plot.svg])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_is_split_proportionally_across_time_buckets() {
        let mut buckets = [0.0; 4];
        for run in [(50, 225), (100, 200), (310, 310)] {
            spread(&mut buckets, 100, run);
        }
        assert_eq!(buckets, [0.5, 2.0, 0.25, 0.0]);
    }
}
