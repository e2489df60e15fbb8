//! Uses a disposable server that is already running, on systems where the tests cannot start one.
//!
//! `MESHWORK_TEST_POSTGRES` is a superuser's connection string, in the keyword form and without a database.
//! `MESHWORK_TEST_POSTGRES_FOLDER` is a folder that the tests can write and the server can read.

use std::path::{Path, PathBuf};
use std::{env, thread};

use tokio_postgres::{NoTls, SimpleQueryMessage};

pub struct Server {
    address: String,
    folder: PathBuf,
}

impl Server {
    pub fn start(_is_durable: bool) -> Self {
        let variable =
            |name| env::var(name).unwrap_or_else(|_| panic!("set {name}; see tests/cross"));
        Self {
            address: variable("MESHWORK_TEST_POSTGRES"),
            folder: variable("MESHWORK_TEST_POSTGRES_FOLDER").into(),
        }
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn url(&self, database: &str) -> String {
        format!("{} dbname={database}", self.address)
    }

    pub fn create(&self, database: &str, template: Option<&str>) {
        let template = template.unwrap_or("template1");
        self.ask("postgres", &format!("CREATE DATABASE {database} TEMPLATE {template}"));
    }

    /// Runs statements, and returns the first value of their result.
    pub fn ask(&self, database: &str, sql: &str) -> String {
        let query = async {
            let (client, connection) =
                tokio_postgres::connect(&self.url(database), NoTls).await.unwrap();
            tokio::spawn(connection);
            client.simple_query(sql).await.unwrap()
        };
        // Run on a new thread, because the caller's thread may already be inside a tokio runtime.
        let run = || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap()
                .block_on(query)
        };
        let messages = thread::scope(|scope| scope.spawn(run).join().unwrap());
        let first = messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0),
            _ => None,
        });
        first.unwrap_or_default().to_owned()
    }
}
