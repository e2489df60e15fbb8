//! Runs the output of `meshwork migrate --print --in-transaction` as an ordinary migration of sqlx and
//! of Diesel, after the ticket shop's own migration.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::time::Duration;

use diesel::Connection as _;
use diesel_migrations::{FileBasedMigrations, MigrationHarness};
use meshwork::Store;
use meshwork_actors::store::postgres::{MIGRATIONS, migration_sql_in_transaction};
use meshwork_test_support::postgres::Server;
use meshwork_test_support::wait::eventually;
use sqlx::migrate::Migrator;
use sqlx::{Connection as _, PgPool};

const ORDERS: &str = include_str!("../../examples/tickets/migrations/1_orders.sql");
const OBJECTS: &str =
    "SELECT count(*) FROM pg_class WHERE relnamespace = to_regnamespace('meshwork')";

type Applied = Result<(), Box<dyn Error + Send + Sync>>;

async fn with_sqlx(url: &str, script: &str) -> Applied {
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("1_orders.sql"), ORDERS)?;
    fs::write(folder.path().join("2_meshwork.sql"), script)?;
    let mut connection = sqlx::PgConnection::connect(url).await?;
    Ok(Migrator::new(folder.path()).await?.run(&mut connection).await?)
}

fn with_diesel(url: &str, script: &str) -> Applied {
    let folder = tempfile::tempdir()?;
    for (name, sql) in [("1_orders", ORDERS), ("2_meshwork", script)] {
        fs::create_dir(folder.path().join(name))?;
        fs::write(folder.path().join(name).join("up.sql"), sql)?;
    }
    let migrations = FileBasedMigrations::from_path(folder.path())?;
    diesel::PgConnection::establish(url)?.run_pending_migrations(migrations)?;
    Ok(())
}

/// Migrates an empty database, and a store of each released version.
async fn check(migrate: impl AsyncFn(&str, &str) -> Applied) {
    let server = Server::start(false);
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../released/stores");
    for from in 0..MIGRATIONS.len() {
        let database = format!("from_{from}");
        server.create(&database, None);
        if from > 0 {
            server.load(&database, &released.join(format!("postgres-{from}.sql")));
            // Otherwise a migration from version 1 would watch the killed node's lease for a whole term.
            server.ask(&database, "UPDATE meshwork.nodes SET reaped = true");
        }
        let (url, script) = (server.tcp_url(&database), migration_sql_in_transaction("meshwork"));

        // Check that the script does not commit the tool's transaction: a failure after the script
        // must roll all of it back.
        let before = server.ask(&database, OBJECTS);
        let error = migrate(&url, &format!("{script} SELECT 1 / 0;")).await.unwrap_err();
        assert!(error.to_string().contains("division by zero"), "from {from}: {error}");
        assert_eq!(server.ask(&database, OBJECTS), before, "from {from}");

        migrate(&url, &script).await.unwrap();
        sell_ticket(&url).await;
    }
}

/// Runs the shop on a node that may not change the tables.
async fn sell_ticket(url: &str) {
    let pool = PgPool::connect(url).await.unwrap();
    tickets::place_order(&pool, "berlin".into()).await.unwrap();
    let node = tickets::node(Store::parse(url).unwrap(), pool.clone()).auto_migrate(false);
    let mesh = node.start_on_own_thread().await.unwrap();
    eventually("the order has its seat", async || {
        let seat = sqlx::query_scalar::<_, Option<i32>>("SELECT seat FROM orders");
        seat.fetch_one(&pool).await.unwrap() == Some(1)
    })
    .await;
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn printed_sql_is_an_ordinary_migration_of_sqlx() {
    check(with_sqlx).await;
}

#[tokio::test]
async fn printed_sql_is_an_ordinary_migration_of_diesel() {
    check(async |url, script| with_diesel(url, script)).await;
}
