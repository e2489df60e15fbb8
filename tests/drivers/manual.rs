//! Compiles the documentation's sqlx examples, because doctests have no sqlx driver.
//!
//! An architecture test checks that each ignored example appears line for line in this folder.
#![expect(dead_code, reason = "the examples are only compiled")]

use meshwork::prelude::*;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

#[derive(Serialize, Deserialize)]
struct Ship {
    order: i64,
}

impl Job for Ship {
    const NAME: &'static str = "ship";
    type Output = ();
}

async fn order(pool: PgPool) -> Result<Ticket<Ship>, Box<dyn std::error::Error>> {
    let mut tx = pool.begin().await?;
    sqlx::query("INSERT INTO orders (id) VALUES (7)").execute(&mut *tx).await?;
    let ticket = meshwork::sql::sqlx::enqueue(&mut *tx, Ship { order: 7 }).await?;
    tx.commit().await?;
    Ok(ticket)
}

async fn pay(account: i64, pool: PgPool, cx: FlowContext) -> Result<i64, JobError> {
    let debit = "UPDATE accounts SET cents = cents - 100 WHERE id = $1 RETURNING cents";
    let balance: i64 = cx
        .step_in_own_transaction("debit", async move |_, recorder| {
            let mut tx = pool.begin().await?;
            let balance = sqlx::query_scalar(debit).bind(account).fetch_one(&mut *tx).await?;
            let statement = recorder.statement(&balance)?;
            let sql = sqlx::AssertSqlSafe(statement.sql());
            sqlx::query(sql).bind(statement.parameter()).execute(&mut *tx).await?;
            tx.commit().await?;
            Ok(statement)
        })
        .await?;
    Ok(balance)
}

async fn order_ships(pool: PgPool) -> Result<(), Box<dyn std::error::Error>> {
    use meshwork::stores::PostgresOptions;

    let server = PostgresOptions::new(&std::env::var("DATABASE_URL")?)?;
    let database: String = sqlx::query_scalar("SELECT current_database()").fetch_one(&pool).await?;
    let store = Store::postgres_with(server.with_database(&database));
    let node = Mesh::builder("test").job(async |_: Ship| Ok(()));
    let test = meshwork::testing::TestMesh::start_on(store, node).await?;
    order(pool).await?; // inserts a row and a job in one transaction
    test.assert_enqueued(&Ship { order: 7 }).await;
    assert_eq!(test.drain().await.succeeded, 1);
    Ok(())
}
