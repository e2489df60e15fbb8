//! Runs statements on an application's own connection.

use std::time::Duration;

use meshwork::JobId;
use meshwork::prelude::*;
use meshwork::sql::{PostgresStatement, SignalStatement, SqliteStatement};
use meshwork_bench_support::stores::Kind;
use tokio_postgres::NoTls;
use tokio_postgres::types::Type;

use super::Interface;
use crate::fixture::Fixture;
use crate::workload::{Echo, Note};

enum Connection {
    Sqlite(rusqlite::Connection),
    Postgres(tokio_postgres::Client),
}

pub(crate) struct Sql {
    connection: Connection,
    /// Awaits outcomes, which SQL cannot do.
    node: Mesh,
}

impl Sql {
    pub(crate) async fn connect(kind: Kind, on: &Fixture) -> Self {
        let connection = if kind == Kind::Postgres {
            let connected = tokio_postgres::connect(&on.location, NoTls).await;
            let (client, driver) = connected.expect("a connection");
            actix_rt::spawn(driver);
            Connection::Postgres(client)
        } else {
            let file = rusqlite::Connection::open(&on.location).expect("the database opens");
            file.busy_timeout(Duration::from_secs(10)).expect("a timeout");
            Connection::Sqlite(file)
        };
        Self { connection, node: on.mesh.clone() }
    }

    /// Runs a statement with one parameter, and returns the text of its first value, if any.
    async fn run(&self, sql: &str, parameter: &str) -> Option<String> {
        match &self.connection {
            Connection::Sqlite(file) => {
                let mut statement = file.prepare_cached(sql).expect(sql);
                let rows = statement.query_map([parameter], |row| row.get(0)).expect(sql);
                rows.collect::<Result<Vec<_>, _>>().expect(sql).pop()
            }
            Connection::Postgres(client) => {
                let rows = client.query_typed(sql, &[(&parameter, Type::TEXT)]).await;
                rows.expect(sql).first().map(|row| row.get(0))
            }
        }
    }

    async fn insert(&self, jobs: Batch) -> Vec<JobId> {
        let ids = jobs.requests().iter().map(|job| job.id).collect();
        if let Connection::Sqlite(_) = self.connection {
            let statement = SqliteStatement::new(jobs).expect("valid jobs");
            self.run(statement.sql(), statement.parameter()).await;
        } else {
            let statement = PostgresStatement::new(jobs).expect("valid jobs");
            self.run(&statement.sql(), statement.parameter()).await;
        }
        ids
    }
}

impl Interface for Sql {
    async fn enqueue(&self, job: Enqueue<Echo>) -> Option<JobId> {
        Some(self.insert(Batch::new().with(job)).await[0])
    }

    async fn enqueue_many(&self, jobs: Batch) -> Option<()> {
        self.insert(jobs).await;
        Some(())
    }

    async fn call<J: Job>(&self, job: Enqueue<J>) -> Option<J::Output> {
        let ticket = Ticket::<J>::of(self.insert(Batch::new().with(job)).await[0]);
        let outcome = self.node.outcome(&ticket).await.expect("an outcome");
        Some(outcome.into_result().expect("the job succeeds"))
    }

    async fn signal(&self, flow: JobId, note: Note) -> Option<()> {
        let signal = SendSignal::new(flow, &note);
        let statement = match self.connection {
            Connection::Sqlite(_) => SignalStatement::sqlite(signal),
            Connection::Postgres(_) => SignalStatement::postgres(signal, "meshwork"),
        };
        let statement = statement.expect("a valid signal");
        self.run(&statement.sql(), statement.parameter()).await;
        Some(())
    }

    async fn result_in_details(&self, job: JobId) -> Option<String> {
        let sql = match self.connection {
            Connection::Sqlite(_) => "SELECT result, * FROM job WHERE id_bytes = unhex(?1, '-')",
            Connection::Postgres(_) => "SELECT result, * FROM meshwork.job WHERE id = $1::uuid",
        };
        Some(self.run(sql, &job.to_string()).await.expect("the job"))
    }
}
