//! Implements `meshwork sim`, which simulates the membership protocol to help plan a mesh of a given size.

pub(crate) mod args;
mod chart;
mod report;

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use meshwork_protocol::membership::SwimConfig;
use meshwork_protocol::membership::parts::Parts;
use meshwork_protocol::sim::forecast::{self, Cluster, ForecastProgress};

use self::args::SimArgs;
use self::report::{SimReport, SimRun};
use crate::cli::output;
use crate::cli::text::print;

/// Runs the simulations and prints the results.
pub(crate) fn run(args: &SimArgs) -> ExitCode {
    match forecast(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::err(&format!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn forecast(args: &SimArgs) -> Result<(), String> {
    // Create the file first to fail early, because the simulation may take minutes.
    let failed = |path: &Path, e: &io::Error| format!("{}: {e}", path.display());
    let svg = match &args.svg {
        Some(path) => Some((File::create(path).map_err(|e| failed(path, &e))?, path)),
        None => None,
    };
    let period = Duration::from_millis(args.period_ms.into());
    let defaults = SwimConfig::default();
    let swim = SwimConfig {
        protocol_period: period,
        sync_interval: defaults.sync_interval.max(period),
        redial_interval_max: defaults.redial_interval_max.max(period),
        ..defaults
    };
    let cluster = Cluster {
        nodes: args.nodes.into(),
        loss: args.loss,
        stalled: args.stalled,
        lagging: args.lagging,
        cut_off: args.partition,
        churn: args.churn,
        periods: args.periods,
        swim,
        parts: Parts::default(),
    };
    let (bar, mut runs) = (bar(args.runs.into()), Vec::new());
    for nth in 0..args.runs {
        let began = Instant::now();
        let mut on_progress = |ForecastProgress { doing, done }: ForecastProgress| {
            bar.set_message(format!(
                "run {} of {}: {doing}, {:.0} %",
                nth + 1,
                args.runs,
                done * 100.0
            ));
        };
        let forecast =
            forecast::run(&cluster, args.seed.wrapping_add(nth.into()), &mut on_progress);
        runs.push(SimRun { forecast, wall: began.elapsed() });
        bar.inc(1);
    }
    bar.finish_and_clear();
    if let Some((mut file, path)) = svg {
        let chart = chart::draw(&runs, period);
        file.write_all(chart.as_bytes()).map_err(|e| failed(path, &e))?;
    }
    let report = SimReport::new(&runs, period);
    let text = if args.json { format!("{}\n", report.to_json(args)) } else { report.to_text(args) };
    print(text.as_bytes()).map(drop)
}

/// Returns a progress bar, which is hidden unless stderr is a terminal.
fn bar(runs: u64) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::with_draw_target(Some(runs), ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template("  {spinner} {bar:24} {msg}  {elapsed}")
        .expect("the template is well formed");
    bar.enable_steady_tick(Duration::from_millis(200));
    bar.with_style(style.progress_chars("━━─"))
}
