//! Checks the current build against the stores in `tests/released/stores`.
//!
//! The README there describes those files. The checks live in this crate because the SQLite
//! tests and the PostgreSQL tests are in different packages.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::program::meshwork;
use crate::wait::until;
use crate::workspace;

/// The maximum time between the acceptance of a released store's jobs and the recording of that
/// store's listing.
const LISTED_WITHIN_MS: u64 = 60_000;

/// A private working and runtime directory for `meshwork` commands.
pub struct Sandbox(TempDir);

impl Default for Sandbox {
    fn default() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory can be created"))
    }
}

impl Sandbox {
    /// Returns the absolute path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns a `meshwork` command that runs in the directory and inherits no settings.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = meshwork();
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if ["MESHWORK_", "OTEL_", "RUST_LOG"].iter().any(|prefix| text.starts_with(prefix)) {
                command.env_remove(&name);
            }
        }
        command.env("XDG_RUNTIME_DIR", self.0.path()).env("TMPDIR", self.0.path());
        command.args(args).current_dir(self.0.path()).stdin(Stdio::null());
        command
    }

    /// Runs a command to its end, whatever its exit status.
    pub fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("meshwork starts")
    }

    /// Runs a command and parses each line of its standard output as JSON.
    ///
    /// # Panics
    ///
    /// Panics if the command fails.
    pub fn json(&self, args: &[&str]) -> Vec<Value> {
        let Output { status, stdout, stderr } = self.run(args);
        assert!(status.success(), "{args:?}: {status}: {}", String::from_utf8_lossy(&stderr));
        json_lines(&String::from_utf8_lossy(&stdout))
    }

    /// Starts a command in the background. Its output goes to `NAME.out` and `NAME.err`.
    pub fn spawn(&self, name: &str, command: &mut Command) -> Process {
        let [stdout, stderr] = ["out", "err"].map(|end| self.path(&format!("{name}.{end}")));
        let create = |path| File::create(path).expect("the directory is writable");
        command.stdout(create(&stdout)).stderr(create(&stderr));
        Process { child: crate::process::Process::spawn(command), stdout, stderr }
    }

    /// Starts a node on a free loopback port, and waits until it answers `meshwork status`.
    pub fn node(&self, id: &str, args: &[&str]) -> Process {
        let mut command = self.command(&["node", "--id", id, "--bind", "127.0.0.1:0"]);
        let mut node = self.spawn(id, command.args(args));
        node.wait_until("the node answers", |_| self.run(&["status", id]).status.success());
        node
    }
}

/// A background command, which is killed on drop.
pub struct Process {
    child: crate::process::Process,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Process {
    /// Returns the complete lines that the process has written to standard output.
    pub fn stdout(&self) -> String {
        complete_lines(fs::read(&self.stdout).unwrap_or_default().as_slice())
    }

    /// Returns the complete lines that the process has written to standard error.
    pub fn stderr(&self) -> String {
        complete_lines(fs::read(&self.stderr).unwrap_or_default().as_slice())
    }

    /// Polls `holds` until it returns true.
    ///
    /// # Panics
    ///
    /// Panics if the process exits first, or if the deadline of [`until`] passes.
    pub fn wait_until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        until(what, || {
            let exit = self.child.try_wait().expect("the process can be waited for");
            assert!(exit.is_none(), "{exit:?} while waiting until {what}");
            holds(self)
        });
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}:\n{}", self.stderr.display(), self.stderr());
        }
    }
}

fn complete_lines(bytes: &[u8]) -> String {
    let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    String::from_utf8_lossy(&bytes[..end]).into_owned()
}

/// Parses each line as JSON.
///
/// # Panics
///
/// Panics if a line is not JSON.
pub fn json_lines(text: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    text.lines().map(parse).collect()
}

/// Returns the path of a file in `tests/released/stores`. Copy a store before opening it.
pub fn store_file(name: &str) -> PathBuf {
    workspace().join("tests/released/stores").join(name)
}

