//! What other users of the machine must not get from the binary: its files, and the database's password.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on says where")]

#[path = "../actors/tests/postgres_server/mod.rs"]
mod postgres_server;

use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use postgres_server::Server;
use rustix::process::{Pid, Signal, kill_process};

const SECRET: &str = "s3cret";

/// The binary with the widest umask and the fullest log, and all its files in `folder`.
fn meshwork(folder: &Path, args: &[&str]) -> Command {
    let mut command = Command::new("/bin/sh");
    command
        .args(["-c", "umask 0; exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_meshwork")])
        .args(args)
        .env_clear()
        .envs([("XDG_RUNTIME_DIR", folder), ("TMPDIR", folder)])
        .env("RUST_LOG", "trace")
        .current_dir(folder)
        .stdin(Stdio::null());
    command
}

/// Runs a command, whose output must not have the password. Whether it succeeded.
fn run(folder: &Path, args: &[&str]) -> bool {
    let output = meshwork(folder, args).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!text.contains(SECRET), "{args:?}: {text}");
    output.status.success()
}

/// A process that is stopped when this is dropped. Its log is the file `log`.
struct Running(Child);

impl Running {
    fn start(folder: &Path, args: &[&str]) -> Self {
        let log = File::create(folder.join("log")).unwrap();
        Self(meshwork(folder, args).stdout(Stdio::piped()).stderr(log).spawn().unwrap())
    }

    fn node(folder: &Path, db: &str) -> Self {
        let mut node = Self::start(folder, &["node", "--id=a", "--bind=127.0.0.1:0", "--db", db]);
        let mut line = String::new();
        BufReader::new(node.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert!(!line.is_empty(), "{:?}", fs::read_to_string(folder.join("log")));
        node
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
            let _ = self.0.wait();
        }
    }
}

fn mode(path: &Path) -> String {
    format!("{:o}", fs::metadata(path).unwrap().permissions().mode() & 0o7777)
}

fn database_modes(folder: &Path) -> [String; 3] {
    ["jobs.db", "jobs.db-wal", "jobs.db-shm"].map(|name| mode(&folder.join(name)))
}

#[test]
fn the_files_of_a_node_are_for_its_user_alone() {
    for db in ["jobs.db", "link.db"] {
        let temp = tempfile::tempdir().unwrap();
        symlink("jobs.db", temp.path().join("link.db")).unwrap();
        let _node = Running::node(temp.path(), db);
        assert_eq!(database_modes(temp.path()), ["600"; 3], "{db}");
        assert_eq!(mode(&temp.path().join("meshwork")), "700");
        assert_eq!(mode(&temp.path().join("meshwork/a.sock")), "600");
    }
}

#[test]
fn a_database_that_is_there_keeps_its_mode() {
    let temp = tempfile::tempdir().unwrap();
    let file = File::create(temp.path().join("jobs.db")).unwrap();
    file.set_permissions(Permissions::from_mode(0o660)).unwrap();
    let _node = Running::node(temp.path(), "jobs.db");
    assert_eq!(database_modes(temp.path()), ["660"; 3]);
}

#[test]
fn a_password_that_is_not_escaped_or_out_of_place_is_refused_and_not_shown() {
    let temp = tempfile::tempdir().unwrap();
    for db in [
        "postgres://me:s3cret?s3cret@127.0.0.1:1/jobs",
        "postgres://me:a@s3cret?s3cret=@127.0.0.1:1/jobs",
        "postgres://127.0.0.1/jobs?password=s3cret@127.0.0.1:1",
        "postgres://127.0.0.1:1/jobs?password=a&s3cret=b",
        "postgres://127.0.0.1:1/jobs?pass%77ord=s3cret",
        "postgres://127.0.0.1:1/jobs&password=s3cret",
        "postgres://127.0.0.1:1/jobs?user=me?password=s3cret",
        "postgres://me:s3cret/jobs",
        "host=db password = s3cret",
        "Host=db;Password=s3cret",
    ] {
        assert!(!run(temp.path(), &["node", "--id=a", "--print-config", "--db", db]), "{db}");
        assert!(!run(temp.path(), &["jobs", "--db", db]), "{db}");
    }
}

#[test]
fn the_password_is_in_no_log_status_or_command_line_of_a_child() {
    let server = Server::start(false);
    let temp = tempfile::tempdir().unwrap();
    let folder = temp.path();
    let url = |db| format!("postgres://postgres:{SECRET}@127.0.0.1:{}/{db}", server.port());
    let log = || fs::read_to_string(folder.join("log")).unwrap();
    let db = url("postgres");

    let node = Running::node(folder, &db);
    assert!(run(folder, &["status"]) && run(folder, &["status", "--json"]));
    assert!(run(folder, &["jobs", "--db", &db]));
    assert!(!run(folder, &["jobs", "--db", &url("missing")]));
    drop(node);
    assert!(!log().contains(SECRET), "{}", log());

    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/docs");
    let mut demo = Running::start(folder, &["demo", "--headless", "--db", &db, files]);
    let command_line = loop {
        assert_eq!(demo.0.try_wait().unwrap(), None, "{}", log());
        let processes = fs::read_dir("/proc").unwrap().flatten();
        let mut lines = processes.flat_map(|it| fs::read_to_string(it.path().join("cmdline")));
        match lines.find(|line| line.contains(folder.to_str().unwrap())) {
            Some(line) => break line,
            None => std::thread::sleep(Duration::from_millis(10)),
        }
    };
    assert!(command_line.contains("postgres://postgres@"), "{command_line}");
    assert!(!command_line.contains(SECRET), "{command_line}");
    let made = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let modes: Vec<_> = made.filter(|path| path.is_dir()).map(|path| mode(&path)).collect();
    assert_eq!(modes, ["700"; 2], "the folders of the node and of the demo");
    drop(demo);
    assert!(!log().contains(SECRET), "{}", log());
}
