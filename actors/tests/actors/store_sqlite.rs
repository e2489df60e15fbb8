//! Tests behaviour specific to the SQLite store: which files it opens or rejects, batches that fail
//! partly or completely, and the data that other programs can read.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::messages::{Close, StoreHandle};
use meshwork_actors::store::sqlite::{Durability, OpenError, SqliteOptions, SqliteStore};
use meshwork_protocol::id::{FencingToken, Generation, QueueName};
use meshwork_protocol::job::{Disposition, JobSpec, JobState, Overrides, Terms};
use meshwork_protocol::store::inspect::bounds::SCAN_ROWS_MAX;
use meshwork_protocol::store::inspect::search::{Scan, Walk};
use meshwork_protocol::store::limits::pauses::PauseChange;
use meshwork_protocol::store::*;
use rusqlite::Connection;

use meshwork_test_support::stores::*;

fn refused(path: &Path) -> OpenError {
    let options =
        SqliteOptions { busy_wait: Duration::from_millis(20), ..SqliteOptions::default() };
    SqliteStore::open(path, &options).expect_err("it must not be opened")
}

#[test]
fn store_can_be_created_and_reopened_in_a_new_or_empty_file() {
    let folder = tempfile::tempdir().unwrap();
    let new = folder.path().join("new.db");
    // Windows allows no question mark in a file name.
    let name = if cfg!(windows) { "empty ü#mode=ro&.db" } else { "empty ü?mode=ro&.db" };
    let empty = folder.path().join(name);
    fs::write(&empty, b"").unwrap();
    for path in [&new, &empty, &new, &empty] {
        SqliteStore::open(path, &SqliteOptions::default()).unwrap();
    }
    assert_eq!(&fs::read(&empty).unwrap()[..15], b"SQLite format 3");
}

#[test]
fn non_sqlite_file_is_rejected_and_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    for (name, content) in [
        ("short", b"hello".to_vec()),
        ("text", b"some notes\n".repeat(1_000)),
        ("zeros", vec![0; 8_192]),
        ("cut", b"SQLite format 3\0".repeat(64)),
    ] {
        let path = folder.path().join(name);
        fs::write(&path, &content).unwrap();
        let error = refused(&path);
        assert_eq!(error, OpenError::NotSqlite(path.clone()), "{name}");
        assert_eq!(fs::read(&path).unwrap(), content, "{name} is as it was");
    }
}

#[test]
fn foreign_database_is_rejected_and_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    for (name, sql) in [
        ("tables", "CREATE TABLE t (x)"),
        ("application", "PRAGMA application_id = 77; CREATE TABLE t (x); DROP TABLE t"),
        ("version", "PRAGMA user_version = 3; CREATE TABLE t (x); DROP TABLE t"),
    ] {
        let path = folder.path().join(name);
        Connection::open(&path).unwrap().execute_batch(sql).unwrap();
        let before = fs::read(&path).unwrap();
        let error = refused(&path);
        assert_eq!(error, OpenError::NotMeshwork(path.clone()), "{name}");
        assert_eq!(fs::read(&path).unwrap(), before, "{name} is as it was");
    }
}

/// Drops every object and column that was added after schema version 1. Jobs of that version have
/// no option overrides.
fn revert_to_version_1(file: &Connection) {
    let drops = "
        SELECT 1, 'DROP ' || type || ' ' || name FROM sqlite_schema
        WHERE type IN ('trigger', 'index') AND sql IS NOT NULL
        UNION ALL SELECT 2, 'DROP TABLE ' || name FROM sqlite_schema
        WHERE type = 'table' AND name NOT IN ('nodes', 'jobs', 'job_states') AND name NOT LIKE 'sqlite%'
        UNION ALL SELECT 3, 'ALTER TABLE ' || t.column1 || ' DROP COLUMN ' || c.name
        FROM (VALUES ('nodes', 6), ('jobs', 12), ('job_states', 12)) t, pragma_table_info(t.column1) c
        WHERE c.cid >= t.column2 ORDER BY 1";
    let mut drops = file.prepare(drops).unwrap();
    let drops: Vec<String> =
        drops.query_map([], |row| row.get(1)).unwrap().map(Result::unwrap).collect();
    let indexes = "
        CREATE INDEX due_of ON job_states (affinity, priority DESC, due_ms) WHERE state = 1;
        CREATE INDEX due ON job_states (priority DESC, due_ms) WHERE state = 1;
        CREATE INDEX later ON job_states (due_ms) WHERE state IN (0, 5);
        CREATE INDEX held ON job_states (owner) WHERE state IN (2, 3);
        PRAGMA user_version = 1";
    file.execute_batch(&format!("{}; {indexes}", drops.join("; "))).unwrap();
}

