//! Tests the creation and the upgrade of the schema, and the databases that it can live in.

use std::assert_matches;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use meshwork_actors::store::postgres::{
    ConnectError, MIGRATIONS, Migrated, PostgresOptions, migrate, migration_sql,
    migration_sql_in_transaction,
};
use meshwork_protocol::job::{ClaimedJob, JobSpec, JobState, Terms};
use meshwork_protocol::store::*;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::stores::*;

use super::fixtures::*;

#[test_macros::actix]
async fn concurrently_starting_nodes_create_the_schema_once() {
    let url = SERVER.url(&database(&SERVER));
    let stores = join_all((0..8).map(|_| open(&url))).await;
    let ids = join_all(stores.iter().map(|store| ask(store, Identify { mesh: "m".into() }))).await;
    assert!(ids.iter().all(|id| *id == ids[0] && id.is_ok()), "{ids:?}");
}

#[test_macros::actix]
async fn opening_rejects_a_newer_schema_and_creates_none_if_upgrades_are_off() {
    let database = database(&SERVER);
    let url = SERVER.url(&database);
    let mut looking = PostgresOptions::new(&url).unwrap();
    looking.upgrade = false;
    let error = connect(looking.clone()).await.err().unwrap();
    assert_matches!(error, ConnectError::Older { found: 0, .. }, "{error}");
    assert_eq!(SERVER.ask(&database, "SELECT to_regclass('meshwork.store') IS NULL"), "t");
    open(&url).await;
    assert!(connect(looking).await.is_ok());
    SERVER.ask(&database, "UPDATE meshwork.store SET version = 99, oldest = 99");
    let error = connect(PostgresOptions::new(&url).unwrap()).await.err().unwrap();
    assert!(
        error.to_string().contains("has schema version 99, but this meshwork supports only up to")
    );
}

#[test_macros::actix]
async fn lease_renewal_fails_after_an_incompatible_schema_upgrade() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    SERVER.ask(&t.database(), "UPDATE meshwork.store SET version = 99, oldest = 99");
    let renewed = ask(&t.store, Renew { owner: a }).await;
    assert_matches!(&renewed, Err(StoreError::Gone(reason)) if reason.contains("newer"));
}

/// Enqueues a job by SQL and one through the store, and runs both.
async fn work(server: &Server, database: &str, schema: &str, url: &str) {
    let store = open(url).await;
    ask(&store, Identify { mesh: schema.into() }).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    server.ask(database, &format!("SELECT {schema}.enqueue('digest', '1', id => '{}')", id(1)));
    insert(&store, &a, vec![unclaimed(serial(2, "k"), "a")]).await;
    let claims: Vec<_> = claim_due(&store, &a, 9).await.iter().map(ClaimedJob::claim).collect();
    assert_eq!(start(&store, &a, claims).await, [true; 2]);
    assert_eq!(finish(&store, vec![succeeded(1, 1), succeeded(2, 1)]).await, [true; 2]);
    assert_eq!(renew(&store, &a).await, Ok(vec![]));
    let old = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 9 };
    assert_eq!(ask(&store, old).await, Ok(2));
    assert_eq!(ask(&store, Retire { owner: a }).await, Ok(0));
}

#[test_macros::actix]
async fn meshes_in_different_schemas_can_share_one_database() {
    let database = database(&SERVER);
    // The last two schema names are also names of variables in the store's SQL functions.
    for schema in ["meshwork", "billing", "jobs", "claim"] {
        let url = format!("{}&schema={schema}", SERVER.url(&database));
        work(&SERVER, &database, schema, &url).await;
    }
}

#[test_macros::actix]
async fn store_works_in_a_database_that_publishes_all_tables() {
    let database = database(&SERVER);
    SERVER.ask(&database, "CREATE PUBLICATION everything FOR ALL TABLES");
    work(&SERVER, &database, "meshwork", &SERVER.url(&database)).await;
    let without_identity = "
        SELECT count(*) FROM pg_class c WHERE relnamespace = 'meshwork'::regnamespace AND relkind = 'r'
            AND relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary)";
    assert_eq!(SERVER.ask(&database, without_identity), "0");
}

