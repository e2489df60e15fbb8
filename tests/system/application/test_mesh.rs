//! Tests a `TestMesh` on the test's own database.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use meshwork::monitoring::JobEvent;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork::{Client, MeshBuilder, PgTransaction};
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use super::database::Database;

const DAY: Duration = Duration::from_hours(24);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "mail")]
struct Mail(i32);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "book")]
struct Book(i32);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "add", output = u32)]
struct Add;

#[derive(Default, Serialize, Deserialize, DurableActor)]
#[actor(name = "counter", messages(Add))]
struct Counter(u32);

impl Handles<Add> for Counter {
    async fn handle(&mut self, _: Add, cx: &mut DurableContext<Self>) -> Result<u32, JobError> {
        self.0 += 1;
        if cx.job().attempt() == 1 { Err(JobError::retry("busy")) } else { Ok(self.0) }
    }
}

fn node() -> MeshBuilder {
    Mesh::builder("test")
        .store(Store::memory())
        .job(async |_: Mail| Ok(()))
        .durable_actor::<Counter>()
}

#[tokio::test]
async fn job_is_visible_as_soon_as_its_transaction_commits() {
    for db in Database::both().await {
        let test = TestMesh::start_on(db.store(), node()).await.unwrap();
        for (end, jobs) in [("ROLLBACK", 0), ("COMMIT", 3), ("COMMIT", 3)] {
            db.execute("BEGIN").await;
            db.enqueue(Enqueue::new(&Mail(1)).serial("ada")).await;
            db.enqueue(Enqueue::new(&Mail(2)).serial("ada")).await;
            db.enqueue(Enqueue::new(&Mail(3)).queue("new").key("ada")).await;
            db.execute(end).await;
            assert_eq!(test.drain().await.succeeded, jobs);
        }
        db.enqueue(Enqueue::new(&Mail(4))).await;
        test.assert_enqueued(&Mail(4)).await;
        test.client().await.enqueue(Mail(5)).await.unwrap();
        Client::connect(db.store()).await.unwrap().enqueue(Mail(6)).await.unwrap();
        assert_eq!(test.drain().await.succeeded, 3);
    }
}

#[tokio::test]
async fn drain_runs_children_and_the_retries_of_a_called_actor() {
    async fn book(_: Book, cx: FlowContext) -> Result<(), JobError> {
        let child = cx.start_child("mail", Enqueue::new(&Mail(1))).await?;
        cx.outcome("mailed", &child).await?.into_result()?;
        cx.step("add", async |step| {
            Ok(step
                .job()
                .mesh()?
                .call(step.job().child("add", Counter::message("a", &Add)))
                .await?)
        })
        .await?;
        Ok(())
    }
    for db in Database::both().await {
        let test = TestMesh::start_on(db.store(), node().job(book)).await.unwrap();
        db.enqueue(Enqueue::new(&Book(1))).await;
        let drained = test.drain().await;
        assert_eq!((drained.succeeded, drained.retried.len()), (3, 1), "{drained:?}");
        assert_eq!(test.run_until(test.mesh().call(Counter::message("a", &Add))).await.unwrap(), 2);
    }
}

#[tokio::test]
async fn delay_on_sqlite_counts_from_the_simulated_time_of_the_transaction() {
    let db = Database::sqlite();
    let test = TestMesh::start_on(db.store(), node()).await.unwrap();
    for _ in 0..2 {
        db.enqueue(Enqueue::new(&Mail(1)).run_after(DAY)).await;
        test.advance(DAY - Duration::from_millis(1));
        assert_eq!(test.drain().await.succeeded, 0);
        test.advance(Duration::from_millis(1));
        assert_eq!(test.drain().await.succeeded, 1);
    }
}

#[tokio::test]
#[should_panic = "use Mesh::run_now"]
async fn delay_on_postgres_is_ended_by_run_now_and_not_by_advance() {
    let test = TestMesh::start_on(Database::postgres().await.store(), node()).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Mail(1)).run_after(DAY)).await.unwrap();
    assert_eq!(test.drain().await.succeeded, 0);
    test.mesh().run_now(vec![ticket.id()]).await.unwrap();
    assert_eq!(test.drain().await.succeeded, 1);
    test.advance(DAY);
}