#[test_macros::actix]
async fn older_database_is_migrated_with_its_jobs() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let (store, arbiter) = start_sqlite(&path, &SqliteOptions::default());
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![unclaimed(spec(1), "a"), claimed(3, &a)]).await;
    start(&store, &a, vec![claim(3, 1)]).await;
    let disposition = Disposition::Dead("no".into());
    finish(&store, vec![FinishedAttempt { claim: claim(3, 1), disposition }]).await;
    store.close.send(Close).await.unwrap();
    arbiter.stop();
    revert_to_version_1(&Connection::open(&path).unwrap());
    let keep = SqliteOptions { upgrade: false, ..SqliteOptions::default() };
    let error = SqliteStore::open(&path, &keep).unwrap_err();
    assert_eq!(error, OpenError::Older { path: path.clone(), found: 1, known: 11 });

    let (store, _arbiter) = start_sqlite(&path, &SqliteOptions::default());
    assert_eq!(claim_due(&store, &a, 1).await, [], "what its node runs was not on record");
    let [_] = register(&store, ["a"]).await;
    let a = owner("a", 2);
    let claimed = claim_due(&store, &a, 1).await;
    assert_eq!(*claimed[0].spec, spec(1));
    let overrides = Overrides { retry: None, timeout: Some(Duration::from_secs(2)) };
    let tuned = JobSpec { overrides, ..spec(2) };
    insert(&store, &a, vec![unclaimed(tuned.clone(), "a")]).await;
    assert_eq!(*claim_due(&store, &a, 1).await[0].spec, tuned);
    // The migration gave the finished job a tenant, by which it can be listed and claimed.
    let listed = summaries(&store, |it| it.tenant = Some(spec(3).tenant)).await;
    assert_eq!(listed[0].id, id(2));
    assert_eq!(ask(&store, RetryJobs { jobs: vec![id(3)] }).await, Ok(vec![id(3)]));
    assert_eq!(*claim_due(&store, &a, 1).await[0].spec, spec(3));
}

#[test_macros::actix]
async fn queue_changes_by_another_process_take_effect_as_soon_as_they_commit() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let [(one, _first), (other, _second)] =
        [(); 2].map(|()| start_sqlite(&path, &SqliteOptions::default()));
    let [a] = register(&one, ["a"]).await;
    assert_eq!(claim_due(&one, &a, 9).await, [], "it knows what its node runs");
    let queue: QueueName = "mail".parse().unwrap();
    let terms = Terms { queue: Some(queue.clone()), ..Terms::default() };
    let mail = |n| unclaimed(JobSpec { terms: terms.clone(), ..spec(n) }, "a");
    insert(&other, &a, vec![mail(1), mail(2)]).await;
    assert_eq!(brief(&claim_due(&one, &a, 1).await), [(id(1), 1, 1)]);
    let set_paused =
        async |is_paused| ask(&other, SetPaused { queue: queue.clone(), is_paused }).await.unwrap();
    assert!(set_paused(true).await);
    assert_eq!(start(&one, &a, vec![claim(1, 1)]).await, [false]);
    assert_eq!(claim_due(&one, &a, 9).await, []);
    assert!(set_paused(false).await);
    assert_eq!(brief(&claim_due(&one, &a, 9).await), [(id(1), 3, 1), (id(2), 1, 1)]);
}

#[test_macros::actix]
async fn claims_delete_ended_pauses() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    let hour = Duration::from_secs(3_600);
    for (key, time) in [("a", hour), ("b", 2 * hour)] {
        assert_eq!(ask(&t.store, PauseGate::key(key, PauseChange::For(time))).await, Ok(true));
    }
    let (file, count) =
        (Connection::open(t.path()).unwrap(), "SELECT count(*) FROM meshwork_limit_pauses");
    for expected in [2, 1, 0] {
        claim_due(&t.store, &a, 9).await;
        assert_eq!(file.query_row(count, [], |row| row.get(0)), Ok(expected));
        t.clock.advance(hour);
    }
}

