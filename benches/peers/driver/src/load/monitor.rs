//! The benchmark's own connections to the server.

use std::time::{Duration, Instant};

use anyhow::Result;
use meshwork_bench_instruments::cpu::ServerCpu;
use tokio::time::sleep;
use tokio_postgres::{Client, Config, NoTls};

use super::plan::Plan;

/// Selects the client backends of the benchmark's database, except for the monitor's.
const BACKENDS: &str = "FROM pg_stat_activity WHERE datname = current_database()
    AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
/// Distinguishes the benchmark's connections from those of the nodes.
const APPLICATION: &str = "load-driver";

/// Opens a connection that is excluded from the count of the nodes' connections.
pub(crate) async fn connect(url: &str) -> Result<Client> {
    let mut config: Config = url.parse()?;
    let (client, connection) = config.application_name(APPLICATION).connect(NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// A connection for monitoring queries. The CPU time of these queries is excluded from the server's
/// measured CPU time.
pub(crate) struct Monitor {
    client: Client,
    pub(crate) cpu: ServerCpu,
}

impl Monitor {
    pub(crate) async fn connect(plan: &Plan) -> Result<Self> {
        let client = connect(plan.direct_url.as_ref().unwrap_or(&plan.url)).await?;
        // Parallel workers would count as server CPU, and JIT compilation would delay the queries.
        client.batch_execute("SET max_parallel_workers_per_gather = 0; SET jit = off").await?;
        let backend: i32 = client.query_one("SELECT pg_backend_pid()", &[]).await?.get(0);
        Ok(Self { client, cpu: ServerCpu::excluding(backend.cast_unsigned())? })
    }

    async fn number(&self, query: &str) -> Result<f64> {
        Ok(self.client.query_one(&format!("SELECT ({query})::float8"), &[]).await?.get(0))
    }

    pub(crate) async fn wal_bytes(&self) -> Result<f64> {
        self.number("SELECT pg_current_wal_insert_lsn() - '0/0'").await
    }

    /// Returns the number of WAL flushes that backends have reported so far.
    pub(crate) async fn wal_flushes(&self) -> Result<f64> {
        self.number("SELECT wal_sync FROM pg_stat_wal").await
    }

    /// Closes all other connections to the benchmark's database, and waits for their backends to
    /// exit. A backend reports its statistics up to 10 s late, but always before it exits.
    pub(crate) async fn close_other_connections(&self) -> Result<()> {
        let terminate = format!("SELECT pid, pg_terminate_backend(pid) {BACKENDS}");
        let rows = self.client.query(&terminate, &[]).await?;
        let pids: Vec<i32> = rows.iter().map(|row| row.get(0)).collect();
        let remaining = format!("SELECT {BACKENDS} AND pid = ANY($1)");
        while !self.client.query(&remaining, &[&pids]).await?.is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    pub(crate) async fn node_connections(&self) -> Result<f64> {
        self.number(&format!("SELECT count(*) {BACKENDS} AND application_name <> '{APPLICATION}'"))
            .await
    }

    /// Repeats the query `unfinished` until it returns no rows, and returns the time at which its
    /// last run started.
    pub(crate) async fn await_empty(&self, unfinished: &str) -> Result<Instant> {
        let query = format!("SELECT EXISTS ({unfinished})::int");
        loop {
            // The query can be slow, so give the last completions time to be written first.
            sleep(Duration::from_millis(15)).await;
            let started = Instant::now();
            if self.number(&query).await? == 0.0 {
                return Ok(started);
            }
        }
    }
}
