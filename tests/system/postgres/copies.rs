//! Tests databases that were copied or emptied the way operators do it.

use std::assert_matches;
use std::process::Command;

use meshwork_actors::store::postgres::{ConnectError, MIGRATIONS, PostgresOptions, migrate};
use meshwork_test_support::postgres::Server;
use meshwork_test_support::stores::{SERVER, insert, register, spec, unclaimed};

use super::entry_points::{enqueue_receiver, uses};
use super::fixtures::{connect, database, open, released_database};

fn options(database: &str, upgrade: bool) -> PostgresOptions {
    let mut options = PostgresOptions::new(&SERVER.url(database)).unwrap();
    options.upgrade = upgrade;
    options
}

fn dump(database: &str, flags: &[&str]) -> String {
    let mut pg_dump = Command::new(Server::program("pg_dump"));
    let dump = pg_dump.args(flags).arg(SERVER.tcp_url(database)).output().unwrap();
    assert!(dump.status.success(), "{dump:?}");
    String::from_utf8(dump.stdout).unwrap()
}

fn restore(dump: &str) -> String {
    let (name, file) = (database(&SERVER), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, dump).unwrap();
    SERVER.load(&name, file.path());
    name
}

/// Copies a database as logical replication does: with its rows, but without the positions of its
/// sequences.
fn without_sequences(database: &str) -> String {
    let dump = dump(database, &[]);
    let lines = dump.lines().filter(|line| !line.starts_with("SELECT pg_catalog.setval"));
    restore(&lines.collect::<Vec<_>>().join("\n"))
}

/// Returns a database of the current version with one job.
async fn used() -> String {
    let name = database(&SERVER);
    let store = open(&SERVER.url(&name)).await;
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![unclaimed(spec(1), "a")]).await;
    store.close().await;
    name
}

fn use_every_entry_point(database: &str, name: &str) {
    SERVER.ask(
        database,
        &format!("{}; {}", enqueue_receiver(), uses(MIGRATIONS.len(), name).join(";")),
    );
}

/// Rows for the tables that neither the released store nor the entry points fill.
const OTHER_ROWS: &str = "
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name) VALUES (gen_random_uuid(), 1, 0, 1, 's');
    INSERT INTO meshwork.holds VALUES (gen_random_uuid(), 't', 'k');
    INSERT INTO meshwork.undo_waits VALUES (gen_random_uuid(), gen_random_uuid(), 0);
    INSERT INTO meshwork.undoers VALUES (gen_random_uuid(), 't', 'k');
    INSERT INTO meshwork.dead_undos VALUES (gen_random_uuid());
    INSERT INTO meshwork.timers VALUES (gen_random_uuid(), 0, 0, 't', 'k');
    INSERT INTO meshwork.output VALUES (gen_random_uuid(), 1, 65, true, '{}');
    INSERT INTO meshwork.parcels VALUES ('a', 1, 'b', 0, 'x');
    INSERT INTO meshwork.subscribers VALUES ('a', 0);
    INSERT INTO meshwork.limit_buckets VALUES (0, 'copied', 1, 1);
    INSERT INTO meshwork.tenant_weights VALUES ('copied', 2);
    UPDATE meshwork.store SET weights_version = 1;
    INSERT INTO meshwork.limit_pauses VALUES (0, 'copied', 9223372036854775806);
    INSERT INTO meshwork.limit_wakes (lane, key) VALUES (1, 'copied');
    INSERT INTO meshwork.node_reports VALUES (1, 0, 0, '{}');
    INSERT INTO meshwork.set_queues VALUES (1, '{q}')";

/// Returns a line for each table, with its name and a digest of its rows.
fn contents(database: &str) -> String {
    let queries = "
        SELECT string_agg(format(
            'SELECT %L, md5(array_agg(t ORDER BY t)::text) FROM meshwork.%1$I t', tablename
        ), ' UNION ALL ') || ' ORDER BY 1' FROM pg_tables WHERE schemaname = 'meshwork'";
    SERVER.ask(database, &SERVER.ask(database, queries))
}

#[test_macros::actix]
async fn every_way_of_copying_a_store_preserves_its_rows_and_sql_entry_points() {
    let source = released_database(&SERVER, 3);
    migrate(&options(&source, true)).await.unwrap();
    use_every_entry_point(&source, "source");
    SERVER.ask(&source, OTHER_ROWS);
    let rows = contents(&source);
    assert!(
        !rows.lines().any(|it| it.ends_with('|')),
        "add the empty tables to `OTHER_ROWS`: {rows}"
    );

    let (schema, data) = (dump(&source, &["--schema-only"]), dump(&source, &["--data-only"]));
    let inserts = dump(&source, &["--data-only", "--inserts"]);
    let lagging = "
        SELECT string_agg(format(
            'SELECT %L FROM meshwork.%1$I HAVING max(%I) >= nextval(%L)',
            table_name, column_name, pg_get_serial_sequence('meshwork.' || table_name, column_name)
        ), ' UNION ALL ') FROM information_schema.columns WHERE table_schema = 'meshwork' AND is_identity = 'YES'";
    for (kind, copy) in [
        ("whole", restore(&dump(&source, &["--no-acl", "--no-owner"]))),
        ("data only", restore(&format!("{schema}{data}"))),
        ("inserts in a transaction", restore(&format!("{schema}BEGIN;\n{inserts}COMMIT;"))),
        ("replicated", without_sequences(&source)),
    ] {
        assert_eq!(contents(&copy), rows, "{kind}");
        migrate(&options(&copy, false)).await.unwrap();
        assert_eq!(SERVER.ask(&copy, &SERVER.ask(&copy, lagging)), "", "{kind}");
        use_every_entry_point(&copy, "copy");
    }
}