#[test]
fn newer_database_is_rejected_and_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    SqliteStore::open(&path, &SqliteOptions::default()).unwrap();
    Connection::open(&path).unwrap().execute_batch("PRAGMA user_version = 12").unwrap();
    let error = refused(&path);
    assert_eq!(error, OpenError::Newer { path: path.clone(), found: 12, known: 11 });
    assert_eq!(
        error.to_string(),
        format!(
            "{} has schema version 12, but this meshwork supports only up to 11; \
             use the newer meshwork that wrote it",
            path.display()
        )
    );
}

#[test_macros::actix]
async fn an_insert_fails_if_any_file_of_the_database_was_removed() {
    for name in ["jobs.db", "jobs.db-wal", "jobs.db-shm"] {
        let t = Subject::sqlite();
        let [a] = register(&t.store, ["a"]).await;
        let removal = fs::remove_file(t.path().with_file_name(name));
        if cfg!(windows) {
            assert!(removal.is_err(), "Windows protects {name} while it is open");
            continue;
        }
        removal.unwrap();
        let error = ask(&t.store, Insert { owner: a, jobs: vec![unclaimed(spec(1), "a")] }).await;
        let removed = format!("{name} was removed or moved");
        assert_matches!(&error, Err(StoreError::Gone(it)) if it.contains(&removed));
    }
}

#[test_macros::actix]
async fn writes_fail_after_newer_version_upgrades_database() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    let file = Connection::open(t.path()).unwrap();
    file.execute_batch("PRAGMA user_version = 12").unwrap();
    t.clock.advance(Duration::from_secs(1));
    let insert = Insert { owner: a, jobs: vec![unclaimed(spec(1), "a")] };
    for _ in 0..2 {
        let inserted = ask(&t.store, insert.clone()).await;
        assert_matches!(&inserted, Err(StoreError::Gone(reason)) if reason.contains("newer"));
    }
    let jobs: i64 = file.query_row("SELECT count(*) FROM jobs", [], |row| row.get(0)).unwrap();
    assert_eq!(jobs, 0);
}

#[test]
fn unusable_path_returns_specific_error() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(refused(folder.path()), OpenError::Folder(folder.path().to_owned()));
    let missing = folder.path().join("missing");
    let path = missing.join("jobs.db");
    assert_eq!(refused(&path), OpenError::NoFolder { path, folder: missing });
    let file = folder.path().join("file");
    fs::write(&file, b"").unwrap();
    let beneath = file.join("jobs.db");
    let error = refused(&beneath);
    assert_matches!(&error, OpenError::Failed { path, .. } if *path == beneath);
}

#[cfg(unix)]
#[test]
fn read_only_file_is_rejected() {
    use std::os::unix::fs::PermissionsExt;

    let folder = tempfile::tempdir().unwrap();
    let mut path = folder.path().join("jobs.db");
    SqliteStore::open(&path, &SqliteOptions::default()).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o444)).unwrap();
    if fs::OpenOptions::new().write(true).open(&path).is_ok() {
        // A privileged user can write to any file, except in the kernel's own filesystems.
        path = "/sys/kernel/jobs.db".into();
    }
    assert_eq!(refused(&path), OpenError::PermissionDenied(path));
}

#[test]
fn a_database_that_another_program_keeps_locked_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let other = Connection::open(&path).unwrap();
    other.execute_batch("BEGIN EXCLUSIVE").unwrap();
    let waited = Duration::from_millis(20);
    assert_eq!(refused(&path), OpenError::Locked { path, waited });
}

/// One request makes the batch fail. The other requests succeed when the store retries them.
#[test_macros::actix]
async fn failed_request_does_not_fail_rest_of_batch() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    poison(&t.path());
    let poisoned = JobSpec { arguments: "\"poison\"".into(), ..spec(2) };
    let new_node = unclaimed(spec(5), "first-named-in-this-batch");
    let inserts = [
        vec![new_node],
        vec![claimed(1, &a)],
        vec![unclaimed(spec(3), "also-new"), unclaimed(poisoned, "also-new")],
        vec![unclaimed(spec(4), "also-new")],
    ];
    let inserts = inserts.map(|jobs| t.store.call(Insert { owner: a.clone(), jobs }));
    let answers: Vec<_> = join_all(inserts).await;
    assert_eq!(answers[0], Ok(vec![Inserted::Unclaimed]));
    assert_eq!(answers[1], Ok(vec![Inserted::Claimed(FencingToken(1))]));
    assert_eq!(answers[2], Err(StoreError::Failed(format!("{}: poison", t.path().display()))));
    assert_eq!(answers[3], Ok(vec![Inserted::Unclaimed]));
    let jobs = (1..=5).map(id).collect();
    let rows = ask(&t.store, Lookup { jobs }).await.unwrap();
    let found: Vec<_> = rows.iter().map(|row| (row.id, row.state)).collect();
    assert_eq!(
        found,
        [(id(1), JobState::Claimed), (id(4), JobState::Queued), (id(5), JobState::Queued)],
        "of the failed request nothing is left"
    );
    let affinities: i64 = Connection::open(t.path())
        .unwrap()
        .query_row("SELECT count(*) FROM job WHERE affinity = 'also-new'", [], |row| row.get(0))
        .unwrap();
    assert_eq!(affinities, 1, "the name was made again after the failed request was undone");
}

