//! Tests `meshwork doctor` against real misconfigurations.

use meshwork_test_support::cli::shell_dir::ShellDir;

const DOCTOR: &str = "meshwork doctor --bind localhost:0";

#[test]
fn doctor_reports_machine_problems_and_creates_no_files() {
    let shell = ShellDir::new();
    shell.assert_prints(
        0,
        &format!("{DOCTOR} --passes a/b --json"),
        r#"{"severity":"ok","topic":"passes""#,
    );
    assert_eq!(shell.run(0, "ls -A"), "");
    shell.assert_prints(0, &format!("ulimit -n 100; {DOCTOR}"), "raise `ulimit -n`");
    shell.assert_prints(
        0,
        &format!("{DOCTOR} --db /dev/shm/none.db"),
        "gone when the machine restarts",
    );
    shell.assert_prints(1, &format!("{DOCTOR} --db no/jobs.db"), "create the directory");
    shell.assert_prints(1, &format!("seq 999 >text; {DOCTOR} --db text"), "not a SQLite database");
    shell.assert_prints(1, &format!("{DOCTOR} --passes text"), "ERROR    passes");
    shell.assert_prints(
        1,
        &format!("chmod 644 text; {DOCTOR} --key-file text"),
        "--key-file: text: other users",
    );
    shell.assert_prints(1, &format!("mkdir -m 777 open; {DOCTOR} --passes open"), "chmod 700");
    shell.assert_prints(1, &format!("{DOCTOR} --db /dev/null"), "ERROR    store");
    shell.assert_prints(0, &format!("XDG_RUNTIME_DIR=/no/such {DOCTOR}"), "set XDG_RUNTIME_DIR");

    // `doctor` must not assign an empty database to a mesh.
    let empty = rusqlite::Connection::open(shell.0.path().join("meshwork.db")).unwrap();
    empty.execute_batch("PRAGMA journal_mode = wal").unwrap();
    shell.assert_prints(0, &format!("{DOCTOR} --mesh misspelled"), "no database exists yet");
    shell.node("");
}

#[test]
fn doctor_reports_configuration_mismatch_with_peer() {
    let shell = ShellDir::new();
    shell.run(0, "meshwork keygen --out key && meshwork keygen --out other");
    let _node = shell.node("--key-file key");
    let status = || {
        serde_json::from_str::<serde_json::Value>(&shell.run(0, "meshwork status --json")).unwrap()
    };
    let gossip = &status()["gossip"];
    for (status, flags, words) in [
        (0, "--key-file key", "`a` answers"),
        (0, "--key-file key --id a", "needs another id"),
        (0, "--key-file key --seed 127.0.0.1:1", "start that node"),
        (1, "--key-file other", "give both nodes the same keys"),
        (1, "", "requires encryption"),
        (1, "--key-file key --lease-term 9s", "lease_term"),
        (1, "--key-file key --db other.db", "ERROR    peers"),
        (1, "--key-file key --mesh other", "ERROR    store"),
    ] {
        shell.assert_prints(status, &format!("{DOCTOR} --seed {gossip} {flags}"), words);
    }
    shell.assert_prints(
        0,
        &format!("meshwork doctor --key-file key --bind {gossip} --id a"),
        "by this node",
    );
    shell.assert_prints(
        1,
        &format!("meshwork doctor --key-file key --bind {gossip}"),
        "choose another port",
    );
    assert_eq!(status()["members"].as_array().unwrap().len(), 1);
}

#[test]
fn emptied_sqlite_store_is_reported_and_repaired() {
    for flag in ["", "--shared-file"] {
        let shell = ShellDir::new();
        shell.run(0, &format!("meshwork migrate {flag}"));
        let file = rusqlite::Connection::open(shell.0.path().join("meshwork.db")).unwrap();
        let tables = "SELECT group_concat('DELETE FROM ' || name, ';') FROM sqlite_schema WHERE type = 'table'";
        let empty: String = file.query_row(tables, [], |row| row.get(0)).unwrap();
        file.execute_batch(&empty).unwrap();
        shell.assert_prints(
            0,
            "meshwork doctor --id a --bind 127.0.0.1:0 || true",
            "is an incomplete copy",
        );
        shell.assert_prints(1, "meshwork enqueue it 1", "is an incomplete copy");
        shell.assert_prints(0, "meshwork migrate", "repaired an incomplete copy");
        let _node = shell.node("--run it=cat");
        let id = shell.run(0, "meshwork enqueue it 1");
        shell.until(&format!("meshwork jobs {} | grep succeeded", id.trim()));
    }
}
