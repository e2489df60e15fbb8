//! Tests rusqlite, with a file that the application created first.

use meshwork::prelude::*;
use meshwork::sql::SqliteStatement;
use rusqlite::{Connection, TransactionBehavior::Immediate};

use crate::shop::{self, COUNT, Double, MIGRATION, WRITE};

#[actix::test]
async fn only_committed_jobs_run() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("app.db");
    let mut file = Connection::open(&path).unwrap();
    file.execute_batch(&format!("{MIGRATION}; PRAGMA user_version = 1")).unwrap();
    let mesh = shop::start(Store::shared_file(&path)).await;

    let undone = SqliteStatement::new(Enqueue::new(&Double(9))).unwrap();
    let (batch, places) = shop::batch();
    let batch = SqliteStatement::new(batch).unwrap();
    for (parameter, commits) in [(undone.parameter(), false), (batch.parameter(), true)] {
        let tx = file.transaction_with_behavior(Immediate).unwrap();
        tx.execute(WRITE, []).unwrap();
        tx.execute(batch.sql(), [parameter]).unwrap();
        if commits { tx.commit() } else { tx.rollback() }.unwrap();
    }
    // Do not await a ticket yet, because that would wake the node. The node must find the jobs by
    // itself.
    let read = |sql| file.query_row(sql, [], |row| row.get::<_, i64>(0)).unwrap();
    let succeeded = "SELECT count(*) FROM meshwork_job WHERE state = 'succeeded'";
    let wait = async {
        while read(succeeded) < 2 {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), wait).await.unwrap();
    assert_eq!((read(COUNT), read("PRAGMA user_version")), (1, 1));
    shop::check(mesh, undone.tickets(), places.map(|it| batch.tickets().get(&it).unwrap())).await;
}
