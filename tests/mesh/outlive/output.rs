//! Tests nodes whose stdout or stderr is never read, or cannot be written.

use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use meshwork_test_support::program;
use meshwork_test_support::wait::until;
use rustix::process::{Pid, Signal, kill_process};

fn node(folder: &Path, id: &str) -> Command {
    let mut command = program::meshwork();
    let args = ["node", "--id", id, "--db", "jobs.db", "--bind", "127.0.0.1:0"];
    command.args(args).current_dir(folder).env("XDG_RUNTIME_DIR", folder).env_remove("RUST_LOG");
    command.stdin(Stdio::null());
    command
}

fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

/// Waits up to 30 s for the child to exit, and returns its status.
fn await_exit(child: &mut Child) -> ExitStatus {
    let since = Instant::now();
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return status;
        }
        if since.elapsed() > Duration::from_secs(30) {
            child.kill().unwrap();
            panic!("the node does not end");
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Extracts the gossip address from a node's startup line.
fn gossip_of(line: &str) -> String {
    line.split("gossip ").nth(1).unwrap().split(',').next().unwrap().to_owned()
}

#[test]
fn node_survives_unwritable_log_and_peer_death() {
    let folder = tempfile::Builder::new().prefix("mw").tempdir_in("/tmp").unwrap();
    let full = || OpenOptions::new().write(true).open("/dev/full").unwrap();
    let mut first =
        node(folder.path(), "first").stdout(Stdio::piped()).stderr(full()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(first.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    let seed = gossip_of(&line);
    let mut others: Vec<Child> = ["second", "third"]
        .into_iter()
        .map(|id| {
            let mut command = node(folder.path(), id);
            command.args(["--seed", &seed]).env("RUST_LOG", "debug");
            command.stdout(full()).stderr(full()).spawn().unwrap()
        })
        .collect();
    // Each node tries to log the other nodes' joins, and then the death of one of them.
    let socket = folder.path().join("meshwork/first.sock");
    let present = || status(folder.path(), &socket).matches(" alive ").count();
    until("three members are present", || present() == 3);
    let mut victim = others.pop().unwrap();
    victim.kill().unwrap();
    victim.wait().unwrap();
    until("two members are present", || present() == 2);
    for child in [&mut first].into_iter().chain(&mut others) {
        assert!(child.try_wait().unwrap().is_none(), "a log has ended it");
        signal(child, Signal::TERM);
        assert_eq!(await_exit(child).code(), Some(0));
    }
}

fn status(folder: &Path, socket: &Path) -> String {
    let mut command = program::meshwork();
    let output = command.arg("status").arg("--socket").arg(socket).current_dir(folder).output();
    String::from_utf8_lossy(&output.unwrap().stdout).into_owned()
}

#[test]
fn node_keeps_running_when_its_output_pipes_are_full() {
    let folder = tempfile::Builder::new().prefix("mw").tempdir_in("/tmp").unwrap();
    let full_pipe = || {
        let (reader, mut writer) = std::io::pipe().unwrap();
        // Fill the pipe, so that any further write blocks.
        writer.write_all(&[b'.'; 64 << 10]).unwrap();
        (reader, writer)
    };
    let ((_stdout, stdout), (_stderr, stderr)) = (full_pipe(), full_pipe());
    let mut child = node(folder.path(), "a").stdout(stdout).stderr(stderr).spawn().unwrap();
    let socket = folder.path().join("meshwork/a.sock");
    until("the node answers", || status(folder.path(), &socket).contains("a: generation"));
    signal(&child, Signal::TERM);
    assert_eq!(await_exit(&mut child).code(), Some(0));
}

#[test]
fn log_records_each_mesh_event_once() {
    let folder = tempfile::Builder::new().prefix("mw").tempdir_in("/tmp").unwrap();
    let log = folder.path().join("log");
    let mut command = node(folder.path(), "teller");
    command.args(["--log-format", "json"]).stdout(Stdio::piped());
    let mut teller = command.stderr(File::create(&log).unwrap()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(teller.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    let seed = gossip_of(&line);
    let told = |message: &str, member: &str| {
        let log = std::fs::read_to_string(&log).unwrap();
        let lines = log.lines().map(|line| {
            let line: serde_json::Value = serde_json::from_str(line).expect("each line is JSON");
            line
        });
        let lines = lines.filter(|line| {
            let said = line["message"].as_str().unwrap_or_default();
            said.starts_with(message) && (member.is_empty() || line["member"] == member)
        });
        lines.count()
    };
    let start = || {
        let mut command = node(folder.path(), "other");
        command.args(["--seed", &seed]).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().unwrap()
    };
    let mut other = start();
    until("the join is logged", || told("member joined", "other") == 1);
    other.kill().unwrap();
    other.wait().unwrap();
    until("the death is logged", || told("member declared dead", "other") == 1);
    assert_eq!(told("member is suspected", "other"), 1);
    until("the reaping is logged", || told("reaped the expired lease", "") == 1);
    let mut other = start();
    until("the return is logged", || told("member rejoined", "other") == 1);
    signal(&other, Signal::TERM);
    assert_eq!(await_exit(&mut other).code(), Some(0));
    until("the leave is logged", || told("member left", "other") == 1);
    signal(&teller, Signal::TERM);
    assert_eq!(await_exit(&mut teller).code(), Some(0));
    assert_eq!((told("draining", ""), told("drained", "")), (1, 1));
    assert_eq!(
        (told("member joined", "other"), told("member declared dead", "other")),
        (1, 1),
        "each once"
    );
}