/// Compares a store with its listing, runs the unfinished jobs, and checks every outcome.
///
/// `db` is the `--db` argument for a copy of the store `name`, such as `sqlite-6`, and `schedules` has
/// the names of its schedules.
///
/// # Panics
///
/// Panics if a job differs from its listing, or does not reach the expected state.
pub fn check_store(name: &str, db: &str, schedules: &[&str]) {
    let listing = fs::read_to_string(store_file(&format!("{name}.ndjson")));
    let listed = json_lines(&listing.expect("the store has a listing"));
    let store = Store { sandbox: Sandbox::default(), db, listed: &listed };
    // Pause the schedules. Otherwise each schedule would add a job once its next tick has passed.
    for schedule in schedules {
        store.json(&["migrate"]);
        store.json(&["schedules", "pause", schedule]);
    }
    store.migrate();
    store.assert_has_only_the_listed_jobs();
    listed.iter().for_each(|job| store.assert_unchanged(job));
    store.recover_running_jobs();
    store.run_open_jobs();
    store.assert_has_only_the_listed_jobs();
}

/// Returns the keys and records of schedules as release 0.1.4 writes them. The first has handled the
/// tick of 2020, and its job has text that looks like another tenant or that PostgreSQL cannot parse.
pub fn released_schedules() -> [(&'static str, String); 3] {
    let record = |name: &str, source: &str, job: Option<&str>| {
        let definition = serde_json::json!({
            "name": name, "handler": "old", "cron": "0 0 0 1 1 * 2020-2022", "zone": "UTC",
            "catch_up": "all:9", "source": source, "job": job,
        });
        serde_json::json!({ "definition": definition, "cursor_ms": 1_577_836_800_000_u64 })
            .to_string()
    };
    let job =
        r#"{"handler":"old","arguments":{"tenant":"\u0000\ud83d\ude00"},"tenant":"a\\u0000é"}"#;
    [
        ("old report", record("report", "added", Some(job))),
        (r"old in code\0", record("in code\0", "code", None)),
        ("old damaged", "{".into()),
    ]
}

/// Upgrades a store that has the [`released_schedules`], and checks that they continue.
///
/// # Panics
///
/// Panics if a schedule is lost or has the wrong tenant, or if a tick is lost or repeated.
pub fn check_schedules(db: &str) {
    const TENANT: &str = r"a\u0000é";
    let store = Store { sandbox: Sandbox::default(), db, listed: &[] };
    store.json(&["migrate"]);
    let listed = store.json(&["schedules"]);
    let listed = listed.iter().map(|it| (text(it, "tenant"), text(it, "name"), text(it, "source")));
    assert_eq!(
        Vec::from_iter(listed),
        [
            ("default", "damaged", "added"),
            ("default", "in code\0", "code"),
            (TENANT, "report", "added"),
            ("default", "yearly", "added")
        ]
    );
    let mut node = store.node("a", &["--slots=0", "--lease-term=1h"]);
    let is_done = |it: &Value| it["last_run_ms"] == 1_640_995_200_000_u64;
    node.wait_until("the schedule catches up", |_| {
        is_done(&store.json(&["schedules", "--tenant", TENANT])[0])
    });
    assert_eq!(store.ids(&["--handler", "old"]).len(), 2, "the ticks of 2021 and 2022");
    assert_eq!(store.json(&["schedules", "pause", "report"])[0]["changed"], true);
}

struct Store<'a> {
    sandbox: Sandbox,
    db: &'a str,
    listed: &'a [Value],
}