fn poison(path: &Path) {
    Connection::open(path)
        .unwrap()
        .execute_batch(
            "CREATE TRIGGER poison BEFORE INSERT ON jobs WHEN NEW.arguments = '\"poison\"'
             BEGIN SELECT RAISE(ABORT, 'poison'); END",
        )
        .unwrap();
}

#[test_macros::actix]
async fn failed_transaction_changes_nothing_and_reports_cause() {
    let clock = TestClock::new();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let options = SqliteOptions {
        clock: clock.source(),
        busy_wait: Duration::from_millis(1),
        ..SqliteOptions::default()
    };
    let (store, arbiter) = start_sqlite(&path, &options);
    let [a] = register(&store, ["a"]).await;

    let other = Connection::open(&path).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    let inserts =
        (1..=3).map(|n| store.call(Insert { owner: a.clone(), jobs: vec![claimed(n, &a)] }));
    for answer in join_all(inserts).await {
        let error = answer.unwrap_err();
        assert_eq!(
            error,
            StoreError::Failed(format!(
                "{}: timed out waiting for another process to release the write lock: database is locked",
                path.display()
            ))
        );
        assert!(error.is_retryable());
    }
    assert_eq!(ask(&store, CountJobs).await.unwrap().total(), 0, "reading goes on");
    other.execute_batch("ROLLBACK").unwrap();
    assert_eq!(
        insert(&store, &a, vec![claimed(1, &a)]).await,
        [Inserted::Claimed(FencingToken(1))]
    );
    store.close().await;
    arbiter.stop();
}

/// The queue is bounded, every request gets a reply, and a lease operation is accepted even when
/// the queue is full.
#[test_macros::actix]
async fn full_request_queue_rejects_inserts_but_accepts_lease_operations() {
    let folder = tempfile::tempdir().unwrap();
    let store = SqliteStore::open(folder.path().join("jobs.db"), &SqliteOptions::default());
    // Run the store on this thread, so that it handles no message until all have been sent.
    let store = StoreHandle::of(&store.unwrap().start_fair().into_addr());
    let [a] = register(&store, ["a"]).await;
    let text: Arc<str> = format!("\"{}\"", "x".repeat(1 << 20)).into();
    let big = |n| {
        let spec = JobSpec { arguments: text.clone(), ..spec(n) };
        Insert { owner: a.clone(), jobs: vec![unclaimed(spec, "a")] }
    };
    let inserts = join_all((0..200).map(|n| store.call(big(n))));
    let renew = store.call(Renew { owner: a.clone() });
    let (answers, renewed) = join(inserts, renew).await;
    assert_eq!(renewed, Ok(Renewal::default()));
    let (inserted, refused): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
    // Each insert takes 1,025 units of the request queue's capacity, so 64 inserts fill it. A batch
    // of 4 is then committed immediately, which makes room for 4 more.
    assert_eq!((inserted.len(), refused.len()), (68, 132));
    assert_eq!(refused[0], Err(StoreError::Busy("64 requests are queued".into())));
    let total = ask(&store, CountJobs).await.unwrap().total();
    assert_eq!(total, 68, "what was refused is not there");
    store.close().await;
}

#[test_macros::actix]
async fn job_view_finds_a_job_by_id_without_a_scan() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=9).map(|n| claimed(n, &a)).collect()).await;
    let connection = Connection::open(t.path()).unwrap();
    let mut find = connection.prepare("SELECT id FROM job WHERE id_bytes = unhex(?, '-')").unwrap();
    let wanted = id(5).to_string();
    assert_eq!(find.query_one([&wanted], |row| row.get(0)), Ok(wanted));
    assert_eq!(find.get_status(rusqlite::StatementStatus::FullscanStep), 0);
}

