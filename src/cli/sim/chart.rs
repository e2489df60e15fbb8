//! Plots the simulation results as SVG: how fast members discover each other, and how fast they learn of a
//! crash.

use std::time::Duration;

use super::report::SimRun;
use crate::cli::plot::{Axis, Curve, Plot, image};

/// Draws the curves of all runs over each other.
pub(crate) fn draw(runs: &[SimRun], period: Duration) -> String {
    let periods = |time: Duration| time.as_secs_f64() / period.as_secs_f64();
    let joining = runs.iter().map(|run| {
        let curve = run.forecast.joining.iter();
        curve.map(|(time, share)| (periods(*time), 100.0 * share)).collect()
    });
    let crash = runs.iter().map(|run| {
        let heard = &run.forecast.heard;
        let all = (heard.len() + run.forecast.unheard) as f64;
        let share = |at: usize| 100.0 * (at + 1) as f64 / all;
        let first = heard.first().map(|time| (periods(*time), 0.0));
        first
            .into_iter()
            .chain((0..heard.len()).map(|at| (periods(heard[at]), share(at))))
            .collect()
    });
    let joining = panel("c0", "Membership discovered after a simultaneous start", joining);
    let crash = panel("c1", "Members that have learned of a crash", crash);
    image("Spread of membership and crash information", &[joining, crash])
}

/// Plots percentages against time in protocol periods.
fn panel(colour: &str, title: &str, curves: impl Iterator<Item = Curve>) -> String {
    let curves: Vec<Curve> = curves.collect();
    let last = curves.iter().flatten().map(|(time, _)| *time).fold(1.0, f64::max);
    let mut plot = Plot::new(title, Axis::up_to(last, " periods"), Axis::up_to(100.0, " %"));
    curves.iter().for_each(|curve| plot.curve(colour, curve));
    plot.svg
}

#[cfg(test)]
mod tests {
    use meshwork_protocol::sim::forecast::Forecast;

    use super::*;

    #[test]
    fn chart_draws_curves_only_for_runs_that_have_results() {
        let ms = Duration::from_millis;
        let forecast = Forecast {
            joining: vec![(ms(0), 0.1), (ms(500), 0.5), (ms(1_000), 1.0)],
            heard: vec![ms(9_000), ms(10_000)],
            ..Forecast::default()
        };
        let run = |forecast| SimRun { forecast, wall: ms(1) };
        let svg = draw(&[run(forecast), run(Forecast::default())], ms(500));
        assert!(svg.contains("class=\"c0\" d=\"M48.0 264.0L"), "from a tenth on: {svg}");
        assert_eq!(
            [svg.matches("class=\"c0\"").count(), svg.matches("class=\"c1\"").count()],
            [1, 1]
        );
        assert!(svg.contains(">20 periods<"), "{svg}");
    }
}
