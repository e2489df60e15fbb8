//! Tests the shop's transactions and jobs. `sqlx::test` gives each test a migrated database.

use std::process::Command;

use meshwork::Store;
use meshwork::stores::PostgresOptions;
use meshwork::testing::TestMesh;
use meshwork_test_support::postgres::Server;
use sqlx::PgPool;

#[sqlx::test]
#[ignore = "needs DATABASE_URL"]
async fn each_order_gets_its_own_seat(pool: PgPool) -> anyhow::Result<()> {
    let server = PostgresOptions::new(&std::env::var("DATABASE_URL")?)?;
    let database: String = sqlx::query_scalar("SELECT current_database()").fetch_one(&pool).await?;
    let store = Store::postgres_with(server.with_database(&database));
    let node = tickets::node(store.clone(), pool.clone());
    let test = TestMesh::start_on(store, node).await?.replay_every_step();

    tickets::place_order(&pool, "berlin".into()).await?;
    tickets::place_order(&pool, "berlin".into()).await?;
    test.drain().await;

    let seats = sqlx::query_scalar::<_, i32>("SELECT seat FROM orders ORDER BY seat");
    assert_eq!(seats.fetch_all(&pool).await?, [1, 2]);
    Ok(())
}

/// Runs the test above on a temporary server. Your own project would set `DATABASE_URL` instead.
#[test]
fn database_tests_pass_on_a_temporary_server() {
    let server = Server::start(false);
    let mut tests = Command::new(std::env::current_exe().unwrap());
    tests.arg("--ignored").env("DATABASE_URL", server.tcp_url("postgres"));
    assert!(tests.status().unwrap().success());
}
