//! Starts PgBouncer in front of a server. It listens on 127.0.0.1, and stops when it is dropped or when
//! the process that started it exits.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use super::programs::{as_user, new_folder, pgbouncer, user};
use super::server::Server;
use crate::ports;
use crate::wait::until;

/// Runs PgBouncer until the script's input ends, and then removes its folder.
const KEEPER: &str = r#"
    trap '' INT HUP
    "$1" "$2/pgbouncer.ini" </dev/null >"$2/log" 2>&1 &
    read -r line
    kill -KILL $! 2>/dev/null; wait $! 2>/dev/null; rm -rf "$2""#;

/// How long a client keeps its connection to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolMode {
    Session,
    Transaction,
    Statement,
}

/// A running PgBouncer that lets the role `postgres` into every database of a server.
pub struct Pooler {
    folder: PathBuf,
    port: u16,
    settings: String,
    keeper: Child,
}

impl Pooler {
    pub fn start(server: &Server, mode: PoolMode) -> Self {
        Self::start_with(server, mode, "")
    }

    /// Starts a pooler with extra lines for the `[pgbouncer]` section, such as
    /// `default_pool_size = 2`.
    pub fn start_with(server: &Server, mode: PoolMode, more: &str) -> Self {
        let (folder, port) = (new_folder(), ports::reserved().port());
        let users = folder.join("users");
        fs::write(&users, "\"postgres\" \"\"\n").unwrap();
        let mode = format!("{mode:?}").to_lowercase();
        // By default PgBouncer waits 15 s after a failed login, which would dominate a failover.
        let settings = format!(
            "[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = trust\nauth_file = {}\nadmin_users = postgres\npool_mode = {mode}\n\
             max_client_conn = 500\ndefault_pool_size = 50\nserver_login_retry = 0.2\n{more}\n",
            users.display()
        );
        fs::write(folder.join("pgbouncer.ini"), configuration(server, &settings)).unwrap();
        let mut keeper = Command::new("sh");
        keeper.args(["-c", KEEPER, "sh"]).arg(pgbouncer()).arg(&folder).stdin(Stdio::piped());
        let keeper = as_user(&mut keeper, user()).process_group(0).spawn().unwrap();
        let pooler = Self { folder, port, settings, keeper };
        until("PgBouncer starts", || {
            let log = fs::read_to_string(pooler.folder.join("log")).unwrap_or_default();
            assert!(!log.contains("FATAL"), "PgBouncer does not start: {log}");
            pooler.sql("pgbouncer", "SHOW VERSION").status.success()
        });
        pooler
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL of a database behind the pooler.
    pub fn url(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}", self.port)
    }

    /// Sends new transactions or sessions to another server. Clients stay connected.
    pub fn point_at(&self, server: &Server) {
        fs::write(self.folder.join("pgbouncer.ini"), configuration(server, &self.settings))
            .unwrap();
        self.ask("pgbouncer", "RELOAD");
    }

    /// Returns the output of a statement. The database `pgbouncer` is the admin console.
    pub fn ask(&self, database: &str, sql: &str) -> String {
        let output = self.sql(database, sql);
        assert!(output.status.success(), "{sql}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    fn sql(&self, database: &str, sql: &str) -> Output {
        let mut psql = Command::new(Server::program("psql"));
        psql.args(["-XqAt", "-d", &self.url(database), "-c", sql]).output().unwrap()
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        // `wait` first closes the script's stdin, which makes the script stop PgBouncer.
        let _ = self.keeper.wait();
    }
}

fn configuration(server: &Server, settings: &str) -> String {
    format!("[databases]\n* = host=127.0.0.1 port={}\n{settings}", server.port())
}
