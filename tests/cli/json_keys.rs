//! Lists the keys in the commands' JSON, so that a renamed key shows in a diff.

use std::collections::BTreeSet;
use std::fs;

use meshwork_test_support::released::{Sandbox, store_file};
use meshwork_test_support::workspace;
use serde_json::Value;

const GOLDEN: &str = "tests/golden/json_keys.txt";

/// Adds the path of each key of `value` at any depth, such as `jobs ID: .errors[].node`.
fn add_keys(keys: &mut BTreeSet<String>, path: &str, value: &Value) {
    match value {
        Value::Object(object) => {
            for (key, value) in object {
                let path = format!("{path}.{key}");
                add_keys(keys, &path, value);
                keys.insert(path + "\n");
            }
        }
        Value::Array(items) => items.iter().for_each(|it| add_keys(keys, &format!("{path}[]"), it)),
        _ => {}
    }
}

#[test]
fn json_keys_match_golden_file() {
    let sandbox = Sandbox::default();
    fs::write(sandbox.path("meshwork.db"), fs::read(store_file("sqlite-10.db")).unwrap()).unwrap();
    let job = |number: u32| format!("00000000-0000-7000-8000-{number:012}");
    let mut keys = BTreeSet::new();
    for (label, args) in [
        ("migrate", &["migrate"][..]),
        ("jobs", &["jobs"]),
        // Job 3 has errors, and job 8 has a prerequisite.
        ("jobs ID", &["jobs", &job(3)]),
        ("jobs ID", &["jobs", &job(8)]),
        ("dead", &["dead"]),
        ("queues", &["queues"]),
        ("pause", &["pause", "mail"]),
        ("resume", &["resume", "mail"]),
        ("cancel", &["cancel", &job(12)]),
        ("retry ID", &["retry", &job(12)]),
        ("update ID", &["update", &job(12), "--set-priority", "1"]),
        ("update --all", &["update", "--all", "--tenant", "nobody", "--set-priority", "1"]),
        ("retry --dead", &["retry", "--dead"]),
        ("prune", &["prune", "--older-than", "1d"]),
        ("enqueue", &["enqueue", "echo", "1"]),
        ("sim", &["sim", "--nodes=4", "--runs=1", "--periods=1", "--partition=0.25"]),
    ] {
        for line in sandbox.json(&[args, &["--json"]].concat()) {
            add_keys(&mut keys, &format!("{label}: "), &line);
        }
    }
    let (keys, path) = (String::from_iter(keys), workspace().join(GOLDEN));
    if std::env::var_os("MESHWORK_BLESS").is_some() {
        fs::write(&path, &keys).unwrap();
    }
    let golden = fs::read_to_string(&path).unwrap();
    assert_eq!(golden, keys, "if the change is meant, rewrite {GOLDEN} with MESHWORK_BLESS=1");
}
