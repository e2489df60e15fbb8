//! Tests a SQLite store in a file that also holds an application's tables.

use meshwork_actors::store::sqlite::{
    OpenError, Rewrite, SCHEMA_VERSION, SqliteOptions, SqliteStore, make_shrinkable,
};
use meshwork_protocol::store::Lookup;
use meshwork_test_support::stores::start_sqlite;
use meshwork_test_support::stores::{ask, claim_due, id, insert, register, spec, unclaimed};
use rusqlite::Connection;

/// An application's migration. It uses the table names and SQLite header fields that a store would
/// use if it had the file to itself.
const MIGRATION: &str = "
    PRAGMA application_id = 77; PRAGMA user_version = 99; PRAGMA foreign_keys = ON;
    CREATE TABLE store (id, readings); CREATE TABLE nodes (x PRIMARY KEY); CREATE TABLE handlers (x);
    CREATE TABLE jobs (x REFERENCES nodes); CREATE TABLE job (x); CREATE TABLE job_states (x);
    CREATE INDEX due ON jobs (x); CREATE VIEW held AS SELECT * FROM dropped_long_ago;
    INSERT INTO nodes (rowid, x) VALUES (5, 'mine');
    CREATE TRIGGER ship AFTER INSERT ON jobs BEGIN
        INSERT INTO meshwork_inbox (job) VALUES (json_object('handler', 'h', 'id', NEW.x));
    END;";

#[test_macros::actix]
async fn application_and_store_can_create_their_tables_in_one_file_in_either_order() {
    for is_application_first in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let (path, options) = (folder.path().join("app.db"), SqliteOptions::default());
        let migrate = || Connection::open(&path).unwrap().execute_batch(MIGRATION).unwrap();
        if is_application_first {
            migrate();
        }
        SqliteStore::open_shared(&path, &options).unwrap();
        let (store, arbiter) = start_sqlite(&path, &options);
        let [a] = register(&store, ["a"]).await;
        if !is_application_first {
            migrate();
        }
        assert_eq!(make_shrinkable(&path, u64::MAX), Ok(Rewrite::NotNeeded));
        let file = Connection::open(&path).unwrap();
        let read = |sql| file.query_row(sql, [], |row| row.get::<_, i64>(0)).unwrap();
        assert_eq!((read("PRAGMA application_id"), read("PRAGMA user_version")), (77, 99));
        assert_eq!(read("SELECT sum(rowid) FROM nodes"), 5);

        insert(&store, &a, vec![unclaimed(spec(1), "a")]).await;
        file.execute_batch("VACUUM; PRAGMA wal_checkpoint(TRUNCATE)").unwrap();
        assert_eq!(*claim_due(&store, &a, 1).await[0].spec, spec(1));
        for table in ["nodes", "jobs"] {
            file.execute(&format!("INSERT INTO {table} VALUES (?1)"), [id(2).to_string()]).unwrap();
        }
        assert_eq!(ask(&store, Lookup { jobs: vec![id(2)] }).await.unwrap().len(), 1);
        assert_eq!(
            (read("SELECT count(*) FROM meshwork_job"), read("SELECT count(*) FROM jobs")),
            (2, 1)
        );
        arbiter.stop();
    }
}

#[test_macros::actix]
async fn application_statistics_do_not_change_store_query_plans() {
    let folder = tempfile::tempdir().unwrap();
    let (path, options) = (folder.path().join("app.db"), SqliteOptions::default());
    SqliteStore::open_shared(&path, &options).unwrap();
    let (first, first_arbiter) = start_sqlite(&path, &options);
    let [a] = register(&first, ["a"]).await;
    insert(&first, &a, vec![unclaimed(spec(1), "a")]).await;
    first.close().await;
    let file = Connection::open(&path).unwrap();
    file.execute_batch(&format!("{MIGRATION} ANALYZE")).unwrap();
    let read = |sql| file.query_row(sql, [], |row| row.get::<_, i64>(0)).unwrap();
    let ours = "SELECT count(*) FROM sqlite_stat1 WHERE tbl GLOB 'meshwork_*'";
    assert!(read(ours) > 0);
    let version = read("PRAGMA schema_version");

    let (second, second_arbiter) = start_sqlite(&path, &options);
    assert_eq!(claim_due(&second, &a, 1).await.len(), 1);
    assert_eq!((read(ours), read("SELECT count(*) FROM sqlite_stat1 WHERE tbl = 'nodes'")), (0, 1));
    assert_eq!(read("PRAGMA schema_version"), version + 1, "every connection plans again");
    first_arbiter.stop();
    second_arbiter.stop();
}

#[test]
fn opening_a_shared_file_checks_the_schema_version_of_the_store() {
    let folder = tempfile::tempdir().unwrap();
    let (path, known) = (folder.path().join("app.db"), SCHEMA_VERSION as u32);
    let file = Connection::open(&path).unwrap();
    file.execute_batch(MIGRATION).unwrap();
    let before = std::fs::read(&path).unwrap();
    let keep = SqliteOptions { upgrade: false, ..SqliteOptions::default() };
    let error = SqliteStore::open_shared(&path, &keep).unwrap_err();
    assert_eq!(error, OpenError::Older { path: path.clone(), found: 0, known });
    assert!(std::fs::read(&path).unwrap() == before);

    SqliteStore::open_shared(&path, &SqliteOptions::default()).unwrap();
    file.execute_batch("UPDATE meshwork_schema SET version = version + 1").unwrap();
    let error = SqliteStore::open(&path, &keep).unwrap_err();
    assert_eq!(error, OpenError::Newer { path, found: known + 1, known });
}

#[test]
fn store_in_dedicated_file_keeps_unprefixed_names() {
    let folder = tempfile::tempdir().unwrap();
    let (path, options) = (folder.path().join("jobs.db"), SqliteOptions::default());
    SqliteStore::open(&path, &options).unwrap();
    SqliteStore::open_shared(&path, &options).unwrap();
    let views =
        "SELECT group_concat(name) FROM sqlite_schema WHERE name IN ('job', 'meshwork_job')";
    let views = Connection::open(&path).unwrap().query_row(views, [], |row| row.get(0));
    assert_eq!(views, Ok("job".to_owned()));
}
