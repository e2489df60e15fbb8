//! Compares meshwork's membership state machines with foca 2.0.0 on a simulated network. Both use
//! the same protocol period, suspicion timeout, faults and maximum datagram size.

mod foca;

use std::time::Duration;

use anyhow::Result;
use meshwork_protocol::membership::parts::Parts;
use meshwork_protocol::membership::{SwimConfig, suspicion};
use meshwork_protocol::sim::forecast::{self, Cluster, Forecast};
use serde::Serialize;

/// Arguments of `membership`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Members of each mesh.
    #[arg(long, default_value_t = 100)]
    nodes: usize,
    /// The share of datagrams that are lost.
    #[arg(long, default_value_t = 0.0)]
    loss: f64,
    /// Runs of each side; medians count.
    #[arg(long, default_value_t = 3)]
    runs: u64,
    /// Print one JSON object as the last line of stdout.
    #[arg(long)]
    json: bool,
}

/// The medians over all runs. Times are in protocol periods, and are `None` if the event never
/// occurred.
#[derive(Serialize)]
struct Figures {
    full_membership_periods: Option<f64>,
    detect_first_periods_mean: Option<f64>,
    disseminate_periods_p99: Option<f64>,
    healed_periods: Option<f64>,
    false_positives: Option<f64>,
    joining_bytes_per_node: Option<f64>,
    bytes_per_node_per_s: Option<f64>,
    messages_per_node_per_s: Option<f64>,
}

/// Simulates each library's mesh and prints the results.
pub(crate) fn run(options: &Options) -> Result<()> {
    let swim = SwimConfig::default();
    let cluster = Cluster {
        nodes: options.nodes,
        loss: options.loss,
        stalled: 0.0,
        lagging: 0.0,
        cut_off: 0.5,
        churn: 0.0,
        periods: 240,
        swim,
        parts: Parts::default(),
    };
    let figures = |name: &str, run: &dyn Fn(u64) -> Forecast| {
        let runs = (1..=options.runs).map(|seed| {
            eprintln!("{name}, run {seed} of {}", options.runs);
            run(seed)
        });
        Figures::of(&runs.collect::<Vec<_>>(), cluster.swim.protocol_period)
    };
    let sides = [
        ("meshwork", figures("meshwork", &|seed| forecast::run(&cluster, seed, &mut |_| {}))),
        ("foca", figures("foca", &|seed| foca::run(&cluster, seed, foca::Gossip::Periodic))),
        (
            "foca_quiet",
            figures("foca without gossip", &|seed| foca::run(&cluster, seed, foca::Gossip::None)),
        ),
    ];
    let text = table(&sides, options);
    if options.json {
        eprint!("{text}");
        let sides: serde_json::Map<_, _> = sides
            .iter()
            .map(|(name, figures)| Ok(((*name).to_owned(), serde_json::to_value(figures)?)))
            .collect::<Result<_>>()?;
        println!("{}", serde_json::to_string(&sides)?);
    } else {
        print!("{text}");
    }
    Ok(())
}

impl Figures {
    fn of(runs: &[Forecast], period: Duration) -> Self {
        let periods = |time: Duration| time.as_secs_f64() / period.as_secs_f64();
        let median = |of: &dyn Fn(&Forecast) -> Option<f64>| {
            // If the event never occurred in a run, treat its time as infinite.
            let mut values: Vec<f64> =
                runs.iter().map(|run| of(run).unwrap_or(f64::INFINITY)).collect();
            values.sort_by(f64::total_cmp);
            values.get(values.len() / 2).copied().filter(|value| value.is_finite())
        };
        let mean = |times: &[Duration]| {
            let sum: f64 = times.iter().copied().map(periods).sum();
            (!times.is_empty()).then(|| sum / times.len() as f64)
        };
        Self {
            full_membership_periods: median(&|it| it.full_membership.map(periods)),
            detect_first_periods_mean: median(&|it| mean(&it.detected)),
            disseminate_periods_p99: median(&|it| {
                // A crash that some members never learn of counts as slower than every other crash.
                let at = (it.crashes.saturating_sub(1) as f64 * 0.99).round() as usize;
                it.disseminated.get(at).copied().map(periods)
            }),
            healed_periods: median(&|it| it.healed.map(periods)),
            false_positives: median(&|it| Some(it.false_positives as f64)),
            joining_bytes_per_node: median(&|it| Some(it.joining_bytes)),
            bytes_per_node_per_s: median(&|it| Some(it.bytes_per_s)),
            messages_per_node_per_s: median(&|it| Some(it.messages_per_s)),
        }
    }
}

fn table(sides: &[(&str, Figures)], options: &Options) -> String {
    let mut text = format!(
        "{} members, {} % of datagrams lost; medians of {} runs\n{:52}",
        options.nodes,
        options.loss * 100.0,
        options.runs,
        ""
    );
    sides.iter().for_each(|(name, _)| text.push_str(&format!("{name:>12}")));
    let rows: [(&str, fn(&Figures) -> Option<f64>); 8] = [
        ("time to converge, periods", |it| it.full_membership_periods),
        ("a crash is suspected, periods, mean", |it| it.detect_first_periods_mean),
        ("crash known to all, periods, p99", |it| it.disseminate_periods_p99),
        ("recovery from a partition, periods", |it| it.healed_periods),
        ("live members declared dead", |it| it.false_positives),
        ("bytes sent per node until convergence", |it| it.joining_bytes_per_node),
        ("bytes/s per node after convergence", |it| it.bytes_per_node_per_s),
        ("messages", |it| it.messages_per_node_per_s),
    ];
    for (what, of) in rows {
        text.push_str(&format!("\n{what:52}"));
        for (_, figures) in sides {
            let value = of(figures).map_or_else(|| "never".into(), |value| format!("{value:.1}"));
            text.push_str(&format!("{value:>12}"));
        }
    }
    text.push('\n');
    text
}

/// Returns the suspicion timeout that both libraries use. In meshwork, this timeout applies once
/// other members have confirmed the suspicion.
fn suspicion(cluster: &Cluster) -> Duration {
    let SwimConfig { suspicion_multiplier, protocol_period, .. } = cluster.swim;
    suspicion::timeout(suspicion_multiplier, cluster.nodes, protocol_period)
}
