//! An application's own connection to a new database.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use meshwork::prelude::*;
use meshwork::sql::{PostgresStatement, SqliteStatement};
use meshwork_test_support::postgres::Server;
use meshwork_test_support::stores::SERVER;
use tempfile::TempDir;

pub(super) enum Database {
    Sqlite(rusqlite::Connection, TempDir),
    /// The connection, and the name of the database.
    Postgres(tokio_postgres::Client, String),
}

impl Database {
    pub(super) fn sqlite() -> Self {
        let folder = meshwork_test_support::folder_in_memory();
        Self::Sqlite(rusqlite::Connection::open(folder.path().join("app.db")).unwrap(), folder)
    }

    pub(super) async fn postgres() -> Self {
        let name = format!("app{}", fastrand::u64(..));
        SERVER.create(&name, None);
        let connected = tokio_postgres::connect(&SERVER.url(&name), tokio_postgres::NoTls).await;
        let (client, connection) = connected.unwrap();
        tokio::spawn(connection);
        Self::Postgres(client, name)
    }

    pub(super) async fn both() -> [Self; 2] {
        [Self::sqlite(), Self::postgres().await]
    }

    pub(super) fn store(&self) -> Store {
        match self {
            Self::Sqlite(_, folder) => Store::shared_file(folder.path().join("app.db")),
            Self::Postgres(_, name) => Store::parse(&SERVER.url(name)).unwrap(),
        }
    }

    pub(super) async fn execute(&self, sql: &str) {
        match self {
            Self::Sqlite(connection, _) => connection.execute_batch(sql).unwrap(),
            Self::Postgres(client, _) => client.batch_execute(sql).await.unwrap(),
        }
    }

    /// Returns the first column of the first row, as text.
    pub(super) async fn ask(&self, sql: &str) -> String {
        match self {
            Self::Sqlite(connection, _) => connection.query_row(sql, [], |row| row.get(0)).unwrap(),
            Self::Postgres(client, _) => client.query_one(sql, &[]).await.unwrap().get(0),
        }
    }

    /// Returns what a thief of the database would get: SQLite's files, or PostgreSQL's dump.
    pub(super) fn dump(&self) -> String {
        let (program, arguments) = match self {
            // Another process reads the files, because closing them here would release SQLite's locks.
            Self::Sqlite(_, folder) => {
                let files = ["app.db-wal", "app.db"].map(|it| folder.path().join(it).into());
                ("cat".into(), Vec::from(files))
            }
            Self::Postgres(_, name) => {
                (Server::program("pg_dump"), vec![OsString::from(SERVER.url(name))])
            }
        };
        let output = Command::new::<PathBuf>(program).args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into()
    }

    pub(super) async fn enqueue<J: Job>(&self, job: Enqueue<J>) {
        match self {
            Self::Sqlite(connection, _) => {
                let it = SqliteStatement::new(job).unwrap();
                connection.execute(it.sql(), [it.parameter()]).unwrap();
            }
            Self::Postgres(client, _) => {
                let it = PostgresStatement::new(job).unwrap();
                client.execute(&it.sql(), &[&it.parameter()]).await.unwrap();
            }
        }
    }
}
