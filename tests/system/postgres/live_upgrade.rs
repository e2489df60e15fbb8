//! Upgrades released schemas while an application uses them.

use std::cell::Cell;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use actix_rt::task::spawn_blocking;
use actix_rt::time::sleep;
use futures_util::future::{join, join_all};
use meshwork_actors::store::postgres::{
    MIGRATIONS, Migration, PostgresOptions, migrate, migrate_to, migration_sql,
};
use meshwork_test_support::postgres::Server;
use meshwork_test_support::released::store_file;
use meshwork_test_support::wait::eventually;
use tokio_postgres::{Client, NoTls};

use super::entry_points::{create_views, enqueue_receiver, uses};
use super::fixtures::{database, released_database};

/// Creates the roles: `worker` owns the store, `deployer` migrates it, `app` uses it, and
/// `stranger` must gain no privileges from a migration.
const ROLES: &str = "
    CREATE ROLE worker; CREATE ROLE deployer LOGIN IN ROLE worker; CREATE ROLE app LOGIN; CREATE ROLE stranger;
    DO $$ DECLARE it text; BEGIN
        FOR it IN SELECT name FROM pg_settings WHERE name ~ '^(statement|lock|transaction|idle.*session)_timeout$' LOOP
            EXECUTE format('ALTER ROLE deployer SET %s = 900', it);
        END LOOP;
    END $$;
    ALTER ROLE deployer SET default_transaction_isolation = serializable;
    ALTER ROLE deployer SET standard_conforming_strings = off";

const GRANTS: &str = "
    GRANT USAGE ON SCHEMA meshwork TO app;
    REVOKE ALL ON ALL FUNCTIONS IN SCHEMA meshwork FROM PUBLIC;
    GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA meshwork TO app WITH GRANT OPTION;
    GRANT SELECT ON ALL TABLES IN SCHEMA meshwork, public TO app;
    GRANT SELECT ON ALL SEQUENCES IN SCHEMA meshwork TO app;
    ALTER DEFAULT PRIVILEGES FOR ROLE deployer GRANT ALL ON TABLES TO stranger;
    ALTER DEFAULT PRIVILEGES FOR ROLE deployer GRANT ALL ON SEQUENCES TO stranger;
    ALTER DEFAULT PRIVILEGES FOR ROLE deployer GRANT ALL ON FUNCTIONS TO stranger";

/// Lists the distinct combinations of object kind, owner and privileges in the schema.
const PRIVILEGES: &str = "
    SELECT relkind::text, relowner::regrole, relacl::text FROM pg_class WHERE relnamespace = 'meshwork'::regnamespace
    UNION SELECT 'f', proowner::regrole, proacl::text FROM pg_proc WHERE pronamespace = 'meshwork'::regnamespace
    ORDER BY 1, 2, 3";

/// Makes autovacuum spend minutes on `job_states` and on its TOAST table.
const SLOW_VACUUMS: &str = "
    ALTER TABLE meshwork.job_states SET (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1);
    SELECT count(meshwork.enqueue('old', '1', tenant => 'old')) FROM generate_series(1, 1000);
    UPDATE meshwork.job_states SET state = 4, finished_ms = due_ms, error = repeat('e', 1500),
        result = (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 100) n) WHERE tenant = 'old';
    UPDATE meshwork.job_states SET result = '1' WHERE tenant = 'old'";

static SERVER: LazyLock<Server> = LazyLock::new(|| {
    let server = Server::start(false);
    server.set(&[("autovacuum_naptime", "1")]);
    server.ask("postgres", ROLES);
    server
});

fn url(role: &str, database: &str) -> String {
    format!("postgres://{role}@127.0.0.1:{}/{database}", SERVER.port())
}

async fn client(role: &str, database: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(&url(role, database), NoTls).await.unwrap();
    actix_rt::spawn(connection);
    client
}

async fn until_any(observer: &Client, rows: &str) {
    eventually(rows, async || !observer.query(rows, &[]).await.unwrap().is_empty()).await;
}

/// Runs the script of `meshwork migrate --print`, and returns its warnings or its error.
async fn run_printed(role: &str, database: &str) -> Result<String, String> {
    let script = SERVER.folder().join(format!("{database}.sql"));
    std::fs::write(&script, migration_sql("meshwork")).unwrap();
    let mut psql = Command::new(Server::program("psql"));
    psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", "-d", &url(role, database), "-f"]).arg(script);
    let output = spawn_blocking(move || psql.output()).await.unwrap().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    if output.status.success() { Ok(said) } else { Err(said) }
}

