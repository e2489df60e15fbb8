//! Opens a copy of each released SQLite store, compares its jobs with the listing, and runs the open ones.
//!
//! The PostgreSQL store gets the same checks in `tests/system`.

use std::fs;

use meshwork_test_support::released::{Sandbox, check_store, store_file};

fn check_sqlite(name: &str, schedules: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("jobs.db");
    // `fs::copy` would keep the permissions of a read-only checkout.
    fs::write(&copy, fs::read(store_file(&format!("{name}.db"))).unwrap()).unwrap();
    check_store(name, copy.to_str().unwrap(), schedules);
}

#[test]
fn released_sqlite_1_store_opens() {
    check_sqlite("sqlite-1", &[]);
}

#[test]
fn released_sqlite_6_store_opens_and_runs() {
    check_sqlite("sqlite-6", &[]);
}

#[test]
fn released_sqlite_7_store_opens_and_runs() {
    check_sqlite("sqlite-7", &["yearly"]);
}

#[test]
fn released_sqlite_8_store_opens_and_runs() {
    check_sqlite("sqlite-8", &["yearly"]);
}

#[test]
fn doctor_prints_the_version_of_an_outdated_schema() {
    let sandbox = Sandbox::default();
    fs::write(sandbox.path("old.db"), fs::read(store_file("sqlite-6.db")).unwrap()).unwrap();
    for migrate in ["--auto-migrate=true", "--auto-migrate=false"] {
        let doctor =
            sandbox.run(&["doctor", "--db=old.db", "--bind=127.0.0.1:0", "--json", migrate]);
        let report = String::from_utf8(doctor.stdout).unwrap();
        assert!(report.contains("schema version 6"), "{report}");
    }
}
