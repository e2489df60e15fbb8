//! The sample application that each driver's test uses.

use std::assert_matches;
use std::time::Duration;

use meshwork::jobs::Place;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

/// The application's migration. Its table is named `jobs`, like the store's table in a dedicated
/// file.
pub const MIGRATION: &str = "CREATE TABLE jobs (title TEXT)";
pub const WRITE: &str = "INSERT INTO jobs VALUES ('plumber')";
pub const COUNT: &str = "SELECT count(*) FROM jobs";

#[derive(Serialize, Deserialize)]
pub struct Double(pub u64);

impl Job for Double {
    const NAME: &'static str = "double";
    type Output = u64;
}

async fn double(Double(n): Double) -> Result<u64, JobError> {
    Ok(n * 2)
}

/// Starts a node whose poll interval is so long that it cannot find jobs by polling.
pub async fn start(store: Store) -> Mesh {
    let node = Mesh::builder("a").store(store).poll_interval(Duration::from_secs(3_600));
    node.job(double).start().await.unwrap()
}

/// Returns a batch whose second job duplicates the first, and whose third waits for the second.
pub fn batch() -> (Batch, [Place<Double>; 3]) {
    let (mut batch, id) = (Batch::new(), meshwork::JobId::new());
    let first = batch.push(Enqueue::new(&Double(1)).unique("u"));
    let duplicate = batch.push(Enqueue::new(&Double(2)).unique("u").id(id));
    let last = batch.push(Enqueue::new(&Double(3)).after(id));
    (batch, [first, duplicate, last])
}

/// Checks the outcomes of a rolled-back job and of a committed [`batch`], and stops the node.
pub async fn check(mesh: Mesh, undone: Ticket<Double>, batch: [Ticket<Double>; 3]) {
    for (ticket, expected) in batch.iter().zip([2, 2, 6]) {
        assert_eq!(mesh.outcome(ticket).await, Ok(Outcome::Succeeded(expected)));
    }
    assert_matches!(mesh.outcome(&undone).await, Err(OutcomeError::NoSuchJob(_)));
    mesh.shutdown(Duration::from_secs(5)).await;
}
