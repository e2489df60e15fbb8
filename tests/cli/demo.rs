//! Tests the demo's human-readable and JSON modes.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use meshwork_test_support::folder_in_memory as temp;
use meshwork_test_support::program;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

/// Returns a command that runs the binary with its temporary files in `temp`.
fn meshwork(temp: &Path) -> Command {
    let mut command = program::meshwork();
    command.env("TMPDIR", temp).env_remove("RUST_LOG").stdin(Stdio::null());
    command
}

/// Creates a folder with `count` files of different sizes.
fn files(count: usize) -> tempfile::TempDir {
    let dir = temp();
    fs::create_dir(dir.path().join("sub")).expect("a folder");
    for n in 0..count {
        let name = if n % 2 == 0 { format!("f{n}") } else { format!("sub/f{n}") };
        fs::write(dir.path().join(name), "line\n".repeat(n * n)).expect("a file");
    }
    dir
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Parses the report of a `--json` run, and asserts that stdout contains nothing else.
fn report(output: &Output) -> Value {
    let stdout = text(&output.stdout);
    assert_eq!(stdout.lines().count(), 1, "{stdout}\n{}", text(&output.stderr));
    serde_json::from_str(&stdout).expect("the report is JSON")
}

fn assert_verified(report: &Value, stderr: &[u8]) {
    for (field, expected) in
        [("verified", Value::Bool(true)), ("lost", 0.into()), ("duplicates", 0.into())]
    {
        assert_eq!(report[field], expected, "{field} of {report}\n{}", text(stderr));
    }
}

fn is_empty(folder: &Path) -> bool {
    fs::read_dir(folder).expect("the folder is there").next().is_none()
}

#[test]
fn demo_finishes_every_job_with_the_correct_hash_of_its_file() {
    let (dir, temp) = (files(40), temp());
    let out = temp.path().join("out.ndjson");
    let output = meshwork(temp.path())
        .args(["demo", "--headless", "--json", "--no-latency", "--jobs", "400", "--work-ms", "10"])
        .arg("--out")
        .arg(&out)
        .arg(dir.path())
        .output()
        .expect("the binary runs");
    let report = report(&output);
    assert_eq!(output.status.code(), Some(0), "{report}");
    assert_verified(&report, &output.stderr);
    let fields: Vec<_> = text(&output.stdout)
        .split('"')
        .filter(|word| report.get(word).is_some())
        .map(String::from)
        .take(16)
        .collect();
    assert_eq!(
        fields,
        [
            "nodes",
            "jobs",
            "succeeded",
            "failed",
            "lost",
            "duplicates",
            "reruns",
            "requeued",
            "steals",
            "stolen",
            "converged_ms",
            "first_steal_ms",
            "elapsed_ms",
            "efficiency",
            "per_node",
            "verified",
        ]
    );
    for (field, expected) in [
        ("nodes", 5),
        ("jobs", 400),
        ("succeeded", 400),
        ("failed", 0),
        ("reruns", 0),
        ("requeued", 0),
    ] {
        assert_eq!(report[field], expected, "{field} of {report}");
    }
    assert!(report["stolen"].as_u64() > Some(0), "{report}");
    let per_node = report["per_node"].as_array().expect("a list");
    let sum =
        |field: &str| per_node.iter().map(|n| n[field].as_u64().expect("a number")).sum::<u64>();
    assert_eq!((sum("enqueued"), sum("ran")), (400, 400));
    assert_eq!(sum("stolen_in"), report["stolen"].as_u64().expect("a number"));
    assert_eq!(sum("stolen_out"), sum("stolen_in"));
    assert_eq!(per_node[0]["enqueued"], 160);

    let rows = fs::read_to_string(&out).expect("the rows are there");
    assert_eq!(rows.lines().count(), 400);
    let mut paths = BTreeSet::new();
    for (seq, row) in rows.lines().enumerate() {
        let row: Value = serde_json::from_str(row).expect("a row is JSON");
        let path = PathBuf::from(row["path"].as_str().expect("a path"));
        let bytes = fs::read(&path).expect("the file is there");
        let lines = bytes.iter().filter(|&&b| b == b'\n').count();
        assert_eq!(row["seq"], seq);
        assert_eq!(row["xxh3"], format!("{:016x}", xxh3_64(&bytes)), "{row}");
        assert_eq!((&row["bytes"], &row["lines"]), (&bytes.len().into(), &lines.into()), "{row}");
        assert!(row["node"].is_string() && row["stolen"].is_boolean(), "{row}");
        paths.insert(path);
    }
    assert_eq!(paths.len(), 40);
    fs::remove_file(out).expect("the rows are there");
    assert!(is_empty(temp.path()), "the temporary folder is gone");
}

#[test]
fn demo_defaults_to_current_folder() {
    let (dir, temp) = (files(20), temp());
    let output = meshwork(temp.path()).current_dir(dir.path()).output().expect("the binary runs");
    let stdout = text(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{stdout}{}", text(&output.stderr));
    for says in [
        "5 nodes with 4 slots each, 4,000 jobs over 20 files in ., 20 ms of simulated I/O per job",
        "emulated between regions, round trips of up to 326 ms; none to the database",
        "so idle nodes must steal to get more work",
        "ap-southeast-1 has joined, reported by ",
        "all 5 nodes see each other after",
        " steals ",
        "4,000 jobs: 4,000 succeeded, 0 failed, 0 lost, 0 with two outcomes",
        "verified: each job has one outcome",
    ] {
        assert!(stdout.contains(says), "{says}\n{stdout}");
    }
    assert!(!stdout.contains('\u{1b}'), "no colors without a terminal");
    // A busy machine can preempt a handler for long enough that its node warns of a blocked thread.
    let stderr = text(&output.stderr);
    assert!(stderr.lines().all(|line| line.contains("runbook/jobs.md#blocked-thread")), "{stderr}");
}

#[test]
fn demo_reports_small_tenant_latency_with_and_without_flood() {
    let (dir, temp) = (files(10), temp());
    let output = meshwork(temp.path())
        .args(["demo", "--headless", "--json", "--tenants", "--jobs", "2040"])
        .arg(dir.path())
        .output()
        .expect("the binary runs");
    let report = report(&output);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{report}\n{stderr}");
    assert_verified(&report, &output.stderr);
    assert_eq!((&report["jobs"], &report["succeeded"]), (&2_040.into(), &2_040.into()));
    let tenants = &report["tenants"];
    for (part, jobs) in [("small_alone", 20), ("small_beside", 20), ("large", 2_000)] {
        let part = &tenants[part];
        assert_eq!(part["jobs"], jobs, "{report}");
        for figure in ["start_ms_median", "start_ms_p99", "outcome_ms_median", "outcome_ms_p99"] {
            assert!(part[figure].is_f64(), "{figure} of {report}");
        }
    }
    assert!(tenants["ratio_median"].is_f64() && tenants["ratio_p99"].is_f64(), "{report}");
    // Without round-robin between tenants, the small tenant would wait as long as the large one.
    let median = |part: &str| tenants[part]["outcome_ms_median"].as_f64();
    assert!(median("small_beside") < median("large").map(|ms| ms / 2.0), "{report}");
    assert!(stderr.contains("small, beside large "), "{stderr}");
}

#[test]
fn jobs_of_a_killed_demo_node_finish_on_other_nodes() {
    let (dir, temp) = (files(10), temp());
    let output = meshwork(temp.path())
        .args(["demo", "--headless", "--json", "--nodes", "3", "--jobs", "300", "--work-ms", "20"])
        .args(["--kill", "us-east-1@20"])
        .arg(dir.path())
        .output()
        .expect("the binary runs");
    let report = report(&output);
    assert_eq!(output.status.code(), Some(0), "{report}\n{}", text(&output.stderr));
    assert_verified(&report, &output.stderr);
    assert_eq!((&report["succeeded"], &report["killed"]), (&300.into(), &"us-east-1".into()));
    assert!(report["requeued"].as_u64() > Some(0), "{report}");
    assert!(is_empty(temp.path()));
}

#[test]
fn demo_steals_no_job_with_the_no_steal_flag() {
    let (dir, temp) = (files(10), temp());
    let output = meshwork(temp.path())
        .args(["demo", "--headless", "--json", "--nodes", "3", "--no-steal", "--no-latency"])
        .arg(dir.path())
        .output()
        .expect("the binary runs");
    let report = report(&output);
    assert_verified(&report, &output.stderr);
    let counts = (&report["jobs"], &report["stolen"], &report["first_steal_ms"]);
    assert_eq!(counts, (&10.into(), &0.into(), &Value::Null));
}

#[test]
#[cfg(target_os = "linux")]
fn demo_reports_an_unreadable_file_as_a_failed_job_and_still_verifies_the_run() {
    let temp = temp();
    // `/proc/self/mem` is a regular file that can be opened, but reading at offset 0 fails.
    let output = meshwork(temp.path())
        .args(["demo", "--headless", "--json", "--nodes", "1", "--no-latency", "/proc/self/mem"])
        .output()
        .expect("the binary runs");
    let report = report(&output);
    assert_eq!(output.status.code(), Some(1));
    assert_verified(&report, &output.stderr);
    assert_eq!((&report["succeeded"], &report["failed"]), (&0.into(), &1.into()));
    let stderr = text(&output.stderr);
    assert!(stderr.contains("failed, 1 job: /proc/self/mem: Input/output error"), "{stderr}");
}

#[test]
fn demo_keeps_and_reuses_the_database_given_with_the_db_flag() {
    let (dir, temp) = (files(6), temp());
    let db = temp.path().join("jobs.db");
    for _ in 0..2 {
        let output = meshwork(temp.path())
            .args(["demo", "--headless", "--json", "--nodes", "2", "--no-latency", "--db"])
            .args([&db, &dir.path().to_owned()])
            .output()
            .expect("the binary runs");
        assert_verified(&report(&output), &output.stderr);
        assert_eq!(output.status.code(), Some(0));
    }
    let mut magic = [0; 15];
    fs::File::open(&db).and_then(|mut f| f.read_exact(&mut magic)).expect("the database is there");
    assert_eq!(&magic, b"SQLite format 3");
}

#[test]
fn demo_errors_name_the_offending_flag() {
    let (dir, temp) = (files(1), temp());
    let letter = temp.path().join("letter.txt");
    fs::write(&letter, "Dear database, ".repeat(100)).expect("a file");
    let letter_text = letter.display().to_string();
    let empty = temp.path().join("empty");
    fs::create_dir(&empty).expect("a folder");
    let empty = empty.display().to_string();
    for (args, code, says) in [
        (&["--nodes", "65"][..], 2, "'--nodes <N>'"),
        (
            &["--kill", "mars"],
            1,
            "--kill: there is no node \"mars\"; the nodes are us-east-1, us-west-2",
        ),
        (&["--kill", "us-east-1", "--nodes", "1"], 1, "--kill: cannot kill the only node"),
        (&["--tenants", "--kill", "us-east-1"], 2, "'--tenants' cannot be used with '--kill <"),
        (
            &["--tenants", "--jobs", "101"],
            1,
            "--tenants: 101 jobs are too few to give the large tenant",
        ),
        (&["--out", "/nowhere/out"], 1, "--out: /nowhere/out: No such file"),
        (&["--db", "/nowhere/jobs.db"], 1, "--db: "),
        (&["--db", &letter_text], 1, "--db: "),
    ] {
        let output =
            meshwork(temp.path()).arg("demo").args(args).arg(dir.path()).output().expect("it runs");
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {stderr}");
        assert!(stderr.contains(says), "{args:?}: {stderr}");
    }
    for (path, says) in [
        (&*empty, "contains no regular files"),
        ("/nowhere", "PATH: /nowhere: No such file or directory"),
    ] {
        let output = meshwork(temp.path()).args(["demo", path]).output().expect("it runs");
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{path}: {stderr}");
        assert!(stderr.contains(says), "{path}: {stderr}");
    }
    assert_eq!(fs::read(&letter).expect("it is there"), "Dear database, ".repeat(100).as_bytes());
}

/// A demo run that is still in progress.
struct MidRun {
    parent: Child,
    stderr: BufReader<std::process::ChildStderr>,
    folder: PathBuf,
}

impl MidRun {
    /// Starts a long run and waits until its nodes see each other.
    fn start(temp: &Path, dir: &Path) -> Self {
        let mut parent = meshwork(temp)
            .args(["demo", "--json", "--nodes", "2", "--no-latency", "--jobs", "100000"])
            .arg(dir)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary runs");
        let mut stderr = BufReader::new(parent.stderr.take().expect("stderr is piped"));
        let mut said = String::new();
        while !said.contains("nodes see each other") {
            assert_ne!(stderr.read_line(&mut said).expect("stderr is text"), 0, "{said}");
        }
        let folder = fs::read_dir(temp).expect("it is there").next().expect("a folder");
        Self { parent, stderr, folder: folder.expect("a folder").path() }
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.parent);
        kill_process(pid, signal).expect("the parent is there");
    }

    /// Opens a connection to each node, which closes when that node exits.
    fn connections(&self) -> Vec<UnixStream> {
        let connect = |name| UnixStream::connect(self.folder.join(name));
        ["us-east-1.sock", "us-west-2.sock"]
            .map(|name| connect(name).expect("the node answers"))
            .into_iter()
            .collect()
    }
}

fn assert_ended(connections: Vec<UnixStream>) {
    for mut connection in connections {
        let mut rest = Vec::new();
        // A connection reset also means that the node has exited.
        let _ = connection.read_to_end(&mut rest);
        assert!(rest.is_empty());
    }
}

#[test]
fn interrupted_demo_cleans_up_its_processes_and_temporary_folder() {
    let (dir, temp) = (files(4), temp());
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let mut run = MidRun::start(temp.path(), dir.path());
        let connections = run.connections();
        run.signal(signal);
        let mut rest = String::new();
        run.stderr.read_to_string(&mut rest).expect("stderr is text");
        let status = run.parent.wait().expect("it ends");
        assert_eq!(status.code(), Some(code), "{rest}");
        assert!(!rest.contains("panicked"), "{rest}");
        assert_ended(connections);
        assert!(is_empty(temp.path()));
    }
}

