//! The store under test: its outages, and the sizes of its tables and indexes.

use std::fmt::Display;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use meshwork::Store;
use meshwork_protocol::durable::HANDED_OVER;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::program;
use meshwork_test_support::wait::LIMIT;
use rusqlite::Connection;

use crate::ledger::{Event, measure};

const FILE: &str = "jobs.db";

const IS_CHART: &str = "key LIKE 'history %'";
const POSTGRES_SIZES: &str = "
    SELECT CASE relkind WHEN 'r' THEN 'table' ELSE 'index' END || '|' || relname || '|' || pg_table_size(oid)
    FROM pg_class WHERE relnamespace = 'meshwork'::regnamespace AND relkind IN ('r', 'i')";
const SQLITE_SIZES: &str = "
    SELECT type || '|' || name || '|' || bytes
    FROM (SELECT name, sum(pgsize) AS bytes FROM dbstat GROUP BY name) JOIN sqlite_schema USING (name)";

pub(crate) fn store(address: &str) -> Store {
    if address == FILE { Store::sqlite(FILE) } else { Store::postgres(address).expect("a URL") }
}

/// Retries a request until it succeeds, to ride out an outage.
pub(crate) async fn retry_until_ok<T, E: Display>(request: impl AsyncFn() -> Result<T, E>) -> T {
    let began = Instant::now();
    loop {
        match tokio::time::timeout(LIMIT, request()).await.expect("a request is answered") {
            Ok(reply) => return reply,
            Err(error) => assert!(began.elapsed() < LIMIT, "a request keeps failing: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

pub(crate) enum Database {
    Sqlite,
    Postgres(Server),
}

impl Database {
    pub(crate) fn postgres() -> Self {
        let server = Server::start(false);
        // With this setting, commits survive a crash of the server, even without fsync.
        server.set(&[("synchronous_commit", "on")]);
        Self::Postgres(server)
    }

    pub(crate) fn address(&self) -> String {
        match self {
            Self::Sqlite => FILE.to_owned(),
            Self::Postgres(server) => server.tcp_url("postgres"),
        }
    }

    /// Returns an address whose users can have only this many connections together. SQLite has no
    /// such limit.
    pub(crate) fn limited_address(&self, connections: u32) -> String {
        let Self::Postgres(server) = self else { return self.address() };
        server.ask("postgres", &format!("CREATE ROLE shop LOGIN CONNECTION LIMIT {connections}"));
        server.ask("postgres", "GRANT CREATE ON DATABASE postgres TO shop");
        format!("postgres://shop@127.0.0.1:{}/postgres", server.port())
    }

    /// Copies the running database, and returns the copy's address for a process in `folder`.
    pub(crate) fn copy_into(&self, folder: &Path) -> String {
        match self {
            Self::Sqlite => {
                let connection = Connection::open(FILE).expect("the file opens");
                connection.execute("VACUUM INTO ?1", [folder.join(FILE).to_str()]).expect("a copy");
                self.address()
            }
            Self::Postgres(server) => {
                let (dump, mut pg_dump) =
                    (folder.join("dump"), Command::new(Server::program("pg_dump")));
                let status = pg_dump.arg("-f").arg(&dump).arg(self.address()).status();
                assert!(status.expect("pg_dump is installed").success(), "the dump failed");
                server.create("staging", None);
                server.load("staging", &dump);
                // A restored dump starts paused.
                let url = server.tcp_url("staging");
                let status =
                    program::meshwork().args(["resume", "--restored", "--db", &url]).status();
                assert!(status.expect("the command starts").success(), "the copy was not resumed");
                url
            }
        }
    }

    /// Restarts the server after `outage`. SQLite has no server, so its file is locked instead.
    pub(crate) fn interrupt(&self, outage: Duration, is_crash: bool) {
        match self {
            Self::Sqlite => {
                let connection = Connection::open(FILE).expect("the file opens");
                connection.busy_timeout(LIMIT).expect("a valid timeout");
                connection.execute_batch("BEGIN EXCLUSIVE").expect("the write lock");
                thread::sleep(outage);
            }
            Self::Postgres(server) => {
                server.stop(is_crash);
                thread::sleep(outage);
                server.restart();
            }
        }
    }

    /// Records the size of every table and index, and the number of rows in every table.
    pub(crate) fn measure(&self) {
        let (sizes, schema, size_of) = match self {
            Self::Sqlite => (SQLITE_SIZES, "main", "length"),
            Self::Postgres(_) => (POSTGRES_SIZES, "meshwork", "pg_column_size"),
        };
        let (mut tables, mut indexes, mut counts) = (0.0, 0.0, Vec::new());
        for (kind, name, bytes) in self.query(sizes) {
            let (mut own_bytes, mut rows) = (bytes, format!("{schema}.{name}"));
            // The history charts are stored in a fixed number of rows, which keep growing for a
            // week. Their size is therefore reported separately.
            if name.trim_start_matches("meshwork_") == "states" {
                let sum = format!("SELECT '||' || coalesce(sum({size_of}(record)), 0)");
                let charts = self.query(&format!("{sum} FROM {rows} WHERE {IS_CHART}"))[0].2;
                measure("(KiB of the charts)", charts / 1024.0);
                own_bytes -= charts;
                if let Ok(file) = fs::metadata(FILE) {
                    measure("total KiB of the file", (file.len() as f64 - charts) / 1024.0);
                }
                rows += &format!(" WHERE NOT {IS_CHART}");
            }
            if name == "attempt_errors" {
                let count = |condition: &str| {
                    let sql = format!("SELECT '||' || count(*) FROM {rows} WHERE {condition}");
                    self.query(&sql)[0].2
                };
                let leaked = count(self.job_is_deleted());
                if leaked > 0.0 {
                    Event::Problem(format!("{leaked} rows of {name} outlived their job")).record();
                }
                // An old node hands a message over if its code does not fit the actor's state.
                // So the number of these rows depends on the length of the quarter's rollback.
                let is_handover = format!("error LIKE '{HANDED_OVER}%'");
                measure("(rows of handovers)", count(&is_handover));
                rows += &format!(" WHERE NOT {is_handover}");
            }
            measure(format!("KiB of {kind} {name}"), own_bytes / 1024.0);
            if kind == "table" {
                tables += own_bytes;
                counts.push(format!("SELECT 'rows|{name}|' || count(*) FROM {rows}"));
            } else {
                indexes += bytes;
            }
        }
        measure("total KiB of tables", tables / 1024.0);
        measure("total KiB of indexes", indexes / 1024.0);
        for (_, name, rows) in self.query(&counts.join(" UNION ALL ")) {
            measure(format!("rows of {name}"), rows);
        }
    }

    /// Returns an SQL condition for the rows of `attempt_errors` whose job has been deleted.
    fn job_is_deleted(&self) -> &'static str {
        match self {
            Self::Sqlite => "seq NOT IN (SELECT seq FROM jobs)",
            Self::Postgres(_) => "job NOT IN (SELECT id FROM meshwork.jobs)",
        }
    }

    /// Runs a query whose rows have the form `KIND|NAME|NUMBER`.
    fn query(&self, sql: &str) -> Vec<(String, String, f64)> {
        let rows = match self {
            // Use the `sqlite3` program, because the bundled SQLite is built without `dbstat`.
            Self::Sqlite => {
                let options = ["-init", "/dev/null", "-readonly", "-cmd", ".timeout 60000"];
                let output = Command::new("sqlite3").args(options).args([FILE, sql]).output();
                let output = output.expect("the program sqlite3 is installed");
                assert!(output.status.success(), "{sql}: {output:?}");
                String::from_utf8_lossy(&output.stdout).into_owned()
            }
            Self::Postgres(server) => server.ask("postgres", sql),
        };
        let parse = |row: &str| {
            let fields: Vec<_> = row.split('|').collect();
            (fields[0].to_owned(), fields[1].to_owned(), fields[2].parse().expect("a number"))
        };
        rows.lines().map(parse).collect()
    }
}
