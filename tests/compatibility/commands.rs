//! Checks the compatibility of the JSON that commands read and print without a running node.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use meshwork_test_support::released::{
    Facts, Sandbox, assert_nothing_removed, json_lines, store_file,
};
use serde_json::json;

use crate::json::{add_keys, add_value};
use crate::running::BusyPasses;

/// Returns the id of a job in the store `sqlite-6`.
pub(crate) fn job(number: u32) -> String {
    format!("00000000-0000-7000-8000-{number:012}")
}

#[test]
fn job_command_json_keeps_all_released_fields() {
    let sandbox = Sandbox::default();
    fs::write(sandbox.path("meshwork.db"), fs::read(store_file("sqlite-6.db")).unwrap()).unwrap();
    sandbox.json(&["migrate", "--json"]);
    let mut facts = Facts::new();
    let mut record = |source: &str, args: &[&str]| {
        for line in sandbox.json(&[args, &["--json"]].concat()) {
            add_keys(&mut facts, source, &line);
        }
    };
    record("jobs", &["jobs"]);
    // Job 3 has errors, and job 8 has a prerequisite.
    record("jobs ID", &["jobs", &job(3)]);
    record("jobs ID", &["jobs", &job(8)]);
    record("dead", &["dead"]);
    record("queues", &["queues"]);
    record("pause", &["pause", "mail"]);
    record("resume", &["resume", "mail"]);
    record("cancel", &["cancel", &job(12)]);
    record("retry ID", &["retry", &job(12)]);
    record("retry --dead", &["retry", "--dead"]);
    record("prune", &["prune", "--older-than", "1d"]);
    record("enqueue", &["enqueue", "echo", "1"]);

    // `enqueue --from` rejects unknown JSON keys, so these lines are stored only if the command
    // still supports every key in them.
    let lines = [
        json!({
            "handler": "echo", "arguments": 1, "id": job(100), "key": "k", "tenant": "acme",
            "queue": "mail", "priority": 1, "delay": "1h", "expires_in": "2h", "max_attempts": 2,
            "timeout": "1m", "unique": "u", "serial": "s",
        }),
        json!({
            "handler": "echo", "at": "2099-01-01T00:00:00Z", "at_most_once": true, "after": [job(100)],
        }),
    ];
    fs::write(sandbox.path("jobs.ndjson"), format!("{}\n{}\n", lines[0], lines[1])).unwrap();
    record("enqueue --from", &["enqueue", "--from", "jobs.ndjson"]);
    lines.iter().for_each(|line| add_keys(&mut facts, "enqueue --from, input", line));
    assert_nothing_removed("json_jobs.txt", &facts);
}

#[test]
fn json_of_sim_doctor_and_passes_keeps_all_released_fields() {
    let sandbox = Sandbox::default();
    let mut facts = Facts::new();
    let sim = ["sim", "--nodes=4", "--runs=1", "--periods=1", "--partition=0.25", "--json"];
    add_keys(&mut facts, "sim", &sandbox.json(&sim)[0]);

    // The findings and the exit status depend on the machine. Checking one finding is enough,
    // because all have the same JSON keys.
    let doctor = sandbox.run(&["doctor", "--bind=127.0.0.1:0", "--json"]);
    add_keys(&mut facts, "doctor", &json_lines(&String::from_utf8_lossy(&doctor.stdout))[0]);

    let _passes = BusyPasses::start(&sandbox.path("passes"));
    let report = sandbox.json(&["passes", "passes", "--interval=10", "--json"]);
    add_keys(&mut facts, "passes", &report[0]);
    add_value(&mut facts, "passes, worker", &report[0]["workers"][0], "state");
    assert_nothing_removed("json_tools.txt", &facts);
}

#[test]
fn demo_json_keeps_all_released_fields() {
    let sandbox = Sandbox::default();
    let files = sandbox.path("files");
    fs::create_dir(&files).unwrap();
    // A row of `--out` only has `path_bytes` if the file name is not valid UTF-8.
    fs::write(files.join(OsStr::from_bytes(b"\xff")), "text\n").unwrap();
    let report = sandbox.json(&[
        "demo",
        "files",
        "--nodes=1",
        "--tenants",
        "--jobs=102",
        "--work-ms=0",
        "--no-page",
        "--headless",
        "--json",
        "--out=rows.ndjson",
    ]);
    let mut facts = Facts::new();
    add_keys(&mut facts, "demo", &report[0]);
    for row in json_lines(&fs::read_to_string(sandbox.path("rows.ndjson")).unwrap()) {
        add_keys(&mut facts, "demo --out", &row);
    }
    assert_nothing_removed("json_demo.txt", &facts);
}
