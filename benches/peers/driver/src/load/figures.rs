//! The results of a measurement.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The figures that a workload produced.
pub type Figures = BTreeMap<Figure, f64>;

/// A measured quantity.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Figure {
    /// Completed jobs per second.
    JobsPerS,
    /// The server's CPU time per job, in microseconds.
    ServerCpuUs,
    /// WAL bytes per job.
    WalBytes,
    /// The median time from the enqueue call to the start of the handler, in milliseconds.
    MedianStartMs,
    /// Round trips to the server per job.
    RoundTrips,
    /// The peak number of the nodes' connections, divided by the number of nodes.
    Connections,
    /// Application transactions per second.
    CommitsPerS,
    /// WAL flushes per 1,000 application transactions.
    WalFlushes,
    /// The peak resident memory of the process, in MiB.
    MemoryMib,
}
