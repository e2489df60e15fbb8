//! Starts a private PostgreSQL server for a test, from the installed binaries. The server uses a
//! temporary folder, and listens on a Unix socket and on 127.0.0.1. It stops when the process that
//! started it exits, even after a crash.

use std::io::Write;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Output, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// Where Debian has them, if they are not on the path.
const DEBIAN: &str = "/usr/lib/postgresql";

/// Runs the server until its input ends, and then removes what it left. Signals to the group of the test
/// pass it by.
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

/// A server that runs.
pub struct Server {
    folder: PathBuf,
    port: u16,
    binaries: PathBuf,
    keeper: Mutex<(Child, ChildStdin)>,
}

impl Server {
    /// Starts one. With `is_durable` a commit is on the disk when it returns, as by default; else the server
    /// is as quick as it can be.
    pub fn start(is_durable: bool) -> Self {
        Self::start_in(is_durable, None)
    }

    /// The same in a network namespace, at an address that others of its network reach.
    pub fn start_in(is_durable: bool, namespace: Option<(&str, &str)>) -> Self {
        let binaries = binaries();
        let folder = tempfile::Builder::new().prefix("meshwork-pg").tempdir().unwrap().keep();
        let user = user();
        if let Some((uid, gid)) = user {
            chown(&folder, Some(uid), Some(gid)).unwrap();
        }
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)).unwrap();
        let mut initdb = Command::new(binaries.join("initdb"));
        initdb.args(["--username=postgres", "--auth=trust", "--no-sync", "--encoding=UTF8", "-D"]);
        run(as_user(initdb.arg(folder.join("data")), user));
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
        // Free now; who takes it in between makes the start fail, and be seen.
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        if namespace.is_some() {
            let mut trusted =
                fs::OpenOptions::new().append(true).open(folder.join("data/pg_hba.conf")).unwrap();
            trusted.write_all(b"host all all samenet trust\n").unwrap();
        }
        let mut keeper = match (namespace, user) {
            (None, _) => Command::new("sh"),
            // Only root enters a namespace, and the server runs as another.
            (Some((name, _)), user) => {
                let (uid, gid) = user.unwrap_or_default();
                let mut keeper = Command::new("ip");
                keeper.args(["netns", "exec", name, "setpriv", "--clear-groups"]);
                keeper.arg(format!("--reuid={uid}")).arg(format!("--regid={gid}")).arg("sh");
                keeper
            }
        };
        let user = user.filter(|_| namespace.is_none());
        keeper.args(["-c", KEEPER, "sh"]).arg(binaries.join("postgres")).arg(&folder);
        keeper.arg(port.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut keeper = as_user(&mut keeper, user).process_group(0).spawn().unwrap();
        let input = keeper.stdin.take().unwrap();
        let server = Self { folder, port, binaries, keeper: Mutex::new((keeper, input)) };
        server.await_ready();
        server
    }

    fn await_ready(&self) {
        let began = Instant::now();
        // The server says so in a file, and by answering.
        while !self.sql("postgres", "SELECT 1").status.success() {
            let log = fs::read_to_string(self.folder.join("log")).unwrap_or_default();
            assert!(began.elapsed() < Duration::from_secs(60), "the server does not start: {log}");
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Where it keeps its files, readable for the server.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The address of a database, by its socket.
    pub fn url(&self, database: &str) -> String {
        let (folder, port) = (self.folder.display(), self.port);
        format!("postgres:///{database}?host={folder}&port={port}&user=postgres")
    }

    /// The address of a database, by TCP.
    pub fn tcp_url(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}", self.port)
    }

    /// Runs statements by `psql`.
    pub fn sql(&self, database: &str, sql: &str) -> Output {
        self.psql(database).args(["-c", sql]).output().unwrap()
    }

    /// Runs a file of statements, such as a dump, by `psql`.
    pub fn load(&self, database: &str, file: &Path) {
        run(self.psql(database).arg("-f").arg(file));
    }

    fn psql(&self, database: &str) -> Command {
        let mut psql = Command::new(self.binaries.join("psql"));
        psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1", "-h"]).arg(&self.folder);
        psql.args(["-p", &self.port.to_string(), "-U", "postgres", "-d", database]);
        psql
    }

    /// What a statement answers.
    pub fn ask(&self, database: &str, sql: &str) -> String {
        let output = self.sql(database, sql);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{sql}: {error}");
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    /// Makes a database, as a copy of another one where that is named.
    pub fn create(&self, database: &str, template: Option<&str>) {
        let template = template.unwrap_or("template1");
        self.ask("postgres", &format!("CREATE DATABASE \"{database}\" TEMPLATE \"{template}\""));
    }

    /// Stops it: at once but in order; or as if its machine had lost its power.
    pub fn stop(&self, is_crash: bool) {
        self.tell(if is_crash { "kill" } else { "stop" });
        while self.sql("postgres", "SELECT 1").status.success() {
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Starts it again on its files.
    pub fn restart(&self) {
        self.tell("start");
        self.await_ready();
    }

    fn tell(&self, order: &str) {
        let mut keeper = self.keeper.lock().unwrap();
        writeln!(keeper.1, "{order}").unwrap();
    }
}

fn binaries() -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<PathBuf> = env::split_paths(&path).collect();
    if let Ok(versions) = fs::read_dir(DEBIAN) {
        let mut versions: Vec<_> =
            versions.flatten().map(|version| version.path().join("bin")).collect();
        versions.sort();
        folders.extend(versions.into_iter().rev());
    }
    let found = folders.into_iter().find(|folder| folder.join("initdb").exists());
    let found = found.expect("PostgreSQL's server is not installed; ./tests/run installs it");
    // Links lead out of a folder that has some of them only.
    fs::canonicalize(found.join("initdb")).unwrap().parent().unwrap().to_owned()
}

/// PostgreSQL runs as anybody but root.
fn user() -> Option<(u32, u32)> {
    if fs::metadata("/proc/self").map(|me| std::os::unix::fs::MetadataExt::uid(&me)).ok()? != 0 {
        return None;
    }
    let users = fs::read_to_string("/etc/passwd").unwrap();
    let of = |name: &str| {
        let line = users.lines().find(|line| line.split(':').next() == Some(name))?;
        let mut fields = line.split(':').skip(2);
        Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
    };
    of("postgres").or_else(|| of("nobody"))
}

fn as_user(command: &mut Command, user: Option<(u32, u32)>) -> &mut Command {
    if let Some((uid, gid)) = user {
        command.uid(uid).gid(gid);
    }
    command.current_dir("/")
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {error}");
}