#[tokio::test]
async fn test_mesh_reports_only_its_missing_handlers_as_unserved() {
    for db in Database::both().await {
        let test = TestMesh::start_on(db.store(), node().job_elsewhere::<Book>()).await.unwrap();
        let (mesh, mut events) = (test.mesh(), test.mesh().job_events(64));
        mesh.enqueue(Counter::message("a", &Add)).await.unwrap();
        mesh.enqueue(Enqueue::new(&Mail(1)).queue("new")).await.unwrap();
        mesh.enqueue(Book(1)).await.unwrap();
        let reported = loop {
            if let Delivery::Event(JobEvent::Unserved { handler, .. }) =
                events.next().await.unwrap()
            {
                break handler;
            }
        };
        assert_eq!(reported.as_str(), "book");
        let unserved = mesh.unserved().await.unwrap();
        assert_eq!(unserved.into_iter().map(|it| it.handler).collect::<Vec<_>>(), [reported]);
    }
}

#[tokio::test]
async fn test_mesh_reuses_one_connection_for_successive_transactional_jobs() {
    async fn backend(_: Add, tx: PgTransaction) -> Result<u32, JobError> {
        Ok(tx.query_one("SELECT pg_backend_pid()::oid", &[]).await?.get(0))
    }
    let db = Database::postgres().await;
    let test = TestMesh::start_on(db.store(), Mesh::builder("test").job(backend)).await.unwrap();
    let first = test.run_until(test.mesh().call(Add)).await.unwrap();
    assert_eq!(test.run_until(test.mesh().call(Add)).await.unwrap(), first);
}

#[tokio::test]
async fn drain_runs_jobs_that_a_transaction_has_only_just_committed() {
    async fn count_down(
        Book(left): Book,
        _: PgTransaction,
        cx: JobContext,
    ) -> Result<(), JobError> {
        if left > 1 {
            cx.enqueue(Book(left - 1)).await?;
        }
        Ok(())
    }
    let db = Database::postgres().await;
    let test = TestMesh::start_on(db.store(), Mesh::builder("test").job(count_down)).await.unwrap();
    db.enqueue(Enqueue::new(&Book(30))).await;
    assert_eq!(test.drain().await.succeeded, 30);
}

#[tokio::test]
async fn drain_runs_a_job_whose_transaction_was_open_while_many_jobs_left_the_queue() {
    let db = Database::postgres().await;
    let test = TestMesh::start_on(db.store(), node()).await.unwrap();
    let Database::Postgres(_, name) = &db else { unreachable!() };
    db.execute("BEGIN").await;
    db.enqueue(Enqueue::new(&Mail(1))).await;
    // The open transaction keeps their index entries, so searches begin to skip jobs older than 250 ms.
    SERVER.ask(name, "SELECT count(meshwork.enqueue('mail', '0')) FROM generate_series(1, 3000)");
    SERVER.ask(name, "DELETE FROM meshwork.job_states");
    tokio::time::sleep(Duration::from_millis(300)).await;
    SERVER.ask(name, "SELECT count(meshwork.enqueue('mail', '0')) FROM generate_series(1, 5)");
    assert_eq!(test.drain().await.succeeded, 5);
    db.execute("COMMIT").await;
    assert_eq!(test.drain().await.succeeded, 1);
}

async fn book_in_transactions(db: Database) {
    async fn book(Book(seat): Book, tx: PgTransaction, cx: JobContext) -> Result<(), JobError> {
        tx.execute("INSERT INTO seats VALUES ($1)", &[&seat]).await?;
        cx.enqueue(Mail(seat)).await?;
        if seat == 13 { Err(JobError::permanent("unlucky")) } else { Ok(()) }
    }
    db.execute("CREATE TABLE seats (seat integer)").await;
    let test = TestMesh::start_on(db.store(), node().job(book)).await.unwrap();
    for seat in [1, 13, 2] {
        db.enqueue(Enqueue::new(&Book(seat)).serial("concert")).await;
    }
    let drained = test.drain().await;
    assert_eq!((drained.succeeded, drained.dead), (4, vec!["unlucky".into()]));
    let Database::Postgres(client, _) = &db else { unreachable!() };
    let number = async |sql: &str| client.query_one(sql, &[]).await.unwrap().get::<_, i64>(0);
    assert_eq!(number("SELECT sum(seat) FROM seats").await, 3);
    // A test harness can drop only a database without connections.
    drop(test);
    let connections = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()";
    eventually("the node has disconnected", async || number(connections).await == 1).await;
}

#[tokio::test]
async fn parallel_tests_run_transactional_handlers_and_leave_no_connection() {
    let tests = 0..meshwork_test_support::sized(4, 20);
    let databases = join_all(tests.map(|_| Database::postgres())).await;
    join_all(databases.into_iter().map(book_in_transactions)).await;
}
