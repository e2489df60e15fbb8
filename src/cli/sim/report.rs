//! Summarizes the simulation runs as medians and ranges, in a table or as JSON.

use std::time::Duration;

use meshwork_protocol::sim::forecast::Forecast;
use serde_json::{Value, json};

use super::args::SimArgs;
use crate::cli::text::{align, new_table, push};

/// One run, and how long it took.
#[derive(Debug)]
pub(crate) struct SimRun {
    pub(crate) forecast: Forecast,
    pub(crate) wall: Duration,
}

/// The sorted values of one metric, one per run that measured it. A value is infinite if the
/// measured event never happened.
#[derive(Debug)]
struct Figure(Vec<f64>);

impl Figure {
    fn of<'a>(runs: impl Iterator<Item = &'a SimRun>, of: impl Fn(&SimRun) -> Option<f64>) -> Self {
        let mut values: Vec<f64> = runs.map(|run| of(run).unwrap_or(f64::INFINITY)).collect();
        values.sort_by(f64::total_cmp);
        Self(values)
    }

    /// Returns the median, or `None` if there are no values.
    fn median(&self) -> Option<f64> {
        let n = self.0.len();
        let (low, high) = (self.0.get(n.saturating_sub(1) / 2)?, self.0.get(n / 2)?);
        Some(f64::midpoint(*low, *high))
    }

    fn json(&self) -> Value {
        self.median()
            .filter(|median| median.is_finite())
            .map_or(Value::Null, |median| json!((median * 1_000.0).round() / 1_000.0))
    }

    fn text(&self, decimals: usize) -> String {
        self.median().map_or_else(|| "-".into(), |median| format_value(median, decimals))
    }

    /// Formats the minimum and maximum over all runs.
    fn spread(&self, decimals: usize) -> String {
        match self.0[..] {
            [low, .., high] => {
                format!("{} to {}", format_value(low, decimals), format_value(high, decimals))
            }
            _ => String::new(),
        }
    }
}

fn format_value(value: f64, decimals: usize) -> String {
    if value.is_finite() { format!("{value:.decimals$}") } else { "never".into() }
}

/// The results of `meshwork sim`. Times are in protocol periods.
#[derive(Debug)]
pub(crate) struct SimReport {
    period: Duration,
    full_membership: Figure,
    detect_mean: Figure,
    /// The median and 99th percentile of the time to first suspect a crash.
    detect: [Figure; 2],
    disseminate: [Figure; 2],
    false_positives: Figure,
    false_positives_healthy: Figure,
    bytes_per_s: Figure,
    messages_per_s: Figure,
    joining_bytes: Figure,
    healed: Figure,
    wall_s: Figure,
    peak_mb: Option<f64>,
}

impl SimReport {
    pub(crate) fn new(runs: &[SimRun], period: Duration) -> Self {
        let periods = |time: Duration| time.as_secs_f64() / period.as_secs_f64();
        // A run that never reached full membership measured nothing else.
        let met = || runs.iter().filter(|run| run.forecast.full_membership.is_some());
        let of = |figure: &dyn Fn(&Forecast) -> Option<f64>| {
            Figure::of(met(), |run| figure(&run.forecast))
        };
        let crashed = |figure: &dyn Fn(&Forecast) -> Option<f64>| {
            Figure::of(met().filter(|run| run.forecast.crashes > 0), |run| figure(&run.forecast))
        };
        // Undetected crashes rank last in the percentiles.
        let at = |times: &[Duration], crashes: usize, share: f64| {
            let nth = (crashes.saturating_sub(1) as f64 * share).round() as usize;
            times.get(nth).copied().map(periods)
        };
        let mean = |times: &[Duration]| {
            let sum: f64 = times.iter().copied().map(periods).sum();
            (!times.is_empty()).then(|| sum / times.len() as f64)
        };
        Self {
            period,
            full_membership: Figure::of(runs.iter(), |run| {
                run.forecast.full_membership.map(periods)
            }),
            detect_mean: crashed(&|it| mean(&it.detected)),
            detect: [0.5, 0.99].map(|share| crashed(&|it| at(&it.detected, it.crashes, share))),
            disseminate: [0.5, 0.99]
                .map(|share| crashed(&|it| at(&it.disseminated, it.crashes, share))),
            false_positives: of(&|it| Some(it.false_positives as f64)),
            false_positives_healthy: of(&|it| Some(it.false_positives_healthy as f64)),
            bytes_per_s: of(&|it| Some(it.bytes_per_s)),
            messages_per_s: of(&|it| Some(it.messages_per_s)),
            joining_bytes: of(&|it| Some(it.joining_bytes)),
            healed: of(&|it| it.healed.map(periods)),
            wall_s: Figure::of(runs.iter(), |run| Some(run.wall.as_secs_f64())),
            peak_mb: peak_mb(),
        }
    }