#[test]
fn demo_nodes_exit_when_their_parent_process_is_killed() {
    let (dir, temp) = (files(4), temp());
    let mut run = MidRun::start(temp.path(), dir.path());
    let connections = run.connections();
    run.signal(Signal::KILL);
    assert_eq!(run.parent.wait().expect("it ends").signal(), Some(9));
    assert_ended(connections);
}

#[test]
fn a_closed_stdout_ends_the_run_quietly() {
    let (dir, temp) = (files(4), temp());
    let mut parent = meshwork(temp.path())
        .args(["demo", "--nodes", "2", "--no-latency", "--jobs", "100000"])
        .arg(dir.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let mut first = String::new();
    let mut stdout = BufReader::new(parent.stdout.take().expect("stdout is piped"));
    stdout.read_line(&mut first).expect("stdout is text");
    assert!(first.starts_with("meshwork "), "{first}");
    drop(stdout);
    let output = parent.wait_with_output().expect("it ends");
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(141), String::new()));
    assert!(is_empty(temp.path()));
}

#[test]
fn demo_node_responds_to_status_command() {
    let (dir, temp) = (files(4), temp());
    let run = MidRun::start(temp.path(), dir.path());
    let socket = run.folder.join("us-east-1.sock");
    let output = meshwork(temp.path())
        .args(["status", "--json", "--socket"])
        .arg(&socket)
        .output()
        .expect("the binary runs");
    let status: Value = serde_json::from_slice(&output.stdout).expect("the status is JSON");
    assert_eq!(
        (&status["id"], status["members"].as_array().map(Vec::len)),
        (&"us-east-1".into(), Some(2))
    );
    run.signal(Signal::INT);
    let mut run = run;
    run.parent.wait().expect("it ends");
}
