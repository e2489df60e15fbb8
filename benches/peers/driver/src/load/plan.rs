//! The workloads and their sizes.

use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};
use serde::Serialize;

/// The number of jobs that a node runs concurrently.
pub const SLOTS: usize = 8;
/// The number of individually enqueued jobs per second, summed over all nodes.
pub(crate) const SINGLES_PER_S: u32 = 200;

/// What one measurement does.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// A backlog, enqueued in batches at one node.
    Backlog,
    /// `backlog` with a 5 ms round trip to the database.
    Latency,
    /// 200 single enqueues per second from Rust.
    Single,
    /// `single` through a proxy that counts round trips.
    SingleTrips,
    /// 200 single enqueues per second by SQL.
    Sql,
    /// `sql` through a proxy that counts round trips.
    SqlTrips,
    /// 32 application clients that enqueue in their transactions.
    Transactions,
    /// `transactions` with a plain insert in place of the enqueue.
    PlainInsert,
    /// A backlog of jobs that do nothing.
    NoOp,
    /// No-op jobs, a third of them delayed or retried, while another session holds a snapshot.
    Snapshot,
    /// `snapshot` without the snapshot.
    NoSnapshot,
    /// Nodes that work on a long queue.
    Memory,
}

impl Workload {
    /// Returns whether the workload takes minutes at its default size.
    pub fn is_slow(self) -> bool {
        matches!(self, Self::Snapshot | Self::NoSnapshot | Self::Memory)
    }

    /// Returns the default number of jobs. The number is proportional to `seconds`, except for the
    /// slow workloads, which have a fixed size.
    pub fn jobs(self, nodes: usize, seconds: f64) -> usize {
        let per_s = match self {
            Self::Backlog | Self::Latency => capacity(nodes),
            Self::Single | Self::SingleTrips | Self::Sql | Self::SqlTrips => SINGLES_PER_S.into(),
            Self::Transactions | Self::PlainInsert => 2_000.0,
            Self::NoOp => 15_000.0,
            Self::Snapshot | Self::NoSnapshot => return 500_000,
            Self::Memory => return 1_000_000,
        };
        ((per_s * seconds) as usize).max(1)
    }
}

/// Returns the most jobs per second that the slots of `nodes` can complete in a backlog.
pub fn capacity(nodes: usize) -> f64 {
    (nodes * SLOTS * 1_000) as f64 / backlog_job_ms(nodes) as f64
}

/// Returns the duration of one job in a backlog. With more than 16 nodes, jobs take longer, so that
/// a small database server can still keep every slot busy.
fn backlog_job_ms(nodes: usize) -> u64 {
    50 * nodes.max(16) as u64 / 16
}

/// One measurement.
#[derive(Args, Debug)]
pub struct Plan {
    /// The workload to run.
    pub workload: Workload,
    /// An empty database on this machine, as postgres://USER@HOST:PORT/DATABASE.
    pub url: String,
    /// The same database for the monitoring queries, if URL leads through a transaction pooler.
    #[arg(long)]
    pub(crate) direct_url: Option<String>,
    /// The number of nodes.
    #[arg(long, default_value_t = 4, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    pub nodes: usize,
    /// Sizes the workload to take about this long.
    #[arg(long, default_value_t = 7.0)]
    seconds: f64,
    /// The number of jobs. Overrides --seconds.
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    jobs: Option<usize>,
    /// Fail after this many seconds. Defaults to 300, or to 7200 for the slow workloads.
    #[arg(long)]
    pub(crate) limit_s: Option<u64>,
}

impl Plan {
    pub(crate) fn jobs(&self) -> usize {
        self.jobs.unwrap_or_else(|| self.workload.jobs(self.nodes, self.seconds))
    }

    /// Returns how long a handler sleeps, in milliseconds.
    pub fn job_ms(&self) -> u64 {
        match self.workload {
            Workload::Backlog | Workload::Latency | Workload::Memory => backlog_job_ms(self.nodes),
            Workload::NoOp | Workload::Snapshot | Workload::NoSnapshot => 0,
            _ => 20,
        }
    }

    /// Returns the round-trip time that the proxy adds, if the workload uses the proxy.
    pub(crate) fn proxy_delay(&self) -> Option<Duration> {
        match self.workload {
            Workload::Latency => Some(Duration::from_millis(5)),
            Workload::SingleTrips | Workload::SqlTrips => Some(Duration::ZERO),
            _ => None,
        }
    }
}
