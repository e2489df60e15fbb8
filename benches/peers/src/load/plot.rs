//! Draws the backlog's throughput and server CPU against the number of nodes, as SVG.

use std::fmt::{self, Write};

use anyhow::{Result, ensure};
use meshwork_peers_driver::load::{Figure, Workload};

use super::cases::{Case, Side};
use super::results::Results;

/// Each side's label, color and dash pattern. The colors are legible on white and on near-black,
/// and the dashes keep the lines apart without color.
const LINES: [(Side, &str, &str, &str); 5] = [
    (Side::Meshwork, "meshwork", "#2f81f7", "none"),
    (Side::Baseline, "meshwork, before", "#7d8590", "2 4"),
    (Side::Graphile, "graphile_worker", "#d9730d", "8 4"),
    (Side::River, "River", "#2a9d63", "4 3"),
    (Side::Awa, "awa", "#b562d6", "10 3 2 3"),
];
const GREY: &str = "#767d87";
const TOP: f64 = 40.0;
const WIDTH: f64 = 320.0;
const HEIGHT: f64 = 220.0;

pub(super) fn render(results: &Results) -> Result<String> {
    let cases = results.cases(Workload::Backlog);
    ensure!(!cases.is_empty(), "the plot needs the `backlog` workload");
    let mut svg = String::new();
    writeln!(
        svg,
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 820 345" role="img" font-family="sans-serif" font-size="13" fill="{GREY}">"#
    )?;
    writeln!(svg, "<title>Throughput and server CPU per job against the number of nodes</title>")?;
    panel(&mut svg, results, &cases, 60.0, Figure::JobsPerS, "Jobs per second")?;
    panel(&mut svg, results, &cases, 470.0, Figure::ServerCpuUs, "Server CPU per job (µs)")?;
    let is_measured =
        |side| cases.iter().any(|&case| results.get(case, side, Figure::JobsPerS).is_some());
    let lines = LINES.iter().filter(|line| is_measured(line.0));
    for (x, (_, label, color, dashes)) in (60..).step_by(155).zip(lines) {
        writeln!(
            svg,
            r#"<path d="M{x} 326h28" stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}"/><text x="{}" y="330">{label}</text>"#,
            x + 34
        )?;
    }
    Ok(svg + "</svg>\n")
}

/// Draws the chart of one measured quantity. The number of nodes is on a logarithmic axis, and the
/// values are on a linear axis that starts at zero.
fn panel(
    svg: &mut String,
    results: &Results,
    cases: &[Case],
    left: f64,
    figure: Figure,
    title: &str,
) -> fmt::Result {
    let points = |side| {
        cases.iter().filter_map(move |&case| Some((case.nodes, results.get(case, side, figure)?)))
    };
    let highest = LINES.iter().flat_map(|line| points(line.0)).map(|it| it.1).fold(5.0, f64::max);
    let step = grid_step(highest);
    let steps = (highest / step).ceil();
    let y = |value: f64| TOP + HEIGHT * (1.0 - value / (steps * step));
    let doublings = |nodes: usize| (nodes as f64 / cases[0].nodes as f64).log2();
    let span = doublings(cases[cases.len() - 1].nodes).max(1.0);
    let x = |nodes| left + WIDTH * doublings(nodes) / span;

    writeln!(svg, r#"<text x="{left}" y="22" font-weight="bold">{title}</text>"#)?;
    for value in (0..=steps as u32).map(|index| f64::from(index) * step) {
        writeln!(
            svg,
            r#"<path d="M{left} {0:.1}h{WIDTH}" stroke="{GREY}" opacity="0.3"/><text x="{1}" y="{0:.1}" dy="4" text-anchor="end">{value}</text>"#,
            y(value),
            left - 8.0
        )?;
    }
    let ticks = cases.iter().map(|case| (x(case.nodes), 20.0, case.nodes.to_string()));
    for (x, below, text) in ticks.chain([(left + WIDTH / 2.0, 40.0, "nodes".to_owned())]) {
        let y = TOP + HEIGHT + below;
        writeln!(svg, r#"<text x="{x:.1}" y="{y}" text-anchor="middle">{text}</text>"#)?;
    }
    for &(side, _, color, dashes) in LINES.iter().rev() {
        let mut line = String::new();
        for (x, y) in points(side).map(|(nodes, value)| (x(nodes), y(value))) {
            write!(line, "{x:.1},{y:.1} ")?;
            writeln!(svg, r#"<circle cx="{x:.1}" cy="{y:.1}" r="3.5" fill="{color}"/>"#)?;
        }
        writeln!(
            svg,
            r#"<polyline points="{}" fill="none" stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}"/>"#,
            line.trim_end()
        )?;
    }
    Ok(())
}

/// Returns a round distance between grid lines, chosen so that at most six steps reach `highest`.
fn grid_step(highest: f64) -> f64 {
    let least = highest / 6.0;
    let power = 10_f64.powf(least.log10().floor());
    let steps = [1.0, 2.0, 5.0].map(|factor| factor * power);
    steps.into_iter().find(|&step| step >= least).unwrap_or(10.0 * power)
}
