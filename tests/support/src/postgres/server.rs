//! Starts a private PostgreSQL server for a test, from the installed binaries. The server uses a
//! temporary folder, and listens on a Unix socket and on 127.0.0.1. It stops when the process that
//! started it exits, even after a crash.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Output, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{fs, thread};

use super::programs::{as_user, binaries, new_folder, run, user};
use crate::ports;
use crate::wait::until;

/// A script that runs the server until its stdin closes, and then removes the server's files. It
/// ignores SIGINT and SIGHUP sent to the test's process group.
const KEEPER: &str = r#"
    trap '' INT HUP
    "$1" -D "$2/data" -p "$3" -k "$2" </dev/null >"$2/log" 2>&1 &
    echo $!
    while read -r line; do
        case $line in
            stop) kill -INT $!; wait $!; echo stopped;;
            kill) kill -QUIT $!; wait $!; echo stopped;;
            start) "$1" -D "$2/data" -p "$3" -k "$2" </dev/null >>"$2/log" 2>&1 & echo $!;;
        esac
    done
    kill -QUIT $! 2>/dev/null; wait $!; rm -rf "$2""#;

/// A running PostgreSQL server.
pub struct Server {
    folder: PathBuf,
    port: u16,
    keeper: Mutex<(Child, ChildStdin)>,
}

impl Server {
    /// Starts a server. If `is_durable`, commits wait for fsync, as they do by default. Otherwise
    /// the server is tuned for speed.
    pub fn start(is_durable: bool) -> Self {
        Self::start_in(is_durable, None)
    }

    /// Like [`start`](Self::start), optionally in a network namespace. `namespace` holds the
    /// namespace's name and the address to listen on.
    pub fn start_in(is_durable: bool, namespace: Option<(&str, &str)>) -> Self {
        let folder = new_folder();
        let mut initdb = Command::new(Self::program("initdb"));
        initdb.args(["--username=postgres", "--auth=trust", "--no-sync", "--encoding=UTF8", "-D"]);
        run(as_user(initdb.arg(folder.join("data")), user()));
        let address = namespace.map_or("127.0.0.1", |(_, address)| address);
        let mut settings = format!(
            "listen_addresses = '{address}'\nmax_connections = 200\nssl = off
            shared_buffers = 256MB\nmax_wal_size = 4GB\nlogging_collector = off\n"
        );
        if !is_durable {
            settings += "fsync = off\nsynchronous_commit = off\nfull_page_writes = off\n";
        }
        let mut file =
            fs::OpenOptions::new().append(true).open(folder.join("data/postgresql.conf")).unwrap();
        file.write_all(settings.as_bytes()).unwrap();
        if namespace.is_some() {
            let mut trusted =
                fs::OpenOptions::new().append(true).open(folder.join("data/pg_hba.conf")).unwrap();
            trusted.write_all(b"host all all samenet trust\n").unwrap();
        }
        Self::launch(folder, ports::reserved().port(), namespace)
    }

    /// Runs a server on the files in the subfolder `data` of `folder`.
    pub(super) fn launch(folder: PathBuf, port: u16, namespace: Option<(&str, &str)>) -> Self {
        let user = user();
        let mut keeper = match (namespace, user) {
            (None, _) => Command::new("sh"),
            // Enter the namespace as root, then drop privileges for the server.
            (Some((name, _)), user) => {
                let (uid, gid) = user.unwrap_or_default();
                let mut keeper = Command::new("ip");
                keeper.args(["netns", "exec", name, "setpriv", "--clear-groups"]);
                keeper.arg(format!("--reuid={uid}")).arg(format!("--regid={gid}")).arg("sh");
                keeper
            }
        };
        let user = user.filter(|_| namespace.is_none());
        keeper.args(["-c", KEEPER, "sh"]).arg(Self::program("postgres")).arg(&folder);
        keeper.arg(port.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut keeper = as_user(&mut keeper, user).process_group(0).spawn().unwrap();
        let input = keeper.stdin.take().unwrap();
        let server = Self { folder, port, keeper: Mutex::new((keeper, input)) };
        server.await_ready();
        server
    }

    fn await_ready(&self) {
        let began = Instant::now();
        // Poll until the server answers a query.
        while !self.sql("postgres", "SELECT 1").status.success() {
            let log = fs::read_to_string(self.folder.join("log")).unwrap_or_default();
            assert!(began.elapsed() < Duration::from_secs(60), "the server does not start: {log}");
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the path of one of PostgreSQL's programs, such as `psql`.
    pub fn program(name: &str) -> PathBuf {
        binaries().join(name)
    }

    /// Returns the server's folder, which the server's user can read.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL of a database over the Unix socket.
    pub fn url(&self, database: &str) -> String {
        let (folder, port) = (self.folder.display(), self.port);
        format!("postgres:///{database}?host={folder}&port={port}&user=postgres")
    }

    /// Returns the URL of a database over TCP.
    pub fn tcp_url(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}", self.port)
    }

    /// Runs statements with `psql`.
    pub fn sql(&self, database: &str, sql: &str) -> Output {
        self.psql(database).args(["-c", sql]).output().unwrap()
    }

    /// Runs a file of statements, such as a dump, with `psql`.
    pub fn load(&self, database: &str, file: &Path) {
        run(self.psql(database).arg("-f").arg(file));
    }

    fn psql(&self, database: &str) -> Command {
        let mut psql = Command::new(Self::program("psql"));
        psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1", "-h"]).arg(&self.folder);
        psql.args(["-p", &self.port.to_string(), "-U", "postgres", "-d", database]);
        psql
    }

    /// Runs a statement, asserts that it succeeds, and returns its output.
    pub fn ask(&self, database: &str, sql: &str) -> String {
        let output = self.sql(database, sql);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{sql}: {error}");
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    /// Changes settings that need no restart, and waits until new sessions have them.
    pub fn set(&self, settings: &[(&str, &str)]) {
        for (name, value) in settings {
            self.ask("postgres", &format!("ALTER SYSTEM SET {name} = '{value}'"));
        }
        self.reload();
    }

    /// Makes the server reread its configuration files and certificates, and waits until the reload
    /// is complete.
    pub fn reload(&self) {
        let loaded = || self.ask("postgres", "SELECT pg_conf_load_time()");
        let before = loaded();
        self.ask("postgres", "SELECT pg_reload_conf()");
        until("the server reloads its configuration", || loaded() != before);
    }

    /// Creates a database, as a copy of `template` if given.
    pub fn create(&self, database: &str, template: Option<&str>) {
        let template = template.unwrap_or("template1");
        self.ask("postgres", &format!("CREATE DATABASE \"{database}\" TEMPLATE \"{template}\""));
    }

    /// Stops the server with a fast shutdown, or simulates a crash if `is_crash` is set.
    ///
    /// Returns once the server has exited. A server that is shutting down still accepts sockets,
    /// and waits a minute for a client that sends nothing, such as one on a blocked thread.
    pub fn stop(&self, is_crash: bool) {
        self.send_command(if is_crash { "kill" } else { "stop" });
        until("the server exits", || !self.folder.join("data/postmaster.pid").exists());
    }

    /// Restarts the stopped server on its existing data.
    pub fn restart(&self) {
        self.send_command("start");
        self.await_ready();
    }

    fn send_command(&self, order: &str) {
        let mut keeper = self.keeper.lock().unwrap();
        writeln!(keeper.1, "{order}").unwrap();
    }
}