#[test_macros::actix]
async fn job_view_is_readable_with_plain_sql() {
    let t = Subject::sqlite();
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let keyed = JobSpec { key: Some("k".into()), due: at(9), ..spec(3) };
    insert(&t.store, &a, vec![claimed(1, &a), claimed(2, &a), unclaimed(keyed, "b")]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let error = Disposition::Dead("no such file".into());
    let dead = FinishedAttempt { claim: claim(2, 1), disposition: error };
    finish(&t.store, vec![succeeded(1, 1), dead]).await;
    drop(b);

    let connection = Connection::open(t.path()).unwrap();
    let mut statement = connection
        .prepare(
            "SELECT json_array(id, state, handler, json(arguments), json(result), error, key, tenant,
                 affinity, owner, attempts, finished_ms) FROM job ORDER BY id",
        )
        .unwrap();
    let rows: Vec<String> =
        statement.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect();
    assert_eq!(
        rows,
        [
            format!(
                r#"["{}","succeeded","digest",{{"n":1}},1,null,null,"default","a","a",1,{START_MS}]"#,
                id(1)
            ),
            format!(
                r#"["{}","dead","digest",{{"n":2}},null,"no such file",null,"default","a","a",1,{START_MS}]"#,
                id(2)
            ),
            format!(
                r#"["{}","scheduled","digest",{{"n":3}},null,null,"k","default","b",null,0,null]"#,
                id(3)
            ),
        ]
    );
    let states: Vec<JobState> = JobState::ALL.to_vec();
    for state in states {
        let named: String = connection
            .query_row(
                &format!(
                    "SELECT state FROM (SELECT {} AS n) JOIN (
                         SELECT CASE {} {} END AS state)",
                    state.number(),
                    state.number(),
                    cases(&connection)
                ),
                [],
                |row| row.get(0),
            )
            .unwrap();
        assert_eq!(named, state.name());
    }
}

/// Returns the `WHEN` clauses of the `job` view, as stored in the file.
fn cases(connection: &Connection) -> String {
    let sql: String = connection
        .query_row("SELECT sql FROM sqlite_schema WHERE name = 'job'", [], |row| row.get(0))
        .unwrap();
    let from = sql.find("WHEN").unwrap();
    let to = sql.find("END AS state").unwrap();
    sql[from..to].to_owned()
}

#[test_macros::actix]
async fn lease_and_fencing_tokens_survive_restart() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let options = SqliteOptions::default();
    let (store, arbiter) = start_sqlite(&path, &options);
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![claimed(1, &a)]).await;
    store.close().await;
    arbiter.stop();
    assert!(!path.with_extension("db-wal").exists(), "a closed store leaves one file");

    let (store, arbiter) = start_sqlite(&path, &options);
    let register = Register {
        node: node("a"),
        at_least: Generation(0),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
        term: None,
    };
    let expected =
        Registered { generation: Generation(2), requeued: vec![id(1)], begun: 0, dead: vec![] };
    assert_eq!(ask(&store, register).await, Ok(expected));
    assert_eq!(brief(&claim_due(&store, &owner("a", 2), 1).await), [(id(1), 3, 1)]);
    drop(store);
    arbiter.stop();
}

#[test_macros::actix]
async fn unreadable_row_does_not_block_other_claims() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=3).map(|n| unclaimed(spec(n), "a")).collect()).await;
    let database = Connection::open(t.path()).unwrap();
    database.execute("UPDATE jobs SET tenant = 'not a name' WHERE seq = 1", []).unwrap();
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1), (id(3), 1, 1)]);
    let said: (String, String) = database
        .query_row(
            "SELECT state, error FROM job WHERE attempts = 0 AND state = 'dead'",
            [],
            |row| Ok((row.get(0)?, row.get(1)?)),
        )
        .unwrap();
    assert!(said.1.starts_with("its row cannot be read"), "{said:?}");

    insert(&t.store, &a, (4..=6).map(|n| unclaimed(spec(n), "a")).collect()).await;
    let unnamed = "UPDATE job_states SET tenant = 'not a name' WHERE seq = 4 OR seq = 6";
    assert_eq!(database.execute(unnamed, []).unwrap(), 2);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(5), 1, 1)]);
}