/// Returns a released store that `worker` owns, with the application's views over it.
fn shared_database(version: usize) -> String {
    let name = database(&SERVER);
    let become_worker = format!(
        "GRANT CREATE ON DATABASE {name} TO worker; ALTER ROLE postgres IN DATABASE {name} SET role = worker"
    );
    SERVER.ask("postgres", &become_worker);
    SERVER.load(&name, &store_file(&format!("postgres-{version}.sql")));
    SERVER.ask("postgres", &format!("ALTER ROLE postgres IN DATABASE {name} RESET role"));
    // Prefer `BEGIN ATOMIC`, for which the server records the function's dependencies. PostgreSQL
    // 13 does not support it.
    let body = "SELECT meshwork.enqueue('idle', '1')";
    let create = "CREATE FUNCTION public.welcome() RETURNS uuid LANGUAGE sql";
    if !SERVER.sql(&name, &format!("{create} BEGIN ATOMIC {body}; END")).status.success() {
        SERVER.ask(&name, &format!("{create} AS $$ {body} $$"));
    }
    SERVER.ask(&name, &[&*enqueue_receiver(), &create_views(version), GRANTS].join(";"));
    SERVER.ask(&name, SLOW_VACUUMS);
    name
}

/// Returns one transaction for each client. The last two use the tables in opposite orders.
fn transactions(version: usize, round: usize) -> Vec<String> {
    let uses = uses(version, &(round % 100).to_string());
    let read = "SELECT id FROM meshwork.job LIMIT 1";
    let others = [
        format!("TABLE use_{}", round % uses.len()),
        format!("SELECT welcome(); {read}"),
        format!("{read}; SELECT welcome()"),
    ];
    uses.iter().map(|it| format!("{it} FROM generate_series(1, 2)")).chain(others).collect()
}

async fn upgrade_in_use(version: usize, is_printed: bool) {
    let name = shared_database(version);
    let (privileges, observer) = (SERVER.ask(&name, PRIVILEGES), client("postgres", &name).await);
    let vacuums = "
        SELECT FROM pg_stat_progress_vacuum v JOIN pg_class c ON v.relid IN (c.oid, c.reltoastrelid)
        WHERE v.datname = current_database() AND c.relname = 'job_states' HAVING count(*) = 2";
    until_any(&observer, vacuums).await;

    let is_over = Cell::new(false);
    let clients = (0..transactions(version, 0).len()).map(async |nth| {
        let (app, mut rng) = (client("app", &name).await, fastrand::Rng::with_seed(nth as u64));
        let (mut round, mut rounds_after) = (0, 0);
        while rounds_after < 2 {
            rounds_after += usize::from(is_over.get());
            let sql = transactions(version, round).swap_remove(nth);
            app.batch_execute(&sql)
                .await
                .unwrap_or_else(|e| panic!("from {version}, {sql}: {e:?}"));
            round += 1;
            sleep(Duration::from_millis(rng.u64(..100))).await;
        }
    });
    let upgrade = async {
        let options = PostgresOptions::new(&url("deployer", &name)).unwrap();
        // Retry, because on a busy machine a role's timeout can end the session before its first
        // statement. Retrying hides no bug: if the migration failed to disable a timeout, every try
        // would time out while waiting for a vacuum.
        let is_done = async || {
            let ran = if is_printed {
                run_printed("deployer", &name).await.map(drop)
            } else {
                migrate(&options).await.map(drop).map_err(|e| e.to_string())
            };
            let Err(said) = ran else { return true };
            let causes = ["is in use by", "timeout", "closed"];
            assert!(causes.iter().any(|cause| said.contains(cause)), "{said}");
            false
        };
        eventually("the migration finishes", is_done).await;
        is_over.set(true);
    };
    join(join_all(clients), upgrade).await;

    assert_eq!(SERVER.ask(&name, PRIVILEGES), privileges, "from {version}");
    let app = client("app", &name).await;
    let views = (0..uses(version, "").len()).map(|nth| format!("TABLE use_{nth}"));
    for sql in views.chain(uses(MIGRATIONS.len(), "after")) {
        app.batch_execute(&sql).await.unwrap();
    }
    // Drop the database, so that its slow vacuums stop occupying the autovacuum workers.
    SERVER.ask("postgres", &format!("DROP DATABASE {name} WITH (FORCE)"));
}

