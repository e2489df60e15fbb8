//! Runs the commands that work on the jobs of a store.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use meshwork_protocol::job::retries::UNCOUNTED;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::process::Process;
pub const ID: &str = "019b2a5e-3c1f-7000-8000-000000000001";

pub const OTHER: &str = "019b2a5e-3c1f-7000-8000-000000000002";

/// Returns a command that runs the binary with its database in `temp`.
pub fn meshwork(temp: &Path, args: &[&str]) -> Command {
    let mut command = crate::program::meshwork();
    command
        .args(args)
        .current_dir(temp)
        .env("XDG_RUNTIME_DIR", temp)
        .env_remove("RUST_LOG")
        .stdin(Stdio::null());
    command
}

/// Runs a command, and returns its stdout, stderr and exit status.
pub fn run(temp: &Path, args: &[&str]) -> (String, String, Option<i32>) {
    decode_output(&meshwork(temp, args).output().expect("the binary runs"))
}

pub fn decode_output(output: &Output) -> (String, String, Option<i32>) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr), output.status.code())
}

/// Runs a command, asserts that it succeeds with an empty stderr, and returns its stdout.
pub fn run_ok(temp: &Path, args: &[&str]) -> String {
    let (stdout, stderr, status) = run(temp, args);
    assert_eq!((&*stderr, status), ("", Some(0)), "{args:?}: {stdout}");
    stdout
}

pub fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a line is JSON")).collect()
}

/// Returns the ids that `meshwork jobs` lists for `args`.
pub fn ids(temp: &Path, args: &[&str]) -> Vec<String> {
    let listed = run_ok(temp, &[&["jobs", "--json"], args].concat());
    lines(&listed).iter().map(|job| job["id"].as_str().expect("an id").into()).collect()
}

/// A node that has started.
pub struct Node(pub Process);

impl Node {
    pub fn start(temp: &Path) -> Self {
        Self::start_on(temp, &[])
    }

    /// Starts a node on the database selected by the flags `db`.
    pub fn start_on(temp: &Path, db: &[&str]) -> Self {
        let args = [&["node", "--id", "a", "--bind", "127.0.0.1:0"], db].concat();
        let mut node = Process::spawn(meshwork(temp, &args).stdout(Stdio::piped()));
        let stdout = node.stdout.as_mut().expect("stdout is piped");
        BufReader::new(stdout).read_line(&mut String::new()).expect("it says that it runs");
        Self(node)
    }
}

/// Creates a temporary folder with an initialized database and no running node.
pub fn database() -> tempfile::TempDir {
    database_at(&[])
}

/// Like [`database`], for the database selected by the flags `db`.
pub fn database_at(db: &[&str]) -> tempfile::TempDir {
    let temp = tempfile::Builder::new().prefix("mw").tempdir_in("/tmp").expect("a folder");
    let mut node = Node::start_on(temp.path(), db);
    kill_process(Pid::from_child(&node.0), Signal::TERM).expect("it is there");
    assert!(node.0.wait().expect("it ends").success());
    temp
}

