//! Tests Diesel, with a file that the node created first.

use diesel::connection::SimpleConnection;
use diesel::prelude::*;
use diesel::result::Error;
use diesel::sql_types::{BigInt, Text};
use meshwork::sql::SqliteStatement;
use meshwork::{Enqueue, Store};

use crate::shop::{self, COUNT, Double, MIGRATION, WRITE};

fn write<T>(tx: &mut SqliteConnection, jobs: &SqliteStatement<T>) -> Result<T, Error> {
    diesel::sql_query(WRITE).execute(tx)?;
    diesel::sql_query(jobs.sql()).bind::<Text, _>(jobs.parameter()).execute(tx)?;
    Ok(jobs.tickets())
}

#[actix::test]
async fn only_committed_jobs_run() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("app.db");
    let mesh = shop::start(Store::shared_file(&path)).await;
    let mut file = SqliteConnection::establish(path.to_str().unwrap()).unwrap();
    file.batch_execute(&format!("PRAGMA busy_timeout = 5000; {MIGRATION}")).unwrap();

    let undone = SqliteStatement::new(Enqueue::new(&Double(9))).unwrap();
    let rolled_back =
        file.immediate_transaction(|tx| write(tx, &undone).and(Err::<(), _>(Error::NotFound)));
    assert_eq!(rolled_back, Err(Error::NotFound));
    let (batch, places) = shop::batch();
    let batch = SqliteStatement::new(batch).unwrap();
    let tickets = file.immediate_transaction(|tx| write(tx, &batch)).unwrap();
    assert_eq!(diesel::dsl::sql::<BigInt>(COUNT).get_result(&mut file), Ok(1_i64));
    shop::check(mesh, undone.tickets(), places.map(|it| tickets.get(&it).unwrap())).await;
}