#[test_macros::actix]
async fn search_scans_bounded_number_of_jobs_per_request() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    let rare = JobSpec { handler: handler("rare"), ..spec(0) };
    insert(&t.store, &a, vec![unclaimed(rare, "a")]).await;
    insert(&t.store, &a, (1..=2 * SCAN_ROWS_MAX).map(|n| unclaimed(spec(n), "a")).collect()).await;
    let pages = async || {
        let mut query = JobQuery::default();
        query.handler = Some(handler("rare"));
        let (mut walk, mut pages) = (Walk::new(query, None), Vec::new());
        while let Some(scan) = walk.scan(9) {
            let scanned = ask(&t.store, Scan { time: Duration::MAX, ..scan }).await.unwrap();
            pages.push(scanned.hits.iter().map(|(_, hit)| hit.summary.id).collect::<Vec<_>>());
            walk.advance(scanned.next);
        }
        pages
    };
    assert_eq!(pages().await, [vec![], vec![], vec![id(0)]]);
    // Deleted jobs do not count towards the scan limit.
    let gap = format!("DELETE FROM job_states WHERE seq BETWEEN 2 AND {}", SCAN_ROWS_MAX * 3 / 2);
    Connection::open(t.path()).unwrap().execute_batch(&gap).unwrap();
    assert_eq!(pages().await, [vec![id(0)]]);
}

#[test_macros::actix]
async fn single_job_costs_two_small_commits() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    let empty = "PRAGMA wal_checkpoint(TRUNCATE)";
    Connection::open(t.path()).unwrap().query_row(empty, [], |_| Ok(())).unwrap();
    let jobs = 30;
    for n in 0..jobs {
        let arguments = "x".repeat(256).into();
        let spec = JobSpec { arguments, ..spec(n) };
        let job = NewJob { spec: spec.into(), start: true, ..claimed(n, &a) };
        assert_eq!(insert(&t.store, &a, vec![job]).await, [Inserted::Started(FencingToken(1))]);
        assert_eq!(finish(&t.store, vec![succeeded(n, 1)]).await, [true]);
    }
    let bytes = fs::metadata(t.path().with_extension("db-wal")).unwrap().len() / jobs;
    println!("{bytes} bytes of write-ahead log per job");
    assert!((6_000..18_000).contains(&bytes), "{bytes} bytes of the log a job");
}

/// Counts the commits in a write-ahead log. Only the last frame of a commit has a nonzero database
/// size.
fn commits(log: &Path) -> usize {
    let log = fs::read(log).unwrap();
    let page_bytes = u32::from_be_bytes(log[8..12].try_into().unwrap()) as usize;
    log[32..].chunks_exact(24 + page_bytes).filter(|frame| frame[4..8] != [0; 4]).count()
}

#[test_macros::actix]
async fn concurrent_callers_share_commits() {
    const CALLERS: usize = 512;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let store = SqliteStore::open(&path, &SqliteOptions::default()).unwrap();
    // Run the store on this thread, so that it handles no message until all have been sent.
    let store = StoreHandle::of(&store.start_fair().into_addr());
    let [a] = register(&store, ["a"]).await;
    let empty = "PRAGMA wal_checkpoint(TRUNCATE)";
    Connection::open(&path).unwrap().query_row(empty, [], |_| Ok(())).unwrap();
    let insert = |n| store.call(Insert { owner: a.clone(), jobs: vec![unclaimed(spec(n), "a")] });
    let inserted = join_all((0..CALLERS as u64).map(insert)).await;
    assert_eq!(inserted, vec![Ok(vec![Inserted::Unclaimed]); CALLERS]);
    let commits = commits(&path.with_extension("db-wal"));
    assert!((1..=4).contains(&commits), "{commits} commits for {CALLERS} callers");
    store.close().await;
}

/// SQLite resets the write-ahead log after checkpointing 16 MB of it. These jobs write 60 MB.
#[test_macros::actix]
async fn write_ahead_log_stays_small_while_a_hundred_thousand_jobs_are_inserted() {
    const LOG_BYTES_MAX: u64 = 32 << 20;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    // With this setting, only checkpoints wait for an fsync.
    let options = SqliteOptions { durability: Durability::Normal, ..SqliteOptions::default() };
    let (store, arbiter) = start_sqlite(&path, &options);
    let [a] = register(&store, ["a"]).await;
    for from in (0..100_000).step_by(100) {
        let jobs = (from..from + 100).map(|n| unclaimed(spec(n), "a"));
        insert(&store, &a, jobs.collect()).await;
        let bytes = fs::metadata(path.with_extension("db-wal")).unwrap().len();
        assert!(bytes < LOG_BYTES_MAX, "{bytes} bytes after {from} jobs");
    }
    store.close().await;
    arbiter.stop();
}