#[test_macros::actix]
async fn upgrade_succeeds_without_client_errors_despite_slow_vacuums_and_role_timeouts() {
    for version in 2..MIGRATIONS.len() {
        for is_printed in [false, true] {
            upgrade_in_use(version, is_printed).await;
        }
    }
}

#[test_macros::actix]
async fn migration_lock_covers_every_table_and_view_of_the_current_schema() {
    let options = PostgresOptions::new(&SERVER.url(&database(&SERVER))).unwrap();
    migrate(&options).await.unwrap();
    let check: Migration = &["
        DO $$ DECLARE missing text; BEGIN
            SELECT string_agg(relname, ' ') INTO missing FROM pg_class c
            WHERE relnamespace = 'meshwork'::regnamespace AND relkind IN ('r', 'v') AND NOT EXISTS (
                SELECT FROM pg_locks WHERE relation = c.oid AND pid = pg_backend_pid() AND mode = 'AccessExclusiveLock'
            );
            ASSERT missing IS NULL, 'add these to migration_lock: ' || missing;
        END $$;"];
    migrate_to(&options, &[MIGRATIONS, &[check]].concat()).await.unwrap();
}

#[test_macros::actix]
async fn upgrade_keeps_the_options_that_were_set_on_views() {
    let set = "
        ALTER VIEW meshwork.job SET (security_barrier);
        DO $$ BEGIN IF current_setting('server_version_num')::integer >= 150000 THEN
            ALTER VIEW meshwork.job SET (security_invoker);
        END IF; END $$";
    // The upgrade creates `receipts`, with an option of its own.
    let list = "
        SELECT relname, reloptions FROM pg_class
        WHERE relnamespace = 'meshwork'::regnamespace AND relkind = 'v' AND reloptions IS NOT NULL
            AND relname <> 'receipts'";
    for version in 1..MIGRATIONS.len() {
        let name = released_database(&SERVER, version);
        SERVER.ask(&name, set);
        let before = SERVER.ask(&name, list);
        migrate(&PostgresOptions::new(&SERVER.url(&name)).unwrap()).await.unwrap();
        assert_eq!(SERVER.ask(&name, list), before, "from {version}");
    }
}

#[test_macros::actix]
async fn the_grants_in_the_manual_suffice_before_and_after_an_upgrade() {
    let grants = "
        GRANT USAGE ON SCHEMA meshwork TO app; GRANT SELECT ON meshwork.job TO app;
        REVOKE ALL ON ALL FUNCTIONS IN SCHEMA meshwork FROM PUBLIC;
        DO $$ DECLARE it regprocedure; BEGIN
            FOR it IN SELECT oid FROM pg_proc WHERE pronamespace = 'meshwork'::regnamespace
                AND proname ~ '^(enqueue|enqueue_json|signal|reserve_keys|json_.*)$'
            LOOP EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO app', it); END LOOP;
        END $$";
    for version in 2..MIGRATIONS.len() {
        let name = released_database(&SERVER, version);
        SERVER.ask(&name, grants);
        let app = client("app", &name).await;
        app.batch_execute(&enqueue_receiver()).await.unwrap();
        app.batch_execute(&uses(version, "before").join(";")).await.unwrap();
        migrate(&PostgresOptions::new(&SERVER.url(&name)).unwrap()).await.unwrap();
        app.batch_execute(&uses(MIGRATIONS.len(), "after").join(";")).await.unwrap();
    }
}

const LOCK_WAITS: &str = "
    SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";

#[test_macros::actix]
async fn blocked_migration_names_the_blocking_session_and_succeeds_after_it_commits() {
    let name = released_database(&SERVER, 2);
    let (app, observer) = (client("postgres", &name).await, client("postgres", &name).await);
    app.batch_execute(&enqueue_receiver()).await.unwrap();
    app.batch_execute("SET application_name = nightly; BEGIN; TABLE meshwork.steps").await.unwrap();
    // These statements need the tables that the migration locks first.
    let work = async {
        until_any(&observer, LOCK_WAITS).await;
        app.batch_execute(&uses(2, "blocker").join(";")).await.unwrap();
    };
    let said = join(run_printed("postgres", &name), work).await.0.unwrap_err();
    assert!(said.contains("is in use by process") && said.contains("nightly"), "{said}");
    app.batch_execute("COMMIT").await.unwrap();
    // The second run finds nothing to do.
    for _ in 0..2 {
        run_printed("postgres", &name).await.unwrap();
        assert_eq!(
            SERVER.ask(&name, "SELECT version FROM meshwork.store"),
            MIGRATIONS.len().to_string()
        );
    }
}
