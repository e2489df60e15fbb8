//! Compares topics with Redis, and job output with `INSERT` and `NOTIFY`.
//!
//! Run with `cargo bench --bench live [-- PART.. --json]`. The parts are `latency`, `fanout`, `flood`,
//! `output` and `idle`. All run by default, and the first two need `redis-server` on the `PATH`.

mod output;
mod redis;
mod topics;

use anyhow::{Result, ensure};
use meshwork_bench_support::cluster::{Cluster, database, is_chosen};
use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::report;
use meshwork_test_support::postgres::Server;

const PARTS: [&str; 5] = ["latency", "fanout", "flood", "output", "idle"];

#[actix::main]
async fn main() -> Result<()> {
    let chosen = PARTS.map(|part| is_chosen(part, true));
    ensure!(chosen.contains(&true), "unknown part; choose from {PARTS:?}");
    let [latency, fanout, flood, output, idle] = chosen;
    let (server, mut it) = (Server::start(true), Figures::default());
    if latency || fanout || flood {
        let cluster = Cluster::start(&database(&server), |node| node).await;
        if latency {
            topics::latency(&cluster, &mut it).await?;
        }
        if fanout {
            topics::fanout(&cluster, &mut it).await?;
        }
        if flood {
            topics::flood(&cluster, &mut it).await?;
        }
        cluster.stop().await;
    }
    if output {
        output::streams(&database(&server), &mut it).await?;
    }
    if idle {
        output::idle(&mut it).await?;
    }
    report::print_json(&it.print("PostgreSQL"));
    Ok(())
}