#[test_macros::actix]
async fn store_works_whatever_the_default_isolation_level() {
    let database = database(&SERVER);
    let set = "SET default_transaction_isolation = serializable";
    SERVER.ask("postgres", &format!("ALTER DATABASE {database} {set}"));
    work(&SERVER, &database, "meshwork", &SERVER.url(&database)).await;
}

#[test_macros::actix]
async fn new_store_rejects_a_latin1_database_but_accepts_sql_ascii() {
    for (database, encoding) in [("latin", "LATIN1"), ("bytes", "SQL_ASCII")] {
        let create =
            format!("CREATE DATABASE {database} ENCODING {encoding} LOCALE 'C' TEMPLATE template0");
        SERVER.ask("postgres", &create);
    }
    let error = connect(PostgresOptions::new(&SERVER.url("latin")).unwrap()).await.err().unwrap();
    assert!(error.to_string().contains("its encoding is LATIN1"), "{error}");
    work(&SERVER, "bytes", "meshwork", &SERVER.url("bytes")).await;
}

#[test_macros::actix]
async fn printed_sql_creates_a_schema_that_nodes_accept() {
    let database = database(&SERVER);
    let script = SERVER.folder().join(format!("{database}.sql"));
    std::fs::write(&script, migration_sql("printed")).unwrap();
    SERVER.load(&database, &script);
    let url = format!("{}&schema=printed", SERVER.url(&database));
    let known = MIGRATIONS.len();
    let migrated = migrate(&PostgresOptions::new(&url).unwrap()).await;
    assert_eq!(migrated, Ok(Migrated { from: known, to: known }));
    SERVER.load(&database, &script);
    work(&SERVER, &database, "printed", &url).await;
}

/// Returns the definitions, owners and privileges of everything in a database, after migrating it.
async fn migrated_definitions(database: &str) -> Vec<String> {
    let url = SERVER.url(database);
    migrate(&PostgresOptions::new(&url).unwrap()).await.unwrap();
    // An upgrade keeps the overloads that it supersedes, because statements may still call them.
    let retired = "
        SELECT 'DROP FUNCTION ' || oid::regprocedure || ';' FROM pg_proc WHERE proname ~ '^enqueue_v[0-9]$'";
    SERVER.ask(database, &SERVER.ask(database, retired));
    let dump = Command::new(Server::program("pg_dump")).args(["-s", &url]).output().unwrap();
    assert!(dump.status.success(), "{dump:?}");
    // Skip the dump's `\restrict` lines, which contain a random value.
    let lines = str::from_utf8(&dump.stdout).unwrap().lines();
    lines.filter(|line| !line.starts_with('\\')).map(Into::into).collect()
}

#[test_macros::actix]
async fn new_and_migrated_databases_are_identical() {
    let new = migrated_definitions(&database(&SERVER)).await;
    assert!(new.iter().any(|line| line.starts_with("CREATE FUNCTION meshwork.exchange(")));
    for version in 1..MIGRATIONS.len() {
        let migrated = migrated_definitions(&released_database(&SERVER, version)).await;
        let difference = new.iter().zip(&migrated).find(|(new, migrated)| new != migrated);
        assert_eq!((difference, migrated.len()), (None, new.len()), "from version {version}");
    }
}

/// sqlx and Diesel send a migration as one simple query, inside a transaction that they end.
#[test_macros::actix]
async fn script_for_migration_tools_runs_inside_their_transaction() {
    let new = migrated_definitions(&database(&SERVER)).await;
    let known = MIGRATIONS.len();
    for from in 0..known {
        let name = if from == 0 { database(&SERVER) } else { released_database(&SERVER, from) };
        let (mut tool, connection) =
            tokio_postgres::connect(&SERVER.url(&name), tokio_postgres::NoTls).await.unwrap();
        actix_rt::spawn(connection);
        tool.batch_execute("SET default_transaction_isolation = serializable").await.unwrap();
        let mut run = async |commits| {
            let transaction = tool.transaction().await?;
            transaction.batch_execute(&migration_sql_in_transaction("meshwork")).await?;
            if commits { transaction.commit().await } else { transaction.rollback().await }
        };
        run(false).await.unwrap();
        run(true).await.unwrap();
        run(true).await.expect("a database that is up to date is left alone");
        assert_eq!(SERVER.ask(&name, "SELECT version FROM meshwork.store"), known.to_string());
        assert!(migrated_definitions(&name).await == new, "from version {from}");
    }
}

