//! Tests sqlx, with SQLite and PostgreSQL.

use std::assert_matches;

use meshwork::prelude::*;
use meshwork::sql::sqlx::{Error, enqueue, enqueue_in_schema};
use meshwork_test_support::postgres::Server;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{PgPool, SqlitePool};

use crate::shop::{self, COUNT, Double, MIGRATION, WRITE};

#[actix::test]
async fn only_committed_jobs_run_with_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("app.db");
    let options = SqliteConnectOptions::new().filename(&path).create_if_missing(true);
    let pool = SqlitePool::connect_with(options).await.unwrap();
    sqlx::query(MIGRATION).execute(&pool).await.unwrap();
    let no_store = enqueue(&pool, Enqueue::new(&Double(9))).await;
    assert_matches!(no_store, Err(Error::Database(e)) if e.to_string().contains("meshwork_inbox"));
    let mesh = shop::start(Store::shared_file(&path)).await;

    let mut tx = pool.begin_with("BEGIN IMMEDIATE").await.unwrap();
    sqlx::query(WRITE).execute(&mut *tx).await.unwrap();
    let undone = enqueue(&mut *tx, Enqueue::new(&Double(9))).await.unwrap();
    tx.rollback().await.unwrap();

    let (batch, places) = shop::batch();
    let mut tx = pool.begin_with("BEGIN IMMEDIATE").await.unwrap();
    // Spawn a task, to check that the future is `Send`.
    let commit = tokio::spawn(async move {
        sqlx::query(WRITE).execute(&mut *tx).await.unwrap();
        let tickets = enqueue(&mut *tx, batch).await.unwrap();
        tx.commit().await.unwrap();
        tickets
    });
    let tickets = commit.await.unwrap();
    assert_eq!(sqlx::query_scalar::<_, i64>(COUNT).fetch_one(&pool).await.unwrap(), 1);
    shop::check(mesh, undone, places.map(|it| tickets.get(&it).unwrap())).await;
}

#[actix::test]
async fn only_committed_jobs_run_with_postgres() {
    let server = Server::start(false);
    server.create("app", None);
    let url = server.tcp_url("app");
    let options = meshwork::stores::PostgresOptions::new(&url).unwrap();
    let other =
        shop::start(Store::postgres_with(options.clone().with_schema("other").unwrap())).await;
    let mesh = shop::start(Store::postgres_with(options)).await;
    let pool = PgPool::connect(&url).await.unwrap();
    sqlx::query(MIGRATION).execute(&pool).await.unwrap();

    let mut tx = pool.begin().await.unwrap();
    sqlx::query(WRITE).execute(&mut *tx).await.unwrap();
    let undone = enqueue(&mut *tx, Enqueue::new(&Double(9))).await.unwrap();
    tx.rollback().await.unwrap();

    let mut tx = pool.begin().await.unwrap();
    sqlx::query(WRITE).execute(&mut *tx).await.unwrap();
    // An invalid job is refused before it could abort the transaction.
    let invalid = enqueue(&mut *tx, Enqueue::new(&Double(9)).max_attempts(0)).await;
    assert_matches!(invalid, Err(Error::Invalid(EnqueueError::NoAttempts)));
    assert!(enqueue(&mut *tx, Batch::new()).await.unwrap().accepted().is_empty());
    let (batch, places) = shop::batch();
    let elsewhere = enqueue_in_schema(&mut *tx, "other", batch.clone()).await.unwrap();
    let tickets = enqueue(&mut *tx, batch).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(sqlx::query_scalar::<_, i64>(COUNT).fetch_one(&pool).await.unwrap(), 1);

    for (mesh, tickets) in [(mesh, tickets), (other, elsewhere)] {
        let tickets = places.map(|it| tickets.get(&it).unwrap());
        assert_eq!(tickets.each_ref().map(Ticket::is_duplicate), [false, true, false]);
        assert_eq!(tickets[1].id(), tickets[0].id());
        shop::check(mesh, undone.clone(), tickets).await;
    }
}
