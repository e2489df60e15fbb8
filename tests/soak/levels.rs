//! Checks that sizes and latencies level off, by comparing the last quarter of the run with the second.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::audit::histories;
use crate::ledger::{Action, Entry, Event, OrderScenario};

const GROWTH_MAX: f64 = 1.2;
/// The time until the store's size levels off. Actors' messages are kept for 10 minutes, and
/// pruning and autovacuum each take up to a minute more.
pub(crate) const WARM_UP: Duration = Duration::from_secs(12 * 60);
/// Smaller tables and indexes are not checked, because the timing of one vacuum changes their size
/// by over 20 %.
const SMALL_KIB: f64 = 256.0;
/// Tables with fewer rows are not checked, because one outage's backlog, or the names of newly
/// deployed nodes, change their row count by over 20 %.
const FEW_ROWS: f64 = 100.0;

type Quarters = [Vec<f64>; 4];

/// Prints the table of figures, and returns a problem for each that grew too much.
pub(crate) fn check(entries: &[Entry], began_ms: u64, quarter: Duration) -> Vec<String> {
    let series = series(entries, began_ms, quarter);
    let baselines = [10, 50].map(|percent| percentiles(&series["latency baseline"], percent));
    let slowdown = baselines.iter().map(|ms| ms[3] / ms[1]).fold(1.0, f64::max);
    let mut problems = Vec::new();
    println!(
        "\n| {:<50} |       1st |       2nd |       3rd |       4th | 4th/2nd |   limit |",
        "figure, by quarter"
    );
    println!("|---|--:|--:|--:|--:|--:|--:|");
    let mut row = |name: &str, figures: [f64; 4], limit: Option<f64>| {
        let ratio = figures[3] / figures[1];
        let cells = figures.map(|figure| format!("{figure:9.1}")).join(" | ");
        let shown = limit.map_or_default(|limit| format!("{limit:.2}"));
        println!("| {name:<50} | {cells} | {ratio:7.2} | {shown:>7} |");
        if limit.is_some_and(|limit| ratio.is_nan() || ratio > limit) {
            problems.push(format!("{name} went from {:.1} to {:.1}", figures[1], figures[3]));
        }
    };
    for (name, samples) in &series {
        if let Some(request) = name.strip_prefix("latency ") {
            // Check mainly the 10th percentile, which rises if a cost grows with the store's age.
            // The tail reflects the outages, and the median of a short request reflects other load
            // on the machine.
            let judged: &[usize] = match request {
                "baseline" => &[],
                "order" => &[10, 50],
                _ => &[10],
            };
            for percent in [10, 50, 99] {
                let limit = judged.contains(&percent).then_some(GROWTH_MAX * slowdown);
                row(&format!("ms of {request}, p{percent}"), percentiles(samples, percent), limit);
            }
        } else {
            let means = samples.each_ref().map(|it| it.iter().sum::<f64>() / it.len() as f64);
            let is_small = (name.starts_with("KiB of") && means[3] < SMALL_KIB)
                || (name.starts_with("rows of") && means[3] < FEW_ROWS);
            if !is_small {
                // A figure whose name is in parentheses is printed, but not checked.
                row(name, means, (!name.starts_with('(')).then_some(GROWTH_MAX));
            }
        }
    }
    problems
}

/// Returns the samples of each figure, sorted within each quarter.
fn series(entries: &[Entry], began_ms: u64, quarter: Duration) -> BTreeMap<&str, Quarters> {
    let mut series = BTreeMap::<&str, Quarters>::new();
    let mut add = |name, ms: u64, value| {
        let number = ms.saturating_sub(began_ms) / quarter.as_millis() as u64;
        if let Some(samples) = series.entry(name).or_default().get_mut(number as usize) {
            samples.push(value);
        }
    };
    for (ms, event) in entries {
        if let Event::Measured { name, value } = event {
            add(name.as_str(), *ms, *value);
        }
    }
    for history in histories(entries).iter().filter(|it| it.order.fate == OrderScenario::Smooth) {
        if let Some((shipped_ms, ..)) = history.effects.iter().find(|it| it.1 == Action::Ship) {
            add(
                "latency order",
                history.placed_ms,
                shipped_ms.saturating_sub(history.placed_ms) as f64,
            );
        }
    }
    series.values_mut().flatten().for_each(|samples| samples.sort_by(f64::total_cmp));
    series
}

fn percentiles(samples: &Quarters, percent: usize) -> [f64; 4] {
    samples.each_ref().map(|it| it.get(it.len() * percent / 100).copied().unwrap_or(f64::NAN))
}