impl Store<'_> {
    fn json(&self, args: &[&str]) -> Vec<Value> {
        self.sandbox.json(&[args, &["--db", self.db, "--json"]].concat())
    }

    fn read(&self, job: &Value) -> Value {
        self.json(&["jobs", text(job, "id")]).remove(0)
    }

    fn ids(&self, filter: &[&str]) -> Vec<String> {
        sorted_ids(&self.json(&[&["jobs", "--limit", "0"], filter].concat()))
    }

    /// Starts a node that never prunes: the fixtures get older than any retention period.
    fn node(&self, id: &str, args: &[&str]) -> Process {
        let keep =
            ["--retention-succeeded=none", "--retention-cancelled=none", "--retention-dead=none"];
        self.sandbox.node(id, &[&["--db", self.db], &keep[..], args].concat())
    }

    /// Upgrades the tables by starting a node, because only nodes upgrade them. This node runs no
    /// jobs and lets no lease expire.
    fn migrate(&self) {
        drop(self.node("migration", &["--slots=0", "--lease-term=1h"]));
    }

    fn assert_has_only_the_listed_jobs(&self) {
        assert_eq!(self.ids(&[]), sorted_ids(self.listed));
    }

    fn assert_unchanged(&self, listed: &Value) {
        let (before, actual, after) = (unix_ms(), self.read(listed), unix_ms());
        let mut expected = listed.clone();
        // `due_in_ms` decreases over time, so compare the absolute due time instead.
        if let Some(due) = earliest_due_ms(listed) {
            let latest = due + LISTED_WITHIN_MS;
            if after < due {
                let range = due - after..=latest - before;
                let due_in = actual["due_in_ms"].as_u64();
                assert!(due_in.is_some_and(|ms| range.contains(&ms)), "not in {range:?}: {actual}");
            } else if actual["state"] == "queued" {
                expected["state"] = json!("queued");
            }
            expected["due_in_ms"] = actual["due_in_ms"].clone();
        }
        // A step's `wakes_in_ms` also counts down, so ignore it.
        for step in expected.get_mut("steps").and_then(Value::as_array_mut).into_iter().flatten() {
            step.as_object_mut().expect("a step is an object").remove("wakes_in_ms");
        }
        assert_contains(&actual, &expected, text(listed, "id"));
    }

    /// Lets the leases of the killed nodes expire.
    ///
    /// The short lease term keeps this quick. On a busy machine the node may lose its own lease too, so it
    /// runs no jobs.
    fn recover_running_jobs(&self) {
        if self.listed.iter().any(|job| job["state"] == "running") {
            let mut node = self.node("recovery", &["--slots=0", "--lease-term=1s"]);
            node.wait_until("the jobs of the killed node are released", |_| {
                let jobs = self.json(&["jobs", "--limit", "0"]);
                !jobs.iter().any(|job| matches!(text(job, "state"), "claimed" | "running"))
            });
        }
    }

    fn run_open_jobs(&self) {
        // Each handler returns its arguments, and appends them to the file `ran`.
        let handlers: BTreeSet<_> = self.listed.iter().map(|job| text(job, "handler")).collect();
        let run: Vec<_> = handlers.iter().map(|name| format!("--run={name}=tee -a ran")).collect();
        let mut args = vec!["--slots=4", "--poll-interval=50ms"];
        args.extend(run.iter().map(String::as_str));
        let mut node = self.node("new", &args);

        // A job that has waited for its handler's defaults takes them from this node.
        let mut listed = self.listed.to_vec();
        for job in
            listed.iter_mut().filter(|job| job["handler"] == "later" && job["max_attempts"] == 5)
        {
            job.as_object_mut().expect("a job is an object").remove("max_attempts");
            if let Some(options) = job.get_mut("options").and_then(Value::as_object_mut) {
                options.remove("max_attempts");
            }
        }
        let (finished, open): (Vec<_>, Vec<_>) = listed.iter().partition(|job| is_final(job));
        let (timed, open): (Vec<_>, Vec<_>) =
            open.into_iter().partition(|job| earliest_due_ms(job).is_some());
        // The listings do not record which queues are paused. In the fixtures, only `reports` is
        // paused.
        let (paused, ready): (Vec<_>, Vec<_>) =
            open.into_iter().partition(|job| job["queue"] == "reports");

        ready.iter().for_each(|job| self.assert_succeeds(&mut node, job));
        for job in &paused {
            self.assert_unchanged(job);
        }
        if !paused.is_empty() {
            assert_eq!(self.json(&["resume", "reports"])[0]["changed"], true);
        }
        paused.iter().for_each(|job| self.assert_succeeds(&mut node, job));
        let mut expected_runs = [ready, paused].concat();
        for job in timed {
            if earliest_due_ms(job).is_some_and(|due| due <= unix_ms() + LISTED_WITHIN_MS) {
                self.assert_succeeds(&mut node, job);
                expected_runs.push(job);
            } else {
                self.assert_unchanged(job);
            }
        }
        finished.iter().for_each(|job| self.assert_unchanged(job));
        self.assert_ran_once_in_order(&expected_runs);
    }

    fn assert_succeeds(&self, node: &mut Process, job: &Value) {
        let (id, mut actual) = (text(job, "id"), Value::Null);
        node.wait_until(&format!("job {id} has finished"), |_| {
            actual = self.read(job);
            is_final(&actual)
        });
        let mut expected = json!({
            "state": "succeeded", "outcome": "succeeded", "owner": "new", "result": job["arguments"],
        });
        for key in ["handler", "tenant", "queue", "key", "priority", "accepted_ms", "arguments"] {
            expected[key] = job[key].clone();
        }
        assert_contains(&actual, &expected, id);
    }

    /// Checks that exactly `jobs` ran, each after its prerequisites and after earlier jobs with its
    /// serial key.
    fn assert_ran_once_in_order(&self, jobs: &[&Value]) {
        let ran = json_lines(&fs::read_to_string(self.sandbox.path("ran")).unwrap_or_default());
        assert_eq!(ran.len(), jobs.len(), "the handlers received {ran:?}");
        let position = |job: &Value| ran.iter().position(|it| *it == job["arguments"]);
        for job in jobs {
            let prerequisites = job["after"].as_array().map_or_default(Vec::as_slice);
            for other in jobs {
                let precedes = prerequisites.iter().any(|it| it["id"] == other["id"])
                    || !job["serial"].is_null()
                        && other["serial"] == job["serial"]
                        && other["accepted_ms"].as_u64() < job["accepted_ms"].as_u64();
                assert!(!precedes || position(other) < position(job), "out of order: {ran:?}");
            }
        }
    }
}