/// Stores, lists, cancels, retries and prunes jobs. The flags `db` select a new database.
pub fn manage_jobs(db: &[&str]) {
    let temp = database_at(db);
    let run = |args: &[&str]| run(temp.path(), &[args, db].concat());
    let run_ok = |args: &[&str]| run_ok(temp.path(), &[args, db].concat());
    let ids = |args: &[&str]| ids(temp.path(), &[args, db].concat());
    assert_eq!(run_ok(&["jobs"]), "no jobs\n");
    assert_eq!(run_ok(&["dead"]), "no dead jobs\n");
    let flags = ["--key", "k", "--tenant", "acme", "--priority", "-3", "--max-attempts", "2"];
    let args = [&["enqueue", "resize", "{\"b\": 1, \"a\": 2}", "--id", ID], &flags[..]].concat();
    assert_eq!(run_ok(&args), format!("{ID}\n"));
    let (stdout, stderr, status) = run(&args);
    assert_eq!((&*stdout, status), (&*format!("{ID}\n"), Some(0)));
    assert_eq!(stderr, "a job with this id already exists; nothing was stored\n");
    let later = ["enqueue", "report", "--at", "2100-01-01T00:00:00Z", "--json", "--id", OTHER];
    assert_eq!(run_ok(&later), format!("{{\"duplicate\":false,\"id\":\"{OTHER}\"}}\n"));

    let mut listed = lines(&run_ok(&["jobs", "--json"]));
    assert!(listed[0]["due_in_ms"].as_u64().is_some_and(|ms| ms > 1 << 40), "{listed:?}");
    for job in &mut listed {
        assert!(job["accepted_ms"].take().is_u64());
        job["due_in_ms"].take();
    }
    let job = |id, state, handler, tenant, max_attempts, key: Option<&str>, priority| {
        json!({
            "id": id, "state": state, "handler": handler, "tenant": tenant, "attempts": 0,
            "max_attempts": max_attempts, "accepted_ms": null, "due_in_ms": null,
            "finished_ms": null, "owner": null, "error": null, "key": key, "priority": priority,
            "waits_for": [{ "kind": "handler", "handler": handler }], "queue": "default",
        })
    };
    let mut scheduled = job(OTHER, "scheduled", "report", "default", UNCOUNTED, None, 0);
    scheduled["options"] = json!({
        "id": OTHER, "tenant": "default", "queue": "default", "max_attempts": UNCOUNTED, "at": "2100-01-01T00:00:00.000Z",
    });
    let mut queued = job(ID, "queued", "resize", "acme", 2, Some("k"), -3);
    queued["options"] = json!({
        "id": ID, "tenant": "acme", "queue": "default", "max_attempts": 2, "key": "k", "priority": -3,
    });
    (scheduled["status"], queued["status"]) = ("scheduled".into(), "due".into());
    assert_eq!(listed, [scheduled, queued]);
    assert_eq!(ids(&["--key", "k"]), [ID]);
    assert_eq!(ids(&["--status", "due,running"]), [ID]);
    assert_eq!(ids(&["--handler", "report"]), [OTHER]);
    assert_eq!(ids(&["--tenant", "acme", "--since", "1h"]), [ID]);
    assert_eq!(ids(&["--older-than", "1h"]), [""; 0]);
    let (_, stderr, _) = run(&["jobs", "--limit", "1"]);
    assert_eq!(stderr, "more jobs match than the 1 shown; use --limit 0 to list all\n");

    let shown = run_ok(&["jobs", ID]);
    let shown: Vec<&str> = shown.lines().filter(|line| !line.contains("accepted")).collect();
    assert_eq!(
        shown,
        [
            ID,
            "  status     due",
            "  handler    resize",
            "  tenant     acme",
            "  attempts   0 of 2",
            "  priority   -3",
            "  key        k",
            "  waits for  a node with handler resize",
            "  arguments  {\"b\": 1, \"a\": 2}",
        ]
    );

    assert_eq!(run_ok(&["cancel", ID]), "cancelled: 1\n");
    let (stdout, stderr, status) = run(&["cancel", OTHER, ID, "--json"]);
    let told = format!("{{\"cancelled\":1,\"ids\":[\"{OTHER}\"]}}\n");
    assert_eq!((stdout, status), (told, Some(1)));
    let why = "only unfinished jobs can be cancelled";
    assert_eq!(stderr, format!("{ID} is cancelled: {why}\n"));
    assert_eq!(run_ok(&["retry", ID]), "queued: 1\n");
    let unknown = OTHER.replace('2', "3");
    let (stdout, stderr, status) = run(&["retry", ID, &unknown]);
    assert_eq!((&*stdout, status), ("queued: 0\n", Some(1)));
    let why = "only dead or cancelled jobs can be retried";
    assert_eq!(stderr, format!("{ID} is queued: {why}\n{unknown} was not found\n"));
    assert_eq!(run_ok(&["prune", "--older-than", "1h"]), "removed: 0\n");
    assert_eq!(run_ok(&["prune", "--older-than", "0s", "--status", "dead"]), "removed: 0\n");
    assert_eq!(run_ok(&["prune", "--older-than", "0s"]), "removed: 1\n");
    assert_eq!(ids(&[]), [ID]);
    retry_a_chain(temp.path(), db);
    count_a_burst(temp.path(), db);
}

