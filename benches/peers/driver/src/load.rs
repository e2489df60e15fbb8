//! Runs one workload of the `load` scenario on one library, and measures the cost to PostgreSQL.

mod figures;
mod job;
mod memory;
mod monitor;
mod plan;
mod queue;
mod snapshot;
mod throughput;
mod transactions;

use std::time::Duration;

use anyhow::{Context, Result};

pub use self::figures::{Figure, Figures};
pub use self::job::{DELAY, Payload};
pub use self::plan::{Plan, SLOTS, Workload, capacity};
pub use self::queue::Queue;

/// Runs the workload of `plan` on `queue`, and prints the figures as one line of JSON.
///
/// Handlers count their jobs in a static, so call this only once per process.
pub async fn measure(plan: &Plan, mut queue: impl Queue) -> Result<()> {
    let run = async {
        match plan.workload {
            Workload::Transactions | Workload::PlainInsert => {
                transactions::measure(plan, &mut queue).await
            }
            Workload::Snapshot | Workload::NoSnapshot => snapshot::measure(plan, &mut queue).await,
            Workload::Memory => memory::measure(plan, &mut queue).await,
            _ => throughput::measure(plan, &mut queue).await,
        }
    };
    let limit_s = plan.limit_s.unwrap_or(if plan.workload.is_slow() { 7_200 } else { 300 });
    let figures = tokio::time::timeout(Duration::from_secs(limit_s), run).await;
    let figures = figures.with_context(|| {
        format!("only {} jobs finished in {limit_s} s; raise --limit-s", job::finished())
    })??;
    println!("{}", serde_json::to_string(&figures)?);
    queue.stop().await;
    Ok(())
}
