//! The interface between the workloads and a library.

use anyhow::Result;

use super::job::Payload;
use super::plan::Plan;

/// The nodes of one job queue library. Their handlers call [`Payload::run`].
pub trait Queue {
    /// A SQL expression that enqueues a job with the JSON text in `$1`, if the library has one.
    const ENQUEUE_SQL: Option<&str> = None;
    /// A query that returns a row as long as any job is not recorded as completed.
    const UNFINISHED_SQL: &str;

    /// Creates the tables and starts the nodes of `plan`, each with its own connections to `url`.
    fn start(&mut self, plan: &Plan, url: &str) -> impl Future<Output = Result<()>>;

    /// Enqueues one job at the node with the index `node`.
    fn enqueue(&self, node: usize, job: Payload) -> impl Future<Output = Result<()>>;

    /// Enqueues a batch at the first node.
    fn enqueue_all(&self, jobs: Vec<Payload>) -> impl Future<Output = Result<()>>;

    /// Stops the nodes. Only the `memory` workload depends on this, because it restarts them.
    fn stop(&mut self) -> impl Future<Output = ()> {
        async {}
    }
}
