//! Checks that the binary exposes neither its files nor the database password to other users of the
//! machine.
#![cfg(target_os = "linux")]

use std::fs::{File, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use meshwork_test_support::cli::secrets::{Running, mode, run};

fn database_modes(folder: &Path) -> [String; 3] {
    ["jobs.db", "jobs.db-wal", "jobs.db-shm"].map(|name| mode(&folder.join(name)))
}

#[test]
fn node_files_are_accessible_only_to_owner() {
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
fn existing_database_keeps_its_permissions() {
    let temp = tempfile::tempdir().unwrap();
    let file = File::create(temp.path().join("jobs.db")).unwrap();
    file.set_permissions(Permissions::from_mode(0o660)).unwrap();
    let _node = Running::node(temp.path(), "jobs.db");
    assert_eq!(database_modes(temp.path()), ["660"; 3]);
}

#[test]
fn unescaped_or_misplaced_password_is_rejected_and_not_printed() {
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
        "host=db password = my s3cret",
        "host=db;password=s3cret",
        "Host=db;Password=s3cret",
    ] {
        assert!(!run(temp.path(), &["node", "--id=a", "--print-config", "--db", db]), "{db}");
        assert!(!run(temp.path(), &["jobs", "--db", db]), "{db}");
    }
}