#[tokio::test]
async fn public_migrate_prepares_each_store_without_an_actix_system() {
    use meshwork::{Mesh, Store, stores};
    let folder = tempfile::tempdir().unwrap();
    for (store, from) in [
        (Store::postgres(&SERVER.url(&released_database(&SERVER, 4))).unwrap(), 4),
        (Store::sqlite(folder.path().join("jobs.db")), 0),
        (Store::shared_file(folder.path().join("app.db")), 0),
    ] {
        let sent = store.clone();
        let first =
            tokio::spawn(async move { stores::migrate(&sent).await }).await.unwrap().unwrap();
        assert_eq!(first.from, from);
        assert_eq!(stores::migrate(&store).await, Ok(Migrated { from: first.to, ..first }));
        let mesh = Mesh::on(store).auto_migrate(false).start_on_own_thread().await.unwrap();
        mesh.shutdown(Duration::ZERO).await;
    }
}

/// PL/pgSQL checks only the syntax of a body, so it would accept a misspelled constant in a string.
#[test]
fn every_constant_of_the_sql_is_defined() {
    for piece in migration_sql("meshwork").split('{') {
        let name = piece.split('}').next().unwrap();
        let is_constant = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
        assert!(name.is_empty() || !is_constant, "{name}");
    }
}

#[test_macros::actix]
async fn upgrade_gives_new_functions_the_owner_and_grants_of_the_old_ones() {
    let database = released_database(&SERVER, 2);
    let restrict = "
        CREATE ROLE keeper; CREATE ROLE runner;
        ALTER FUNCTION meshwork.exchange OWNER TO keeper;
        ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
        REVOKE ALL ON ALL FUNCTIONS IN SCHEMA meshwork FROM PUBLIC;
        GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA meshwork TO runner";
    SERVER.ask(&database, restrict);
    migrate(&PostgresOptions::new(&SERVER.url(&database)).unwrap()).await.unwrap();
    let privileges = "
        SELECT bool_and(has_function_privilege('runner', oid, 'EXECUTE')),
            bool_or(has_function_privilege('public', oid, 'EXECUTE')),
            min(proowner::regrole::text) FILTER (WHERE proname = 'post'),
            min(proowner::regrole::text) FILTER (WHERE proname = 'identify')
        FROM pg_proc WHERE pronamespace = 'meshwork'::regnamespace";
    assert_eq!(SERVER.ask(&database, privileges), "t|f|keeper|postgres", "`identify` is not new");
}

#[test_macros::actix]
async fn upgrade_drops_the_leftovers_of_earlier_upgrades_unless_the_application_uses_them() {
    let database = released_database(&SERVER, 5);
    let leftovers = "
        CREATE TYPE meshwork.caller_before_migration AS (node integer);
        CREATE FUNCTION meshwork.enqueue_v2(handler text, arguments text) RETURNS uuid
            LANGUAGE sql AS 'SELECT meshwork.enqueue($1, $2)';
        CREATE FUNCTION meshwork.enqueue_v2(handler text, arguments json) RETURNS uuid
            LANGUAGE sql AS 'SELECT meshwork.enqueue($1, $2)';
        CREATE VIEW public.welcome AS SELECT meshwork.enqueue_v2('idle', '1'::json)";
    SERVER.ask(&database, leftovers);
    migrate(&PostgresOptions::new(&SERVER.url(&database)).unwrap()).await.unwrap();
    let left = "
        SELECT oid::regprocedure::text FROM pg_proc WHERE proname = 'enqueue_v2'
        UNION ALL SELECT typname FROM pg_type WHERE typname ~ '_before_migration$'";
    assert_eq!(SERVER.ask(&database, left), "meshwork.enqueue_v2(text,json)");
    assert_eq!(SERVER.ask(&database, "SELECT count(enqueue_v2) FROM welcome"), "1");
}

