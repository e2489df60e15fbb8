//! Tests that one function serves a node and a client, and that each way to enqueue takes a bare job.

use meshwork::jobs::UntypedEnqueue;
use meshwork::prelude::*;
use meshwork::sql::{PostgresStatement, SqliteStatement};
use meshwork::{Client, MeshHandle, Tickets};
use serde::{Deserialize, Serialize};

use crate::fixtures::shared_store;

#[derive(Serialize, Deserialize, Job)]
#[job(name = "double", output = u64)]
struct Double(u64);

/// Returns the results of the jobs 1 to 9, which it enqueues in every way.
async fn double_all(jobs: MeshHandle) -> Vec<u64> {
    let (mut results, borrowed) = (vec![jobs.call(Double(1)).await.unwrap()], Double(3));
    let mut tickets = vec![jobs.enqueue(Double(2)).await.unwrap()];
    tickets.push(jobs.enqueue(&borrowed).await.unwrap());
    tickets.extend(jobs.enqueue_all([4, 5].map(Double)).await.unwrap());
    let mut batch = Batch::from_iter([Double(6)]).with(Double(7));
    batch.then(Double(8));
    tickets.extend(jobs.enqueue_batch(batch).await.unwrap().of_one_kind());
    for ticket in &tickets {
        results.push(jobs.outcome(ticket).await.unwrap().into_result().unwrap());
    }
    let untyped = jobs.enqueue_untyped(UntypedEnqueue::new("double", &9).unwrap()).await.unwrap();
    results.push(jobs.outcome_of(untyped.id).await.unwrap().into_result().unwrap());
    results
}

#[test_macros::actix]
async fn node_and_client_serve_the_same_function_with_a_send_future() {
    let store = shared_store();
    let node = Mesh::on(store.clone()).poll_interval(std::time::Duration::from_millis(10));
    let mesh = node.job(async |Double(n)| Ok(2 * n)).start().await.unwrap();
    let client = Client::connect(store).await.unwrap();
    for handle in [MeshHandle::from(mesh.clone()), client.into()] {
        let results = tokio::spawn(double_all(handle)).await.unwrap();
        assert_eq!(results, [2, 4, 6, 8, 10, 12, 14, 16, 18]);
    }
    mesh.shutdown(mesh.drain_limit()).await;
}

#[test]
fn statements_take_a_job_a_reference_a_request_or_a_batch() {
    let job = Double(7);
    let statements: [SqliteStatement<Ticket<Double>>; 3] = [
        SqliteStatement::new(&job).unwrap(),
        SqliteStatement::new(Enqueue::new(&job)).unwrap(),
        SqliteStatement::new(job).unwrap(),
    ];
    for statement in statements {
        let json: serde_json::Value = serde_json::from_str(statement.parameter()).unwrap();
        assert_eq!(json["arguments"], 7);
        assert_eq!(json["id"], statement.tickets().id().to_string());
    }
    let batch: PostgresStatement<Tickets> =
        PostgresStatement::new(Batch::from_iter([1, 2].map(Double))).unwrap();
    let json: Vec<serde_json::Value> = serde_json::from_str(batch.parameter()).unwrap();
    assert_eq!(json.len(), 2);
}
