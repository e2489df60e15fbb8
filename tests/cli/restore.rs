//! Tests `meshwork restore`, and the pause of a restored store.

use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::released::store_file;

#[test]
fn restored_file_is_paused_until_one_command_resumes_it() {
    let dir = ShellDir::new();
    dir.run(0, "meshwork migrate && sqlite3 meshwork.db \"VACUUM INTO 'idle.db'\"");
    dir.run(0, "meshwork enqueue pay --queue bank && meshwork pause mail");
    dir.run(0, "sqlite3 meshwork.db \"VACUUM INTO 'copy.db'\" && meshwork enqueue later");
    let paused = || dir.run(0, "meshwork queues --json 2>/dev/null | grep -c 'paused_ms\":[0-9]'");

    dir.run(0, "touch empty.db && echo text >text.db && sqlite3 other.db 'CREATE TABLE t (a)'");
    for wrong in ["missing", "empty", "text", "other"] {
        dir.assert_prints(1, &format!("meshwork restore {wrong}.db"), "nothing was changed");
    }
    dir.assert_prints(0, "meshwork jobs", "later");

    dir.assert_prints(0, "meshwork restore copy.db", "meshwork resume --restored");
    assert!(!dir.run(0, "meshwork jobs").contains("later"));
    dir.assert_prints(0, "meshwork queues", "restored from a backup");
    assert_eq!(paused(), "3\n");
    dir.assert_prints(0, "meshwork resume --restored", "resumed queues: 2");
    assert_eq!(paused(), "1\n", "the operator's own pause stays");
    assert!(!dir.run(0, "meshwork queues").contains("restored"));

    dir.assert_prints(0, "meshwork restore idle.db --db new.db", "restored new.db");
    dir.assert_prints(0, "ls -l new.db", "-rw-------");
}

#[test]
fn file_that_is_in_use_is_not_replaced() {
    let dir = ShellDir::new();
    dir.run(0, "meshwork migrate && sqlite3 meshwork.db \"VACUUM INTO 'copy.db'\"");
    let open = rusqlite::Connection::open(dir.0.path().join("meshwork.db")).unwrap();
    open.execute_batch("BEGIN; DELETE FROM paused; COMMIT").unwrap();
    dir.assert_prints(1, "meshwork restore copy.db", "it is in use");
}

#[test]
fn older_backup_is_migrated_and_paused_unless_it_is_for_a_rollback() {
    let dir = ShellDir::new();
    std::fs::copy(store_file("sqlite-10.db"), dir.0.path().join("old.db")).unwrap();
    dir.assert_prints(0, "meshwork restore old.db", "meshwork resume --restored");
    dir.assert_prints(0, "meshwork queues", "restored from a backup");
    dir.run(0, "meshwork restore old.db --for-rollback");
    assert_eq!(dir.run(0, "sqlite3 meshwork.db .dump"), dir.run(0, "sqlite3 old.db .dump"));
}

#[test]
fn no_schedule_ticks_until_a_restored_store_is_resumed() {
    let dir = ShellDir::new();
    dir.run(0, "meshwork migrate && meshwork schedules add billing '* * * * * *' bill --queue new");
    dir.assert_prints(0, "meshwork pause --restored", "meshwork resume --restored");
    let _node = dir.node("--db meshwork.db --run 'bill=touch billed' --run 'other=touch other'");
    dir.run(0, "sleep 2 && meshwork enqueue other --queue fresh");
    dir.until("test -e other");
    dir.run(1, "test -e billed");
    dir.run(0, "meshwork resume --restored");
    dir.until("test -e billed");
}
