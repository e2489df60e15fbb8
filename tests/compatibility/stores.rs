//! Opens a copy of each released SQLite store, compares the jobs with the store's saved listing,
//! and runs the unfinished jobs.
//!
//! The PostgreSQL store gets the same checks in `tests/system`.

use std::fs;
use std::time::Duration;

use meshwork_actors::store::sqlite::SqliteOptions;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::actors::turns::NextWork;
use meshwork_protocol::store::{Prune, RetryJobs};
use meshwork_test_support::released::{
    Sandbox, check_schedules, check_store, released_schedules, store_file,
};
use meshwork_test_support::stores::turn_requests::{open, reading, version};
use meshwork_test_support::stores::{START_MS, TestClock, ask, id, register, start_sqlite, state};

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
fn released_sqlite_9_store_opens_and_runs() {
    check_sqlite("sqlite-9", &["yearly"]);
}

#[test]
fn released_sqlite_10_store_opens_and_runs() {
    check_sqlite("sqlite-10", &["yearly"]);
}

#[test]
fn released_schedules_move_to_their_tenants_and_continue() {
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("jobs.db");
    fs::write(&copy, fs::read(store_file("sqlite-10.db")).unwrap()).unwrap();
    let file = rusqlite::Connection::open(&copy).unwrap();
    for row in released_schedules() {
        file.execute("INSERT INTO schedules VALUES (?1, random(), ?2)", row).unwrap();
    }
    drop(file);
    check_schedules(copy.to_str().unwrap());
}

/// Adds the rows of a durable actor as version 0.1.2 writes them, because the released store file
/// contains no actor.
fn add_actor(file: &rusqlite::Connection) {
    let job = "
        INSERT INTO jobs (id, handler, arguments, key, tenant, priority, run_at_ms, max_attempts, pinned, origin, enqueued_ms)
        VALUES (?1, 'echo', 'null', 'k', 'default', 0, 0, 5, 1, '(timer)', 0)";
    let job_state = "
        INSERT INTO job_states (seq, state, affinity, priority, due_ms, token, handler, tenant, serial_key, finished_ms)
        SELECT last_insert_rowid(), ?1, 1, 0, steady_ms + ?2, 0, 1, 'default', ?3, ?4 FROM store";
    for (n, state, due_in_ms, serial) in [
        (1, JobState::Succeeded, -20, None),
        (2, JobState::Succeeded, -20, Some("k")),
        (3, JobState::Scheduled, 5_000, None),
        (4, JobState::Queued, -7, None),
        (5, JobState::Cancelled, 5_000, None),
        (6, JobState::Queued, -3, Some("k")),
    ] {
        let finished_ms = state.is_final().then_some(START_MS.cast_signed());
        file.execute(job, [id(n).as_bytes()]).unwrap();
        file.execute(job_state, (state.number(), due_in_ms, serial, finished_ms)).unwrap();
    }
    file.execute("INSERT INTO meshwork_states VALUES ('default', 'k', 7, 'v7')", []).unwrap();
}

#[test_macros::actix]
async fn migration_from_sqlite_schema_8_keeps_actor_states_timers_and_message_ids() {
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("jobs.db");
    fs::write(&copy, fs::read(store_file("sqlite-8.db")).unwrap()).unwrap();
    add_actor(&rusqlite::Connection::open(&copy).unwrap());
    // This wall clock is behind the time stored in the file, so the monotonic clock resumes from
    // its last stored value.
    let options = SqliteOptions { clock: TestClock::new().source(), ..SqliteOptions::default() };
    let (store, arbiter) = start_sqlite(&copy, &options);
    let [a] = register(&store, ["a"]).await;

    let opened = open(&store, &a, reading("k")).await;
    let NextWork::Timer { spec, late, .. } = &opened.next else { panic!("{opened:?}") };
    assert_eq!((spec.id, late.as_millis()), (id(4), 7));
    assert_eq!((opened.state, opened.timers), (version(7), [6, 4, 3].map(id).into()));
    ask(&store, RetryJobs { jobs: vec![id(5)] }).await.unwrap();
    assert_eq!(open(&store, &a, reading("k")).await.timers, [6, 5, 4, 3].map(id));
    let prune = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 9 };
    assert_eq!((ask(&store, prune).await, state(&store, 2).await), (Ok(1), JobState::Succeeded));
    store.close().await;
    arbiter.stop();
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

#[test]
#[cfg(unix)]
fn node_creates_and_reopens_a_file_that_is_named_like_a_url_and_warns() {
    let sandbox = Sandbox::default();
    for name in ["sqlite:app.db", "sqlite:app.db", "sqlite::memory:"] {
        let node =
            sandbox.run(&["node", "--id=a", "--bind=127.0.0.1:0", "--until-idle", "--db", name]);
        let log = String::from_utf8(node.stderr).unwrap();
        assert!(node.status.success() && sandbox.path(name).exists(), "{log}");
        assert!(log.contains("is taken as a file name"), "{log}");
    }
}

/// SQLite builds even a partial index from the whole table, so those statements are exempt.
#[test]
fn sqlite_migration_to_11_reads_the_history_only_to_build_indexes() {
    use rusqlite::fallible_iterator::FallibleIterator;

    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("jobs.db");
    fs::write(&copy, fs::read(store_file("sqlite-10.db")).unwrap()).unwrap();
    let file = rusqlite::Connection::open(copy).unwrap();
    // The first eight jobs have one state each, and the others have succeeded.
    let history = "
        WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 20000)
        INSERT INTO jobs (seq, id, handler, arguments, key, tenant, priority, run_at_ms, max_attempts, pinned, origin, enqueued_ms)
        SELECT 1000000 + i, randomblob(16), 'h', '1', 'k', 'default', 0, 0, 1, 0, 'a', 0 FROM n;
        INSERT INTO job_states (seq, state, affinity, priority, due_ms, token)
        SELECT seq, iif(seq < 1000008, seq - 1000000, 4), 1, 0, 0, 0 FROM jobs WHERE seq >= 1000000";
    file.execute_batch(history).unwrap();
    let migration = include_str!("../../actors/src/store/sqlite/schema/v11.sql");
    let mut statements = rusqlite::Batch::new(&file, migration);
    while let Some(mut statement) = statements.next().unwrap() {
        statement.execute([]).unwrap();
        let sql = statement.expanded_sql().unwrap();
        let rows = statement.get_status(rusqlite::StatementStatus::FullscanStep);
        assert!(rows < 10_000 || sql.contains("CREATE INDEX"), "{rows} rows were read by {sql}");
    }
    let marked = "SELECT group_concat(state) FROM job_states WHERE has_key AND seq >= 1000000";
    let marked: String = file.query_row(marked, [], |row| row.get(0)).unwrap();
    assert_eq!(marked, "0,1,2,3,5,6,7");
}