    /// Formats the report as one line of JSON.
    pub(crate) fn to_json(&self, args: &SimArgs) -> String {
        let [detect_p50, detect_p99] = &self.detect;
        let [disseminate_p50, disseminate_p99] = &self.disseminate;
        json!({
            "nodes": args.nodes,
            "runs": args.runs,
            "seed": args.seed,
            "period_ms": args.period_ms,
            "full_membership_periods": self.full_membership.json(),
            "detect_first_periods_mean": self.detect_mean.json(),
            "detect_first_periods_p50": detect_p50.json(),
            "detect_first_periods_p99": detect_p99.json(),
            "disseminate_periods_p50": disseminate_p50.json(),
            "disseminate_periods_p99": disseminate_p99.json(),
            "false_positives": self.false_positives.json(),
            "false_positives_healthy": self.false_positives_healthy.json(),
            "bytes_per_node_per_s": self.bytes_per_s.json(),
            "messages_per_node_per_s": self.messages_per_s.json(),
            "joining_bytes_per_node": self.joining_bytes.json(),
            "healed_periods": self.healed.json(),
            "wall_s": self.wall_s.json(),
            "peak_mb": self.peak_mb,
        })
        .to_string()
    }

    /// Formats the report as tables.
    pub(crate) fn to_text(&self, args: &SimArgs) -> String {
        let runs = if args.runs == 1 { "one run".into() } else { format!("{} runs", args.runs) };
        let mut text = format!(
            "{} members starting at once from one seed node, {} ms protocol period, {}% packet loss; {runs}\n\n",
            args.nodes,
            args.period_ms,
            args.loss * 100.0,
        );
        let mut table = new_table();
        table.set_header(["", "periods", "seconds", "range (periods)"]);
        let mut times = |what: &str, figure: &Figure| {
            let seconds = figure.median().map(|periods| periods * self.period.as_secs_f64());
            let seconds = seconds.map_or_default(|seconds| format!("{seconds:.1}"));
            table.add_row([what, &figure.text(1), &seconds, &figure.spread(1)]);
        };
        times("full membership reached", &self.full_membership);
        times("crash first suspected, median", &self.detect[0]);
        times("  99th percentile", &self.detect[1]);
        times("crash known to all, median", &self.disseminate[0]);
        times("  99th percentile", &self.disseminate[1]);
        if args.partition > 0.0 {
            times("recovery from a partition", &self.healed);
        }
        align(&mut table, &[1, 2, 3]);
        push(&mut text, &table);
        text.push('\n');
        let mut table = new_table();
        table.set_header(["", "median", "range"]);
        for (what, figure, decimals) in [
            ("healthy members wrongly declared dead", &self.false_positives, 0),
            ("  counting only verdicts of healthy members", &self.false_positives_healthy, 0),
            ("messages sent per member per second", &self.messages_per_s, 1),
            ("bytes sent per member per second", &self.bytes_per_s, 0),
            ("bytes sent per member until full membership", &self.joining_bytes, 0),
        ] {
            table.add_row([what, &figure.text(decimals), &figure.spread(decimals)]);
        }
        align(&mut table, &[1, 2]);
        push(&mut text, &table);
        let memory = self.peak_mb.map_or_default(|mb| format!(", {mb} MB peak memory"));
        text.push_str(&format!("\nsimulation took {} s per run{memory}\n", self.wall_s.text(1)));
        text
    }
}

/// Returns the peak resident memory of this process, if the system reports it.
fn peak_mb() -> Option<f64> {
    let status = meshwork_actors::platform::procfs::read("self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kb: f64 = line.trim().trim_end_matches("kB").trim().parse().ok()?;
    Some((kb / 1_024.0).round())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_formatted_as_median_and_range() {
        let figure = |values: &[f64]| Figure(values.to_vec());
        assert_eq!(figure(&[1.0, 2.0, 9.0]).text(1), "2.0");
        assert_eq!(figure(&[1.0, 2.0]).text(1), "1.5");
        assert_eq!((figure(&[]).text(1), figure(&[]).spread(1)), ("-".into(), String::new()));
        let of_three = figure(&[3.0, f64::INFINITY, f64::INFINITY]);
        assert_eq!((of_three.text(1), of_three.json()), ("never".into(), Value::Null));
        assert_eq!(of_three.spread(0), "3 to never");
        assert_eq!(figure(&[1.0, 2.0, 9.0]).spread(0), "1 to 9");
    }
}