#[test_macros::actix]
async fn incomplete_copy_of_any_version_is_reported_and_repaired() {
    let truncate =
        "DO $$ BEGIN EXECUTE (SELECT 'TRUNCATE ' || string_agg('meshwork.' || tablename, ', ')
        || ' RESTART IDENTITY' FROM pg_tables WHERE schemaname = 'meshwork'); END $$";
    let released = (1..MIGRATIONS.len()).map(|version| released_database(&SERVER, version));
    for source in released.chain([used().await]) {
        let copies = [
            (restore(&dump(&source, &["--schema-only"])), "is empty"),
            (without_sequences(&source), "sequences"),
            (source.clone(), "is empty"),
        ];
        SERVER.ask(&source, truncate);
        for (copy, cause) in copies {
            let upgrade = cause == "is empty";
            let error = connect(options(&copy, upgrade)).await.map(drop).unwrap_err();
            assert_matches!(error, ConnectError::Incomplete { .. }, "{error}");
            assert!(error.to_string().contains(cause), "{error}");
            let before: u32 =
                SERVER.ask(&copy, "SELECT count(*) FROM meshwork.jobs").parse().unwrap();

            migrate(&options(&copy, false)).await.unwrap();
            let oldest = SERVER.ask(&copy, "SELECT oldest FROM meshwork.store");
            assert_eq!(oldest, MIGRATIONS.len().to_string(), "{cause}");
            let store = connect(options(&copy, false)).await.unwrap();
            let [new] = register(&store, ["new"]).await;
            insert(&store, &new, vec![unclaimed(spec(900_000), "new")]).await;
            SERVER.ask(&copy, "SELECT meshwork.enqueue('other', '0')");
            let listed = "SELECT count(*), (SELECT count(DISTINCT seq) FROM meshwork.job_states) FROM meshwork.job";
            assert_eq!(SERVER.ask(&copy, listed), format!("{0}|{0}", before + 2), "{cause}");
            use_every_entry_point(&copy, "copy");
            store.close().await;
        }
    }
}

#[test_macros::actix]
async fn migrate_refuses_to_repair_a_database_that_is_still_being_restored() {
    let copy = restore(&dump(&used().await, &["--section=pre-data"]));
    let error = migrate(&options(&copy, true)).await.unwrap_err();
    assert!(error.to_string().contains("let it finish"), "{error}");
    assert_eq!(SERVER.ask(&copy, "SELECT count(*) FROM meshwork.store"), "0");
}

#[test_macros::actix]
async fn enqueue_fails_in_a_copy_whose_sequences_lag() {
    let copy = without_sequences(&used().await);
    let enqueue = "DO $$ BEGIN PERFORM meshwork.enqueue('other', '0'); RAISE 'no error';
        EXCEPTION WHEN unique_violation THEN NULL; END $$; SELECT count(*) FROM meshwork.job";
    assert_eq!(SERVER.ask(&copy, enqueue), "1");
}

#[test_macros::actix]
async fn repair_does_not_lower_a_sequence_that_an_operator_has_raised() {
    let copy = without_sequences(&used().await);
    SERVER.ask(&copy, "ALTER SEQUENCE meshwork.jobs_seq_seq RESTART WITH 5000");
    migrate(&options(&copy, false)).await.unwrap();
    assert_eq!(SERVER.ask(&copy, "SELECT nextval('meshwork.jobs_seq_seq')"), "5001");
}

#[test_macros::actix]
async fn a_failed_repair_changes_nothing() {
    let copy = without_sequences(&used().await);
    // Make the repair fail midway: it reaches the nodes' sequence after it has changed the jobs'
    // sequences.
    SERVER.ask(&copy, "ALTER SEQUENCE meshwork.nodes_seq_seq MINVALUE 0 MAXVALUE 1");
    let state =
        || SERVER.ask(&copy, "SELECT sequencename, last_value FROM pg_sequences ORDER BY 1");
    let before = state();
    let error = migrate(&options(&copy, true)).await.unwrap_err();
    assert!(error.to_string().contains("the repair failed"), "{error}");
    assert_eq!(state(), before);
}

#[test_macros::actix]
async fn node_works_after_restoring_a_dump_that_omits_grants() {
    let copy = restore(&dump(&used().await, &["--no-acl"]));
    // No function may read a sequence with the caller's privileges: that needs SELECT, and the
    // manual grants only USAGE.
    let readers = r"
        SELECT string_agg(p.proname, ' ') FROM pg_proc p JOIN pg_class s ON s.relnamespace = p.pronamespace
        WHERE s.relkind = 'S' AND NOT p.prosecdef AND p.prosrc ~ ('(FROM|JOIN) meshwork\.' || s.relname || '\M')";
    assert_eq!(SERVER.ask(&copy, readers), "");
    connect(options(&copy, false)).await.unwrap().close().await;
}