/// Checks that cancelling or retrying a debounced job includes the jobs that it replaced.
fn count_a_burst(temp: &Path, db: &[&str]) {
    let run_ok = |args: &[&str]| run_ok(temp, &[args, db].concat());
    let edit = ["enqueue", "edit", "--debounce", "page", "--debounce-for", "1h"];
    let [first, second, third, last] = [(); 4].map(|()| run_ok(&edit).trim().to_owned());
    assert_eq!(run_ok(&["cancel", &first]), "cancelled: 1\n");
    assert_eq!(run_ok(&["cancel", &last]), "cancelled: 3\n");
    assert_eq!(run_ok(&["retry", &last]), "queued: 3\n");
    let all = json!({ "cancelled": 3, "ids": [last, second, third] });
    assert_eq!(lines(&run_ok(&["cancel", &last, &second, "--json"])), [all]);
}

/// Cancels the first job in a chain of three dependent jobs, and requeues the chain with each form
/// of `meshwork retry`.
fn retry_a_chain(temp: &Path, db: &[&str]) {
    let run = |args: &[&str]| run(temp, &[args, db].concat());
    let run_ok = |args: &[&str]| run_ok(temp, &[args, db].concat());
    let enqueue = |args: &[&str]| run_ok(&[&["enqueue", "step"], args].concat()).trim().to_owned();
    let first = enqueue(&[]);
    let second = enqueue(&["--after", &first]);
    let third = enqueue(&["--after", &second]);
    let cancel = || assert_eq!(run_ok(&["cancel", &first]), "cancelled: 1\n");

    cancel();
    let refusal = format!(
        "{second} is cancelled: its prerequisite {first} is cancelled; retry that job as well\n"
    );
    assert_eq!(run(&["retry", &second]), ("queued: 0\n".into(), refusal, Some(1)));
    assert_eq!(run_ok(&["retry", "--dependants"]), "queued: 0\n");
    let offer = "jobs that were cancelled because of the requeued jobs: 2; to requeue them too, run \
                 this command again with --dependants\n";
    assert_eq!(run(&["retry", &first]), ("queued: 1\n".into(), offer.into(), Some(0)));
    assert_eq!(run_ok(&["retry", &first, "--dependants"]), "queued: 2\n");
    let shown = run_ok(&["jobs", &third]);
    assert!(shown.contains(&format!("  waits for  prerequisite {second}\n")), "{shown}");
    assert!(!shown.contains("  due"), "{shown}");
    assert!(run_ok(&["jobs"]).contains(&format!("waits for prerequisite {first}")));
    let waits = lines(&run_ok(&["jobs", &third, "--json"]))[0]["waits_for"].take();
    assert_eq!(waits[0], json!({ "kind": "prerequisite", "job": second }));

    cancel();
    assert_eq!(run_ok(&["retry", &third, &second, &first]), "queued: 3\n");
    cancel();
    assert_eq!(run_ok(&["retry", &third, &first, "--dependants"]), "queued: 3\n");
    cancel();
    assert_eq!(lines(&run(&["retry", &first, "--json"]).0)[0]["dependants"], 2);
    assert_eq!(run_ok(&["retry", "--dependants"]), "queued: 2\n");
}

/// Checks that an idle node runs enqueued jobs without polling for them.
pub fn enqueue_wakes_a_node(db: &[&str]) {
    let temp = tempfile::tempdir().expect("a temporary directory");
    let temp = temp.path();
    let _node =
        Node::start_on(temp, &[db, &["--poll-interval", "1h", "--run", "work=true"]].concat());
    for jobs in 1..=3 {
        // Wait out the short period of fast polling that follows each announcement.
        std::thread::sleep(std::time::Duration::from_millis(300));
        run_ok(temp, &[&["enqueue", "work"], db].concat());
        let succeeded = || ids(temp, &[db, &["--status", "succeeded"]].concat()).len();
        crate::wait::until("the job has run", || succeeded() == jobs);
    }
}
