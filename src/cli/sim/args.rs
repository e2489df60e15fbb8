//! Defines the flags and help text of `meshwork sim`.

use std::path::PathBuf;

use clap::{Args, value_parser};

/// The maximum number of members in a simulated mesh.
pub(crate) const NODES_MAX: i64 = 5_000;

#[derive(Args, Clone, Debug)]
#[command(
    about = "Simulate membership and failure detection for a given mesh size",
    long_about = "Runs the real membership protocol on a simulated clock and network. The report \
                  shows how long the members take to discover each other, how long a crash takes \
                  to be suspected and then known to all, how many live members are wrongly \
                  declared dead, and how much traffic each member sends.\n\n\
                  Each run has up to four phases. First, all members start at once and join \
                  through one seed node. Second, the mesh runs for --periods protocol periods, \
                  with any stalls and restarts that you request. Third, some members crash. \
                  Fourth, with --partition, the network is split for ten times the timeout of a \
                  confirmed suspicion.\n\n\
                  Times are given in protocol periods and in simulated seconds. The same --seed \
                  always gives the same results.",
    after_help = "Examples:\n  \
                  meshwork sim                                 100 members, no packet loss\n  \
                  meshwork sim --nodes 1000 --loss 0.05        1,000 members, 5% packet loss\n  \
                  meshwork sim --stalled 0.1 --partition 0.5   10% stall, 50% are partitioned\n  \
                  meshwork sim --period-ms 200 --svg mesh.svg  shorter period, with plots\n  \
                  meshwork sim --runs 10 --json | jq           medians of 10 runs, as JSON"
)]
pub(crate) struct SimArgs {
    /// Number of members, 2 to 5000
    #[arg(long, value_name = "N", default_value_t = 100, allow_negative_numbers = true, value_parser = value_parser!(u16).range(2..=NODES_MAX))]
    pub(crate) nodes: u16,

    /// Fraction of UDP datagrams that are lost, 0 to 0.9; TCP traffic is delayed instead
    #[arg(long, value_name = "SHARE", default_value = "0", allow_negative_numbers = true, value_parser = share::<90>)]
    pub(crate) loss: f64,

    /// Fraction of members whose process stalls repeatedly, for up to 20 protocol periods each time
    #[arg(long, value_name = "SHARE", default_value = "0", allow_negative_numbers = true, value_parser = share::<90>)]
    pub(crate) stalled: f64,

    /// Fraction of members that are short of CPU time, and sometimes process messages up to 40 protocol periods late
    #[arg(long, value_name = "SHARE", default_value = "0", allow_negative_numbers = true, value_parser = share::<90>)]
    pub(crate) lagging: f64,

    /// Fraction of members that are partitioned from the rest in the last phase
    #[arg(long, value_name = "SHARE", default_value = "0", allow_negative_numbers = true, value_parser = share::<90>)]
    pub(crate) partition: f64,

    /// Fraction of members that restart per minute
    #[arg(long, value_name = "SHARE", default_value = "0", allow_negative_numbers = true, value_parser = share::<100>)]
    pub(crate) churn: f64,

    /// Protocol period (the interval between probes), in milliseconds
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 500,
        allow_negative_numbers = true,
        value_parser = value_parser!(u32).range(10..=60_000)
    )]
    pub(crate) period_ms: u32,

    /// Number of periods to simulate before members crash, up to 1000000
    #[arg(
        long,
        value_name = "N",
        default_value_t = 120,
        allow_negative_numbers = true,
        value_parser = value_parser!(u32).range(1..=1_000_000)
    )]
    pub(crate) periods: u32,

    /// Number of runs, each with a different random seed
    #[arg(long, value_name = "N", default_value_t = 3, allow_negative_numbers = true, value_parser = value_parser!(u16).range(1..=1_000))]
    pub(crate) runs: u16,

    /// Random seed of the first run; it increases by 1 for each further run
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) seed: u64,

    /// Print the medians of all runs as one JSON object
    #[arg(long)]
    pub(crate) json: bool,

    /// Write an SVG plot of how fast members discover each other and learn of a crash
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
}

/// Parses a fraction from 0 to `PERCENT_MAX` / 100.
fn share<const PERCENT_MAX: u32>(text: &str) -> Result<f64, String> {
    let max = f64::from(PERCENT_MAX) / 100.0;
    let share = text.parse::<f64>().ok().filter(|share| (0.0..=max).contains(share));
    share.ok_or_else(|| format!("expected a fraction from 0 to {max}, such as 0.05 for 5%"))
}