#[test_macros::actix]
async fn upgrade_replaces_the_indexes_that_an_interrupted_upgrade_left_behind() {
    let interrupted = released_database(&SERVER, 3);
    let leftovers = "
        CREATE INDEX signal_ids ON meshwork.mail (job); CREATE INDEX open_waits_invalid ON meshwork.steps (job)";
    SERVER.ask(&interrupted, leftovers);
    let new = migrated_definitions(&database(&SERVER)).await;
    assert!(migrated_definitions(&interrupted).await == new);
}

#[test_macros::actix]
async fn upgrade_from_version_1_keeps_the_jobs_of_many_queues() {
    let database = released_database(&SERVER, 1);
    let options = PostgresOptions::new(&SERVER.url(&database)).unwrap();
    let enqueue = "
        TRUNCATE meshwork.jobs, meshwork.job_states, meshwork.handlers, meshwork.handler_sets, meshwork.paused;
        SELECT meshwork.enqueue('digest', '1', queue => 'q' || n) FROM generate_series(1, 20) n;
        SELECT meshwork.settle_rest('{}', 15);
        INSERT INTO meshwork.paused VALUES ('q1', 0), ('q12', 0), ('q20', 0)";
    SERVER.ask(&database, enqueue);
    let store = connect(options).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    let queues = ask(&store, ListQueues).await.unwrap();
    assert_eq!(queues.iter().map(|queue| queue.waiting).collect::<Vec<_>>(), [1; 20]);
    assert_eq!(claim_due(&store, &a, 99).await.len(), 17);
    assert_eq!(SERVER.ask(&database, "SELECT count(*) FROM meshwork.handlers"), "10");
}

#[test_macros::actix]
async fn queues_that_share_a_lane_are_paused_and_counted_separately() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let queue = |n: u64| format!("q{n:02}").parse().unwrap();
    let job = |n| JobSpec { terms: Terms { queue: Some(queue(n)), ..Terms::default() }, ..spec(n) };
    insert(&t.store, &a, (1..=12).map(|n| unclaimed(job(n), "a")).collect()).await;
    let pause = async |n, is_paused| ask(&t.store, SetPaused { queue: queue(n), is_paused }).await;
    assert_eq!(pause(11, true).await, Ok(true));
    let claimed = claim_due(&t.store, &a, 99).await;
    assert!(claimed.iter().map(|job| job.spec.id).eq((1..=10).chain([12]).map(id)));
    assert_eq!(ask(&t.store, NextDue::of(node("a"))).await, Ok(Upcoming::default()));
    assert_eq!(pause(12, true).await, Ok(true));
    assert_eq!(start(&t.store, &a, vec![claim(10, 1), claim(12, 1)]).await, [true, false]);
    let waiting =
        ask(&t.store, ListQueues).await.unwrap().into_iter().map(|it| (it.queue, it.waiting));
    assert!(waiting.eq([(queue(11), 1), (queue(12), 1)]));
    assert_eq!(pause(11, false).await, Ok(true));
    assert_eq!(brief(&claim_due(&t.store, &a, 99).await), [(id(11), 1, 1)]);
}

#[test_macros::actix]
async fn sql_enqueue_accepts_json_and_jsonb_but_rejects_run_at_combined_with_delay() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let enqueue = "
        SELECT meshwork.enqueue('digest', jsonb_build_object('n', 1), priority => 3),
            meshwork.enqueue('digest', json_build_array(2), priority => 2), meshwork.enqueue('digest', '3')";
    SERVER.ask(&t.database(), enqueue);
    let jobs = claim_due(&t.store, &a, 9).await;
    assert!(jobs.iter().map(|job| &*job.spec.arguments).eq([r#"{"n": 1}"#, "[2]", "3"]));
    let both = "SELECT meshwork.enqueue('digest', '1', run_at => now(), delay => '1 hour')";
    let refused = String::from_utf8(SERVER.sql(&t.database(), both).stderr).unwrap();
    assert!(refused.contains("give either run_at or delay"), "{refused}");
}