/// Asserts that `actual` equals `expected`, except that objects at any depth may have more keys.
fn assert_contains(actual: &Value, expected: &Value, path: &str) {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            for (key, expected) in expected {
                let actual = actual.get(key).unwrap_or_else(|| panic!("{path}.{key} is missing"));
                assert_contains(actual, expected, &format!("{path}.{key}"));
            }
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => {
            for (index, (actual, expected)) in actual.iter().zip(expected).enumerate() {
                assert_contains(actual, expected, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(actual, expected, "{path}"),
    }
}

/// Returns the earliest Unix time at which a job can become due, if it was listed with a positive
/// `due_in_ms`.
fn earliest_due_ms(listed: &Value) -> Option<u64> {
    let due_in = listed["due_in_ms"].as_u64().filter(|ms| *ms > 0)?;
    Some(listed["accepted_ms"].as_u64()? + due_in)
}

fn is_final(job: &Value) -> bool {
    matches!(text(job, "state"), "succeeded" | "dead" | "cancelled")
}

fn sorted_ids(jobs: &[Value]) -> Vec<String> {
    let mut ids: Vec<_> = jobs.iter().map(|job| text(job, "id").to_owned()).collect();
    ids.sort();
    ids
}

fn text<'a>(job: &'a Value, key: &str) -> &'a str {
    job[key].as_str().unwrap_or_else(|| panic!("`{key}` is not a string in {job}"))
}

fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}
